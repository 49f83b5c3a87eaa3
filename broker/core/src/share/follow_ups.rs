//! The space that running jobs may publish into while level hard refuses new work, and how tenants share it.
//!
//! Of the space between the levels hard and reserve, any job may use the first half. A tenant may use the third quarter while its backlog
//! has grown by less than what is left of that quarter. So a job that enqueues without end always leaves room for other tenants. Dead
//! letters and replication keep the last quarter.

use parking_lot::Mutex;
use plimsoll::{Level, Node, WriteClass};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many more bytes of follow-ups a disk takes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct JobRoom {
    for_all: u64,
    /// For tenants whose backlog has grown by less than this.
    for_steady: u64,
    /// New work is refused.
    pub(crate) is_hard: bool,
    /// The free bytes above level hard, from level soft on. A larger topic stops growing.
    #[serde(default)]
    pub(crate) for_topics: Option<u64>,
}

impl JobRoom {
    pub(crate) const NONE: Self =
        Self { for_all: 0, for_steady: 0, is_hard: true, for_topics: Some(0) };

    /// None at level reserve.
    pub(crate) fn on(node: &Node) -> Option<Self> {
        let pressure = node.pressure();
        let disk = pressure.disks.first().filter(|disk| disk.level < Level::Reserve)?;
        let free = if pressure.memory.level < Level::Hard { disk.free } else { 0 };
        let room = Self::between(free, disk.thresholds.hard, disk.thresholds.reserve);
        let for_topics =
            (disk.level > Level::Ok).then(|| disk.free.saturating_sub(disk.thresholds.hard));
        Some(Self { is_hard: disk.level == Level::Hard, for_topics, ..room })
    }

    const fn between(free: u64, hard: u64, reserve: u64) -> Self {
        let (gap, left) = (hard.saturating_sub(reserve), free.saturating_sub(reserve));
        Self {
            for_all: left.saturating_sub(gap / 2),
            for_steady: left.saturating_sub(gap / 4),
            is_hard: false,
            for_topics: None,
        }
    }

    /// The class in which results of so many bytes are written. It does not depend on `is_hard`: a replica refuses publishes up to a
    /// second before it tells its level, and a handover in that second would lose the results that wait.
    pub(crate) const fn class_of_results(self, bytes: u64) -> WriteClass {
        if bytes <= self.for_all { WriteClass::Replicate } else { WriteClass::Publish }
    }

    pub(crate) fn least(self, other: Self) -> Self {
        Self {
            for_all: self.for_all.min(other.for_all),
            for_steady: self.for_steady.min(other.for_steady),
            is_hard: self.is_hard || other.is_hard,
            for_topics: self.for_topics.into_iter().chain(other.for_topics).min(),
        }
    }

    pub(crate) const fn take(&mut self, bytes: u64) {
        self.for_all = self.for_all.saturating_sub(bytes);
        self.for_steady = self.for_steady.saturating_sub(bytes);
    }

    /// How many messages of these sizes fit, for a tenant whose backlog has `grown` by so many bytes.
    pub(crate) fn fits(self, grown: u64, sizes: impl Iterator<Item = u64>) -> usize {
        let mut sum = 0;
        let fits = |size: &u64| {
            let is_steady = grown + sum < self.for_steady.saturating_sub(sum);
            sum += size;
            sum <= if is_steady { self.for_steady } else { self.for_all }
        };
        sizes.take_while(fits).count()
    }
}

/// The disks of all replicas.
pub(crate) trait Disks: std::fmt::Debug + Send + Sync {
    /// That of the disk which has the least.
    fn job_room(&self) -> JobRoom;
}

/// Whose backlog it is. A queue that belongs to no tenant stands for itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Backlog {
    Tenant(Arc<str>),
    Queue(u64),
}

/// The bytes by which follow-ups have grown each backlog of a data directory since level hard began.
#[derive(Debug, Default)]
pub(crate) struct Growth(Mutex<BTreeMap<Backlog, u64>>);

impl Growth {
    pub(crate) fn bytes(&self, backlog: &Backlog) -> u64 {
        self.0.lock().get(backlog).copied().unwrap_or(0)
    }

    fn subtract(&self, backlog: &Backlog, bytes: u64) {
        let mut all = self.0.lock();
        if let Some((backlog, grown)) = all.remove_entry(backlog).filter(|entry| entry.1 > bytes) {
            all.insert(backlog, grown - bytes);
        }
    }
}

/// One queue's part of the [`Growth`], until this is dropped.
#[derive(Debug)]
pub(crate) struct QueueGrowth {
    all: Arc<Growth>,
    /// The least that the queue has stored since its first follow-up.
    lowest: u64,
    parts: BTreeMap<Backlog, u64>,
}

impl QueueGrowth {
    pub(crate) const fn new(all: Arc<Growth>, stored: u64) -> Self {
        Self { all, lowest: stored, parts: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, backlog: Backlog, bytes: u64) {
        *self.all.0.lock().entry(backlog.clone()).or_default() += bytes;
        *self.parts.entry(backlog).or_default() += bytes;
    }

    /// Subtracts what workers have finished. An ack does not tell whose message it was, so the smallest parts go first.
    pub(crate) fn follow(&mut self, stored: u64) {
        self.lowest = self.lowest.min(stored);
        let mut finished = self.parts.values().sum::<u64>().saturating_sub(stored - self.lowest);
        let mut parts = Vec::from_iter(&mut self.parts);
        parts.sort_by_key(|(_, bytes)| **bytes);
        for (backlog, bytes) in parts {
            let gone = finished.min(*bytes);
            self.all.subtract(backlog, gone);
            (*bytes, finished) = (*bytes - gone, finished - gone);
        }
        self.parts.retain(|_, bytes| *bytes > 0);
    }
}

impl Drop for QueueGrowth {
    fn drop(&mut self) {
        self.follow(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_job_gets_half_and_each_tenant_leaves_as_much_as_it_has_taken() {
        // 6,400 bytes lie between the levels. The third quarter begins at 4,200 free bytes, and has 1,600.
        let fits = |free, grown, size| {
            JobRoom::between(free, 7_400, 1_000).fits(grown, std::iter::repeat(size))
        };
        assert_eq!([fits(7_400, 9_999, 10), fits(4_200, 1_600, 10)], [320, 0]);
        assert_eq!([fits(4_200, 0, 10), fits(4_200, 1_000, 10), fits(4_200, 0, 900)], [80, 30, 1]);
        assert_eq!([fits(2_620, 0, 10), fits(2_600, 0, 10), fits(0, 0, 10)], [1, 0, 0]);
    }

    #[test]
    fn results_are_written_before_a_replica_has_told_that_it_is_at_level_hard() {
        let class = |free| JobRoom::between(free, 7_400, 1_000).class_of_results(10);
        assert_eq!([class(7_401), class(4_200)], [WriteClass::Replicate, WriteClass::Publish]);
    }

    #[test]
    fn a_tenant_whose_follow_ups_finish_does_not_grow_beside_one_that_does() {
        let all = Arc::new(Growth::default());
        let [endless, steady] = ["endless", "steady"].map(|name| Backlog::Tenant(name.into()));
        let [mut shared, mut own] = [500, 0].map(|stored| QueueGrowth::new(all.clone(), stored));
        shared.add(endless.clone(), 1_000);
        own.add(endless.clone(), 7);
        for _ in 0..500 {
            shared.add(steady.clone(), 10);
            shared.follow(1_510);
            assert_eq!(all.bytes(&steady), 10);
            shared.follow(1_500);
        }
        assert_eq!([all.bytes(&endless), all.bytes(&steady)], [1_007, 0]);
        drop((shared, own));
        assert!(all.0.lock().is_empty());
    }
}
