//! Reading a shard's event log at a load: where its snapshots are, how much memory its state will take, and that state.

use super::recover::{Catalogued, LoadError, key_of};
use crate::api::QueueId;
use crate::boot::Time;
use crate::dedup::DedupIndex;
use crate::event::{BadEvent, Entry, Place, YoungEntry};
use crate::logs::Log;
use crate::owner::shard::relocation_event;
use crate::state::memory::Forecast;
use crate::state::{self, Frame, Replay};
use crate::tree::CollectTree;
use crate::young::YoungReplay;
use plimsoll::{NewRecord, Offset};
use std::collections::HashSet;

/// Where snapshots begin in an event log.
#[derive(Default)]
pub(super) struct Snapshots {
    pub(super) whole: Option<Offset>,
    /// The log ends with its parts.
    pub(super) unfinished: Option<Offset>,
}

/// Frees the files of a snapshot that a crash has interrupted. On a full disk the next one needs them.
pub(super) fn drop_unfinished(events: &Log, from: Offset) -> Result<(), LoadError> {
    let Log::Local(log) = events else { return Ok(()) };
    let files = log.segments().iter().filter(|file| file.base >= from).count() as u64;
    // Dropping it takes one file.
    if files < 2 || !log.is_healthy() || log.tail() > log.durable() {
        return Ok(());
    }
    if let Err(error) = log.truncate_from(from) {
        let why = format!("{}: an unfinished snapshot cannot be dropped: {error}", log.name());
        if !log.is_healthy() {
            return Err(LoadError::Said(why));
        }
        tracing::warn!("{why}");
    }
    Ok(())
}

/// Gives each entry of an event log from an offset on to `take`.
fn read_entries(
    events: &Log,
    from: Offset,
    take: &mut dyn FnMut(Offset, Entry) -> Result<(), BadEvent>,
) -> Result<(), LoadError> {
    let read = |error| LoadError::Read { log: events.name().clone(), error };
    let mut reader = events.read_past_gap(from).map_err(read)?;
    while let Some(record) = reader.next().map_err(read)? {
        let taken = Entry::decode(&record.payload).and_then(|entry| take(record.offset, entry));
        taken.map_err(|error| LoadError::Record {
            log: events.name().clone(),
            offset: record.offset,
            why: error.to_string(),
        })?;
    }
    Ok(())
}

/// The memory that [`replay`] will take for entries.
pub(super) fn forecast(
    events: &Log,
    from: Offset,
    queues: &HashSet<QueueId>,
    time: &Time,
) -> Result<u64, LoadError> {
    let (frame, exists) = (Frame::from(time.stamp()), |id| queues.contains(&id));
    let mut forecast = Forecast::new(&frame, &exists);
    read_entries(events, from, &mut |_, entry| {
        forecast.take(&entry);
        Ok(())
    })?;
    Ok(forecast.bytes())
}

/// The state after the last whole snapshot, which begins at `from`, and all later events. Earlier states may have been much larger.
/// Also says whether a repair has declared some of these events lost.
pub(super) fn replay(
    events: &Log,
    from: Offset,
    listed: &[Catalogued],
    time: &Time,
) -> Result<(state::Shard, bool), LoadError> {
    let catalogue = listed.iter().map(|(meta, _)| (meta.id, meta.settings.clone())).collect_tree();
    let mut replay = Replay::new(catalogue, Frame::from(time.stamp()));
    let mut count = 0;
    read_entries(events, from, &mut |_, entry| {
        count += 1;
        replay.take(entry)
    })?;
    Ok((replay.finish(), from.plus(count) < events.durable()))
}

/// Tells the state of all copies in the side log. A lost event may have been the only one that named a copy.
pub(super) fn find_relocated(
    state: &mut state::Shard,
    side: &Log,
    time: &Time,
) -> Result<(), LoadError> {
    let read = |error| LoadError::Read { log: side.name().clone(), error };
    let (mut reader, frame) =
        (side.read_past_gap(side.head()).map_err(read)?, Frame::from(time.stamp()));
    while let Some(copy) = reader.next().map_err(read)? {
        relocation_event(&copy).inspect(|event| state.apply(event, &frame));
    }
    Ok(())
}

/// The unmoved messages, and where snapshots begin. The keys of the messages go to `dedup`.
pub(super) fn scan(
    events: &Log,
    time: &Time,
    dedup: &mut DedupIndex,
) -> Result<(YoungReplay, Snapshots), LoadError> {
    let (now, mut young, mut snapshots) =
        (time.stamp(), YoungReplay::default(), Snapshots::default());
    let (mut begun, mut found, mut count) = (None, 0, 0);
    read_entries(events, events.head(), &mut |offset, entry| {
        count += 1;
        young.take(offset, &entry);
        match entry {
            Entry::SnapshotBegin { parts } => {
                (begun, found) = (Some((offset, parts)), 0);
                snapshots.unfinished.get_or_insert(offset);
            }
            Entry::SnapshotPart(_) => found += 1,
            Entry::SnapshotEnd { parts } => {
                let whole = begun
                    .take()
                    .filter(|(_, wanted)| *wanted == parts && found == u64::from(parts));
                snapshots = Snapshots {
                    whole: whole.map(|(at, _)| at).or(snapshots.whole),
                    unfinished: None,
                };
            }
            _ => snapshots.unfinished = None,
        }
        if let Entry::Young(YoungEntry::Publish { queue, band, record }) = &entry {
            let place = Place { band: *band, offset: record.offset };
            let new = NewRecord { headers: &record.headers, payload: &record.payload };
            if let Some((key, entry)) = key_of(dedup.digests(), place, new) {
                dedup.restore_message(*queue, key, entry, record.millis, &now);
            }
        }
        Ok(())
    })?;
    if events.head() > Offset(0) && snapshots.whole.is_none() {
        if events.head().plus(count) < events.durable() {
            tracing::error!(log = %events.name(), "the snapshot is lost: finished messages may be delivered again, and schedules may be missing");
            return Ok((young, snapshots));
        }
        // Files are missing. They can be brought back, so nothing is guessed.
        return Err(LoadError::Said(format!(
            "{} begins at {} without a whole snapshot: bring back the segments before it",
            events.name(),
            events.head()
        )));
    }
    Ok((young, snapshots))
}
