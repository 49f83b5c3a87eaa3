//! Who asks.

use super::{Caller, Error, ErrorKind, Options, Service};
use crate::access::{Digest, FailedLogins, Secret, Sessions};
use crate::broker::Cluster;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What a client shows.
#[derive(Clone, Copy)]
pub enum Credentials<'a> {
    /// Nothing. That is enough on a loopback listener, while there are no tokens.
    None,
    /// The text of a token.
    Token(&'a [u8]),
    /// The secrets of sessions, of which one must be valid.
    Sessions(&'a [&'a [u8]]),
}

impl std::fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

/// Where a client comes from.
#[derive(Clone, Copy, Debug)]
pub struct Address {
    /// Its own address, or the one that a trusted proxy names.
    pub client: IpAddr,
    /// It has reached a listener on a loopback address, and not through a proxy.
    pub is_loopback: bool,
}

#[derive(Debug)]
pub(super) struct Logins {
    sessions: Mutex<Sessions>,
    failed: Mutex<FailedLogins>,
    begun: Instant,
}

impl Logins {
    pub(super) fn new(options: &Options) -> Self {
        let failed = FailedLogins::new(options.failed_logins, options.failed_login_every).into();
        Self { sessions: Mutex::default(), failed, begun: Instant::now() }
    }

    pub(super) fn failed(&self) -> u64 {
        self.failed.lock().total
    }

    fn refuse(&self, client: IpAddr, why: &str) -> Error {
        let Some(wait) = self.failed.lock().count(client, self.begun.elapsed()) else {
            tracing::info!(%client, why, "a login failed");
            return Error::new(ErrorKind::Unauthorized, why);
        };
        let why = format!("{why}, and too many logins from {client} have failed");
        Error { retry_after: Some(wait), ..Error::new(ErrorKind::FailedLogins, why) }
    }
}

impl Service {
    /// Whether a client on a loopback listener needs a token. All others always do.
    #[must_use]
    pub fn needs_tokens(&self) -> bool {
        self.keyring.needs_tokens()
    }

    /// Comes before anything else that a client asks for. A node that has just started may have a catalogue from before its first
    /// token, so it waits until it has caught up.
    ///
    /// # Errors
    /// It had no majority for seconds.
    pub async fn check_started(&self) -> Result<(), Error> {
        if let Some(cluster) = self.broker.cluster().filter(|_| !self.has_started()) {
            cluster.route(None, Cluster::deadline()).await?;
        }
        Ok(())
    }

    /// Whether [`Self::check_started`] passes at once.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.broker.knows_catalogue() || planted!("answers_before_catalogue")
    }

    /// Whether this is the admin token of this node's own settings, which no catalogue can change.
    #[must_use]
    pub fn is_admin_token(&self, token: &[u8]) -> bool {
        self.keyring.find(token).is_some_and(|principal| self.keyring.is_configured(&principal))
    }

    /// Comes before a [login](Self::login). A node asks its cluster before it refuses a token, which may be new.
    ///
    /// # Errors
    /// It does not know the token, and had no majority for seconds.
    pub async fn learn_token(&self, token: &[u8]) -> Result<(), Error> {
        if self.broker.cluster().is_some()
            && self.needs_tokens()
            && self.keyring.find(token).is_none()
        {
            self.catch_up().await?;
        }
        Ok(())
    }

    /// Finds out who asks. A valid token is never limited: one broken worker must not lock out its neighbours.
    ///
    /// # Errors
    /// [`ErrorKind::Unauthorized`], or [`ErrorKind::FailedLogins`] after too many of those.
    pub fn login(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        address: Address,
    ) -> Result<Caller, Error> {
        let (logins, client) = (&self.logins, address.client);
        let anonymous = self.keyring.anonymous().filter(|_| address.is_loopback);
        let principal = match (anonymous, credentials) {
            (Some(anonymous), _) => anonymous,
            (None, Credentials::None) => {
                return Err(Error::new(ErrorKind::Unauthorized, "a token is needed"));
            }
            (None, Credentials::Token(token)) => {
                let why = "the token is unknown, revoked or expired";
                self.keyring.find(token).ok_or_else(|| logins.refuse(client, why))?
            }
            (None, Credentials::Sessions(secrets)) => {
                let now = logins.begun.elapsed();
                let find = |secret: &&[u8]| logins.sessions.lock().find(&Digest::of(secret), now);
                let found = secrets.iter().find_map(find);
                found.ok_or_else(|| logins.refuse(client, "the session has ended"))?
            }
        };
        Ok(Caller::new(self, principal, client))
    }

    /// Ends the session with this secret, if there is one.
    pub fn end_session(&self, secret: &[u8]) {
        self.logins.sessions.lock().end(&Digest::of(secret));
    }
}

impl Caller {
    /// Begins a session with this caller's rights. Returns its secret, and how long it lasts.
    ///
    /// # Errors
    /// The system has no random bytes.
    pub fn begin_session(&self) -> Result<(Secret, Duration), Error> {
        let (logins, life) = (&self.service.logins, self.service.options.session);
        let (secret, principal) = (Secret::random("")?, Arc::clone(&self.principal));
        logins.sessions.lock().begin(secret.digest(), principal, logins.begun.elapsed(), life);
        Ok((secret, life))
    }
}
