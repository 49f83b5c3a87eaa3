//! Messages on their way to another queue: dead ones, and dead letters on their way back. That they are is written first, with where
//! the other queue's logs ended then: a copy that a crash left unanswered is found behind that, if it is there.

use super::balance::Cause;
use super::queue::{Dead, How, Queue};
use super::tracked::{State, Tracked};
use crate::api::{Band, QueueId, Seq};
use crate::event::{DeadReason, DeliveryId, Place};
use plimsoll::Offset;

/// What is on its way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// To which queue.
    pub to: QueueId,
    /// Of each of its bands that had a log, the end. The copies are behind it.
    pub ends: Vec<(Band, Offset)>,
    /// The messages, each by its last delivery.
    pub items: Vec<DeliveryId>,
}

impl Queue {
    /// What is on its way to another queue.
    #[must_use]
    pub(crate) const fn transfer(&self) -> Option<&Transfer> {
        self.transfer.as_ref()
    }

    /// Dead messages that can be moved, by number. One that cannot be read stays where it is.
    pub(crate) fn movable(&self) -> impl Iterator<Item = (DeliveryId, Dead)> {
        let dead = self.dead(None).filter(|dead| {
            dead.reason != DeadReason::Unreadable && !self.stays_for_members(dead.seq)
        });
        dead.filter_map(|dead| Some((self.last_delivery(dead.place)?, dead)))
    }

    /// These are still dead here. What was redriven or purged since it was read must not arrive in another queue too.
    #[must_use]
    pub(crate) fn can_move(&self, items: &[DeliveryId]) -> bool {
        let is_dead = |tracked: &Tracked| matches!(tracked.state, State::Dead(_));
        items.iter().all(|id| self.entry(id).is_some_and(is_dead))
    }

    /// A copy of it may be in another queue already: ready here, it would be there twice.
    pub(super) fn is_in_transfer(&self, place: Place) -> bool {
        self.transfer
            .as_ref()
            .is_some_and(|transfer| transfer.items.iter().any(|id| id.place == place))
    }

    /// Nothing is on its way any more; these have arrived.
    pub(super) fn end_transfer(&mut self, items: &[DeliveryId], finished: &mut Vec<Seq>) {
        for id in items {
            match self.entry(id).map(|tracked| tracked.state) {
                Some(State::Dead(reason)) => {
                    self.finish(id.place, How::Dead(reason), Cause::Moved, finished)
                }
                Some(State::Leaving) => self.finish(id.place, How::Purged, Cause::Moved, finished),
                _ => {}
            }
        }
        self.come_back();
    }
}
