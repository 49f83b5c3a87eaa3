//! One message by its number: looked at, cancelled, or run now.
//!
//! Of a message that was never delivered nothing is kept in memory, so it is looked for in the logs. Numbers rise within a log:
//! a few records are read for that.

use super::{Done, Sink};
use crate::api::{Band, Cancelled, Fault, MessageState, MessageView, QueueId, Seq};
use crate::event::{DeliveredItem, DeliveryId, Event, Place};
use crate::owner::command::{Command, Deed, ReplyTo};
use crate::owner::deliver::{self, Deliveries, FollowUp};
use crate::owner::publish::Publishes;
use crate::owner::shard::{
    LaneLog, Loaded, Mode, ReadDone, Shard, Sources, Wanted, last_where, message_of, read_places,
    wanted,
};
use crate::state::{Queue, Stays};
use plimsoll::Offset;
use plimsoll::error::ReadError;

/// How many messages that are due are made ready with one that is run now. The next tick takes the rest.
const WAKE_MAX: usize = 1_000;

/// A message that was looked for.
#[derive(Debug)]
pub(crate) struct Sought {
    queue: QueueId,
    seq: Seq,
    deed: Deed,
    /// Where it was to be, if that was known.
    at: Option<Wanted>,
    found: Result<Option<Loaded>, String>,
}

impl Sought {
    /// Its entry has gone during the read, and a closed page may have it.
    pub(super) fn was_paged_out(&self, shard: &Shard<impl Sink>) -> bool {
        let state = shard.state.queue(self.queue).filter(|_| self.at.is_some());
        state.is_some_and(|state| {
            state.find(self.seq).is_none()
                && state.pages().closed().any(|page| page.seqs.contains(&self.seq.0))
        })
    }

    pub(super) fn again(self) -> Command {
        Command::One(self.queue, self.seq, self.deed)
    }
}

/// The never delivered messages of a queue: of each band where the first is, and the end.
pub(super) type Ranges = Vec<(Band, Offset, Offset)>;

pub(super) fn ranges(state: &Queue) -> Ranges {
    state.bands().map(|(band, of)| (band, of.cursor(), of.end())).collect()
}

/// Looks for a message, and does with it what is asked.
pub(crate) fn seek(
    shard: &mut Shard<impl Sink>,
    publishes: &mut Publishes,
    deliveries: &mut Deliveries,
    queue: QueueId,
    seq: Seq,
    deed: Deed,
) {
    let (Some(state), Some(runtime), Some(sources)) =
        (shard.state.queue(queue), shard.queues.get(&queue), shard.sources(queue))
    else {
        return deed.refuse(&shard.no_queue(queue));
    };
    let place = state.find(seq);
    let deed = match (place, deed) {
        // All that is needed for this is in memory.
        (Some(place), Deed::Cancel(running, answer)) if !shard.keeps_outcomes(queue) => {
            let next = cancel(shard, deliveries, queue, seq, place, 0, (running, answer));
            return publishes.follow_up(shard, deliveries, next);
        }
        (_, deed) => deed,
    };
    let at = place.map(|place| wanted(state, seq, place));
    let closed = at.map_or_else(|| runtime.lacks_a_log(), |at| !sources.has(&at));
    let ranges = ranges(state);
    let why = runtime.unreadable.as_ref().map_or("a log of the queue is not open", |(why, _)| why);
    let closed = closed.then(|| why.to_owned());
    let completer =
        if let Deed::Look(most, _) = deed { Some((shard.completer(), most)) } else { None };
    let work = shard.block(move || {
        let found = match at {
            Some(at) => read_one(&sources, at)?,
            None => search(&sources, &ranges, seq).map_err(|error| error.to_string())?,
        };
        match (found, completer) {
            (Some(loaded), Some((completer, most))) => {
                completer.complete_up_to(&sources, loaded, most)
            }
            (found, _) => Ok(found),
        }
    });
    shard.spawn(async move {
        let found = work.await.unwrap_or_else(|| Err("no thread has read it".to_owned()));
        let found = match (found, closed) {
            // It may be in the log that is not open.
            (Ok(None), Some(why)) => Err(why),
            (found, _) => found,
        };
        Done::Sought(Box::new(Sought { queue, seq, deed, at, found }))
    });
}

/// A message was found, or not. It may have been delivered meanwhile.
pub(super) fn finish_seek(
    shard: &mut Shard<impl Sink>,
    publishes: &mut Publishes,
    deliveries: &mut Deliveries,
    sought: Sought,
) {
    let Sought { queue, seq, deed, at, found } = sought;
    if shard.mode != Mode::Running {
        let why = "the event log failed and is being read again; nothing was done";
        return deed.refuse(&Fault::Unavailable(why.into()));
    }
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue)) else {
        return deed.refuse(&shard.no_queue(queue));
    };
    let missing = Fault::NoMessage { queue: runtime.meta.name.clone(), seq };
    let unread =
        |why: &str| Fault::Unavailable(format!("message {seq} cannot be read: {why}").into());
    // A message that cannot be read can be cancelled all the same.
    let deed = match (deed, at) {
        (Deed::Cancel(running, answer), Some(at)) => {
            shard.note_excerpts(queue, found.iter().flatten().map(|loaded| &loaded.message));
            let next = cancel(shard, deliveries, queue, seq, at.place, 0, (running, answer));
            return publishes.follow_up(shard, deliveries, next);
        }
        (deed, _) => deed,
    };
    let mut loaded = match found {
        Ok(Some(loaded)) => loaded,
        Ok(None) => {
            return match at.filter(|_| state.find(seq).is_some()) {
                // It was copied out of the way of its file while it was read.
                Some(at) if !at.stayed(state) => {
                    seek(shard, publishes, deliveries, queue, seq, deed)
                }
                Some(_) => deed.refuse(&unread(
                    "its record is damaged or missing; `plimsoll queue cancel` deletes it",
                )),
                None => deed.refuse(&missing),
            };
        }
        Err(why) => return deed.refuse(&unread(&why)),
    };
    let bytes = u32::try_from(loaded.bytes()).unwrap_or(u32::MAX);
    let stands = state.stands(seq, loaded.place, &shard.frame());
    let is_over =
        loaded.is_over(&shard.time.stamp()) && stands.as_ref().is_some_and(|of| of.expires());
    let answer = match deed {
        Deed::Look(_, answer) => answer,
        Deed::Locate(answer) => {
            return drop(answer.send(Ok(deliveries.position(shard, queue, &loaded))));
        }
        Deed::RunNow(_) if stands.is_none() || is_over => return deed.refuse(&missing),
        Deed::RunNow(answer) => {
            let id = DeliveryId { seq, place: loaded.place, attempt: 0 };
            let now = (shard.time.stamp(), shard.next_seq(queue));
            let (was, events) = state.plan_run_now(queue, DeliveredItem { id, bytes }, now);
            // Listeners hear nothing: no consumer gets it by these.
            events.into_iter().for_each(|event| shard.write_event(event, now.0.into(), None));
            shard.answer_when_durable(answer, Ok(was));
            let _ = deliver::wake(shard, queue, WAKE_MAX);
            shard.touch(queue);
            return publishes.follow_up(shard, deliveries, FollowUp::Dispatch(queue));
        }
        Deed::Cancel(running, answer) => {
            shard.note_excerpts(queue, [&loaded.message]);
            let next =
                cancel(shard, deliveries, queue, seq, loaded.place, bytes, (running, answer));
            return publishes.follow_up(shard, deliveries, next);
        }
    };
    if runtime.has_groups {
        state.show_group(&mut loaded.message, false);
    }
    let shown = stands.map(|stands| MessageView {
        error: shard.state.error_of(&stands).map(str::to_owned),
        state: stands.state,
        attempts: stands.attempts,
        first_delivered_ms: stands.first_delivered_ms,
        message: loaded.message,
    });
    let _ = answer.send(shown.map(|view| (view, is_over)).ok_or(missing));
}

/// Deletes a message, or marks it if it is `running`; `bytes` is its size, if it was never delivered.
fn cancel(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    seq: Seq,
    place: Place,
    bytes: u32,
    (running, answer): (bool, ReplyTo<Cancelled>),
) -> FollowUp {
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue)) else {
        let _ = answer.send(Err(shard.no_queue(queue)));
        return FollowUp::Nothing;
    };
    let name = || runtime.meta.name.clone();
    let in_flight = |why| Fault::MessageInFlight { queue: name(), seq, why };
    let item = match state.withdrawable(seq, place, bytes) {
        Ok(item) => item,
        Err(Stays::InFlight) if running => {
            deliver::cancel_delivery(shard, queue, place, answer);
            return FollowUp::Nothing;
        }
        Err(stays) => {
            let fault = match stays {
                Stays::Gone => Fault::NoMessage { queue: name(), seq },
                Stays::InFlight => in_flight("a consumer has it"),
                Stays::InTransfer => in_flight("it is moving to another queue"),
            };
            // What it says may not be durable yet.
            shard.answer_when_durable(answer, Err(fault));
            return FollowUp::Nothing;
        }
    };
    let stands = state.stands(seq, place, &shard.frame());
    let was = stands.map_or(MessageState::Ready, |stands| stands.state);
    let next_seq = shard.next_seq(queue);
    let event = Event::Withdrawn { queue, next_seq, to: None, items: vec![item] };
    shard.event_with_answer(event, answer, Cancelled { seq, was });
    deliveries.forget_read(shard, queue, &[item]);
    shard.touch(queue);
    FollowUp::Dispatch(queue)
}

/// Reads a message; none if its record is not there. Blocks.
fn read_one(sources: &Sources, at: Wanted) -> Result<Option<Loaded>, String> {
    let ReadDone { found, error, .. } = read_places(sources, vec![at]);
    match (found.into_iter().next(), error) {
        (None, Some(error)) => Err(error.to_string()),
        (found, _) => Ok(found),
    }
}

/// Looks for a message among those that were never delivered. Blocks.
pub(super) fn search(
    sources: &Sources,
    ranges: &Ranges,
    seq: Seq,
) -> Result<Option<Loaded>, ReadError> {
    let mut unread = None;
    for (band, from, to) in ranges {
        let Some(log) = sources.log(*band) else { continue };
        match search_log(log, *band, *from..*to, seq) {
            Ok(None) => {}
            Ok(found) => return Ok(found),
            // It may be in another one.
            Err(error) => unread = Some(error),
        }
    }
    unread.map_or(Ok(None), Err)
}

/// An error only if the message may be among damaged records.
fn search_log(
    log: &LaneLog,
    band: Band,
    range: std::ops::Range<Offset>,
    seq: Seq,
) -> Result<Option<Loaded>, ReadError> {
    let mut unread = None;
    match last_where(log, range, |found| found.last_id <= seq.0, &mut unread)? {
        Some(found) if found.last_id == seq.0 => message_at(log, band, Offset(found.offset.0 - 1)),
        _ => unread.map_or(Ok(None), Err),
    }
}

fn message_at(log: &LaneLog, band: Band, offset: Offset) -> Result<Option<Loaded>, ReadError> {
    Ok(log.read_from(offset)?.next()?.and_then(|record| message_of(band, record).ok()))
}
