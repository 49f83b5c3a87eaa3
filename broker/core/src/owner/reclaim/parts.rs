//! Frees the parts of finished large messages, and relocates those that keep old files.
//!
//! Which parts are needed is read from the band's records, so parts that never got one go too. This takes turns with other relocations:
//! no record may move to the side log while it is being looked for.

use super::defer::{DEFER_MAX, read_waiting};
use super::relocate::{AGAIN, Copied, files, times, worth};
use super::truncate::{quiet, worth_skipping};
use super::{Done, Reclaimer, Sink};
use crate::api::{Band, QueueId, Seq, Turn};
use crate::event::{DeliveryId, Place};
use crate::logs::{self, Log};
use crate::message::Reference;
use crate::owner::shard::{
    LaneId, LaneLog, Mode, Runtime, Shard, Sources, append_copy, check_room, message_of,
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
/// A message is relocated only after it has been the oldest for so long.
const STUCK_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Parts {
    lanes: BTreeMap<LaneId, Progress>,
    round: VecDeque<LaneId>,
    round_at: Duration,
}

impl Parts {
    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.lanes.retain(|(of, _), _| *of != queue);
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

/// What was done for a band.
#[derive(Debug)]
pub(crate) struct Step(LaneId, Result<Outcome, String>);

#[derive(Debug)]
enum Outcome {
    Freed(Offset),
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
                self.parts.round.extend(runtime.lanes.keys().map(|band| (runtime.meta.id, *band)));
            }
        }
        self.continue_round(shard);
    }

    fn continue_round(&mut self, shard: &mut Shard<impl Sink>) {
        while !self.side.busy
            && shard.mode == Mode::Running
            && shard.stopping.is_none()
            && let Some(lane) = self.parts.round.pop_front()
        {
            self.side.busy =
                begin(shard, lane, self.parts.lanes.entry(lane).or_default()).is_some();
        }
    }

    pub(super) fn parts_done(&mut self, shard: &mut Shard<impl Sink>, Step(lane, result): Step) {
        self.side.busy = false;
        let Some(progress) = self.parts.lanes.get_mut(&lane) else { return };
        match result {
            Ok(Outcome::Freed(to)) => progress.freed_to = to,
            Ok(Outcome::Scanned) => {}
            Ok(Outcome::Relocated(done)) => {
                let Relocated { log, copied, moved: (from, to) } = *done;
                progress.goes_on = true;
                self.copied_to_side_log(shard, copied);
                let messages = &mut log.parts.usage().messages;
                let moved = messages.remove(&from);
                messages.extend(moved.map(|message| (to, message)));
            }
            Err(error) => {
                tracing::warn!(queue = %lane.0, error, "the files of large messages cannot be freed");
                progress.paused_until = shard.time.elapsed() + AGAIN;
            }
        }
        shard.dirty.insert(lane.0);
        self.continue_round(shard);
    }
}

fn spawn(
    shard: &mut Shard<impl Sink>,
    lane: LaneId,
    work: impl Future<Output = Option<Result<Outcome, String>>> + Send + 'static,
) {
    shard.spawn(async move {
        let result = work.await.unwrap_or_else(|| Err("no thread".to_owned()));
        Done::Parts(Box::new(Step(lane, result)))
    });
}

/// Begins what is due for a band. None if nothing is.
fn begin(
    shard: &mut Shard<impl Sink>,
    (queue, band): LaneId,
    progress: &mut Progress,
) -> Option<()> {
    // A log that has failed may hold records that it does not show.
    let lane = shard.lane(queue, band)?.open().filter(|of| of.own.is_healthy())?.clone();
    let (log, state, now) = (lane.parts.log()?, shard.state.queue(queue)?, shard.time.elapsed());
    let (mut usage, end) = (lane.parts.usage(), log.durable());
    let is_over = |offset| match planted!("parts_freed_on_delivery") {
        true => state.was_taken(Place { band, offset }),
        false => state.is_finished(Place { band, offset }),
    };
    while let Some(first) = usage.messages.first_entry().filter(|of| is_over(of.get().0)) {
        first.remove();
    }
    let (known_to, settled_to) = (usage.known_to, usage.settled_to(end));
    let floor = usage.messages.keys().next().map_or(known_to, |first| known_to.min(*first));
    drop(usage);
    if floor != progress.floor.0 {
        progress.floor = (floor, now);
    }
    let waited = now.saturating_sub(progress.floor.1);
    let to = match floor == end && waited >= quiet(shard)
        || log.saved_by_truncating(floor) > worth_skipping(shard)
    {
        true => floor,
        false => files(&log).iter().map(|of| of.0).rfind(|base| *base <= floor).unwrap_or_default(),
    };
    let frees = to > log.head().max(progress.freed_to);
    // A backup reads finished messages too, and from where they were.
    let pin = shard.shared.registry.pin(queue).filter(|pin| pin.floor(band).0 < u64::MAX);
    match (&pin, progress.due.take().filter(|_| frees)) {
        (Some(pin), _) if frees => pin.note_kept_space(),
        (None, Some((due, at))) if shard.journal.durable() >= at => {
            let to = to.min(due);
            let work = shard.block(move || log.truncate_before(to).map(|()| Outcome::Freed(to)));
            spawn(shard, (queue, band), work);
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
    let is_stuck = std::mem::take(&mut progress.goes_on) || waited >= STUCK_AFTER;
    if is_stuck && floor < known_to && pin.is_none() && !shard.state.has_newer() {
        progress.floor.1 = now;
        if unblock(shard, (queue, band), &lane, &log, progress).is_some() {
            return Some(());
        }
    }
    (known_to < settled_to).then(|| begin_scan(shard, (queue, band), lane, settled_to))?
}

fn begin_scan(
    shard: &mut Shard<impl Sink>,
    (queue, band): LaneId,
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
    spawn(shard, (queue, band), work);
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

/// The messages that are worth relocating, by their first parts.
fn in_the_way(state: &Queue, band: Band, lane: &LaneLog, log: &Log, times: u64) -> Vec<Kept> {
    let (usage, taken_to) = (lane.parts.usage(), state.taken_to(band));
    let (mut kept, mut end) = (Vec::new(), usage.known_to);
    for (&at, &(offset, bytes)) in &usage.messages {
        let place = Place { band, offset };
        // The backlog begins here.
        if offset >= taken_to || state.is_in_order(band) && !state.was_taken(place) {
            end = end.min(at);
            break;
        } else if !state.is_finished(place) {
            kept.push(Kept { id: DeliveryId { seq: Seq(0), place, attempt: 0 }, at, bytes });
        }
    }
    kept.truncate(worth(&files(log), end, kept.iter().copied(), times));
    kept
}

/// Begins to move the oldest message out of the way, if that is worth it.
fn unblock(
    shard: &mut Shard<impl Sink>,
    (queue, band): LaneId,
    lane: &LaneLog,
    log: &Log,
    progress: &mut Progress,
) -> Option<()> {
    let (state, pressure) = (shard.state.queue(queue)?, shard.shared.node.pressure());
    let first = *in_the_way(state, band, lane, log, times(pressure.level)).first()?;
    let place = first.id.place;
    if check_room(&shard.shared.node, first.bytes.into(), true).is_err() || log.has_full_follower()
    {
        if progress.logged.replace(first.at) != Some(first.at) {
            let (queue, bytes) = (&shard.queues.get(&queue)?.meta.name, first.bytes);
            tracing::warn!(%queue, bytes, "the oldest large message keeps the files of finished ones, and a disk has no room to copy it");
        }
        return None;
    } else if pressure.memory.level >= Level::Hard {
        return None;
    } else if state.was_taken(place) {
        let kept =
            state.kept(band).chain(state.kept_relocated()).find(|of| of.id.place == place)?;
        return relocate(shard, queue, lane.clone(), kept.id);
    }
    // It needs an entry first, and must not pass earlier messages of its key by that.
    let is_ordered = shard.queues.get(&queue).is_some_and(Runtime::is_ordered);
    let waiting = match band.turn() == Turn::Due && !is_ordered {
        true => vec![place.offset],
        false => state.untaken(band).take_while(|at| *at <= place.offset).take(DEFER_MAX).collect(),
    };
    read_waiting(shard, queue, band, lane.own.clone(), waiting);
    Some(())
}

/// Copies a message's parts to the end of their log, and its record, which then names those, to the side log.
fn relocate(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    log: LaneLog,
    id: DeliveryId,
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
    let (writer, side) = (shard.parts_writer(queue, place.band)?, logs::side(shard.layout.shard));
    let work = async move {
        let unread = || format!("message {} cannot be read now", id.seq);
        let (record, old, content) = read.await.flatten().ok_or_else(unread)?;
        let new = writer.write(&content, old.content_hash, WriteClass::Replicate).await;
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
    spawn(shard, (queue, place.band), async move { Some(work.await) });
    Some(())
}
