//! The ways to a shard's owner.

use super::{Change, Command, HandoffOutcome, NOTHING, elsewhere};
use crate::api::{Deleted, QueueTotals};
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The most commands that wait for an owner.
const COMMANDS_MAX: usize = 1_024;

/// What an owner counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// Of all queues together, those that were deleted too.
    pub(crate) all: QueueTotals,
    pub(crate) duplicates: u64,
    pub(crate) queue_full: u64,
    pub(crate) undone: u64,
    pub(crate) marks: u64,
    pub(crate) marks_dropped: u64,
    pub(crate) reloads: u64,
    pub(crate) snapshots: u64,
    /// Deaths that only end the wait in a delay queue of AMQP.
    pub(crate) delays_ended: u64,
    pub(crate) prefetch_reductions: u64,
}

/// A way to a shard's owner.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) declared: mpsc::UnboundedSender<Change>,
    /// Heard also while the owner waits for its disk and takes no commands.
    pub(crate) stop: mpsc::UnboundedSender<oneshot::Sender<()>>,
    pub(crate) tally: Arc<Mutex<Tally>>,
}

/// What an owner hears.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(in crate::owner) commands: mpsc::Receiver<Command>,
    /// Queues declared and deleted. Whoever tells of one holds the catalogue, and must not wait for this shard's disk.
    pub(in crate::owner) declared: mpsc::UnboundedReceiver<Change>,
    pub(in crate::owner) stop: mpsc::UnboundedReceiver<oneshot::Sender<()>>,
    pub(in crate::owner) handed: mpsc::UnboundedReceiver<HandoffOutcome>,
    /// For those who hand deliveries over.
    pub(in crate::owner) hand: mpsc::UnboundedSender<HandoffOutcome>,
    pub(in crate::owner) tally: Arc<Mutex<Tally>>,
}

impl Inbox {
    pub(crate) fn open() -> (Handle, Self) {
        let (send, commands) = mpsc::channel(COMMANDS_MAX);
        let (declare, declared) = mpsc::unbounded_channel();
        let (end, stop) = mpsc::unbounded_channel();
        let ((hand, handed), tally) = (mpsc::unbounded_channel(), Arc::default());
        let handle =
            Handle { commands: send, declared: declare, stop: end, tally: Arc::clone(&tally) };
        (handle, Self { commands, declared, stop, handed, hand, tally })
    }

    /// After an owner's end: gives what becomes of its handoffs, which the next owner must not take for its own.
    pub(crate) fn take_handoffs(&mut self) -> mpsc::UnboundedReceiver<HandoffOutcome> {
        let (hand, handed) = mpsc::unbounded_channel();
        self.hand = hand;
        std::mem::replace(&mut self.handed, handed)
    }

    /// Answers for a shard that is not this node's, until `work` is done. None if the broker stops first.
    pub(crate) async fn stand_in<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                answer = self.stop.recv() => return answer.and_then(|answer| answer.send(()).ok()).and(None),
                Some(change) = self.declared.recv() => pass(change),
                Some(command) = self.commands.recv() => command.refuse(&elsewhere()),
                done = &mut work => return Some(done),
            }
        }
    }

    /// Waits for `work`, and leaves changes for the owner that it loads.
    pub(crate) async fn hold<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            answer = self.stop.recv() => answer.and_then(|answer| answer.send(()).ok()).and(None),
            done = work => Some(done),
        }
    }
}

/// The next owner finds it in the catalogue.
fn pass(change: Change) {
    match change {
        Change::Declare(_, answer) => drop(answer.send(Ok(()))),
        Change::Delete(_, answer) => drop(answer.send(Ok(Deleted { messages: NOTHING }))),
    }
}
