//! Publishes to topics: what a topic takes, and how its subscriptions hear of a message.

use super::job::{Job, Part};
use super::prefix_bytes::is_moving;
use super::{Publishes, Sink};
use crate::api::{Band, Fault, NewMessage, QueueSettings};
use crate::event::Stamp;
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Shard, Shared};

/// Refuses a message that a topic or a subscription does not take.
pub(super) fn prepare(
    shared: &Shared,
    settings: &QueueSettings,
    message: &mut NewMessage,
) -> Result<(), Fault> {
    if message.headers.has_envelope() {
        // As in RabbitMQ's streams. An exchange may route the same message to queues too.
        (message.priority, message.ttl_ms, message.delay_ms) = (Band::DEFAULT, None, 0);
        message.fairness_key = None;
    } else if is_moving(message) {
        let why = "a topic or a subscription takes no dead letters, and no messages of a redrive; replay a subscription instead";
        return Err(Fault::Invalid(why.into()));
    }
    settings.check_publish(message)?;
    if shared.needs_parts(message) {
        let (len, max) = (message.size(), shared.large.inline_max() as u64);
        return Err(Fault::LargerThanTopic { len, max });
    }
    Ok(())
}

/// A topic stops growing where its disk begins to slow publishers. Its own jobs go on, or they could never finish.
pub(super) fn admit(shard: &mut Shard<impl Sink>, job: &Job) -> Result<(), Fault> {
    let Some(full) = shard.full_topic(job.queue).filter(|_| !job.passes_depth) else {
        return Ok(());
    };
    shard.stats.queue_full += 1;
    Err(Fault::Full(Box::new(full)))
}

impl Publishes {
    /// Gives durable messages of a topic to its subscriptions, and wakes its tails.
    pub(super) fn fan_out(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        (job, part): (&Job, &Part),
        at: Stamp,
    ) {
        let Some(topic) = shard.queues.get_mut(&job.queue) else { return };
        topic.tails = None;
        let (subscriptions, count) = (topic.subscriptions.clone(), part.picks.len() as u64);
        let next = shard.next_seq(job.queue);
        for queue in subscriptions {
            let (Some(runtime), Some(mut state)) =
                (shard.queues.get_mut(&queue), shard.state.queue_mut(queue))
            else {
                continue;
            };
            if !state.is_positioned() || runtime.is_refused() {
                continue;
            }
            state.confirmed(part.band, part.first.plus(count), part.total, next);
            drop(state);
            runtime.totals.published += count;
            deliveries.read_ahead_published(
                shard,
                queue,
                part.band,
                part.placed(&job.messages),
                at,
                at.wall_ms,
            );
            deliveries.schedule_published(shard, queue, part.placed(&job.messages), at, at.wall_ms);
            shard.touch(queue);
            self.grown.insert(queue);
        }
    }
}
