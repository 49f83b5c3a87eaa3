//! What the next round of moving takes.

use super::RETRY;
use super::copy::{Item, Round, Task};
use crate::bounds;
use crate::event::Place;
use crate::logs::Log;
use crate::owner::reclaim::{Reclaimer, Sink};
use crate::owner::shard::{LaneId, STOP_MAX, Shard, Source};
use crate::young::Slot;
use plimsoll::{Level, Offset, SegmentView};
use std::sync::Arc;
use std::time::Duration;

/// The most bytes that are tried of a band whose last move failed.
const PROBE_BYTES: u64 = 16 << 10;
/// On a full disk so many bytes may be written again for each byte of events. So the events take a small part of the log, and nothing is
/// written while nothing happens.
const REWRITE_TIMES: u64 = 32;

/// Whether entries that cannot be moved are worth writing again, so that the first of `files` can go. They take `first` bytes in that
/// file and `all` bytes in all. On a full disk they may take `allowance` of the reserved files for acks.
fn is_worth_rewriting(files: &[SegmentView], first: u64, all: u64, allowance: Option<u64>) -> bool {
    let [sealed @ .., _] = files else { return false };
    let Some(file) = sealed.first() else { return false };
    let halves = || all * 2 <= sealed.iter().map(|file| file.capacity).sum();
    first * 16 <= file.capacity || allowance.map_or_else(halves, |most| first <= most)
}

impl Reclaimer {
    /// `files` are those that unmoved messages keep. If the directory has `too_many` such files, the oldest is to go.
    pub(super) fn plan_round(
        &mut self,
        shard: &mut Shard<impl Sink>,
        files: &[SegmentView],
        too_many: bool,
        now: Duration,
    ) -> Option<Round> {
        if shard.stopping.is_some_and(|until| {
            now + STOP_MAX > until + Duration::from_millis(bounds::stop_moving_ms())
        }) {
            return None;
        }
        let is_pressed = shard.unmoved.level > Level::Ok;
        let before = files.get(1).map(|file| file.base).filter(|_| too_many || is_pressed);
        let (all, wall) = (super::must_move_all(shard), shard.time.wall_ms());
        if !all && before.is_none() && shard.unmoved.quiet.contains(&wall) {
            return None;
        }
        let mut tasks = due(shard, all, before, now);
        shard.unmoved.quiet = if tasks.is_empty() { wall..quiet_until(shard, wall) } else { 0..0 };
        let is_stuck = |task: &Task| shard.unmoved.bands[&task.id].retry_at.is_some();
        if let Some(before) = before
            && tasks.iter().all(is_stuck)
            && now >= self.mover.rewrite_at
            && shard.stopping.is_none()
            && !shard.state.has_newer()
            && let Ok(turn) = Arc::clone(&shard.shared.rewriter).try_acquire_owned()
        {
            self.mover.rewrite_at = now + RETRY;
            if let Some((rewrite, bytes)) = self.to_rewrite(shard, files, before) {
                (tasks, shard.unmoved.rewriting) = (rewrite, Some(turn));
                if !self.mover.is_unpaid(before) {
                    self.mover.events_spent += bytes / REWRITE_TIMES;
                }
            }
        }
        let at = shard.time.stamp();
        // A stub has no idempotency key.
        let keys = tasks.iter().filter_map(|task| {
            let last = task.items.iter().rfind(|item| item.is_finished)?;
            Some(shard.dedup.carry(task.id.0, task.id.1, last.offset.plus(1), at.boot_ms))
        });
        let keys = keys.flatten().collect();
        let (events, dedup) = (shard.journal.log().clone(), shard.dedup_log.clone());
        (!tasks.is_empty()).then_some(Round { shard: events, dedup, at, keys, tasks })
    }

    /// The entries `before` an offset and their bytes, if they are worth writing again. One queue that takes nothing must not keep the
    /// log of all.
    fn to_rewrite(
        &self,
        shard: &Shard<impl Sink>,
        files: &[SegmentView],
        before: Offset,
    ) -> Option<(Vec<Task>, u64)> {
        let (mut tasks, mut first, mut all) = (Vec::new(), 0, 0);
        for (id, band) in &shard.unmoved.bands {
            let mut items = Vec::new();
            for item in items_of(shard, *id, band.unmoved.lock().confirmed()) {
                let bytes = if item.is_finished { 0 } else { u64::from(item.slot.bytes) };
                all += bytes;
                if item.slot.at < before {
                    first += bytes;
                    items.push(item);
                }
            }
            if !items.is_empty() {
                tasks.push(Task { id: *id, to: None, items });
            }
        }
        let allowance =
            (shard.unmoved.level == Level::Reserve).then(|| self.allowance(shard, before));
        is_worth_rewriting(files, first, all, allowance).then_some((tasks, first))
    }

    /// How many bytes may be written again on a full disk. Without that, events would pile up behind the unmoved messages until no ack
    /// finds a file.
    fn allowance(&self, shard: &Shard<impl Sink>, before: Offset) -> u64 {
        let earned = shard.journal.event_bytes().saturating_sub(self.mover.events_spent);
        let paid = if self.mover.is_unpaid(before) { u64::MAX } else { earned * REWRITE_TIMES };
        paid.min(shard.shared.account.balance().rewrite_max(shard.journal.log().room()))
    }
}

fn own_log(shard: &Shard<impl Sink>, (queue, band): LaneId) -> Option<&Log> {
    shard.queues.get(&queue)?.lanes.get(&band)?.own()
}

/// Until when nothing becomes due by itself.
fn quiet_until(shard: &Shard<impl Sink>, wall: u64) -> u64 {
    let due_at = |band: &Source| match band.unmoved.lock().confirmed().next() {
        _ if band.is_wanted || band.retry_at.is_some() => 0,
        first => first.map_or(wall, |(_, slot)| slot.millis) + bounds::unmoved_ms(),
    };
    shard.unmoved.bands.values().map(due_at).fold(wall + bounds::unmoved_ms(), u64::min)
}

/// What is to be moved: `all`, or what a publish waits for, what is old, and the entries `before` an offset.
fn due(shard: &Shard<impl Sink>, all: bool, before: Option<Offset>, now: Duration) -> Vec<Task> {
    let (mut tasks, mut left, wall) = (
        Vec::new(),
        bounds::move_bytes().min(shard.memory.account().limit() / 128),
        shard.time.wall_ms(),
    );
    let bands = |wanted| shard.unmoved.bands.iter().filter(move |(_, of)| of.is_wanted == wanted);
    for (id, Source { unmoved, is_wanted, retry_at }) in bands(true).chain(bands(false)) {
        if left == 0 || tasks.len() == bounds::move_bands() {
            break;
        }
        if !is_wanted && retry_at.is_some_and(|at| now < at) {
            continue;
        }
        let mut unmoved = unmoved.lock();
        let Some((_, first)) = unmoved.confirmed().next() else { continue };
        let end = if all
            || *is_wanted
            || retry_at.is_some()
            || wall.abs_diff(first.millis) >= bounds::unmoved_ms()
        {
            unmoved.confirmed_end()
        } else if unmoved.oldest() < before {
            let last = unmoved.confirmed().rfind(|(_, slot)| Some(slot.at) < before);
            last.map_or(Offset(0), |(offset, _)| offset.plus(1))
        } else {
            continue;
        };
        let Some(to) = own_log(shard, *id).cloned() else { continue };
        let (mut bytes, most) = (0, if retry_at.is_some() { PROBE_BYTES } else { left });
        let items = items_of(shard, *id, unmoved.confirmed()).take_while(|item| {
            let fits = item.offset < end && bytes < most;
            bytes += if fits { item.bytes() } else { 0 };
            fits
        });
        let items: Vec<_> = items.collect();
        left = left.saturating_sub(bytes);
        if !items.is_empty() {
            tasks.push(Task { id: *id, to: Some(to), items });
        }
    }
    tasks
}

fn items_of(
    shard: &Shard<impl Sink>,
    (queue, band): LaneId,
    slots: impl Iterator<Item = (Offset, Slot)>,
) -> impl Iterator<Item = Item> {
    let runtime = shard.queues.get(&queue).filter(|runtime| runtime.newer.is_none());
    // Dead letters may have to be looked for, even if they were consumed.
    let whole_from = runtime.map_or(Offset(0), |runtime| runtime.expected_from(band));
    let whole_from = whole_from.min(shard.state.marked_from(queue, band));
    let state = shard.state.queue(queue);
    let suspect_from = state.and_then(|state| state.suspect_from(band));
    let whole_from = suspect_from.map_or(whole_from, |from| whole_from.min(from));
    let pin = runtime.and_then(|runtime| runtime.pin.upgrade());
    // A message in a page has no entry, as if it were finished.
    let may_be_stubs = state.map_or(Offset(0), |state| state.pages().end_in(band))..whole_from;
    slots.map(move |(offset, slot)| {
        let is_finished = may_be_stubs.contains(&offset)
            && state.is_some_and(|of| of.is_finished(Place { band, offset }));
        let pin = pin.as_deref().filter(|pin| is_finished && offset >= pin.floor(band));
        let is_finished = pin.inspect(|pin| pin.note_kept_space()).is_none() && is_finished;
        Item { offset, slot, is_finished }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewriting_frees_more_than_it_takes_and_takes_little_of_a_full_disk() {
        let file = SegmentView {
            base: Offset(0),
            class: plimsoll::types::SizeClass::Small,
            capacity: 1_600,
        };
        assert!(!is_worth_rewriting(&[file], 0, 0, None), "the last file stays");
        assert!(is_worth_rewriting(&[file; 2], 100, 5_000, Some(0)));
        assert!(!is_worth_rewriting(&[file; 2], 1_500, 1_500, None));
        assert!(is_worth_rewriting(&[file; 3], 1_500, 1_500, None));
        assert!(!is_worth_rewriting(&[file; 3], 1_500, 1_500, Some(1_499)));
        assert!(is_worth_rewriting(&[file; 2], 1_500, 1_500, Some(1_500)));
    }
}
