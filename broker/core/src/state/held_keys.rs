//! Which idempotency keys of a queue are held. [The index](crate::dedup) knows which of them have a message.

use super::Queue;
use crate::api::Band;
use crate::event::codec;
use crate::event::wire::{self, BadEvent, Reader};
use plimsoll::Offset;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The kind of an entry of the event log, and of a snapshot's item.
pub(crate) const KIND: u64 = 0x28;
/// So many rows fit into one entry.
const ROWS_MAX: usize = 500;
/// Bytes of a key in memory, here and in the index, and in a snapshot.
const KEY_MEMORY: u64 = 384;
pub(crate) const KEY_STORED: u64 = 26;

/// Hashes of a tenant, and of its holder's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Holder {
    pub(crate) tenant: u64,
    pub(crate) name: u64,
}

/// Where a queue's logs ended when a key was held. A message before that is an earlier use of the key.
pub(crate) type Ends = Arc<[(Band, Offset)]>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Rows, each with the hash of its key.
    Hold(Holder, Ends, Vec<(u64, u128)>),
    Release(Holder, Vec<u64>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeldKeys(BTreeMap<(Holder, u64), (u128, Ends)>);

impl HeldKeys {
    pub(crate) fn rows(&self, holder: Holder) -> impl Iterator<Item = u64> {
        self.0.range((holder, 0)..=(holder, u64::MAX)).map(|((_, row), _)| *row)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = (u128, &Ends)> {
        self.0.values().map(|(key, ends)| (*key, ends))
    }

    pub(crate) fn key(&self, holder: Holder, row: u64) -> Option<u128> {
        self.0.get(&(holder, row)).map(|(key, _)| *key)
    }

    pub(crate) fn count_of(&self, tenant: u64) -> usize {
        let first = (Holder { tenant, name: 0 }, 0);
        self.0.range(first..).take_while(|((holder, _), _)| holder.tenant == tenant).count()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn apply(&mut self, change: &Change) {
        match change {
            Change::Hold(holder, ends, rows) => {
                let entry = |(row, key): &(u64, u128)| ((*holder, *row), (*key, Arc::clone(ends)));
                self.0.extend(rows.iter().map(entry));
            }
            Change::Release(holder, rows) => {
                rows.iter().for_each(|row| drop(self.0.remove(&(*holder, *row))));
            }
        }
    }

    pub(super) fn snapshot(&self) -> Vec<Change> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for ((holder, row), (key, ends)) in &self.0 {
            groups.entry((*holder, ends)).or_default().push((*row, *key));
        }
        let groups = groups.iter();
        groups.flat_map(|((holder, ends), rows)| Change::holds(*holder, ends, rows)).collect()
    }
}

impl Queue {
    pub(crate) const fn held_keys(&self) -> &HeldKeys {
        &self.held_keys
    }

    pub(crate) fn change_held_keys(&mut self, change: &Change) {
        self.held_keys.apply(change);
    }

    pub(crate) fn ends(&self) -> Ends {
        self.bands().map(|(band, state)| (band, state.end())).collect()
    }

    /// Each key may have been held by a request of its own.
    pub(crate) fn memory_for_held_keys(&self, count: usize) -> u64 {
        (KEY_MEMORY + 16 * self.bands.len() as u64) * count as u64
    }
}

impl Change {
    pub(crate) fn holds(holder: Holder, ends: &Ends, rows: &[(u64, u128)]) -> Vec<Self> {
        let hold = |rows: &[_]| Self::Hold(holder, Arc::clone(ends), rows.to_vec());
        rows.chunks(ROWS_MAX).map(hold).collect()
    }

    pub(crate) fn releases(holder: Holder, rows: &[u64]) -> Vec<Self> {
        rows.chunks(ROWS_MAX).map(|rows| Self::Release(holder, rows.to_vec())).collect()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let (Self::Hold(holder, ..) | Self::Release(holder, _)) = self;
        let mut out = vec![u8::from(matches!(self, Self::Hold(..)))];
        wire::put_fixed(&mut out, holder.tenant);
        wire::put_fixed(&mut out, holder.name);
        match self {
            Self::Hold(_, ends, rows) => {
                codec::put_log_ends(&mut out, ends);
                wire::put_list(&mut out, rows, |out, (row, key)| {
                    wire::put_number(out, *row);
                    out.extend(key.to_le_bytes());
                });
            }
            Self::Release(_, rows) => {
                wire::put_list(&mut out, rows, |out, row| wire::put_number(out, *row));
            }
        }
        out
    }

    pub(crate) fn decode(mut from: Reader<'_>) -> Result<Self, BadEvent> {
        let (is_hold, tenant, name) = (from.flag()?, from.fixed()?, from.fixed()?);
        let holder = Holder { tenant, name };
        let change = if is_hold {
            let row = |from: &mut Reader<'_>| {
                Ok((from.number()?, u128::from(from.fixed()?) | u128::from(from.fixed()?) << 64))
            };
            Self::Hold(holder, codec::log_ends(&mut from)?.into(), from.list(17, row)?)
        } else {
            Self::Release(holder, from.list(1, Reader::number)?)
        };
        from.end()?;
        Ok(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_snapshot_gives_the_same_keys(steps: Vec<(bool, bool, Vec<(u8, u128)>)>, junk: Vec<u8>) {
            let mut held = HeldKeys::default();
            for (nth, (is_hold, tenant, rows)) in steps.into_iter().enumerate() {
                let holder = Holder { tenant: tenant.into(), name: u64::MAX };
                let rows = rows.into_iter().map(|(row, key)| (u64::from(row) << 50, key));
                let change = match is_hold {
                    true => Change::Hold(holder, [(Band::DEFAULT, Offset(nth as u64))].into(), rows.collect()),
                    false => Change::Release(holder, rows.map(|(row, _)| row).collect()),
                };
                prop_assert_eq!(&Change::decode(Reader::new(&change.encode())).unwrap(), &change);
                held.apply(&change);
            }
            let mut again = HeldKeys::default();
            held.snapshot().iter().for_each(|change| again.apply(change));
            prop_assert_eq!(again, held);
            drop(Change::decode(Reader::new(&junk)));
        }
    }
}
