//! The way of deliveries from their owner to their receiver.

use super::command::HandoffOutcome;
use crate::api::{Delivered, NoMessages, QueueId};
use crate::event::DeliveryId;
use crate::throttle::Tokens;
use std::time::Duration;
use tokio::sync::mpsc;

/// What a receive gets.
#[derive(Debug)]
pub struct Received {
    /// The messages, in order.
    pub messages: Vec<Delivered>,
    /// Why there is none.
    pub why: Option<NoMessages>,
    /// When that may end, where it is known.
    pub ends_in: Option<Duration>,
    /// Says that they have reached their receiver.
    pub hand_off: Handoff,
}

/// Deliveries on their way to their receiver. Dropped before [`Handoff::done`], they are undone: they cost no attempt, and
/// nothing is leased.
#[derive(Debug)]
pub struct Handoff(Option<InTransit>);

#[derive(Debug)]
struct InTransit {
    owner: mpsc::UnboundedSender<HandoffOutcome>,
    queue: QueueId,
    /// Those that are not handed over yet, and how many are.
    items: Vec<DeliveryId>,
    handed: usize,
    lease_ms: u64,
    leased_ms: u64,
    tokens: Tokens,
}

impl Handoff {
    pub(crate) fn new(
        owner: mpsc::UnboundedSender<HandoffOutcome>,
        queue: QueueId,
        items: Vec<DeliveryId>,
        lease_ms: u64,
        leased_ms: u64,
        tokens: Tokens,
    ) -> Self {
        Self(Some(InTransit { owner, queue, items, handed: 0, lease_ms, leased_ms, tokens }))
    }

    pub(crate) fn none() -> Self {
        Self(None)
    }

    /// They are with their receiver: the leases begin now.
    pub fn done(&mut self) {
        self.tell(true);
    }

    /// The same for the first `count` of them. The others are still on their way.
    pub(crate) fn done_first(&mut self, count: usize) {
        let Some(transit) = self.0.as_mut().filter(|transit| transit.handed < count) else {
            return;
        };
        let more = (count - std::mem::replace(&mut transit.handed, count)).min(transit.items.len());
        transit.tokens.spend_before(count);
        let _ = transit.owner.send(HandoffOutcome {
            queue: transit.queue,
            items: transit.items.drain(..more).collect(),
            lease_ms: Some(transit.lease_ms),
            leased_ms: transit.leased_ms,
        });
    }

    fn tell(&mut self, done: bool) {
        let Some(InTransit { owner, queue, items, lease_ms, leased_ms, tokens, .. }) =
            self.0.take()
        else {
            return;
        };
        // Before the owner hears of it, so that it finds the tokens that were given back.
        if done {
            tokens.spend()
        } else {
            drop(tokens)
        }
        // An owner that has ended keeps the leases as they were written.
        let _ = owner.send(HandoffOutcome {
            queue,
            items,
            lease_ms: done.then_some(lease_ms),
            leased_ms,
        });
    }
}

impl Drop for Handoff {
    fn drop(&mut self) {
        self.tell(false);
    }
}
