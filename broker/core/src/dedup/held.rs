//! The messages of held keys. Neither time nor a lack of room forgets them, and neither does their death.

use super::{CarriedEntry, DedupEntry, DedupIndex, Key};
use crate::api::{Band, QueueId};
use plimsoll::Offset;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug)]
struct Slot {
    /// Where the queue's logs ended when the key was held.
    ends: Arc<[(Band, Offset)]>,
    message: Option<DedupEntry>,
    is_carried: bool,
}

impl Slot {
    fn start(&self, band: Band) -> Offset {
        self.ends.iter().find(|(lane, _)| *lane == band).map_or(Offset::ZERO, |(_, end)| *end)
    }

    /// Takes a message with its key, unless that came before the hold.
    fn note(&mut self, message: DedupEntry, is_carried: bool) {
        if message.place.offset >= self.start(message.place.band) {
            let is_same = self.message.is_some_and(|known| known.seq == message.seq);
            self.is_carried = is_carried || is_same && self.is_carried;
            self.message = Some(message);
        }
    }

    fn carried(&self, queue: QueueId, id: u128) -> Option<CarriedEntry> {
        // With that age it counts only while it is held.
        Some(CarriedEntry { id, queue, mark: self.message?, age_ms: u64::MAX })
    }
}

#[derive(Debug, Default)]
pub(super) struct Held(BTreeMap<QueueId, BTreeMap<u128, Slot>>);

impl Held {
    fn of(&self, queue: QueueId) -> impl Iterator<Item = (&u128, &Slot)> {
        self.0.get(&queue).into_iter().flatten()
    }

    pub(super) fn message(&self, queue: QueueId, id: u128) -> Option<DedupEntry> {
        self.0.get(&queue)?.get(&id)?.message
    }

    pub(super) fn note(&mut self, queue: QueueId, id: u128, message: DedupEntry, is_carried: bool) {
        if let Some(slot) = self.0.get_mut(&queue).and_then(|slots| slots.get_mut(&id)) {
            slot.note(message, is_carried);
        }
    }

    pub(super) fn uncarried(
        &self,
        queue: QueueId,
        band: Band,
        before: Offset,
    ) -> impl Iterator<Item = CarriedEntry> {
        let slots = self.of(queue).filter(|(_, slot)| !slot.is_carried);
        let entries = slots.filter_map(move |(id, slot)| slot.carried(queue, *id));
        entries
            .filter(move |entry| entry.mark.place.band == band && entry.mark.place.offset < before)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = CarriedEntry> {
        self.0.iter().flat_map(|(queue, slots)| {
            slots.iter().filter_map(|(id, slot)| slot.carried(*queue, *id))
        })
    }
}

impl DedupIndex {
    /// Takes all keys that a queue holds now.
    pub(crate) fn hold<'a>(
        &mut self,
        queue: QueueId,
        keys: impl Iterator<Item = (u128, &'a Arc<[(Band, Offset)]>)>,
    ) {
        let (old, mut new) = (self.held.0.remove(&queue).unwrap_or_default(), BTreeMap::new());
        for (id, ends) in keys {
            let mut slot = Slot { ends: Arc::clone(ends), message: None, is_carried: false };
            if let Some(Slot { message: Some(message), is_carried, .. }) = old.get(&id) {
                slot.note(*message, *is_carried);
            }
            // If several rows have one key, the first hold counts.
            new.entry(id).or_insert(slot);
        }
        self.held.0.extend((!new.is_empty()).then_some((queue, new)));
    }

    /// None if a key is not held, and otherwise whether it has a message.
    pub(crate) fn held(&self, queue: QueueId, key: Key<'_>) -> Option<bool> {
        Some(self.held.0.get(&queue)?.get(&self.id(queue, key))?.message.is_some())
    }

    /// From where on a log may have the message of a held key.
    pub(crate) fn held_from(&self, queue: QueueId, band: Band) -> Offset {
        self.held.of(queue).map(|(_, slot)| slot.start(band)).min().unwrap_or(Offset(u64::MAX))
    }

    pub(crate) fn has_held(&self) -> bool {
        !self.held.0.is_empty()
    }

    /// Whether the dedup log may have the only copy of a held key's entry.
    pub(crate) fn has_carried_held(&self) -> bool {
        self.held.0.values().flat_map(BTreeMap::values).any(|slot| slot.is_carried)
    }
}
