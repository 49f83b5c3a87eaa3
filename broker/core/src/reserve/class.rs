//! The class of each durable write. No match here has a wildcard, so a new event or record does not compile without a class.

use crate::catalogue::{AdminChange, Record};
use crate::event::{End, Event, Note, ThrottleEvent};
use crate::{routing, timetable};

/// What a write may take of the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Frees space, or leads to that. It may take all.
    FreesSpace,
    /// Takes space in order to free more. It waits until unclaimed files can hold it.
    Copy,
    /// Changes what is there. It gets smaller when the reserve is low, and never takes the last part.
    Bookkeeping,
    /// Adds to the state. It is refused first.
    NewWork,
}

impl Class {
    pub(crate) const fn of_throttle(event: &ThrottleEvent) -> Self {
        use ThrottleEvent as Of;
        match event {
            // No throttled delivery is allowed without the first four.
            Of::Drawn { .. }
            | Of::OutOfOrder(_)
            | Of::Counted { .. }
            | Of::NotRedriven(_)
            | Of::Cancelling(_) => Self::FreesSpace,
            Of::Declared(..) | Of::QueueHeld(_) | Of::BucketHeld(..) | Of::Excused(_) => {
                Self::Bookkeeping
            }
        }
    }

    pub(crate) const fn of_event(event: &Event) -> Self {
        match event {
            Event::Delivered { .. }
            | Event::Ended { end: End::Acked | End::Undone, .. }
            | Event::Purged { .. }
            | Event::Removed { .. }
            | Event::Withdrawn { .. }
            | Event::Moved { .. } => Self::FreesSpace,
            Event::PutOff { .. } | Event::SetAside { .. } | Event::Moving { .. } => Self::Copy,
            Event::Ended { end: End::Nacked | End::Dead(_), .. }
            | Event::Returned { .. }
            | Event::Extended { .. }
            | Event::Redriven { .. }
            | Event::Paused { .. } => Self::Bookkeeping,
            Event::Throttle { change, .. } => Self::of_throttle(change),
        }
    }

    pub(crate) const fn of_schedule(change: &timetable::Change) -> Self {
        match change {
            timetable::Change::Delete(_) => Self::FreesSpace,
            timetable::Change::Progress(..) | timetable::Change::Mark(_) => Self::Bookkeeping,
            timetable::Change::Set(..) => Self::NewWork,
        }
    }

    pub(crate) fn of_record(record: &Record) -> Self {
        match record.parts().0 {
            Record::Delete { .. } => Self::FreesSpace,
            Record::Declare { revision: 1, .. } => Self::NewWork,
            Record::Declare { .. } => Self::Bookkeeping,
            Record::Admin(change) => Self::of_admin(change),
            Record::Format(_)
            | Record::Begin { .. }
            | Record::Queue(_)
            | Record::Carried(_)
            | Record::Newer(..)
            | Record::End { .. } => Self::Copy,
        }
    }

    const fn of_admin(change: &AdminChange) -> Self {
        use routing::Change::{Bind, DeleteExchange, DeleteQueue, Exchange, Queue, Unbind};
        match change {
            // It has never been valid, and is a part of a revocation.
            AdminChange::Token(token) if matches!(token.grant.expires_ms, Some(end) if end <= token.created_ms) => {
                Self::FreesSpace
            }
            AdminChange::Revoke(_)
            | AdminChange::Routing(DeleteExchange(_) | DeleteQueue(..) | Unbind(_)) => {
                Self::FreesSpace
            }
            AdminChange::NeedsTokens
            | AdminChange::Limits(_)
            | AdminChange::Rates(_)
            | AdminChange::RatesPatch(_) => Self::Bookkeeping,
            AdminChange::Token(_) | AdminChange::Routing(Exchange(..) | Queue(..) | Bind(_)) => {
                Self::NewWork
            }
        }
    }
}

/// What is written of an event while the reserve is low. After a crash its messages may come early.
pub(crate) fn reduced(event: Event) -> Option<Event> {
    match event {
        _ if Class::of_event(&event) != Class::Bookkeeping => Some(event),
        Event::Extended { .. } => None,
        Event::Returned { queue, items, .. } => {
            let items = items.into_iter().map(|(id, _)| id).collect();
            Some(Event::Ended { queue, end: End::Nacked, note: Note::default(), items })
        }
        Event::Ended { queue, end, note, items } => {
            Some(Event::Ended { queue, end, note: Note { error: None, ..note }, items })
        }
        other => Some(other),
    }
}

/// The most that an event of throttles adds to a snapshot, beside what the state counts.
pub(crate) fn growth(event: &ThrottleEvent) -> u64 {
    let bytes = match event {
        ThrottleEvent::Drawn { draws, .. } => draws.iter().map(|of| 8 * of.buckets.len()).sum(),
        ThrottleEvent::Excused(items)
        | ThrottleEvent::NotRedriven(items)
        | ThrottleEvent::Cancelling(items) => 16 * items.len(),
        ThrottleEvent::OutOfOrder(_)
        | ThrottleEvent::QueueHeld(_)
        | ThrottleEvent::BucketHeld(..) => 0,
        ThrottleEvent::Declared(..) | ThrottleEvent::Counted { .. } => {
            let mut encoded = Vec::new();
            event.encode(&mut encoded);
            encoded.len()
        }
    };
    bytes as u64
}
