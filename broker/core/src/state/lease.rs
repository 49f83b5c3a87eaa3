//! Leases that end, begin and last.

use super::queue::Queue;
use super::tracked::{State, Tracked};
use crate::api::Seq;
use crate::event::{DeliveryId, Place};
use crate::name::ConsumerName;

/// Deliveries whose leases have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Ready again.
    pub ready: Vec<DeliveryId>,
    /// Their last attempt is over: to be ended as dead by an event, until which they count as in flight. They are not told
    /// again.
    pub exhausted: Vec<DeliveryId>,
}

/// Gives a lease that has run out a later end, or none. It takes the holder, the lease's end and length, and whether it is a last attempt.
pub(crate) trait Later: Fn(Option<&ConsumerName>, u64, u64, bool) -> Option<u64> {}

impl<F: Fn(Option<&ConsumerName>, u64, u64, bool) -> Option<u64>> Later for F {}

impl Queue {
    /// When the next lease ends, in the boot clock's milliseconds.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.index.leases.first().map(|(until, _)| until)
    }

    /// The messages whose leases have run out by `now_ms`.
    pub(crate) fn overdue(&self, now_ms: u64) -> impl Iterator<Item = Place> {
        let leases = self.index.leases.iter();
        leases.take_while(move |(until, _)| *until <= now_ms).map(|(_, place)| place)
    }

    /// The consumer, the message, the attempt and the time of the first delivery of each lease.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (Option<&ConsumerName>, Seq, u32, u64)> {
        let all = self.overdue(u64::MAX).filter_map(|place| self.tracked.get(&place));
        all.map(|leased| (leased.consumer.as_ref(), leased.seq, leased.counted(), leased.first_ms))
    }

    /// The deliveries that a consumer holds. It looks at every lease of the queue.
    pub(crate) fn leased_to(&self, consumer: &ConsumerName) -> impl Iterator<Item = DeliveryId> {
        let is_own = move |place: &Place| self.last_attempt(*place).1 == Some(consumer);
        self.overdue(u64::MAX).filter(is_own).filter_map(|place| self.last_delivery(place))
    }

    /// Looks at the first `max` leases that have run out by `now_ms`, and moves those for which `later` gives a new end. Says how many it
    /// has not moved. In memory only.
    pub(crate) fn prolong(&mut self, now_ms: u64, max: usize, later: impl Later) -> usize {
        let mut left = 0;
        for place in Vec::from_iter(self.overdue(now_ms).take(max)) {
            let id = self.last_delivery(place);
            let until = self.later_end(place, &later);
            match id.zip(until) {
                Some((id, until)) => self.begin_lease(&id, until),
                None => left += 1,
            }
        }
        left
    }

    fn later_end(&self, place: Place, later: &impl Later) -> Option<u64> {
        let leased = self.tracked.get(&place)?;
        let is_last = self.settings.is_exhausted(leased.counted());
        later(leased.consumer.as_ref(), leased.until_ms, leased.lease_ms.into(), is_last)
    }

    /// Its lease has run out by `now_ms`, and would not be [prolonged](Self::prolong).
    pub(crate) fn has_lapsed(&self, place: Place, now_ms: u64, later: &impl Later) -> bool {
        self.tracked.get(&place).is_some_and(|leased| leased.until_ms <= now_ms)
            && self.later_end(place, later).is_none()
    }

    /// Ends at most `max` leases that have run out by `now_ms`. In memory only.
    pub fn expire(&mut self, now_ms: u64, max: usize) -> Expired {
        let mut expired = Expired::default();
        for _ in 0..max {
            let Some((_, place)) = self.index.leases.first().filter(|(until, _)| *until <= now_ms)
            else {
                break;
            };
            let Some(id) = self.last_delivery(place) else { break };
            // With AMQP a lease ends because a node has failed, not a worker.
            let counts = !self.last_attempt(place).1.is_some_and(ConsumerName::is_amqp);
            let lapse = |of: &mut Tracked, state| {
                (of.state, of.lapses) = (state, of.lapses.saturating_add(counts.into()));
            };
            if self.settings.is_exhausted(self.counted(&id)) {
                self.update(place, |tracked| lapse(tracked, State::Exhausted));
                expired.exhausted.push(id);
            } else {
                self.leave(place, |tracked| lapse(tracked, State::Late));
                expired.ready.push(id);
            }
        }
        expired
    }

    /// Its lease has run out twice in a row.
    pub(crate) fn is_suspect(&self, place: Place) -> bool {
        self.index.suspects > 0 && self.tracked.get(&place).is_some_and(Tracked::is_suspect)
    }

    pub(crate) const fn has_several_suspects(&self) -> bool {
        self.index.suspects > 1
    }

    /// A delivery reached its receiver, or was extended: its lease runs until then. `u64::MAX` stands for a lease that does not run yet, for
    /// a delivery whose event takes longer to be durable than [`HANDOFF_MS`](super::HANDOFF_MS). In memory only; nothing
    /// happens to what is not leased.
    pub(crate) fn begin_lease(&mut self, id: &DeliveryId, deadline_ms: u64) {
        self.change_lease(id, |tracked| tracked.until_ms = deadline_ms);
    }

    /// A delivery is on its way: its lease does not run yet, and its message expires then.
    pub(crate) fn begin_handoff(&mut self, id: &DeliveryId, expires_ms: u64) {
        self.change_lease(id, |of| (of.until_ms, of.expires_ms) = (u64::MAX, expires_ms));
    }

    /// A delivery reached its receiver: its lease begins, unless it was extended by a receipt that came before.
    pub(crate) fn handed_over(&mut self, id: &DeliveryId, deadline_ms: u64) {
        self.change_lease(id, |tracked| {
            if tracked.until_ms == u64::MAX {
                tracked.until_ms = deadline_ms;
            }
        });
    }

    /// Changes the times of a delivery that is leased, with one look-up.
    fn change_lease(&mut self, id: &DeliveryId, change: impl FnOnce(&mut Tracked)) {
        if let Some(tracked) = self.tracked.get_mut(&id.place)
            && (tracked.seq, tracked.attempts, tracked.state) == (id.seq, id.attempt, State::Leased)
        {
            let before = tracked.until_ms;
            change(tracked);
            self.index.move_lease(id.place, before, tracked.until_ms);
        }
    }

    /// Names an entry's last delivery.
    pub(crate) fn last_delivery(&self, place: Place) -> Option<DeliveryId> {
        let tracked = self.tracked.get(&place)?;
        Some(DeliveryId { seq: tracked.seq, place, attempt: tracked.attempts })
    }
}
