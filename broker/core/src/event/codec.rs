//! Events as bytes: the layout is in `FORMAT.md`, which the tests hold to these lines.

use super::wire::{self, BadEvent, Reader};
use super::{
    DeadReason, DeliveredItem, DeliveryId, ERROR_MAX, End, Event, Note, Place, Stamp, ThrottleEvent,
};
use crate::api::{Band, QueueId, Seq};
use plimsoll::Offset;

/// The first byte: the version of this layout in its upper half, the kind in its lower.
const VERSION: u8 = 0x10;
pub(super) const DELIVERED: u8 = VERSION | 1;
pub(super) const ENDED: u8 = VERSION | 2;
pub(super) const EXTENDED: u8 = VERSION | 3;
pub(super) const PURGED: u8 = VERSION | 4;
pub(super) const PAUSED: u8 = VERSION | 5;
pub(super) const RETURNED: u8 = VERSION | 6;
pub(super) const DEFERRED: u8 = VERSION | 7;
pub(super) const SNAPSHOT_BEGIN: u8 = VERSION | 8;
pub(super) const SNAPSHOT_PART: u8 = VERSION | 9;
pub(super) const SNAPSHOT_END: u8 = VERSION | 10;
pub(super) const REMOVED: u8 = VERSION | 11;
pub(super) const REDRIVEN: u8 = VERSION | 12;
pub(super) const TRANSFER: u8 = VERSION | 13;
pub(super) const RELOCATED: u8 = VERSION | 14;
/// The way to all later kinds: the kind follows as a number, and then the queue, whatever the kind is.
pub(super) const MORE: u8 = VERSION | 15;
const WITHDRAWN: u64 = 1;

/// Whether this version knows a kind that follows [`MORE`].
pub(super) fn is_known(kind: u64) -> bool {
    kind == WITHDRAWN || ThrottleEvent::has_kind(kind)
}

/// The least bytes of a delivery's id, of one with a number behind it, and of a purged band's end.
const ID_LEAST: usize = 4;
const ITEM_LEAST: usize = 5;
/// Of one with two.
const DEFERRED_LEAST: usize = 6;
const PURGED_LEAST: usize = 3;
/// Of a band's end.
const END_LEAST: usize = 2;

const ACKED: u8 = 0;
const NACKED: u8 = 1;
const UNDONE: u8 = 2;
const DEAD: u8 = 4;

/// Appends an event's bytes to `out`.
pub fn encode(event: &Event, out: &mut Vec<u8>) {
    match event {
        Event::Delivered { queue, at, lease_ms, consumer, next_seq, items } => {
            out.push(DELIVERED);
            wire::put_number(out, queue.0);
            put_stamp(out, at);
            wire::put_number(out, *lease_ms);
            wire::put_name(out, consumer.as_ref());
            wire::put_number(out, next_seq.0);
            put_items(out, items);
        }
        Event::Ended { queue, end, note, items } => {
            out.push(ENDED);
            wire::put_number(out, queue.0);
            out.push(end_code(*end));
            put_note(out, *end, note);
            put_ids(out, items);
        }
        Event::Extended { queue, at, lease_ms, items } => {
            out.push(EXTENDED);
            wire::put_number(out, queue.0);
            put_stamp(out, at);
            wire::put_number(out, *lease_ms);
            put_ids(out, items);
        }
        Event::Returned { queue, at, error, items } => {
            out.push(RETURNED);
            wire::put_number(out, queue.0);
            put_stamp(out, at);
            wire::put_text(out, error.as_deref());
            let mut before = Before::default();
            wire::put_list(out, items, |out, (id, delay_ms)| {
                before.put(out, id);
                wire::put_number(out, u64::from(*delay_ms));
            });
        }
        Event::PutOff { queue, at, next_seq, items } => {
            out.push(DEFERRED);
            wire::put_number(out, queue.0);
            put_stamp(out, at);
            wire::put_number(out, next_seq.0);
            let mut before = Before::default();
            wire::put_list(out, items, |out, (item, delay_ms)| {
                before.put(out, &item.id);
                wire::put_number(out, u64::from(item.bytes));
                wire::put_number(out, u64::from(*delay_ms));
            });
        }
        Event::Purged { queue, ends, next_seq, dead } => {
            out.push(PURGED);
            wire::put_number(out, queue.0);
            wire::put_number(out, next_seq.0);
            out.push(u8::from(*dead));
            wire::put_list(out, ends, |out, (band, end, total)| {
                band.put(out);
                wire::put_number(out, end.0);
                wire::put_number(out, *total);
            });
        }
        Event::Removed { queue, at_ms, reason, keep, next_seq, items } => {
            out.push(REMOVED);
            wire::put_number(out, queue.0);
            wire::put_number(out, *at_ms);
            out.push(reason_code(*reason));
            out.push(u8::from(*keep));
            wire::put_number(out, next_seq.0);
            put_items(out, items);
        }
        Event::SetAside { queue, first, items } => {
            out.push(RELOCATED);
            wire::put_number(out, queue.0);
            wire::put_number(out, first.0);
            put_ids(out, items);
        }
        Event::Moving { queue, to, ends, items } => {
            out.push(TRANSFER);
            wire::put_number(out, queue.0);
            out.push(0);
            put_transfer(out, *to, ends, items);
        }
        Event::Moved { queue, items } => {
            out.push(TRANSFER);
            wire::put_number(out, queue.0);
            out.push(1);
            put_ids(out, items);
        }
        Event::Withdrawn { queue, next_seq, to, items } => {
            out.push(MORE);
            wire::put_number(out, WITHDRAWN);
            wire::put_number(out, queue.0);
            wire::put_number(out, next_seq.0);
            out.push(u8::from(to.is_some()));
            if let Some((to, ends)) = to {
                put_target(out, *to, ends);
            }
            put_items(out, items);
        }
        Event::Throttle { queue, change } => {
            out.push(MORE);
            wire::put_number(out, change.kind());
            wire::put_number(out, queue.0);
            change.encode(out);
        }
        Event::Redriven { queue, items } => {
            out.push(REDRIVEN);
            wire::put_number(out, queue.0);
            put_ids(out, items);
        }
        Event::Paused { queue, paused } => {
            out.push(PAUSED);
            wire::put_number(out, queue.0);
            out.push(u8::from(*paused));
        }
    }
}

/// Reads an event's bytes.
///
/// # Errors
/// [`BadEvent`] for all that [`encode`] does not write, an unknown kind and bytes that follow among it.
pub fn decode(bytes: &[u8]) -> Result<Event, BadEvent> {
    let mut from = Reader::new(bytes);
    let kind = from.byte()?;
    let event = match kind {
        DELIVERED => Event::Delivered {
            queue: QueueId(from.number()?),
            at: stamp(&mut from)?,
            lease_ms: from.number()?,
            consumer: from.name()?,
            next_seq: Seq(from.number()?),
            items: items(&mut from)?,
        },
        ENDED => {
            let queue = QueueId(from.number()?);
            let end = end(&mut from)?;
            Event::Ended { queue, end, note: note(&mut from, end)?, items: ids(&mut from)? }
        }
        EXTENDED => Event::Extended {
            queue: QueueId(from.number()?),
            at: stamp(&mut from)?,
            lease_ms: from.number()?,
            items: ids(&mut from)?,
        },
        RETURNED => {
            let (queue, at) = (QueueId(from.number()?), stamp(&mut from)?);
            let error = from.text(ERROR_MAX)?;
            let mut before = Before::default();
            let items = from.list(ITEM_LEAST, |from| Ok((before.read(from)?, from.small()?)))?;
            Event::Returned { queue, at, error, items }
        }
        DEFERRED => {
            let (queue, at) = (QueueId(from.number()?), stamp(&mut from)?);
            let next_seq = Seq(from.number()?);
            let mut before = Before::default();
            let items = from.list(DEFERRED_LEAST, |from| {
                let id = before.read(from)?;
                Ok((DeliveredItem { id, bytes: from.small()? }, from.small()?))
            })?;
            Event::PutOff { queue, at, next_seq, items }
        }
        PURGED => {
            let queue = QueueId(from.number()?);
            let next_seq = Seq(from.number()?);
            let dead = from.flag()?;
            Event::Purged { queue, ends: ends(&mut from)?, next_seq, dead }
        }
        REMOVED => Event::Removed {
            queue: QueueId(from.number()?),
            at_ms: from.number()?,
            reason: {
                let code = from.byte()?;
                reason(code).ok_or_else(|| from.bad("no reason"))?
            },
            keep: from.flag()?,
            next_seq: Seq(from.number()?),
            items: items(&mut from)?,
        },
        RELOCATED => Event::SetAside {
            queue: QueueId(from.number()?),
            first: Offset(from.number()?),
            items: ids(&mut from)?,
        },
        TRANSFER => {
            let queue = QueueId(from.number()?);
            if from.flag()? {
                Event::Moved { queue, items: ids(&mut from)? }
            } else {
                let (to, ends, items) = transfer(&mut from)?;
                Event::Moving { queue, to, ends, items }
            }
        }
        MORE => match from.number()? {
            WITHDRAWN => Event::Withdrawn {
                queue: QueueId(from.number()?),
                next_seq: Seq(from.number()?),
                to: if from.flag()? { Some(target(&mut from)?) } else { None },
                items: items(&mut from)?,
            },
            kind if is_known(kind) => Event::Throttle {
                queue: QueueId(from.number()?),
                change: ThrottleEvent::decode(kind, &mut from)?,
            },
            _ => return Err(BadEvent { at: 1, reason: "a kind that is not known" }),
        },
        REDRIVEN => Event::Redriven { queue: QueueId(from.number()?), items: ids(&mut from)? },
        PAUSED => Event::Paused { queue: QueueId(from.number()?), paused: from.flag()? },
        _ => return Err(BadEvent { at: 0, reason: "a kind that is not known" }),
    };
    from.end()?;
    Ok(event)
}

/// The item before: neighbours differ by little, so only the difference is written.
#[derive(Default)]
struct Before {
    offset: u64,
    seq: u64,
}

impl Before {
    fn put(&mut self, out: &mut Vec<u8>, id: &DeliveryId) {
        id.place.band.put(out);
        wire::put_step(out, self.offset, id.place.offset.0);
        wire::put_step(out, self.seq, id.seq.0);
        wire::put_number(out, u64::from(id.attempt));
        *self = Self { offset: id.place.offset.0, seq: id.seq.0 };
    }

    fn read(&mut self, from: &mut Reader<'_>) -> Result<DeliveryId, BadEvent> {
        let band = band(from)?;
        self.offset = from.step(self.offset)?;
        self.seq = from.step(self.seq)?;
        let attempt = from.small()?;
        let place = Place { band, offset: Offset(self.offset) };
        Ok(DeliveryId { seq: Seq(self.seq), place, attempt })
    }
}

type Transfer = (QueueId, Vec<(Band, Offset)>, Vec<DeliveryId>);

pub(crate) fn put_transfer(
    out: &mut Vec<u8>,
    to: QueueId,
    ends: &[(Band, Offset)],
    items: &[DeliveryId],
) {
    put_target(out, to, ends);
    put_ids(out, items);
}

fn put_target(out: &mut Vec<u8>, to: QueueId, ends: &[(Band, Offset)]) {
    wire::put_number(out, to.0);
    put_log_ends(out, ends);
}

pub(crate) fn put_log_ends(out: &mut Vec<u8>, ends: &[(Band, Offset)]) {
    wire::put_list(out, ends, |out, (band, end)| {
        band.put(out);
        wire::put_number(out, end.0);
    });
}

pub(crate) fn transfer(from: &mut Reader<'_>) -> Result<Transfer, BadEvent> {
    let (to, ends) = target(from)?;
    Ok((to, ends, ids(from)?))
}

fn target(from: &mut Reader<'_>) -> Result<(QueueId, Vec<(Band, Offset)>), BadEvent> {
    Ok((QueueId(from.number()?), log_ends(from)?))
}

pub(crate) fn log_ends(from: &mut Reader<'_>) -> Result<Vec<(Band, Offset)>, BadEvent> {
    from.list(END_LEAST, |from| Ok((band(from)?, Offset(from.number()?))))
}

pub(super) fn put_ids(out: &mut Vec<u8>, ids: &[DeliveryId]) {
    let mut before = Before::default();
    wire::put_list(out, ids, |out, id| before.put(out, id));
}

fn put_items(out: &mut Vec<u8>, items: &[DeliveredItem]) {
    let mut before = Before::default();
    wire::put_list(out, items, |out, item| {
        before.put(out, &item.id);
        wire::put_number(out, u64::from(item.bytes));
    });
}

pub(super) fn ids(from: &mut Reader<'_>) -> Result<Vec<DeliveryId>, BadEvent> {
    let mut before = Before::default();
    from.list(ID_LEAST, |from| before.read(from))
}

fn items(from: &mut Reader<'_>) -> Result<Vec<DeliveredItem>, BadEvent> {
    let mut before = Before::default();
    from.list(ITEM_LEAST, |from| Ok(DeliveredItem { id: before.read(from)?, bytes: from.small()? }))
}

fn ends(from: &mut Reader<'_>) -> Result<Vec<(Band, Offset, u64)>, BadEvent> {
    from.list(PURGED_LEAST, |from| Ok((band(from)?, Offset(from.number()?), from.number()?)))
}

impl Band {
    /// Appends its number, as all binary records have it.
    #[inline]
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        wire::put_number(out, self.get().into());
    }

    /// Reads what [`put`](Self::put) wrote. Fails with the first byte, if there is one.
    #[inline]
    pub(crate) fn read(from: &mut crate::wire::Bytes<'_>) -> Result<Self, Option<u8>> {
        let first = from.0.first().copied();
        from.varint().and_then(Self::of_number).ok_or(first)
    }
}

pub(crate) fn band(from: &mut Reader<'_>) -> Result<Band, BadEvent> {
    Band::of_number(from.number()?).ok_or_else(|| from.bad("no band"))
}

pub(super) fn put_stamp(out: &mut Vec<u8>, at: &Stamp) {
    wire::put_fixed(out, at.boot);
    wire::put_number(out, at.boot_ms);
    wire::put_number(out, at.wall_ms);
}

pub(super) fn stamp(from: &mut Reader<'_>) -> Result<Stamp, BadEvent> {
    Ok(Stamp { boot: from.fixed()?, boot_ms: from.number()?, wall_ms: from.number()? })
}

const fn end_code(end: End) -> u8 {
    match end {
        End::Acked => ACKED,
        End::Nacked => NACKED,
        End::Undone => UNDONE,
        End::Dead(reason) => DEAD + reason_code(reason),
    }
}

fn end(from: &mut Reader<'_>) -> Result<End, BadEvent> {
    Ok(match from.byte()? {
        ACKED => End::Acked,
        NACKED => End::Nacked,
        UNDONE => End::Undone,
        code => {
            let reason = code.checked_sub(DEAD).and_then(reason);
            End::Dead(reason.ok_or_else(|| from.bad("no end of a delivery"))?)
        }
    })
}

/// Acks are the most of all events, and have neither.
fn put_note(out: &mut Vec<u8>, end: End, note: &Note) {
    if matches!(end, End::Dead(_)) {
        wire::put_number(out, note.at_ms);
    }
    if matches!(end, End::Nacked | End::Dead(_)) {
        wire::put_text(out, note.error.as_deref());
    }
}

fn note(from: &mut Reader<'_>, end: End) -> Result<Note, BadEvent> {
    Ok(match end {
        End::Acked | End::Undone => Note::default(),
        End::Nacked => Note { at_ms: 0, error: from.text(ERROR_MAX)? },
        End::Dead(_) => Note { at_ms: from.number()?, error: from.text(ERROR_MAX)? },
    })
}

/// A reason as a number from 0 to 4.
pub(crate) const fn reason_code(reason: DeadReason) -> u8 {
    match reason {
        DeadReason::Rejected => 0,
        DeadReason::Attempts => 1,
        DeadReason::Unreadable => 2,
        DeadReason::Expired => 3,
        DeadReason::Dropped => 4,
    }
}

pub(crate) const fn reason(code: u8) -> Option<DeadReason> {
    match code {
        0 => Some(DeadReason::Rejected),
        1 => Some(DeadReason::Attempts),
        2 => Some(DeadReason::Unreadable),
        3 => Some(DeadReason::Expired),
        4 => Some(DeadReason::Dropped),
        _ => None,
    }
}
