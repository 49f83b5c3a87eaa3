//! What is kept beside a lease until its attempt ends: that it is cancelled, and its progress.

use super::{Queue, Standing};
use crate::api::{Running, Seq};
use crate::event::{DeliveredItem, DeliveryId, Place};
use crate::name::ConsumerName;
use crate::share::Taken;

#[derive(Debug, Default)]
pub(super) struct Attempt {
    is_cancelled: bool,
    /// JSON, and its part of the node's bound. In memory only.
    progress: Option<(Box<str>, Taken)>,
}

impl Queue {
    pub(super) fn mark_cancelled(&mut self, id: &DeliveryId) {
        if self.entry(id).is_some_and(|of| of.state.held()) {
            self.running.entry(id.place).or_default().is_cancelled = true;
        }
    }

    pub(super) fn end_attempt(&mut self, place: Place) {
        if !self.running.is_empty() {
            self.running.remove(&place);
        }
    }

    pub(crate) fn is_cancelled(&self, place: Place) -> bool {
        self.running.get(&place).is_some_and(|of| of.is_cancelled)
    }

    /// The deliveries that are cancelled, and have not ended yet.
    pub(crate) fn cancelled(&self) -> impl Iterator<Item = DeliveryId> {
        let marked = self.running.iter().filter(|(_, of)| of.is_cancelled);
        marked.filter_map(|(place, _)| self.last_delivery(*place))
    }

    /// Whether the consumer of a delivery is to stop. One of AMQP cannot be told, so it keeps its lease.
    pub(crate) fn must_stop(&self, id: &DeliveryId) -> bool {
        self.is_cancelled(id.place)
            && self
                .entry(id)
                .is_some_and(|of| !of.consumer.as_ref().is_some_and(ConsumerName::is_amqp))
    }

    /// Takes the cancelled ones out of deliveries that end, as a withdrawal names them.
    pub(crate) fn split_cancelled(&self, ending: &mut Vec<DeliveryId>) -> Vec<DeliveredItem> {
        if self.running.is_empty() {
            return Vec::new();
        }
        let cancelled = ending.extract_if(.., |id| self.is_cancelled(id.place));
        cancelled
            .filter_map(|id| Some(DeliveredItem { id, bytes: self.entry(&id)?.bytes }))
            .collect()
    }

    /// Replaces the progress of a delivery in flight, if `take` finds room for it.
    pub(crate) fn set_progress(
        &mut self,
        id: &DeliveryId,
        json: String,
        take: impl FnOnce(&str) -> Option<Taken>,
    ) {
        if self.check(id) != Standing::InFlight {
            return;
        }
        // The old value makes room for the new one.
        self.running.entry(id.place).and_modify(|of| of.progress = None);
        if let Some(taken) = take(&json) {
            self.running.entry(id.place).or_default().progress = Some((json.into(), taken));
        }
    }

    pub(crate) fn running(&self, seq: Seq) -> Option<Running> {
        let attempt = self.running.get(&self.find(seq)?)?;
        let progress = attempt.progress.as_ref().and_then(|(json, _)| json.parse().ok());
        Some(Running { cancelling: attempt.is_cancelled, progress })
    }
}
