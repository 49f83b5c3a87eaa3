//! Deletes a topic's oldest messages: for its retention, for lack of space, or on request. Never one that a subscription holds.

use super::{Purpose, Sink, search};
use crate::api::{Fault, Purged, QueueId, WhenDiskLow};
use crate::audit::{Action, counted};
use crate::owner::command::ReplyTo;
use crate::owner::deliver::{Deliveries, SteadyClock};
use crate::owner::shard::{Retained, Shard, last_where};
use crate::share::Disks;
use crate::state::position::{Boundary, Move, TOPIC_BAND};
use plimsoll::error::ReadError;

/// A topic shrinks by one of so many parts at a time, because the disk's level follows only later.
const SHRINK_PARTS: u64 = 8;

/// Which messages may go.
#[derive(Clone, Copy, Debug)]
struct Retention {
    /// Those that were published before this Unix time.
    before_ms: u64,
    /// Those within so many of all bytes that were ever published.
    bytes: u64,
}

impl Retention {
    /// Damage can only make the point an earlier one, which is safe. Blocks.
    fn point(self, Retained { log, first, end }: &Retained) -> Result<Boundary, ReadError> {
        let Some(log) = log else { return Ok(*first) };
        let young = log.own.offset_for_time(self.before_ms)?;
        let end = if self.bytes > first.bytes { *end } else { young.min(*end) };
        let may_go = |found: &Boundary| found.offset <= young || found.bytes <= self.bytes;
        Ok(last_where(log, first.offset..end, may_go, &mut None)?.unwrap_or(*first))
    }
}

#[derive(Debug, Default)]
pub(super) struct Trimming {
    clock: SteadyClock,
    is_searching: bool,
}

impl Trimming {
    /// Searches the retention point, if that may have passed the oldest message.
    pub(super) fn look(&mut self, shard: &mut Shard<impl Sink>, topic: QueueId) -> Option<()> {
        let runtime =
            shard.queues.get(&topic).filter(|topic| topic.is_readable() && !self.is_searching)?;
        let (settings, now) = (runtime.meta.settings.topic?, shard.time.stamp());
        let band = *shard.state.queue(topic)?.band(TOPIC_BAND)?;
        let limit = |setting: u64| Some(setting).filter(|limit| *limit > 0);
        let age = limit(settings.retention_ms)
            .into_iter()
            .chain(shard.shared.registry.retention_ms.get().copied())
            .min();
        let shrinks =
            settings.when_disk_low == WhenDiskLow::Shrink && shard.crowds_disk(topic).is_some();
        let shrunk = shrinks.then(|| band.fresh_bytes() - band.fresh_bytes() / SHRINK_PARTS);
        let size = limit(settings.retention_bytes).into_iter().chain(shrunk).min();
        let retention = Retention {
            before_ms: age.map_or(0, |age| self.clock.cutoff_ms(now, age)),
            bytes: size.map_or(0, |size| band.total().saturating_sub(size)),
        };
        let oldest = runtime.oldest.filter(|oldest| oldest.offset > band.cursor());
        let is_due = oldest.map(|oldest| {
            oldest.last_ms < retention.before_ms || (1..=retention.bytes).contains(&oldest.bytes)
        });
        let needed_from = shard.needed_from(topic);
        let is_held_back = is_due == Some(true) && needed_from <= band.cursor();
        shard.queues.get_mut(&topic)?.is_held_back = is_held_back;
        // A date in the future says nothing of its age.
        let is_dated = oldest.is_some_and(|oldest| oldest.last_ms <= now.wall_ms);
        if planted!("full_disk_stops_retention") && shard.shared.account.job_room().is_hard {
            return None;
        }
        if band.fresh() > 0 && !is_held_back && (is_due == Some(true) || !is_dated) {
            self.is_searching = true;
            search(shard, topic, Purpose::Trim(shrinks), move |all| {
                retention.point(&Retained { end: all.end.min(needed_from), ..all })
            });
        }
        Some(())
    }

    pub(super) fn found(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        topic: QueueId,
        shrinks: bool,
        found: Result<(Boundary, Option<Boundary>), Fault>,
    ) {
        self.is_searching = false;
        // The next round tries again. Readers report a log that cannot be read.
        let Ok((to, next)) = found else { return };
        let deleted = cut(shard, deliveries, topic, Move::Expire, to);
        let oldest = next.filter(|_| deleted.is_some());
        if let Some(runtime) = shard.queues.get_mut(&topic)
            && std::mem::replace(&mut runtime.oldest, oldest) != oldest
        {
            shard.touch(topic);
        }
        if let Some(count @ 1..) = deleted.filter(|_| shrinks) {
            let detail =
                format!("{} deleted, because disk space is low", counted(count, "message"));
            shard.audited(topic)(Action::Shrink, &detail);
        }
    }
}

/// Deletes the messages before a boundary, and says how many. None if a subscription has begun to need them.
fn cut(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    topic: QueueId,
    how: Move,
    to: Boundary,
) -> Option<u64> {
    let count = |shard: &Shard<_>| shard.state.queue(topic).map_or(0, |state| state.counts().ready);
    if to.offset <= shard.state.queue(topic)?.cursor(TOPIC_BAND) {
        return Some(0);
    } else if to.offset > shard.needed_from(topic) {
        return None;
    }
    // These come first, so that no crash leaves a subscription before the beginning of its topic.
    let behind =
        shard.subscriptions(topic).filter(|(_, state)| state.cursor(TOPIC_BAND) < to.offset);
    for subscription in Vec::from_iter(behind.map(|(runtime, _)| runtime.meta.id)) {
        let missed = Move::Miss(shard.time.wall_ms());
        shard.reposition(
            subscription,
            if planted!("missed_not_counted") { how } else { missed },
            to,
        );
        deliveries.forget_all_reads(shard, subscription);
    }
    let before = count(shard);
    shard.reposition(topic, how, to);
    Some(before - count(shard))
}

/// Deletes all messages that no subscription holds.
pub(crate) fn purge(shard: &mut Shard<impl Sink>, topic: QueueId, answer: ReplyTo<Purged>) {
    let needed_from = shard.needed_from(topic);
    search(shard, topic, Purpose::Purge(answer), move |all| {
        let everything = Retention { before_ms: 0, bytes: u64::MAX };
        everything.point(&Retained { end: all.end.min(needed_from), ..all })
    });
}

pub(super) fn purged(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    topic: QueueId,
    to: Boundary,
    answer: ReplyTo<Purged>,
) {
    let Some(purged) = cut(shard, deliveries, topic, Move::Purge, to) else {
        return purge(shard, topic, answer);
    };
    let (audited, announced) = (shard.audited(topic), shard.announcing_purge(topic));
    shard.journal.when_durable(Box::new(move |durable| {
        if durable.is_ok() {
            announced(purged);
            audited(Action::Purge, &counted(purged, "message"));
        }
        let _ = answer.send(durable.map(|()| Purged { purged, in_flight: 0 }));
    }));
}
