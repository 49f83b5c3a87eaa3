//! Changes of exchanges and bindings. The catalogue has the durable ones, and in a cluster all. Publishes read a copy that has all.

use super::cluster::{Cluster, is_overtaken};
use super::{Broker, Inner, detached, in_time};
use crate::api::Fault;
use crate::catalogue::{AdminChange, Record};
use crate::name::QueueName;
use crate::owner::Listed;
use crate::routing::{CLUSTER_BYTES_MAX, Change, Destination, ENTRIES_MAX, Host, Topology};
use crate::task::{Boxed, boxed, spawn};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError, RwLockReadGuard, RwLockWriteGuard};
use tokio::time::Instant;

/// Why a change was not made.
#[derive(Debug)]
pub(crate) enum RoutingError {
    /// A binding names an exchange that does not exist.
    NoExchange(QueueName),
    /// Anything else.
    Other(Box<Fault>),
}

impl From<Fault> for RoutingError {
    fn from(fault: Fault) -> Self {
        Self::Other(Box::new(fault))
    }
}

impl Broker {
    pub(crate) fn registry(&self) -> &crate::owner::Registry {
        &self.inner.registry
    }

    /// Waits a moment, if this node may be about to delete an unused exchange.
    pub(crate) async fn finish_deletions(&self) {
        let _ =
            tokio::time::timeout(std::time::Duration::from_secs(1), self.inner.deleting.closed())
                .await;
    }

    pub(crate) fn topology(&self) -> RwLockReadGuard<'_, Topology> {
        self.inner.topology.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// It grows when exchanges, bindings or flags may have changed.
    pub(crate) fn topology_revision(&self) -> u64 {
        self.inner.topology_revision.load(Relaxed)
    }

    /// On a single broker, a change that is not durable waits for no disk.
    pub(crate) fn change_routing(&self, change: Change) -> Boxed<'_, Result<(), RoutingError>> {
        boxed(async move {
            let inner = Arc::clone(&self.inner);
            let work = async move {
                let made = inner.change_routing(change, false).await;
                Ok(match made {
                    Ok(unused) => {
                        inner.delete_unused(unused).await;
                        Ok(())
                    }
                    Err(error) => Err(error),
                })
            };
            in_time(self.inner.answer_max, detached(work)).await?
        })
    }

    /// The stored queues that may have a dead-letter exchange in place of a dead-letter queue.
    pub(super) fn declared_over_amqp(&self) -> Vec<(QueueName, Arc<Listed>)> {
        let names = Vec::from_iter(self.topology().queues().map(|(name, _)| name.clone()));
        let found = names
            .into_iter()
            .filter_map(|of| Some((of.clone(), self.inner.registry.find(&of).ok()?)));
        found.filter(|(_, queue)| queue.letters.to().is_none()).collect()
    }

    pub(crate) fn note_letters_wait(&self, name: &QueueName, why: Option<String>) {
        if let Ok(queue) = self.inner.registry.find(name) {
            queue.letters.wait(why, self.inner.time.wall_ms());
        }
    }

    /// Forgets a queue in memory, with its bindings.
    pub(crate) fn forget_queue(&self, name: &QueueName, host: Option<Host>) {
        let Some(host) = host else { return self.inner.forget_routing(name, true) };
        let (broker, change) = (self.clone(), Change::DeleteQueue(name.clone(), host));
        if !self.topology().has(&change) {
            let deleting = self.inner.deleting.subscribe();
            // If that fails, whoever meets the record next removes it.
            spawn(async move { (broker.change_routing(change).await, deleting) });
        }
    }
}

impl Inner {
    pub(super) fn topology(&self) -> RwLockWriteGuard<'_, Topology> {
        self.topology_revision.fetch_add(1, Relaxed);
        self.topology.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the flags and bindings of a queue that this node has deleted.
    pub(super) fn forget_routing(self: &Arc<Self>, name: &QueueName, in_memory: bool) {
        let (unused, inner) = (self.topology().delete_queue(name, in_memory), Arc::clone(self));
        if !unused.is_empty() {
            let deleting = self.deleting.subscribe();
            spawn(async move { (inner.delete_unused(unused).await, deleting) });
        }
    }

    fn check_routing(&self, topology: &Topology, change: &Change) -> Result<(), RoutingError> {
        let exchange = |name: &QueueName| {
            topology.exchange(name).map(drop).ok_or_else(|| RoutingError::NoExchange(name.clone()))
        };
        let adds = matches!(change, Change::Exchange(..) | Change::Queue(..) | Change::Bind(_));
        if adds && self.cluster.is_some() && topology.bytes() >= CLUSTER_BYTES_MAX {
            let why = "a cluster has at most 6 MiB of exchanges, bindings and arguments of queues";
            return Err(Fault::Invalid(why.into()).into());
        }
        match change {
            Change::Exchange(..) | Change::Bind(_) if topology.entries() >= ENTRIES_MAX => {
                let why = format!("a broker has at most {ENTRIES_MAX} exchanges and bindings");
                return Err(Fault::Invalid(why.into()).into());
            }
            Change::Queue(name, flags) if !flags.in_memory => drop(self.registry.find(name)?),
            Change::Bind(binding) => {
                exchange(&binding.source)?;
                match &binding.destination {
                    Destination::Exchange(name) => exchange(name)?,
                    Destination::Queue(name) if topology.queue(name).is_some() => {}
                    Destination::Queue(name) => drop(self.registry.find(name)?),
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the auto-delete exchanges that have lost their last binding.
    async fn change_routing(
        &self,
        change: Change,
        if_unused: bool,
    ) -> Result<Vec<QueueName>, RoutingError> {
        let until = Cluster::deadline();
        loop {
            match self.try_routing(change.clone(), if_unused).await {
                Err(RoutingError::Other(why)) if is_overtaken(&why) && Instant::now() < until => {}
                done => return done,
            }
        }
    }

    async fn try_routing(
        &self,
        change: Change,
        if_unused: bool,
    ) -> Result<Vec<QueueName>, RoutingError> {
        let mut keeper = None;
        if let Some(cluster) = self.cluster() {
            keeper = Some(self.current().await?);
            cluster.check_upgraded("there can be exchanges and bindings").await?;
        }
        loop {
            {
                let mut topology = self.topology();
                let is_kept = matches!(&change, Change::DeleteExchange(name) if if_unused && topology.is_used(name));
                if is_kept || topology.has(&change) {
                    return Ok(Vec::new());
                }
                self.check_routing(&topology, &change)?;
                if self.cluster.is_none() && !topology.is_durable(&change) {
                    return Ok(topology.apply(change));
                }
            }
            // What is durable changes only under the catalogue's lock, so the checks are made again with it.
            let Some(keeper) = &mut keeper else {
                keeper = Some(self.current().await?);
                continue;
            };
            let record = Record::Admin(AdminChange::Routing(change.clone()));
            self.stuck.write(&self.time, keeper, &record).await?;
            return Ok(self.topology().apply(change));
        }
    }

    async fn delete_unused(&self, mut unused: Vec<QueueName>) {
        let _deleting = self.deleting.subscribe();
        while let Some(name) = unused.pop() {
            // If that fails, it only stays.
            let deleted = self.change_routing(Change::DeleteExchange(name), true).await;
            unused.extend(deleted.unwrap_or_default());
        }
    }
}
