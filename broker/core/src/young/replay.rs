//! Finds the young messages in a shard's log.

use super::{Slot, Young};
use crate::api::{Band, QueueId};
use crate::event::{Entry, YoungEntry};
use plimsoll::{NewRecord, Offset};
use std::collections::BTreeMap;

/// Takes the entries of a shard's log in order, and then tells each band what is there of it.
#[derive(Debug, Default)]
pub struct YoungReplay {
    /// Of two entries for one message the later counts.
    bands: BTreeMap<(QueueId, Band), BTreeMap<Offset, Slot>>,
    /// The offsets of the first entry, and behind the last.
    head: Option<Offset>,
    end: Offset,
    /// Offsets between them that a repair declared lost.
    lost: u64,
    /// The highest [`YoungEntry::Oldest`].
    oldest: Option<Offset>,
    /// The last such entry does not say that no message is left.
    pub(crate) is_used: bool,
}

impl YoungReplay {
    /// Takes the entry at offset `at`.
    pub fn take(&mut self, at: Offset, entry: &Entry) {
        match self.head {
            Some(_) => self.lost += at.0.saturating_sub(self.end.0),
            None => self.head = Some(at),
        }
        self.end = at.plus(1);
        let Entry::Young(entry) = entry else { return };
        self.is_used = *entry != YoungEntry::Oldest(at);
        match *entry {
            YoungEntry::Oldest(oldest) if Some(oldest) <= self.oldest => {}
            YoungEntry::Oldest(oldest) => {
                self.oldest = Some(oldest);
                // These were moved, and would only take memory.
                self.bands.values_mut().for_each(|slots| slots.retain(|_, slot| slot.at >= oldest));
            }
            YoungEntry::Publish { queue, band, ref record } => {
                let new = NewRecord { headers: &record.headers, payload: &record.payload };
                let slots = self.bands.entry((queue, band)).or_default();
                slots.insert(record.offset, Slot::new(at, record.millis, new));
            }
            YoungEntry::Stubs { queue, first, millis, count, seq, total } => {
                let slot = Slot { at, bytes: 0, seq: seq.0, total, millis };
                let slots = (0..count).map(|nth| (first.offset.plus(nth.into()), slot));
                self.bands.entry((queue, first.band)).or_default().extend(slots);
            }
        }
    }

    /// From where on the log had young messages, if that is before its first entry.
    #[must_use]
    pub fn missing_from(&self) -> Option<Offset> {
        self.oldest.filter(|oldest| Some(*oldest) < self.head)
    }

    /// The bands of a queue that have entries.
    pub(crate) fn bands(&self, queue: QueueId) -> Vec<Band> {
        self.bands.range(Band::of_queue(queue)).map(|((_, band), _)| *band).collect()
    }

    /// The young messages of a band. `moved_to` is the end of its log if that is known, and `taken_to` the end of its deliveries.
    ///
    /// They are the last run of consecutive offsets: a band writes to its own log only when all before is there. A hole that a repair
    /// of the shard's log explains is filled with stubs.
    pub fn finish(
        &mut self,
        queue: QueueId,
        band: Band,
        moved_to: Option<Offset>,
        taken_to: Offset,
    ) -> Young {
        let head = self.head.unwrap_or_default();
        let lost = self.lost + self.missing_from().map_or(0, |from| head.0 - from.0);
        let is_lost = |from: Offset, to: Offset| from < to && to.0 - from.0 <= lost;
        let mut found = self.bands.remove(&(queue, band)).unwrap_or_default();
        found.retain(|offset, slot| Some(*offset) >= moved_to && Some(slot.at) >= self.oldest);
        let last = found.last_key_value().map(|(offset, _)| offset.plus(1));
        let Some(end) = last.or(moved_to) else { return Young::default() };
        let end = if is_lost(end, taken_to) { taken_to } else { end };
        let mut young = Young { first: end, ..Young::default() };
        // They keep the log from its head on, so a later start finds the same gap.
        let at = self.missing_from().unwrap_or(head);
        let fill = |young: &mut Young, from: Offset, like: Slot| {
            while is_lost(from, young.first) {
                young.slots.push_front(Slot { at, bytes: 0, millis: 0, ..like });
                young.first.0 -= 1;
            }
        };
        for (offset, slot) in found.into_iter().rev() {
            fill(&mut young, offset.plus(1), slot);
            if offset.plus(1) != young.first {
                break;
            }
            young.slots.push_front(slot);
            young.first = offset;
        }
        if let Some(moved_to) = moved_to {
            fill(&mut young, moved_to, Slot::default());
        }
        young
    }
}
