//! Reads the unique keys and groups of messages that this owner has not stored itself, and the members of cancelled groups.
//! The queue's publishes and deliveries wait for that.

use super::{Key, Keyed};
use crate::api::{Band, Fault, QueueId};
use crate::bounds;
use crate::owner::deliver::Deliveries;
use crate::owner::publish::{Done, Publishes, Sink, groups};
use crate::owner::shard::{
    LaneLog, Loaded, Mode, Read, ReadDone, Shard, Sources, Wanted, read_range, read_up_to, wanted,
};
use crate::state::groups::Joiner;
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
    joiners: Vec<Joiner>,
    reached: Reached,
}

#[derive(Debug)]
enum Reached {
    Band(Band, Offset),
    Relocated(Offset),
    /// With those that are lost.
    Cancelled(Vec<Loaded>, Vec<Wanted>),
}

enum Unread {
    Band(Band, Range<Offset>),
    /// With their offsets in the side log.
    Relocated(Vec<(Wanted, Offset)>),
    Cancelled(Vec<Wanted>),
}

impl Publishes {
    /// Whether all unique keys of a queue are known. If not, they are being read.
    pub(crate) fn knows_unique(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) -> Result<bool, Fault> {
        if shard.queues.get(&queue).is_none_or(|of| !of.has_keys()) {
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
        if !runtime.meta.settings.unique_key.is_empty()
            && !std::mem::replace(&mut unique.has_key, true)
        {
            unique.known.clear();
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
            let kept =
                state.kept_relocated().skip_while(|of| of.at < from).take(bounds::keys_seen());
            let kept: Vec<_> =
                kept.map(|of| (wanted(state, of.id.seq, of.id.place), of.at)).collect();
            (!kept.is_empty()).then_some(Unread::Relocated(kept))
        });
        let unread = unread.filter(|_| !planted!("unique_keys_not_read"));
        if unread.is_some() && runtime.lanes.values().any(|lane| lane.flying > 0) {
            return None;
        }
        let has_groups = runtime.has_groups && shard.mode == Mode::Running;
        let unread = unread.or_else(|| {
            unique.known_relocated = None;
            has_groups.then(|| unique.groups.advance(shard, queue))?.map(Unread::Cancelled)
        });
        let Some(unread) = unread else { return Some(Ok(true)) };
        if shard.mode != Mode::Running || shard.stopping.is_some() {
            return None;
        }
        let parts = shard.queues.get(&queue)?.meta.settings.unique_key.clone();
        let (secret, sources) = (shard.layout.key, shard.sources(queue)?);
        let joins = has_groups && !planted!("members_not_read");
        unique.is_reading = true;
        let work = shard.block(move || {
            let (messages, reached) =
                match unread {
                    Unread::Band(band, range) => read_band(&sources, band, range)
                        .map(|of| (of.0, Reached::Band(band, of.1)))?,
                    Unread::Relocated(kept) => read_relocated(&sources, &kept)
                        .map(|of| (of.0, Reached::Relocated(of.1)))?,
                    Unread::Cancelled(places) => (Vec::new(), read_cancelled(&sources, &places)?),
                };
            let keyed =
                |of: &Loaded| Some(Keyed::new(Key::of(&secret, &parts, &of.message.content)?, of));
            let joiner = |of: &Loaded| {
                groups::joiner(of.item(), &of.message.content, of.message.published_ms)
            };
            let joiners = messages.iter().take_while(|_| joins).filter_map(joiner).collect();
            Ok(Found { keyed: messages.iter().filter_map(keyed).collect(), joiners, reached })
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
            Ok(Found { keyed, joiners, reached }) => {
                match reached {
                    Reached::Band(band, next) => drop(unique.known.insert(band, next)),
                    Reached::Relocated(next) => unique.known_relocated = Some(next),
                    Reached::Cancelled(found, lost) => {
                        groups::cancel(shard, deliveries, queue, (&found, &lost))
                    }
                }
                unique.groups.early.extend(groups::join(shard, queue, joiners));
                self.add_unique(shard, deliveries, queue, keyed);
            }
            Err(why) => {
                let why = format!("the queue's unique keys or groups cannot be read: {why}");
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
    let ReadDone { what, mut found, error, .. } = read_range(
        sources.queue,
        log,
        band,
        from,
        (bounds::keys_seen().min(sources.ahead_bytes / 64), sources.ahead_bytes),
    );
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

/// The first of these members. Blocks.
fn read_cancelled(sources: &Sources, places: &[Wanted]) -> Result<Reached, ReadError> {
    let ReadDone { found, mut lost, error, .. } = read_up_to(sources, places);
    lost.extend(places.iter().filter(|of| !sources.has(of)));
    error.map_or(Ok(Reached::Cancelled(found, lost)), Err)
}
