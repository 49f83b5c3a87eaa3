//! The accept loop and its connections.

use super::answer::AnswerBody;
use super::coalesce::Coalescing;
use super::common::Common;
use super::front::Entry;
use super::host::Hosts;
use super::link::{self, Io, Link, Upgrade, Way};
use super::options::{HttpOptions, Listen, Timers};
use super::pages::{Api, Pages, Reply};
use super::port::{BACKLOG, Port};
use super::socket;
use super::watch::{Peer, Verdict};
use crate::api::Setting;
use crate::service::Service;
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use plimsoll_broker_core::broker::Broker;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

/// How long the last connections get for their first requests, after the ports have closed.
const LAST_REQUESTS: Duration = Duration::from_millis(500);

/// Why the front cannot listen.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListenError {
    /// The address is not a loopback one, and has neither TLS nor [`Listen::plain`].
    #[error("{0} is not a loopback address, so it needs TLS and a token")]
    NotLoopback(SocketAddr),
    /// The address cannot be had.
    #[error("cannot listen on {address}: {error}")]
    Io {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        error: io::Error,
    },
}

/// Addresses that are taken; connections wait until they are served. A clone keeps them after a server has stopped, for the next one.
#[derive(Clone, Debug)]
pub struct Listener {
    /// In the order of the addresses.
    sockets: Vec<Arc<TcpListener>>,
    settings: Vec<Setting>,
    pages: Option<Pages>,
    options: HttpOptions,
    has_other_nodes: bool,
}

/// A server whose broker is still starting. `/healthz` is 200, and `/readyz` 503; all else waits for the broker, and is 503 after
/// 10 s. Without a broker it serves on until it is stopped.
#[derive(Debug)]
#[must_use = "it has no broker yet"]
pub struct Starting {
    server: Server,
}

/// A server that answers requests.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    entry: Arc<Entry>,
    stopping: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Listener {
    /// Takes all its addresses.
    ///
    /// # Errors
    /// An address beyond loopback without TLS or [`Listen::plain`], and what the system refuses.
    ///
    /// # Panics
    /// Outside of a runtime of tokio with I/O.
    pub fn bind(mut options: HttpOptions) -> Result<Self, ListenError> {
        if options.addresses.is_empty() {
            options.addresses.push(Listen::new(options.listen));
        }
        if let Some(open) =
            options.addresses.iter().find(|of| !of.is_loopback() && of.tls.is_none() && !of.plain)
        {
            return Err(ListenError::NotLoopback(open.address));
        }
        let of_ipv4: Vec<_> =
            options.addresses.iter().map(|of| of.address).filter(SocketAddr::is_ipv4).collect();
        let mut sockets = Vec::new();
        for one in &mut options.addresses {
            let address = one.address;
            let fail = |error| ListenError::Io { address, error };
            let only_v6 = address.is_ipv6() && of_ipv4.iter().any(|of| of.port() == address.port());
            let socket = listen(address, only_v6).map_err(fail)?;
            one.address = socket.local_addr().map_err(fail)?;
            sockets.push(Arc::new(socket));
        }
        Ok(Self { sockets, options, settings: Vec::new(), pages: None, has_other_nodes: false })
    }

    /// Sets what `GET /api/v1/settings` shows beside the limits that are changed later.
    #[must_use]
    pub fn showing(self, settings: Vec<Setting>) -> Self {
        Self { settings, ..self }
    }

    /// If there are other nodes, a request that comes through a proxy does not wait for the start.
    #[doc(hidden)]
    #[must_use]
    pub fn with_other_nodes(self, has_other_nodes: bool) -> Self {
        Self { has_other_nodes, ..self }
    }

    /// Lets `pages` answer all requests below `/ui`, and sends browsers there from `/`. It gets each request with its body, before
    /// anybody is authenticated, and an [`Api`] that acts with the credentials of that request.
    #[must_use]
    pub fn with_pages(
        self,
        pages: impl Fn(Request<Bytes>, Api) -> Reply + Send + Sync + 'static,
    ) -> Self {
        Self { pages: Some(Pages(Arc::new(pages))), ..self }
    }

    /// Its first address, with the port that it got.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.addresses()[0].address
    }

    /// All its addresses; at least one.
    #[must_use]
    pub fn addresses(&self) -> &[Listen] {
        &self.options.addresses
    }

    /// Serves a broker that runs already, until it is stopped.
    #[must_use]
    pub fn serve(self, broker: Broker) -> Server {
        self.accept(Some(broker))
    }

    /// Answers health checks from now on, before there is a broker: to start one can take a while.
    ///
    /// ```
    /// # use plimsoll_broker::broker::{Broker, BrokerOptions};
    /// # use plimsoll_broker::http::{HttpOptions, Listener};
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let options = BrokerOptions::new(vec![directory.path().join("data")]);
    /// # let http = HttpOptions::new("127.0.0.1:0".parse()?);
    /// let starting = Listener::bind(http)?.listen(); // /healthz is 200, /readyz 503
    /// let broker = Broker::start(options).await?;
    /// let server = starting.serve(broker.clone()); // /readyz is 200
    /// # server.stop().await;
    /// # broker.stop().await;
    /// # Ok(()) }
    /// ```
    pub fn listen(self) -> Starting {
        Starting { server: self.accept(None) }
    }

    fn accept(self, broker: Option<Broker>) -> Server {
        let (stopping, stopped) = watch::channel(false);
        let address = self.address();
        let Self { sockets, options, settings, pages, has_other_nodes } = self;
        let hosts = Hosts::new(address, &options.hosts);
        let mut common = Common::new(&options, settings, pages, hosts, stopped);
        common.has_other_nodes = has_other_nodes;
        let entry = Arc::new(Entry::new(common));
        if let Some(broker) = broker {
            entry.open(broker);
        }
        let spawn = |(socket, listen)| {
            tokio::spawn(accept(socket, listen, Arc::clone(&entry), options.clone()))
        };
        let accepting = sockets.into_iter().zip(options.addresses.clone()).map(spawn);
        let tasks = accepting.chain([tokio::spawn(run(Arc::clone(&entry)))]).collect();
        Server { address, entry, stopping, tasks }
    }
}

impl Starting {
    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// The broker has started: all requests go to it from now on.
    #[must_use]
    pub fn serve(self, broker: Broker) -> Server {
        self.server.entry.open(broker);
        self.server
    }

    /// Stops, as [`Server::stop`] does: the broker did not start, or is not wanted any more.
    pub async fn stop(self) {
        self.server.stop().await;
    }
}

impl Server {
    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The service behind it, which other protocols share. A server that was given its broker has one.
    #[must_use]
    pub fn service(&self) -> Option<&Arc<Service>> {
        self.entry.service()
    }

    /// Comes before the stop of a node. The node fails `/readyz` and hands over its shards. It goes on serving for `delay`, so that
    /// balancers notice, and then closes its ports. A broker without other nodes does not wait.
    #[doc(hidden)]
    pub async fn withdraw(&self, broker: &Broker, delay: Duration) {
        if broker.announce_stop() && !delay.is_zero() {
            tracing::info!(
                ?delay,
                "shutting down: not ready, but serving until balancers have noticed"
            );
            self.entry.common.is_draining.store(true, Relaxed);
            tokio::join!(sleep(delay), broker.hand_over());
            self.entry.common.closes_ports.send_replace(true);
            sleep(LAST_REQUESTS).await;
        }
        broker.hand_over().await;
    }

    /// Takes no more connections and requests, ends long polls, waits for what is under way, at most
    /// [`Timers::stop`](super::Timers::stop), and cuts the rest.
    pub async fn stop(self) {
        let _ = self.stopping.send(true);
        for task in self.tasks {
            // It does not panic, and nobody aborts it.
            let _ = task.await;
        }
    }
}

async fn run(entry: Arc<Entry>) {
    if let Some(front) = entry.serving().await {
        front.service.run(entry.common.timers.stop).await;
    }
}

/// Connections inherit the sizes of the buffers. Left to the kernel, each could hold several megabytes that nobody reads,
/// and an answer would count as taken while all of it is still here.
fn listen(address: SocketAddr, only_v6: bool) -> io::Result<TcpListener> {
    const BUFFER: u32 = 128 << 10;
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if only_v6 {
        // Or `[::]` would take the port from the address of IPv4: ipv6(7).
        socket2::SockRef::from(&socket).set_only_v6(true)?;
    }
    // Connections of a server before this one may still be ending.
    socket.set_reuseaddr(true)?;
    socket.set_recv_buffer_size(BUFFER)?;
    socket.set_send_buffer_size(BUFFER)?;
    socket.bind(address)?;
    socket.listen(BACKLOG.into())
}

fn builder(options: &HttpOptions) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    // Heads and pieces of bodies: what a connection holds before it has asked for anything.
    builder.http1().timer(TokioTimer::new()).max_buf_size(32 << 10).max_headers(64);
    // Timed by the watch, which knows an idle connection from a slow one.
    builder.http1().header_read_timeout(None);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(options.streams)
        .initial_stream_window_size(128 << 10)
        .initial_connection_window_size(256 << 10)
        .max_frame_size(16 << 10)
        .max_header_list_size(16 << 10)
        .max_send_buf_size(32 << 10)
        // A client that begins and resets streams without end.
        .max_pending_accept_reset_streams(20)
        .max_local_error_reset_streams(256)
        // One that is gone without a word leaves its connection within this.
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(20));
    builder
}

/// An error of one connection that was not even accepted; the next one may be fine.
fn is_of_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}

/// What a connection is told that finds no place.
fn full(lacks_memory: bool) -> String {
    let status = "503 Service Unavailable\r\nRetry-After: 1";
    let why =
        if lacks_memory { "no memory for another connection" } else { "too many connections" };
    link::last_word(status, "CONNECTIONS_FULL", &format!("{why}; try again later"))
}

async fn accept(
    listener: Arc<TcpListener>,
    listen: Listen,
    entry: Arc<Entry>,
    options: HttpOptions,
) {
    let builder = Arc::new(builder(&options));
    let mut connections = JoinSet::new();
    let (mut port, mut failing) = (Port::Open(listener), false);
    let mut next_warning = Instant::now();
    loop {
        let accepted = tokio::select! {
            biased;
            () = entry.common.stopped() => break,
            accepted = port.accept(&entry.common.closes_ports) => accepted,
        };
        while connections.try_join_next().is_some() {}
        let (stream, remote) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if is_of_connection(&error) => continue,
            Err(error) => {
                // No descriptor or no memory: those that are open go on, and free some. To try again at once would only
                // take their time.
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, "cannot accept connections; trying again");
                }
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        failing = false;
        let (mut counted, count) = entry.common.connections.count();
        counted.speaks(true, listen.tls.is_some());
        let are_many = entry.common.connections.are_many();
        let made_room = are_many && entry.needs_tokens() && entry.common.connections.make_room();
        if made_room {
            // Lets that connection close before more descriptors are taken.
            tokio::task::yield_now().await;
        } else if count > options.connections || entry.common.connections.lack_memory() {
            let lacks_memory = count <= options.connections;
            if lacks_memory && Instant::now() >= next_warning {
                next_warning = Instant::now() + Duration::from_secs(10);
                tracing::warn!(
                    connections = count,
                    "no memory for another connection; closing idle ones"
                );
            }
            // Best effort: a fresh connection takes so little.
            if listen.tls.is_none() {
                let _ = stream.try_write(full(lacks_memory).as_bytes());
            }
            continue;
        }
        let local = stream.local_addr().unwrap_or(listen.address).ip();
        let (seat, evicted) = entry.common.connections.enter(remote.ip());
        let upgrade = Upgrade::default();
        let link =
            Arc::new(Link { listen: listen.clone(), remote: remote.ip(), local, seat, upgrade });
        let kept = are_many && !made_room;
        let (entry, builder) = (Arc::clone(&entry), Arc::clone(&builder));
        connections.spawn(async move {
            tokio::select! {
                biased;
                Ok(()) = evicted => tracing::debug!(%remote, "closed a connection without a token"),
                () = connection(stream, link, entry, &builder, kept) => {}
            }
            drop(counted);
        });
    }
    drop(port);
    let rest = async { while connections.join_next().await.is_some() {} };
    if timeout(options.timers.stop, rest).await.is_err() {
        tracing::warn!(
            cut = connections.len(),
            "requests were cut off: they took too long to finish"
        );
    }
    connections.shutdown().await;
}

async fn connection(
    stream: TcpStream,
    link: Arc<Link>,
    entry: Arc<Entry>,
    builder: &Builder<TokioExecutor>,
    kept: bool,
) {
    // Small answers must not wait for the acknowledgement of those before.
    let _ = stream.set_nodelay(true);
    let (stream, peer) = (Arc::new(stream), Arc::new(Peer::new(kept)));
    let timers = entry.common.timers;
    let opened = tokio::select! {
        biased;
        opened = timeout(timers.header, link.open(&stream, &peer, &entry.common.connections)) => opened,
        () = entry.common.stopped() => return,
    };
    match opened.unwrap_or_else(|late| Err(late.into())) {
        Ok(io) => serve(io, &stream, &peer, &link, entry, builder, &timers).await,
        Err(error) => tracing::debug!(%error, client = %link.remote, "a TLS handshake failed"),
    }
    if peer.lingers() {
        socket::linger(&stream, Instant::now() + timers.linger).await;
    }
}

/// Serves until the connection has ended, by its client, by a timer or by the front's end.
pub(super) async fn serve(
    io: Box<dyn Io>,
    stream: &Arc<TcpStream>,
    peer: &Arc<Peer>,
    link: &Arc<Link>,
    entry: Arc<Entry>,
    builder: &Builder<TokioExecutor>,
    timers: &Timers,
) {
    let socket = Coalescing::new(io, Arc::clone(peer));
    let service = service_fn(|request: Request<Incoming>| {
        let answer = Arc::clone(&entry).respond(Arc::clone(peer), Arc::clone(link), request);
        let stream = Arc::clone(stream);
        async move {
            let mut answer: Response<AnswerBody> = answer.await;
            // With an answer that fails go its messages, to somebody else.
            answer.body_mut().goes_to(stream).map(|()| answer)
        }
    });
    let mut connection =
        pin!(builder.serve_connection_with_upgrades(TokioIo::new(socket.clone()), service));
    let mut check = pin!(sleep(peer.next_check(timers)));
    let mut stopped = pin!(entry.common.stopped());
    let mut stopping = false;
    let mut ends: Option<Instant> = None;
    loop {
        tokio::select! {
            biased;
            ended = socket.drive(connection.as_mut()) => {
                return match ended {
                    Ok(()) => {
                        let (entry, socket) = (Arc::clone(&entry), Arc::clone(stream));
                        link.upgrade.run(Way { entry, link: Arc::clone(link), socket }).await;
                    }
                    Err(error) => tracing::debug!(%error, "a connection ended"),
                };
            }
            () = &mut stopped, if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            () = &mut check => match peer.verdict(&entry.by_memory(timers)) {
                Verdict::Keep => {}
                Verdict::Cut => return,
                Verdict::End => match ends {
                    None => {
                        ends = Some(Instant::now() + timers.linger);
                        connection.as_mut().graceful_shutdown();
                    }
                    // The client does not answer.
                    Some(until) if Instant::now() >= until => return,
                    Some(_) => {}
                },
            }
        }
        check.set(sleep(if ends.is_some() { timers.tick() } else { peer.next_check(timers) }));
    }
}
