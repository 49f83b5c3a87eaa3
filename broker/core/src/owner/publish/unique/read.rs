//! Reads the unique keys of messages that this owner has not stored itself. The queue's publishes and deliveries wait for that.

use super::{Key, Keyed};
use crate::api::{Band, Fault, QueueId};
use crate::owner::deliver::Deliveries;
use crate::owner::publish::{Done, Publishes, Sink};
use crate::owner::shard::{
    KEYS_SEEN, LaneLog, Loaded, Mode, Read, ReadDone, Shard, Sources, Wanted, read_range,
    read_up_to, wanted,
};
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::ops::Range;
use std::time::Duration;

/// Between two tries of a read that fails.
const RETRY: Duration = Duration::from_secs(2);

/// What one read has found.
#[derive(Debug)]
pub(crate) struct Found {
    keyed: Vec<Keyed>,
    /// None for the side log.
    band: Option<Band>,
    next: Offset,
}

enum Unread {
    Band(Band, Range<Offset>),
    /// With their offsets in the side log.
    Relocated(Vec<(Wanted, Offset)>),
}

impl Publishes {
    /// Whether all unique keys of a queue are known. If not, they are being read.
    pub(crate) fn knows_unique(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) -> Result<bool, Fault> {
        if shard.queues.get(&queue).is_none_or(|of| of.meta.settings.unique_key.is_empty()) {
            return Ok(true);
        }
        let known = self.read_unique(shard, queue).unwrap_or(Ok(false));
        if let Some(runtime) = shard.queues.get_mut(&queue) {
            runtime.held_back.reads_keys = matches!(known, Ok(false));
        }
        known
    }

    /// None if it cannot go on now.
    fn read_unique(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) -> Option<Result<bool, Fault>> {
        let (runtime, state) = (shard.queues.get(&queue)?, shard.state.queue(queue)?);
        let unique = self.queues.get_mut(&queue)?.unique.get_or_insert_default();
        if unique.is_reading || runtime.is_restoring() || runtime.newer.is_some() {
            return None;
        }
        if runtime.lacks_a_log() {
            return runtime.unreadable.as_ref().map(|(why, _)| Err(runtime.refusal(why)));
        }
        if let Some((fault, _)) = unique.failed.as_ref().filter(|of| shard.time.elapsed() < of.1) {
            return Some(Err(fault.clone()));
        }
        let band = state.bands().find_map(|(band, of)| {
            let known = unique.known.entry(band).or_default();
            if *known < of.end() {
                *known = state.floor(band).max(*known);
                // Messages may move there while their band is read, so the side log comes last.
                unique.known_relocated.get_or_insert_default();
            }
            (*known < of.end()).then_some(Unread::Band(band, *known..of.end()))
        });
        let unread = band.or_else(|| {
            let from = unique.known_relocated?;
            let kept = state.kept_relocated().skip_while(|of| of.at < from).take(KEYS_SEEN);
            let kept: Vec<_> =
                kept.map(|of| (wanted(state, of.id.seq, of.id.place), of.at)).collect();
            (!kept.is_empty()).then_some(Unread::Relocated(kept))
        });
        let Some(unread) = unread.filter(|_| !planted!("unique_keys_not_read")) else {
            unique.known_relocated = None;
            return Some(Ok(true));
        };
        let is_storing = runtime.lanes.values().any(|lane| lane.flying > 0);
        if is_storing || shard.mode != Mode::Running || shard.stopping.is_some() {
            return None;
        }
        let (secret, parts) = (shard.layout.key, runtime.meta.settings.unique_key.clone());
        let sources = shard.sources(queue)?;
        unique.is_reading = true;
        let work = shard.block(move || {
            let (band, (messages, next)) = match unread {
                Unread::Band(band, range) => (Some(band), read_band(&sources, band, range)?),
                Unread::Relocated(kept) => (None, read_relocated(&sources, &kept)?),
            };
            let keyed =
                |of: &Loaded| Some(Keyed::new(Key::of(&secret, &parts, &of.message.content)?, of));
            Ok(Found { keyed: messages.iter().filter_map(keyed).collect(), band, next })
        });
        shard.spawn(async move {
            let found = work.await.map(|found| found.map_err(|error: ReadError| error.to_string()));
            Done::Unique(queue, Box::new(found.unwrap_or_else(|| Err("no thread".to_owned()))))
        });
        None
    }

    pub(in crate::owner::publish) fn unique_read(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        found: Result<Found, String>,
    ) {
        let Some(unique) = self.unique(queue).filter(|_| shard.mode == Mode::Running) else {
            return;
        };
        unique.is_reading = false;
        match found {
            Ok(Found { keyed, band, next }) => {
                match band {
                    Some(band) => drop(unique.known.insert(band, next)),
                    None => unique.known_relocated = Some(next),
                }
                self.add_unique(shard, deliveries, queue, keyed);
            }
            Err(why) => {
                let why = format!("the queue's unique keys cannot be read: {why}");
                unique.failed =
                    Some((Fault::Unavailable(why.into()), shard.time.elapsed() + RETRY));
            }
        }
        if !matches!(self.knows_unique(shard, queue), Ok(false)) {
            self.advance_waiting(shard, deliveries, queue);
            self.dispatch(shard, deliveries, queue);
            deliveries.end_waits(shard, queue, shard.time.elapsed());
        }
    }
}

/// The first messages of a range, and where the rest begins. Blocks.
fn read_band(
    sources: &Sources,
    band: Band,
    range: Range<Offset>,
) -> Result<(Vec<Loaded>, Offset), ReadError> {
    let Some(log) = sources.log(band) else { return Ok((Vec::new(), range.end)) };
    let from = range.start.max(log.head());
    let ReadDone { what, mut found, error, .. } =
        read_range(sources.queue, log, band, from, KEYS_SEEN);
    let stopped = if let Read::Ahead { next, .. } = what { next } else { from };
    let next = match error {
        None => stopped,
        Some(ReadError::Gone { next, .. }) => next,
        // What is damaged is never delivered, so it has no key.
        Some(ReadError::Damaged(_) | ReadError::Beyond { .. }) => {
            next_file(log, stopped).unwrap_or(range.end)
        }
        Some(error) => return Err(error),
    };
    found.retain(|of| of.place.offset < range.end);
    Ok((found, if next > range.start { next.min(range.end) } else { range.end }))
}

fn next_file(log: &LaneLog, after: Offset) -> Option<Offset> {
    log.own.segments().iter().map(|view| view.base).find(|base| *base > after)
}

/// The same of messages in the side log. Blocks.
fn read_relocated(
    sources: &Sources,
    kept: &[(Wanted, Offset)],
) -> Result<(Vec<Loaded>, Offset), ReadError> {
    let places: Vec<_> = kept.iter().map(|(wanted, _)| *wanted).collect();
    let ReadDone { found, lost, error, .. } = read_up_to(sources, &places);
    let last = kept.get((found.len() + lost.len()).saturating_sub(1));
    error.map_or(Ok((found, last.map_or(Offset(u64::MAX), |(_, at)| at.plus(1)))), Err)
}
