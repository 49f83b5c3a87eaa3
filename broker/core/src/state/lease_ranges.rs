//! Leases in the order of their ends. Neighbours that end together are one range, so a batch of deliveries costs about as much as one.

use crate::event::Place;
use plimsoll::Offset;
use std::collections::BTreeMap;

/// When a lease ends, and whose it is.
type Lease = (u64, Place);

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The last lease of each range, and its first offset. Acks mostly take the first one, which leaves the key as it is.
    ranges: BTreeMap<Lease, Offset>,
    /// The newest range, which may still grow.
    newest: Option<(Lease, Offset)>,
}

impl PartialEq for Leases {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Leases {}

const fn at((until, place): Lease, offset: u64) -> Lease {
    (until, Place { band: place.band, offset: Offset(offset) })
}

impl Leases {
    pub(super) fn first(&self) -> Option<Lease> {
        let (last, first) = match (self.ranges.first_key_value(), self.newest) {
            (Some((last, first)), newest) if newest.is_none_or(|(of, _)| *last < of) => {
                (*last, *first)
            }
            (_, newest) => newest?,
        };
        Some(at(last, first.0))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Lease> {
        let ranges = self.ranges.iter().map(|(last, first)| (*last, *first));
        let is_before = |(last, _): &(Lease, Offset)| self.newest.is_none_or(|(of, _)| *last < of);
        let all = ranges
            .clone()
            .take_while(is_before)
            .chain(self.newest)
            .chain(ranges.skip_while(is_before));
        all.flat_map(|(last, first)| {
            (first.0..=last.1.offset.0).map(move |offset| at(last, offset))
        })
    }

    /// It must not be there yet.
    pub(super) fn insert(&mut self, lease: Lease) {
        let before = lease.1.offset.0.checked_sub(1).map(|offset| at(lease, offset));
        match &mut self.newest {
            Some((last, _)) if Some(*last) == before => *last = lease,
            newest => self.ranges.extend(newest.replace((lease, lease.1.offset))),
        }
    }

    pub(super) fn remove(&mut self, lease: Lease) {
        let offset = lease.1.offset;
        let has_it = |last: Lease, first: Offset| (at(last, first.0)..=last).contains(&lease);
        let first = match &mut self.newest {
            Some((last, first)) if has_it(*last, *first) => {
                let (is_last, first) = (*last == lease, std::mem::replace(first, offset.plus(1)));
                self.newest.take_if(|_| is_last);
                first
            }
            _ => match self.ranges.range_mut(lease..).next() {
                Some((last, first)) if has_it(*last, *first) => {
                    let (is_last, first) =
                        (*last == lease, std::mem::replace(first, offset.plus(1)));
                    if is_last {
                        self.ranges.remove(&lease);
                    }
                    first
                }
                _ => return,
            },
        };
        if first < offset && !planted!("range_start_lost") {
            self.ranges.insert(at(lease, offset.0 - 1), first);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Band;
    use std::collections::BTreeSet;

    #[test]
    fn ranges_hold_what_a_set_would() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut leases, mut set) = (Leases::default(), BTreeSet::new());
        for _ in 0..5_000 {
            let (until, band) = (random.u64(..2), Band::new(random.u8(..2)).unwrap());
            let (start, inserts) = (random.u64(..24), random.bool());
            for offset in (start..start + random.u64(1..8)).map(Offset) {
                let lease = (until, Place { band, offset });
                if !inserts {
                    set.remove(&lease);
                    leases.remove(lease);
                } else if set.insert(lease) {
                    leases.insert(lease);
                }
            }
            assert_eq!(Vec::from_iter(leases.iter()), Vec::from_iter(set.iter().copied()));
            assert_eq!(leases.first(), set.first().copied());
        }
    }

    #[test]
    fn a_batch_is_one_range() {
        let mut leases = Leases::default();
        for offset in 0..1_000 {
            leases.insert((offset / 500, Place { band: Band::DEFAULT, offset: Offset(offset) }));
        }
        assert_eq!(leases.ranges.len(), 1);
    }
}
