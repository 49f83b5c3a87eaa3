//! The cost of a message that the broker publishes for a tenant.

use super::{Limiter, Surface, Taken, Usage, Who};
use crate::api::{Fault, Published};
use std::sync::Arc;

/// Taken in advance. Dropping it gives all back.
#[derive(Debug)]
pub struct Charge {
    limiter: Arc<Limiter>,
    who: Who,
    taken: Taken,
    back: Usage,
}

impl Limiter {
    /// None without rates, or if nobody pays. A refusal demotes nobody, because it is the broker that tries again.
    pub(crate) fn charge(
        self: &Arc<Self>,
        who: impl FnOnce() -> Option<Who>,
        bytes: u64,
    ) -> Result<Option<Charge>, Fault> {
        let Some(who) = self.is_on().then(who).flatten() else { return Ok(None) };
        let ((mut ledger, now), back) = (self.ledger(), Usage::message(bytes));
        let mut taken = ledger.take_as(now, &who, (Surface::Publish, false), &[back])?;
        if taken.is_urgent {
            self.urgent.send_replace(ledger.changes.version);
        }
        match taken.refused.pop() {
            Some(fault) => Err(fault),
            None => Ok(Some(Charge { limiter: Arc::clone(self), who, taken, back })),
        }
    }
}

impl Charge {
    /// Its message is stored.
    pub fn keep(mut self) {
        self.back = Usage::default();
    }

    pub(crate) fn settle(mut self, answer: Result<&Published, &Fault>) {
        self.back = self.back.refund(answer);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.back != Usage::default() {
            self.limiter.ledger().0.settle(&self.who, &self.taken, self.back);
        }
    }
}
