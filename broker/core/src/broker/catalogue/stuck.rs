//! What keeps queues from being declared and deleted, for who looks at what needs attention now: the catalogue's log takes nothing, or a
//! shard has not taken a queue that is declared already. A queue that is there tells its own trouble.

use super::{Keeper, Store, Unchanged};
use crate::boot::Time;
use crate::catalogue::Record;
use crate::name::QueueName;
use crate::reserve::Class;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// From when on something that does not end is told.
const SLOW: Duration = Duration::from_secs(2);
/// How long a failure is told if nobody tries again, as for a queue's log.
const FAILED_KEPT: Duration = Duration::from_secs(60);

/// Something that began, and has not ended.
#[derive(Clone, Copy, Debug)]
struct Begun {
    at: Duration,
    at_ms: u64,
}

impl Begun {
    fn now(time: &Time) -> Self {
        Self { at: time.elapsed(), at_ms: time.wall_ms() }
    }

    fn is_slow(&self, now: Duration) -> bool {
        now.saturating_sub(self.at) >= SLOW
    }
}

/// Writes of the catalogue that failed, and none succeeded since.
#[derive(Debug)]
struct Failed {
    /// When the first one did, Unix milliseconds.
    since_ms: u64,
    why: String,
    /// Until when that is told if nobody tries again; for ever where only a restart helps.
    until: Duration,
}

#[derive(Debug, Default)]
struct Progress {
    /// The write of the catalogue that is under way.
    writing: Option<Begun>,
    failed: Option<Failed>,
    /// Declared queues that their shard has not taken.
    declared: BTreeMap<QueueName, Begun>,
}

/// What is told, and since when, Unix milliseconds.
#[derive(Debug, Default)]
pub(in crate::broker) struct Stuck(Mutex<Progress>);

impl Stuck {
    /// Why the catalogue takes nothing.
    pub(in crate::broker) fn catalogue(&self, now: Duration) -> Option<(u64, String)> {
        let state = self.0.lock();
        let failed = state.failed.as_ref().filter(|failed| now < failed.until);
        let slow = state.writing.filter(|begun| begun.is_slow(now));
        let slow = slow.map(|begun| (begun.at_ms, "the disk does not respond".to_owned()));
        failed.map(|failed| (failed.since_ms, failed.why.clone())).or(slow)
    }

    /// Declared queues that their shard does not take.
    pub(in crate::broker) fn declared(&self, now: Duration) -> Vec<(QueueName, u64)> {
        let state = self.0.lock();
        let slow = state.declared.iter().filter(|(_, begun)| begun.is_slow(now));
        slow.map(|(queue, begun)| (queue.clone(), begun.at_ms)).collect()
    }
}

impl Store {
    /// Writes into the catalogue, and remembers how that ended.
    pub(in crate::broker) async fn write(
        &self,
        keeper: &mut Keeper,
        record: &Record,
    ) -> Result<(), Unchanged> {
        keeper.admit(Class::of_record(record), record.encode().len())?;
        self.stuck.0.lock().writing = Some(Begun::now(&self.time));
        let written = keeper.write(record).await;
        let mut state = self.stuck.0.lock();
        state.writing = None;
        let failed = if let Err(Unchanged::Failed(why)) = &written { Some(why) } else { None };
        state.failed = failed.map(|why| Failed {
            since_ms: state.failed.as_ref().map_or_else(|| self.time.wall_ms(), |had| had.since_ms),
            why: why.to_string(),
            until: if keeper.is_behind { Duration::MAX } else { self.time.elapsed() + FAILED_KEPT },
        });
        written
    }

    /// Waits until the shard of a declared queue has taken it.
    pub(super) async fn until_taken<T>(
        &self,
        queue: &QueueName,
        taken: impl Future<Output = T>,
    ) -> T {
        self.stuck.0.lock().declared.insert(queue.clone(), Begun::now(&self.time));
        let taken = taken.await;
        self.stuck.0.lock().declared.remove(queue);
        taken
    }
}
