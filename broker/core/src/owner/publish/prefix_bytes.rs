//! The bound on what the queues of a prefix store together.

use super::capacity::{MARGIN, Stop};
use super::job::Job;
use super::{Publishes, Sink, groups};
use crate::api::{NewMessage, QueueId};
use crate::owner::shard::Shard;
use crate::share::StoredBytes;

/// It only changes its queue. If that were refused, dead messages could not leave theirs.
pub(super) fn is_moving(message: &NewMessage) -> bool {
    message.dead_letter.is_some()
        || message.moved_from.is_some_and(|(from, _)| from != crate::timetable::ORIGIN)
}

impl Publishes {
    /// What is stored and what is allowed, if a bound is exceeded by at least `margin`.
    pub(crate) fn full_prefix(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        margin: u64,
    ) -> Option<(u64, u64)> {
        let stored = shard.shared.registry.stored.get()?;
        let runtime = shard.queues.get(&queue)?;
        let (used, max) = stored.tightest(runtime.meta.name.as_str())?;
        let staged = self.queues.get(&queue)?.staged(runtime);
        let there = used.saturating_add(staged.bytes + staged.messages * StoredBytes::OVERHEAD);
        (there >= max.saturating_add(margin)).then_some((there, max))
    }

    /// Leaves the picks of groups that may exceed the bound.
    pub(super) fn stop_by_prefix(
        &self,
        shard: &Shard<impl Sink>,
        job: &Job,
        picks: &mut Vec<(usize, u64)>,
    ) -> Option<Stop> {
        let margin = if job.may_exceed { MARGIN.bytes } else { 0 };
        let (there, max) = self.full_prefix(shard, job.queue, margin)?;
        if let count @ 1.. = groups::pass_prefix(shard, (job, picks), there - max) {
            picks.truncate(count);
            return None;
        }
        (!job.messages.iter().all(is_moving)).then_some(Stop::Full {
            limit: StoredBytes::SETTING,
            there,
            max,
        })
    }
}
