//! The credit of a stream: a delivery takes one, and gives it back when its consumer settles it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use tokio::sync::Notify;

/// How many more messages a stream may get. Only the owner of its queue changes it.
#[derive(Debug)]
pub(crate) struct Credit {
    free: AtomicUsize,
    /// How many deliveries it has had.
    taken: AtomicU64,
    is_lost: AtomicBool,
    lost: Notify,
}

/// The credit of one delivery. If it is dropped without being given back, its stream loses all credit: a consumer that hangs must not use
/// up the attempts of one message after another.
#[derive(Debug)]
pub(crate) struct TakenCredit {
    of: Option<Arc<Credit>>,
    /// Which delivery of its stream, from 0.
    number: u64,
}

impl Credit {
    pub(crate) fn new(messages: usize) -> Arc<Self> {
        Arc::new(Self {
            free: messages.into(),
            taken: 0.into(),
            is_lost: false.into(),
            lost: Notify::new(),
        })
    }

    pub(crate) fn free(&self) -> usize {
        if self.is_lost.load(Ordering::Relaxed) { 0 } else { self.free.load(Ordering::Relaxed) }
    }

    pub(in crate::owner) fn take(self: &Arc<Self>) -> TakenCredit {
        self.free.fetch_sub(1, Ordering::Relaxed);
        TakenCredit {
            of: Some(Arc::clone(self)),
            number: self.taken.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Its last deliveries never reach the stream, which goes on. So the next ones get their numbers.
    pub(in crate::owner) fn forget_last(&self, count: u64) {
        self.taken.fetch_sub(count, Ordering::Relaxed);
    }

    /// Waits until a delivery has ended without a word from its consumer.
    pub(crate) async fn lost(&self) {
        self.lost.notified().await;
    }
}

impl TakenCredit {
    pub(in crate::owner) fn is_among(&self, credit: &Arc<Credit>, numbers: &Range<u64>) -> bool {
        self.of.as_ref().is_some_and(|of| Arc::ptr_eq(of, credit)) && numbers.contains(&self.number)
    }

    pub(in crate::owner) fn give_back(mut self) {
        if let Some(credit) = self.of.take() {
            credit.free.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for TakenCredit {
    fn drop(&mut self) {
        if let Some(credit) = self.of.take() {
            credit.is_lost.store(true, Ordering::Relaxed);
            credit.lost.notify_one();
        }
    }
}
