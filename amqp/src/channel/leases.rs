//! AMQP knows no leases. Those of an open channel do not end on its own node, and it renews them for the other nodes.

use super::settle::{Claim, Outbox, post};
use super::{Channel, Done};
use crate::exception::{Exception, PRECONDITION, is_passing};
use crate::memory::{LEASE, Settlement};
use futures_util::future::join_all;
use plimsoll_broker_core::api::Verb;
use plimsoll_broker_core::name::ConsumerName;
use plimsoll_broker_core::service::Holder;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Leases of at least this age are renewed at every second tick.
const TICK: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Leases {
    holder: Option<Holder>,
    /// When a request failed that may have left a lease which the channel does not know. A renewal of the others lets that one end.
    doubted: Option<Instant>,
    /// When the last renewal began that succeeded.
    renewed: Option<Instant>,
    is_renewing: bool,
    is_ticking: bool,
}

impl Channel {
    /// The name in which it holds leases.
    pub(super) fn holder(&mut self) -> Result<ConsumerName, Exception> {
        // An idle channel takes its name anew, because Celery consumes replies on it before the worker's name is known.
        let is_idle = self.consumers.is_empty() && self.unacked.deliveries().next().is_none();
        let celery = self.link.celery_name.get();
        let is_current = |holder: &&Holder| {
            !is_idle || celery.is_none() || holder.name().as_str().ends_with(')')
        };
        if let Some(holder) = self.leases.holder.as_ref().filter(is_current) {
            return Ok(holder.name().clone());
        }
        let celery = celery.map(|name| format!(" ({name})")).unwrap_or_default();
        let name = ConsumerName::new(&format!(
            "amqp {} channel {}{celery}",
            self.link.client, self.number
        ))?;
        self.leases.holder = Some(Holder::new(&self.link.queues.service, name.clone(), LEASE));
        self.tick_later();
        Ok(name)
    }

    pub(super) fn doubt_leases(&mut self) {
        self.leases.doubted = Some(Instant::now());
        self.tick_later();
    }

    pub(super) fn tick_later(&mut self) {
        if !std::mem::replace(&mut self.leases.is_ticking, true) {
            self.work.push(Box::pin(async {
                sleep(TICK).await;
                Done::Tick
            }));
        }
    }

    pub(super) fn renew(&mut self) -> Result<(), Exception> {
        let now = Instant::now();
        self.leases.is_ticking = false;
        let is_needed = self.link.queues.node.is_some() || self.leases.doubted.is_some();
        // In a cluster, a delivery can get lost on its way without an error.
        if is_needed || self.unacked.deliveries().next().is_some() {
            self.tick_later();
        }
        if is_needed
            && !self.leases.is_renewing
            && self.leases.renewed.is_none_or(|at| now >= at + 2 * TICK)
        {
            self.start_renewal(now);
        }
        if self.link.worker.jobs_wait() {
            self.unacked.extend_deadlines(TICK);
        }
        self.unacked.overdue(now).map_or(Ok(()), |tag| {
            Err(PRECONDITION.because(format_args!(
                "delivery {tag} was not acknowledged within x-consumer-timeout"
            )))
        })
    }

    fn start_renewal(&mut self, now: Instant) {
        let (queues, mut due) = (Arc::clone(&self.link.queues), Outbox::new());
        for delivery in self.unacked.deliveries().filter(|of| now >= of.since + TICK) {
            if let Claim::Leased(origin, receipt) = &delivery.claim {
                post(
                    &mut due,
                    origin.clone(),
                    Settlement::As(Verb::Extend(LEASE)),
                    receipt.clone(),
                );
            }
        }
        self.leases.is_renewing = true;
        self.work.push(Box::pin(async move {
            let mut requests = Vec::new();
            for (origin, batches) in &mut due {
                requests.extend(
                    batches.drain(..).map(|(how, receipts)| queues.settle(origin, how, receipts)),
                );
            }
            Done::Renewed(
                now,
                !join_all(requests).await.iter().any(|of| of.as_ref().is_err_and(is_passing)),
            )
        }));
    }

    pub(super) fn renewed(&mut self, begun: Instant, is_whole: bool) {
        let leases = &mut self.leases;
        leases.is_renewing = false;
        if is_whole {
            leases.renewed = Some(begun);
            leases.doubted.take_if(|at| begun >= *at + 2 * LEASE);
            // A delivery from another node was on its way for a while.
            leases.holder.iter().for_each(|of| of.renewed(LEASE, begun.elapsed() + 2 * TICK));
        }
    }
}
