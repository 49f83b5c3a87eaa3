//! The broker's retention: ready and dead messages go when nothing has happened to them for that long.
//!
//! A *round* visits each queue of the shard. It reads one queue at a time, and waits for its own events, so requests go first.

use super::{Deliveries, Done, FollowUp, Sink};
use crate::api::{QueueId, Seq};
use crate::bounds;
use crate::event::{Place, Stamp};
use crate::owner::shard::{
    Excerpts, Mode, ReadDone, Shard, Sources, Wanted, read_excerpts, read_places, wanted,
};
use crate::state::balance::Cause;
use crate::state::pages::Summary;
use plimsoll::Offset;
use std::collections::VecDeque;
use std::time::Duration;

/// Between two steps of a round that waits.
const PAUSE: Duration = Duration::from_millis(25);
/// A smaller jump of the wall clock is taken for drift.
const DRIFT_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Round {
    /// Each with whether it has had a visit in this round.
    queues: VecDeque<(QueueId, bool)>,
    /// When the next one begins, in boot time.
    next_ms: u64,
    /// Fixed at its beginning, so that it ends although messages keep growing old.
    cutoff_ms: u64,
    is_reading: bool,
    /// It goes on when so many events are durable.
    events: u64,
    /// Entries have times that no snapshot has.
    has_news: bool,
}

/// The wall clock, without its jumps forward until a whole retention has passed. Otherwise a wrong clock would empty all queues.
#[derive(Debug, Default)]
pub(crate) struct SteadyClock {
    last: Option<Stamp>,
    jumped_ms: u64,
    /// The boot time of the last jump.
    since_ms: u64,
}

impl SteadyClock {
    /// What has not changed after this Unix time goes.
    pub(crate) fn cutoff_ms(&mut self, now: Stamp, retention_ms: u64) -> u64 {
        let last = self.last.replace(now).unwrap_or(now);
        let expected = last.wall_ms.saturating_add(now.boot_ms.saturating_sub(last.boot_ms));
        let jump = now.wall_ms.saturating_sub(expected);
        if jump > DRIFT_MS {
            (self.jumped_ms, self.since_ms) = (self.jumped_ms.saturating_add(jump), now.boot_ms);
        } else if now.boot_ms.saturating_sub(self.since_ms) >= retention_ms {
            self.jumped_ms = 0;
        }
        now.wall_ms.saturating_sub(self.jumped_ms).saturating_sub(retention_ms)
    }
}

/// Messages that were never delivered, and are too old.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    over: Vec<(Seq, Place, u32)>,
    excerpts: Excerpts,
}

impl Deliveries {
    /// Begins a round, or goes on with it.
    pub(crate) fn apply_retention(&mut self, shard: &mut Shard<impl Sink>) {
        let Some(&retention_ms) = shard.shared.registry.retention_ms.get() else { return };
        let (now, round) = (shard.time.stamp(), &mut self.round);
        let cutoff_ms = self.clock.cutoff_ms(now, retention_ms);
        if round.queues.is_empty() && !round.is_reading && now.boot_ms >= round.next_ms {
            round.next_ms = now.boot_ms + (retention_ms / 100).clamp(1_000, 3_600_000);
            round.queues.extend(shard.state.queues().map(|(queue, _)| (queue, false)));
            round.cutoff_ms = cutoff_ms;
        }
        let cutoff_ms = cutoff_ms.min(round.cutoff_ms);
        for _ in 0..bounds::retention_at_once() {
            let round = &mut self.round;
            if round.is_reading || shard.journal.durable() < round.events || !shard.takes_commands()
            {
                break;
            }
            let Some((queue, is_visited)) = round.queues.pop_front() else {
                // That asks for a snapshot, as soon as the disk has room.
                shard.funds.is_reduced |= std::mem::take(&mut round.has_news);
                return;
            };
            let runtime = shard.queues.get(&queue);
            // A topic applies the retention together with its own.
            if runtime.is_none_or(|runtime| !runtime.is_readable() || runtime.is_topic()) {
                continue;
            }
            if !is_visited {
                self.remove_old_entries(shard, queue, cutoff_ms);
            }
            self.round.is_reading = read_oldest(shard, queue, cutoff_ms).is_some();
        }
        shard.next_tick = shard.next_tick.min(shard.time.elapsed() + PAUSE);
    }

    fn remove_old_entries(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, cutoff_ms: u64) {
        let wall_ms = shard.time.wall_ms();
        let in_pages =
            shard.delete_pages(queue, Cause::Expired, |page| *page.died_ms.end() <= cutoff_ms);
        let Some(mut state) = shard.state.queue_mut(queue) else { return };
        self.round.has_news |= state.see_ready(wall_ms);
        let dead =
            Vec::from_iter(state.dead(None).filter(|of| of.died_ms <= cutoff_ms).map(|of| of.seq));
        let (events, dead) =
            state.plan_purge_dead_among(queue, Some(&dead), Cause::Expired, wall_ms);
        let ready = state.unchanged_since(cutoff_ms);
        let partly = state.pages().closed().filter(|page| *page.died_ms.start() <= cutoff_ms);
        let partly = Vec::from_iter(partly.map(Summary::at).take(bounds::open_pages()));
        drop(state);
        for event in events {
            shard.event(event, None);
        }
        // The next round finds their entries.
        let next_ms = self.round.next_ms.saturating_sub(shard.time.boot_ms());
        for at in partly {
            shard.want_page((queue, at), Duration::from_millis(2 * next_ms + 1_000));
        }
        self.remove_old(shard, queue, &ready, dead + in_pages);
    }

    /// Removes ready messages, and reports them together with the `dead` ones that have gone.
    fn remove_old(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        ready: &[(Seq, Place, u32)],
        dead: u64,
    ) {
        let runtime = shard.queues.get(&queue).filter(|_| dead > 0 || !ready.is_empty());
        let Some(runtime) = runtime else { return };
        tracing::info!(queue = %runtime.meta.name, ready = ready.len(), dead, "messages have expired: they are older than broker.retention");
        for some in ready.chunks(bounds::retention_at_once()) {
            shard.because("unchanged for longer than broker.retention", |shard| {
                self.remove_expired(shard, queue, some.to_vec());
            });
        }
        shard.touch(queue);
        self.round.events = shard.journal.pushed();
    }

    pub(super) fn outdated(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        Outdated { mut over, excerpts }: Outdated,
    ) -> FollowUp {
        self.round.is_reading = false;
        let Some(state) = shard.state.queue(queue).filter(|_| shard.mode == Mode::Running) else {
            return FollowUp::Nothing;
        };
        // A message may have been delivered and given back during the read.
        over.retain(|(_, place, _)| state.is_as_published(*place));
        shard.fit_expired(queue, &mut over);
        if over.is_empty() {
            self.apply_retention(shard);
            return FollowUp::Nothing;
        }
        shard.add_excerpts(excerpts);
        self.remove_old(shard, queue, &over, 0);
        self.round.queues.push_back((queue, true));
        FollowUp::Dispatch(queue)
    }
}

/// Begins to read the oldest messages that were never delivered. None if there are none.
fn read_oldest(shard: &mut Shard<impl Sink>, queue: QueueId, cutoff_ms: u64) -> Option<()> {
    let state = shard.state.queue(queue)?;
    let lists =
        state.bands().flat_map(|(band, _)| state.longest_ready(band, bounds::retention_at_once()));
    // Their numbers are in their records.
    let lists = Vec::from_iter(
        lists.map(|of| Vec::from_iter(of.iter().map(|at| wanted(state, Seq(0), *at)))),
    );
    lists.first()?;
    let (sources, keeps_outcomes) = (shard.sources(queue)?, shard.keeps_outcomes(queue));
    let now_ms = shard.time.wall_ms();
    let work = shard.block(move || {
        let over =
            Vec::from_iter(lists.iter().flat_map(|of| too_old(&sources, of, cutoff_ms, now_ms)));
        let kept = over.iter().filter(|_| keeps_outcomes);
        let kept = Vec::from_iter(kept.map(|(seq, place, _)| Wanted::new(*seq, *place, None)));
        Outdated { excerpts: read_excerpts(&sources, &kept), over }
    });
    shard.spawn(async move { Done::Outdated(queue, work.await.unwrap_or_default()) });
    Some(())
}

/// Reads messages up to the first that stays. Blocks.
fn too_old(
    sources: &Sources,
    list: &[Wanted],
    cutoff_ms: u64,
    now_ms: u64,
) -> Vec<(Seq, Place, u32)> {
    let (mut over, mut row, mut bytes) = (Vec::new(), (Offset::ZERO..Offset::ZERO, 0), 0);
    for some in list.chunks(16) {
        let ReadDone { found, lost, error, .. } = read_places(sources, some.to_vec());
        // A removal would take those in front of it along, whose age is unknown.
        if error.is_some() || found.len() + lost.len() < some.len() || bytes >= bounds::look_bytes()
        {
            break;
        }
        for of in found {
            bytes += of.bytes();
            let mut published_ms = of.message.published_ms;
            // Its clock was ahead. It is at least as old as any message behind it.
            if published_ms > now_ms {
                if !row.0.contains(&of.place.offset) {
                    let Some((end, ms)) = next_dated(sources, of.place, now_ms) else {
                        return over;
                    };
                    row = (of.place.offset..end, ms);
                }
                published_ms = row.1;
            }
            if published_ms.saturating_add(of.message.content.delay_ms) > cutoff_ms {
                return over;
            }
            over.push((of.message.seq, of.place, of.item().bytes));
        }
    }
    over
}

/// The message behind a row with dates in the future, and its date. The steps double, and then halve. Blocks.
fn next_dated(sources: &Sources, from: Place, now_ms: u64) -> Option<(Offset, u64)> {
    let log = sources.log(from.band)?;
    let dated = |at: u64| {
        let mut reader = log.read_past_gap(Offset(at).max(log.head())).ok()?;
        Some((at, reader.next_with(|_, ms, _| ms).ok()?.filter(|ms| *ms <= now_ms)?))
    };
    let (mut ahead, last) = (from.offset.0, log.durable().0.checked_sub(1)?);
    let mut found = None;
    while found.map_or(ahead < last, |(end, _)| ahead + 1 < end) {
        let further = (2 * ahead - from.offset.0 + 1).min(last);
        let at = found.map_or(further, |(end, _)| ahead.midpoint(end));
        match dated(at) {
            None => ahead = at,
            some => found = some,
        }
    }
    found.map(|(end, ms)| (Offset(end), ms))
}
