//! The records of the side log: copies of messages, each with whose it is, and pages of dead messages.

use crate::api::QueueId;
use crate::event::wire::Reader;
use crate::event::{DeliveryId, Event, Place, codec};
use crate::message::{decode_head, has_lost_fields};
use crate::state::pages::{self, Row};
use plimsoll::{Offset, Record};

/// The most bytes before the payload of a copy: queue, band, offset, and when it was published.
const HEAD_MAX: usize = 26;

pub(crate) fn wrap_relocated(queue: QueueId, place: Place, record: &Record) -> Vec<u8> {
    let mut payload = Vec::with_capacity(HEAD_MAX + record.payload.len());
    payload.extend(queue.0.to_le_bytes());
    place.band.put(&mut payload);
    payload.extend(place.offset.0.to_le_bytes());
    payload.extend(record.millis.to_le_bytes());
    payload.extend(&record.payload);
    payload
}

/// What stands before the payload of a copy, and its length.
fn split(payload: &[u8]) -> Option<(QueueId, Place, u64, usize)> {
    let mut from = Reader::new(payload);
    let (queue, band) = (QueueId(from.fixed().ok()?), codec::band(&mut from).ok()?);
    let (offset, millis) = (Offset(from.fixed().ok()?), from.fixed().ok()?);
    Some((queue, Place { band, offset }, millis, payload.len() - from.left()))
}

/// A page's record has no headers, and begins with its queue.
pub(crate) fn wrap_page(queue: QueueId, page: &[u8]) -> Vec<u8> {
    [&queue.0.to_le_bytes(), page].concat()
}

/// Without a queue it may be of any.
pub(crate) fn unwrap_page(queue: Option<QueueId>, record: &Record) -> Option<Vec<Row>> {
    let (holder, page) = record.payload.split_first_chunk()?;
    let is_wanted = queue.is_none_or(|queue| queue.0.to_le_bytes() == *holder);
    pages::decode(page).ok().filter(|_| is_wanted && record.headers.is_empty())
}

/// The event that says where this copy is.
pub(crate) fn relocation_event(copy: &Record) -> Option<Event> {
    let (queue, place, ..) = split(&copy.payload)?;
    let items = vec![DeliveryId { seq: decode_head(&copy.headers).ok()?.seq, place, attempt: 0 }];
    Some(Event::SetAside { queue, first: copy.offset, items })
}

/// The record as it was in its queue's log, if the copy is of that place.
pub(crate) fn unwrap_relocated(
    queue: Option<QueueId>,
    place: Place,
    mut record: Record,
) -> Option<Record> {
    // Nothing in it can say whose it is.
    if has_lost_fields(&record.headers) {
        return Some(Record { offset: place.offset, ..record });
    }
    let (of_queue, of_place, millis, len) = split(&record.payload)?;
    (of_place == place && queue.is_none_or(|queue| queue == of_queue)).then(|| {
        record.payload.drain(..len);
        Record { offset: place.offset, millis, ..record }
    })
}
