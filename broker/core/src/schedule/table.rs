//! A hash table that may have millions of entries. A large one is in parts, so that it never moves all entries at once.

use crate::throttle::{ByHash, shrink};
use std::collections::hash_map::Entry;

/// With more entries it is split.
const WHOLE_MAX: usize = 14_000;
const PARTS: usize = 256;

#[derive(Debug)]
pub(super) struct Table<V> {
    /// All entries, while there are no parts.
    whole: ByHash<V>,
    parts: Vec<ByHash<V>>,
    len: usize,
}

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self { whole: ByHash::default(), parts: Vec::new(), len: 0 }
    }
}

fn part_of(key: u64) -> usize {
    key.to_le_bytes()[4].into()
}

impl<V> Table<V> {
    fn part_mut(&mut self, key: u64) -> &mut ByHash<V> {
        self.parts.get_mut(part_of(key)).unwrap_or(&mut self.whole)
    }

    pub(super) fn get(&self, key: u64) -> Option<&V> {
        self.parts.get(part_of(key)).unwrap_or(&self.whole).get(&key)
    }

    pub(super) fn get_mut(&mut self, key: u64) -> Option<&mut V> {
        self.part_mut(key).get_mut(&key)
    }

    pub(super) fn contains_key(&self, key: u64) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn get_or_insert_with(&mut self, key: u64, new: impl FnOnce() -> V) -> &mut V {
        if self.whole.len() >= WHOLE_MAX {
            self.parts.resize_with(PARTS, ByHash::default);
            for (key, value) in std::mem::take(&mut self.whole) {
                self.part_mut(key).insert(key, value);
            }
        }
        let entry = self.parts.get_mut(part_of(key)).unwrap_or(&mut self.whole).entry(key);
        self.len += usize::from(matches!(entry, Entry::Vacant(_)));
        entry.or_insert_with(new)
    }

    pub(super) fn remove(&mut self, key: u64) {
        let part = self.part_mut(key);
        let was_there = part.remove(&key).is_some();
        shrink(part);
        self.len -= usize::from(was_there);
        if !self.parts.is_empty() && self.len < WHOLE_MAX / 4 {
            self.whole = std::mem::take(&mut self.parts).into_iter().flatten().collect();
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&u64, &V)> {
        self.whole.iter().chain(self.parts.iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::super::index::mix;
    use super::*;

    #[test]
    fn a_large_table_has_only_small_parts_and_loses_nothing() {
        let (mut table, all) = (Table::default(), 0..50_000_u64);
        for nth in all.clone().chain(all.clone()) {
            *table.get_or_insert_with(mix(nth), || 0) += nth;
        }
        assert_eq!((table.len(), table.iter().count()), (50_000, 50_000));
        assert!(table.whole.is_empty() && table.parts.iter().all(|part| part.len() < 400));
        for nth in all {
            assert_eq!(table.get(mix(nth)), Some(&(2 * nth)));
            table.remove(mix(nth));
        }
        assert_eq!((table.len(), table.parts.len()), (0, 0));
    }
}
