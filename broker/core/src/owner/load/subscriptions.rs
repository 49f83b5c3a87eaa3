//! Gives subscriptions the log of their topic, or its trouble.

use super::gaps;
use super::high_water::HighWaterMarks;
use super::recover::shrunk;
use crate::api::{ByQueue, QueueId};
use crate::logs;
use crate::owner::shard::{Lane, LaneState, Runtime, link, topics_among};
use crate::state::{self, position::TOPIC_BAND};
use plimsoll::Offset;

/// For all subscriptions of a shard whose queues are loaded. Blocks.
pub(super) fn load(
    state: &mut state::Shard,
    queues: &mut ByQueue<Runtime>,
    high_water: &HighWaterMarks,
) {
    let subscriptions = queues.values().filter(|runtime| runtime.is_subscription());
    let mut all = Vec::from_iter(subscriptions.map(|runtime| runtime.meta.id));
    all.sort_unstable();
    let topics = topics_among(queues);
    for &id in &all {
        link(queues, &topics, id);
        let topic = queues[&id].topic.and_then(|topic| queues.get_mut(&topic));
        if let Some(topic) = topic.filter(|topic| !topic.is_refused())
            && let Some(why) = lacks_files(state, id, topic, high_water)
        {
            topic.refuse(why, Vec::from_iter(topic.bands()).into_iter());
        }
    }
    all.into_iter().for_each(|id| share_log(state, queues, id));
}

/// Whether files of a topic are gone that only a subscription knows of. Blocks.
fn lacks_files(
    state: &state::Shard,
    subscription: QueueId,
    topic: &Runtime,
    high_water: &HighWaterMarks,
) -> Option<String> {
    let Some(lane) = topic.lanes.get(&TOPIC_BAND) else {
        let name = logs::queue(topic.meta.id, TOPIC_BAND);
        let was_there = state.queue(subscription)?.taken_to(TOPIC_BAND) > Offset::ZERO;
        return was_there.then(|| format!("{name} is missing: bring it back, or delete the queue"));
    };
    let (log, known) = (lane.open()?, high_water.of(topic.meta.id, TOPIC_BAND));
    shrunk(state, subscription, TOPIC_BAND, log, known)
        .or_else(|| high_water.files.beheaded(state, subscription, TOPIC_BAND, &log.own, known))
}

/// Brings a subscription up to date with its topic. One that does not know its start gets no messages yet.
pub(crate) fn share_log(state: &mut state::Shard, queues: &mut ByQueue<Runtime>, id: QueueId) {
    let Some(subscription) =
        queues.get(&id).filter(|runtime| runtime.is_subscription() && !runtime.is_refused())
    else {
        return;
    };
    let topic = subscription.topic.and_then(|topic| queues.get(&topic));
    let Some(topic) = topic.filter(|topic| !topic.is_refused()) else {
        let why = topic.and_then(Runtime::trouble).unwrap_or_else(|| "it is missing".to_owned());
        let why = format!("its topic is not served: {why}");
        return queues
            .get_mut(&id)
            .into_iter()
            .for_each(|runtime| runtime.refuse(why.clone(), std::iter::empty()));
    };
    let Some(lane) = topic.lanes.get(&TOPIC_BAND).filter(|lane| lane.exists) else { return };
    let (log, unseen) = (lane.open().cloned(), lane.unseen);
    let unreadable = topic.unreadable.clone().filter(|_| log.is_none());
    let published = state
        .queue(topic.meta.id)
        .and_then(|topic| Some((*topic.band(TOPIC_BAND)?, topic.next_seq())));
    if let Some((log, (band, next))) = log.as_ref().zip(published)
        && let Some(mut state) = state.queue_mut(id).filter(|state| state.is_positioned())
    {
        state.confirmed(TOPIC_BAND, band.end(), band.total(), next);
        for gap in [Offset::ZERO..log.head()].into_iter().chain(gaps::declared(&log.own)) {
            state.pass_gap(TOPIC_BAND, gap);
        }
    }
    let Some(subscription) = queues.get_mut(&id) else { return };
    let lane =
        subscription.lanes.entry(TOPIC_BAND).or_insert_with(|| Lane::new(LaneState::Opening, 0));
    (lane.log, lane.exists, lane.unseen) =
        (log.map_or(LaneState::Opening, LaneState::Shared), true, unseen);
    subscription.unreadable = unreadable;
}
