//! Whose messages fill a queue, and how many more a sender may publish when it is full. Pure.
//!
//! Any sender may use all of `max_queue_depth` while there is room. In a full queue a tenant is still let in up to its share, and a
//! fairness key up to its share of its tenant's. So no sender can use up the depth, and none of it is kept idle.

use crate::api::NewMessage;
use crate::event::Place;
use std::collections::BTreeMap;
use std::time::Duration;

/// The counts are made exact again when this part of the messages has left.
const STALE: u64 = 64;
/// Or after this time for each message, so that counting takes under a hundredth of the time.
const KEPT_FOR_A_MESSAGE: Duration = Duration::from_micros(20);

/// A message's tenant and fairness key. One of them may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sender<'a> {
    pub(super) tenant: &'a str,
    pub(super) key: &'a str,
}

impl<'a> Sender<'a> {
    pub(super) fn new(tenant: Option<&'a str>, key: Option<&'a str>) -> Option<Self> {
        tenant.or(key)?;
        Some(Self { tenant: tenant.unwrap_or_default(), key: key.unwrap_or_default() })
    }

    pub(super) fn of(message: &'a NewMessage) -> Option<Self> {
        Self::new(message.tenant.as_deref(), message.fairness_key.as_deref())
    }
}

#[derive(Debug, Default)]
struct Tenant {
    listed: u64,
    keys: BTreeMap<Box<str>, Vec<Place>>,
}

/// The messages of each sender. Some may have left since they were last counted.
#[derive(Debug, Default)]
pub(super) struct Shares {
    tenants: BTreeMap<Box<str>, Tenant>,
    listed: u64,
    /// When they were last counted, and how many messages had left the queue by then.
    counted: (Duration, u64),
}

/// What is known of a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) max: u64,
    pub(super) weights: &'a BTreeMap<String, u16>,
    /// All of its messages that are not dead.
    pub(super) stored: u64,
}

impl Facts<'_> {
    /// The part of `room` that one name gets, by weight, beside all that have messages. `has_unlisted` adds the empty name to those.
    fn share<T>(
        self,
        room: u64,
        name: &str,
        listed: &BTreeMap<Box<str>, T>,
        has_unlisted: bool,
    ) -> u64 {
        let is_there = |other: &str| other == name || listed.contains_key(other);
        let holders = listed.len() as u64
            + u64::from(!listed.contains_key(name))
            + u64::from(has_unlisted && !is_there(""));
        let heavy = self.weights.iter().filter(|(name, _)| is_there(name));
        let all = holders + heavy.map(|(_, weight)| u64::from(*weight) - 1).sum::<u64>();
        room * self.weights.get(name).map_or(1, |weight| u64::from(*weight)) / all
    }
}

impl Shares {
    pub(super) fn add(&mut self, sender: Sender<'_>, place: Place) {
        let tenant = self.tenants.entry(sender.tenant.into()).or_default();
        tenant.keys.entry(sender.key.into()).or_default().push(place);
        tenant.listed += 1;
        self.listed += 1;
    }

    /// Forgets the messages that have left, if that is worth its time. `gone` changes by one with each of them.
    pub(super) fn recount(&mut self, now: Duration, gone: u64, is_live: impl Fn(Place) -> bool) {
        let left = gone.wrapping_sub(self.counted.1);
        let kept = KEPT_FOR_A_MESSAGE * u32::try_from(self.listed).unwrap_or(u32::MAX);
        if left <= self.listed / STALE && (left == 0 || now < self.counted.0 + kept) {
            return;
        }
        self.tenants.retain(|_, tenant| {
            tenant.keys.retain(|_, places| {
                places.retain(|place| is_live(*place));
                places.shrink_to(places.len() * 2);
                !places.is_empty()
            });
            tenant.listed = tenant.keys.values().map(|places| places.len() as u64).sum();
            tenant.listed > 0
        });
        self.listed = self.tenants.values().map(|tenant| tenant.listed).sum();
        self.counted = (now, gone);
    }

    /// Most of what is listed has left.
    pub(super) const fn is_bloated(&self, stored: u64) -> bool {
        self.listed > 2 * stored
    }

    /// How many messages a sender's tenant lacks of its share, and how many its key. Messages without a tenant count as one more
    /// tenant, and those without a key as one more key, but neither has a share to use.
    pub(super) fn unused(&self, Sender { tenant, key }: Sender<'_>, queue: Facts<'_>) -> [u64; 2] {
        let (has_unlisted, new) = (queue.stored > self.listed, Tenant::default());
        let own = self.tenants.get(tenant).unwrap_or(&new);
        let share = queue.share(queue.max, tenant, &self.tenants, has_unlisted).max(1);
        // Publishers choose their keys, so a share that is rounded up would let any number of messages in.
        let key_share = queue.share(share, key, &own.keys, has_unlisted && tenant.is_empty());
        let key_held = own.keys.get(key).map_or(0, Vec::len) as u64;
        [(tenant, share, own.listed), (key, key_share, key_held)]
            .map(|(name, share, held)| if name.is_empty() { 0 } else { share.saturating_sub(held) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Band;
    use plimsoll::Offset;

    /// `tenant`, `tenant/key` or `/key`.
    fn sender(text: &str) -> Sender<'_> {
        let (tenant, key) = text.split_once('/').unwrap_or((text, ""));
        Sender { tenant, key }
    }

    fn filled(senders: &[(&str, std::ops::Range<u64>)]) -> Shares {
        let mut shares = Shares::default();
        for (name, offsets) in senders {
            for offset in offsets.clone().map(Offset) {
                shares.add(sender(name), Place { band: Band::DEFAULT, offset });
            }
        }
        shares
    }

    #[test]
    fn the_depth_is_divided_by_weight_among_those_who_are_there() {
        let weights = BTreeMap::from([("heavy".to_owned(), 3), ("absent".to_owned(), 1_000)]);
        let queue = Facts { max: 100, weights: &weights, stored: 100 };
        let shares = filled(&[("noisy", 0..100)]);
        let unused = ["noisy", "quiet", "heavy"].map(|name| shares.unused(sender(name), queue)[0]);
        assert_eq!(unused, [0, 50, 75]);
        let shares = filled(&[("noisy", 0..80), ("heavy", 80..90), ("quiet", 90..100)]);
        let unused = ["noisy", "quiet", "heavy"].map(|name| shares.unused(sender(name), queue)[0]);
        assert_eq!(unused, [0, 10, 50]);
        assert_eq!(Shares::default().unused(sender("quiet"), queue), [50, 0], "beside nobody's");
        assert_eq!(shares.unused(sender("new"), Facts { max: 2, ..queue }), [1, 0]);
    }

    #[test]
    fn keys_divide_their_tenants_share_and_new_keys_fill_no_queue_without_end() {
        let queue = Facts { max: 100, weights: &BTreeMap::new(), stored: 100 };
        let mut shares = filled(&[("/noisy", 0..100)]);
        let unused = ["/noisy", "/quiet", "a/quiet"].map(|name| shares.unused(sender(name), queue));
        assert_eq!(unused, [[0, 0], [0, 50], [50, 50]]);
        assert_eq!(filled(&[("a/x", 0..60), ("b", 60..100)]).unused(sender("a/y"), queue), [0, 25]);
        for key in (0..1_000).map(|number| format!("/{number}")) {
            if shares.unused(sender(&key), queue)[1] > 0 {
                shares.add(sender(&key), Place { band: Band::DEFAULT, offset: Offset(0) });
            }
        }
        assert_eq!(shares.listed, 199);
    }

    #[test]
    fn few_departures_are_noticed_after_a_while_and_many_at_once() {
        let mut shares = filled(&[("a", 0..6_400)]);
        for (millis, gone, listed) in [(1, 100, 6_400), (1, 101, 6_299), (200, 102, 6_298)] {
            shares.recount(Duration::from_millis(millis), gone, |place| place.offset.0 >= gone);
            assert_eq!(shares.listed, listed);
        }
    }
}
