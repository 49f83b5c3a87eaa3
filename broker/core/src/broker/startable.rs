//! How many messages of each queue new workers would get now.

use super::{Broker, owners};
use crate::api::QueueId;
use crate::name::QueueName;
use crate::owner::{Command, Handle};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long a shard is waited for. Its disk may hang.
const WAIT_MAX: Duration = Duration::from_millis(400);
/// The pause before a shard is asked again, while it reads the keys of a queue without workers.
const READ_PAUSE: Duration = Duration::from_millis(10);

impl Broker {
    /// Leaves out the queues that this node does not lead, and those whose shard does not answer.
    pub(crate) async fn startable<'a>(&self, names: &[&'a QueueName]) -> Vec<(&'a QueueName, u64)> {
        let with_id = |name: &&'a QueueName| Some((*name, self.inner.registry.find(name).ok()?.id));
        let queues = Vec::from_iter(names.iter().filter_map(with_id));
        let ids: Arc<[QueueId]> = queues.iter().map(|(_, id)| *id).collect();
        let asked = self.inner.owners.all.iter().map(|owner| count(owner, Arc::clone(&ids)));
        let mut counts = BTreeMap::new();
        join_all(asked).await.into_iter().for_each(|own| counts.extend(own));
        queues.into_iter().filter_map(|(name, id)| Some((name, *counts.get(&id)?))).collect()
    }
}

async fn count(owner: &Handle, mut queues: Arc<[QueueId]>) -> BTreeMap<QueueId, u64> {
    let (until, mut counts) = (Instant::now() + WAIT_MAX, BTreeMap::new());
    loop {
        let asked = owners::ask(owner, move |answer| Command::startable(queues, answer));
        let Ok(Ok(found)) = timeout_at(until, asked).await else { return counts };
        counts.extend(found.iter().map(|one| (one.queue, one.count)));
        queues = found.iter().filter(|one| one.is_reading).map(|one| one.queue).collect();
        if queues.is_empty() || Instant::now() + READ_PAUSE >= until {
            return counts;
        }
        sleep(READ_PAUSE).await;
    }
}
