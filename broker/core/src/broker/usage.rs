//! What the bytes of the data directories are used for. The engine knows which records are truncated, and the shards know how much of
//! the others is still needed.

use super::{Broker, Inner, owners};
use crate::logs::{self, SHARDS};
use crate::owner::Command;
use crate::task::{Boxed, boxed, spawn_blocking};
use futures_util::future::join_all;
use parking_lot::Mutex;
use plimsoll::inspect::DiskUsage;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// A measurement is reused for this long per file and directory, because its cost grows with their number.
const KEPT_FOR_AN_ENTRY: Duration = Duration::from_micros(500);
/// How long after its start a measurement is waited for. Later callers get the one before, so a disk that hangs holds nobody up.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// How long a shard's task is waited for.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Shards with the bytes of records that they need.
pub(super) type Needed = Vec<(u8, u64)>;
type Measured = Option<(DiskUsage, Instant)>;

/// The measurements of one data directory.
#[derive(Debug, Default)]
pub(super) struct Meter {
    last: watch::Sender<Measured>,
    /// When the measurement began that is under way.
    begun: Mutex<Option<Instant>>,
}

/// A log's name without the base that a replica adds to it, and that base.
#[must_use]
pub fn without_base(name: &str) -> (&str, u64) {
    name.split_once('_').map_or((name, 0), |(name, base)| (name, base.parse().unwrap_or(0)))
}

/// The shard whose messages or events are in a log.
fn shard_of(name: &str) -> Option<u8> {
    let name = without_base(name).0;
    let numbered = |prefix| name.strip_prefix(prefix)?.split('-').next()?.parse().ok();
    let by_queue = logs::queue_of(name).map(|queue| logs::shard(queue, SHARDS));
    by_queue
        .or_else(|| [logs::EVENTS, "broker/side/", "cluster/shard/"].into_iter().find_map(numbered))
}

/// Counts as waiting what a shard's logs hold beyond its needs. All records of a shard that is not in `needed` stay live.
#[must_use]
pub fn deduct_finished(mut usage: DiskUsage, needed: &[(u8, u64)]) -> DiskUsage {
    let mut held = [(0, 0); 1 << u8::BITS];
    for (name, bytes) in std::mem::take(&mut usage.logs) {
        if let Some(shard) = shard_of(&name) {
            let (stored, plain) = &mut held[usize::from(shard)];
            (*stored, *plain) =
                (*stored + bytes, *plain + usage.plain_logs.get(&name).unwrap_or(&bytes));
        }
    }
    for &(shard, bytes) in needed {
        // Two nodes may answer for a shard while its lead moves.
        let (stored, plain): (u64, u64) = std::mem::take(&mut held[usize::from(shard)]);
        // A shard counts plain bytes. Its finished records are taken to compress as well as the others.
        let finished_plain = plain.saturating_sub(bytes);
        let finished = (u128::from(stored) * u128::from(finished_plain)).checked_div(plain.into());
        let finished = u64::try_from(finished.unwrap_or(0)).unwrap_or(stored);
        usage.live -= finished;
        usage.live_plain = usage.live_plain.saturating_sub(finished_plain);
        usage.waiting += finished;
    }
    usage
}

impl Inner {
    /// Asks the shards of a data directory that this node leads.
    pub(super) async fn needed_bytes(&self, dir: usize) -> Needed {
        let shards = (0..SHARDS).zip(self.owners.all.iter().skip(dir * usize::from(SHARDS)));
        let is_led = |shard| self.cluster.as_ref().is_none_or(|cluster| cluster.serves(shard));
        let mut asked = Vec::new();
        for (shard, owner) in shards {
            if is_led(shard) {
                let answer = timeout(ANSWER_MAX, owners::ask(owner, Command::needed_bytes));
                asked.push(async move { Some((shard, answer.await.ok()?.ok()?)) });
            }
        }
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn measure(self: Arc<Self>, dir: usize) {
        let node = self.nodes[dir].clone();
        let usage = spawn_blocking(move || node.disk_usage(0).ok()).await.ok().flatten();
        let mut needed = self.needed_bytes(dir).await;
        if let Some(cluster) = &self.cluster {
            needed.extend(cluster.needed_by_peers().await);
        }
        let measured = usage.map(|usage| (deduct_finished(usage, &needed), Instant::now()));
        let mut begun = self.activity.meters[dir].begun.lock();
        self.activity.meters[dir].last.send_replace(measured);
        *begun = None;
    }

    async fn disk_usage(self: &Arc<Self>, dir: usize) -> Option<(DiskUsage, Duration)> {
        let mut last = self.activity.meters[dir].last.subscribe();
        let is_fresh = last.borrow().as_ref().is_some_and(|(usage, at)| {
            at.elapsed() < KEPT_FOR_AN_ENTRY * u32::try_from(usage.entries).unwrap_or(u32::MAX)
        });
        if !is_fresh && self.owners.check_running().is_ok() {
            let begun = *self.activity.meters[dir].begun.lock().get_or_insert_with(|| {
                tokio::spawn(boxed(Arc::clone(self).measure(dir)));
                Instant::now()
            });
            let _ = timeout_at(begun + WAIT_MAX, last.changed()).await;
        }
        last.borrow().as_ref().map(|(usage, at)| (usage.clone(), at.elapsed()))
    }
}

impl Broker {
    /// The last measurement of each data directory, with its age.
    pub(crate) fn disk_usage(&self) -> Boxed<'_, Vec<Option<(DiskUsage, Duration)>>> {
        boxed(join_all((0..self.inner.nodes.len()).map(|dir| self.inner.disk_usage(dir))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_shard_is_known_not_to_need_waits() {
        let mut usage = DiskUsage::default();
        let logs = [
            "broker/queue/0000000000000009/4_70",
            "broker/parts/0000000000000001/4-2",
            "broker/events/01",
            "broker/side/01",
            "cluster/shard/1-7_90",
            "broker/events/02",
            "broker/events/03",
            "broker/outcomes/01",
            "broker/catalogue",
        ];
        (usage.live, usage.logs) = (900, logs.map(|name| (name.to_owned(), 100)).into());
        let usage = deduct_finished(usage, &[(1, 150), (1, 0), (2, 500), (200, 0)]);
        assert_eq!((usage.live, usage.waiting), (550, 350));
    }

    #[test]
    fn needs_in_plain_bytes_count_as_their_share_of_the_stored_ones() {
        let (mut usage, name) = (DiskUsage::default(), "broker/side/01".to_owned());
        (usage.live, usage.live_plain) = (100, 400);
        (usage.logs, usage.plain_logs) = (vec![(name.clone(), 100)], [(name, 400)].into());
        let usage = deduct_finished(usage, &[(1, 120)]);
        assert_eq!((usage.live, usage.live_plain, usage.waiting), (30, 120, 70));
    }
}
