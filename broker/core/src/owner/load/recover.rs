//! Loading a shard: its events since the last snapshot, the ends of its queues' logs, the live idempotency keys. Reads little,
//! and writes only what a shard's very first start needs, and after a crash where its logs end.

use super::events::{Snapshots, drop_unfinished, find_relocated, forecast, replay, scan};
use super::gaps;
use super::high_water::HighWaterMarks;
use super::memory::Needed;
use crate::api::{Band, ByQueue, ID_GAP, QueueId, Seq, Turn};
use crate::boot::Time;
use crate::catalogue::QueueMeta;
use crate::dedup::{self, DedupEntry, DedupIndex, Digests, Key};
use crate::event::{Entry, Place};
use crate::logs::ends::{self, Extent};
use crate::logs::{Log, NotWhole, Store};
use crate::message::{self, Life, Reference};
use crate::owner::command::Ends;
use crate::owner::shard::{
    Contents, DEDUP_BYTES, Lane, LaneLog, LaneState, Layout, Runtime, SharedUnmoved, Sources,
    Unmoved, confirmed_bytes, last_where, message_of, unwrap_relocated,
};
use crate::state::memory::{LOG, QUEUE, of_backlog};
use crate::state::{self, Queue, Waiting};
use crate::young::YoungReplay;
use plimsoll::error::{OpenError, PublishError, ReadError};
use plimsoll::fs::FileSystem;
use plimsoll::{LogName, NewRecord, Offset, WriteClass};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The most records of one log that are read for their keys, unless tenants share that log. The index holds no more.
const DEDUP_READ: u64 = 600_000;

/// Why a shard cannot be loaded.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Open(#[from] NotWhole),
    #[error("{log}: {error}")]
    Read { log: LogName, error: ReadError },
    #[error("{log}, record {offset}: {why}")]
    Record { log: LogName, offset: Offset, why: String },
    #[error("{log}: {error}")]
    Write { log: LogName, error: Box<PublishError> },
    #[error("{0}")]
    Said(String),
    #[error("{0}")]
    Memory(Arc<Needed>),
}

impl LoadError {
    /// There was no room to open a log, as for a new one.
    pub(super) fn is_no_space(&self) -> bool {
        matches!(self, Self::Open(NotWhole::Open(OpenError::Disk(disk))) if disk.is_no_space())
    }

    /// What clients and operators are told while a log that holds messages does not open.
    pub(super) fn queue_trouble(&self) -> String {
        format!("a log of the queue cannot be read: {self}")
    }
}

/// A shard as it was found.
pub(crate) struct LoadedShard {
    pub(super) contents: Contents,
    pub(super) high_water: HighWaterMarks,
    /// Until its owner is charged.
    _needed: Needed,
}

impl LoadedShard {
    pub(crate) const fn state(&self) -> &state::Shard {
        &self.contents.state
    }

    /// Messages of `from` may have arrived in a queue, behind these ends. Says whether the queue is one of this shard.
    pub(crate) fn expect(&mut self, queue: QueueId, from: QueueId, ends: &Ends) -> bool {
        let runtime = self.contents.queues.get_mut(&queue);
        runtime.map(|runtime| runtime.expected.insert(from, ends.clone())).is_some()
    }

    /// For a reader that needs no owner.
    pub(in crate::owner) fn into_contents(self) -> (Contents, Store) {
        (self.contents, self.high_water.files.store)
    }

    /// The queue whose logs have the messages of this one.
    pub(crate) fn log_owner(&self, queue: QueueId) -> QueueId {
        self.contents.queues.get(&queue).and_then(|runtime| runtime.topic).unwrap_or(queue)
    }

    pub(crate) fn why_not_served(&self, queue: QueueId) -> Option<&str> {
        Some(&self.contents.queues.get(&queue)?.unreadable.as_ref()?.0)
    }
}

/// A queue of the catalogue; and why it is not to be served, if a later version gave it settings that are not known.
pub(crate) type Catalogued = (QueueMeta, Option<String>);

/// Why a queue is not served of which a later version has written events that are not known.
const NEWER_EVENTS: &str = "a later version of Plimsoll has written events of this queue that this version cannot read: start that \
                            version, or delete the queue; until then the event log of its shard keeps growing";

/// Loads a shard. Blocks.
///
/// # Errors
/// Of opening and reading its logs. Those of queues that cannot be opened stand by themselves: the others are served.
pub(crate) fn load(
    time: &Time,
    layout: Layout,
    listed: Vec<Catalogued>,
    present: &HashSet<(QueueId, Band)>,
    files: Files,
) -> Result<LoadedShard, LoadError> {
    let ids: HashSet<QueueId> = listed.iter().map(|(meta, _)| meta.id).collect();
    let store = &files.store.clone();
    let mut high_water = HighWaterMarks::read(layout.shard, files, |id| ids.contains(&id));
    let name = crate::logs::events(layout.shard);
    let events = store.open_known(&name, true, high_water.end_of(&name))?;
    if let Some(why) = high_water.missing(&events) {
        // What was acknowledged since then would come back.
        return Err(LoadError::Said(format!("{why}: bring its files back")));
    }
    if events.tail() == Offset(0) {
        if present.iter().any(|(id, _)| ids.contains(id)) {
            let log = events.name();
            if !high_water.files.given_up.contains(&layout.shard) {
                return Err(LoadError::Said(ends::no_events(log.as_str(), layout.shard)));
            }
            tracing::warn!(
                %log,
                "the event log was given up: all messages still stored in its queues will be delivered again"
            );
        }
        // The log has a file from now on, so that events go on when there is no space for one.
        for entry in Entry::snapshot(state::Shard::new().snapshot()) {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            let written = events.publish(WriteClass::Coordination, &[NewRecord::new(&bytes)]);
            written.map_err(|error| LoadError::Write {
                log: events.name().clone(),
                error: Box::new(error),
            })?;
        }
    }
    let mut dedup = DedupIndex::new(layout.key, DEDUP_BYTES, layout.key_window_ms);
    dedup.tenancy = Arc::clone(&high_water.files.tenancy);
    dedup.charge_to(&high_water.files.memory);
    listed.iter().for_each(|(meta, _)| dedup.configure(meta.id, &meta.settings));
    let (mut young, Snapshots { whole, unfinished }) = scan(&events, time, &mut dedup)?;
    let (snapshot_at, from) = (whole.unwrap_or_default(), whole.unwrap_or(events.head()));
    let (mut needed, entries) =
        (Needed::new(&high_water.files.memory), forecast(&events, from, &ids, time)?);
    let lanes = BTreeSet::from_iter(present.iter().copied().filter(|(id, _)| ids.contains(id)));
    let logs = lanes.len();
    needed.add(entries + QUEUE * ids.len() as u64 + LOG * logs as u64);
    if !needed.fits() {
        return Err(LoadError::Memory(needed.into()));
    }
    let (mut state, has_lost_events) = replay(&events, from, &listed, time)?;
    needed.release(entries.saturating_sub(state.entry_memory()));
    let mut lacks_memory = false;
    let (Files { fs, dir, .. }, name) = (&high_water.files, events.name().as_str());
    if let Some(why) =
        young.missing_from().and_then(|from| ends::no_young(&**fs, &dir.join("logs"), name, from))
    {
        return Err(LoadError::Said(why));
    }
    // The first one stays, because the next start would take an empty log for a lost one.
    if let Some(from) = unfinished.filter(|from| *from > Offset::ZERO) {
        drop_unfinished(&events, from.max(high_water.end_of(name)))?;
    }
    let mut unmoved = Unmoved { is_used: young.is_used, ..Unmoved::default() };
    let dedup_log = store.open(&crate::logs::dedup(layout.shard), true)?;
    let side_log = store.open(&crate::logs::side(layout.shard), true)?;
    if has_lost_events {
        find_relocated(&mut state, &side_log, time)?;
    }
    if !planted!("held_keys_not_loaded") {
        state.queues().for_each(|(id, queue)| dedup.hold(id, queue.held_keys().keys()));
    }
    let saved = restore_carried(&mut dedup, &dedup_log, listed.len(), time)?;
    let mut queues = ByQueue::default();
    let mut next_seq = ByQueue::default();
    for (meta, newer) in listed {
        let id = meta.id;
        let first = meta.first_seq();
        let mut runtime = Runtime::new(meta);
        runtime.has_groups |= state.queue(id).is_some_and(state::Queue::has_groups);
        let mut next = state.queue(id).map_or(first, state::Queue::next_seq).max(first);
        // Each band that was ever published to has a log.
        let there = || lanes.range(Band::of_queue(id)).map(|(_, band)| *band);
        let newer = newer.or_else(|| state.is_newer(id).then(|| NEWER_EVENTS.to_owned()));
        if newer.is_some() {
            state.still(id);
            runtime.newer.clone_from(&newer);
        }
        let missing = || {
            missing(&state, &high_water, &young, id, present)
                .filter(|_| !runtime.is_subscription())
                .or(lost_relocated(&state, id, &side_log))
        };
        if let Some(why) = newer.or_else(missing) {
            runtime.refuse(why, there());
        }
        for band in there().filter(|_| !runtime.is_refused()).collect::<Vec<_>>() {
            let from = state.queue(id).map_or(Offset(0), |queue| queue.cursor(band));
            let taken_to = state.queue(id).map_or(Offset(0), |queue| queue.taken_to(band));
            let noted = high_water.of(id, band).map_or(Offset::ZERO, |extent| extent.to);
            let own = high_water.files.open_band(id, band, noted.max(taken_to));
            let young = SharedUnmoved::new(young.finish(
                id,
                band,
                own.as_ref().ok().map(|(own, _)| own.durable()),
                taken_to,
            ));
            unmoved.add((id, band), &young);
            let log = own.map(|own| LaneLog::new(band, own, young.clone(), events.clone()));
            let backlog = log
                .as_ref()
                .map_or(0, |log| log.durable().0.saturating_sub(taken_to.max(log.head()).0));
            needed.add(of_backlog(&runtime.meta.settings, band).saturating_mul(backlog));
            // The other queues are still counted, for the error's amount.
            lacks_memory |= !needed.fits();
            if lacks_memory {
                continue;
            }
            let read = |log: LaneLog| {
                let now = time.stamp();
                let saved_to =
                    saved.get(&(id, band)).map_or(Offset(0), |to| log.own.durable().min(*to));
                let is_shared = || dedup.tenancy.is_shared(runtime.meta.name.as_str());
                let keys_from = keys_since(&log.own, time, dedup.window_ms(id), is_shared)
                    .min(dedup.held_from(id, band).max(log.own.head()))
                    .max(saved_to);
                let has_all = published_keys(
                    &log,
                    band,
                    dedup.digests(),
                    keys_from,
                    |key, entry, millis| {
                        dedup.restore_message(id, key, entry, millis, &now);
                    },
                )?;
                dedup.lacks_some |= !has_all;
                Ok((find_waiting(&log, band, from, time, state.queue(id))?, last_head(&log)?, log))
            };
            let (found, last, log) = match log.and_then(read) {
                Ok(opened) => opened,
                Err(error) => {
                    tracing::error!(queue = %runtime.meta.name, %error, "a queue's log cannot be opened");
                    runtime.unreadable = Some((error.queue_trouble(), Duration::ZERO));
                    let total = state.queue(id).map_or(0, |queue| confirmed_bytes(queue, band));
                    let mut lane = Lane::new(LaneState::Opening, total);
                    (lane.exists, lane.unseen, lane.unmoved) = (true, true, young);
                    runtime.lanes.insert(band, lane);
                    continue;
                }
            };
            if let Some(why) = shrunk(&state, id, band, &log, high_water.of(id, band))
                .or_else(|| {
                    high_water.files.beheaded(&state, id, band, &log.own, high_water.of(id, band))
                })
                .or_else(|| {
                    let needed = || {
                        Some(Sources::new(&runtime, &side_log).needed_volumes(
                            state.queue(id)?,
                            band,
                            &log,
                        ))
                    };
                    high_water.missing_parts(id, band, &log.parts, || needed().unwrap_or_default())
                })
            {
                runtime.refuse(why, there());
                break;
            }
            next = next.max(confirm_log(&mut state, id, band, &log, (first, last), &side_log));
            restore_waiting(&mut state, id, band, found);
            let total = state.queue(id).map_or(0, |queue| confirmed_bytes(queue, band));
            runtime.lanes.insert(band, Lane::new(LaneState::Open(log), total));
        }
        // Those of a queue that is refused are kept for when its files are back.
        for band in young.bands(id) {
            unmoved.add((id, band), &SharedUnmoved::new(young.finish(id, band, None, Offset(0))));
        }
        next_seq.insert(id, next);
        queues.insert(id, runtime);
    }
    if lacks_memory {
        return Err(LoadError::Memory(needed.into()));
    }
    super::subscriptions::load(&mut state, &mut queues, &high_water);
    state.trim_buried(|all| dedup.sharers(all));
    high_water.note_at_start(layout, &queues, [&events, &side_log]);
    let contents = Contents {
        least_bytes: state.least_snapshot_bytes(),
        state,
        queues,
        next_seq,
        events,
        dedup,
        dedup_log,
        side_log,
        unmoved,
        snapshot_at,
    };
    Ok(LoadedShard { contents, high_water, _needed: needed })
}

/// Finds what waits in a band for its time, and until when in boot time. Blocks.
///
/// # Errors
/// Of reading on from `from` in a band that is delivered by time: what is not known to wait there would never be delivered.
pub(super) fn find_waiting(
    log: &LaneLog,
    band: Band,
    from: Offset,
    time: &Time,
    known: Option<&Queue>,
) -> Result<Vec<Waiting>, LoadError> {
    let (mut found, now) = (Vec::new(), time.stamp());
    if band.turn() != Turn::Due {
        return Ok(found);
    }
    let wait = |offset, millis, NewRecord { headers, payload }: NewRecord<'_>| {
        // What is no message is passed over when it is read.
        let left_ms = Life::delay(headers, millis).map_or(0, |delay| delay.left_ms(&now));
        let len = Reference::of(headers, payload).map_or(payload.len(), |parts| parts.bytes());
        let bytes = message::decode_size(headers, len).unwrap_or(0);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let is_gone = known.is_some_and(|queue| queue.was_taken(Place { band, offset }));
        (!is_gone).then(|| Waiting::new(offset, now.boot_ms.saturating_add(left_ms), bytes))
    };
    let read = |error| LoadError::Read { log: log.name().clone(), error };
    let mut reader = log.read_past_gap(from.max(log.head())).map_err(read)?;
    while let Some(one) = reader.next_with(wait).map_err(read)? {
        found.extend(one);
    }
    Ok(found)
}

/// Tells the state what waits in a log that was read, once its end is known.
pub(super) fn restore_waiting(
    state: &mut state::Shard,
    id: QueueId,
    band: Band,
    found: Vec<Waiting>,
) {
    if band.turn() == Turn::Due
        && let Some(mut queue) = state.queue_mut(id)
    {
        queue.restore_waiting(band, found);
    }
}

/// Whether a log of a queue is not there that was: messages were delivered from it, or its end was noted. As a new one it would
/// give out their numbers again.
fn missing(
    state: &state::Shard,
    high_water: &HighWaterMarks,
    young: &YoungReplay,
    id: QueueId,
    present: &HashSet<(QueueId, Band)>,
) -> Option<String> {
    let queue = state.queue(id)?;
    let delivered = queue.bands().map(|(band, _)| band);
    let delivered = delivered.filter(|band| queue.taken_to(*band) > Offset(0));
    let gone = |band: &Band| !present.contains(&(id, *band));
    let band = delivered.chain(high_water.bands(id)).chain(young.bands(id)).find(gone)?;
    Some(format!("{} is missing: bring it back, or delete the queue", crate::logs::queue(id, band)))
}

/// Whether messages of a queue are in files of the side log that are not there.
fn lost_relocated(state: &state::Shard, id: QueueId, side: &Log) -> Option<String> {
    let (last, end) = (state.queue(id)?.side_last()?, side.durable());
    let why = || {
        let log = side.name();
        format!(
            "{log} ends at {end}, and has a message of this queue at {last}: bring its files back, or delete the queue"
        )
    };
    (end <= last).then(why)
}

/// Whether a log ends before messages that were delivered from it, or before where it is known to have ended: some of its files
/// are gone. Other messages would get their places, and count as delivered with the next start.
pub(super) fn shrunk(
    state: &state::Shard,
    id: QueueId,
    band: Band,
    log: &LaneLog,
    known: Option<Extent>,
) -> Option<String> {
    let (end, cursor) = (log.own.durable(), state.queue(id)?.taken_to(band));
    let first_unmoved = log.unmoved.lock().first();
    let hole = first_unmoved.filter(|first| *first > end);
    let lacks_files = hole.is_some() || known.is_some_and(|known| known.to > end);
    let why = if log.tail() < cursor || lacks_files && end < cursor {
        format!("{} ends at {end}, and messages up to {cursor} were delivered", log.name())
    } else if let Some(first) = hole {
        format!("{} ends at {end}, and held messages up to {first}", log.name())
    } else {
        let known = known?;
        ends::missing(log.name().as_str(), known, Some(Extent { from: known.from, to: end }))?
    };
    Some(format!("{why}: bring its files back, or delete the queue"))
}

/// Where a shard has its logs, and their files for a look at what only the headers say.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) store: Store,
    pub(crate) fs: Arc<dyn FileSystem>,
    /// The data directory.
    pub(crate) dir: PathBuf,
    /// The shards that may start without events though their queues have messages.
    pub(crate) given_up: BTreeSet<u8>,
    pub(crate) tenancy: Arc<crate::share::Tenancy>,
    pub(crate) memory: Arc<crate::share::MemoryAccount>,
}

impl Files {
    /// Whether a log begins behind messages that are not finished, and neither its owner has freed them nor a repair declared them
    /// lost: its first files are gone. Reads headers only where that may be. Blocks.
    pub(super) fn beheaded(
        &self,
        state: &state::Shard,
        id: QueueId,
        band: Band,
        log: &Log,
        known: Option<Extent>,
    ) -> Option<String> {
        let (floor, known) = (state.queue(id)?.floor(band), known?);
        let least = floor.max(known.from);
        if log.head() <= least {
            return None;
        }
        let dir = self.dir.join("logs").join(log.name().as_str());
        let from = match ends::begin(&*self.fs, &dir) {
            Ok(from) => from.unwrap_or(log.head()),
            Err(error) => return Some(error.to_string()),
        };
        let found = Extent { from, to: known.to };
        let why = ends::missing(log.name().as_str(), Extent { from: least, ..known }, Some(found))?;
        Some(format!("{why}: bring its files back, or delete the queue"))
    }
}

/// Fails if another replica may have what this one cannot read. Without it, a retried publish would be stored twice, or a message's
/// number be given again. Only a sole replica reports damage as such.
fn check_lost(log: &LaneLog, error: &ReadError) -> Result<(), LoadError> {
    let is_lost = matches!(error, ReadError::Damaged(_) | ReadError::Gone { .. });
    if is_lost || matches!(log.own, Log::Local(_)) || planted!("leads_without_keys") {
        return Ok(());
    }
    Err(LoadError::Read { log: log.name().clone(), error: error.clone() })
}

/// The head of a log's last message, before any gap at its end; none if it holds none, or that is damaged.
pub(super) fn last_head(log: &LaneLog) -> Result<Option<message::MessageHead>, LoadError> {
    let end = gaps::end_before(&gaps::declared(&log.own), log.durable());
    let Some(last) = end.0.checked_sub(1) else { return Ok(None) };
    let head = log.read_from(Offset(last)).and_then(|mut reader| {
        reader.next_with(|_, _, found| message::decode_known_head(found.headers))
    });
    if matches!(head, Ok(Some(None))) {
        tracing::error!(log = %log.name(), offset = last, "the last record is not a message");
    }
    head.map(Option::flatten).or_else(|error| check_lost(log, &error).map(|()| None))
}

/// Gives the offsets before which queues' logs have no other keys, as far as that was noted.
fn restore_carried(
    dedup: &mut DedupIndex,
    log: &Log,
    queues: usize,
    time: &Time,
) -> Result<BTreeMap<(QueueId, Band), Offset>, LoadError> {
    let read = |error| LoadError::Read { log: log.name().clone(), error };
    let (now, mut saved, mut count) = (time.stamp(), BTreeMap::new(), 0);
    let (has_long, has_held) = (dedup.long_window_ms().is_some(), dedup.has_held());
    for part in dedup_parts(log) {
        // Long entries may be in any file, and so may those of a quiet tenant or queue.
        let has_enough =
            count >= DEDUP_READ && queues == 1 && !dedup.tenancy.is_used() && !has_held;
        if has_enough && !has_long {
            break;
        }
        let mut reader = log.read_past_gap(part.start).map_err(read)?;
        while let Some(record) = reader.next().map_err(read)?.filter(|of| of.offset < part.end) {
            if let Some(all) = dedup::saved::decode(&record.payload) {
                for (of, before) in all {
                    saved.insert(of, saved.get(&of).map_or(before, |known| before.max(*known)));
                }
                continue;
            }
            match dedup::decode(&record.payload) {
                Ok(found) => {
                    for entry in &found.marks {
                        let is_long = dedup.is_long(entry.queue);
                        count += u64::from(!is_long);
                        if is_long || !has_enough {
                            dedup.restore_carried(&found.at, entry, &now);
                        }
                    }
                }
                // Dedup entries guard against doubles only; a bad one must not keep the shard from starting.
                Err(error) => {
                    tracing::error!(log = %log.name(), offset = record.offset.0, %error, "a record of idempotency keys cannot be read and is skipped")
                }
            }
        }
    }
    Ok(saved)
}

/// Tells the state what a log holds, and gives the number that the queue's next message has at least. `first` is the lowest
/// number that the queue gives.
pub(super) fn confirm_log(
    state: &mut state::Shard,
    id: QueueId,
    band: Band,
    log: &LaneLog,
    (first, last): (Seq, Option<message::MessageHead>),
    side: &Log,
) -> Seq {
    state.with_parts.extend(log.parts.last().map(|_| id));
    let mut next = last.map_or(Seq(1), |head| Seq(head.seq.0 + 1));
    let Some(mut queue) = state.queue_mut(id) else { return next };
    let (gaps, end) = (gaps::declared(&log.own), log.durable());
    let newest = Place { band, offset: Offset(end.0.saturating_sub(1)) };
    let is_newest_lost =
        gaps.last().is_some_and(|gap| gap.end == end) || last.is_none() && end > Offset::ZERO;
    if is_newest_lost && !queue.was_taken(newest) {
        // Nothing says which numbers the lost messages had.
        next = Seq(next.max(first).max(queue.next_seq()).0.saturating_add(ID_GAP));
    }
    // A topic's retention needs sums that go on rising after a damaged message, whose size is not known.
    let readable = || {
        queue.settings().topic?;
        Some(last_where(log, log.head()..end, |_| true, &mut None).ok()??.bytes + 1)
    };
    let total = last.map(|head| head.total).or_else(readable).unwrap_or(0);
    queue.confirmed(band, end, total, next);
    restore_relocated(&mut queue, id, band, &log.own, side);
    let (from, to) = (queue.floor(band), log.head());
    if from < to {
        tracing::error!(log = %log.name(), %from, %to, "messages that were not finished are missing");
        queue.pass_gap(band, from..to);
    }
    // Now, because they would count as ready messages until a reader had come to them.
    for gap in gaps {
        if !queue.was_taken(Place { band, offset: Offset(gap.end.0 - 1) }) {
            tracing::error!(log = %log.name(), from = %gap.start, to = %gap.end, "skipping messages that a repair declared lost");
        }
        queue.pass_gap(band, gap);
    }
    next
}

/// From where on a log holds keys that still count.
pub(super) fn keys_since(
    log: &Log,
    time: &Time,
    window_ms: u64,
    is_shared: impl FnOnce() -> bool,
) -> Offset {
    let since = time.wall_ms().saturating_sub(window_ms);
    // Not to be told where, it reads more.
    let from = log.offset_for_time(since).unwrap_or(Offset(0)).max(log.head());
    let newest = Offset(log.durable().0.saturating_sub(DEDUP_READ));
    if newest <= from || is_shared() { from } else { newest }
}

/// The idempotency key of a message, if it has one, and its dedup entry.
pub(super) fn key_of(
    digests: Digests,
    place: Place,
    record: NewRecord<'_>,
) -> Option<(Key<'_>, DedupEntry)> {
    let text = message::decode_key(record.headers).ok()??;
    let (_, message) =
        message::decode(record.headers, bytes::Bytes::copy_from_slice(record.payload), 0).ok()?;
    let mut entry = DedupEntry::of(digests, &message, place);
    if let Some(parts) = Reference::of(record.headers, record.payload) {
        entry.content = parts.content_hash;
        entry.bytes += u32::try_from(parts.missing_bytes()).ok()?;
    }
    Some((Key { publisher: digests.publisher(message.content.owner()), ..text.into() }, entry))
}

/// Finds the messages with keys in a band's own log: key, dedup entry, and when it was written. False if some are lost. Blocks.
pub(super) fn published_keys(
    log: &LaneLog,
    band: Band,
    digests: Digests,
    from: Offset,
    mut each: impl FnMut(Key<'_>, DedupEntry, u64),
) -> Result<bool, LoadError> {
    let result = (|| -> Result<(), ReadError> {
        let (mut reader, end) = (log.read_past_gap(from)?, log.own.durable());
        let mut take = |offset, millis, record: NewRecord<'_>| {
            if let Some((key, entry)) = key_of(digests, Place { band, offset }, record) {
                each(key, entry, millis);
            }
        };
        while reader.position() < end && reader.next_with(&mut take)?.is_some() {}
        Ok(())
    })();
    if let Err(error) = &result {
        check_lost(log, error)?;
        tracing::error!(log = %log.name(), %error, "idempotency keys of this log are lost");
    }
    Ok(result.is_ok())
}

/// The parts in which a load reads the dedup log, until it has more keys than the index keeps. In a cluster that log has all keys in the
/// order of their age, so the newest file comes first.
fn dedup_parts(log: &Log) -> Vec<Range<Offset>> {
    let mut parts = Vec::new();
    let mut end = Offset(u64::MAX);
    if matches!(log, Log::Replicated(..)) {
        for file in log.segments().iter().skip(1).rev() {
            parts.push(file.base..std::mem::replace(&mut end, file.base));
        }
    }
    parts.push(log.head()..end);
    parts
}

/// Takes note of messages that are in the side log only, and that no event names: see [`Unnamed`](crate::state::Unnamed). `log` is
/// that of their band. Blocks.
fn restore_relocated(state: &mut Queue, queue: QueueId, band: Band, log: &Log, side: &Log) {
    for one in state.take_unnamed(band, log.head()) {
        let record = side.read_from(one.at).and_then(|mut reader| reader.next());
        let record = record.ok().flatten().filter(|record| record.offset == one.at);
        let record = record.and_then(|record| unwrap_relocated(Some(queue), one.place, record));
        let found = record.map(|record| message_of(band, record));
        match found.and_then(Result::ok).filter(|loaded| loaded.message.seq == one.seq) {
            Some(loaded) => {
                state.restore_relocated(one, u32::try_from(loaded.bytes()).unwrap_or(u32::MAX));
            }
            None => tracing::error!(
                log = %side.name(), offset = one.at.0, %queue, message = %one.seq, "a message is missing"
            ),
        }
    }
}
