//! Stores the records of a backup in a queue that is not served yet.
//!
//! Nothing else writes to such a queue, so the nth message of a band has offset n. That makes every batch safe to repeat.

use super::{Sink, topic};
use crate::api::{Band, Fault, ID_GAP, QueueId, SCHEDULE_HEADER, Seq, StoredMessage, Turn};
use crate::backup::Scheduled;
use crate::dedup::{DedupEntry, Digests};
use crate::event::{DeliveredItem, DeliveryId, Event, Hold, Place, ThrottleEvent};
use crate::logs::Log;
use crate::message::{self, MessageHead};
use crate::name::QueueName;
use crate::owner::command::{Batch, ReplyTo};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Mode, PartsWriter, Shard, Shared, append_fault, check_room};
use crate::reserve::Class;
use crate::state::plan_restore;
use crate::task::on_other_thread;
use crate::timetable::{self, Change};
use plimsoll::permit::Decision;
use plimsoll::{Offset, Record, WriteClass};
use std::sync::Arc;

/// What this part's work gives.
#[derive(Debug)]
pub(crate) enum Done {
    Appended(Appended),
    Located(QueueId, Batch, Result<topic::Located, Fault>, ReplyTo<bool>),
}

pub(crate) fn done(shard: &mut Shard<impl Sink>, deliveries: &mut Deliveries, done: Done) {
    match done {
        Done::Appended(appended) => stored(shard, deliveries, appended),
        Done::Located(queue, batch, found, answer) => {
            topic::located(shard, deliveries, (queue, batch), found, answer)
        }
    }
}

/// A batch whose messages are in their log, or not.
#[derive(Debug)]
pub(crate) struct Appended {
    queue: QueueId,
    band: Band,
    batch: Batch,
    /// Where the log ended before, and all its bytes now.
    result: Result<(Offset, u64), Fault>,
    answer: ReplyTo<bool>,
}

pub(crate) fn store(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    backup: &str,
    mut batch: Batch,
    answer: ReplyTo<bool>,
) {
    let restoring = shard.queues.get(&queue).and_then(|of| of.meta.settings.restoring.as_ref());
    if restoring.is_none_or(|of| of.backup != backup || of.verified) {
        let why = "the queue is not being restored from this backup";
        return drop(answer.send(Err(Fault::Invalid(why.into()))));
    }
    // They were open when the setting was turned off.
    let runtime = shard.queues.get_mut(&queue);
    if let Some(runtime) = runtime.filter(|of| !of.has_groups && !batch.groups.is_empty()) {
        runtime.has_groups = true;
    }
    let account = shard.memory.account();
    if account.own_state().sum() > account.limit() / 2 {
        let why = "the backup's queues and messages take over half of this broker's memory; raise its memory limit";
        return drop(answer.send(Err(Fault::Invalid(why.into()))));
    }
    let schedules =
        batch.schedules.iter().map(|of| timetable::size(&of.name, &of.schedule.definition) as u64);
    let groups = batch.queue.iter().flat_map(|of| &of.groups).map(|of| of.len() as u64);
    if let Err(fault) = shard.admit(Class::NewWork, 1 + schedules.chain(groups).sum::<u64>()) {
        return drop(answer.send(Err(fault)));
    }
    if let Some(runtime) = shard.queues.get(&queue)
        && let Err(fault) = batch
            .messages
            .iter()
            .try_for_each(|(stored, _)| runtime.meta.settings.check_publish(&stored.content))
    {
        return drop(answer.send(Err(fault)));
    } else if !batch.unfinished.is_empty() {
        return topic::locate(shard, queue, batch, answer);
    }
    let Some(band) = batch.messages.first().map(|(first, _)| first.content.band()) else {
        return finish(shard, deliveries, queue, batch, answer);
    };
    let (log, total) = match open_log(shard, queue, band) {
        Ok(Some(open)) => open,
        other => return drop(answer.send(other.map(|_| false))),
    };
    let end = log.durable();
    if batch.first > end.0 {
        let why = format!(
            "the lane has {end} messages, but this batch must come after the first {}",
            batch.first
        );
        return drop(answer.send(Err(Fault::Invalid(why.into()))));
    }
    let (shared, digests) = (Arc::clone(&shard.shared), shard.dedup.digests());
    for (stored, _) in &mut batch.messages {
        stored.content.store_envelope(shared.registry.may_have_format_3());
    }
    let has_large = batch.messages.iter().any(|(of, _)| shared.needs_parts(&of.content));
    let bytes = batch.messages.iter().map(|(of, _)| of.content.payload.len() as u64).sum();
    let writer = has_large.then(|| shard.parts_writer(queue, band, Some(bytes))).flatten();
    shard.lane(queue, band).into_iter().for_each(|lane| lane.busy = true);
    shard.spawn(async move {
        let result = append(&shared, (log, writer), digests, &batch, (end, total)).await;
        let result = result.map(|total| (end, total));
        Box::new(Done::Appended(Appended { queue, band, batch, result, answer }))
    });
}

/// Appends the messages from `end` on, and gives all bytes of the band with them.
async fn append(
    shared: &Shared,
    (log, writer): (Log, Option<PartsWriter>),
    digests: Digests,
    batch: &Batch,
    (end, mut total): (Offset, u64),
) -> Result<u64, Fault> {
    let mut records = Vec::new();
    for (offset, (stored, _)) in (batch.first..).zip(&batch.messages) {
        if offset < end.0 {
            continue;
        }
        let (content, mut headers) = (&stored.content, Vec::new());
        total += content.size();
        // Without a stamp, delays and times to live go by the record's time.
        let head = MessageHead { seq: stored.seq, band: content.band(), total };
        let payload = if let Some(writer) = &writer
            && shared.needs_parts(content)
        {
            check_room(&shared.node, content.payload.len() as u64, false)?;
            message::encode_large_headers(&head, content, &mut headers);
            let hash = content.key.as_ref().map_or(0, |_| digests.content(content));
            writer.write(content, hash, WriteClass::Publish).await?.encode(&content.payload)
        } else {
            message::encode_headers(&head, content, &mut headers);
            content.payload.to_vec()
        };
        message::put_attributes(&content.attributes, &mut headers);
        message::put_tenant(content.tenant.as_deref(), &mut headers);
        records.push(Record {
            offset: Offset(offset),
            millis: stored.published_ms,
            headers,
            payload,
        });
    }
    let bytes = records.iter().map(|of| (of.headers.len() + of.payload.len()) as u64).sum();
    let permit = match (bytes > 0).then(|| log.admit(WriteClass::Publish, bytes)) {
        None => return Ok(total),
        Some(Decision::Admit(permit)) => permit,
        Some(Decision::Delay { wait, permit }) => {
            tokio::time::sleep(wait).await;
            permit
        }
        Some(Decision::Refuse(limited)) => return Err(limited.into()),
    };
    let _thread = shared.blocking.acquire().await;
    on_other_thread(move || {
        let ticket = log.append_copies(permit, &records).map_err(append_fault)?;
        ticket.wait().map(|_| total).map_err(|why| Fault::Unknown(why.to_string().into()))
    })
    .await
}

/// A band's log and all its bytes. None while it is being opened, or takes another batch.
fn open_log(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    band: Band,
) -> Result<Option<(Log, u64)>, Fault> {
    if let Some(fault) = shard.queues.get(&queue).and_then(|runtime| runtime.unknown()) {
        return Err(fault);
    }
    let Some(lane) = shard.lane(queue, band) else {
        if let Decision::Refuse(limited) = shard.journal.log().admit(WriteClass::Publish, 1) {
            return Err(limited.into());
        }
        shard.create_log(queue, band);
        return Ok(None);
    };
    let Some(log) = lane.own().filter(|_| !lane.busy).cloned() else { return Ok(None) };
    let total = lane.total;
    let Some(why) = log.stopped() else { return Ok(Some((log, total))) };
    shard.reopen(queue, band, &why);
    Err(Fault::Unavailable(why.to_string().into()))
}

/// Counts the messages of a batch, and gives them their states.
fn stored(shard: &mut Shard<impl Sink>, deliveries: &mut Deliveries, done: Appended) {
    let Appended { queue, band, mut batch, result, answer } = done;
    let (is_running, now) = (shard.mode == Mode::Running, shard.time.stamp());
    let Some(lane) = shard.lane(queue, band) else {
        return drop(answer.send(Err(shard.no_queue(queue))));
    };
    lane.busy = false;
    let (old_end, total) = match result {
        Ok(appended) if is_running => appended,
        other => return drop(answer.send(other.map(|_| false))),
    };
    lane.total = total;
    let end = Offset(batch.first + batch.messages.len() as u64).max(old_end);
    if let Some(mut state) = shard.state.queue_mut(queue) {
        state.confirmed(band, end, total, Seq(1));
    }
    topic::stored(shard, queue, batch.first, &batch.messages);
    let (mut events, mut waits) = (Vec::new(), Vec::new());
    for (offset, (stored, progress)) in (batch.first..).zip(std::mem::take(&mut batch.messages)) {
        let place = Place { band, offset: Offset(offset) };
        let bytes = u32::try_from(stored.content.size()).unwrap_or(u32::MAX);
        let item = DeliveredItem { id: DeliveryId { seq: stored.seq, place, attempt: 0 }, bytes };
        events.extend(plan_restore(queue, item, progress, now));
        place_last_run(shard, queue, &stored, place);
        if place.offset < old_end {
            continue;
        }
        if let Some(key) = shard.dedup.digests().key_of(&stored.content) {
            let entry = DedupEntry::of(shard.dedup.digests(), &stored, place);
            shard.dedup.restore_message(queue, key, entry, stored.published_ms, &now);
        }
        let age_ms = now.wall_ms.saturating_sub(stored.published_ms);
        let due_ms = now.boot_ms + stored.content.delay_ms.saturating_sub(age_ms);
        waits.extend((band.turn() == Turn::Due).then_some((place, due_ms, bytes)));
    }
    let has_events = !events.is_empty();
    write_states(shard, queue, events);
    if let Some(mut state) = shard.state.queue_mut(queue) {
        if has_events && band.turn() == Turn::Due {
            state.tidy_due();
        }
        waits.into_iter().for_each(|(place, due_ms, bytes)| state.wait(place, due_ms, bytes));
    }
    finish(shard, deliveries, queue, batch, answer);
}

/// Writes the events of [`plan_restore`].
pub(super) fn write_states(shard: &mut Shard<impl Sink>, queue: QueueId, events: Vec<Event>) {
    if !events.is_empty() {
        let order = |is| Event::Throttle { queue, change: ThrottleEvent::OutOfOrder(is) };
        let frame = shard.frame();
        for event in [order(true)].into_iter().chain(events).chain([order(false)]) {
            shard.write_event(event, frame, None);
        }
    }
}

/// If this is the last message of a schedule, that must know where it is now.
fn place_last_run(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    stored: &StoredMessage,
    place: Place,
) {
    let name = stored.content.headers.get(SCHEDULE_HEADER);
    let Some(name) = name.and_then(|name| QueueName::new(name).ok()) else { return };
    let Some(mut progress) = shard.state.schedule(queue, &name).map(|of| of.progress) else {
        return;
    };
    let Some(last) = progress.last.as_mut().filter(|last| last.id == stored.seq) else { return };
    last.place = Some((place.band, place.offset.0));
    shard.change_timetable(queue, Change::Progress(name, progress));
}

/// Stores what a batch has beside messages, and answers when all is durable.
pub(super) fn finish(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    batch: Batch,
    answer: ReplyTo<bool>,
) {
    let (now, mut events) = (shard.time.stamp(), Vec::new());
    for Scheduled { name, mut schedule, .. } in batch.schedules {
        schedule.progress.last.iter_mut().for_each(|last| last.place = None);
        shard.change_timetable(queue, Change::Set(name, Box::new(schedule)));
    }
    batch.groups.iter().for_each(|change| shard.change_groups(queue, change));
    if let Some(saved) = &batch.queue {
        topic::begin(shard, queue, saved);
        // Also above the ids that an earlier restore of this backup has led to. No queue takes a million messages a second.
        let least =
            saved.next_id.saturating_add(ID_GAP).max(shard.time.wall_ms().saturating_mul(1_000));
        let next = shard.next_seq(queue).max(Seq(least));
        shard.next_seq.insert(queue, next);
        events.push(Event::Paused { queue, paused: saved.paused });
        let for_ms = saved.held_until_ms.unwrap_or(0).saturating_sub(now.wall_ms);
        if let Ok(for_ms @ 1..) = u32::try_from(for_ms) {
            let change = ThrottleEvent::QueueHeld(Hold { at: now, for_ms });
            events.push(Event::Throttle { queue, change });
        }
    }
    if batch.queue.is_some() || !batch.results.is_empty() {
        shard.restore_results(batch.results);
        // It purges nothing. It stores the next id, and in a cluster it is durable only after the results.
        let next_seq = shard.next_seq(queue);
        events.push(Event::Purged { queue, ends: Vec::new(), next_seq, dead: false });
    }
    events.into_iter().for_each(|event| shard.write_event(event, now.into(), None));
    deliveries.forget_all_reads(shard, queue);
    shard.touch(queue);
    shard.answer_when_durable(answer, Ok(true));
}
