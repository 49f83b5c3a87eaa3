//! A shard as bytes, in parts, and back. What the logs and the catalogue know better, ends and settings, is not in it.

use super::errors::Errors;
use super::offsets::Bits;
use super::queue::{BandState, Finished, How, Queue};
use super::tracked::{State, Tracked};
use super::transfer::Transfer;
use super::{Frame, Shard, balance, groups, pages, position, retention};
use crate::api::{QueueId, QueueSettings, Seq};
use crate::bounds;
use crate::event::codec::{self, band, reason, reason_code};
use crate::event::wire::{self, Reader};
use crate::event::{BadEvent, ERROR_MAX, Erasure, NO_QUEUE, PART_MAX, Place, Stamp, ThrottleEvent};
use crate::timetable::{self, Change};
use plimsoll::Offset;

/// The first byte of a first part: the version.
const VERSION: u8 = 1;

const QUEUE: u8 = 1;
const BAND: u8 = 2;
const LIVE: u8 = 3;
const FINISHED: u8 = 4;
const RELOCATED: u8 = 5;
const TRANSFER: u8 = 6;
const TAKEN: u8 = 7;
const BURIED: u8 = 8;
/// The way to all later items: a kind as a number, the queue, and as many bytes as are said.
const MORE: u8 = 15;

const LEASED: u8 = 0;
const LATE: u8 = 1;
const RETURNED: u8 = 2;
const UNTOUCHED: u8 = 3;
const DEAD: u8 = 4;
const DELAYED: u8 = 0x10;
const LEAVING: u8 = 0x11;
/// Added to a state: see `returned_before`.
const RETURNED_BEFORE: u8 = 0x80;
/// The same: what its consumer said went wrong stands at the end.
const FAILED: u8 = 0x40;
/// The same: it was redriven, after so many deliveries.
const REDRIVEN: u8 = 0x20;

const ACKED: u8 = 0;
const PURGED: u8 = 1;
const DIED: u8 = 2;

/// How much a snapshot holds, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    /// Without retry times, times of first deliveries and last changes, consumers' names and finished messages.
    Least,
    /// Without error texts.
    Times,
    All,
}

/// Fills parts with items, none of which is cut.
struct Writer {
    parts: Vec<Vec<u8>>,
    item: Vec<u8>,
    /// None if the bytes are only counted.
    part_max: Option<usize>,
    bytes: u64,
}

impl Writer {
    fn put_throttle(&mut self, queue: QueueId, event: &ThrottleEvent) {
        let mut body = Vec::new();
        event.encode(&mut body);
        self.put_more(event.kind(), queue, body);
    }

    fn put_more(&mut self, kind: u64, queue: QueueId, mut body: Vec<u8>) {
        self.item.push(MORE);
        wire::put_number(&mut self.item, kind);
        wire::put_number(&mut self.item, queue.0);
        wire::put_count(&mut self.item, body.len());
        self.item.append(&mut body);
        self.end_item();
    }

    fn end_item(&mut self) {
        self.bytes += self.item.len() as u64;
        let Some(part_max) = self.part_max else { return self.item.clear() };
        let fits = |part: &&mut Vec<u8>| part.len() + self.item.len() <= part_max;
        match self.parts.last_mut().filter(fits) {
            Some(part) => part.append(&mut self.item),
            None => {
                // A part that grew by doubling would take up to twice its size. One byte more makes it an entry.
                let mut part =
                    Vec::with_capacity(self.item.len().max(bounds::snapshot_part_bytes()) + 1);
                part.append(&mut self.item);
                self.parts.push(part);
            }
        }
    }
}

impl Shard {
    /// The state as the bodies of a snapshot's parts, in order, each at most [`PART_MAX`] bytes; at least one.
    #[must_use]
    pub fn snapshot(&self) -> Vec<Vec<u8>> {
        self.encode(Detail::All, Some(PART_MAX), u64::MAX).map(|to| to.parts).unwrap_or_default()
    }

    /// The same, unless it takes more than `max` bytes.
    pub(crate) fn snapshot_within(&self, detail: Detail, max: u64) -> Option<Vec<Vec<u8>>> {
        self.encode(detail, Some(bounds::snapshot_part_bytes()), max).map(|to| to.parts)
    }

    /// The size of the smallest snapshot. Measuring it takes no memory.
    pub(crate) fn least_snapshot_bytes(&self) -> u64 {
        self.encode(Detail::Least, None, u64::MAX).map_or(0, |to| to.bytes)
    }

    fn encode(&self, detail: Detail, part_max: Option<usize>, max: u64) -> Option<Writer> {
        let mut to = Writer { parts: Vec::new(), item: Vec::new(), part_max, bytes: 0 };
        let mut texts = [self.texts_max.unwrap_or(u64::MAX); 2];
        to.item.push(VERSION);
        wire::put_fixed(&mut to.item, self.boot);
        to.end_item();
        for (ref id, queue) in self.queues() {
            to.item.push(QUEUE);
            wire::put_number(&mut to.item, id.0);
            to.item.push(u8::from(queue.paused));
            wire::put_number(&mut to.item, queue.next_seq);
            to.end_item();
            for (band, state) in queue.bands() {
                to.item.push(BAND);
                band.put(&mut to.item);
                wire::put_number(&mut to.item, state.cursor.0);
                wire::put_number(&mut to.item, state.consumed);
                to.end_item();
            }
            for (band, unordered) in &queue.unordered {
                for (block, bits) in unordered.taken.blocks() {
                    to.item.push(TAKEN);
                    band.put(&mut to.item);
                    wire::put_number(&mut to.item, block);
                    bits.iter().for_each(|word| wire::put_fixed(&mut to.item, *word));
                    to.end_item();
                }
            }
            let mut before = (0, 0);
            let is_own = |place: &Place| queue.pages.page_of(*place).is_none();
            for (place, tracked) in queue.tracked.iter().filter(|(place, _)| is_own(place)) {
                to.item.push(LIVE);
                let left = &mut texts[usize::from(matches!(tracked.state, State::Dead(_)))];
                let error =
                    self.errors.get(tracked.error).filter(|_| detail == Detail::All && *left > 0);
                *left = left.saturating_sub(error.map_or(0, str::len) as u64);
                let least = (detail == Detail::Least).then(|| tracked.without_details());
                put_live(&mut to.item, *place, least.as_ref().unwrap_or(tracked), error, before);
                to.end_item();
                if to.bytes > max {
                    return None;
                }
                before = (place.offset.0, tracked.seq.0);
            }
            for (place, at) in queue.relocated.iter().filter(|(place, _)| is_own(place)) {
                to.item.push(RELOCATED);
                place.band.put(&mut to.item);
                wire::put_number(&mut to.item, place.offset.0);
                wire::put_number(&mut to.item, at.0);
                to.end_item();
            }
            queue.pages.iter().for_each(|page| to.put_more(pages::KIND, *id, page.encode()));
            if let Some(Transfer { to: other, ends, items }) = &queue.transfer {
                to.item.push(TRANSFER);
                codec::put_transfer(&mut to.item, *other, ends, items);
                to.end_item();
            }
            if detail > Detail::Least {
                for body in queue.seen_snapshot() {
                    to.put_more(retention::KIND, *id, body);
                }
            }
            for change in queue.groups.iter().flat_map(|of| of.snapshot()) {
                to.put_more(groups::KIND, *id, change.encode());
            }
            for change in queue.held_keys.snapshot() {
                to.put_more(super::held_keys::KIND, *id, change.encode());
            }
            if let Some(body) = queue.ledger_snapshot().filter(|_| self.stores_balances) {
                to.put_more(balance::KIND, *id, body);
            }
            if let Some(record) = &queue.position {
                to.put_more(position::KIND, *id, record.encode());
            }
            if self.with_parts.contains(id) {
                to.put_more(super::HAS_PARTS, *id, Vec::new());
            }
            queue.pacing_snapshot().iter().for_each(|event| to.put_throttle(*id, event));
            for change in self.timetable(*id).into_iter().flat_map(|of| of.snapshot()) {
                to.put_more(timetable::KIND, *id, change.encode());
            }
        }
        let mut before = 0;
        for (id, seq) in self.finished.iter().take_while(|_| detail > Detail::Least) {
            let finished = self.queues.get(id).and_then(|queue| queue.finished.get(seq));
            let Some(finished) = finished else { continue };
            to.item.push(FINISHED);
            wire::put_number(&mut to.item, id.0);
            wire::put_step(&mut to.item, before, seq.0);
            wire::put_number(&mut to.item, u64::from(finished.attempt));
            to.item.push(match finished.how {
                How::Acked => ACKED,
                How::Purged => PURGED,
                How::Dead(reason) => DIED + reason_code(reason),
            });
            to.end_item();
            before = seq.0;
        }
        let mut before = 0;
        for (id, seq) in self.buried.iter() {
            to.item.push(BURIED);
            wire::put_number(&mut to.item, id.0);
            wire::put_step(&mut to.item, before, seq.0);
            to.end_item();
            before = seq.0;
        }
        for (id, body) in Erasure::encode(&self.erasures).filter(|_| self.stores_balances) {
            to.put_more(Erasure::KIND, id, body);
        }
        self.history.snapshot().for_each(|event| to.put_throttle(NO_QUEUE, &event));
        (to.bytes <= max).then_some(to)
    }

    /// Reads a snapshot's parts. Queues have default settings until they are [added](Self::add), and bands no end until
    /// their logs [say it](super::Queue::confirmed). Leases end as after a replay.
    ///
    /// # Errors
    /// [`BadEvent`], for bytes that [`Shard::snapshot`] does not write; its place is that in the part.
    pub fn restore(parts: &[Vec<u8>], frame: &Frame) -> Result<Self, BadEvent> {
        Self::restore_some(parts, frame, &|_| true)
    }

    /// The same without the entries of the queues that `keeps` leaves out.
    pub(super) fn restore_some(
        parts: &[Vec<u8>],
        frame: &Frame,
        keeps: &dyn Fn(QueueId) -> bool,
    ) -> Result<Self, BadEvent> {
        let mut shard = Self { boot: frame.boot, ..Self::default() };
        let mut load = Load::new(frame, keeps);
        load.take(&mut shard, parts.first().map_or(&[][..], Vec::as_slice))?;
        for part in parts.iter().skip(1) {
            load.take(&mut shard, part)?;
        }
        load.end_queue(&mut shard);
        load.changes.into_iter().for_each(|(id, change)| shard.change_timetable(id, change));
        load.newer.into_iter().for_each(|id| shard.note_newer(id));
        Ok(shard)
    }
}

/// Where reading is: items are about what was named before, in this part or an earlier one.
pub(super) struct Load<'a> {
    has_begun: bool,
    keeps: &'a dyn Fn(QueueId) -> bool,
    /// The queues whose entries are only counted.
    pub(super) skipped: Vec<(QueueId, usize)>,
    skips: bool,
    has_ledger: bool,
    same_boot: bool,
    frame: &'a Frame,
    queue: Option<(QueueId, Queue)>,
    offset: u64,
    seq: u64,
    finished: u64,
    buried: u64,
    /// Queues with items that are not known.
    newer: Vec<QueueId>,
    changes: Vec<(QueueId, Change)>,
}

impl<'a> Load<'a> {
    pub(super) fn new(frame: &'a Frame, keeps: &'a dyn Fn(QueueId) -> bool) -> Self {
        Self {
            has_begun: false,
            keeps,
            skipped: Vec::new(),
            skips: false,
            has_ledger: false,
            same_boot: false,
            frame,
            queue: None,
            offset: 0,
            seq: 0,
            finished: 0,
            buried: 0,
            newer: Vec::new(),
            changes: Vec::new(),
        }
    }

    pub(super) fn take(&mut self, shard: &mut Shard, part: &[u8]) -> Result<(), BadEvent> {
        let (mut from, boot) = (Reader::new(part), self.frame.boot);
        if !std::mem::replace(&mut self.has_begun, true) {
            if from.byte()? != VERSION {
                return Err(BadEvent { at: 0, reason: "a snapshot of another version" });
            }
            self.same_boot = from.fixed()? == boot && boot != crate::boot::UNKNOWN;
        }
        self.part(shard, from)
    }

    fn end_queue(&mut self, shard: &mut Shard) {
        if let Some((id, mut queue)) = self.queue.take() {
            // Without a ledger it begins with what it holds.
            if !std::mem::take(&mut self.has_ledger) || self.skips {
                queue.rebase(0);
            }
            shard.put(id, queue);
        }
        (self.offset, self.seq) = (0, 0);
    }

    fn part(&mut self, shard: &mut Shard, mut from: Reader<'_>) -> Result<(), BadEvent> {
        while from.left() > 0 {
            match from.byte()? {
                QUEUE => {
                    self.end_queue(shard);
                    let id = QueueId(from.number()?);
                    if shard.queue(id).is_some() {
                        return Err(from.bad("a queue stands there twice"));
                    }
                    let mut queue = Queue::new(&QueueSettings::default());
                    queue.paused = from.flag()?;
                    queue.next_seq = from.number()?;
                    self.queue = Some((id, queue));
                    self.skips = !(self.keeps)(id);
                    self.skipped.extend(self.skips.then_some((id, 0)));
                }
                BAND => {
                    let band = band(&mut from)?;
                    let (cursor, consumed) = (Offset(from.number()?), from.number()?);
                    let queue = self.queue(&from)?;
                    *queue.band_mut(band) = BandState { cursor, consumed, ..BandState::default() };
                }
                TAKEN => {
                    let (band, block) = (band(&mut from)?, from.number()?);
                    let mut bits = Bits::default();
                    for word in &mut bits {
                        *word = from.fixed()?;
                    }
                    let queue = self.queue(&from)?;
                    let fits = queue.band(band).is_some();
                    let taken = &mut queue.unordered.entry(band).or_default().taken;
                    if !fits || !taken.put(block, bits) {
                        return Err(from.bad("messages taken where none can be"));
                    }
                    queue.band_mut(band).taken = taken.len();
                }
                LIVE => {
                    let (place, tracked) = self.tracked(&mut from, &mut shard.errors)?;
                    if let Some((_, count)) = self.skipped.last_mut().filter(|_| self.skips) {
                        *count += 1;
                        continue;
                    }
                    let queue = self.queue(&from)?;
                    if !queue.was_taken(place) || queue.tracked.contains_key(&place) {
                        return Err(from.bad("a message where none can be"));
                    }
                    queue.insert(place, tracked);
                }
                RELOCATED => {
                    let place = Place { band: band(&mut from)?, offset: Offset(from.number()?) };
                    let at = Offset(from.number()?);
                    if self.skips {
                        continue;
                    }
                    let queue = self.queue(&from)?;
                    if !queue.tracked.contains_key(&place) || queue.relocated_at(place).is_some() {
                        return Err(from.bad("a copy of no message"));
                    }
                    queue.relocated.put(place, at);
                }
                TRANSFER => {
                    let (to, ends, items) = codec::transfer(&mut from)?;
                    self.queue(&from)?.transfer = Some(Transfer { to, ends, items });
                }
                FINISHED => {
                    self.end_queue(shard);
                    self.finished(shard, &mut from)?;
                }
                BURIED => {
                    self.end_queue(shard);
                    let id = QueueId(from.number()?);
                    self.buried = from.step(self.buried)?;
                    if shard.queue(id).is_none() {
                        return Err(from.bad("an item of no queue"));
                    }
                    shard.buried.add(self.frame.now_ms, id, Seq(self.buried));
                }
                MORE => {
                    let (kind, id) = (from.number()?, QueueId(from.number()?));
                    let len = from.count(1)?;
                    let bytes = from.take(len)?;
                    if let Some(change) = Change::decode(kind, bytes) {
                        self.changes.push((id, change));
                        continue;
                    }
                    if let Some(change) = groups::Change::decode(kind, bytes) {
                        self.queue(&from)?.change_groups(&change);
                        continue;
                    }
                    if kind == Erasure::KIND {
                        shard.add_erasures(&Erasure::decode(id, bytes)?);
                        continue;
                    }
                    let mut body = Reader::new(bytes);
                    if kind == balance::KIND {
                        self.queue(&from)?.restore_ledger(body)?;
                        (self.has_ledger, shard.stores_balances) = (true, true);
                        continue;
                    }
                    if kind == super::held_keys::KIND {
                        let change = super::held_keys::Change::decode(body)?;
                        self.queue(&from)?.change_held_keys(&change);
                        continue;
                    }
                    if kind == position::KIND {
                        self.queue(&from)?.position =
                            Some(Box::new(position::Record::decode(body)?));
                        continue;
                    }
                    if kind == pages::KIND {
                        self.queue(&from)?.pages.insert(pages::Summary::decode(body)?);
                        continue;
                    }
                    if kind == retention::KIND {
                        if !self.skips {
                            self.queue(&from)?.restore_seen(body)?;
                        }
                        continue;
                    }
                    if !ThrottleEvent::has_kind(kind) {
                        self.newer.extend((kind != super::HAS_PARTS).then_some(id));
                        continue;
                    }
                    let event = ThrottleEvent::decode(kind, &mut body)?;
                    body.end()?;
                    match id {
                        NO_QUEUE => shard.history.apply(&event),
                        _ => self.queue(&from)?.apply_throttle(&event),
                    }
                }
                _ => return Err(from.bad("an item that is not known")),
            }
        }
        Ok(())
    }

    fn queue(&mut self, from: &Reader<'_>) -> Result<&mut Queue, BadEvent> {
        let queue = self.queue.as_mut().map(|(_, queue)| queue);
        queue.ok_or_else(|| from.bad("an item of no queue"))
    }

    fn tracked(
        &mut self,
        from: &mut Reader<'_>,
        errors: &mut Errors,
    ) -> Result<(Place, Tracked), BadEvent> {
        let band = band(from)?;
        self.offset = from.step(self.offset)?;
        self.seq = from.step(self.seq)?;
        let place = Place { band, offset: Offset(self.offset) };
        let (bytes, attempts) = (from.small()?, from.small()?);
        let first_ms = match from.number()? {
            0 if attempts > 0 => self.frame.wall_ms,
            known => known,
        };
        let code = from.byte()?;
        let state = match code & !(RETURNED_BEFORE | FAILED | REDRIVEN) {
            LEASED => State::Leased,
            LATE => State::Late,
            RETURNED => State::Returned,
            DELAYED => State::Delayed,
            LEAVING => State::Leaving,
            UNTOUCHED => State::Untouched,
            code => {
                let reason = code.checked_sub(DEAD).and_then(reason);
                State::Dead(reason.ok_or_else(|| from.bad("no state of a message"))?)
            }
        };
        let spent = if code & REDRIVEN == 0 { 0 } else { from.small()? };
        // What is dead, was deferred or moves may never have been delivered.
        let either = matches!(state, State::Dead(_) | State::Delayed | State::Leaving);
        let untouched = attempts == spent && !either;
        if (state == State::Untouched) != untouched || spent > attempts {
            return Err(from.bad("attempts that do not fit"));
        }
        let mut tracked = Tracked {
            first_ms,
            attempts,
            spent,
            redriven: code & REDRIVEN != 0,
            returned_before: code & RETURNED_BEFORE != 0,
            ..Tracked::new(Seq(self.seq), bytes, state)
        };
        if matches!(state, State::Dead(_)) {
            tracked.at_ms = from.number()?;
        }
        if state == State::Delayed {
            let (due_ms, wall_ms, delay_ms) = (from.number()?, from.number()?, from.small()?);
            let since = Stamp { boot: crate::boot::UNKNOWN, boot_ms: 0, wall_ms };
            tracked.delay(&since, delay_ms, self.frame);
            // More than all of it is left where boot time went back: that is another boot's.
            let now = self.frame.now_ms;
            if self.same_boot && due_ms <= now.saturating_add(crate::event::unpack_delay(delay_ms))
            {
                tracked.until_ms = due_ms.max(now);
            }
        }
        if state == State::Leased {
            let at_ms = from.number()?;
            tracked.lease_ms = from.small()?;
            tracked.consumer = from.name()?;
            if let (Some(name), Some((_, queue))) = (&tracked.consumer, &self.queue) {
                tracked.consumer = Some(queue.index.share(name));
            }
            if self.same_boot {
                tracked.lease_since(at_ms, self.frame);
            } else {
                tracked.lease_again(self.frame);
            }
        }
        if code & FAILED != 0 {
            let error = from.text(ERROR_MAX)?.ok_or_else(|| from.bad("an error without a word"))?;
            tracked.error = errors.keep(&error);
        }
        Ok((place, tracked))
    }

    fn finished(&mut self, shard: &mut Shard, from: &mut Reader<'_>) -> Result<(), BadEvent> {
        let id = QueueId(from.number()?);
        self.finished = from.step(self.finished)?;
        let seq = Seq(self.finished);
        let attempt = from.small()?;
        let how = match from.byte()? {
            ACKED => How::Acked,
            PURGED => How::Purged,
            code => {
                let reason = code.checked_sub(DIED).and_then(reason);
                How::Dead(reason.ok_or_else(|| from.bad("no end of a message"))?)
            }
        };
        let queue = shard.queues.get_mut(&id);
        let queue = queue.ok_or_else(|| from.bad("an item of no queue"))?;
        if queue.finished.insert(seq, Finished { attempt, how }).is_some() {
            return Err(from.bad("a message finished twice"));
        }
        shard.remember(std::iter::once((id, seq)));
        Ok(())
    }
}

fn put_live(
    out: &mut Vec<u8>,
    place: Place,
    tracked: &Tracked,
    error: Option<&str>,
    before: (u64, u64),
) {
    place.band.put(out);
    wire::put_step(out, before.0, place.offset.0);
    wire::put_step(out, before.1, tracked.seq.0);
    wire::put_number(out, u64::from(tracked.bytes));
    wire::put_number(out, u64::from(tracked.attempts));
    wire::put_number(out, tracked.first_ms);
    let state = match tracked.state {
        // That its lease has ended is told once more: nothing is written of it yet.
        State::Leased | State::Exhausted => LEASED,
        State::Late => LATE,
        State::Returned => RETURNED,
        State::Delayed => DELAYED,
        State::Leaving => LEAVING,
        State::Untouched => UNTOUCHED,
        State::Dead(reason) => DEAD + reason_code(reason),
    };
    let flag = |is: bool, flag: u8| if is { flag } else { 0 };
    // A later item takes the flag back from a message that was only excused.
    let has_spent = tracked.redriven || tracked.spent > 0;
    let redriven = flag(has_spent, REDRIVEN);
    let returned = flag(tracked.returned_before, RETURNED_BEFORE);
    out.push(state | redriven | returned | flag(error.is_some(), FAILED));
    if has_spent {
        wire::put_number(out, u64::from(tracked.spent));
    }
    if matches!(tracked.state, State::Dead(_)) {
        wire::put_number(out, tracked.at_ms);
    }
    if state == DELAYED {
        wire::put_number(out, tracked.until_ms);
        wire::put_number(out, tracked.at_ms);
        wire::put_number(out, u64::from(tracked.lease_ms));
    }
    if state == LEASED {
        wire::put_number(out, tracked.at_ms);
        wire::put_number(out, u64::from(tracked.lease_ms));
        wire::put_name(out, tracked.consumer.as_ref());
    }
    if error.is_some() {
        wire::put_text(out, error);
    }
}
