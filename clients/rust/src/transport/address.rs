//! The connections to one address.

use super::answer::Head;
use super::body::Watched;
use super::open::Source;
use super::spread::Spread;
use super::tls::{self, Connector, Tls};
use super::{
    Ask, Bearer, HUNG, Lane, Open, USE_HTTP1, Wire, chain, direct, frames, late, lost, numbered,
};
use crate::error::{Advice, Error};
use http::{HeaderValue, Request, Uri, header};
use hyper_util::client::legacy::connect::{CaptureConnection, Connect, capture_connection};
use hyper_util::client::legacy::{self, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The broker ends a connection that was idle for 60 s; one that it is just ending must not be used.
const IDLE: Duration = Duration::from_secs(30);
/// How long an HTTP/2 connection may be silent while requests wait on it, and how long it then has to answer a ping.
pub(super) const PING: Duration = Duration::from_secs(10);
/// Publishes at once over HTTP/1.1, where each takes a connection.
const H1_PUBLISHES: usize = 64;

pub(super) type Pool = Arc<dyn Fn(Request<Watched>) -> ResponseFuture + Send + Sync>;

/// The way to one broker.
pub(super) struct Address {
    /// Scheme, authority and what stands before `/api`, without a slash at the end.
    pub(super) base: Arc<str>,
    pub(super) token: Option<Bearer>,
    new_pool: Box<dyn Fn() -> Pool + Send + Sync>,
    publish: Mutex<Pool>,
    receive: Spread,
    stream: Spread,
    settle: Mutex<Pool>,
    other: Mutex<Pool>,
    probe: Pool,
    /// Bounds connections for publishes; none on HTTP/2.
    places: Option<Arc<Semaphore>>,
    direct: Option<Arc<direct::Pool>>,
    /// A response came, so the protocol is understood.
    is_understood: AtomicBool,
}

impl Address {
    pub(super) fn new(
        url: &str,
        wire: Wire,
        is_transparent: bool,
        token: Option<Bearer>,
        tls: Option<&Arc<Tls>>,
    ) -> Result<Self, Error> {
        let base: Uri = url.parse().map_err(|error| Error::invalid(&error))?;
        let tls = tls.filter(|_| base.scheme_str() == Some("https")).cloned();
        let pooled = Self::over(url, wire, Connector::new(tls.clone(), wire));
        let direct =
            direct::Pool::new(base, Connector::new(tls, Wire::H1), token.clone(), is_transparent);
        Ok(Self { direct: Some(direct), token, ..pooled })
    }

    /// Over connections that are made in another way.
    pub(super) fn over<C>(url: &str, wire: Wire, connector: C) -> Self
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
        let ([publish, settle, other], probe) = (std::array::from_fn(|_| pool().into()), pool());
        let (receive, stream) = (Spread::new(pool.clone()), Spread::new(pool.clone()));
        let (base, is_understood) = (url.into(), AtomicBool::new(false));
        Self {
            base,
            new_pool: Box::new(pool),
            publish,
            receive,
            stream,
            settle,
            other,
            probe,
            places,
            token: None,
            direct: None,
            is_understood,
        }
    }

    /// Whether deliveries may come over a stream.
    pub(super) async fn may_stream(&self) -> bool {
        match &self.direct {
            _ if self.places.is_some() => false,
            Some(pool) => pool.find_out().await,
            None => true,
        }
    }

    /// Whether a request that is about to be sent may take a route for many queues.
    pub(super) fn may_gather(&self) -> bool {
        self.direct.as_ref().is_none_or(direct::Pool::may_gather)
    }

    /// Sends a request, and waits at most `patience` for the head of its response.
    pub(super) async fn open(&self, ask: Ask, patience: Duration) -> Result<Open, Error> {
        self.open_unless(ask, patience, pending()).await
    }

    /// The same, but gives up when `hung` is ready.
    pub(super) async fn open_unless(
        &self,
        ask: Ask,
        patience: Duration,
        hung: impl Future<Output = ()>,
    ) -> Result<Open, Error> {
        if let Some(pool) = self.direct.as_ref().filter(|_| ask.lane == Lane::Stream)
            && let Some(response) = Box::pin(pool.stream(&ask)).await
        {
            return self.opened(response, Lane::Stream, patience, hung).await;
        }
        let body = Watched::new(ask.body.clone());
        let (sent, mut connection, lane) = (body.sent(), None, ask.lane);
        let exchanged = tokio::select! {
            biased;
            exchanged = timeout(patience, self.exchange(ask, body, &mut connection)) => exchanged,
            () = hung => Ok(Err(match connection.as_ref().is_some_and(is_missing) {
                true => Failed::Connect(HUNG.to_owned()),
                false => Failed::Hung,
            })),
        };
        let failed = |why: String, is_connected: bool| {
            let (advice, context) = match sent.withdraw() || !is_connected {
                true => (Advice::Retry, "cannot reach"),
                false => (Advice::Unknown, "no response from"),
            };
            Error::new(advice, format!("{context} the broker at {}: {why}", self.base))
        };
        match exchanged {
            Ok(Ok(open)) => {
                self.is_understood.store(true, Ordering::Relaxed);
                Ok(open)
            }
            Ok(Err(Failed::Wrong(error))) => Err(error),
            Ok(Err(Failed::Connect(why))) => Err(failed(why, false)),
            Ok(Err(Failed::Hung)) => Err(failed(HUNG.to_owned(), true)),
            Ok(Err(Failed::Lost(mut why))) => {
                // A server that knows only HTTP/1.1 closes the connection, or responds with something else than HTTP/2. So does a
                // broker that refuses the connection, because it does that before it reads.
                if self.places.is_none() && !self.is_understood.load(Ordering::Relaxed) {
                    let or = match self.base.starts_with("https:") {
                        true => "or the server wants a client certificate",
                        false => "and if the port uses TLS, use https://",
                    };
                    why = format!(
                        "{why}; the broker may have too many connections; {USE_HTTP1}, {or}"
                    );
                }
                Err(failed(why, true))
            }
            Err(_) => {
                self.renew(lane);
                Err(failed(format!("no response within {patience:?}"), true))
            }
        }
    }

    /// A proxy may have forgotten the lane's connections, and a ping would notice that too late for the next try.
    pub(super) fn renew(&self, lane: Lane) {
        let pool = match lane {
            Lane::Publish => &self.publish,
            Lane::Settle => &self.settle,
            Lane::Other => &self.other,
            Lane::Receive | Lane::Stream | Lane::Probe => return,
        };
        *pool.lock() = (self.new_pool)();
    }

    /// The same over a [direct] connection, if one is free.
    pub(super) async fn open_gathered(
        &self,
        ask: Ask,
        patience: Duration,
        hung: impl Future<Output = ()>,
    ) -> Result<Open, Error> {
        let pool = self.direct.as_ref().filter(|_| ask.body.len() <= direct::BODY_MAX);
        // A dead connection is noticed as soon as a ping would, which leaves time for another try.
        let short = patience.min(2 * PING);
        let for_acks = pool.filter(|_| ask.lane == Lane::Settle);
        if let Some(response) = for_acks.and_then(|pool| pool.send_numbered(ask.lane, &ask.body)) {
            return self.opened(response, ask.lane, short, hung).await;
        }
        let Some((pool, mut connection)) = pool.and_then(|pool| Some((pool, pool.take()?))) else {
            return Box::pin(self.open_unless(ask, patience, hung)).await;
        };
        let head = self.head(pool.send(&mut connection, &ask), short, hung).await?;
        Ok(Open::new(head, Source::Direct(connection), Arc::clone(&self.base)))
    }

    async fn opened(
        &self,
        mut response: numbered::Response,
        lane: Lane,
        patience: Duration,
        hung: impl Future<Output = ()>,
    ) -> Result<Open, Error> {
        let head = self.head(response.head(lane), patience, hung).await?;
        Ok(Open::new(head, Source::Numbered(response), Arc::clone(&self.base)))
    }

    /// Waits for the head of a response on a direct connection.
    async fn head(
        &self,
        head: impl Future<Output = std::io::Result<Head>>,
        patience: Duration,
        hung: impl Future<Output = ()>,
    ) -> Result<Head, Error> {
        let head = tokio::select! {
            biased;
            head = timeout(patience, head) => head,
            () = hung => return Err(lost(&self.base, HUNG)),
        };
        head.map_err(|_| late(&self.base, patience))?.map_err(|why| lost(&self.base, why))
    }

    async fn exchange(
        &self,
        ask: Ask,
        body: Watched,
        connection: &mut Option<CaptureConnection>,
    ) -> Result<Open, Failed> {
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
        // Without it, a broker of 0.4.0 may take this for an old command, and hide some queue settings.
        if ask.method == http::Method::GET {
            let agent = concat!("plimsoll-client/", env!("CARGO_PKG_VERSION"));
            request = request.header(header::USER_AGENT, HeaderValue::from_static(agent));
        }
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token.get());
        }
        // A proxy that decodes a name could lead to another queue. With this the broker notices that.
        if let Some(path) = ask.path.split('?').next().filter(|path| path.contains('%')) {
            request = request.header("intended-path", path);
        }
        if let Some(job) = &ask.job {
            request = request
                .header("job-receipt", &*job.receipt)
                .header("job-queue", super::segment(&job.queue));
            if job.serves_target {
                request = request.header("job-serves-queue", "true");
            }
        }
        if let Some(revision) = ask.if_match {
            request = request.header(header::IF_MATCH, format!("\"{revision}\""));
        }
        let mut request = request.body(body).map_err(|error| wrong(&error))?;
        // Without a body, only the lack of a connection shows that nothing was sent.
        *connection = ask.body.is_empty().then(|| capture_connection(&mut request));
        let spread = |(pool, place)| (pool, Some(place));
        let (pool, place) = match ask.lane {
            Lane::Publish => (self.publish.lock().clone(), place),
            Lane::Receive => spread(self.receive.take()),
            Lane::Stream => spread(self.stream.take()),
            Lane::Settle => (self.settle.lock().clone(), None),
            Lane::Other => (self.other.lock().clone(), None),
            Lane::Probe => (Arc::clone(&self.probe), None),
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

enum Failed {
    /// It cannot be sent at all.
    Wrong(Error),
    /// There is no connection to send it on.
    Connect(String),
    /// There is no answer, or not all of it.
    Lost(String),
    /// The node answers nothing at all.
    Hung,
}

fn is_missing(connection: &CaptureConnection) -> bool {
    connection.connection_metadata().is_none()
}

/// What caused an error of the pool, which itself says only `client error (Connect)`.
fn cause(error: &legacy::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), chain)
}
