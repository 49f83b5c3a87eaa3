//! Who has a *suspect*: a message whose lease has run out twice in a row.
//!
//! A job that crashes its worker ends the leases of its neighbours too, and all would come back together until they are dead. So a worker
//! gets one suspect at a time. A queue that has several goes through the scheduler, which lets other messages pass them.

use super::receivers::Waiter;
use crate::event::DeliveryId;
use crate::name::ConsumerName;
use crate::state::{Queue, Standing};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Worker {
    Named(ConsumerName),
    /// The address of its credit, which lives while a delivery is in flight.
    Stream(usize),
}

impl Worker {
    fn of(waiter: &Waiter) -> Option<Self> {
        match &waiter.ask.consumer {
            Some(name) => (!name.is_amqp()).then(|| Self::Named(name.clone())),
            None => waiter.credit.as_ref().map(|of| Self::Stream(Arc::as_ptr(of).addr())),
        }
    }
}

/// The last suspect that each worker got.
#[derive(Debug, Default)]
pub(super) struct Suspects(BTreeMap<Worker, DeliveryId>);

impl Suspects {
    /// Comes before a delivery's event.
    pub(super) fn note(&mut self, state: &Queue, waiter: &Waiter, id: DeliveryId) {
        if state.is_suspect(id.place) {
            self.0.retain(|_, id| state.check(id) == Standing::InFlight);
            self.0.extend(Worker::of(waiter).map(|worker| (worker, id)));
        }
    }

    /// How many suspects a receiver may get. None if that is not limited.
    pub(super) fn room(&self, state: &Queue, waiter: &Waiter) -> Option<usize> {
        if !state.has_several_suspects() {
            return None;
        }
        let last = self.0.get(&Worker::of(waiter)?);
        Some(last.is_none_or(|id| state.check(id) != Standing::InFlight).into())
    }
}
