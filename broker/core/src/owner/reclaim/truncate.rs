//! Frees the files of queues' logs.
//!
//! A message's bytes are freed only after the event that finished it is durable, and after the idempotency keys that its
//! segment holds are carried to the dedup log.

use super::dedup_log::carry;
use super::{Done, Reclaimer, Sink};
use crate::api::{Band, QueueId};
use crate::bounds;
use crate::dedup::{CarriedEntry, ENTRY_LEN};
use crate::owner::command::Pin;
use crate::owner::dead::DeadLetters;
use crate::owner::load::Loader;
use crate::owner::shard::{Lane, Pass, Shard};
use crate::reserve::Class;
use crate::state::Queue;
use plimsoll::types::SizeClass;
use plimsoll::{Level, Offset};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The keys that are carried in one turn take one of so many parts of the memory limit. All at once would take a twelfth.
const CARRY_PARTS: u64 = 128;
/// In a cluster, finished messages are truncated before the copies write them to the queue's log, if that saves so many bytes. Each copy
/// then has to begin a new log, which takes several syncs.
const WORTH_SKIPPING: u64 = 256 << 10;
/// How often these are looked for.
const EMPTIED_EVERY: Duration = Duration::from_secs(1);
/// The pause between two looks at all queues while space runs short, for each queue.
const SWEEP_PAUSE: Duration = Duration::from_millis(5);

/// A log whose messages are all finished, and whose last file is a large one.
#[derive(Clone, Copy, Debug)]
struct Emptied {
    /// Where it ends.
    end: Offset,
    since: Duration,
    /// What finished them is durable with so many journal entries.
    at: u64,
    /// Its file was given up: the engine swaps it when it has been quiet for long enough.
    done: bool,
}

/// How far the freeing of one log is.
#[derive(Debug, Default)]
struct Progress {
    /// Before this all may be freed, once so many journal entries are durable.
    floor: Option<(Offset, u64)>,
    is_running: bool,
    /// When dedup entries may be carried out of its way again, after that has failed.
    carry_at: Duration,
}

impl Progress {
    fn must_wait(&self, now: Duration) -> bool {
        self.is_running || now < self.carry_at
    }
}

/// From where on the readers of a log need it.
struct Floors {
    needed: Offset,
    /// The same with what a backup has yet to read, and that backup's pin.
    pinned: Offset,
    pin: Option<Arc<Pin>>,
}

impl Floors {
    fn of(shard: &Shard<impl Sink>, queue: QueueId, state: &Queue, band: Band) -> Self {
        let needed = state.floor(band).min(state.suspect_from(band).unwrap_or(Offset(u64::MAX)));
        let pin = shard.shared.registry.pin(queue);
        Self { needed, pinned: pin.as_ref().map_or(needed, |pin| needed.min(pin.floor(band))), pin }
    }

    fn add(&mut self, other: Self) {
        self.needed = self.needed.min(other.needed);
        if other.pinned < self.pinned {
            (self.pinned, self.pin) = (other.pinned, other.pin);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Truncation {
    logs: BTreeMap<(QueueId, Band), Progress>,
    /// See [`Emptied`].
    emptied: BTreeMap<(QueueId, Band), Emptied>,
    /// When these are looked at.
    emptied_at: Duration,
    sweep_at: Duration,
    pass: Pass,
    was_short: bool,
    running: usize,
}

impl Truncation {
    pub(super) fn reset(&mut self) {
        *self = Self { emptied_at: self.emptied_at, ..Self::default() };
    }

    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.logs.extract_if(Band::of_queue(queue), |_, _| true).for_each(drop);
    }

    /// While space runs short the engine seals large files, which can then be freed though nothing has happened in their queues.
    /// Gives the next queues to look at.
    pub(super) fn sweep(&mut self, shard: &Shard<impl Sink>, now: Duration) -> Vec<QueueId> {
        self.pass.next(|| {
            if now < self.sweep_at || planted!("sealed_files_not_freed") {
                return VecDeque::new();
            }
            let queues = u32::try_from(shard.queues.len()).unwrap_or(u32::MAX);
            self.sweep_at = now + EMPTIED_EVERY.max(SWEEP_PAUSE * queues);
            let is_short = shard.shared.account.is_short() || shard.shared.account.is_peer_short();
            match std::mem::replace(&mut self.was_short, is_short) || is_short {
                true => shard.queues.keys().copied().collect(),
                false => VecDeque::new(),
            }
        })
    }

    pub(super) fn is_sweeping(&self) -> bool {
        !self.pass.is_over()
    }

    /// Leaves a log alone until then.
    pub(super) fn pause(&mut self, queue: QueueId, band: Band, until: Duration) {
        self.logs.entry((queue, band)).and_modify(|of| of.carry_at = until);
    }
}

pub(super) fn worth_skipping(shard: &Shard<impl Sink>) -> u64 {
    // Tests make snapshots frequent, and so reach this with few messages too.
    WORTH_SKIPPING.min(shard.shared.snapshot_bytes / 16)
}

pub(super) fn quiet(shard: &Shard<impl Sink>) -> Duration {
    let is_pressed =
        shard.shared.node.pressure().level > Level::Ok || shard.shared.account.is_peer_short();
    if is_pressed {
        Duration::from_millis(bounds::quiet_pressed_ms())
    } else {
        Duration::from_millis(bounds::quiet_ms())
    }
}

impl Reclaimer {
    /// Frees the segments whose messages are all finished, when that is durable.
    pub(super) fn free(
        &mut self,
        shard: &mut Shard<impl Sink>,
        loader: &mut Loader,
        dead_letters: &DeadLetters,
        queues: Vec<QueueId>,
    ) {
        let (pushed, durable) = (shard.journal.pushed(), shard.journal.durable());
        let now = shard.time.elapsed();
        let mut again = BTreeSet::new();
        let worth_skipping = worth_skipping(shard);
        let is_peer_short = shard.shared.account.is_peer_short();
        for queue in queues {
            shard.dirty.remove(&queue);
            super::balance::check(shard, queue);
            let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue))
            else {
                continue;
            };
            // A subscription's messages are in the files of its topic.
            again.extend(runtime.topic);
            let mut due = Vec::new();
            for (&band, lane) in runtime.lanes.iter().filter(|_| !runtime.is_subscription()) {
                let kept = runtime.expected_from(band).min(dead_letters.keep_from(queue, band));
                let kept = kept.min(shard.state.marked_from(queue, band));
                let mut floors = Floors::of(shard, queue, state, band);
                let subscriptions =
                    shard.subscriptions(queue).filter(|_| !planted!("frees_for_subscriptions"));
                for (subscription, own) in subscriptions {
                    floors.add(Floors::of(shard, subscription.meta.id, own, band));
                    if own.floor(band) < state.cursor(band) {
                        self.side.note_stuck(subscription.meta.id, band);
                    }
                }
                let (needed, floor, pin) =
                    (floors.needed.min(kept), floors.pinned.min(kept), floors.pin);
                let progress = self.truncation.logs.entry((queue, band)).or_default();
                if progress.must_wait(now) {
                    again.insert(queue);
                    continue;
                }
                let Some(log) = lane.own() else { continue };
                let (segments, end) = (log.segments(), log.durable());
                if let Some(pin) = pin.filter(|_| floor < needed) {
                    again.insert(queue);
                    if segments.iter().any(|view| floor < view.base && view.base <= needed) {
                        pin.note_kept_space();
                    }
                }
                let large = segments.last().is_some_and(|view| view.class > SizeClass::Tiny);
                if floor >= end && (large || is_peer_short && log.head() < end) {
                    let new = Emptied { end, since: now, at: pushed, done: false };
                    let emptied = self.truncation.emptied.entry((queue, band)).or_insert(new);
                    if emptied.end != end {
                        *emptied = new;
                    }
                } else {
                    self.truncation.emptied.remove(&(queue, band));
                }
                // Only whole segments go: nothing to do while the floor is in the first one.
                let bases = segments.iter().map(|view| view.base);
                let skips = log.saves_write_by_truncating(floor, worth_skipping);
                let floor = if planted!("skips_unfinished") && skips { end } else { floor };
                let head =
                    skips.then_some(floor).or(bases.take_while(|base| *base <= floor).last());
                let Some(head) = head.filter(|head| *head > log.head()) else {
                    progress.floor = None;
                    if floor < state.taken_to(band) {
                        self.side.note_stuck(queue, band);
                    }
                    continue;
                };
                again.insert(queue);
                match progress.floor {
                    Some((to, at)) if durable >= at => due.push((band, to.min(floor))),
                    Some(_) => {}
                    None => progress.floor = Some((head, pushed)),
                }
            }
            for (band, to) in due {
                if self.truncation.running < bounds::truncations() {
                    self.truncate(shard, loader, queue, band, to);
                }
            }
        }
        shard.dirty.extend(again);
    }

    /// Gives up the last files of logs that are empty and quiet. The engine puts a tiny one in the place of each, which keeps the next
    /// offset. Without that every priority of every queue would keep a large file, and a disk could be full of empty queues.
    pub(super) fn free_emptied(
        &mut self,
        shard: &mut Shard<impl Sink>,
        loader: &mut Loader,
        now: Duration,
    ) {
        if self.truncation.emptied.is_empty() || now < self.truncation.emptied_at {
            return;
        }
        self.truncation.emptied_at = now + EMPTIED_EVERY;
        let quiet = quiet(shard);
        let durable = shard.journal.durable();
        let is_due =
            |of: &Emptied| !of.done && now.saturating_sub(of.since) >= quiet && durable >= of.at;
        let due = self.truncation.emptied.iter().filter(|(_, of)| is_due(of));
        let due: Vec<_> = due.map(|(log, of)| (*log, of.end)).collect();
        for ((queue, band), end) in due {
            if self.truncation.running >= bounds::truncations() {
                self.truncation.emptied_at = now;
                return;
            }
            let lane = shard.queues.get(&queue).and_then(|runtime| runtime.lanes.get(&band));
            let stays = lane.and_then(Lane::own).is_some_and(|log| log.durable() == end);
            if !stays {
                self.truncation.emptied.remove(&(queue, band));
            } else if self.truncation.logs.get(&(queue, band)).is_none_or(|of| !of.must_wait(now))
                && self.truncate(shard, loader, queue, band, end)
                && let Some(emptied) = self.truncation.emptied.get_mut(&(queue, band))
            {
                emptied.done = true;
            }
        }
    }

    /// `false` if idempotency keys must be carried out of the way first.
    fn truncate(
        &mut self,
        shard: &mut Shard<impl Sink>,
        loader: &mut Loader,
        queue: QueueId,
        band: Band,
        to: Offset,
    ) -> bool {
        let Some(lane) = shard.lane(queue, band) else { return true };
        let Some(log) = lane.own().cloned() else { return true };
        let progress = self.truncation.logs.entry((queue, band)).or_default();
        let (goal, now_ms) = (to, shard.time.boot_ms());
        let keys = |before| shard.dedup.uncarried(queue, band, before, now_ms);
        let fits = |before| {
            let bytes = (keys(before).count() * ENTRY_LEN) as u64;
            shard.funds.balance.allows(Class::Copy, bytes, shard.dedup_log.room())
        };
        let mut to = goal;
        if !fits(goal) {
            // One file at a time: each makes room for the keys of the next.
            to = log.segments().get(1).map_or(goal, |second| second.base.min(goal));
            if !fits(to) {
                progress.carry_at = shard.time.elapsed() + EMPTIED_EVERY;
                return false;
            }
        }
        let most = shard.memory.account().part(CARRY_PARTS) / size_of::<CarriedEntry>();
        let entries = Vec::from_iter(keys(to).take(most));
        progress.is_running = true;
        self.truncation.running += 1;
        if !entries.is_empty() {
            // Its floor stays. A later one would have new keys in its way each time.
            carry(shard, queue, band, entries);
            return false;
        }
        progress.floor = None;
        let notes = loader.begin_truncation(shard, queue, band, to);
        let work = shard.block(move || {
            notes.note_freed(&log, to);
            log.truncate_before(to)
        });
        shard.spawn(async move {
            if let Some(Err(error)) = work.await {
                tracing::warn!(%queue, %error, "finished messages cannot be deleted from the disk");
            }
            Done::Truncated(queue, band)
        });
        to == goal
    }

    pub(super) fn truncated(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, band: Band) {
        self.truncation.running -= 1;
        self.truncation.logs.entry((queue, band)).and_modify(|of| of.is_running = false);
        shard.dirty.insert(queue);
    }
}
