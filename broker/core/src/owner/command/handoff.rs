//! The way of deliveries from their owner to their receiver.

use super::HandoffOutcome;
use crate::api::{Band, Delivered, NoMessages, QueueId, Seq};
use crate::boot::Time;
use crate::event::{DeliveryId, Place};
use crate::throttle::{HANDOFF_US, Tokens};
use plimsoll::Offset;
use plimsoll_cluster::mirror::{Lead, Ticket};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt::Debug;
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
pub struct Handoff(Way);

#[derive(Debug)]
enum Way {
    Final,
    Own(InTransit),
    Forwarded(Box<dyn Relay>),
}

/// The handoff of another node's deliveries. A drop gives back those that are not done.
pub(crate) trait Relay: Debug + Send + Sync {
    fn poll_allowed(&mut self, context: &mut Context<'_>) -> Poll<bool>;

    fn done_first(&mut self, count: usize);
}

/// Names deliveries to any leader of their shard. An undo in a cluster keeps a delivery's number used, so it may come twice or late.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Leased {
    pub(crate) queue: QueueId,
    #[serde(serialize_with = "put_ids", deserialize_with = "take_ids")]
    pub(crate) items: Vec<DeliveryId>,
    /// Set if they went out before their commit. A leader of another term may have given their numbers to other deliveries.
    pub(crate) term: Option<u64>,
}

fn put_ids<S: Serializer>(ids: &[DeliveryId], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(ids.iter().map(|id| (id.seq, id.place.band, id.place.offset.0, id.attempt)))
}

fn take_ids<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<DeliveryId>, D::Error> {
    let id = |(seq, band, at, attempt): (Seq, Band, u64, u32)| DeliveryId {
        seq,
        place: Place { band, offset: Offset(at) },
        attempt,
    };
    Ok(Vec::deserialize(from)?.into_iter().map(id).collect())
}

#[derive(Debug)]
pub(in crate::owner) struct InTransit {
    pub(in crate::owner) owner: mpsc::UnboundedSender<HandoffOutcome>,
    /// Those that are not handed over yet, and how many are.
    pub(in crate::owner) rest: Leased,
    pub(in crate::owner) handed: usize,
    pub(in crate::owner) lease_ms: u64,
    pub(in crate::owner) leased_ms: u64,
    pub(in crate::owner) has_last_attempt: bool,
    pub(in crate::owner) tokens: Tokens,
    pub(in crate::owner) deadline: Option<Box<Deadline>>,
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

impl InTransit {
    pub(in crate::owner) const fn begin(self) -> Handoff {
        Handoff(Way::Own(self))
    }

    /// The term has ended before their event was known to be committed.
    pub(in crate::owner) fn doubt(self) {
        let _ = self.owner.send(HandoffOutcome::InDoubt(self.rest));
    }
}

impl Handoff {
    pub(crate) const fn none() -> Self {
        Self(Way::Final)
    }

    pub(crate) fn forwarded(relay: impl Relay + 'static) -> Self {
        Self(Way::Forwarded(Box::new(relay)))
    }

    /// This node's own deliveries, and whether a forwarding node must ask before it passes them on: they count in a throttle, or
    /// their loss would kill a message.
    pub(crate) const fn leased(&self) -> Option<(&Leased, bool)> {
        match &self.0 {
            Way::Own(of) => Some((&of.rest, of.deadline.is_some() || of.has_last_attempt)),
            Way::Final | Way::Forwarded(_) => None,
        }
    }

    /// Whether they may be given to their receiver now. In a cluster, deliveries that count in a throttle may only while their leader
    /// owns their queue. If that has not been known for a second, this asks the other nodes. Tokens of a shared throttle must
    /// also be within their leases.
    pub fn poll_allowed(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        match &mut self.0 {
            Way::Forwarded(relay) => relay.poll_allowed(context),
            Way::Final | Way::Own(_) => self.poll_left_us(context).map(|left| left != Some(0)),
        }
    }

    /// For how long this node's own deliveries stay allowed. None for no limit.
    pub(crate) fn poll_left_us(&mut self, context: &mut Context<'_>) -> Poll<Option<u64>> {
        let Way::Own(InTransit { deadline: Some(deadline), tokens, .. }) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let Deadline { lead, time, led_at_us, renewal } = &mut **deadline;
        loop {
            let (now, end) = (time.boot_us(), *led_at_us + HANDOFF_US);
            if now < end {
                return Poll::Ready(Some(tokens.deadline().min(end).saturating_sub(now)));
            }
            let (asked_at, ticket) = renewal.get_or_insert_with(|| (now, lead.probe()));
            if ready!(Pin::new(ticket).poll(context)).is_err() {
                return Poll::Ready(Some(0));
            }
            (*led_at_us, *renewal) = (*asked_at, None);
        }
    }

    /// Whether a drop undoes nothing.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        matches!(self.0, Way::Final)
    }

    /// They are with their receiver: the leases begin now.
    pub fn done(&mut self) {
        self.tell(true);
    }

    /// The same for the first `count` of them. The others are still on their way.
    pub fn done_first(&mut self, count: usize) {
        let transit = match &mut self.0 {
            Way::Own(transit) if transit.handed < count => transit,
            Way::Forwarded(relay) => return relay.done_first(count),
            Way::Final | Way::Own(_) => return,
        };
        let InTransit { owner, rest, handed, lease_ms, leased_ms, tokens, .. } = transit;
        let more = (count - std::mem::replace(handed, count)).min(rest.items.len());
        tokens.spend_before(count);
        let of = Leased { items: rest.items.drain(..more).collect(), ..*rest };
        let _ = owner.send(HandoffOutcome::Done { of, lease_ms: *lease_ms, leased_ms: *leased_ms });
    }

    fn tell(&mut self, done: bool) {
        let InTransit { owner, rest, lease_ms, leased_ms, tokens, .. } =
            match std::mem::replace(&mut self.0, Way::Final) {
                Way::Own(transit) => transit,
                Way::Forwarded(mut relay) if done => return relay.done_first(usize::MAX),
                Way::Final | Way::Forwarded(_) => return,
            };
        // Before the owner hears of it, so that it finds the tokens that were given back.
        let outcome = if done {
            tokens.spend();
            HandoffOutcome::Done { of: rest, lease_ms, leased_ms }
        } else {
            drop(tokens);
            HandoffOutcome::Undone(rest)
        };
        // A broker that has stopped keeps the leases as they were written.
        let _ = owner.send(outcome);
    }
}

impl Drop for Handoff {
    fn drop(&mut self) {
        if !self.is_final() {
            self.tell(false);
        }
    }
}
