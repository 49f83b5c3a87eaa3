//! Frees the parts of finished large messages, and relocates those that keep old files.
//!
//! Which parts are needed is read from the band's records, so parts that never got one go too. This takes turns with other relocations:
//! no record may move to the side log while it is being looked for.

use super::defer::read_waiting;
use super::relocate::{AGAIN, Copied, files, times, worth};
use super::truncate::{quiet, worth_skipping};
use super::{Done, Reclaimer, Sink};
use crate::api::{Band, QueueId, Seq, Turn};
use crate::bounds;
use crate::event::{DeliveryId, Place};
use crate::logs;
use crate::message::Reference;
use crate::owner::load::forget;
use crate::owner::shard::{
    LaneId, LaneLog, Mode, Runtime, Shard, Sources, Volume, append_copy, check_room, message_of,
    wrap_relocated,
};
use crate::state::{Kept, Queue};
use crate::task::on_other_thread;
use plimsoll::error::ReadError;
use plimsoll::{Level, NewRecord, Offset, Record, WriteClass};
use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

/// How often a round of all logs begins.
const EVERY: Duration = Duration::from_millis(100);
/// The most bytes of records that one step reads.
const SCAN_BYTES: usize = 128 << 20;

type VolumeId = (LaneId, u32);

#[derive(Debug, Default)]
pub(super) struct Parts {
    volumes: BTreeMap<VolumeId, Progress>,
    round: VecDeque<VolumeId>,
    round_at: Duration,
}

impl Parts {
    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.volumes.retain(|((of, _), _), _| *of != queue);
        self.round.retain(|((of, _), _)| *of != queue);
    }
}

#[derive(Debug, Default)]
struct Progress {
    /// Before this all may be freed, once so many journal entries are durable.
    due: Option<(Offset, u64)>,
    freed_to: Offset,
    /// The first part that is needed, and since when it is.
    floor: (Offset, Duration),
    /// A relocation has just moved that, and the next one need not wait.
    goes_on: bool,
    paused_until: Duration,
    /// The first part of the last message that was logged for lack of room.
    logged: Option<Offset>,
}

/// What was done for a volume.
#[derive(Debug)]
pub(crate) struct Step(VolumeId, Result<Outcome, String>);

#[derive(Debug)]
enum Outcome {
    Freed(Offset),
    Deleted,
    Scanned,
    Relocated(Box<Relocated>),
}

#[derive(Debug)]
struct Relocated {
    log: LaneLog,
    copied: Copied,
    /// Its first part before, and now.
    moved: (Offset, Offset),
}

impl Reclaimer {
    pub(super) fn free_parts(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        if self.parts.round.is_empty() && now >= self.parts.round_at {
            self.parts.round_at = now + EVERY;
            for runtime in shard.state.with_parts.iter().filter_map(|id| shard.queues.get(id)) {
                for (band, lane) in runtime.open_logs() {
                    let volumes = lane.parts.volumes().into_iter();
                    self.parts.round.extend(volumes.map(|of| ((runtime.meta.id, band), of.number)));
                }
            }
        }
        self.continue_round(shard);
    }

    fn continue_round(&mut self, shard: &mut Shard<impl Sink>) {
        while !self.side.busy
            && shard.mode == Mode::Running
            && shard.stopping.is_none()
            && let Some(id) = self.parts.round.pop_front()
        {
            self.side.busy = begin(shard, id, self.parts.volumes.entry(id).or_default()).is_some();
        }
    }

    pub(super) fn parts_done(&mut self, shard: &mut Shard<impl Sink>, Step(id, result): Step) {
        self.side.busy = false;
        let Some(progress) = self.parts.volumes.get_mut(&id) else { return };
        let ((queue, band), _) = id;
        let parts = shard.lane(queue, band).and_then(|of| Some(Arc::clone(&of.open()?.parts)));
        match result {
            Ok(Outcome::Freed(to)) => progress.freed_to = to,
            Ok(Outcome::Deleted) => {
                self.parts.volumes.remove(&id);
                self.parts.round.retain(|of| *of != id);
            }
            // A log that was opened again since then knows nothing of the copy.
            Ok(Outcome::Relocated(done))
                if parts.as_ref().is_some_and(|of| Arc::ptr_eq(of, &done.log.parts)) =>
            {
                let Relocated { log, copied, moved: (from, to) } = *done;
                progress.goes_on = true;
                self.copied_to_side_log(shard, copied);
                let messages = &mut log.parts.usage().messages;
                let moved = messages.remove(&from);
                messages.extend(moved.map(|message| (to, message)));
            }
            Ok(Outcome::Scanned | Outcome::Relocated(_)) => {}
            Err(error) => {
                tracing::warn!(%queue, error, "the files of large messages cannot be freed");
                progress.paused_until = shard.time.elapsed() + AGAIN;
            }
        }
        shard.dirty.insert(queue);
        self.continue_round(shard);
    }
}

fn spawn(
    shard: &mut Shard<impl Sink>,
    id: VolumeId,
    work: impl Future<Output = Option<Result<Outcome, String>>> + Send + 'static,
) {
    shard.spawn(async move {
        let result = work.await.unwrap_or_else(|| Err("no thread".to_owned()));
        Done::Parts(Box::new(Step(id, result)))
    });
}

/// Where the files of a volume begin, and their sizes. All of a sealed one can go, so an empty one stands for the next volume.
fn files_of(lane: &LaneLog, volume: &Volume) -> Vec<(Offset, u64)> {
    let next = lane.parts.is_sealed(volume.number).then(|| (volume.places().end, 0));
    let own = files(&volume.log).into_iter().map(|(base, bytes)| (volume.place(base), bytes));
    own.chain(next).collect()
}

/// Begins what is due for a volume. None if nothing is.
fn begin(
    shard: &mut Shard<impl Sink>,
    id @ ((queue, band), number): VolumeId,
    progress: &mut Progress,
) -> Option<()> {
    if shard.state.queue(queue)?.suspect_from(band).is_some() {
        return None;
    }
    // A log that has failed may hold records that it does not show.
    let lane = shard.lane(queue, band)?.open().filter(|of| of.own.is_healthy())?.clone();
    let (volume, last) = (lane.parts.volume(number)?, lane.parts.last()?);
    let (state, now, mut usage) =
        (shard.state.queue(queue)?, shard.time.elapsed(), lane.parts.usage());
    let is_over = |offset| match planted!("parts_freed_on_delivery") {
        true => state.was_taken(Place { band, offset }),
        false => state.is_finished(Place { band, offset }),
    };
    let first = loop {
        match usage.messages.range(volume.places()).next() {
            Some((&at, &(offset, _))) if is_over(offset) => usage.messages.remove(&at),
            first => break first.map(|of| *of.0),
        };
    };
    let (known_to, settled_to) = (usage.known_to, usage.settled_to(last.end()));
    drop(usage);
    let floor = known_to.min(first.unwrap_or(volume.places().end));
    if floor != progress.floor.0 {
        progress.floor = (floor, now);
    }
    let (waited, (of_floor, offset)) =
        (now.saturating_sub(progress.floor.1), Volume::locate(floor));
    let to = match floor == volume.end() && waited >= quiet(shard)
        || of_floor == number && volume.log.saves_write_by_truncating(offset, worth_skipping(shard))
    {
        true => floor,
        false => files_of(&lane, &volume)
            .iter()
            .map(|of| of.0)
            .rfind(|base| *base <= floor)
            .unwrap_or_default(),
    };
    let frees = to > volume.place(volume.log.head()).max(progress.freed_to);
    // A backup reads finished messages too, and from where they were.
    let pin = shard.shared.registry.pin(queue).filter(|pin| pin.floor(band).0 < u64::MAX);
    match (&pin, progress.due.take().filter(|_| frees)) {
        (Some(pin), _) if frees => pin.note_kept_space(),
        (None, Some((due, at))) if shard.journal.durable() >= at => {
            free(shard, id, lane, volume, to.min(due));
            return Some(());
        }
        (None, due) if frees => {
            progress.due = due.or(Some((to, shard.journal.pushed())));
            shard.dirty.insert(queue);
        }
        _ => {}
    }
    if now < progress.paused_until {
        return None;
    }
    let is_stuck = std::mem::take(&mut progress.goes_on)
        || waited >= Duration::from_millis(bounds::stuck_ms());
    if is_stuck
        && first.is_some_and(|at| at < known_to)
        && pin.is_none()
        && !shard.state.has_newer()
    {
        progress.floor.1 = now;
        if unblock(shard, id, &lane, &volume, progress).is_some() {
            return Some(());
        }
    }
    (number == last.number && known_to < settled_to)
        .then(|| begin_scan(shard, id, lane, settled_to))?
}

/// Frees the files before a place, and deletes the volume if that lies beyond it.
fn free(shard: &mut Shard<impl Sink>, id: VolumeId, lane: LaneLog, volume: Volume, to: Offset) {
    let (store, number) = (shard.store.clone(), shard.layout.shard);
    let work = shard.block(move || {
        // Before a deletion too: this needs no room in a directory, and its files are used again.
        let freed = volume.log.truncate_before(Volume::locate(to.min(volume.end())).1);
        if to < volume.places().end {
            return freed.map(|()| Outcome::Freed(to));
        }
        forget(&store, number, [volume.log.name().to_string()]);
        lane.parts.delete(&store, &volume).map(|()| Outcome::Deleted)
    });
    spawn(shard, id, work);
}

fn begin_scan(
    shard: &mut Shard<impl Sink>,
    id @ ((queue, band), _): VolumeId,
    lane: LaneLog,
    settled_to: Offset,
) -> Option<()> {
    let (state, sources) = (shard.state.queue(queue)?, shard.sources(queue)?);
    let from = lane.parts.usage().scanned_to;
    let relocated = state.kept_relocated().map(|of| (of.id.place, of.at));
    let relocated = relocated.filter(|(place, _)| place.band == band && place.offset >= from);
    let relocated = Vec::from_iter(relocated);
    // No large message is in the shard's log.
    let range = from.max(state.floor(band))..lane.own.durable();
    let work = shard.block(move || {
        let scanned = scan(&sources, &lane, range, &relocated, settled_to);
        scanned.map(|()| Outcome::Scanned).map_err(|error| error.to_string())
    });
    spawn(shard, id, work);
    Some(())
}

/// Notes the large messages of a range, or of its start. Blocks.
fn scan(
    sources: &Sources,
    lane: &LaneLog,
    range: Range<Offset>,
    relocated: &[(Place, Offset)],
    settled_to: Offset,
) -> Result<(), ReadError> {
    let (mut found, mut bytes, mut next) = (BTreeMap::new(), 0, range.start);
    while next < range.end && bytes < SCAN_BYTES {
        let read = lane.own.read_from(next).and_then(|mut reader| {
            reader.scan(|offset, NewRecord { headers, payload }| {
                found.extend(Reference::of(headers, payload).map(|parts| (offset, parts)));
                bytes += headers.len() + payload.len();
                match offset.plus(1) < range.end && bytes < SCAN_BYTES {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(offset.plus(1)),
                }
            })
        });
        next = match read {
            Err(ReadError::Gone { next: behind, .. }) if behind > next => behind,
            read => read?.unwrap_or(range.end),
        };
    }
    for (place, at) in relocated.iter().filter(|(place, _)| place.offset < next) {
        let record = sources.read_relocated(*place, *at)?;
        let parts = record.and_then(|of| Reference::of(&of.headers, &of.payload));
        found.extend(parts.map(|parts| (place.offset, parts)));
    }
    let mut usage = lane.parts.usage();
    for (offset, parts) in found {
        usage
            .messages
            .insert(parts.first, (offset, u32::try_from(parts.bytes()).unwrap_or(u32::MAX)));
    }
    usage.scanned_to = next;
    if next >= range.end {
        usage.known_to = settled_to;
    }
    Ok(())
}

/// The messages that begin in the oldest file that is needed, if they are worth relocating.
fn in_the_way(state: &Queue, band: Band, lane: &LaneLog, volume: &Volume, times: u64) -> Vec<Kept> {
    let (usage, taken_to) = (lane.parts.usage(), state.taken_to(band));
    let (mut kept, mut end) = (Vec::new(), usage.known_to);
    for (&at, &(offset, bytes)) in usage.messages.range(volume.places()) {
        let place = Place { band, offset };
        // The backlog begins here.
        if offset >= taken_to || state.is_in_order(band) && !state.was_taken(place) {
            end = end.min(at);
            break;
        } else if !state.is_finished(place) {
            kept.push(Kept {
                id: DeliveryId { seq: Seq(0), place, attempt: 0 },
                at,
                bytes,
                page: None,
            });
        }
    }
    let files = files_of(lane, volume);
    kept.truncate(worth(&files, end, kept.iter().copied(), times));
    let second = kept.first().and_then(|first| files.iter().find(|file| file.0 > first.at));
    kept.retain(|one| second.is_some_and(|file| one.at < file.0));
    kept
}

/// How a copy of `first` can be written, if at all. No file goes before `all` bytes are copied.
fn class_of_copy(
    shard: &Shard<impl Sink>,
    to: &Volume,
    first: u64,
    all: u64,
) -> Option<WriteClass> {
    if check_room(&shard.shared.node, first, true).is_ok() && !to.log.has_full_follower() {
        return Some(WriteClass::Replicate);
    }
    shard.shared.account.admit_parts(first, all, to.log.room()).then_some(WriteClass::Recovery)
}

/// Begins to move the oldest message out of the way, if that is worth it.
fn unblock(
    shard: &mut Shard<impl Sink>,
    id @ ((queue, band), _): VolumeId,
    lane: &LaneLog,
    volume: &Volume,
    progress: &mut Progress,
) -> Option<()> {
    let (state, pressure) = (shard.state.queue(queue)?, shard.shared.node.pressure());
    let all = in_the_way(state, band, lane, volume, times(pressure.level));
    let (first, all) = (*all.first()?, all.iter().map(|one| u64::from(one.bytes)).sum());
    let place = first.id.place;
    let Some(class) = class_of_copy(shard, &lane.parts.last()?, first.bytes.into(), all) else {
        if progress.logged.replace(first.at) != Some(first.at) {
            let (queue, bytes) = (&shard.queues.get(&queue)?.meta.name, first.bytes);
            tracing::warn!(%queue, bytes, "a few files of finished messages cannot be freed until all disks have room to copy a large message out of them");
        }
        return None;
    };
    if pressure.memory.level >= Level::Hard {
        return None;
    } else if state.was_taken(place) {
        let kept =
            state.kept(band).chain(state.kept_relocated()).find(|of| of.id.place == place)?;
        return relocate(shard, id, lane.clone(), kept, class);
    }
    // It needs an entry first, and must not pass earlier messages of its key by that.
    let is_ordered = shard.queues.get(&queue).is_some_and(Runtime::is_ordered);
    let waiting = match band.turn() == Turn::Due && !is_ordered {
        true => vec![place.offset],
        false => state
            .untaken(band)
            .take_while(|at| *at <= place.offset)
            .take(bounds::deferred_messages())
            .collect(),
    };
    read_waiting(shard, queue, band, lane.own.clone(), waiting);
    Some(())
}

/// Copies a message's parts to the last volume, and its record, which then names those, to the side log.
fn relocate(
    shard: &mut Shard<impl Sink>,
    from @ ((queue, band), _): VolumeId,
    log: LaneLog,
    Kept { id, bytes, .. }: Kept,
    class: WriteClass,
) -> Option<()> {
    let (place, shared, store) = (id.place, Arc::clone(&shard.shared), shard.store.clone());
    let (sources, completer) = (shard.sources(queue)?, shard.completer());
    let (copy, own) = (shard.state.queue(queue)?.relocated_at(place), log.own.clone());
    let read = shard.block(move || {
        let record = match copy {
            Some(at) => sources.read_relocated(place, at),
            None => own.read_from(place.offset).and_then(|mut reader| reader.next()),
        };
        let record = record.ok()??;
        let loaded = message_of(place.band, record.clone()).ok()?;
        let parts = **loaded.parts.as_ref()?;
        Some((record, parts, completer.complete(&sources, loaded).ok()??.message.content))
    });
    // A full disk has no room for the directory of another volume.
    let bytes = (class != WriteClass::Recovery).then_some(bytes.into());
    let (writer, side) = (shard.parts_writer(queue, band, bytes)?, logs::side(shard.layout.shard));
    let work = async move {
        let unread = || format!("message {} cannot be read now", id.seq);
        let (record, old, content) = read.await.flatten().ok_or_else(unread)?;
        let new = writer.write(&content, old.content_hash, class).await;
        let new = new.map_err(|fault| fault.to_string())?;
        let record = Record { payload: new.encode(&content.payload), ..record };
        let copied = on_other_thread(move || {
            // This opens it again if it has failed.
            let side = store.open(&side, true).map_err(|error| error.to_string())?;
            let (headers, payload) = (&record.headers, &wrap_relocated(queue, place, &record));
            let at = append_copy(&shared.account, &side, &[NewRecord { headers, payload }])?;
            Ok::<_, String>(Copied::one(side, (queue, at, vec![id])))
        });
        let (copied, moved) = (copied.await?, (old.first, new.first));
        Ok(Outcome::Relocated(Box::new(Relocated { log, copied, moved })))
    };
    spawn(shard, from, async move { Some(work.await) });
    Some(())
}
