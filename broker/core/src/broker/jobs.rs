//! This node's figures of job names, and the workers of the queues that it leads.

use super::{Broker, owners};
use crate::access::Grant;
use crate::activity::Listed;
use crate::api::{QueueId, Worker};
use crate::owner::Command;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a shard is waited for. Its disk may hang.
const WAIT_MAX: Duration = Duration::from_millis(500);

impl Broker {
    /// Whether a token may see what belongs to others in a queue: messages, job names, workers and throttles.
    pub(crate) fn shows_all(&self, grant: &Grant, queue: &str) -> bool {
        grant.covers(queue) && self.tenancy().shows_all(grant.confined_to(), queue)
    }

    pub(crate) fn tenancy(&self) -> &Arc<crate::share::Tenancy> {
        &self.inner.registry.tenancy
    }

    /// The records that a token may see.
    pub(crate) fn job_records(&self, grant: &Grant) -> Vec<Listed> {
        let mut all = self.inner.registry.jobs.lock().all();
        all.retain(|listed| self.shows_all(grant, &listed.0));
        all
    }

    /// The workers that a token may see, in one queue or in all. Each shard lists a worker by itself.
    pub(crate) async fn workers(&self, grant: &Grant, only: Option<&str>) -> Vec<Worker> {
        let queues = self.inner.registry.all().into_iter().filter(|(name, _)| {
            only.is_none_or(|only| only == name.as_str()) && self.shows_all(grant, name.as_str())
        });
        let queues: Arc<[QueueId]> = queues.map(|(_, listed)| listed.id).collect();
        let asked = self.inner.owners.all.iter().map(|owner| {
            let queues = Arc::clone(&queues);
            timeout(WAIT_MAX, owners::ask(owner, move |answer| Command::workers(queues, answer)))
        });
        join_all(asked).await.into_iter().flatten().flatten().flatten().collect()
    }

    /// Forgets idle job names, and charges the histories of queues.
    pub(crate) fn tidy_history(&self) {
        self.inner.registry.jobs.lock().forget_idle(self.time().wall_ms());
        self.inner.registry.charge_trails();
    }
}
