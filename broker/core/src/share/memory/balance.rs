//! What the account of memory allows. Pure.
//!
//! *State* is what a start must build again. It has a fixed part of the limit, so that a broker can restart under the same limit.

use super::Use;
use serde::{Deserialize, Serialize};

/// A queue may always have so much state of either kind, so that it works while others have used the memory up.
const QUEUE_MIN: u64 = 10 << 10;

/// The use up to which work that frees memory may begin. The rest is for what has grown since the last measurement.
pub(super) const fn ceiling(limit: u64) -> u64 {
    limit - limit / 16
}

/// Bytes of state, as [`Use::Entries`] and [`Use::Queues`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateBytes {
    pub(crate) entries: u64,
    pub(crate) queues: u64,
}

impl StateBytes {
    pub(crate) const fn sum(self) -> u64 {
        self.entries.saturating_add(self.queues)
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            entries: self.entries.saturating_add(other.entries),
            queues: self.queues.saturating_add(other.queues),
        }
    }
}

/// The account at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Balance {
    pub(super) limit: u64,
    pub(super) hard: u64,
    pub(super) used: u64,
    /// Of the whole cluster.
    pub(super) state: StateBytes,
    /// This node's growth that the others have not heard of. They may have grown as much.
    pub(super) unreported: u64,
}

impl Balance {
    /// What all uses may still take. The rest of the limit is for work that frees memory.
    pub(crate) const fn free(&self) -> u64 {
        self.hard.saturating_sub(self.limit / 20).saturating_sub(self.used)
    }

    const fn free_for_state(&self) -> u64 {
        (self.limit / 3).saturating_sub(self.state.sum()).saturating_sub(2 * self.unreported)
    }

    /// Consumers keep a small part whatever else fills the memory, because their acks may be what frees it.
    pub(crate) fn free_for_entries(&self) -> u64 {
        let kept = (self.limit / 32).saturating_sub(self.state.entries);
        self.free_for_state().min(self.free()).max(kept)
    }

    /// New work leaves room for the deliveries that finish it. A running job may go a little further.
    pub(crate) fn free_for_queues(&self, is_follow_up: bool) -> u64 {
        let most = match is_follow_up {
            true => self.limit / 4 + self.limit / 32,
            false => self.most_for(self.state.queues, self.limit / 4),
        };
        self.free_for_state().min(most.saturating_sub(self.state.queues))
    }

    /// How far a use that has `own` bytes may grow towards its bound `max`. The bounds add up to more than the limit, so each use
    /// takes only half of the free memory. An eighth of its bound keeps it working when other programs take the memory.
    pub(crate) fn most_for(&self, own: u64, max: u64) -> u64 {
        own.saturating_add(self.free() / 2).clamp(max / 8, max)
    }

    /// How much more a queue may take that has `own` bytes, while its tenant has `tenant` bytes.
    pub(crate) fn room_of_queue(free: u64, own: u64, tenant: Option<u64>) -> u64 {
        let of_tenant = tenant.map_or(free, |used| crate::share::room(used, free));
        (free.saturating_sub(own) / 2).min(of_tenant).max(QUEUE_MIN.saturating_sub(own))
    }

    /// Whether a pool that holds `held` bytes may take `more`, while all pools of its use hold `alike`. Bodies are copied on their way,
    /// so a use takes at most half of what the others leave.
    pub(in crate::share) const fn admits_body(
        &self,
        purpose: Use,
        (held, alike): (u64, u64),
        more: u64,
    ) -> bool {
        let may_take_the_rest = held == 0 && !matches!(purpose, Use::Publishes);
        alike + more <= self.free()
            || held + more <= self.limit / 128
            || may_take_the_rest && self.used + more <= ceiling(self.limit)
    }

    /// Like other bodies, they take at most half of what the other uses leave. A little keeps workers going.
    pub(super) const fn has_too_many_unread(&self, unread: u64) -> bool {
        let least = self.limit / if self.free() == 0 { 128 } else { 16 };
        unread > least && self.free() < unread
    }

    pub(super) const fn admits_connection(&self, connections: u64, is_http: bool) -> bool {
        let margin = self.limit / if is_http { 32 } else { 64 };
        connections < self.limit / 16 || self.used < self.hard + margin
    }

    /// This ends well below the use at which connections are refused. Otherwise closing idle ones would make room for only a few.
    pub(super) const fn has_too_many_connections(&self, connections: u64) -> bool {
        connections >= self.limit / 16 && self.free() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn with(state: StateBytes, other: u64) -> Balance {
        Balance {
            limit: 300 * MIB,
            hard: 270 * MIB,
            used: state.sum() + other,
            state,
            unreported: 0,
        }
    }

    #[test]
    fn idle_connections_are_closed_until_memory_is_free_again() {
        let using = |used| with(StateBytes { entries: 0, queues: 0 }, used * MIB);
        assert!(using(260).admits_connection(200 * MIB, false));
        assert!(using(260).has_too_many_connections(200 * MIB));
        assert!(!using(254).has_too_many_connections(200 * MIB));
        assert!(!using(290).has_too_many_connections(18 * MIB), "they may always have a 16th");
    }

    #[test]
    fn deliveries_pause_while_unread_ones_hold_more_than_is_free() {
        let pauses = |unread, other| {
            with(StateBytes::default(), (unread + other) * MIB).has_too_many_unread(unread * MIB)
        };
        assert!(!pauses(120, 10) && pauses(125, 10));
        assert!(!pauses(18, 230) && pauses(3, 260) && !pauses(2, 280));
    }

    /// Queues fail one after another. Gives what each has taken.
    fn fail(queues: usize, share_a_tenant: bool) -> Vec<u64> {
        let mut all = vec![0; queues];
        for at in 0..queues {
            loop {
                let entries = all.iter().sum();
                let free = with(StateBytes { entries, queues: 0 }, 0).free_for_entries();
                match Balance::room_of_queue(free, all[at], share_a_tenant.then_some(entries)) {
                    0 => break,
                    room => all[at] += room.min(MIB),
                }
            }
        }
        all
    }

    #[test]
    fn a_queue_leaves_half_and_a_tenant_a_quarter() {
        assert_eq!(fail(2, false), [50 * MIB, 25 * MIB]);
        assert_eq!(fail(3, true), [50 * MIB, 25 * MIB, QUEUE_MIN]);
        assert!(fail(50, false).iter().sum::<u64>() <= 100 * MIB + 50 * QUEUE_MIN);
    }

    #[test]
    fn what_was_accepted_can_be_delivered() {
        let full = with(StateBytes { entries: 0, queues: 75 * MIB }, 0);
        assert_eq!((full.free_for_queues(false), full.free_for_entries()), (0, 25 * MIB));
        assert!((1..25 * MIB).contains(&full.free_for_queues(true)));
    }

    #[test]
    fn bounds_that_exceed_the_limit_together_are_not_all_reached() {
        let mut uses = [0; 8];
        for at in (0..uses.len()).cycle().take(1_000) {
            uses[at] = with(StateBytes::default(), uses.iter().sum()).most_for(uses[at], 50 * MIB);
        }
        assert_eq!((uses[0] / MIB, uses[7] / MIB), (50, 50 / 8));
        assert!(uses.iter().sum::<u64>() < 270 * MIB, "{uses:?}");
    }

    #[test]
    fn at_level_hard_only_what_frees_memory_goes_on() {
        let hard = with(StateBytes::default(), 270 * MIB);
        assert!(hard.free_for_entries() > 8 * MIB);
        assert!(!hard.admits_body(Use::Publishes, (0, 0), 16 * MIB));
        assert!(hard.admits_body(Use::Deliveries, (0, 0), 10 * MIB));
        assert!(!hard.admits_body(Use::Deliveries, (16 * MIB, 16 * MIB), MIB));
        assert!(
            !hard.admits_body(Use::Deliveries, (0, 0), 16 * MIB),
            "that would come too near to the limit"
        );
        assert!(hard.admits_body(Use::Workers, (MIB, MIB), 1_024));
    }
}
