//! What a queue's setting `webhook` needs of the broker.

use super::Broker;
use crate::api::Webhook;
use crate::name::QueueName;
use std::sync::Arc;
use std::time::Duration;

impl Broker {
    /// The setting, with its secrets. Every node of a cluster knows it.
    pub(crate) fn webhook(&self, name: &QueueName) -> Option<Arc<Webhook>> {
        self.inner.registry.find(name).ok()?.webhook().0.clone()
    }

    /// Counts a webhook against its rate, or says how long to wait.
    pub(crate) fn take_webhook_turn(&self, name: &QueueName) -> Result<(), Duration> {
        let Ok(listed) = self.inner.registry.find(name) else { return Ok(()) };
        let (hook, paid) = &mut *listed.webhook();
        let now = self.inner.time.boot_ms() * 1_000;
        hook.as_ref().map_or(Ok(()), |of| of.take_turn(paid, now).map_err(Duration::from_micros))
    }
}
