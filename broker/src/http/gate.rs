//! Who asks: by a bearer token (RFC 6750), or by the cookie of a session.

use super::error::{Code, Problem};
use super::link::Link;
use super::options::AccessOptions;
use super::relay::Caller;
use super::websocket;
use crate::access::{Digest, FailedLogins, Keyring, Pass, Proxies, Secret, Sessions, network_of};
use http::HeaderValue;
use http::header::{AUTHORIZATION, COOKIE, ORIGIN};
use http::request::Parts;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Gate {
    keyring: Arc<Keyring>,
    proxies: Proxies,
    session: Duration,
    sessions: Mutex<Sessions>,
    failed: Mutex<FailedLogins>,
    begun: Instant,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The token of a request. Other schemes are a proxy's business.
fn bearer(parts: &Parts) -> Option<&[u8]> {
    let (scheme, token) = parts.headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

/// Browsers take a cookie with `__Host-` only over TLS, and from no other host.
const fn cookie_name(is_secure: bool) -> &'static str {
    if is_secure { "__Host-plimsoll=" } else { "plimsoll=" }
}

/// A browser sends several of one name if they were set for different paths (RFC 6265, 4.2.2).
fn cookies(parts: &Parts, is_secure: bool) -> Vec<Digest> {
    let lines = parts.headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let name = cookie_name(is_secure).as_bytes();
    pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(name)).map(Digest::of).collect()
}

fn set_cookie(value: &str, life: Duration, is_secure: bool) -> String {
    let (name, seconds) = (cookie_name(is_secure), life.as_secs());
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{name}{value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}")
}

fn no_token() -> Problem {
    Problem::new(Code::Unauthorized, "a token is needed, in the header Authorization: Bearer TOKEN")
}

impl Gate {
    pub(super) fn new(keyring: Arc<Keyring>, options: &AccessOptions) -> Self {
        Self {
            keyring,
            proxies: options.trusted_proxies.clone(),
            session: options.session,
            sessions: Mutex::default(),
            failed: FailedLogins::new(options.failed_logins, options.failed_login_every).into(),
            begun: Instant::now(),
        }
    }

    pub(super) fn needs_tokens(&self) -> bool {
        self.keyring.anonymous().is_none()
    }

    pub(super) fn failed_logins(&self) -> u64 {
        lock(&self.failed).total
    }

    /// Finds the pass of a request. A valid token is never limited: one broken worker must not lock out its neighbours.
    pub(super) fn admit(&self, link: &Link, parts: &Parts) -> Result<Arc<Pass>, Problem> {
        if link.is_guest {
            let caller = Caller::of(parts).ok_or_else(no_token)?;
            return Ok(self.keyring.vouched(caller.grant, caller.token));
        }
        if let Some(pass) = self.keyring.anonymous().filter(|_| link.listen.is_loopback()) {
            return Ok(pass);
        }
        if let Some(token) = bearer(parts) {
            let why = "the token is unknown, revoked or expired";
            return self.keyring.find(token).ok_or_else(|| self.refuse(link, parts, why));
        }
        let is_secure = self.is_secure(link, parts);
        let sessions = cookies(parts, is_secure);
        if sessions.is_empty() {
            return Err(no_token());
        }
        // That an origin names this host was checked before.
        let is_own = |origin: &HeaderValue| !is_secure || origin.as_bytes().starts_with(b"https:");
        let needs_origin = !parts.method.is_safe() || websocket::is_asked_for(&parts.headers);
        if needs_origin && !parts.headers.get(ORIGIN).is_some_and(is_own) {
            let why = "with a cookie, a change needs the header Origin with this server's origin";
            return Err(Problem::new(Code::ForeignOrigin, why));
        }
        let pass =
            sessions.iter().find_map(|of| lock(&self.sessions).find(of, self.begun.elapsed()));
        pass.ok_or_else(|| self.refuse(link, parts, "the session has ended"))
    }

    fn refuse(&self, link: &Link, parts: &Parts, why: &str) -> Problem {
        let client = self.client(link, parts);
        let Some(wait) = lock(&self.failed).count(client, self.begun.elapsed()) else {
            tracing::info!(%client, why, "a login failed");
            return Problem::new(Code::Unauthorized, why);
        };
        Problem::failed_logins(
            format!("{why}, and too many logins from {client} have failed"),
            wait,
        )
    }

    fn client(&self, link: &Link, parts: &Parts) -> IpAddr {
        let lines = parts.headers.get_all("x-forwarded-for").iter().map(HeaderValue::as_bytes);
        self.proxies.client(link.remote, lines)
    }

    /// What stands for a client that has no token.
    pub(super) fn client_network(&self, link: &Link, parts: &Parts) -> IpAddr {
        let caller = link.is_guest.then(|| Caller::of(parts)).flatten();
        caller.map_or_else(|| network_of(self.client(link, parts)), |caller| caller.network)
    }

    /// Whether the client speaks TLS, with this server or with a trusted proxy.
    fn is_secure(&self, link: &Link, parts: &Parts) -> bool {
        let line = parts.headers.get_all("x-forwarded-proto").iter().next_back();
        match line.and_then(|line| line.as_bytes().rsplit(|byte| *byte == b',').next()) {
            Some(scheme) if self.proxies.trusts(link.remote) => {
                scheme.trim_ascii().eq_ignore_ascii_case(b"https")
            }
            _ => link.listen.tls.is_some(),
        }
    }

    /// Begins a session, and returns the value of `Set-Cookie`.
    pub(super) fn log_in(
        &self,
        link: &Link,
        parts: &Parts,
        pass: Arc<Pass>,
    ) -> Result<String, Problem> {
        // Or a session could renew itself for ever.
        if self.needs_tokens() && bearer(parts).is_none() {
            return Err(no_token());
        }
        let is_secure = self.is_secure(link, parts);
        if !is_secure && !self.client(link, parts).is_loopback() {
            let why = "beyond loopback a session needs TLS, or X-Forwarded-Proto: https from a trusted proxy";
            return Err(Problem::new(Code::Forbidden, why));
        }
        let secret = Secret::random("")?;
        lock(&self.sessions).begin(secret.digest(), pass, self.begun.elapsed(), self.session);
        Ok(set_cookie(secret.reveal(), self.session, is_secure))
    }

    /// Ends the request's session, and returns the value of `Set-Cookie`.
    pub(super) fn log_out(&self, link: &Link, parts: &Parts) -> String {
        let is_secure = self.is_secure(link, parts);
        for session in cookies(parts, is_secure) {
            lock(&self.sessions).end(&session);
        }
        set_cookie("", Duration::ZERO, is_secure)
    }
}
