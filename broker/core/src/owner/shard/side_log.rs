//! The records of the side log: copies of messages, each with whose it is, and pages of dead messages.

use crate::api::{Band, QueueId};
use crate::event::{DeliveryId, Event, Place};
use crate::message::decode_head;
use crate::state::pages::{self, Row};
use plimsoll::{Offset, Record};

/// What stands before the payload of a copy: queue, band, offset, and when it was published.
const HEAD_LEN: usize = 25;

pub(crate) fn wrap_relocated(queue: QueueId, place: Place, record: &Record) -> Vec<u8> {
    let mut payload = Vec::with_capacity(HEAD_LEN + record.payload.len());
    payload.extend(queue.0.to_le_bytes());
    payload.push(place.band.get());
    payload.extend(place.offset.0.to_le_bytes());
    payload.extend(record.millis.to_le_bytes());
    payload.extend(&record.payload);
    payload
}

/// A page's record has no headers, and begins with its queue.
pub(crate) fn wrap_page(queue: QueueId, page: &[u8]) -> Vec<u8> {
    [&queue.0.to_le_bytes(), page].concat()
}

pub(crate) fn unwrap_page(queue: QueueId, record: &Record) -> Option<Vec<Row>> {
    let page = record.payload.strip_prefix(&queue.0.to_le_bytes())?;
    pages::decode(page).ok().filter(|_| record.headers.is_empty())
}

/// The event that says where this copy is.
pub(crate) fn relocation_event(copy: &Record) -> Option<Event> {
    let number = |at: usize| Some(u64::from_le_bytes(*copy.payload.get(at..)?.first_chunk()?));
    let place = Place { band: Band::stored(*copy.payload.get(8)?)?, offset: Offset(number(9)?) };
    let items = vec![DeliveryId { seq: decode_head(&copy.headers).ok()?.seq, place, attempt: 0 }];
    Some(Event::SetAside { queue: QueueId(number(0)?), first: copy.offset, items })
}

/// The record as it was in its queue's log, if the copy is of that place.
pub(crate) fn unwrap_relocated(queue: QueueId, place: Place, mut record: Record) -> Option<Record> {
    let want = {
        let mut head = Vec::with_capacity(HEAD_LEN);
        head.extend(queue.0.to_le_bytes());
        head.push(place.band.get());
        head.extend(place.offset.0.to_le_bytes());
        head
    };
    let millis = record.payload.get(want.len()..HEAD_LEN)?.try_into().ok()?;
    record.payload.starts_with(&want).then(|| {
        record.payload.drain(..HEAD_LEN);
        Record { offset: place.offset, millis: u64::from_le_bytes(millis), ..record }
    })
}
