//! The calling end.

use super::frame::{self, CHUNK, Frame, Kind, Packet, Silence};
use super::{Io, Lane, Network, Peer};
use crate::task::{Boxed, boxed, guarded_bytes, spawn};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Weak};
use std::task::{Poll, Waker};
use tokio::io::AsyncWrite;
use tokio::sync::{Notify, mpsc};
use tokio::task::AbortHandle;

/// Why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) enum Failed {
    /// It was not sent, or was refused. So it may be sent again.
    NotDone(String),
    /// It may have been done.
    Unanswered(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// More follow.
    Item(Packet),
    Last(Packet),
}

/// All who need a connection while it is being opened wait for the same attempt.
type Connecting = Shared<BoxFuture<'static, Result<Arc<Connection>, Failed>>>;

/// Takes the replies whose callers have left.
pub(crate) type Unread = mpsc::UnboundedSender<(Peer, Packet)>;

/// Calls other nodes.
#[derive(Debug)]
pub(crate) struct Client {
    network: Box<dyn Network>,
    unread: Unread,
    connections: Mutex<BTreeMap<(u32, Lane), (Peer, Connecting)>>,
}

/// It is closed when neither the client nor a call has it.
#[derive(Debug)]
struct Connection {
    link: Arc<Link>,
    task: AbortHandle,
}

/// What calls share with the task of their connection.
#[derive(Debug)]
struct Link {
    peer: Peer,
    unread: Unread,
    state: Mutex<State>,
    has_output: Notify,
    silence: Silence,
}

#[derive(Debug, Default)]
struct State {
    last_id: u64,
    /// A call that ends takes its packet out again, so a connection that hangs keeps no memory of those that have left.
    unsent: BTreeMap<u64, Packet>,
    signals: Vec<(Kind, u64)>,
    inboxes: BTreeMap<u64, (VecDeque<Frame>, Option<Waker>)>,
    /// Why it has ended.
    closed: Option<String>,
}

/// A call that is under way. Dropping it cancels it on the other node.
#[derive(Debug)]
pub(crate) struct Call {
    connection: Arc<Connection>,
    id: u64,
    /// An item was taken, and the other node has not been told.
    has_taken: bool,
    has_ended: bool,
}

impl Client {
    pub(crate) fn new(network: impl Network + 'static, unread: Unread) -> Self {
        Self { network: Box::new(network), unread, connections: Mutex::default() }
    }

    async fn connection(&self, peer: &Peer, lane: Lane) -> Result<Arc<Connection>, Failed> {
        let connecting = {
            let mut all = self.connections.lock();
            let known = all.get(&(peer.node, lane)).filter(|(of, _)| of == peer);
            match known.map(|(_, connecting)| (connecting, connecting.peek())) {
                Some((_, Some(Ok(open)))) if open.link.is_healthy() => return Ok(Arc::clone(open)),
                Some((connecting, None)) => connecting.clone(),
                _ => {
                    let (to, unread) = (peer.clone(), self.unread.clone());
                    let open = self.network.connect(peer).map(|io| match io {
                        Ok(io) => Ok(Connection::start(io, to, unread)),
                        Err(why) => Err(Failed::NotDone(why.to_string())),
                    });
                    let connecting = open.boxed().shared();
                    // It goes on for the next call if this one leaves.
                    spawn(connecting.clone());
                    all.insert((peer.node, lane), (peer.clone(), connecting.clone()));
                    connecting
                }
            }
        };
        connecting.await
    }

    /// Begins a call. If this future is dropped, nothing was sent.
    pub(crate) async fn begin(
        &self,
        peer: &Peer,
        lane: Lane,
        packet: Packet,
    ) -> Result<Call, Failed> {
        let lane = if packet.has_large_part() { Lane::Large } else { lane };
        let connection = self.connection(peer, lane).await?;
        let mut state = connection.link.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.unsent.insert(id, packet);
        state.inboxes.insert(id, Default::default());
        drop(state);
        connection.link.has_output.notify_one();
        Ok(Call { connection, id, has_taken: false, has_ended: false })
    }

    /// A call with one reply.
    pub(crate) fn call<'a>(
        &'a self,
        peer: &'a Peer,
        lane: Lane,
        packet: Packet,
    ) -> Boxed<'a, Result<Packet, Failed>> {
        boxed(async move {
            let (Reply::Item(packet) | Reply::Last(packet)) =
                self.begin(peer, lane, packet).await?.next().await?;
            Ok(packet)
        })
    }

    /// Each connection ends with its last call.
    pub(crate) fn close(&self) {
        self.connections.lock().clear();
    }
}

impl Connection {
    fn start(io: Box<dyn Io>, peer: Peer, unread: Unread) -> Arc<Self> {
        let (state, has_output, silence) = Default::default();
        let link = Arc::new(Link { peer, unread, state, has_output, silence });
        let task = spawn(Arc::clone(&link).run(io)).abort_handle();
        Arc::new(Self { link, task })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Tells the other end when a payload that came in pieces has left this node's memory.
struct Assembled(Weak<Link>, u64);

impl Drop for Assembled {
    fn drop(&mut self) {
        if let Some(link) = self.0.upgrade() {
            link.signal(Kind::Dropped, self.1);
        }
    }
}

impl Link {
    fn is_healthy(&self) -> bool {
        !self.silence.is_suspect() && self.state.lock().closed.is_none()
    }

    fn signal(&self, kind: Kind, id: u64) {
        self.state.lock().signals.push((kind, id));
        self.has_output.notify_one();
    }

    async fn run(self: Arc<Self>, io: Box<dyn Io>) {
        let (from, to) = tokio::io::split(io);
        let mut pieces = None;
        let why = tokio::select! {
            // An end that has already come is seen before more calls are written, so those are known not to be done.
            biased;
            Err(why) = frame::read(from, &self.silence, |frame| self.take(frame, &mut pieces)) => why,
            Err(why) = self.write(to) => why,
            why = self.silence.watch(|| self.signal(Kind::Ping, 0)) => why,
        };
        let mut state = self.state.lock();
        // TLS has a long text for this, with a link for programmers.
        let is_closed = why.kind() == io::ErrorKind::UnexpectedEof;
        state.closed =
            Some(if is_closed { "the connection was closed".into() } else { why.to_string() });
        state.inboxes.values_mut().filter_map(|(_, waker)| waker.take()).for_each(Waker::wake);
    }

    /// `pieces` are those of one call: the other end sends one payload at a time.
    fn take(self: &Arc<Self>, mut frame: Frame, pieces: &mut Option<(u64, Vec<u8>)>) {
        if frame.kind == Kind::Piece {
            let (_, bytes) = pieces.get_or_insert((frame.id, Vec::new()));
            return bytes.extend_from_slice(frame.packet.peek().unwrap_or_default());
        }
        if let Some((id, bytes)) = pieces.take_if(|(id, _)| *id == frame.id) {
            let whole = guarded_bytes(bytes, Assembled(Arc::downgrade(self), id));
            if let Some(payload) = frame.packet.payload_mut() {
                *payload = whole;
            }
        }
        if let Some((frames, waker)) = self.state.lock().inboxes.get_mut(&frame.id) {
            frames.push_back(frame);
            waker.take().into_iter().for_each(Waker::wake);
        } else {
            self.discard(frame);
        }
    }

    fn discard(&self, frame: Frame) {
        if matches!(frame.kind, Kind::Item | Kind::Last) {
            let _ = self.unread.send((self.peer.clone(), frame.packet));
        }
    }

    async fn write(&self, mut to: impl AsyncWrite + Unpin) -> io::Result<Infallible> {
        let (mut frames, mut buffer) = (Vec::new(), Vec::new());
        loop {
            self.state.lock().take_output(&mut frames);
            if frames.is_empty() {
                self.has_output.notified().await;
                continue;
            }
            frames.drain(..).for_each(|frame| frame.encode(&mut buffer));
            frame::write(&mut to, &mut buffer).await?;
        }
    }
}

impl State {
    fn take_output(&mut self, into: &mut Vec<Frame>) {
        into.extend(self.signals.drain(..).map(|(kind, id)| Frame::empty(kind, id)));
        let mut size = 0;
        while size < CHUNK
            && let Some((id, packet)) = self.unsent.pop_first()
        {
            size += packet.size();
            into.push(Frame { kind: Kind::Call, id, packet });
        }
    }

    /// Takes a call back unless it was sent.
    fn fail(&mut self, id: u64, why: String) -> Failed {
        match self.unsent.remove(&id) {
            Some(_) => Failed::NotDone(why),
            None => Failed::Unanswered(why),
        }
    }
}

impl Call {
    /// Waits for the next reply. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Result<Reply, Failed> {
        let (link, id) = (&self.connection.link, self.id);
        if std::mem::take(&mut self.has_taken) {
            link.signal(Kind::More, id);
        }
        let frame = poll_fn(|context| {
            let state = &mut *link.state.lock();
            let (frames, waker) = state.inboxes.entry(id).or_default();
            match (frames.pop_front(), state.closed.clone()) {
                (Some(frame), _) => Poll::Ready(Ok(frame)),
                (None, Some(why)) => Poll::Ready(Err(state.fail(id, why))),
                (None, None) => {
                    *waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        });
        let Frame { kind, packet, .. } = frame.await?;
        (self.has_taken, self.has_ended) = (kind == Kind::Item, kind != Kind::Item);
        match kind {
            Kind::Item => Ok(Reply::Item(packet)),
            Kind::Last => Ok(Reply::Last(packet)),
            Kind::Refused => {
                let why = String::from_utf8_lossy(packet.peek().unwrap_or_default());
                Err(Failed::NotDone(why.into_owned()))
            }
            _ => Err(Failed::Unanswered("it has had an internal error".to_owned())),
        }
    }

    /// Gives up waiting, and says whether the call may have been done.
    pub(crate) fn abandon(self, why: &str) -> Failed {
        self.connection.link.state.lock().fail(self.id, why.to_owned())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let link = &self.connection.link;
        let mut state = link.state.lock();
        let (unread, _) = state.inboxes.remove(&self.id).unwrap_or_default();
        let is_running = !self.has_ended && state.unsent.remove(&self.id).is_none();
        drop(state);
        unread.into_iter().for_each(|frame| link.discard(frame));
        if is_running {
            link.signal(Kind::Cancel, self.id);
        }
    }
}
