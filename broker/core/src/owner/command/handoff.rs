//! The way of deliveries from their owner to their receiver.

use super::HandoffOutcome;
use crate::api::{Delivered, NoMessages, QueueId};
use crate::boot::Time;
use crate::event::DeliveryId;
use crate::throttle::{HANDOFF_US, Tokens};
use plimsoll_cluster::mirror::{Lead, Ticket};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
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
    deadline: Option<Box<Deadline>>,
}

/// Until when tokens may be spent in a cluster. The shard's next owner counts them up to then.
#[derive(Debug)]
pub(crate) struct Deadline {
    lead: Lead,
    time: Time,
    /// The owner has led after this time.
    led_at_us: u64,
    /// What shows that of a later time.
    renewal: Option<(u64, Ticket)>,
}

impl Deadline {
    /// For tokens whose draw is still to be committed.
    pub(in crate::owner) fn new(lead: &Lead, time: &Time) -> Box<Self> {
        Box::new(Self {
            lead: lead.clone(),
            time: time.clone(),
            led_at_us: time.boot_us(),
            renewal: None,
        })
    }
}

impl Handoff {
    pub(crate) fn new(
        owner: mpsc::UnboundedSender<HandoffOutcome>,
        queue: QueueId,
        items: Vec<DeliveryId>,
        lease_ms: u64,
        leased_ms: u64,
        tokens: Tokens,
        deadline: Option<Box<Deadline>>,
    ) -> Self {
        Self(Some(InTransit {
            owner,
            queue,
            items,
            handed: 0,
            lease_ms,
            leased_ms,
            tokens,
            deadline,
        }))
    }

    /// Whether they may be given to their receiver now. In a cluster, deliveries that count in a throttle may only while this node
    /// owns their queue. If it has not known that for a second, this asks the other nodes. Tokens of a shared throttle must
    /// also be within their leases.
    pub fn poll_allowed(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let deadline = self.0.as_mut().and_then(|transit| transit.deadline.as_deref_mut());
        let Some(Deadline { lead, time, led_at_us, renewal }) = deadline else {
            return Poll::Ready(true);
        };
        while let now = time.boot_us()
            && now >= *led_at_us + HANDOFF_US
        {
            let (asked_at, ticket) = renewal.get_or_insert_with(|| (now, lead.probe()));
            if ready!(Pin::new(ticket).poll(context)).is_err() {
                return Poll::Ready(false);
            }
            (*led_at_us, *renewal) = (*asked_at, None);
        }
        Poll::Ready(self.0.as_ref().is_none_or(|transit| transit.tokens.are_valid()))
    }

    pub(crate) fn none() -> Self {
        Self(None)
    }

    /// Whether a drop undoes nothing, as for the deliveries of another node.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        self.0.is_none()
    }

    /// They are with their receiver: the leases begin now.
    pub fn done(&mut self) {
        self.tell(true);
    }

    /// The same for the first `count` of them. The others are still on their way.
    pub fn done_first(&mut self, count: usize) {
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
