//! Connections of HTTP/1.1 that a request drives itself, for the gathered requests of a busy client.
//!
//! A request over hyper's pool passes three tasks, and HTTP/2 costs both sides as much again. Nothing depends on these connections: they
//! are made and tried out in the background, and a request that finds none free takes the usual way.
//!
//! Where the broker offers it, they become binary connections, which save both sides the HTTP around each request. Streams take one
//! over, and [share it](super::numbered) with their acks.
//!
//! The try also shows whether the way is *clear*: no HTTP proxy stands before the broker. A proxy may route by the queue in the path, or
//! buffer responses. So requests for many queues, and streams, need a clear way.

use super::answer::Head;
use super::http1::{Left, take_head, take_part};
use super::numbered::{Numbered, Response, stream_request};
use super::tls::{Connector, Stream};
use super::{Ask, Bearer, Lane};
use bytes::{Buf, BytesMut};
use http::{HeaderValue, Method, Uri};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Handle, Id};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The most connections of a client.
const CONNECTIONS: usize = 8;
/// A client is busy, and gets another connection, when so many requests find none within [`BUSY_WITHIN`].
const BUSY: u32 = 4;
const BUSY_WITHIN: Duration = Duration::from_millis(250);
/// Below the shortest usual keep-alive time of proxies, so that none is just closing a connection that is used.
const IDLE: Duration = Duration::from_secs(2);
/// How long no connection is made after one has failed.
const PAUSE: Duration = Duration::from_secs(10);
/// The same after a proxy has responded.
const NOT_CLEAR: Duration = Duration::from_secs(300);
/// How the broker writes a header of `/healthz`. A proxy drops the spaces (RFC 9112, 5.1).
const MARK: &[u8] = b"\nplimsoll-direct:   yes";
/// The route and the headers that ask for a binary connection.
const BINARY_PATH: &str = "/api/v1/connection";
const UPGRADE: &str = "\r\nconnection: upgrade\r\nupgrade: plimsoll";
/// How long a new connection may take until it has shown that it works.
const PROBE: Duration = Duration::from_secs(1);
/// The most bytes of a head, or of a line between chunks.
const HEAD_MAX: usize = 64 << 10;
/// The most bytes of a request. The broker reads so many even if it refuses them, so all can be sent before anything is read.
pub(super) const BODY_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct Pool {
    base: Uri,
    connector: Connector,
    token: Option<Bearer>,
    is_clear: AtomicBool,
    /// Held while a connection is made.
    connecting: tokio::sync::Mutex<()>,
    /// Held while a stream looks for a connection, so that those that begin together share one.
    sharing: tokio::sync::Mutex<()>,
    places: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    idle: Vec<(Connection, Instant)>,
    /// Those that streams have taken over.
    numbered: Vec<Weak<Numbered>>,
    /// How many requests found none, and since when they count.
    missed: (u32, Instant),
    paused_until: Option<Instant>,
    /// The token of these connections, if it can change.
    token: Option<HeaderValue>,
}

#[derive(Debug)]
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    read: BytesMut,
    left: Left,
    is_reusable: bool,
    has_mark: bool,
    /// The response that has made it a binary connection.
    upgraded: Option<Head>,
    /// Only this runtime hears of its socket, and it may be idle while another one sends.
    runtime: Id,
    pool: Weak<Pool>,
    token: Option<HeaderValue>,
    _place: OwnedSemaphorePermit,
}

impl Pool {
    pub(super) fn new(
        base: Uri,
        connector: Connector,
        token: Option<Bearer>,
        is_clear: bool,
    ) -> Arc<Self> {
        let state = State {
            idle: Vec::new(),
            numbered: Vec::new(),
            missed: (0, Instant::now()),
            paused_until: None,
            token: None,
        };
        Arc::new(Self {
            base,
            connector,
            token,
            is_clear: is_clear.into(),
            connecting: ().into(),
            sharing: ().into(),
            places: Arc::new(Semaphore::new(CONNECTIONS)),
            state: state.into(),
        })
    }

    fn is_clear(&self) -> bool {
        self.is_clear.load(Ordering::Relaxed)
    }

    /// Whether the way is known to be clear. A busy client finds out in the background.
    pub(super) fn may_gather(self: &Arc<Self>) -> bool {
        if !self.is_clear() {
            self.missed();
        }
        self.is_clear()
    }

    /// Whether the way is clear, after a try if one is due.
    pub(super) async fn find_out(self: &Arc<Self>) -> bool {
        if !self.is_clear() {
            let _ = timeout(PROBE, Arc::clone(self).connect()).await;
        }
        self.is_clear()
    }

    /// A binary connection keeps the token that it began with, so it takes no new requests after a change.
    fn current(&self) -> MutexGuard<'_, State> {
        let (token, mut state) =
            (self.token.as_ref().and_then(Bearer::changing), self.state.lock());
        if token != state.token {
            (state.token, state.idle, state.numbered) = (token, Vec::new(), Vec::new());
        }
        state
    }

    /// A free connection, if there is one.
    pub(super) fn take(self: &Arc<Self>) -> Option<Connection> {
        let mut state = self.current();
        if let Some(at) = state.free() {
            return Some(state.idle.remove(at).0);
        }
        drop(state);
        self.missed();
        None
    }

    /// Sends a request over a connection of streams, if one has room.
    pub(super) fn send_numbered(&self, lane: Lane, body: &[u8]) -> Option<Response> {
        self.current().numbered.iter().find_map(|over| over.upgrade()?.send(lane, body))
    }

    /// Asks for a stream over a binary connection, if the broker offers that.
    pub(super) async fn stream(self: &Arc<Self>, ask: &Ask) -> Option<Response> {
        let body = stream_request(ask).filter(|body| body.len() <= BODY_MAX)?;
        let _alone = timeout(PROBE, self.sharing.lock()).await.ok()?;
        if let Some(response) = self.send_numbered(Lane::Stream, &body) {
            return Some(response);
        }
        if self.state.lock().free().is_none() {
            let _ = timeout(PROBE, Arc::clone(self).connect()).await;
        }
        let mut state = self.state.lock();
        let at = state.free()?;
        let upgraded = state.idle[at].0.upgraded?;
        let places = usize::try_from(upgraded.numbered?).ok()?;
        let over = Numbered::start(state.idle.remove(at).0.stream, upgraded, places);
        state.numbered.retain(|over| over.strong_count() > 0);
        state.numbered.push(Arc::downgrade(&over));
        over.send(Lane::Stream, &body)
    }

    fn missed(self: &Arc<Self>) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let (count, since) = state.missed;
        state.missed = if now - since < BUSY_WITHIN { (count + 1, since) } else { (1, now) };
        if state.missed.0 == BUSY {
            tokio::spawn(timeout(PROBE, Arc::clone(self).connect()));
        }
    }

    async fn connect(self: Arc<Self>) -> io::Result<()> {
        let was_clear = self.is_clear();
        let _alone = self.connecting.lock().await;
        let is_paused = self.state.lock().paused_until.is_some_and(|until| Instant::now() < until);
        let is_wanted = !is_paused && was_clear == self.is_clear();
        let (true, Ok(place)) = (is_wanted, Arc::clone(&self.places).try_acquire_owned()) else {
            return Ok(());
        };
        // Until this one is known to work.
        self.pause(PAUSE);
        let stream =
            self.connector.clone().connect(self.base.clone()).await.map_err(io::Error::other)?;
        let token = self.current().token.clone();
        let mut new = Connection {
            token,
            stream,
            read: BytesMut::new(),
            left: Left::NOTHING,
            is_reusable: false,
            has_mark: false,
            upgraded: None,
            runtime: Handle::current().id(),
            pool: Arc::downgrade(&self),
            _place: place,
        };
        // Some proxies know only HTTP/2. No publish should be the one that finds that out.
        let get = |path: &'static str| Ask::new(Lane::Other, Method::GET, path, "");
        self.send(&mut new, &get("/healthz")).await?;
        while new.fill(&mut BytesMut::new()).await? {}
        if new.has_mark && new.is_reusable {
            // Already now, because a broker that is starting lets the next request wait.
            self.is_clear.store(true, Ordering::Relaxed);
            let head = new.exchange(self.head(&get(BINARY_PATH), UPGRADE).as_bytes()).await?;
            while new.fill(&mut BytesMut::new()).await? {}
            if head.status == 101 {
                (new.upgraded, new.is_reusable) = (Some(head), true);
            }
        }
        if !new.has_mark && !was_clear {
            self.pause(NOT_CLEAR);
        } else if new.is_reusable {
            new.give_back();
            let mut state = self.state.lock();
            (state.paused_until, state.missed.0) = (None, 0);
        }
        Ok(())
    }

    fn pause(&self, time: Duration) {
        self.state.lock().paused_until = Some(Instant::now() + time);
    }

    fn head(&self, ask: &Ask, more: &str) -> String {
        let token = self.token.as_ref().map(Bearer::get);
        let token = token.as_ref().and_then(|token| token.to_str().ok());
        [
            ask.method.as_str(),
            " ",
            self.base.path().trim_end_matches('/'),
            &ask.path,
            " HTTP/1.1\r\nhost: ",
            self.base.authority().map_or("", |authority| authority.as_str()),
            token.map_or("", |_| "\r\nauthorization: "),
            token.unwrap_or_default(),
            "\r\ncontent-type: ",
            ask.kind,
            "\r\ncontent-length: ",
            &ask.body.len().to_string(),
            more,
            "\r\n\r\n",
        ]
        .concat()
    }

    /// Sends a request, and reads the head of its response. On a binary connection it must be a publish or an ack for many queues.
    pub(super) async fn send(&self, over: &mut Connection, ask: &Ask) -> io::Result<Head> {
        let sent = if over.upgraded.is_some() {
            let kind = if ask.lane == Lane::Publish { 1 } else { 2 };
            let head = [kind, u32::try_from(ask.body.len()).map_err(io::Error::other)?];
            over.exchange(Buf::chain(head.map(u32::to_le_bytes).as_flattened(), &ask.body[..]))
                .await
        } else {
            over.exchange(Buf::chain(self.head(ask, "").as_bytes(), &ask.body[..])).await
        };
        if !sent.as_ref().is_ok_and(|head| head.status == 200) {
            // For example, the broker has too many connections, and takes publishes only on its older ones.
            over.is_reusable = false;
            self.pause(PAUSE);
        }
        sent
    }
}

impl State {
    /// Closes stale connections, and finds the latest one of the caller's runtime.
    fn free(&mut self) -> Option<usize> {
        let (now, runtime) = (Instant::now(), Handle::current().id());
        self.idle.retain(|(connection, since)| {
            now - *since < IDLE && connection.token == self.token && connection.is_quiet()
        });
        self.idle.iter().rposition(|(connection, _)| connection.runtime == runtime)
    }
}

impl Connection {
    /// The other side has neither closed it nor sent anything.
    fn is_quiet(&self) -> bool {
        let read = self.stream.socket().try_read(&mut [0]);
        read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    async fn exchange(&mut self, mut request: impl Buf) -> io::Result<Head> {
        self.stream.write_all_buf(&mut request).await?;
        self.stream.flush().await?;
        loop {
            self.read_more().await?;
            if let Some(upgraded) = self.upgraded {
                let Some((status, left)) = take_part(&mut self.read) else { continue };
                self.left = left;
                return Ok(upgraded.binary(status));
            }
            self.has_mark = self.has_mark || memchr::memmem::find(&self.read, MARK).is_some();
            if let Some(response) = take_head(&mut self.read).map_err(io::Error::other)? {
                (self.left, self.is_reusable) = (response.left, !response.closes);
                return Ok(response.head);
            }
        }
    }

    async fn read_more(&mut self) -> io::Result<()> {
        if self.read.len() > HEAD_MAX {
            return Err(io::Error::other("its head is too long"));
        }
        self.read.reserve(16 << 10);
        match self.stream.read_buf(&mut self.read).await? {
            0 if self.left == Left::All => (self.left, self.is_reusable) = (Left::NOTHING, false),
            0 => return Err(io::Error::other("the connection was closed")),
            _ => {}
        }
        Ok(())
    }

    /// Appends more of the body; `false` at its end.
    pub(super) async fn fill(&mut self, body: &mut BytesMut) -> io::Result<bool> {
        let before = body.len();
        loop {
            self.left.take(&mut self.read, body).map_err(io::Error::other)?;
            if body.len() > before || self.is_at_end() {
                return Ok(body.len() > before);
            }
            self.read_more().await?;
        }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.left == Left::NOTHING
    }

    /// Frees it for the next request, after a whole response.
    pub(super) fn give_back(self) {
        let is_clean = self.is_reusable && self.is_at_end() && self.read.is_empty();
        if let Some(pool) = self.pool.upgrade().filter(|_| is_clean) {
            pool.state.lock().idle.push((self, Instant::now()));
        }
    }
}
