//! What is known of a queue's dead letters, as far as they go to another queue or to an exchange.

use crate::api::{Letters, QueueSettings, Seq};
use crate::name::QueueName;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The dead-letter exchanges. Only the server for AMQP can route a message.
pub trait Exchanges: Debug + Send + Sync {
    fn of(self: Arc<Self>, queue: QueueName) -> Box<dyn Exchange>;
}

/// One queue's exchange, for as long as this node leads the queue.
pub trait Exchange: Debug + Send + Sync {
    /// Takes a page of dead messages, and also says why some stay. `died` is the lowest that has died since the last call.
    fn take(&mut self, died: Option<Seq>) -> BoxFuture<'_, (Letters, Option<String>)>;
}

#[derive(Debug, Default)]
pub(crate) struct LetterState {
    pub(super) to: Mutex<Option<QueueName>>,
    /// Some are on their way to a queue.
    pub(super) moving: AtomicBool,
    /// Who moves messages from here to another queue is alone with that.
    pub(crate) mover: Arc<tokio::sync::Mutex<()>>,
    pub(crate) exchange: tokio::sync::Mutex<Option<Box<dyn Exchange>>>,
    /// The lowest that has died since the exchange was last asked.
    pub(crate) died: Mutex<Option<Seq>>,
    /// Why they wait, and since when, Unix milliseconds.
    waits: Mutex<Option<(u64, String)>>,
}

impl LetterState {
    /// To which queue.
    pub(crate) fn to(&self) -> Option<QueueName> {
        self.to.lock().clone()
    }

    /// Some are on their way, or were when their owner last told.
    pub(crate) fn moving(&self) -> bool {
        self.moving.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, settings: &QueueSettings) {
        let name = settings.dead_letter_queue.as_deref().filter(|_| settings.restoring.is_none());
        *self.to.lock() = name.and_then(|name| QueueName::new(name).ok());
    }

    pub(crate) fn note_death(&self, seq: Seq) {
        let mut died = self.died.lock();
        *died = Some(died.map_or(seq, |earlier| earlier.min(seq)));
    }

    /// They wait for that, or for nothing.
    pub(crate) fn wait(&self, why: Option<String>, now_ms: u64) {
        let mut waits = self.waits.lock();
        let since = waits.as_ref().map_or(now_ms, |(since, _)| *since);
        *waits = why.map(|why| (since, why));
    }

    /// Why they wait, and since when.
    pub(crate) fn waits(&self) -> Option<(u64, String)> {
        self.waits.lock().clone()
    }
}
