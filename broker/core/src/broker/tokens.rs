//! Tokens, as the broker's callers see them.

use super::Broker;
use crate::access::{Grant, Keyring, Secret, Token};
use crate::api::Fault;
use std::sync::Arc;

#[doc(hidden)]
impl Broker {
    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        Arc::clone(&self.inner.catalogue.keyring)
    }

    /// Whether requests need a token: one was ever created, or an admin token is set.
    #[must_use]
    pub fn needs_tokens(&self) -> bool {
        self.inner.catalogue.keyring.needs_tokens()
    }

    /// Accepts this token with the right `admin`, in place of the one that was set before. It is not stored or listed.
    pub fn set_admin_token(&self, secret: &Secret) {
        self.inner.catalogue.keyring.configure(secret.digest());
    }

    /// Says why a new admin token cannot be read. Attention shows it until one is set again.
    pub fn keep_admin_token(&self, why: &str) {
        if self.inner.catalogue.keyring.keep_configured(why) {
            tracing::warn!(why, "the old admin token stays in use");
        }
    }

    /// The stored tokens, the oldest first. Reads memory only.
    #[must_use]
    pub fn tokens(&self) -> Vec<Token> {
        self.inner.catalogue.keyring.tokens()
    }

    /// Creates a token. Its text is not stored.
    ///
    /// # Errors
    /// An invalid grant, a first token without the right `admin`, too many tokens, or of storage.
    pub async fn create_token(&self, grant: Grant) -> Result<(Token, Secret), Fault> {
        self.change(move |store| store.create_token(grant.clone())).await
    }

    /// Revokes a token, and returns it if there was one with this id.
    ///
    /// # Errors
    /// Of storage. The token is refused all the same, but may count again after a restart.
    pub async fn revoke_token(&self, id: &str) -> Result<Option<Token>, Fault> {
        // First, so that a disk that hangs does not keep a stolen token alive.
        self.inner.catalogue.keyring.revoke(id);
        let id = id.to_owned();
        self.change(move |store| store.revoke_token(id.clone())).await
    }
}
