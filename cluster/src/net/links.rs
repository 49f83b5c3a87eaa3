//! Connections between nodes. Each carries frames one way, with their length before them. A frame is sent at most once.

use super::Secret;
use crate::id::Key;
use crate::wire::{FRAME_MAX, Frame, Part};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{client, server};

/// For a connection with its handshake, and for bytes that the other machine does not acknowledge.
const PATIENCE: Duration = Duration::from_secs(2);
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
    /// Requests of clients are passed on.
    Requests = u32::MAX - 1,
    /// Messages move between queues of different shards.
    Transfers = u32::MAX - 2,
}

/// Such a connection, at the node that has opened it.
pub type Visit = client::TlsStream<TcpStream>;
/// The same at the other node. It comes from a node of this cluster.
pub type Guest = server::TlsStream<TcpStream>;

/// Where guests go, once this node knows its cluster.
#[derive(Clone, Debug)]
struct Guests {
    cluster: Arc<OnceLock<Key>>,
    to: mpsc::Sender<(Purpose, Guest)>,
}

/// A share of the bytes that may wait for a connection, or for the member: as many as the largest frame has.
type Held = OwnedSemaphorePermit;

/// A frame that has come.
#[derive(Debug)]
pub(super) struct Arrived {
    pub(super) frame: Frame,
    _held: Held,
}

/// Why addresses cannot be reached.
pub(super) type Failures = Arc<Mutex<BTreeMap<String, String>>>;

#[derive(Debug)]
struct Link {
    frames: mpsc::UnboundedSender<(Vec<u8>, Held)>,
    room: Arc<Semaphore>,
}

/// All connections of a node. They end when it is dropped.
#[derive(Debug)]
pub(super) struct Links {
    secret: Secret,
    /// By address, and whether it is for snapshots.
    links: BTreeMap<(String, bool), Link>,
    tasks: JoinSet<()>,
    cluster: Arc<OnceLock<Key>>,
    pub(super) failures: Failures,
}

impl Links {
    pub(super) fn new(
        secret: Secret,
        listener: TcpListener,
    ) -> (Self, mpsc::UnboundedReceiver<Arrived>, mpsc::Receiver<(Purpose, Guest)>) {
        let ((inbox, arrived), mut tasks) = (mpsc::unbounded_channel(), JoinSet::new());
        let ((to, guests), cluster) = (mpsc::channel(64), Arc::default());
        tasks.spawn(listen(
            listener,
            secret.clone(),
            inbox,
            Guests { cluster: Arc::clone(&cluster), to },
        ));
        let (links, failures) = Default::default();
        (Self { secret, links, tasks, cluster, failures }, arrived, guests)
    }

    pub(super) fn admit_guests_of(&self, cluster: Key) {
        let _ = self.cluster.set(cluster);
    }

    /// Never waits. A frame is dropped if too much waits already: Raft sends again what is needed.
    pub(super) fn send(&mut self, address: &str, frame: &Frame) {
        let parts = if let Frame::Member(envelope) = frame { &envelope.parts[..] } else { &[] };
        // Snapshots have a connection of their own, so that no heartbeat waits behind them.
        let key = (address.to_owned(), parts.iter().any(Part::is_snapshot));
        if self.links.get(&key).is_none_or(|link| link.frames.is_closed()) {
            while self.tasks.try_join_next().is_some() {}
            self.links.retain(|_, link| !link.frames.is_closed());
            let ((frames, waiting), failures) = (mpsc::unbounded_channel(), self.failures.clone());
            self.tasks.spawn(carry(address.to_owned(), self.secret.clone(), waiting, failures));
            self.links.insert(key.clone(), Link { frames, room: Semaphore::new(FRAME_MAX).into() });
        }
        if let Some(link) = self.links.get(&key)
            && let Ok(len) = u32::try_from(64 + parts.iter().map(Part::size).sum::<usize>())
            && let Ok(held) = link.room.clone().try_acquire_many_owned(len)
        {
            let _ = link.frames.send((frame.encode(), held));
        }
    }

    /// Frees the port.
    pub(super) async fn close(mut self) {
        self.tasks.shutdown().await;
    }
}

async fn connect(address: &str, secret: &Secret) -> io::Result<client::TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    // Else TCP backs off during a partition, and stays silent for up to two minutes after it: see `TCP_USER_TIMEOUT` in tcp(7).
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(PATIENCE))?;
    let name = ServerName::from(stream.peer_addr()?.ip());
    secret.connector.connect(name, stream).await.map_err(|why| {
        let is_other = why
            .get_ref()
            .and_then(|why| why.downcast_ref())
            .is_some_and(|why| matches!(why, &tokio_rustls::rustls::Error::InvalidCertificate(_)));
        io::Error::other(if is_other {
            "it has another secret".to_owned()
        } else {
            format!("it is no node of a cluster: {why}")
        })
    })
}

pub(super) async fn visit(
    address: &str,
    secret: &Secret,
    purpose: Purpose,
    cluster: Key,
) -> io::Result<Visit> {
    let open = async {
        let mut stream = connect(address, secret).await?;
        // The other node may leave a large request unread for a while, which this would take for a failure.
        socket2::SockRef::from(stream.get_ref().0).set_tcp_user_timeout(None)?;
        stream.write_all(&[&(purpose as u32).to_le_bytes()[..], &cluster].concat()).await?;
        stream.flush().await?;
        // Nothing is sent to a node that hangs, so that the outcome is known.
        stream.read_u8().await?;
        Ok(stream)
    };
    timeout(PATIENCE, open).await?
}

/// Sends frames to one address, until there have been none for a while.
async fn carry(
    address: String,
    secret: Secret,
    mut frames: mpsc::UnboundedReceiver<(Vec<u8>, Held)>,
    failures: Failures,
) {
    let note = |why: Option<String>| {
        let mut failures = failures.lock().unwrap_or_else(PoisonError::into_inner);
        match why {
            Some(why) if failures.insert(address.clone(), why.clone()).is_none() => {
                tracing::warn!(?address, why, "a node cannot be reached");
            }
            Some(_) => {}
            None => _ = failures.remove(&address),
        }
    };
    let (mut stream, mut batch) = (None, Vec::new());
    while timeout(IDLE, frames.recv_many(&mut batch, 64)).await.is_ok_and(|count| count > 0) {
        let sent = async {
            let open = match &mut stream {
                Some(open) => open,
                None => {
                    let open = timeout(PATIENCE, connect(&address, &secret)).await??;
                    note(None);
                    stream.insert(open)
                }
            };
            let mut bytes =
                Vec::with_capacity(batch.iter().map(|(frame, _)| 4 + frame.len()).sum());
            for (frame, _) in &batch {
                bytes.extend(u32::try_from(frame.len()).unwrap_or(u32::MAX).to_le_bytes());
                bytes.extend_from_slice(frame);
            }
            open.write_all(&bytes).await?;
            open.flush().await
        };
        if let Err(why) = sent.await {
            note(Some(why.to_string()));
            stream = None;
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
    secret: Secret,
    inbox: mpsc::UnboundedSender<Arrived>,
    guests: Guests,
) {
    let (mut strangers, mut members) = (JoinSet::new(), JoinSet::new());
    let (mut oldest, room) = (VecDeque::<AbortHandle>::new(), Arc::new(Semaphore::new(FRAME_MAX)));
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
                    members.spawn(read(stream, inbox.clone(), room.clone(), guests.clone()));
                }
            }
            Some(ended) = members.join_next() => {
                if let Ok(Err(why)) = ended && why.kind() == io::ErrorKind::InvalidData {
                    tracing::warn!(%why, "a node sent what this one cannot read");
                }
            }
        }
    }
}

async fn welcome(mut stream: Guest, purpose: Purpose, guests: Guests) -> io::Result<()> {
    let mut cluster = Key::default();
    timeout(PATIENCE, stream.read_exact(&mut cluster)).await??;
    if guests.cluster.get() == Some(&cluster)
        && let Ok(place) = timeout(PATIENCE, guests.to.reserve()).await?
    {
        stream.get_ref().0.set_nodelay(true)?;
        stream.write_u8(1).await?;
        stream.flush().await?;
        place.send((purpose, stream));
    }
    Ok(())
}

async fn read(
    mut stream: server::TlsStream<TcpStream>,
    inbox: mpsc::UnboundedSender<Arrived>,
    room: Arc<Semaphore>,
    guests: Guests,
) -> io::Result<()> {
    let mut len = timeout(IDLE, stream.read_u32_le()).await??;
    if let Some(purpose) = [Purpose::Fetch, Purpose::Requests, Purpose::Transfers]
        .into_iter()
        .find(|of| *of as u32 == len)
    {
        return welcome(stream, purpose, guests).await;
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
        let held = room.clone().acquire_many_owned(len).await.map_err(io::Error::other)?;
        let frame = Frame::decode(&bytes).map_err(|why| invalid(why.0))?;
        inbox.send(Arrived { frame, _held: held }).map_err(io::Error::other)?;
        len = timeout(IDLE, stream.read_u32_le()).await??;
    }
}
