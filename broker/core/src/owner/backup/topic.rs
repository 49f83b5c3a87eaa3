//! Topics in a backup. The topic has each message once, and its subscriptions name theirs by id.

use super::Sink;
use super::restore::{Done, finish, write_states};
use crate::api::{Fault, Position, QueueId, Seq, StoredMessage};
use crate::backup::{self, Progress};
use crate::event::{DeliveredItem, DeliveryId, Place};
use crate::owner::command::{Batch, Cut, ReplyTo};
use crate::owner::deliver::Deliveries;
use crate::owner::load::share_log;
use crate::owner::shard::{Mode, Retained, Shard};
use crate::state::position::{Boundary, Move, PASS_MAX, TOPIC_BAND};
use crate::state::{self, Queue, plan_restore};
use plimsoll::Offset;
use plimsoll::error::ReadError;

/// Adds the messages that a topic has deleted, and a subscription has not finished.
pub(super) fn add_held(
    cut: &mut Cut,
    shard: &state::Shard,
    topic: &Queue,
    subscriptions: &[QueueId],
) {
    let Boundary { offset, last_id, last_ms, .. } = topic.beginning();
    cut.record.deleted = (last_id, last_ms);
    let at = |offset| Place { band: TOPIC_BAND, offset };
    let subscriptions = subscriptions.iter().filter(|_| !planted!("backup_lacks_held"));
    for state in subscriptions.filter_map(|id| shard.queue(*id)) {
        let mut held = shard.unfinished(state).known;
        held.split_off(&at(offset));
        cut.unfinished.known.extend(held);
        let pages = state.pages().closed();
        let pages = pages
            .filter(|page| page.from(at(Offset::ZERO)).is_some_and(|all| *all.start() < offset.0));
        cut.pages.extend(pages.cloned());
        cut.side_floor = cut.side_floor.min(state.side_floor().map_or(u64::MAX, |first| first.0));
        for (_, range) in cut.bands.iter_mut().filter(|(band, _)| *band == TOPIC_BAND) {
            range.start = range.start.min(state.floor(TOPIC_BAND).0);
        }
    }
}

/// Gives a restored topic or subscription its position. A subscription has all messages, until its records say otherwise.
pub(super) fn begin(shard: &mut Shard<impl Sink>, queue: QueueId, saved: &backup::Queue) {
    if !saved.settings.is_queue() {
        let (last_id, last_ms) = saved.deleted;
        shard.reposition(
            queue,
            Move::Pass(Offset::ZERO),
            Boundary { last_id, last_ms, ..Boundary::default() },
        );
        share_log(&mut shard.state, &mut shard.queues, queue);
    }
}

/// Messages are stored from this offset on. A topic begins after those that it had deleted.
pub(super) fn stored(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    first: u64,
    messages: &[(StoredMessage, Progress)],
) {
    let Some(topic) = shard.state.queue(queue).filter(|state| state.settings().topic.is_some())
    else {
        return;
    };
    let last_id = topic.beginning().last_id;
    let deleted = &messages[..messages.partition_point(|(message, _)| message.seq.0 <= last_id)];
    if !deleted.is_empty() {
        let bytes = deleted.iter().map(|(message, _)| message.content.size()).sum();
        let to =
            Boundary { offset: Offset(first + deleted.len() as u64), bytes, ..Boundary::default() };
        shard.reposition(queue, Move::Pass(Offset(first)), to);
    }
    for subscription in
        Vec::from_iter(shard.subscriptions(queue).map(|(runtime, _)| runtime.meta.id))
    {
        share_log(&mut shard.state, &mut shard.queues, subscription);
        shard.touch(subscription);
    }
}

/// For each record of a subscription: where the finished messages before it begin, and the boundaries around its message.
pub(super) type Located = Vec<[Boundary; 3]>;

/// Searches a subscription's records in the log of its restored topic.
pub(super) fn locate(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    batch: Batch,
    answer: ReplyTo<bool>,
) {
    let topic = shard.queues.get(&queue).and_then(|runtime| runtime.topic);
    let topic = topic.ok_or_else(|| Fault::Invalid("only a subscription has such records".into()));
    let retained = topic.and_then(|topic| shard.retained(topic));
    let ids = Vec::from_iter(batch.unfinished.iter().map(|record| (record.after, record.id)));
    let work = shard.block(move || {
        let all = Retained { first: Boundary::default(), ..retained? };
        locate_all(all, &ids).map_err(|error| Fault::Unavailable(error.to_string().into()))
    });
    shard.spawn(async move {
        let found = work.await.unwrap_or_else(|| Err(Fault::Unavailable("no thread".into())));
        Box::new(Done::Located(queue, batch, found, answer))
    });
}

/// Blocks.
fn locate_all(mut rest: Retained, ids: &[(u64, u64)]) -> Result<Located, ReadError> {
    let mut go_to = |id| {
        rest.first = rest.locate(Position::Id(Seq(id)))?;
        Ok::<_, ReadError>(rest.first)
    };
    let around = |&(after, id): &(u64, u64)| {
        Ok([go_to(after.saturating_add(1))?, go_to(id)?, go_to(id.saturating_add(1))?])
    };
    ids.iter().map(around).collect()
}

/// Passes the finished messages, and gives the others their states.
pub(super) fn located(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    (queue, mut batch): (QueueId, Batch),
    found: Result<Located, Fault>,
    answer: ReplyTo<bool>,
) {
    let found = match found {
        Ok(found) if shard.mode == Mode::Running => found,
        other => return drop(answer.send(other.map(|_| false))),
    };
    let (now, mut events) = (shard.time.stamp(), Vec::new());
    for (record, [finished, before, after]) in
        std::mem::take(&mut batch.unfinished).into_iter().zip(found)
    {
        let (mut from, mut bytes) = (finished.offset, before.bytes.saturating_sub(finished.bytes));
        while from < before.offset {
            let offset = before.offset.min(from.plus(PASS_MAX));
            let to = Boundary { offset, bytes: std::mem::take(&mut bytes), ..Boundary::default() };
            shard.reposition(queue, Move::Pass(std::mem::replace(&mut from, offset)), to);
        }
        // The topic lacks a message that was finished while the backup began.
        if after.last_id == record.id {
            let place = Place { band: TOPIC_BAND, offset: before.offset };
            let bytes = u32::try_from(after.bytes.saturating_sub(before.bytes)).unwrap_or(u32::MAX);
            let id = DeliveryId { seq: Seq(record.id), place, attempt: 0 };
            events.extend(plan_restore(queue, DeliveredItem { id, bytes }, record.state, now));
        }
    }
    write_states(shard, queue, events);
    finish(shard, deliveries, queue, batch, answer);
}
