//! Finds the credentials of a request: a bearer token (RFC 6750), or the cookie of a session.

use super::error::{Code, Problem};
use super::front::Front;
use super::link::Link;
use super::pages::FromPage;
use super::route::Role;
use super::{host, websocket};
use crate::service::{Address, Caller, Credentials};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use http::header::{AUTHORIZATION, COOKIE, ORIGIN};
use http::request::Parts;
use http::uri::Authority;
use std::net::IpAddr;
use std::time::Duration;

/// The headers by which a proxy shows itself.
pub(super) const OF_PROXY: [&str; 5] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];

/// Whether a request comes from this machine. A proxy connects from here too, but adds a header or passes on the name that was called.
fn is_local(link: &Link, parts: &Parts, asked: Option<&Authority>) -> bool {
    link.listen.is_loopback()
        // A request has few headers: to compare their names is quicker than to hash these.
        && !parts.headers.keys().any(|name| OF_PROXY.contains(&name.as_str()))
        && asked.is_none_or(|name| host::is_loopback(name.host()))
}

/// The token of a request. Other schemes are a proxy's business.
fn bearer(parts: &Parts) -> Option<&[u8]> {
    let (scheme, token) = parts.headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

/// The usual name of the cookie, and the one with the port. Browsers take one with `__Host-` only over TLS, and from no other host. They do
/// not tell ports apart (RFC 6265, 8.5), so the usual name may be taken by another broker.
fn cookie_names(link: &Link, parts: &Parts, is_secure: bool) -> [String; 2] {
    let name = if is_secure { "__Host-plimsoll" } else { "plimsoll" };
    let port = host::asked(parts).ok().flatten().and_then(|host| host.port_u16());
    [format!("{name}="), format!("{name}-{}=", port.unwrap_or(link.listen.address.port()))]
}

/// A browser sends several of one name if they were set for different paths (RFC 6265, 4.2.2).
fn cookies<'a>(parts: &'a Parts, names: &[String]) -> Vec<&'a [u8]> {
    let lines = parts.headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = |pair: &'a [u8]| {
        names.iter().find_map(|name| pair.trim_ascii().strip_prefix(name.as_bytes()))
    };
    pairs.filter_map(value).collect()
}

fn set_cookie(name: &str, value: &str, life: Duration, is_secure: bool) -> String {
    let (seconds, secure) = (life.as_secs(), if is_secure { "; Secure" } else { "" });
    format!("{name}{value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}")
}

fn no_token() -> Problem {
    Problem::new(Code::Unauthorized, "a token is needed, in the header Authorization: Bearer TOKEN")
}

impl Front {
    /// Whether a request need not wait for the start. An operator can see why a node does not get that far.
    pub(super) fn can_answer(&self, role: Role, parts: &Parts) -> bool {
        self.service.has_started()
            || role == Role::Diagnosis
                && bearer(parts).is_some_and(|token| self.service.is_admin_token(token))
    }

    /// Who asks.
    pub(super) async fn login(&self, link: &Link, parts: &Parts) -> Result<Caller, Problem> {
        self.login_at(link, parts, host::asked(parts)?.as_ref()).await
    }

    /// The same, if the request's host is known already.
    pub(super) async fn login_at(
        &self,
        link: &Link,
        parts: &Parts,
        asked: Option<&Authority>,
    ) -> Result<Caller, Problem> {
        let address = self.address(link, parts, asked);
        let caller = if address.is_loopback {
            self.service.login(Credentials::None, address)
        } else if let Some(token) = bearer(parts) {
            self.service.learn_token(token).await?;
            self.service.login(Credentials::Token(token), address)
        } else {
            self.service.login(Credentials::Sessions(&self.sessions(link, parts)?), address)
        }?;
        Ok(if parts.extensions.get::<FromPage>().is_some() {
            caller.in_dashboard()
        } else {
            caller
        })
    }

    /// The same for tools of RabbitMQ, which send the token as the password of basic authentication (RFC 7617).
    pub(super) async fn login_basic(&self, link: &Link, parts: &Parts) -> Result<Caller, Problem> {
        let password = || {
            let (scheme, pair) =
                parts.headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(6)?;
            let mut pair =
                STANDARD.decode(pair).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
            Some(pair.split_off(pair.iter().position(|byte| *byte == b':')? + 1))
        };
        let Some(token) = password() else { return self.login(link, parts).await };
        let address = self.address(link, parts, host::asked(parts)?.as_ref());
        self.service.learn_token(&token).await?;
        Ok(self.service.login(Credentials::Token(&token), address)?)
    }

    /// The cookies of a request, if it may use them.
    fn sessions<'a>(&self, link: &Link, parts: &'a Parts) -> Result<Vec<&'a [u8]>, Problem> {
        let is_secure = self.is_secure(link, parts);
        let sessions = cookies(parts, &cookie_names(link, parts, is_secure));
        if sessions.is_empty() && !self.service.needs_tokens() {
            let why = "a request through a proxy or from another machine needs a token, and there is none yet; \
                create the first one with a request to localhost";
            return Err(Problem::new(Code::Unauthorized, why));
        }
        if sessions.is_empty() {
            return Err(no_token());
        }
        // That an origin names this host was checked before. So was that the browser vouches for `null`.
        let is_own = |origin: &HeaderValue| {
            !is_secure || origin.as_bytes().starts_with(b"https:") || origin == "null"
        };
        let needs_origin = !parts.method.is_safe() || websocket::is_asked_for(&parts.headers);
        if needs_origin && !parts.headers.get(ORIGIN).is_some_and(is_own) {
            let why = "a request that uses a cookie to change something needs the header Origin with this server's origin";
            return Err(Problem::new(Code::ForeignOrigin, why));
        }
        Ok(sessions)
    }

    fn address(&self, link: &Link, parts: &Parts, asked: Option<&Authority>) -> Address {
        // Once there are tokens it makes no difference, and every request passes here.
        let is_loopback = !self.service.needs_tokens() && is_local(link, parts, asked);
        Address { client: self.client(link, parts), is_loopback }
    }

    pub(super) fn client(&self, link: &Link, parts: &Parts) -> IpAddr {
        let proxies = &self.common.trusted_proxies;
        if !proxies.trusts(link.remote) {
            return link.remote.to_canonical();
        }
        let lines = parts.headers.get_all("x-forwarded-for").iter().map(HeaderValue::as_bytes);
        proxies.client(link.remote, lines)
    }

    /// Whether the client speaks TLS, with this server or with a trusted proxy.
    fn is_secure(&self, link: &Link, parts: &Parts) -> bool {
        let line = parts.headers.get_all("x-forwarded-proto").iter().next_back();
        match line.and_then(|line| line.as_bytes().rsplit(|byte| *byte == b',').next()) {
            Some(scheme) if self.common.trusted_proxies.trusts(link.remote) => {
                // Traefik says `wss` in the handshake of a WebSocket.
                ["https", "wss"]
                    .iter()
                    .any(|of| scheme.trim_ascii().eq_ignore_ascii_case(of.as_bytes()))
            }
            _ => link.listen.tls.is_some(),
        }
    }

    /// Begins a session, and returns the value of `Set-Cookie`.
    pub(super) fn begin_session(
        &self,
        link: &Link,
        parts: &Parts,
        caller: &Caller,
    ) -> Result<String, Problem> {
        // Or a session could renew itself for ever.
        if self.service.needs_tokens() && bearer(parts).is_none() {
            return Err(no_token());
        }
        let is_secure = self.is_secure(link, parts);
        if !is_secure && !self.client(link, parts).is_loopback() {
            let why = "beyond loopback a session needs TLS, or X-Forwarded-Proto: https from a trusted proxy";
            return Err(Problem::new(Code::Forbidden, why));
        }
        let (secret, life) = caller.begin_session()?;
        let names = cookie_names(link, parts, is_secure);
        let is_taken = !cookies(parts, &names).is_empty();
        Ok(set_cookie(&names[usize::from(is_taken)], secret.reveal(), life, is_secure))
    }

    /// Ends the request's session, and returns the value of `Set-Cookie`.
    pub(super) fn end_session(&self, link: &Link, parts: &Parts) -> String {
        let is_secure = self.is_secure(link, parts);
        let names = cookie_names(link, parts, is_secure);
        cookies(parts, &names).into_iter().for_each(|secret| self.service.end_session(secret));
        let has_port = !cookies(parts, &names[1..]).is_empty();
        set_cookie(&names[usize::from(has_port)], "", Duration::ZERO, is_secure)
    }
}
