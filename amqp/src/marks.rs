//! What tasks note about a queue while they run, for other tasks and other nodes to see.

use parking_lot::Mutex;
use plimsoll_broker_core::name::QueueName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// It may be deleted at this moment.
    Closing,
    /// It has lost its last consumer, and will be deleted unless it is declared again.
    Postponed,
    /// A publish waits for it, so it does not expire.
    Awaited,
    /// It is exclusive, its owner has left, and its dead letters have not.
    Ownerless,
    /// An ack of it waits for a publish to this full queue.
    WaitsFor(QueueName),
}

type Key = (QueueName, Mark);

#[derive(Clone, Debug, Default)]
pub(crate) struct Marks(Arc<Mutex<BTreeMap<Key, Arc<()>>>>);

/// A mark lasts until the last of these is dropped.
#[derive(Debug)]
pub(crate) struct Marked {
    marks: Marks,
    key: Key,
    count: Option<Arc<()>>,
    since: Instant,
}

impl Marks {
    pub(crate) fn set(&self, name: &QueueName, mark: Mark) -> Marked {
        let key = (name.clone(), mark);
        let count = Some(Arc::clone(self.0.lock().entry(key.clone()).or_default()));
        Marked { marks: self.clone(), key, count, since: Instant::now() }
    }

    pub(crate) fn has(&self, name: &QueueName, mark: Mark) -> bool {
        self.0.lock().contains_key(&(name.clone(), mark))
    }

    pub(crate) fn awaited_by(&self, name: &QueueName) -> Vec<QueueName> {
        let all = self.0.lock();
        let own = all.range((name.clone(), Mark::Closing)..).take_while(|((of, _), _)| of == name);
        own.filter_map(
            |((_, mark), _)| {
                if let Mark::WaitsFor(full) = mark { Some(full.clone()) } else { None }
            },
        )
        .collect()
    }

    pub(crate) fn clear(&self, name: &QueueName, mark: Mark) {
        self.0.lock().remove(&(name.clone(), mark));
    }
}

impl Marked {
    pub(crate) const fn queue(&self) -> &QueueName {
        &self.key.0
    }

    pub(crate) fn is_set(&self) -> bool {
        self.marks.0.lock().get(&self.key).map(Arc::as_ptr) == self.count.as_ref().map(Arc::as_ptr)
    }

    pub(crate) fn age(&self) -> Duration {
        self.since.elapsed()
    }
}

impl Drop for Marked {
    fn drop(&mut self) {
        let mut all = self.marks.0.lock();
        self.count = None;
        if all.get(&self.key).is_some_and(|count| Arc::strong_count(count) == 1) {
            all.remove(&self.key);
        }
    }
}
