//! Saves a queue: what was unfinished when it was pinned, and all that came until its cut. The reading needs no owner.

use super::Sink;
use crate::api::{Band, DeadReason, Fault, QueueId, Seq, StoredMessage};
use crate::backup::{self, Message, Progress, Record};
use crate::bounds;
use crate::event::{Place, Stamp};
use crate::logs::{Log, Store};
use crate::message::{self, BadMessage, Reference};
use crate::outcome::Entry;
use crate::owner::command::{Bookmark, Cut, Pin, Records, Saved, elsewhere, stopping};
use crate::owner::shard::{Runtime, Shard, Sources, Wanted, first_from, read_places};
use crate::state::{self, Known, Queue};
use bytes::Bytes;
use plimsoll::Offset;
use plimsoll::error::{ReadError, Stopped};
use std::collections::BTreeMap;
use std::sync::Arc;

/// So many further pages of dead messages are read with those that are needed now.
const PAGES_AHEAD: usize = 8;

/// Its bands have no ends yet.
pub(super) fn begin_cut(
    (shard, state): (&state::Shard, &Queue),
    runtime: &Runtime,
    mut results: Vec<Entry>,
    now: Stamp,
) -> Cut {
    results.retain(|of| of.place.is_none_or(|place| state.is_finished(place)));
    // Nodes of earlier versions know only the low ones, and free those that a cut does not name.
    let low = Band::all().take_while(|band| band.priority() <= Band::HIGH);
    let bands =
        low.chain(state.bands().map(|(band, _)| band).filter(|band| band.priority() > Band::HIGH));
    let held_ms = state.held_ms(|| now);
    let record = backup::Queue {
        name: runtime.meta.name.clone(),
        settings: runtime.meta.settings.with_restoring(None),
        paused: state.paused(),
        held_until_ms: (held_ms > 0).then_some(now.wall_ms + held_ms),
        next_id: 0,
        bytes: if runtime.is_subscription() { 0 } else { state.bytes() },
        groups: state.saved_groups(now.wall_ms),
        deleted: (0, 0),
    };
    let mut cut = Cut {
        unfinished: shard.unfinished(state),
        pages: state.pages().closed().cloned().collect(),
        at_ms: now.wall_ms,
        schedules: Vec::new(),
        bands: bands.map(|band| (band, state.floor(band).0..u64::MAX)).collect(),
        side_floor: state.side_floor().map_or(u64::MAX, |first| first.0),
        results: results.into_iter().map(|of| (of.saved(&record.name), of.result)).collect(),
        record,
        damage: None,
    };
    if runtime.is_topic() {
        super::topic::add_held(&mut cut, shard, state, &runtime.subscriptions);
    }
    cut
}

pub(super) fn end_cut(mut cut: Cut, (state, runtime): (&state::Shard, &Runtime), next: Seq) -> Cut {
    let is_served = runtime.newer.is_none() && !runtime.is_restoring();
    cut.damage = (!is_served || runtime.lacks_a_log())
        .then(|| runtime.trouble().unwrap_or_else(|| "a log of the queue is not open".to_owned()));
    let floors = std::mem::take(&mut cut.bands);
    for (band, log) in runtime.open_logs().into_iter().rev().filter(|_| is_served) {
        let floor = floors.iter().find(|(of, _)| *of == band).map_or(0, |(_, of)| of.start);
        let end =
            if runtime.is_subscription() { cut.unfinished.taken_to(band) } else { log.durable() };
        cut.bands.push((band, floor.max(log.head().0)..end.0));
    }
    for (name, schedule) in
        state.timetable(runtime.meta.id).into_iter().flat_map(|of| &of.schedules)
    {
        let (queue, name, schedule) = (cut.record.name.clone(), name.clone(), (**schedule).clone());
        cut.schedules.push(Record::Schedule(Box::new(backup::Scheduled { queue, name, schedule })));
    }
    cut.record.next_id = next.0;
    cut
}

pub(crate) fn pin(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    pin: &Arc<Pin>,
) -> Result<Box<Cut>, Fault> {
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get_mut(&queue))
    else {
        return Err(shard.no_queue(queue));
    };
    if state.transfer().is_some() && runtime.trouble().is_none() {
        return Err(Fault::Unavailable("messages are moving to another queue".into()));
    }
    let mut results = shard.shared.outcomes.all_kept(queue)?;
    results.extend(shard.shared.traces.all_kept(queue)?);
    let cut = begin_cut((&shard.state, state), runtime, results, shard.time.stamp());
    pin.advance(&cut, &Bookmark::default());
    runtime.pin = Arc::downgrade(pin);
    Ok(Box::new(cut))
}

pub(crate) fn cut(shard: &Shard<impl Sink>, queue: QueueId, cut: Cut) -> Result<Saved, Fault> {
    let runtime = shard.queues.get(&queue).ok_or_else(|| shard.no_queue(queue))?;
    // Another node may have led the shard in between.
    if runtime.pin.strong_count() == 0 {
        return Err(elsewhere());
    }
    let cut = end_cut(cut, (&shard.state, runtime), shard.next_seq(queue));
    Ok(Saved { cut: Arc::new(cut), logs: Some(open(shard, queue)?) })
}

pub(crate) fn open(shard: &Shard<impl Sink>, queue: QueueId) -> Result<Arc<dyn Records>, Fault> {
    let runtime = shard.queues.get(&queue).ok_or_else(|| shard.no_queue(queue))?;
    Ok(logs(runtime, &shard.side_log, &shard.store))
}

pub(super) fn logs(runtime: &Runtime, side: &Log, store: &Store) -> Arc<dyn Records> {
    Arc::new(Logs {
        sources: Sources::new(runtime, side),
        side: side.clone(),
        store: store.clone(),
    })
}

#[derive(Debug)]
struct Logs {
    sources: Sources,
    side: Log,
    store: Store,
}

/// Where the records of a cut go.
struct Output<'a> {
    cut: &'a Cut,
    bytes: &'a mut Vec<u8>,
    at: &'a mut Bookmark,
    /// Where pages have messages: all that is known of the part that is being read.
    with_pages: BTreeMap<Place, Known>,
}

impl Output<'_> {
    fn known(&self) -> &BTreeMap<Place, Known> {
        if self.with_pages.is_empty() { &self.cut.unfinished.known } else { &self.with_pages }
    }

    fn put(&mut self, place: Place, mut stored: StoredMessage, payload: &[u8]) {
        let known = self.known().get(&place);
        stored.content.ttl_ms.take_if(|_| known.is_some_and(|of| of.is_redriven));
        // One that was run before its time must not wait again.
        if known.is_some_and(|of| of.is_ready && of.progress.attempts == 0) {
            let waited_ms = self.cut.at_ms.saturating_sub(stored.published_ms).max(1);
            stored.content.delay_ms = stored.content.delay_ms.min(waited_ms);
        }
        let own = known.filter(|_| self.cut.record.settings.topic.is_none());
        let state = own.map(|known| known.progress.clone()).unwrap_or_default();
        if self.cut.record.settings.subscription.is_some() {
            return self.put_unfinished(stored.seq.0, state);
        }
        let message = Message::new(self.cut.record.name.clone(), stored, state);
        self.at.count.add_message(&message);
        backup::put(self.bytes, &Record::Message(Box::new(message)), payload);
    }

    fn put_unfinished(&mut self, id: u64, state: Progress) {
        let (queue, after) =
            (self.cut.record.name.clone(), std::mem::replace(&mut self.at.last_id, id));
        let record = backup::Unfinished { queue, after, id, state };
        backup::put(self.bytes, &Record::Unfinished(Box::new(record)), &[]);
    }

    fn note_lost(&mut self, place: Place, seq: Seq) {
        // Else its loss is known, and was reported as its death.
        let dead = self.known().get(&place).and_then(|of| of.progress.dead);
        if dead.is_none_or(|dead| dead.reason != DeadReason::Unreadable) {
            self.note(format_args!("message {seq} cannot be read"));
        }
    }

    fn note(&mut self, damage: impl ToString) {
        self.at.more_damage += u64::from(self.at.damage.is_some());
        self.at.damage.get_or_insert_with(|| damage.to_string());
    }
}

impl Logs {
    /// A backup holds one large message at a time.
    fn put_large(
        &self,
        place: Place,
        mut stored: StoredMessage,
        parts: &Reference,
        out: &mut Output<'_>,
    ) {
        match self.sources.read_parts(place.band, parts) {
            Ok(Some(bytes)) => {
                parts.complete(&mut stored.content, bytes.into());
                let payload = std::mem::take(&mut stored.content.payload);
                out.put(place, stored, &payload);
            }
            Ok(None) => out.note_lost(place, stored.seq),
            Err(why) => out.note(why),
        }
    }

    /// Reads the pages that have the next messages of a lane. Says up to where no other page has any.
    fn read_pages(&self, band: Band, out: &mut Output<'_>) -> Result<u64, ReadError> {
        let (cut, from) = (out.cut, Place { band, offset: Offset(out.at.position) });
        let pages = cut.pages.iter().filter_map(|page| Some((page.from(from)?, page.at())));
        let mut pages = Vec::from_iter(pages);
        pages.sort_unstable_by_key(|(offsets, _)| *offsets.start());
        let begun = pages.partition_point(|(offsets, _)| *offsets.start() <= from.offset.0);
        let count = if begun == 0 { 0 } else { pages.len().min(begun + PAGES_AHEAD) };
        let (read, later) = pages.split_at(count);
        let last = read.iter().map(|(offsets, _)| offsets.end().saturating_add(1)).max();
        let next = later.first().map(|(offsets, _)| *offsets.start());
        let end = last.into_iter().chain(next).min().unwrap_or(u64::MAX);
        out.with_pages.clear();
        for (_, at) in read {
            match self.sources.read_page(*at)? {
                Some(rows) => out.with_pages.extend(rows.iter().map(|row| (row.place, row.into()))),
                None => out.note("a list of dead messages is damaged"),
            }
        }
        if !out.with_pages.is_empty() {
            let others = cut.unfinished.known.range(from..Place { band, offset: Offset(end) });
            out.with_pages.extend(others.map(|(place, known)| (*place, known.clone())));
        }
        Ok(end)
    }

    /// The next messages of a lane.
    fn read_lane(&self, band: Band, end: u64, out: &mut Output<'_>) -> Result<(), ReadError> {
        let (cursor, to) = (out.cut.unfinished.cursor(band).0, self.read_pages(band, out));
        let to = to.inspect_err(|_| out.at.position = end)?;
        match out.at.position < cursor {
            true => self.read_known(Place { band, offset: Offset(cursor.min(to)) }, out),
            false => self.read_log(Place { band, offset: Offset(end.min(to)) }, out),
        }
    }

    /// Ends a subscription's records with the first message of its backlog.
    fn put_backlog(&self, from: Place, out: &mut Output<'_>) -> Result<(), ReadError> {
        let (Some(log), mut unread) = (self.sources.log(from.band), None) else { return Ok(()) };
        let first = first_from(log, from.offset..log.durable(), &mut unread)?;
        unread.map_or(Ok(()), Err)?;
        out.put_unfinished(
            first.map_or(backup::ID_MAX, |first| first.last_id),
            Progress::default(),
        );
        Ok(())
    }

    /// The next messages before the cursor, each from where it is.
    fn read_known(&self, cursor: Place, out: &mut Output<'_>) -> Result<(), ReadError> {
        let (offset, mut bytes) = (Offset(out.at.position), 0);
        let known = out.known().range(Place { offset, ..cursor }..cursor);
        let known = known.take_while(|(_, of)| {
            let fits = bytes < bounds::backup_bytes();
            bytes += of.bytes as usize + 100;
            fits
        });
        let wanted = |(place, of): (&Place, &Known)| Wanted::new(of.seq, *place, of.relocated);
        let wanted = Vec::from_iter(known.map(wanted));
        out.at.position = wanted.last().map_or(cursor.offset.0, |last| last.place.offset.0 + 1);
        let read = read_places(&self.sources, wanted);
        for mut found in read.found {
            if let Some(parts) = &found.parts {
                self.put_large(found.place, found.message, parts, out);
                continue;
            }
            let payload = std::mem::take(&mut found.message.content.payload);
            out.put(found.place, found.message, &payload);
        }
        // The loss of a damaged one was reported when its record was repaired.
        let is_reported = |place| read.damaged.iter().any(|damaged| damaged.item.id.place == place);
        for lost in read.lost.iter().filter(|lost| !is_reported(lost.place)) {
            out.note_lost(lost.place, lost.seq);
        }
        read.error.map_or(Ok(()), Err)
    }

    /// The next messages from the cursor on, in the order of their log.
    fn read_log(&self, end: Place, out: &mut Output<'_>) -> Result<(), ReadError> {
        let (cut, from) = (out.cut, std::mem::replace(&mut out.at.position, end.offset.0));
        let Some(log) = self.sources.log(end.band) else { return Ok(()) };
        let mut reader = log.read_past_gap(Offset(from))?;
        while reader.position() < end.offset && out.bytes.len() < bounds::backup_bytes() {
            let read = reader.next_with(|offset, millis, record| {
                let place = Place { offset, ..end };
                let is_left =
                    !cut.unfinished.is_finished(place) || out.with_pages.contains_key(&place);
                if place < end && is_left {
                    match message::decode(record.headers, Bytes::new(), millis) {
                        Ok((_, stored)) => match Reference::of(record.headers, record.payload) {
                            Some(parts) => self.put_large(place, stored, &parts, out),
                            None => out.put(place, stored, record.payload),
                        },
                        // The loss of a damaged one was reported when its record was repaired.
                        Err(BadMessage::Stub | BadMessage::Damaged) => {}
                        // What salvage puts in the place of a record.
                        Err(_) if record.headers.is_empty() => out
                            .note(format_args!("{}, record {offset}: no copy has it", log.name())),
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
        out.at.position = reader.position().0;
        Ok(())
    }
}

impl Records for Logs {
    fn read(&self, cut: &Cut, at: &mut Bookmark, bytes: &mut Vec<u8>) -> Result<(), Fault> {
        let mut out = Output { cut, bytes, at, with_pages: BTreeMap::new() };
        while out.bytes.len() < bounds::backup_bytes() && !out.at.is_at_end {
            if let Some(schedule) = cut.schedules.get(out.at.schedules) {
                backup::put(out.bytes, schedule, &[]);
                out.at.schedules += 1;
            } else if let Some((band, range)) = cut.bands.get(out.at.bands).cloned() {
                let mut read = self.read_lane(band, range.end, &mut out);
                if out.at.position >= range.end {
                    if cut.record.settings.subscription.is_some() {
                        read = read.and_then(|()| {
                            self.put_backlog(Place { band, offset: Offset(range.end) }, &mut out)
                        });
                    }
                    (out.at.bands, out.at.position) = (out.at.bands + 1, 0);
                }
                match read {
                    Err(ReadError::Stopped(Stopped::Closed)) => return Err(stopping()),
                    Err(why) => out.note(why),
                    Ok(()) if self.sources.log(band).is_none() => out.note("a log is not open"),
                    Ok(()) => {}
                }
            } else if let Some((record, payload)) = cut.results.get(out.at.results) {
                backup::put(out.bytes, record, payload.as_deref().unwrap_or_default().as_bytes());
                out.at.results += 1;
                out.at.count.results += u64::from(matches!(record, Record::Result(_)));
            } else {
                out.at.is_at_end = true;
            }
        }
        // Its logs cannot be read any more, and that is no damage.
        if self.store.is_deposed() { Err(elsewhere()) } else { Ok(()) }
    }

    fn lacks(&self, cut: &Cut, at: &Bookmark) -> bool {
        let head = |band| self.sources.log(band).map_or(0, |log| log.head().0);
        self.side.head().0 > cut.side_floor
            || cut.left(at).any(|(band, range)| range.start < head(band).min(range.end))
    }

    fn store(&self) -> &Store {
        &self.store
    }
}
