//! Saves a queue: what was unfinished when it was pinned, and all that came until its cut. The reading needs no owner.

use super::Sink;
use crate::api::{Band, DeadReason, Fault, QueueId, Seq, StoredMessage};
use crate::backup::{self, CHUNK, Count, Message, Record};
use crate::catalogue::QueueEntry;
use crate::event::{Place, Stamp};
use crate::logs::{Log, Store};
use crate::message::{self, BadMessage};
use crate::name::QueueName;
use crate::outcome::Entry;
use crate::owner::command::{Cut, Ends, Pin, Records, elsewhere, stopping};
use crate::owner::load::LoadedShard;
use crate::owner::shard::{Runtime, Shard, Sources, Wanted, read_places};
use crate::state::{self, Known, Queue};
use crate::timetable::Schedule;
use bytes::Bytes;
use plimsoll::Offset;
use plimsoll::error::{ReadError, Stopped};
use std::collections::BTreeMap;
use std::sync::Arc;

fn new_pin(
    (shard, state): (&state::Shard, &Queue),
    runtime: &Runtime,
    mut results: Vec<Entry>,
    now: Stamp,
) -> Arc<Pin> {
    results.retain(|of| of.place.is_none_or(|place| state.is_finished(place)));
    let floor = |number: usize| {
        let band = u8::try_from(number).ok().and_then(Band::stored);
        band.map_or(0, |band| state.floor(band).0).into()
    };
    let held_ms = state.held_ms(|| now);
    let record = backup::Queue {
        name: runtime.meta.name.clone(),
        settings: runtime.meta.config().with_restoring(None),
        paused: state.paused(),
        held_until_ms: (held_ms > 0).then_some(now.wall_ms + held_ms),
        next_id: 0,
        bytes: state.bytes(),
    };
    Arc::new(Pin {
        unfinished: shard.unfinished(state),
        at_ms: now.wall_ms,
        results,
        record,
        floors: std::array::from_fn(floor),
        side_floor: state.kept_relocated().next().map_or(Offset(u64::MAX), |first| first.at),
        keeps_space: false.into(),
    })
}

fn new_cut(
    pin: Arc<Pin>,
    (state, runtime): (&state::Shard, &Runtime),
    next: Seq,
    side: &Log,
    store: &Store,
) -> Cut {
    let is_served = runtime.newer.is_none() && !runtime.is_restoring();
    let damage = (!is_served || runtime.lacks_a_log())
        .then(|| runtime.trouble().unwrap_or_else(|| "a log of the queue is not open".to_owned()));
    let logs = runtime.open_logs().into_iter().filter(|_| is_served);
    let ends = logs.map(|(band, log)| (band, log.durable())).collect();
    let (sources, store) = (Sources::new(runtime, side), store.clone());
    let record = backup::Queue { next_id: next.0, ..pin.record.clone() };
    let schedules = state.timetable(runtime.meta.id).map(|of| of.schedules.clone());
    let (schedules, position) = (schedules.unwrap_or_default(), Offset(0));
    let rest = Reading { pin, sources, store, schedules, ends, position, results: 0 };
    Cut { record, rest: Box::new(rest), count: Count::default(), damage }
}

pub(super) fn pin(shard: &mut Shard<impl Sink>, queue: QueueId) -> Result<Arc<Pin>, Fault> {
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get_mut(&queue))
    else {
        return Err(shard.no_queue(queue));
    };
    if state.transfer().is_some() && runtime.trouble().is_none() {
        return Err(Fault::Unavailable("messages are moving to another queue".into()));
    }
    let mut results = shard.shared.outcomes.all_kept(queue)?;
    results.extend(shard.shared.traces.all_kept(queue)?);
    let pin = new_pin((&shard.state, state), runtime, results, shard.time.stamp());
    runtime.pin = Arc::downgrade(&pin);
    Ok(pin)
}

pub(super) fn cut(shard: &Shard<impl Sink>, queue: QueueId, pin: Arc<Pin>) -> Result<Cut, Fault> {
    let runtime = shard.queues.get(&queue).ok_or_else(|| shard.no_queue(queue))?;
    // Another node may have led the shard in between.
    if runtime.pin.as_ptr() != Arc::as_ptr(&pin) {
        return Err(elsewhere());
    }
    Ok(new_cut(pin, (&shard.state, runtime), shard.next_seq(queue), &shard.side_log, &shard.store))
}

/// All queues of a shard that has no owner.
pub(crate) fn salvage(loaded: LoadedShard, results: &[Entry], now: Stamp) -> Vec<(QueueId, Cut)> {
    let (contents, store) = loaded.into_contents();
    let cut = |(id, runtime): (&QueueId, &Runtime)| {
        let results = results.iter().filter(|of| of.outcome.queue == *id).cloned().collect();
        let pin = new_pin((&contents.state, contents.state.queue(*id)?), runtime, results, now);
        Some((
            *id,
            new_cut(
                pin,
                (&contents.state, runtime),
                *contents.next_seq.get(id)?,
                &contents.side_log,
                &store,
            ),
        ))
    };
    let mut cuts: Vec<_> = contents.queues.iter().filter_map(cut).collect();
    cuts.sort_unstable_by_key(|(id, _)| *id);
    cuts
}

#[derive(Debug)]
struct Reading {
    pin: Arc<Pin>,
    sources: Sources,
    store: Store,
    /// Those that are left.
    schedules: BTreeMap<QueueName, Box<Schedule>>,
    /// The bands that are left. The last one is being read.
    ends: Ends,
    position: Offset,
    /// How many results are written.
    results: usize,
}

/// Where records go.
struct Output<'a> {
    bytes: &'a mut Vec<u8>,
    count: &'a mut Count,
    damage: &'a mut Option<String>,
}

impl Output<'_> {
    fn put(&mut self, pin: &Pin, place: Place, mut stored: StoredMessage, payload: &[u8]) {
        let known = pin.unfinished.known.get(&place);
        stored.content.ttl_ms.take_if(|_| known.is_some_and(|of| of.is_redriven));
        // One that was run before its time must not wait again.
        if known.is_some_and(|of| of.is_ready && of.progress.attempts == 0) {
            let waited_ms = pin.at_ms.saturating_sub(stored.published_ms).max(1);
            stored.content.delay_ms = stored.content.delay_ms.min(waited_ms);
        }
        let state = known.map(|of| of.progress.clone()).unwrap_or_default();
        let message = Message::new(pin.record.name.clone(), stored, state);
        backup::put(self.bytes, &Record::Message(Box::new(message)), payload);
        self.count.messages += 1;
    }

    fn note(&mut self, damage: impl ToString) {
        self.damage.get_or_insert_with(|| damage.to_string());
    }
}

impl Reading {
    /// The next messages before the cursor, each from where it is.
    fn read_known(&mut self, cursor: Place, out: &mut Output<'_>) -> Result<(), ReadError> {
        let (pin, mut bytes) = (&self.pin, 0);
        let known = pin.unfinished.known.range(Place { offset: self.position, ..cursor }..cursor);
        let known = known.take_while(|(_, of)| {
            let fits = bytes < CHUNK;
            bytes += of.bytes as usize + 100;
            fits
        });
        let wanted = |(place, of): (&Place, &Known)| Wanted::new(of.seq, *place, of.relocated);
        let wanted = Vec::from_iter(known.map(wanted));
        self.position = wanted.last().map_or(cursor.offset, |last| last.place.offset.plus(1));
        let read = read_places(&self.sources, wanted);
        for mut found in read.found {
            let payload = std::mem::take(&mut found.message.content.payload);
            out.put(pin, found.place, found.message, &payload);
        }
        for lost in read.lost {
            // Its loss is known, and was reported as its death.
            let dead = pin.unfinished.known.get(&lost.place).and_then(|of| of.progress.dead);
            if dead.is_none_or(|dead| dead.reason != DeadReason::Unreadable) {
                out.note(format_args!("message {} cannot be read", lost.seq));
            }
        }
        read.error.map_or(Ok(()), Err)
    }

    /// The next messages from the cursor on, in the order of their log.
    fn read_log(&mut self, end: Place, out: &mut Output<'_>) -> Result<(), ReadError> {
        let (pin, from) = (&self.pin, std::mem::replace(&mut self.position, end.offset));
        let Some(log) = self.sources.log(end.band) else { return Ok(()) };
        let mut reader = log.read_past_gap(from)?;
        while reader.position() < end.offset && out.bytes.len() < CHUNK {
            let read = reader.next_with(|offset, millis, record| {
                let place = Place { offset, ..end };
                if place < end && !pin.unfinished.is_finished(place) {
                    match message::decode(record.headers, Bytes::new(), millis) {
                        Ok((_, stored)) => out.put(pin, place, stored, record.payload),
                        Err(BadMessage::Stub) => {}
                        Err(why) => {
                            out.note(format_args!("{}, record {offset}: {why}", log.name()))
                        }
                    }
                }
            });
            if read?.is_none() && reader.position() < end.offset {
                return Err(ReadError::Beyond { wanted: end.offset, end: reader.position() });
            }
        }
        self.position = reader.position();
        Ok(())
    }
}

impl Records for Reading {
    fn read(
        &mut self,
        bytes: &mut Vec<u8>,
        count: &mut Count,
        damage: &mut Option<String>,
    ) -> Result<bool, Fault> {
        while let Some((name, schedule)) = self.schedules.pop_first() {
            let (queue, schedule) = (self.pin.record.name.clone(), *schedule);
            let saved = backup::Scheduled { queue, name, schedule };
            backup::put(bytes, &Record::Schedule(Box::new(saved)), &[]);
            if bytes.len() >= CHUNK {
                return Ok(true);
            }
        }
        let mut out = Output { bytes, count, damage };
        if let Some(&(band, end)) = self.ends.last() {
            let cursor = self.pin.unfinished.cursor(band);
            let read = match self.position < cursor {
                true => self.read_known(Place { band, offset: cursor }, &mut out),
                false => self.read_log(Place { band, offset: end }, &mut out),
            };
            self.pin.advance(band, self.position);
            if self.position >= end {
                self.pin.advance(band, Offset(u64::MAX));
                self.ends.pop();
                self.position = Offset(0);
            }
            match read {
                Err(ReadError::Stopped(Stopped::Closed)) => return Err(stopping()),
                Err(why) => out.note(why),
                Ok(()) => {}
            }
        }
        while self.ends.is_empty()
            && out.bytes.len() < CHUNK
            && let Some(entry) = self.pin.results.get(self.results)
        {
            let result = entry.result.as_deref().unwrap_or_default().as_bytes();
            backup::put(out.bytes, &entry.saved(&self.pin.record.name), result);
            self.results += 1;
            out.count.results += u64::from(!entry.is_trace());
        }
        // The next leader knows of no pin.
        match self.store.is_deposed() {
            true => Err(elsewhere()),
            false => Ok(!self.ends.is_empty() || self.results < self.pin.results.len()),
        }
    }
}

/// A queue of which only the settings are left.
pub(crate) fn lost(meta: &QueueEntry, why: String) -> (QueueId, Cut) {
    let record = backup::Queue {
        name: meta.name.clone(),
        settings: meta.config().with_restoring(None),
        paused: false,
        held_until_ms: None,
        next_id: 1,
        bytes: 0,
    };
    (meta.id, Cut { record, rest: Box::new(()), count: Count::default(), damage: Some(why) })
}

impl Records for () {
    fn read(
        &mut self,
        _: &mut Vec<u8>,
        _: &mut Count,
        _: &mut Option<String>,
    ) -> Result<bool, Fault> {
        Ok(false)
    }
}
