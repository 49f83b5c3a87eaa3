//! Requests and responses, over pooled connections.
//!
//! Each [`Lane`] has a pool of its own. So an acknowledgement never waits behind a publish that the broker slows down, nor
//! behind receives that wait for messages, whatever the protocol: on HTTP/1.1 answers keep the order of their requests, and
//! on HTTP/2 a connection takes 128 requests at once.

mod answer;
mod body;
mod direct;
pub(crate) mod frames;
mod http1;
mod open;
mod spread;
mod tls;
mod url;

pub(crate) use answer::{Problem, Reply};
pub(crate) use open::Open;
pub(crate) use tls::TlsFiles;
pub(crate) use url::{check_name, queue_path, segment};

use crate::error::{Advice, Error};
use answer::Head;
use body::Watched;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Uri, header};
use hyper_util::client::legacy::connect::Connect;
use hyper_util::client::legacy::{self, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use open::Source;
use spread::Spread;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tls::Connector;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// No answer is longer than a receive of 1 MiB of payloads and their headers, as JSON.
const ANSWER_MAX: usize = 16 << 20;
const CONNECT: Duration = Duration::from_secs(5);
/// The broker ends a connection that was idle for 60 s; one that it is just ending must not be used.
const IDLE: Duration = Duration::from_secs(30);
/// How long an HTTP/2 connection may be silent while requests wait on it, and how long it then has to answer a ping.
const PING: Duration = Duration::from_secs(10);
/// Publishes at once over HTTP/1.1, where each takes a connection.
const H1_PUBLISHES: usize = 64;
const USE_HTTP1: &str = "for a proxy that knows only HTTP/1.1 use the option http1";
/// The media type of lines of JSON.
pub(crate) const LINES: &str = "application/x-ndjson";

/// Which pool a request takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Publish,
    Receive,
    Stream,
    /// Acknowledgements, and what else settles or extends a delivery.
    Settle,
    Other,
}

/// Which protocol is spoken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wire {
    H1,
    H2,
}

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    pub(crate) lane: Lane,
    pub(crate) method: Method,
    /// Below the base, with the query.
    pub(crate) path: String,
    pub(crate) kind: &'static str,
    pub(crate) body: Bytes,
    pub(crate) if_match: Option<u64>,
}

impl Ask {
    pub(crate) fn new(lane: Lane, method: Method, path: String, body: impl Into<Bytes>) -> Self {
        let (kind, body) = ("application/json", body.into());
        Self { lane, method, path, kind, body, if_match: None }
    }
}

type Pool = Arc<dyn Fn(Request<Watched>) -> ResponseFuture + Send + Sync>;

/// The way to one broker.
pub(crate) struct Transport {
    /// Scheme, authority and what stands before `/api`, without a slash at the end.
    base: Arc<str>,
    /// The value of `Authorization`.
    token: Option<HeaderValue>,
    publish: Pool,
    receive: Spread,
    stream: Spread,
    settle: Pool,
    other: Pool,
    /// Bounds connections for publishes; none on HTTP/2.
    places: Option<Arc<Semaphore>>,
    direct: Option<Arc<direct::Pool>>,
    /// A response came, so the protocol is understood.
    is_understood: AtomicBool,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transport").field(&self.base).finish()
    }
}

impl Transport {
    pub(crate) fn new(
        url: &str,
        wire: Wire,
        is_transparent: bool,
        token: Option<HeaderValue>,
        files: &TlsFiles,
    ) -> Result<Self, Error> {
        let base: Uri = url::base(url)?.parse().map_err(|error| Error::invalid(&error))?;
        let tls = (base.scheme_str() == Some("https")).then(|| files.load()).transpose()?;
        let pooled = Self::over(url, wire, Connector::new(tls.clone(), wire))?;
        let direct =
            direct::Pool::new(base, Connector::new(tls, Wire::H1), token.clone(), is_transparent);
        Ok(Self { direct: Some(direct), token, ..pooled })
    }

    /// Over connections that are made in another way.
    pub(crate) fn over<C>(url: &str, wire: Wire, connector: C) -> Result<Self, Error>
    where
        C: Connect + Clone + Send + Sync + 'static,
    {
        let pool = move || -> Pool {
            let mut builder = legacy::Client::builder(TokioExecutor::new());
            builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE);
            if wire == Wire::H2 {
                builder.http2_only(true);
                builder.http2_keep_alive_interval(PING).http2_keep_alive_timeout(PING);
            }
            let client = builder.build(connector.clone());
            Arc::new(move |request| client.request(request))
        };
        let places = (wire == Wire::H1).then(|| Arc::new(Semaphore::new(H1_PUBLISHES)));
        let [publish, settle, other] = std::array::from_fn(|_| pool());
        let (receive, stream) = (Spread::new(pool.clone()), Spread::new(pool));
        let (base, is_understood) = (url::base(url)?.into(), AtomicBool::new(false));
        Ok(Self {
            base,
            publish,
            receive,
            stream,
            settle,
            other,
            places,
            token: None,
            direct: None,
            is_understood,
        })
    }

    /// Sends a request, and reads the whole answer, whatever its status.
    ///
    /// # Errors
    /// There is no response within `patience`; the error says whether the request may have taken effect.
    pub(crate) async fn call(&self, ask: Ask, patience: Duration) -> Result<Reply, Error> {
        let begun = Instant::now();
        let mut open = self.open(ask, patience).await?;
        let left = patience.saturating_sub(begun.elapsed());
        timeout(left, open.whole()).await.map_err(|_| self.late(patience))?
    }

    /// The error of a request that may have been sent, and was not answered in time.
    pub(crate) fn late(&self, patience: Duration) -> Error {
        let said = format!("no response from the broker at {} within {patience:?}", self.base);
        Error::new(Advice::Unknown, said)
    }

    /// Whether deliveries may come over a stream.
    pub(crate) async fn may_stream(&self) -> bool {
        match &self.direct {
            _ if self.places.is_some() => false,
            Some(pool) => pool.find_out().await,
            None => true,
        }
    }

    /// Whether a request that is about to be sent may take a route for many queues.
    pub(crate) fn may_gather(&self) -> bool {
        self.direct.as_ref().is_none_or(direct::Pool::may_gather)
    }

    /// Sends a request, and waits at most `patience` for the head of its response.
    pub(crate) async fn open(&self, ask: Ask, patience: Duration) -> Result<Open, Error> {
        let body = Watched::new(ask.body.clone());
        let sent = body.sent();
        let failed = |why: String, is_connected: bool| {
            let (advice, context) = match sent.withdraw() || !is_connected {
                true => (Advice::Retry, "cannot reach"),
                false => (Advice::Unknown, "no response from"),
            };
            Error::new(advice, format!("{context} the broker at {}: {why}", self.base))
        };
        match timeout(patience, self.exchange(ask, body)).await {
            Ok(Ok(open)) => {
                self.is_understood.store(true, Ordering::Relaxed);
                Ok(open)
            }
            Ok(Err(Failed::Wrong(error))) => Err(error),
            Ok(Err(Failed::Connect(why))) => Err(failed(why, false)),
            Ok(Err(Failed::Lost(mut why))) => {
                // A server that knows only HTTP/1.1 closes the connection, or responds with something else than HTTP/2.
                if self.places.is_none() && !self.is_understood.load(Ordering::Relaxed) {
                    let or = match self.base.starts_with("https:") {
                        true => "or the server wants a client certificate",
                        false => "and for a port with TLS https://",
                    };
                    why = format!("{why}; {USE_HTTP1}, {or}");
                }
                Err(failed(why, true))
            }
            Err(_) => Err(failed(format!("no response within {patience:?}"), true)),
        }
    }

    /// The same over a [direct] connection, if one is free.
    pub(crate) async fn open_gathered(&self, ask: Ask, patience: Duration) -> Result<Open, Error> {
        let pool = self.direct.as_ref().filter(|_| ask.body.len() <= direct::BODY_MAX);
        let Some((pool, mut connection)) = pool.and_then(|pool| Some((pool, pool.take()?))) else {
            return Box::pin(self.open(ask, patience)).await;
        };
        // A dead connection is noticed as soon as a ping would, which leaves time for another try.
        let patience = patience.min(2 * PING);
        let sent = timeout(patience, pool.send(&mut connection, &ask)).await;
        let head = sent.map_err(|_| self.late(patience))?.map_err(|why| lost(&self.base, why))?;
        Ok(Open::new(head, Source::Direct(connection), Arc::clone(&self.base)))
    }

    async fn exchange(&self, ask: Ask, body: Watched) -> Result<Open, Failed> {
        let place = match (&self.places, ask.lane) {
            (Some(places), Lane::Publish) => Arc::clone(places).acquire_owned().await.ok(),
            _ => None,
        };
        let wrong = |error: &dyn fmt::Display| {
            Failed::Wrong(Error::new(Advice::Fix, format!("{}{}: {error}", self.base, ask.path)))
        };
        let uri: Uri = format!("{}{}", self.base, ask.path).parse().map_err(|e| wrong(&e))?;
        let mut request = Request::builder().method(ask.method.clone()).uri(uri);
        if !ask.body.is_empty() {
            request = request.header(header::CONTENT_TYPE, HeaderValue::from_static(ask.kind));
        }
        if ask.lane == Lane::Stream {
            request = request.header(header::ACCEPT, HeaderValue::from_static(frames::MEDIA_TYPE));
        }
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(revision) = ask.if_match {
            request = request.header(header::IF_MATCH, format!("\"{revision}\""));
        }
        let request = request.body(body).map_err(|error| wrong(&error))?;
        let spread = |(pool, place)| (pool, Some(place));
        let (pool, place) = match ask.lane {
            Lane::Publish => (Arc::clone(&self.publish), place),
            Lane::Receive => spread(self.receive.take()),
            Lane::Stream => spread(self.stream.take()),
            Lane::Settle => (Arc::clone(&self.settle), None),
            Lane::Other => (Arc::clone(&self.other), None),
        };
        let response = pool(request).await.map_err(|error| {
            match (error.is_connect(), tls::remedy(&error)) {
                (true, Some(remedy)) => {
                    let why = format!("no TLS with {}: {}; {remedy}", self.base, cause(&error));
                    Failed::Wrong(Error::new(Advice::Fix, why))
                }
                (true, None) => Failed::Connect(cause(&error)),
                (false, _) => Failed::Lost(cause(&error)),
            }
        })?;
        let header = |name: &str| response.headers().get(name)?.to_str().ok();
        let head = Head::new(response.status().as_u16(), header);
        let body = Source::Pooled { body: response.into_body(), _place: place };
        Ok(Open::new(head, body, Arc::clone(&self.base)))
    }
}

fn lost(base: &str, why: impl fmt::Display) -> Error {
    Error::new(Advice::Unknown, format!("no response from the broker at {base}: {why}"))
}

enum Failed {
    /// It cannot be sent at all.
    Wrong(Error),
    /// There is no connection to send it on.
    Connect(String),
    /// There is no answer, or not all of it.
    Lost(String),
}

/// What caused an error of the pool, which itself says only `client error (Connect)`.
fn cause(error: &legacy::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), chain)
}

/// An error with what caused it.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        source = inner.source();
    }
    text
}
