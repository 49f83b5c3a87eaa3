//! Writes the parts of large messages. Their publish steps out of line for that, so that others pass it, and then begins again.
//!
//! A shard writes for one publish at a time. The next one is checked against its queue's limits and keys only then, so few parts are
//! written in vain.

use super::admit::delay;
use super::job::Job;
use super::{Done, Publishes, Sink};
use crate::api::Fault;
use crate::message::Reference;
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{PartsWriter, Shard, check_room, check_size};
use plimsoll::WriteClass;
use std::collections::VecDeque;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Line {
    is_writing: bool,
    pub(super) waiting: VecDeque<Job>,
}

/// The durable parts of a message.
#[derive(Debug)]
pub(super) struct Written {
    /// Which of its job.
    pub(super) index: usize,
    pub(super) parts: Reference,
    writer: PartsWriter,
}

/// The first of the picked messages whose parts are still to be written.
pub(super) fn first_unwritten(
    shard: &Shard<impl Sink>,
    job: &mut Job,
    picks: &[(usize, u64)],
) -> Option<(usize, u64)> {
    let Job { queue, messages, written, answers, .. } = job;
    let lanes = &shard.queues.get(queue)?.lanes;
    // A log that was opened again since then may have freed them.
    written.retain(|of| {
        let log = lanes.get(&messages[of.index].band()).and_then(|lane| lane.open());
        answers[of.index].is_none() && log.is_some_and(|log| of.writer.is_of(&log.parts))
    });
    picks.iter().copied().find(|(index, _)| {
        shard.shared.needs_parts(&messages[*index]) && written.iter().all(|of| of.index != *index)
    })
}

impl Publishes {
    #[cold]
    pub(super) fn write_parts(
        &mut self,
        shard: &mut Shard<impl Sink>,
        mut job: Job,
        (index, content_hash): (usize, u64),
    ) {
        let (message, shared) = (&job.messages[index], &shard.shared);
        let (band, len) = (message.band(), message.payload.len() as u64);
        let is_new = message.dead_letter.is_none() && message.moved_from.is_none();
        if is_new && let Err(fault) = check_size(&shared.node, len) {
            job.answers[index] = Some(Err(fault));
            return delay(shard, job, Duration::ZERO);
        } else if self.large.is_writing {
            return self.large.waiting.push_back(job);
        } else if let Err(fault) = check_room(&shared.node, len, job.class != WriteClass::Publish) {
            return job.refuse(&fault);
        }
        let Some(writer) = shard.parts_writer(job.queue, band, Some(len)) else {
            return job.refuse(&Fault::Unavailable("a log of the queue is not open".into()));
        };
        self.large.is_writing = true;
        shard.spawn(async move {
            match writer.write(&job.messages[index], content_hash, job.class).await {
                Ok(parts) => job.written.push(Written { index, parts, writer }),
                Err(fault) => job.stop = Some(fault),
            }
            Done::Parts(Box::new(job))
        });
    }

    pub(super) fn parts_written(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        job: Job,
    ) {
        self.large.is_writing = false;
        self.publish(shard, deliveries, job);
        while !self.large.is_writing
            && let Some(next) = self.large.waiting.pop_front()
        {
            self.publish(shard, deliveries, next);
        }
    }
}
