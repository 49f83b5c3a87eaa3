//! The deliveries that a client holds. With the receipt of one, a publish may use the room that the broker keeps for running jobs.

use super::keeper::Leases;
use crate::queue::Queue;
use crate::transport::Job;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;
use tokio::time::Instant;

/// So long after a refusal, publishes show a receipt with their first try.
const SHOW: Duration = Duration::from_secs(5);

/// A queue, and the leases of one receive or subscription.
type Source = (Arc<str>, Arc<Leases>);

/// Who makes a call. The future of `block_on` is not a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Task(tokio::task::Id),
    Thread(ThreadId),
}

impl Caller {
    pub(super) fn current() -> Self {
        tokio::task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Running {
    /// By the address of their leases.
    sources: Mutex<HashMap<usize, Source>>,
    refused: Mutex<Option<Instant>>,
}

impl Running {
    pub(super) fn add(&self, queue: Arc<str>, leases: Arc<Leases>) {
        self.sources.lock().insert(Arc::as_ptr(&leases).addr(), (queue, leases));
    }

    pub(super) fn remove(&self, leases: &Arc<Leases>) {
        self.sources.lock().remove(&Arc::as_ptr(leases).addr());
    }

    /// A publish was refused for room.
    pub(crate) fn note_refusal(&self) {
        *self.refused.lock() = Some(Instant::now());
    }

    /// What the caller's publish to `target` shows now. Of several it takes one by chance, because a lease may have ended unnoticed.
    pub(crate) fn to_show(&self, target: &Queue) -> Option<Job> {
        self.refused.lock().filter(|refused| refused.elapsed() < SHOW)?;
        let sources = self.sources.lock();
        let held = sources
            .values()
            .filter_map(|(queue, leases)| Some((queue, leases.receipt(target.job.as_ref())?)));
        let (queue, receipt) = fastrand::choice(Vec::from_iter(held))?;
        let serves_target = sources.values().any(|(queue, _)| *queue == target.name);
        Some(Job { receipt, queue: Arc::clone(queue), serves_target })
    }
}
