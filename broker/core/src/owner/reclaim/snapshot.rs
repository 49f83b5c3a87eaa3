//! Snapshots, and freeing the shard's log: up to the last whole snapshot or the oldest unmoved message, whichever comes first.

use super::{Done, Reclaimer, Sink};
use crate::bounds;
use crate::event::Entry;
use crate::owner::shard::{Shard, Then};
use crate::share::{Charge, Use};
use crate::state::{self, Detail};
use crate::task::on_other_thread;
use plimsoll::Offset;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Between two tries of a snapshot that does not fit the reserve.
const RETRY: Duration = Duration::from_millis(250);
/// A snapshot waits at most so long for memory, or for the reserve to grow on a disk with room.
const GROWTH_WAIT: Duration = Duration::from_secs(30);
/// Commands wait at most so long for files to be freed.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The largest snapshot that gets a copy.
const COPIED_MAX: u64 = 1 << 20;

type Parts = Vec<Vec<u8>>;

fn size(parts: &Parts) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

/// Encodes a large state on another thread: only its own shard waits, and Raft's heartbeats go on. `bytes` is its least size.
async fn encode<T: Send + 'static>(
    state: &mut state::Shard,
    bytes: u64,
    work: impl FnOnce(&state::Shard) -> T + Send + 'static,
) -> T {
    if bytes < bounds::large_snapshot_bytes() {
        return work(state);
    }
    let taken = std::mem::take(state);
    let encoded;
    (encoded, *state) = on_other_thread(move || (work(&taken), taken)).await;
    encoded
}

/// The largest snapshot that the reserve holds now, and the largest that it could grow to hold.
fn limits(shard: &Shard<impl Sink>) -> (u64, u64) {
    let (balance, needs) = (shard.funds.balance, &shard.funds.needs);
    let max =
        if planted!("snapshot_ignores_reserve") { u64::MAX } else { balance.snapshot_max(needs) };
    match shard.funds.is_follower_full {
        true => (max, balance.snapshot_max_of_follower(needs)),
        false => (max, max.max(balance.growth_max())),
    }
}

/// The snapshot with the most details that the reserve could hold: the disk may fill while it is written. None if it has to wait.
async fn choose(
    shard: &mut Shard<impl Sink>,
    may_wait: bool,
    memory: &mut Charge,
) -> Option<(Parts, Detail)> {
    shard.state.stores_balances |= !shard.shared.registry.may_have_format_3();
    let estimate = shard.funds.needs.now;
    if may_wait
        && estimate >= bounds::large_snapshot_bytes()
        && estimate > memory.account().room_for_snapshot()
    {
        return None;
    }
    let least = encode(&mut shard.state, estimate, state::Shard::least_snapshot_bytes).await;
    shard.measured(least);
    let texts_max = shard.memory.texts_max(least);
    shard.state.texts_max = Some(texts_max);
    // Bodies must not take this memory meanwhile.
    memory.set(least + (2 * texts_max).min(shard.memory.bytes().entries));
    let mut chosen = None;
    for detail in [Detail::All, Detail::Times] {
        let (_, limit) = limits(shard);
        let parts =
            encode(&mut shard.state, least, move |state| state.snapshot_within(detail, limit))
                .await;
        // Another shard may have begun a snapshot meanwhile.
        shard.funds.balance = shard.shared.account.balance();
        chosen = parts.filter(|parts| size(parts) <= limits(shard).1).map(|parts| (parts, detail));
        if chosen.is_some() {
            break;
        }
    }
    let Some((parts, detail)) = chosen else {
        let smallest = |state: &state::Shard| state.snapshot_within(Detail::Least, u64::MAX);
        let parts = encode(&mut shard.state, least, smallest).await?;
        shard.funds.balance = shard.shared.account.balance();
        let fits = shard.funds.balance.fits_smallest(least, shard.journal.log().room());
        return fits.then_some((parts, Detail::Least));
    };
    let ((max, _), balance, needs) = (limits(shard), shard.funds.balance, &mut shard.funds.needs);
    if !balance.is_disk_full() {
        // Half as much again, since the state may grow while the reserve does.
        needs.details = size(&parts).saturating_sub(needs.later + balance.file_size()) / 2 * 3;
    }
    (size(&parts) <= max || !may_wait).then_some((parts, detail))
}

/// A small snapshot is written twice, so that it survives a damaged record. A cluster has its replicas for that.
fn wants_copy(shard: &Shard<impl Sink>, parts: &Parts) -> bool {
    let is_affordable = size(parts) <= COPIED_MAX && 2 * size(parts) <= limits(shard).0;
    is_affordable && shard.store.lead().is_none() && !shard.funds.is_any_disk_full()
}

/// How far a snapshot is.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    is_due: bool,
    /// The memory of the one that is being written.
    running: Option<Charge>,
    /// Its first entry's offset and one more, when its last one is durable; 0 before.
    done: Arc<AtomicU64>,
    last_bytes: u64,
    /// Where the last whole one of this life begins.
    begin: Offset,
    /// The log is freed up to here, or will be when so many journal entries are durable.
    freed: Offset,
    frees_at: Option<u64>,
    /// Truncations under way.
    freeing: usize,
    /// The smallest size that the last one could have had.
    last_least: u64,
    /// The journal's bytes of events when the last one was written.
    events_before: u64,
    /// Since when one has not fitted the reserve, and when it is tried again.
    waiting: Option<(Duration, Duration)>,
    paused_at: Option<Duration>,
}

impl Snapshot {
    pub(super) fn reset(&mut self) {
        *self = Self { last_bytes: self.last_bytes, ..Self::default() };
    }

    /// The next tick may have something to free.
    pub(super) const fn is_under_way(&self) -> bool {
        self.running.is_some() || self.frees_at.is_some() || self.freeing > 0
    }
}

impl Reclaimer {
    /// Also makes commands wait while their events would take the files of other shards' snapshots.
    pub(super) fn update_claim(&mut self, shard: &mut Shard<impl Sink>) {
        let snapshot = &mut self.snapshot;
        shard.funds.needs.writing = if snapshot.is_under_way() { snapshot.last_bytes } else { 0 };
        shard.update_claim();
        let (funds, now) = (&mut shard.funds, shard.time.elapsed());
        let events = shard.journal.event_bytes().saturating_sub(snapshot.events_before);
        let is_ahead = || funds.is_low || events >= funds.balance.events_max(&funds.needs, 0);
        let must_wait = funds.balance.is_disk_full()
            && funds.balance.unclaimed() == 0
            && shard.journal.waits().is_none()
            && funds.balance.is_any_writing()
            && is_ahead();
        snapshot.paused_at = must_wait.then(|| snapshot.paused_at.unwrap_or(now));
        funds.is_paused = snapshot.paused_at.is_some_and(|since| now < since + PAUSE_MAX);
    }

    pub(super) fn events_freed(&mut self, shard: &mut Shard<impl Sink>) {
        self.snapshot.freeing = self.snapshot.freeing.saturating_sub(1);
        self.update_claim(shard);
    }

    /// Asks for a snapshot when what it lets go is worth it, and frees what is not needed any more.
    pub(super) fn snapshot(&mut self, shard: &mut Shard<impl Sink>) {
        let snapshot = &mut self.snapshot;
        if let Some(begin) = snapshot.done.swap(0, Ordering::Relaxed).checked_sub(1) {
            (snapshot.running, snapshot.begin) = (None, Offset(begin));
        }
        let bases: Vec<_> =
            shard.journal.log().segments().iter().skip(1).map(|file| file.base).collect();
        let oldest = shard.unmoved.oldest().filter(|_| !planted!("free_before_move"));
        let oldest = oldest.unwrap_or(Offset(u64::MAX));
        self.free_entries(shard, &bases, oldest);
        let Snapshot { last_bytes, begin, .. } = self.snapshot;
        if self.snapshot.running.is_some() || shard.state.has_newer() {
            return;
        }
        let (written, since) =
            (shard.journal.written_bytes(), &bases[bases.partition_point(|base| *base <= begin)..]);
        let long =
            written >= shard.shared.snapshot_bytes.max(last_bytes * bounds::snapshot_times());
        let many = since.len() + 1 >= bounds::snapshot_files() && written > last_bytes;
        // The space of moved messages comes back even if nothing else happens.
        let frees = since.first().is_some_and(|base| *base <= oldest);
        let moved =
            shard.unmoved.is_used && frees && written >= last_bytes * bounds::snapshot_times();
        self.snapshot.is_due = match shard.funds.is_any_disk_full() {
            true => frees && self.is_due_on_full_disk(shard),
            false => {
                long || many || moved || shard.funds.is_reduced || shard.memory.wants_snapshot()
            }
        };
        if !self.snapshot.is_due {
            self.snapshot.waiting = None;
        }
    }

    fn is_due_on_full_disk(&self, shard: &Shard<impl Sink>) -> bool {
        let (snapshot, funds, log) = (&self.snapshot, &shard.funds, shard.journal.log());
        let events = match snapshot.begin {
            // Those from before the start count too.
            Offset::ZERO => log.bytes().held.saturating_sub(funds.needs.now),
            _ => shard
                .journal
                .event_bytes()
                .saturating_sub(snapshot.events_before)
                .max(shard.journal.written_bytes()),
        };
        let last = if funds.is_low { snapshot.last_bytes } else { snapshot.last_least };
        let has_shrunk = 2 * funds.needs.now + funds.balance.file_size() < last;
        let is_stuck = funds.used_up.is_some() && events > 0;
        !snapshot.is_under_way()
            && (has_shrunk
                || is_stuck
                || events >= funds.balance.events_max(&funds.needs, log.room()))
    }

    pub(in crate::owner) const fn is_snapshot_due(&self) -> bool {
        self.snapshot.is_due
    }

    pub(in crate::owner) async fn try_snapshot(&mut self, shard: &mut Shard<impl Sink>) {
        self.snapshot.is_due = false;
        let now = shard.time.elapsed();
        let (since, retry_at) = self.snapshot.waiting.unwrap_or((now, now));
        let (balance, may_wait) = (shard.funds.balance, now < since + GROWTH_WAIT);
        let is_growing =
            since < now && may_wait && !balance.is_disk_full() && !balance.covers_claims();
        if now < retry_at || is_growing {
            return;
        }
        let boot_ms = shard.time.boot_ms();
        let window_ms = shard.dedup.long_window_ms().unwrap_or(shard.layout.key_window_ms);
        shard.state.forget_buried(boot_ms.saturating_sub(window_ms), |queue| {
            // The keys of a log that is not open are unknown.
            shard.dedup.has_recent_keys(queue, boot_ms)
                || shard.queues.get(&queue).is_some_and(|runtime| runtime.lacks_a_log())
        });
        shard.drop_needless_erasures();
        let mut memory = shard.memory.account().charge(Use::Snapshots, 0);
        self.snapshot.waiting = match choose(shard, may_wait, &mut memory).await {
            Some((parts, detail)) => {
                // The details are written as soon as there is space again.
                shard.funds.is_reduced = detail < Detail::All && shard.funds.is_any_disk_full()
                    || shard.state.history.is_merged;
                let copy = wants_copy(shard, &parts).then(|| parts.clone());
                let bytes = size(&parts) + copy.as_ref().map_or(0, size);
                memory.set(bytes);
                (self.snapshot.running, self.snapshot.last_bytes) = (Some(memory), bytes);
                self.write_snapshot(shard, parts, copy);
                None
            }
            None => Some((since, shard.time.elapsed() + RETRY)),
        };
        self.update_claim(shard);
    }

    /// `bases` are where the log's files begin, but for the first.
    fn free_entries(&mut self, shard: &mut Shard<impl Sink>, bases: &[Offset], oldest: Offset) {
        let Snapshot { begin, freed, frees_at, .. } = self.snapshot;
        // A crash may have come between a snapshot and its truncation, and a third one may not fit.
        let begin = begin.max(shard.journal.loaded_from);
        let to = bases.iter().rfind(|base| **base <= begin.min(oldest));
        if let Some(&to) = to.filter(|to| **to > freed && frees_at.is_none()) {
            let mut at = 0;
            if shard.unmoved.is_used {
                shard.note_oldest();
                shard.unmoved.is_used = !shard.unmoved.bands.is_empty();
                at = shard.journal.pushed();
            }
            (self.snapshot.freed, self.snapshot.frees_at) = (to, Some(at));
        }
        let durable = shard.journal.durable();
        if self.snapshot.frees_at.take_if(|at| *at <= durable).is_none() {
            return;
        }
        self.snapshot.freeing += 1;
        let (log, to) = (shard.journal.log().clone(), self.snapshot.freed);
        let work = shard.block(move || {
            blocking_step!("snapshot_free", |_| log.truncate_before(log.head()));
            log.truncate_before(to)
        });
        shard.spawn(async move {
            if let Some(Err(error)) = work.await {
                tracing::warn!(%error, "old events cannot be deleted");
            }
            Done::EventsFreed
        });
    }

    fn write_snapshot(&mut self, shard: &mut Shard<impl Sink>, parts: Parts, copy: Option<Parts>) {
        shard.stats.snapshots += 1;
        shard.memory.note_snapshot();
        self.snapshot.last_least = shard.funds.needs.now;
        self.snapshot.events_before = shard.journal.event_bytes();
        let begin = Arc::new(AtomicU64::new(0));
        let entries = Vec::from_iter([parts].into_iter().chain(copy).flat_map(Entry::snapshot));
        let last = entries.len() - 1;
        for (nth, entry) in entries.into_iter().enumerate() {
            let begin = Arc::clone(&begin);
            let done = Arc::clone(&self.snapshot.done);
            let then: Option<Then> = match entry {
                Entry::SnapshotBegin { .. } if nth == 0 => Some(Box::new(move |durable| {
                    if let Ok(offset) = durable {
                        begin.store(offset.0 + 1, Ordering::Relaxed);
                    }
                })),
                // In order: its begin is durable when this is.
                Entry::SnapshotEnd { .. } if nth == last => Some(Box::new(move |durable| {
                    if durable.is_ok() {
                        done.store(begin.load(Ordering::Relaxed), Ordering::Relaxed);
                    }
                })),
                _ => None,
            };
            // A start that has this snapshot must know that it needs more.
            if matches!(entry, Entry::SnapshotEnd { .. }) && shard.unmoved.is_used {
                shard.note_oldest();
            }
            shard.journal.push_snapshot(entry, then);
        }
        shard.journal.reset_written();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_tasks_run_while_a_large_state_is_encoded() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            // The other thread is not free before the task has run.
            let (beat, heard) = std::sync::mpsc::channel();
            crate::task::spawn_blocking(move || heard.recv());
            let heartbeat = tokio::spawn(async move { beat.send(()) });
            let mut state = state::Shard::default();
            state.history.is_merged = true;
            let parts =
                encode(&mut state, bounds::large_snapshot_bytes(), state::Shard::snapshot).await;
            assert!(heartbeat.is_finished() && state.history.is_merged);
            assert_eq!(parts, state.snapshot());
        });
    }
}
