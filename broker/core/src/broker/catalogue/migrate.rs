//! Gives the queues of earlier versions the new default of `max_dead`, by ordinary declarations.

use super::{Declarer, Store, again};
use crate::api::QueueSettings;
use crate::name::QueueName;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The pause after a declaration that has failed, as on a full disk.
const AGAIN: Duration = Duration::from_secs(5);

impl Store {
    /// Each with its new settings, and the revision that they replace.
    async fn with_earlier_default(&self) -> Vec<(QueueName, QueueSettings, u64)> {
        let catalogue = &self.lock().await.catalogue;
        let queues = catalogue.iter().filter(|queue| {
            !queue.states_max_dead
                && queue.settings.has_earlier_max_dead()
                && queue.settings.restoring.is_none()
                && catalogue.newer(queue.id).is_none()
        });
        Vec::from_iter(queues.map(|queue| {
            (
                queue.name.clone(),
                QueueSettings { max_dead: 0, ..queue.settings.clone() },
                queue.revision,
            )
        }))
    }
}

/// Ends when no such queue is left. In a cluster each node runs it, once all are upgraded.
pub(in crate::broker) async fn migrate(store: Weak<Store>) {
    while let Some(store) = store.upgrade().filter(|store| store.owners.check_running().is_ok()) {
        let mut has_failed = false;
        for (name, settings, revision) in store.with_earlier_default().await {
            let declare = || {
                let store = Arc::clone(&store);
                store.declare(
                    name.clone(),
                    settings.clone(),
                    Some(revision),
                    Declarer::Client(None),
                )
            };
            has_failed |= again(declare).await.is_err();
        }
        if !has_failed {
            return;
        }
        drop(store);
        tokio::time::sleep(AGAIN).await;
    }
}
