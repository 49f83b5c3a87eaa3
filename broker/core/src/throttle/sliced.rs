//! A map that may have millions of entries, so nothing visits all of them at once. A hash table would, whenever it grows.

use crate::task::drop_large;
use std::collections::BTreeMap;
use std::ops::{Bound, Deref, DerefMut};

/// The most entries that a pass visits in one turn.
pub(super) const SLICE: usize = 16_384;

#[derive(Debug)]
pub(super) struct SlicedMap<K: Send + 'static, V: Send + 'static> {
    map: BTreeMap<K, V>,
    /// Where the pass goes on, if one is under way.
    next: Option<K>,
}

impl<K: Copy + Ord + Send, V: Send> SlicedMap<K, V> {
    /// Goes on with a pass of `retain`, while visits are `left`. Says whether that has ended.
    pub(super) fn retain_some(
        &mut self,
        left: &mut usize,
        mut stays: impl FnMut(K, &mut V) -> bool,
    ) -> bool {
        let from = self.next.map_or(Bound::Unbounded, Bound::Included);
        let (mut rest, mut gone) = (self.map.range_mut((from, Bound::Unbounded)), Vec::new());
        for (key, value) in rest.by_ref().take(*left) {
            *left -= 1;
            gone.extend((!stays(*key, value)).then_some(*key));
        }
        self.next = rest.next().map(|(key, _)| *key);
        gone.iter().for_each(|key| drop(self.map.remove(key)));
        self.next.is_none()
    }
}

impl<K: Send, V: Send> Default for SlicedMap<K, V> {
    fn default() -> Self {
        Self { map: BTreeMap::new(), next: None }
    }
}

impl<K: Send, V: Send> Deref for SlicedMap<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl<K: Send, V: Send> DerefMut for SlicedMap<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.map
    }
}

impl<K: Send, V: Send> Drop for SlicedMap<K, V> {
    fn drop(&mut self) {
        drop_large(self.map.len(), std::mem::take(&mut self.map));
    }
}
