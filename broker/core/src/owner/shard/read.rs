//! Reads messages from a queue's logs: on from an offset, or one by one wherever they are.

use super::lane_log::{LaneLog, LaneReader};
use super::queue::{Loaded, Runtime};
use super::side_log::{unwrap_page, unwrap_relocated};
use super::{Shard, Shared, Sink};
use crate::api::{Band, QueueId, Seq};
use crate::boot::Time;
use crate::bounds;
use crate::event::{DeliveredItem, DeliveryId, Place};
use crate::logs::Log;
use crate::message::{self, Life, Reference};
use crate::share::{Sharer, Taken, Tenant};
use crate::state::pages::Row;
use crate::state::{NEVER, Queue};
use crate::task::guarded_bytes;
use bytes::Bytes;
use plimsoll::error::{ReadError, Stopped};
use plimsoll::{Offset, Record};
use std::ops::Range;
use std::sync::Arc;

/// A read that is bounded gives up after so many failures.
const FAILURES_MAX: usize = 16;

/// What a read gave.
#[derive(Debug)]
pub(crate) struct ReadDone {
    pub(crate) queue: QueueId,
    pub(crate) what: Read,
    pub(crate) found: Vec<Loaded>,
    /// What is no message of ours, or was truncated.
    pub(crate) lost: Vec<Wanted>,
    /// Those that are known to be damaged. If they were wanted by themselves, they are lost too.
    pub(crate) damaged: Vec<Damaged>,
    /// Where the log holds no message. A damaged record is lost, but is no gap.
    pub(crate) gaps: Vec<(Band, Range<Offset>)>,
    pub(crate) error: Option<ReadError>,
}

impl ReadDone {
    pub(crate) const fn new(queue: QueueId, what: Read) -> Self {
        Self {
            queue,
            what,
            found: Vec::new(),
            lost: Vec::new(),
            damaged: Vec::new(),
            gaps: Vec::new(),
            error: None,
        }
    }

    /// Keeps the queue from waiting for messages that this read has shown not to exist.
    pub(crate) fn pass_gaps(&self, state: &mut Queue) {
        self.gaps.iter().for_each(|(band, gap)| state.pass_gap(*band, gap.clone()));
    }
}

/// A message of which no good copy was left.
#[derive(Debug)]
pub(crate) struct Damaged {
    pub(crate) item: DeliveredItem,
    pub(crate) headers: Vec<u8>,
}

impl Damaged {
    /// `None` for any other record.
    #[inline]
    pub(crate) fn of(place: Place, headers: &[u8], payload: &[u8]) -> Option<Self> {
        if !message::is_damaged(headers) {
            return None;
        }
        let id = DeliveryId { seq: message::decode_head(headers).ok()?.seq, place, attempt: 0 };
        let bytes = message::decode_size(headers, payload.len()).unwrap_or(0).try_into().ok()?;
        Some(Self { item: DeliveredItem { id, bytes }, headers: headers.to_vec() })
    }
}

/// What was read.
#[derive(Debug)]
pub(crate) enum Read {
    /// Never delivered messages of a band: from here; where the read ended.
    Ahead { band: Band, from: Offset, next: Offset },
    /// Messages to be delivered again.
    Again(Vec<Wanted>),
}

/// A message that is read by itself, and where: in its band's log, or in the side log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) seq: Seq,
    pub(crate) place: Place,
    relocated: Option<Offset>,
}

impl Wanted {
    pub(crate) const fn new(seq: Seq, place: Place, relocated: Option<Offset>) -> Self {
        Self { seq, place, relocated }
    }

    pub(crate) const fn of_row(row: &Row) -> Self {
        Self::new(row.seq(), row.place, row.relocated)
    }

    /// It is still where it was to be read.
    pub(crate) fn stayed(&self, state: &Queue) -> bool {
        state.relocated_at(self.place) == self.relocated
    }
}

/// The logs that a queue's messages are in.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) queue: QueueId,
    pub(crate) has_groups: bool,
    bands: Vec<(Band, LaneLog)>,
    side: Log,
    /// Whose copies and pages it reads there. A topic reads those of all its subscriptions.
    holder: Option<QueueId>,
    /// A read of several messages ends after so many bytes.
    pub(crate) ahead_bytes: usize,
}

impl Sources {
    pub(crate) fn new(runtime: &Runtime, side: &Log) -> Self {
        let (queue, has_groups) = (runtime.meta.id, runtime.has_groups);
        Self {
            queue,
            has_groups,
            bands: runtime.open_logs(),
            side: side.clone(),
            holder: (!runtime.is_topic()).then_some(queue),
            ahead_bytes: bounds::ahead_bytes(),
        }
    }

    /// The log of a band, if it is open.
    pub(crate) fn log(&self, band: Band) -> Option<&LaneLog> {
        self.bands.iter().find(|(of, _)| *of == band).map(|(_, log)| log)
    }

    /// The record of a message whose copy is `at` in the side log. Blocks.
    pub(crate) fn read_relocated(
        &self,
        place: Place,
        at: Offset,
    ) -> Result<Option<Record>, ReadError> {
        let copy = self.side.read_from(at)?.next()?.filter(|copy| copy.offset == at);
        Ok(copy.and_then(|copy| unwrap_relocated(self.holder, place, copy)))
    }

    /// The page of dead messages that is `at` in the side log. None if it is lost. Blocks.
    pub(crate) fn read_page(&self, at: Offset) -> Result<Option<Vec<Row>>, ReadError> {
        match self.side.read_from(at).and_then(|mut reader| reader.next()) {
            Ok(Some(record)) if record.offset == at => Ok(unwrap_page(self.holder, &record)),
            Ok(_) | Err(ReadError::Damaged(_) | ReadError::Gone { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The bytes of a large message's parts. None if they are lost. Blocks.
    pub(crate) fn read_parts(
        &self,
        band: Band,
        of: &Reference,
    ) -> Result<Option<Vec<u8>>, ReadError> {
        let closed = || Stopped::Failed("a log of the queue is not open".into());
        self.log(band).ok_or_else(closed)?.parts.read(of)
    }

    /// Reads the rest of a message, if it is a large one. Its payload keeps `memory`. None if it is lost. Blocks.
    pub(crate) fn complete(
        &self,
        mut loaded: Loaded,
        memory: Option<Arc<Taken>>,
    ) -> Result<Option<Loaded>, ReadError> {
        if let Some(parts) = loaded.parts.take() {
            let Some(bytes) = self.read_parts(loaded.place.band, &parts)? else { return Ok(None) };
            parts.complete(&mut loaded.message.content, guarded_bytes(bytes, memory));
        }
        Ok(Some(loaded))
    }

    /// Its log is open, and it can be read there.
    pub(crate) fn has(&self, one: &Wanted) -> bool {
        one.relocated.is_some()
            || self.log(one.place.band).is_some_and(|log| !log.is_staged(one.place.offset))
    }
}

/// Completes messages that are shown or moved, within the memory for that.
#[derive(Debug)]
pub(crate) struct Completer(Arc<Shared>);

impl Completer {
    /// Reads at most so many bytes of a large payload, which need none of that memory, or else all.
    pub(crate) fn complete_up_to(
        &self,
        sources: &Sources,
        mut loaded: Loaded,
        most: Option<usize>,
    ) -> Result<Option<Loaded>, String> {
        let (Some(parts), Some(most)) = (&mut loaded.parts, most) else {
            return self.complete(sources, loaded);
        };
        parts.shorten(&mut loaded.message.content, most);
        sources.complete(loaded, None).map_err(|error| error.to_string())
    }

    /// As [`Sources::complete`].
    pub(crate) fn complete(
        &self,
        sources: &Sources,
        loaded: Loaded,
    ) -> Result<Option<Loaded>, String> {
        if loaded.parts.is_none() {
            return Ok(Some(loaded));
        }
        let memory =
            self.0.large.for_others.try_take(&self.0.tenant(sources.queue), loaded.bytes() as u64);
        let memory = memory
            .ok_or("other large messages are using the memory that this read needs; try again")?;
        sources.complete(loaded, Some(memory.into())).map_err(|error| error.to_string())
    }
}

impl Shared {
    /// Whose share of memory the payloads of a queue take.
    pub(crate) fn tenant(&self, queue: QueueId) -> Tenant {
        match self.registry.tenancy.sharer(queue.0, None::<()>) {
            Sharer::Prefix(prefix) if !prefix.is_empty() => Some(prefix.into()),
            _ => None,
        }
    }
}

impl<D: Sink> Shard<D> {
    pub(crate) fn completer(&self) -> Completer {
        Completer(Arc::clone(&self.shared))
    }

    pub(crate) fn sources(&self, queue: QueueId) -> Option<Sources> {
        Some(Sources {
            ahead_bytes: self.ahead_bytes(),
            ..Sources::new(self.queues.get(&queue)?, &self.side_log)
        })
    }
}

/// A record as a message.
pub(crate) fn message_of(band: Band, record: Record) -> Result<Loaded, message::BadMessage> {
    let place = Place { band, offset: record.offset };
    let parts = Reference::of(&record.headers, &record.payload).map(Box::new);
    let (_, message) =
        message::decode(&record.headers, Bytes::from(record.payload), record.millis)?;
    let life = Life::of(&record.headers, &message)?;
    Ok(Loaded { place, message, life, parts })
}

/// Reads on from an offset, up to so many messages or bytes. Blocks.
pub(crate) fn read_range(
    queue: QueueId,
    log: &LaneLog,
    band: Band,
    from: Offset,
    (most, bytes_max): (usize, usize),
) -> ReadDone {
    let mut done = ReadDone::new(queue, Read::Ahead { band, from, next: from });
    done.found.reserve(most.min(bytes_max / 1_024));
    let (mut next, mut bytes) = (from, 0);
    let mut after_message = from;
    let result = (|| -> Result<(), ReadError> {
        let mut reader = log.read_past_gap(from)?;
        next = reader.position();
        while done.found.len() + done.damaged.len() < most && bytes < bytes_max {
            let Some(record) = reader.next()? else {
                next = next.max(reader.position());
                break;
            };
            let offset = record.offset;
            next = offset.plus(1);
            match Damaged::of(Place { band, offset }, &record.headers, &record.payload) {
                Some(damaged) => done.damaged.push(damaged),
                None => match message_of(band, record) {
                    Ok(loaded) => {
                        bytes += loaded.bytes();
                        done.found.push(loaded);
                    }
                    Err(message::BadMessage::Stub) => continue,
                    Err(error) => {
                        tracing::error!(log = %log.name(), offset = offset.0, %error, "a record is not a message; skipped");
                        continue;
                    }
                },
            }
            done.gaps.extend((after_message < offset).then_some((band, after_message..offset)));
            after_message = next;
        }
        Ok(())
    })();
    done.gaps.extend((after_message < next).then_some((band, after_message..next)));
    done.error = result.err();
    done.what = Read::Ahead { band, from, next };
    done
}

pub(crate) fn wanted(state: &Queue, seq: Seq, place: Place) -> Wanted {
    Wanted { seq, place, relocated: state.relocated_at(place) }
}

/// Reads single messages. Blocks.
pub(crate) fn read_places(sources: &Sources, places: Vec<Wanted>) -> ReadDone {
    read_within(sources, places, (usize::MAX, usize::MAX))
}

fn read_within(
    sources: &Sources,
    places: Vec<Wanted>,
    (mut bytes, mut failures): (usize, usize),
) -> ReadDone {
    let mut found = Vec::new();
    let (mut lost, mut damaged, mut gaps) = (Vec::new(), Vec::new(), Vec::new());
    let mut failed = None;
    // A reader that stands at the next message saves the search for it.
    let mut last: Option<(Band, LaneReader<'_>)> = None;
    for &one in &places {
        if bytes == 0 || failures == 0 {
            break;
        }
        let Wanted { place, relocated, .. } = one;
        let at = place.offset;
        let record = match (relocated, sources.log(place.band)) {
            (Some(copy), _) => sources.read_relocated(place, copy),
            (None, Some(log)) if log.is_staged(at) => continue,
            (None, Some(log)) => {
                let there =
                    last.take().filter(|(band, of)| *band == place.band && of.position() == at);
                there.map_or_else(|| log.read_from(at), |(_, reader)| Ok(reader)).and_then(
                    |mut reader| {
                        let record = reader.next()?;
                        last = Some((place.band, reader));
                        Ok(record)
                    },
                )
            }
            (None, None) => continue,
        };
        let record = record.map(|record| record.filter(|record| record.offset == at));
        if let Ok(Some(record)) = &record
            && let Some(found) = Damaged::of(place, &record.headers, &record.payload)
        {
            lost.push(one);
            damaged.push(found);
            continue;
        }
        match record.map(|record| message_of(place.band, record?).ok()) {
            Ok(Some(loaded)) => {
                bytes = bytes.saturating_sub(loaded.bytes().max(256));
                found.push(loaded);
            }
            Ok(None) | Err(ReadError::Gone { .. } | ReadError::Beyond { .. }) => {
                lost.push(one);
                gaps.push((place.band, at..at.plus(1)));
            }
            Err(ReadError::Damaged(_)) => lost.push(one),
            Err(error) => (failed, failures) = (Some(error), failures - 1),
        }
    }
    let (queue, what) = (sources.queue, Read::Again(places));
    ReadDone { queue, what, found, lost, damaged, gaps, error: failed }
}

/// Reads single messages, up to the bounds of the look-ahead. Blocks.
pub(crate) fn read_up_to(sources: &Sources, places: &[Wanted]) -> ReadDone {
    read_within(sources, places.to_vec(), (sources.ahead_bytes, FAILURES_MAX))
}

/// Until when a message lives, in boot time.
pub(crate) fn until_ms(life: Option<&Life>, time: &Time) -> u64 {
    let now = time.stamp();
    life.map_or(NEVER, |life| now.boot_ms.saturating_add(life.left_ms(&now)))
}
