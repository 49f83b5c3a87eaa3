//! What all parts know of a shard's topics: who reads them, what keeps their messages, and whether they fit their disk.

use super::{Lane, Retained, Runtime, Shard, Sink};
use crate::api::{
    ByQueue, Fault, Full, QueueId, SubscriptionFigures, TopicFigures, WhenBehind, WhenDiskLow,
};
use crate::event::Entry;
use crate::name::QueueName;
use crate::share::{Disks, StoredBytes};
use crate::state::Queue;
use crate::state::position::{Boundary, KIND, Move, Positioned, TOPIC_BAND};
use crate::tree::CollectTree;
use plimsoll::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

const HINT: Duration = Duration::from_secs(5);
/// A topic with fewer bytes never matters to its disk.
const FEW_BYTES: u64 = 64 << 10;

pub(crate) fn topics_among(queues: &ByQueue<Runtime>) -> BTreeMap<QueueName, QueueId> {
    let topics = queues.values().filter(|runtime| runtime.is_topic());
    topics.map(|topic| (topic.meta.name.clone(), topic.meta.id)).collect_tree()
}

/// If a queue is a subscription, it and its topic know each other from now on.
pub(crate) fn link(
    queues: &mut ByQueue<Runtime>,
    topics: &BTreeMap<QueueName, QueueId>,
    queue: QueueId,
) -> Option<()> {
    let subscription = queues.get_mut(&queue)?;
    let topic = *topics.get(subscription.meta.settings.subscribed_to()?)?;
    subscription.topic = Some(topic);
    queues.get_mut(&topic)?.subscriptions.push(queue);
    Some(())
}

impl Runtime {
    /// Its figures as a topic, and as a subscription.
    pub(crate) fn figures(
        &self,
        state: &Queue,
    ) -> (Option<TopicFigures>, Option<SubscriptionFigures>) {
        let topic = self.is_topic().then(|| {
            // Restored messages have lower ids than the queue gives.
            let oldest = self.oldest.filter(|oldest| oldest.offset > state.cursor(TOPIC_BAND));
            let next = state.beginning().next_id().max(self.meta.first_seq());
            let first_id = oldest.map_or(next.0, |oldest| oldest.last_id).to_string();
            TopicFigures { messages: state.counts().ready, first_id }
        });
        let subscription = self.meta.settings.subscribed_to().map(|topic| SubscriptionFigures {
            topic: topic.as_str().to_owned(),
            missed: state.position().missed,
            missed_ms: Some(state.position().missed_ms).filter(|at| *at > 0),
        });
        (topic, subscription)
    }
}

impl<D: Sink> Shard<D> {
    /// The reverse of [`link`], for a queue that is deleted.
    pub(super) fn unlink(&mut self, deleted: &Runtime) {
        self.topics.remove(&deleted.meta.name);
        if let Some(topic) = deleted.topic.and_then(|topic| self.queues.get_mut(&topic)) {
            topic.subscriptions.retain(|other| *other != deleted.meta.id);
            self.dirty.insert(topic.meta.id);
        }
    }

    /// Those of a topic. Any other queue has none.
    pub(crate) fn subscriptions(&self, topic: QueueId) -> impl Iterator<Item = (&Runtime, &Queue)> {
        let ids = self.queues.get(&topic).into_iter().flat_map(|topic| &topic.subscriptions);
        ids.filter_map(|id| self.queues.get(id).zip(self.state.queue(*id)))
    }

    /// Refuses what is done only with the messages of a queue.
    pub(crate) fn refuse_topic(&self, queue: QueueId, what: &str) -> Result<(), Fault> {
        let Some(topic) = self.queues.get(&queue).filter(|runtime| runtime.is_topic()) else {
            return Ok(());
        };
        let why =
            format!("{:?} is a topic; {what} one of its subscriptions", topic.meta.name.as_str());
        Err(Fault::Invalid(why.into()))
    }

    /// The messages that a topic keeps now.
    pub(crate) fn retained(&self, topic: QueueId) -> Result<Retained, Fault> {
        let (Some(state), Some(runtime)) = (self.state.queue(topic), self.queues.get(&topic))
        else {
            return Err(self.no_queue(topic));
        };
        if runtime.lacks_a_log() {
            let why = runtime.trouble().unwrap_or_else(|| "the topic's log is not open".to_owned());
            return Err(runtime.refusal(&why));
        }
        let log = runtime.lanes.get(&TOPIC_BAND).and_then(Lane::open).cloned();
        let end = state.band(TOPIC_BAND).map_or(Offset::ZERO, |band| band.end());
        Ok(Retained { log, first: state.beginning(), end })
    }

    /// A topic must keep its messages from here on. A subscription that does not know its start, or is not served, holds them in any case.
    pub(crate) fn needed_from(&self, topic: QueueId) -> Offset {
        let holds = |(runtime, state): &(&Runtime, &Queue)| {
            let subscription = runtime.meta.settings.subscription.as_ref();
            subscription.is_some_and(|settings| settings.when_behind == WhenBehind::Hold)
                && !planted!("retention_passes_subscription")
                || !state.is_positioned()
                || !runtime.is_readable()
        };
        let cursors =
            self.subscriptions(topic).filter(holds).map(|(_, state)| state.cursor(TOPIC_BAND));
        cursors.min().unwrap_or(Offset(u64::MAX))
    }

    /// Writes a move of a topic or a subscription, and applies it.
    pub(crate) fn reposition(&mut self, queue: QueueId, how: Move, to: Boundary) {
        let event = Positioned(how, to);
        if !(how == Move::Replay && planted!("replay_not_stored")) {
            self.journal.push(&Entry::Newer { kind: KIND, queue, rest: event.encode() }, None);
        }
        if let Some(mut state) = self.state.queue_mut(queue) {
            state.reposition(&event);
        }
        self.touch(queue);
    }

    /// The bytes of a topic and the free bytes above level hard, if a disk is at level soft and the topic is the larger of both.
    pub(crate) fn crowds_disk(&self, topic: QueueId) -> Option<(u64, u64)> {
        let room = self.shared.account.job_room().for_topics?;
        let (state, runtime) = self.state.queue(topic).zip(self.queues.get(&topic))?;
        // Dead messages keep the topic's files beyond its retention.
        let dead =
            self.subscriptions(topic).map(|(_, state)| (state.dead_bytes(), state.dead_count()));
        let bytes = dead.chain([(state.bytes(), state.counts().ready)]).map(|(bytes, count)| {
            bytes.saturating_add(count.saturating_mul(StoredBytes::OVERHEAD))
        });
        // Its files are smaller if they are compressed.
        let bytes = bytes.max()?.min(runtime.bytes_on_disk());
        (bytes > room.max(FEW_BYTES)).then_some((bytes, room))
    }

    /// Why a topic takes no publishes, if that is for its size.
    pub(crate) fn full_topic(&self, topic: QueueId) -> Option<Full> {
        let runtime = self.queues.get(&topic)?;
        let shrinks = runtime.meta.settings.topic?.when_disk_low == WhenDiskLow::Shrink;
        let (depth, max) = self.crowds_disk(topic).filter(|_| !planted!("topic_fills_disk"))?;
        let beginning = self.state.queue(topic)?.beginning().offset;
        let has_dead = |(_, state): (_, &Queue)| {
            state.dead_bytes() > depth / 2 && state.floor(TOPIC_BAND) < beginning
        };
        let is_stuck = runtime.is_held_back || self.subscriptions(topic).any(has_dead);
        if shrinks && !is_stuck {
            return None;
        }
        // If a subscription needs most messages, a shorter retention would gain little.
        let end = self.state.queue(topic)?.band(TOPIC_BAND)?.end();
        let is_needed = self.needed_from(topic).0 < beginning.0.midpoint(end.0);
        let limit = if is_stuck || is_needed { Full::SUBSCRIPTION } else { Full::RETENTION };
        Some(Full { queue: runtime.meta.name.clone(), limit, depth, max, retry_after: HINT })
    }
}
