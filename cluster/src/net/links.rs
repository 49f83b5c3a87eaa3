//! Connections between nodes. Each carries frames one way, with their length before them. A frame is sent at most once.

use super::dial::{Dialer, PATIENCE};
use super::greeting::{Greeter, NotJoined, Wanted};
use super::{receive, send};
use crate::buffers::Buffers;
use crate::id::Key;
use crate::wire::{FRAME_MAX, Frame, Part};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::{client, server};

/// Between two tries to connect.
const PAUSE: Duration = Duration::from_millis(100);
/// A connection ends after so long without a frame. Members send five a second.
const IDLE: Duration = Duration::from_secs(30);
/// The most connections that have not shown the secret yet. The oldest gives way, so that strangers cannot keep nodes out.
const STRANGERS_MAX: usize = 128;

/// What a connection is for that carries no frames. It begins with this number, which is no frame's length, and the cluster's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Purpose {
    /// A copy fetches records that it lacks.
    Fetch = u32::MAX,
    /// Nodes call each other.
    Requests = u32::MAX - 1,
}

/// Such a connection, at the node that has opened it.
pub type Visit = client::TlsStream<TcpStream>;
/// The same at the other node. It comes from a node of this cluster.
pub type Guest = server::TlsStream<TcpStream>;

type Guests = mpsc::Sender<(Purpose, Guest)>;

/// The bytes that may wait for a connection, or for the member.
#[derive(Clone, Debug)]
struct Room {
    free: Arc<Semaphore>,
    /// No frame takes more, so each one fits.
    share_max: u32,
}

/// A frame's share of a [`Room`].
type Held = OwnedSemaphorePermit;

impl Room {
    fn new(buffers: &Buffers) -> Self {
        let free = Semaphore::new(usize::try_from(buffers.link).unwrap_or(FRAME_MAX)).into();
        Self { free, share_max: u32::try_from(buffers.frame).unwrap_or(u32::MAX) }
    }

    fn try_take(&self, len: u32) -> Option<Held> {
        self.free.clone().try_acquire_many_owned(len.min(self.share_max)).ok()
    }

    async fn take(&self, len: u32) -> io::Result<Held> {
        self.free
            .clone()
            .acquire_many_owned(len.min(self.share_max))
            .await
            .map_err(io::Error::other)
    }
}

/// A frame that has come.
#[derive(Debug)]
pub(super) struct Arrived {
    pub(super) frame: Frame,
    _held: Held,
}

/// Why addresses cannot be reached, and who was looked for there: a new node may have the address of a lost one.
pub(super) type Failures = Arc<Mutex<BTreeMap<(String, Wanted), String>>>;

/// The failure at an address, for one node or for any.
pub(super) fn failure(all: &Failures, address: &str, wanted: Option<Wanted>) -> Option<String> {
    let all = all.lock();
    let is_it = |(at, of): &(String, Wanted)| at == address && wanted.is_none_or(|one| one == *of);
    all.iter().find(|(key, _)| is_it(key)).map(|(_, why)| why.clone())
}

#[derive(Debug)]
struct Link {
    frames: mpsc::UnboundedSender<(Vec<u8>, Held)>,
    room: Room,
}

/// All connections of a node. They end when it is dropped.
#[derive(Debug)]
pub(super) struct Links {
    dialer: Dialer,
    buffers: Buffers,
    /// By address, whom it is for, and whether it is for snapshots.
    links: BTreeMap<(String, Wanted, bool), Link>,
    tasks: JoinSet<()>,
    pub(super) failures: Failures,
}

impl Links {
    pub(super) fn new(
        dialer: Dialer,
        listener: TcpListener,
        buffers: Buffers,
    ) -> (Self, mpsc::UnboundedReceiver<Arrived>, mpsc::Receiver<(Purpose, Guest)>) {
        let ((inbox, arrived), mut tasks) = (mpsc::unbounded_channel(), JoinSet::new());
        let (to, guests) = mpsc::channel(64);
        tasks.spawn(listen(listener, dialer.clone(), inbox, Room::new(&buffers), to));
        let (links, failures) = Default::default();
        (Self { dialer, buffers, links, tasks, failures }, arrived, guests)
    }

    /// Never waits. A frame is dropped if too much waits already: Raft sends again what is needed.
    pub(super) fn send(&mut self, address: &str, frame: &Frame) {
        let (wanted, parts) = match frame {
            Frame::Member(envelope) => (Wanted::Node(envelope.to), &envelope.parts[..]),
            Frame::Join(..) => (Wanted::Member, &[][..]),
            Frame::Welcome(..) | Frame::Unwelcome(..) => (Wanted::Anybody, &[][..]),
        };
        // Snapshots have a connection of their own, so that no heartbeat waits behind them.
        let key = (address.to_owned(), wanted, parts.iter().any(Part::is_snapshot));
        if self.links.get(&key).is_none_or(|link| link.frames.is_closed()) {
            while self.tasks.try_join_next().is_some() {}
            self.links.retain(|_, link| !link.frames.is_closed());
            // A connection that is seldom used would leave an old failure behind.
            let is_told = wanted != Wanted::Anybody && !key.2;
            let failures = if is_told { self.failures.clone() } else { Failures::default() };
            let (frames, waiting) = mpsc::unbounded_channel();
            self.tasks.spawn(carry(
                address.to_owned(),
                wanted,
                self.dialer.clone(),
                waiting,
                failures,
            ));
            self.links.insert(key.clone(), Link { frames, room: Room::new(&self.buffers) });
        }
        if let Some(link) = self.links.get(&key)
            && let Ok(len) = u32::try_from(64 + parts.iter().map(Part::size).sum::<usize>())
            && len as usize <= FRAME_MAX
            && let Some(held) = link.room.try_take(len)
        {
            let _ = link.frames.send((frame.encode(), held));
        }
    }

    /// Frees the port.
    pub(super) async fn close(mut self) {
        self.tasks.shutdown().await;
    }
}

pub(super) async fn visit(
    dialer: &Dialer,
    address: &str,
    wanted: Wanted,
    purpose: Purpose,
    cluster: Key,
) -> io::Result<Visit> {
    let open = async {
        let (mut stream, _) = dialer.dial(address, wanted).await?;
        // The other node may leave a large request unread for a while, which this would take for a failure.
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(stream.get_ref().0).set_tcp_user_timeout(None)?;
        stream.write_all(&[&(purpose as u32).to_le_bytes()[..], &cluster].concat()).await?;
        stream.flush().await?;
        // Nothing is sent to a node that hangs, so that the outcome is known.
        stream.read_u8().await?;
        Ok(stream)
    };
    timeout(PATIENCE, open).await?
}

/// No more of a frame is copied to share a write with others.
const GATHER_MAX: usize = 32 << 10;

/// Sends frames to one address, until there have been none for a while.
async fn carry(
    address: String,
    wanted: Wanted,
    dialer: Dialer,
    mut frames: mpsc::UnboundedReceiver<(Vec<u8>, Held)>,
    failures: Failures,
) {
    let note = |why: Option<io::Error>| {
        let mut failures = failures.lock();
        match why {
            Some(why) if failures.insert((address.clone(), wanted), why.to_string()).is_none() => {
                // A node is listed a moment before it hears its welcome.
                if !why.get_ref().is_some_and(|of| of.is::<NotJoined>()) {
                    tracing::warn!(?address, why = why.to_string(), "a node cannot be reached");
                }
            }
            Some(_) => {}
            None => _ = failures.remove(&(address.clone(), wanted)),
        }
    };
    let (mut stream, mut batch, mut renew_at) = (None, Vec::new(), None);
    let mut search = JoinSet::new();
    while timeout(IDLE, frames.recv_many(&mut batch, 64)).await.is_ok_and(|count| count > 0) {
        stream.take_if(|_| renew_at.is_some_and(|at| at <= Instant::now()));
        let sent = async {
            let open = match &mut stream {
                Some(open) => open,
                None => {
                    // A node that is found elsewhere learns this one's address from the frames, and answers with its own.
                    let (open, hello) = tokio::select! {
                        biased;
                        Some(Ok(found)) = search.join_next() => found,
                        dialed = dialer.dial(&address, wanted) => dialed?,
                    };
                    search = JoinSet::new();
                    // Unless it is known to be the right node, a name must get another chance.
                    let is_right = (hello.is_some() && wanted != Wanted::Anybody)
                        || address.parse::<std::net::SocketAddr>().is_ok();
                    renew_at = (!is_right).then(|| Instant::now() + PATIENCE);
                    note(None);
                    stream.insert(open)
                }
            };
            let mut bytes = Vec::with_capacity(
                batch.iter().map(|(frame, _)| 4 + frame.len().min(GATHER_MAX)).sum(),
            );
            for (frame, _) in &batch {
                bytes.extend(u32::try_from(frame.len()).unwrap_or(u32::MAX).to_le_bytes());
                let (head, rest) = frame.split_at(frame.len().min(GATHER_MAX));
                bytes.extend_from_slice(head);
                if !rest.is_empty() {
                    open.write_all(&bytes).await?;
                    open.write_all(rest).await?;
                    bytes.clear();
                }
            }
            open.write_all(&bytes).await?;
            open.flush().await
        };
        if let Err(why) = sent.await {
            note(Some(why));
            stream = None;
            if search.is_empty() && matches!(wanted, Wanted::Node(_)) {
                search = dialer.search(&address, wanted);
            }
            sleep(PAUSE).await;
            // They are stale, and would only delay what comes next.
            while frames.try_recv().is_ok() {}
        }
        batch.clear();
    }
    note(None);
}

async fn listen(
    listener: TcpListener,
    Dialer { secret, greeter, .. }: Dialer,
    inbox: mpsc::UnboundedSender<Arrived>,
    room: Room,
    guests: Guests,
) {
    let (mut strangers, mut members) = (JoinSet::new(), JoinSet::new());
    let mut oldest = VecDeque::<AbortHandle>::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    oldest.retain(|task| !task.is_finished());
                    if oldest.len() >= STRANGERS_MAX {
                        oldest.pop_front().inspect(|task| task.abort());
                    }
                    oldest.push_back(strangers.spawn(timeout(PATIENCE, secret.acceptor.accept(stream))));
                }
                // Descriptors may have run out.
                Err(_) => sleep(PAUSE).await,
            },
            Some(shaken) = strangers.join_next() => {
                if let Ok(Ok(Ok(stream))) = shaken {
                    members.spawn(read(stream, greeter.clone(), inbox.clone(), room.clone(), guests.clone()));
                }
            }
            Some(ended) = members.join_next() => {
                if let Ok(Err(why)) = ended && why.kind() == io::ErrorKind::InvalidData {
                    tracing::warn!(%why, "another node sent a message that this node cannot read");
                }
            }
        }
    }
}

async fn welcome(
    mut stream: Guest,
    purpose: Purpose,
    greeter: &Greeter,
    guests: Guests,
) -> io::Result<()> {
    let mut cluster = Key::default();
    timeout(PATIENCE, stream.read_exact(&mut cluster)).await??;
    let is_own = greeter.known().seat.is_some_and(|seat| seat.cluster == cluster);
    if is_own && let Ok(place) = timeout(PATIENCE, guests.reserve()).await? {
        stream.write_u8(1).await?;
        stream.flush().await?;
        place.send((purpose, stream));
    }
    Ok(())
}

async fn read(
    mut stream: server::TlsStream<TcpStream>,
    greeter: Arc<Greeter>,
    inbox: mpsc::UnboundedSender<Arrived>,
    room: Room,
    guests: Guests,
) -> io::Result<()> {
    stream.get_ref().0.set_nodelay(true)?;
    let mut admitted = None;
    if stream.get_ref().1.alpn_protocol().is_some() {
        let (call, verdict);
        call = timeout(PATIENCE, receive(&mut stream)).await??;
        (verdict, admitted) = greeter.answer(call, Instant::now());
        // The caller leaves unless it is welcome.
        send(&mut stream, &(greeter.hello(), verdict)).await?;
    }
    let mut len = timeout(IDLE, stream.read_u32_le()).await??;
    if let Some(purpose) =
        [Purpose::Fetch, Purpose::Requests].into_iter().find(|of| *of as u32 == len)
    {
        return welcome(stream, purpose, &greeter, guests).await;
    }
    let mut stream = BufReader::with_capacity(64 << 10, stream);
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    loop {
        if len as usize > FRAME_MAX {
            return Err(invalid(format!(
                "a frame has {len} bytes, and at most {FRAME_MAX} are allowed"
            )));
        }
        let mut bytes = vec![0; len as usize];
        timeout(IDLE, stream.read_exact(&mut bytes)).await??;
        // Only now, so that a sender that is cut off in the middle of a snapshot holds up no other.
        let held = room.take(len).await?;
        let frame = Frame::decode(&bytes).map_err(|why| invalid(why.0))?;
        if admitted.as_ref().is_some_and(|from| !greeter.hears(from, Instant::now())) {
            return Ok(());
        }
        inbox.send(Arrived { frame, _held: held }).map_err(io::Error::other)?;
        len = timeout(IDLE, stream.read_u32_le()).await??;
    }
}
