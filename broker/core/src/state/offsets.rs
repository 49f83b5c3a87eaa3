//! A set of offsets that costs a bit each where they lie close together.

use plimsoll::Offset;
use std::collections::BTreeMap;
use std::ops::Range;

/// Offsets of one block.
const BLOCK: u64 = 512;

/// A block's offsets, the lowest first.
pub(super) type Bits = [u64; 8];

/// See the top of the file. No block is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Offsets {
    blocks: BTreeMap<u64, Bits>,
    len: u64,
}

/// Which block, which word of it, which bit of that.
#[allow(clippy::cast_possible_truncation, reason = "less than eight")]
const fn split(offset: Offset) -> (u64, usize, u64) {
    let at = offset.0 % BLOCK;
    (offset.0 / BLOCK, (at / 64) as usize, 1 << (at % 64))
}

fn count(bits: &Bits) -> u64 {
    bits.iter().map(|word| u64::from(word.count_ones())).sum()
}

impl Offsets {
    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        let (block, word, bit) = split(offset);
        self.blocks.get(&block).is_some_and(|bits| bits[word] & bit != 0)
    }

    pub(super) fn insert(&mut self, offset: Offset) {
        let (block, word, bit) = split(offset);
        let bits = self.blocks.entry(block).or_default();
        self.len += u64::from(bits[word] & bit == 0);
        bits[word] |= bit;
    }

    fn remove(&mut self, offset: Offset) -> bool {
        let (block, word, bit) = split(offset);
        let Some(bits) = self.blocks.get_mut(&block) else { return false };
        let was = bits[word] & bit != 0;
        bits[word] &= !bit;
        self.len -= u64::from(was);
        if *bits == Bits::default() {
            self.blocks.remove(&block);
        }
        was
    }

    /// How many are below an offset.
    pub(super) fn below(&self, end: Offset) -> u64 {
        let last = end.0 / BLOCK;
        let in_last = (last * BLOCK..end.0).filter(|at| self.contains(Offset(*at))).count() as u64;
        in_last + self.blocks.range(..last).map(|(_, bits)| count(bits)).sum::<u64>()
    }

    /// The last one.
    pub(super) fn last(&self) -> Option<Offset> {
        let (block, bits) = self.blocks.last_key_value()?;
        let word = bits.iter().rposition(|word| *word != 0)?;
        let bit = 63 - u64::from(bits[word].leading_zeros());
        Some(Offset(block * BLOCK + word as u64 * 64 + bit))
    }

    /// Removes what follows one another from an offset on, and gives the first that is not in it.
    pub(super) fn take_run(&mut self, mut from: Offset) -> Offset {
        while self.remove(from) {
            from = from.plus(1);
        }
        from
    }

    /// Removes all that are not in the range.
    pub(super) fn retain(&mut self, keep: Range<Offset>) {
        self.filter(keep, true);
    }

    /// Removes all that are in it.
    pub(super) fn remove_all(&mut self, range: Range<Offset>) {
        self.filter(range, false);
    }

    fn filter(&mut self, range: Range<Offset>, keeps_inside: bool) {
        self.blocks.retain(|block, bits| {
            let (first, last) = (block * BLOCK, block * BLOCK + (BLOCK - 1));
            if range.contains(&Offset(first)) && range.contains(&Offset(last)) {
                return keeps_inside;
            }
            for offset in first..=last {
                let (_, word, bit) = split(Offset(offset));
                if range.contains(&Offset(offset)) != keeps_inside {
                    bits[word] &= !bit;
                }
            }
            *bits != Bits::default()
        });
        self.len = self.blocks.values().map(count).sum();
    }

    /// The offsets of a range that are not in it, in order. Passes over a block that is full at once.
    pub(super) fn missing(&self, range: Range<Offset>) -> impl Iterator<Item = Offset> {
        let blocks = range.start.0 / BLOCK..range.end.0.div_ceil(BLOCK);
        let in_block = |block: u64| {
            let bits = self.blocks.get(&block).copied().unwrap_or_default();
            let words = (block * BLOCK..).step_by(64).zip(bits);
            words.flat_map(|(first, word)| {
                let mut left = !word;
                std::iter::from_fn(move || {
                    let bit = u64::from(left.trailing_zeros());
                    left &= left.checked_sub(1)?;
                    Some(Offset(first + bit))
                })
            })
        };
        blocks.flat_map(in_block).filter(move |offset| range.contains(offset))
    }

    /// The blocks by number.
    pub(super) fn blocks(&self) -> impl Iterator<Item = (u64, &Bits)> {
        self.blocks.iter().map(|(block, bits)| (*block, bits))
    }

    /// Adds a block that [`blocks`](Self::blocks) gave; `false` if there can be none such, or it is there.
    pub(super) fn put(&mut self, block: u64, bits: Bits) -> bool {
        let fits = block <= u64::MAX / BLOCK && bits != Bits::default();
        if !fits || self.blocks.contains_key(&block) {
            return false;
        }
        self.len += count(&bits);
        self.blocks.insert(block, bits);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn it_is_a_set(
            inserted in vec(0..2_000u64, 0..400),
            run in 0..2_000u64,
            keep in (0..2_000u64, 0..2_000u64),
        ) {
            let mut offsets = Offsets::default();
            let mut plain = BTreeSet::new();
            for at in inserted {
                offsets.insert(Offset(at));
                plain.insert(at);
            }
            let same = |offsets: &Offsets, plain: &BTreeSet<u64>| {
                assert_eq!(offsets.len(), plain.len() as u64);
                assert_eq!(offsets.last(), plain.last().map(|last| Offset(*last)));
                assert!((0..2_100).all(|at| offsets.contains(Offset(at)) == plain.contains(&at)));
            };
            same(&offsets, &plain);
            let mut end = run;
            while plain.remove(&end) {
                end += 1;
            }
            prop_assert_eq!(offsets.take_run(Offset(run)), Offset(end));
            same(&offsets, &plain);
            let mut copy = Offsets::default();
            for (block, bits) in offsets.blocks() {
                prop_assert!(copy.put(block, *bits) && !copy.put(block, *bits));
            }
            prop_assert_eq!(&copy, &offsets);
            let missing: Vec<_> = offsets.missing(Offset(keep.0)..Offset(keep.1)).collect();
            let want = (keep.0..keep.1).filter(|at| !plain.contains(at)).map(Offset);
            prop_assert_eq!(missing, want.collect::<Vec<_>>());
            offsets.retain(Offset(keep.0)..Offset(keep.1));
            plain.retain(|at| (keep.0..keep.1).contains(at));
            same(&offsets, &plain);
        }
    }

    #[test]
    fn the_last_offset_of_all_is_one_too() {
        let mut offsets = Offsets::default();
        offsets.insert(Offset(u64::MAX));
        assert_eq!(offsets.last(), Some(Offset(u64::MAX)));
        assert!(!offsets.put(u64::MAX, [1; 8]) && !offsets.put(3, Bits::default()));
    }
}
