//! Exchanges and bindings, as the broker's callers see them.

use super::{Broker, RoutingError, detached, in_time};
use crate::api::{Letters, Seq};
use crate::name::QueueName;
use crate::routing::{Change, Host, Topology};
use crate::task::{Boxed, boxed, spawn};
use parking_lot::RwLockReadGuard;
use std::sync::Arc;

impl Broker {
    pub(crate) fn registry(&self) -> &crate::owner::Registry {
        &self.inner.registry
    }

    /// Waits a moment, if this node may be about to delete an unused exchange.
    pub(crate) async fn finish_deletions(&self) {
        let _ = tokio::time::timeout(
            std::time::Duration::from_secs(1),
            self.inner.catalogue.deleting.closed(),
        )
        .await;
    }

    pub(crate) fn topology(&self) -> RwLockReadGuard<'_, Topology> {
        self.inner.catalogue.topology()
    }

    /// It grows when exchanges, bindings or flags may have changed.
    pub(crate) fn topology_revision(&self) -> u64 {
        self.inner.catalogue.topology_revision()
    }

    /// On a single broker, a change that is not durable waits for no disk. `prefix` is that of the token.
    pub(crate) fn change_routing(
        &self,
        change: Change,
        prefix: Option<String>,
    ) -> Boxed<'_, Result<(), RoutingError>> {
        boxed(async move {
            let store = Arc::clone(&self.inner.catalogue);
            let work = async move { Ok(store.change_routing(change, prefix.as_deref()).await) };
            in_time(self.inner.options.answer_max, detached(work)).await?
        })
    }

    /// Moves a queue's dead letters from this message on. Goes on when the caller leaves.
    pub(crate) async fn move_letters(&self, name: &QueueName, from: Seq) -> Letters {
        let Ok(queue) = self.inner.registry.find(name) else { return Letters::Moved };
        queue.letters.note_death(from);
        let mut mover = self.inner.transfers.mover(queue);
        spawn(async move { mover.run().await }).await.unwrap_or(Letters::Waiting)
    }

    /// Forgets a queue in memory, with its bindings.
    pub(crate) fn forget_queue(&self, name: &QueueName, host: Option<Host>) {
        let Some(host) = host else { return self.inner.catalogue.forget_routing(name, true) };
        let (broker, change) = (self.clone(), Change::DeleteQueue(name.clone(), host));
        if !self.topology().has(&change) {
            let deleting = self.inner.catalogue.deleting.subscribe();
            // If that fails, whoever meets the record next removes it.
            spawn(async move { (broker.change_routing(change, None).await, deleting) });
        }
    }
}
