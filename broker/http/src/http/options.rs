//! How the front listens, and its bounds.

use crate::access::Proxies;
use crate::tls::Certificate;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Settings of the front. The defaults are what `plimsoll serve` runs with.
#[derive(Clone, Debug)]
pub struct HttpOptions {
    /// A loopback address, unless [`addresses`](Self::addresses) names others. Port 0 takes any that is free.
    pub listen: SocketAddr,
    /// Addresses in place of that one. Beyond loopback requests need a token, even if there is none yet.
    pub addresses: Vec<Listen>,
    /// Names under which it is reached beside loopback ones and the address itself; compared without regard to case.
    pub hosts: Vec<String>,
    /// The most connections at once; more are told 503 and closed.
    pub connections: usize,
    /// Of those, how many do not take publishes (503), so that acks and administration find a place.
    pub connections_kept: usize,
    /// The most requests at once on one HTTP/2 connection.
    pub streams: u32,
    /// Bytes that bodies of publishes may take together while they are read and stored. By default a tenth of the memory
    /// limit, at least 8 MiB and at most 1 GiB. A quarter of it, at least 1 MiB, is there for all other bodies; messages that
    /// clients have not taken yet may take as much again.
    pub body_budget: Option<u64>,
    /// How long things may take.
    pub timers: Timers,
    /// Which headers tell a tenant its budget.
    pub ratelimit_headers: RateHeaders,
    /// Whose `X-Forwarded-For` and `X-Forwarded-Proto` count.
    pub trusted_proxies: Proxies,
    /// How long a browser's session lasts.
    pub session: Duration,
    /// How many logins of an address may fail at once.
    pub failed_logins: u32,
    /// After so long one more may fail.
    pub failed_login_every: Duration,
}

/// Which headers tell a tenant its budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RateHeaders {
    /// Both kinds.
    #[default]
    Both,
    /// `X-RateLimit-Limit`, `-Remaining` and `-Reset`.
    X,
    /// `RateLimit` and `RateLimit-Policy`.
    Ietf,
    /// None. A refusal still has `Retry-After`.
    Off,
}

impl std::str::FromStr for RateHeaders {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "both" => Ok(Self::Both),
            "x" => Ok(Self::X),
            "ietf" => Ok(Self::Ietf),
            "off" => Ok(Self::Off),
            _ => Err("expected both, x, ietf or off"),
        }
    }
}

/// An address to listen on.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listen {
    /// Port 0 takes any that is free.
    pub address: SocketAddr,
    /// With a certificate it speaks TLS only.
    pub tls: Option<Arc<Certificate>>,
    /// Allows an address beyond loopback without TLS.
    pub plain: bool,
}

impl Listen {
    /// This address, without TLS.
    #[must_use]
    pub const fn new(address: SocketAddr) -> Self {
        Self { address, tls: None, plain: false }
    }

    /// Whether only this machine can reach it.
    #[must_use]
    pub const fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Its URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }
}

/// How long things may take on a connection.
#[derive(Clone, Copy, Debug)]
pub struct Timers {
    /// The head of a request, from its first byte; for the first request from when the connection was made.
    pub header: Duration,
    /// Between two pieces of a body.
    pub body_idle: Duration,
    /// A whole body.
    pub body: Duration,
    /// A connection without a request.
    pub idle: Duration,
    /// A client that takes nothing of its answer.
    pub answer_idle: Duration,
    /// A client that takes its answer too slowly.
    pub answer: Duration,
    /// Messages that wait for memory of their answer, and a body that waits for its queue.
    pub room: Duration,
    /// Reading a refused body to throw it away.
    pub drain: Duration,
    /// Waiting for a client to notice an answer that ends its connection.
    pub linger: Duration,
    /// Waiting for requests under way when the front stops.
    pub stop: Duration,
}

impl HttpOptions {
    /// Defaults at this address.
    #[must_use]
    pub fn new(listen: SocketAddr) -> Self {
        Self {
            listen,
            addresses: Vec::new(),
            hosts: Vec::new(),
            connections: 4_096,
            connections_kept: 256,
            streams: 128,
            body_budget: None,
            timers: Timers::default(),
            ratelimit_headers: RateHeaders::default(),
            trusted_proxies: Proxies::default(),
            session: Duration::from_secs(12 * 60 * 60),
            failed_logins: 10,
            failed_login_every: Duration::from_secs(6),
        }
    }
}

impl Default for HttpOptions {
    fn default() -> Self {
        Self::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 7272)))
    }
}

impl Default for Timers {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            header: seconds(10),
            body_idle: seconds(10),
            body: seconds(60),
            idle: seconds(60),
            answer_idle: seconds(30),
            answer: seconds(120),
            room: seconds(5),
            drain: seconds(5),
            linger: seconds(2),
            stop: seconds(10),
        }
    }
}

impl Timers {
    pub(super) fn shortest(&self) -> Duration {
        self.header.min(self.idle).min(self.answer_idle).min(self.answer)
    }

    /// How often a busy connection is looked at: often enough for its shortest timer, and at most once in 10 ms.
    pub(super) fn tick(&self) -> Duration {
        (self.shortest() / 4).clamp(Duration::from_millis(10), Duration::from_secs(1))
    }
}
