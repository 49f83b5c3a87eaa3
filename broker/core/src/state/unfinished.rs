//! A queue's state as a backup has it, and the events that give it to restored messages.

use super::offsets::{Bits, Offsets};
use super::tracked::{State, Tracked};
use super::{Queue, Shard, pages};
use crate::api::{Band, LEASE_MAX, QueueId, RETRY_DELAY_MAX, Seq};
use crate::backup::{Dead, Progress};
use crate::event::{DeliveredItem, DeliveryId, End, Event, Note, Place, Stamp, unpack_delay};
use crate::tree::CollectTree;
use plimsoll::Offset;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// A copy that tells which messages were unfinished. A backlog takes no memory in it.
#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    cursors: BTreeMap<Band, Offset>,
    taken: BTreeMap<Band, Offsets>,
    pub(crate) known: BTreeMap<Place, Known>,
}

/// A message that has an entry.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) seq: Seq,
    pub(crate) bytes: u32,
    /// Where it is in the side log.
    pub(crate) relocated: Option<Offset>,
    /// Its time to live counts no more.
    pub(crate) is_redriven: bool,
    /// It waits for no time.
    pub(crate) is_ready: bool,
    pub(crate) progress: Progress,
}

impl Unfinished {
    /// All unfinished messages before this are [`known`](Self::known).
    pub(crate) fn cursor(&self, band: Band) -> Offset {
        self.cursors.get(&band).copied().unwrap_or_default()
    }

    /// No message from here on was taken.
    pub(crate) fn taken_to(&self, band: Band) -> Offset {
        let last = self.taken.get(&band).and_then(Offsets::last);
        last.map_or(Offset::ZERO, |last| last.plus(1)).max(self.cursor(band))
    }

    /// Of a message from the cursor on.
    pub(crate) fn is_finished(&self, place: Place) -> bool {
        self.taken.get(&place.band).is_some_and(|taken| taken.contains(place.offset))
            && !self.known.contains_key(&place)
    }
}

/// A [`Known`] with its place, between nodes. There may be millions, so its fields have no names.
type Row<P> = (Band, u64, Seq, u32, Option<u64>, bool, bool, P);
type Sent = (Vec<(Band, u64)>, Vec<(Band, u64, Bits)>, Vec<Row<Progress>>);

impl Serialize for Unfinished {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let cursors = self.cursors.iter().map(|(band, at)| (band, at.0));
        let taken = self
            .taken
            .iter()
            .flat_map(|(band, of)| of.blocks().map(move |(block, bits)| (band, block, bits)));
        let known = self.known.iter().map(|(at, of)| -> Row<_> {
            let Known { seq, bytes, relocated, is_redriven, is_ready, ref progress } = *of;
            let relocated = relocated.map(|at| at.0);
            (at.band, at.offset.0, seq, bytes, relocated, is_redriven, is_ready, progress)
        });
        (Vec::from_iter(cursors), Vec::from_iter(taken), Vec::from_iter(known)).serialize(to)
    }
}

impl<'de> Deserialize<'de> for Unfinished {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let ((cursors, taken, known), mut all) = (Sent::deserialize(from)?, Self::default());
        all.cursors.extend(cursors.into_iter().map(|(band, at)| (band, Offset(at))));
        for (band, block, bits) in taken {
            all.taken.entry(band).or_default().put(block, bits);
        }
        for (band, at, seq, bytes, relocated, is_redriven, is_ready, progress) in known {
            let (place, relocated) = (Place { band, offset: Offset(at) }, relocated.map(Offset));
            all.known
                .insert(place, Known { seq, bytes, relocated, is_redriven, is_ready, progress });
        }
        Ok(all)
    }
}

impl Shard {
    pub(crate) fn unfinished(&self, queue: &Queue) -> Unfinished {
        let known = |(place, entry): (&Place, &Tracked)| {
            (*place, Known::new(entry, queue.relocated_at(*place), self.errors.get(entry.error)))
        };
        // No ack can come after a restore, so a cancelled message is finished.
        let entries = queue.tracked.iter().filter(|(place, _)| !queue.is_cancelled(**place));
        Unfinished {
            cursors: queue.bands().map(|(band, state)| (band, state.cursor)).collect_tree(),
            taken: queue
                .unordered
                .iter()
                .map(|(band, of)| (*band, of.taken.clone()))
                .collect_tree(),
            known: entries.map(known).collect_tree(),
        }
    }
}

impl From<&pages::Row> for Known {
    fn from(row: &pages::Row) -> Self {
        Self::new(&row.entry, row.relocated, row.error.as_deref())
    }
}

impl Known {
    fn new(entry: &Tracked, relocated: Option<Offset>, error: Option<&str>) -> Self {
        let (seq, bytes, is_redriven) = (entry.seq, entry.bytes, entry.redriven);
        let is_ready = entry.state == State::Untouched || entry.state.in_flight();
        let progress = Self::progress(entry, error);
        Self { seq, bytes, relocated, is_redriven, is_ready, progress }
    }

    fn progress(of: &Tracked, error: Option<&str>) -> Progress {
        let dead = match of.state {
            State::Dead(reason) => Some(Dead { reason, at_ms: of.at_ms }),
            _ => None,
        };
        // A delivery that is under way can never be acknowledged after a restore, so it does not count.
        let attempts = of.counted().saturating_sub(of.state.in_flight().into());
        let is_postponed = of.state == State::Delayed && of.attempts > 0;
        if attempts == 0 && !is_postponed {
            return Progress { dead, ..Progress::default() };
        }
        let error = error.map(Into::into);
        let retry_at_ms =
            (of.state == State::Delayed).then(|| of.at_ms + unpack_delay(of.lease_ms));
        Progress { attempts, first_delivered_ms: of.first(), error, retry_at_ms, dead }
    }
}

/// The events that give a message its saved state. Its queue must be out of order. Applied twice they change nothing.
pub(crate) fn plan_restore(
    queue: QueueId,
    DeliveredItem { id, bytes }: DeliveredItem,
    Progress { attempts, first_delivered_ms, error, retry_at_ms, dead }: Progress,
    now: Stamp,
) -> Vec<Event> {
    let (last, next_seq) = (DeliveryId { attempt: attempts.max(1), ..id }, Seq(id.seq.0 + 1));
    let ended = |end, at_ms, error| Event::Ended {
        queue,
        end,
        note: Note { at_ms, error },
        items: vec![last],
    };
    let longest = u32::try_from(RETRY_DELAY_MAX.as_millis()).unwrap_or(u32::MAX);
    let delay_ms = retry_at_ms.unwrap_or(0).saturating_sub(now.wall_ms);
    let delay_ms = u32::try_from(delay_ms).map_or(longest, |delay| delay.min(longest));
    let mut events = match (attempts, dead) {
        (0, None) if delay_ms == 0 => return Vec::new(),
        (0, None) => vec![
            Event::Returned { queue, at: now, error, items: vec![(last, delay_ms)] },
            Event::Throttle { queue, change: crate::event::ThrottleEvent::Excused(vec![last]) },
        ],
        // The delivery that is undone gives it an entry, so that its removal need not search the delayed messages.
        (0, Some(Dead { reason, at_ms })) => {
            let items = vec![DeliveredItem { id: DeliveryId { attempt: 0, ..id }, bytes }];
            let removed = Event::Removed { queue, at_ms, reason, keep: true, next_seq, items };
            vec![ended(End::Undone, 0, None), removed]
        }
        (_, Some(Dead { reason, at_ms })) => vec![ended(End::Dead(reason), at_ms, error)],
        (_, None) if delay_ms == 0 => vec![ended(End::Nacked, 0, error)],
        (_, None) => vec![Event::Returned { queue, at: now, error, items: vec![(last, delay_ms)] }],
    };
    let at = Stamp { wall_ms: first_delivered_ms.unwrap_or(now.wall_ms), ..now };
    let (lease_ms, items) = (LEASE_MAX.as_secs() * 1_000, vec![DeliveredItem { id: last, bytes }]);
    events.insert(0, Event::Delivered { queue, at, lease_ms, consumer: None, next_seq, items });
    events
}
