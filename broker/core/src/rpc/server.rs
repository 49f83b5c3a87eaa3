//! The answering end.

use super::frame::{self, CHUNK, Frame, Kind, LARGE, Packet, Silence};
use super::{Handler, Io};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use tokio::io::AsyncWrite;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::AbortHandle;

/// How many items a call may send that its caller has not taken. With two, one is made while the other travels.
const WINDOW: usize = 2;

/// Runs just before its reply is written, and may still stop it with a reason. It is dropped unused if the caller has left.
pub(crate) type Guard = Box<dyn FnOnce() -> Result<(), String> + Send>;

type Output = (Frame, Option<Guard>);

/// Sends the replies of one call. If it is dropped before the last one, the caller hears that the outcome is unknown.
#[derive(Debug)]
pub(crate) struct Responder {
    id: u64,
    output: mpsc::UnboundedSender<Output>,
    window: Arc<Semaphore>,
    silences: watch::Receiver<()>,
    has_ended: bool,
}

/// A call whose last reply is not written yet. Dropping it ends its task.
struct Running {
    task: AbortHandle,
    window: Arc<Semaphore>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

type Calls = Mutex<BTreeMap<u64, Running>>;

/// Large payloads that the caller still has, with their calls. They keep their share of this node's memory, and that bounds the caller's.
type Lent = Mutex<Vec<(u64, Bytes)>>;

fn refusal(id: u64, why: String) -> Frame {
    let mut frame = Frame::empty(Kind::Refused, id);
    frame.packet.push(why);
    frame
}

impl Responder {
    fn send(&self, kind: Kind, packet: Packet, guard: Option<Guard>) {
        let _ = self.output.send((Frame { kind, id: self.id, packet }, guard));
    }

    pub(crate) fn finish(mut self, packet: Packet, guard: Option<Guard>) {
        self.has_ended = true;
        self.send(Kind::Last, packet, guard);
    }

    /// Tells the caller that nothing was done.
    pub(crate) fn refuse(mut self, why: impl Into<String>) {
        self.has_ended = true;
        let _ = self.output.send((refusal(self.id, why.into()), None));
    }

    /// Ends once the caller's node has been silent for seconds, or its connection has ended. It may outlive the call.
    pub(crate) fn silence(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut silences = self.silences.clone();
        async move { _ = silences.changed().await }
    }

    /// Waits until the caller has room for an item.
    pub(crate) async fn ready(&self) {
        let _ = self.window.acquire().await;
    }

    /// Waits for room, and sends an item. If this future is dropped, it was not sent.
    pub(crate) async fn item(&self, packet: Packet, guard: Option<Guard>) {
        if let Ok(room) = self.window.acquire().await {
            room.forget();
            self.send(Kind::Item, packet, guard);
        }
    }

    /// Waits until the guards of all items so far have run. False if the call has ended.
    pub(crate) async fn flush(&self) -> bool {
        let (flushed, wait) = oneshot::channel();
        let guard = move || {
            let _ = flushed.send(());
            Ok(())
        };
        self.send(Kind::Ping, Packet::default(), Some(Box::new(guard)));
        wait.await.is_ok()
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if !self.has_ended {
            self.send(Kind::Aborted, Packet::default(), None);
        }
    }
}

/// Answers the calls of one connection, until it ends. That cancels those that are left.
pub(crate) async fn serve(io: Box<dyn Io>, handler: Arc<dyn Handler>) {
    let ((from, to), (output, outputs)) = (tokio::io::split(io), mpsc::unbounded_channel());
    let (calls, lent, silence) = (Calls::default(), Lent::default(), Silence::default());
    let silences = watch::Sender::new(());
    let ping = || {
        silences.send_if_modified(|()| silence.is_suspect() && !planted!("silent_node_served"));
        let _ = output.send((Frame::empty(Kind::Ping, 0), None));
    };
    let take = |Frame { kind, id, packet }| match kind {
        Kind::Call => {
            let (output, window) = (output.clone(), Arc::new(Semaphore::new(WINDOW)));
            let responder = Responder {
                id,
                output,
                window: Arc::clone(&window),
                silences: silences.subscribe(),
                has_ended: false,
            };
            let task = tokio::spawn(Arc::clone(&handler).handle(packet, responder)).abort_handle();
            calls.lock().insert(id, Running { task, window });
        }
        Kind::Cancel => drop(calls.lock().remove(&id)),
        Kind::Dropped => drop(lent.lock().extract_if(.., |(of, _)| *of == id).next()),
        Kind::More => calls.lock().get(&id).into_iter().for_each(|of| of.window.add_permits(1)),
        _ => {}
    };
    let why = tokio::select! {
        // A cancellation that has already come counts before more replies are written.
        biased;
        Err(why) = frame::read(from, &silence, take) => why,
        Err(why) = write(to, outputs, &calls, &lent) => why,
        why = silence.watch(ping) => why,
    };
    match why.kind() {
        io::ErrorKind::InvalidData => {
            tracing::warn!(%why, "another node sent a message that this node cannot read")
        }
        _ => tracing::debug!(%why, "a connection from another node has ended"),
    }
}

async fn write(
    mut to: impl AsyncWrite + Unpin,
    mut outputs: mpsc::UnboundedReceiver<Output>,
    calls: &Calls,
    lent: &Lent,
) -> io::Result<()> {
    let (mut buffer, mut large) = (Vec::new(), LargeReplies::default());
    loop {
        if large.waiting.is_empty() {
            let Some(first) = outputs.recv().await else { return Ok(()) };
            large.encode_or_keep(first, calls, &mut buffer);
        }
        while buffer.len() < CHUNK
            && let Ok(next) = outputs.try_recv()
        {
            large.encode_or_keep(next, calls, &mut buffer);
        }
        large.encode_piece(calls, lent, &mut buffer);
        frame::write(&mut to, &mut buffer).await?;
    }
}

/// Deliveries of large messages go out in pieces, between the replies of other calls.
#[derive(Default)]
struct LargeReplies {
    /// With all that follows them in their calls.
    waiting: VecDeque<Output>,
    /// So many bytes of the first one's payload.
    sent: usize,
}

/// Only deliveries have a guard and a payload.
fn large_payload((frame, guard): &mut Output) -> Option<&mut Bytes> {
    guard.as_ref().and(frame.packet.payload_mut()).filter(|payload| payload.len() > LARGE)
}

impl LargeReplies {
    fn encode_or_keep(&mut self, mut output: Output, calls: &Calls, buffer: &mut Vec<u8>) {
        let id = output.0.id;
        match large_payload(&mut output).is_some() || self.waiting.iter().any(|of| of.0.id == id) {
            true => self.waiting.push_back(output),
            false => encode(output, calls, buffer),
        }
    }

    fn encode_piece(&mut self, calls: &Calls, lent: &Lent, buffer: &mut Vec<u8>) {
        let Some(mut output) = self.waiting.pop_front() else { return };
        let id = output.0.id;
        if let Some(payload) = large_payload(&mut output) {
            let from = std::mem::take(&mut self.sent);
            if !calls.lock().contains_key(&id) {
                // The caller drops the pieces that it has.
                return Frame::empty(Kind::Aborted, id).encode(buffer);
            } else if from < payload.len() {
                self.sent = payload.len().min(from + 2 * CHUNK);
                let mut piece = Frame::empty(Kind::Piece, id);
                piece.packet.push(payload.slice(from..self.sent));
                piece.encode(buffer);
                return self.waiting.push_front(output);
            }
            lent.lock().push((id, std::mem::take(payload)));
        }
        encode(output, calls, buffer);
    }
}

fn encode((mut frame, guard): Output, calls: &Calls, buffer: &mut Vec<u8>) {
    let is_wanted = frame.id == 0 || calls.lock().contains_key(&frame.id);
    if !is_wanted {
        return;
    }
    if let Some(Err(why)) = guard.map(|guard| guard()) {
        frame = refusal(frame.id, why);
    }
    match frame.kind {
        Kind::Ping => frame.id = 0,
        Kind::Item => {}
        _ => drop(calls.lock().remove(&frame.id)),
    }
    frame.encode(buffer);
}
