//! What the channels of AMQP get that other clients do not, and what other clients may not claim in their place.

use super::{Caller, Error, Service};
use crate::access::Right;
use crate::api::{ENVELOPE_HEADER, Exemptions, PREFIX_HEADER};
use crate::name::ConsumerName;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// An open channel. Until it is dropped, its leases do not end in the queues that this node leads.
#[derive(Debug)]
pub struct Holder {
    service: Arc<Service>,
    name: ConsumerName,
    earliest_ms: Arc<AtomicU64>,
}

impl Holder {
    /// Its name begins with `amqp` and a space, and its receives ask for this lease.
    pub fn new(service: &Arc<Service>, name: ConsumerName, lease: Duration) -> Self {
        let earliest_ms = service.broker.registry().holders.enter(name.clone(), u64::MAX);
        let holder = Self { service: Arc::clone(service), name, earliest_ms };
        holder.renewed(lease, Duration::ZERO);
        holder
    }

    pub const fn name(&self) -> &ConsumerName {
        &self.name
    }

    /// All leases that it knows were begun or renewed within this time. Older ones in its name may end.
    pub fn renewed(&self, lease: Duration, within: Duration) {
        let now = Duration::from_millis(self.service.broker.time().boot_ms());
        let earliest = (now + lease).saturating_sub(within).as_millis();
        self.earliest_ms.store(earliest.try_into().unwrap_or(u64::MAX), Relaxed);
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.service.broker.registry().holders.leave(&self.name, &self.earliest_ms);
    }
}

/// The flags of the properties follow the exchange and the routing key.
fn has_user_id(bytes: &[u8]) -> bool {
    let flags = (0..2).try_fold(0, |at, _| Some(at + 1 + usize::from(*bytes.get(at)?)));
    flags.and_then(|at| bytes.get(at + 1)).is_some_and(|low| low & 0x10 != 0)
}

impl Caller {
    #[must_use]
    pub fn over_amqp(self) -> Self {
        Self { is_amqp: true, ..self.without_suggestions().of_any_size() }
    }

    /// Its publishes replace messages that are deleted next, so they pass until a disk is at level reserve.
    #[must_use]
    pub fn moving(&self) -> Self {
        Self { exemptions: Exemptions { level_hard: true, ..self.exemptions }, ..self.clone() }
    }

    /// Its publishes may exceed a queue's length limits by a margin, because the acks that make room wait for them.
    #[must_use]
    pub fn exceeding(&self) -> Self {
        Self { exemptions: Exemptions { queue_length: true, ..self.exemptions }, ..self.clone() }
    }

    pub const fn may_exceed(&self) -> bool {
        self.exemptions.queue_length
    }

    /// Whether its token proves this name. An administrator could make a token for any.
    pub fn is_user(&self, name: &str) -> bool {
        let grant = self.grant();
        grant.has(Right::Admin)
            || [&grant.name, &grant.tenant].iter().any(|of| of.as_deref() == Some(name))
    }

    /// Refuses a `user_id` that nobody has checked. Notes how far the message's routing keys may lead when it is dead.
    pub(super) fn check_envelope(&self, headers: &mut crate::api::Headers) -> Result<(), Error> {
        if !headers.has_envelope() {
            return Ok(());
        }
        let is_trusted = self.is_amqp || self.grant().has(Right::Admin);
        if !is_trusted && headers.envelope().is_some_and(|bytes| has_user_id(&bytes)) {
            return Err(Error::forbidden(format!(
                "the header {ENVELOPE_HEADER} has a user_id; that needs AMQP, or the right admin"
            )));
        }
        if !self.grant().covers_all() {
            headers.set(PREFIX_HEADER, &self.grant().prefix);
        }
        Ok(())
    }
}
