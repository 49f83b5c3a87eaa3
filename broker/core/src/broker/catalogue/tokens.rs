//! Tokens are created and revoked in the catalogue, which takes records on a full disk too.

use super::{Broker, Inner, detached, in_time};
use crate::access::{Digest, Grant, Keyring, Right, Secret, Token};
use crate::api::Fault;
use crate::audit::Action;
use crate::boot::Time;
use crate::catalogue::{Admin, AdminChange, Record};
use std::sync::Arc;

const TOKENS_MAX: usize = 10_000;
/// People and scanners for secrets know a token by it.
const PREFIX: &str = "plim_";

pub(super) fn keyring(admin: &Admin, time: &Time) -> Arc<Keyring> {
    let keyring = Keyring::new(time.clone());
    admin.tokens.values().for_each(|token| keyring.add(token.clone()));
    if admin.needs_tokens {
        keyring.require_tokens();
    }
    Arc::new(keyring)
}

impl Broker {
    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        Arc::clone(&self.inner.keyring)
    }

    /// Whether requests need a token: one was ever created, or an admin token is set.
    #[must_use]
    pub fn needs_tokens(&self) -> bool {
        self.inner.keyring.needs_tokens()
    }

    /// Accepts this token with the right `admin`, in place of the one that was set before. It is not stored or listed.
    pub fn set_admin_token(&self, secret: &Secret) {
        self.inner.keyring.configure(secret.digest());
    }

    /// Says why a new admin token cannot be read. Attention shows it until one is set again.
    pub fn keep_admin_token(&self, why: &str) {
        if self.inner.keyring.keep_configured(why) {
            tracing::warn!(why, "the old admin token stays in use");
        }
    }

    /// The stored tokens, the oldest first. Reads memory only.
    #[must_use]
    pub fn tokens(&self) -> Vec<Token> {
        self.inner.keyring.tokens()
    }

    /// Creates a token. Its text is not stored.
    ///
    /// # Errors
    /// An invalid grant, a first token without the right `admin`, too many tokens, or of storage.
    pub async fn create_token(&self, grant: Grant) -> Result<(Token, Secret), Fault> {
        let work = Arc::clone(&self.inner).again(move |inner| inner.create_token(grant.clone()));
        in_time(self.inner.answer_max, detached(work)).await
    }

    /// Revokes a token, and returns it if there was one with this id.
    ///
    /// # Errors
    /// Of storage. The token is refused all the same, but may count again after a restart.
    pub async fn revoke_token(&self, id: &str) -> Result<Option<Token>, Fault> {
        // First, so that a disk that hangs does not keep a stolen token alive.
        self.inner.keyring.revoke(id);
        let id = id.to_owned();
        let work = Arc::clone(&self.inner).again(move |inner| inner.revoke_token(id.clone()));
        in_time(self.inner.answer_max, detached(work)).await
    }
}

impl Inner {
    async fn create_token(self: Arc<Self>, grant: Grant) -> Result<(Token, Secret), Fault> {
        let created_ms = self.time.wall_ms();
        grant.check(created_ms)?;
        let mut keeper = self.current().await?;
        if self.keyring.anonymous().is_some() && !grant.has(Right::Admin) {
            let why = "the first token needs the right admin, or nobody could create a second one";
            return Err(Fault::Invalid(why.into()));
        }
        if keeper.catalogue.admin().tokens.len() >= TOKENS_MAX {
            let why = format!("there are {TOKENS_MAX} tokens, and no more are allowed");
            return Err(Fault::Invalid(why.into()));
        }
        let secret = Secret::random(PREFIX)?;
        let token = Token { sha256: secret.digest(), created_ms, grant };
        let record = Record::Admin(AdminChange::Token(token.clone()));
        self.stuck.write(&self.time, &mut keeper, &record).await?;
        self.keyring.add(token.clone());
        let grant = serde_json::to_string(&token.grant).unwrap_or_default();
        self.audit.note(Action::Token, None, &format!("{} created: {grant}", token.sha256.id()));
        Ok((token, secret))
    }

    async fn revoke_token(self: Arc<Self>, id: String) -> Result<Option<Token>, Fault> {
        let mut keeper = self.current().await?;
        let found = Digest::find(&keeper.catalogue.admin().tokens, &id);
        let Some(token) = found.cloned() else { return Ok(None) };
        let record = Record::Admin(AdminChange::Revoke(token.sha256));
        self.stuck.write(&self.time, &mut keeper, &record).await?;
        self.keyring.remove(&token.sha256);
        self.audit.note(Action::Token, None, &format!("{id} revoked"));
        Ok(Some(token))
    }
}
