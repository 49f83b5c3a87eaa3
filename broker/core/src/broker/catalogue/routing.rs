//! Changes of exchanges and bindings. The catalogue has the durable ones, and in a cluster all. Publishes read a copy that has all.

use super::{Store, Unchanged, again};
use crate::api::Fault;
use crate::catalogue::{AdminChange, Record};
use crate::name::QueueName;
use crate::routing::{CLUSTER_BYTES_MAX, Change, Destination, ENTRIES_MAX, Topology};
use crate::share;
use crate::task::spawn;
use parking_lot::{RwLockReadGuard, RwLockWriteGuard};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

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

impl crate::api::QueueArguments for parking_lot::RwLock<Topology> {
    fn has(&self, queue: &crate::name::QueueName, argument: &str) -> bool {
        let topology = self.read();
        topology.queue(queue).is_some_and(|flags| flags.arguments.0.contains_key(argument))
    }
}

impl Store {
    pub(in crate::broker) fn topology(&self) -> RwLockReadGuard<'_, Topology> {
        self.topology.read()
    }

    pub(in crate::broker) fn topology_revision(&self) -> u64 {
        self.topology_revision.load(Relaxed)
    }

    pub(super) fn topology_mut(&self) -> RwLockWriteGuard<'_, Topology> {
        self.topology_revision.fetch_add(1, Relaxed);
        self.topology.write()
    }

    /// Forgets the flags and bindings of a queue that this node has deleted.
    pub(in crate::broker) fn forget_routing(self: &Arc<Self>, name: &QueueName, in_memory: bool) {
        let (unused, store) = (self.topology_mut().delete_queue(name, in_memory), Arc::clone(self));
        if !unused.is_empty() {
            let deleting = self.deleting.subscribe();
            spawn(async move { (store.delete_unused(unused).await, deleting) });
        }
    }

    fn check_routing(
        &self,
        topology: &Topology,
        change: &Change,
        prefix: Option<&str>,
    ) -> Result<(), RoutingError> {
        let exchange = |name: &QueueName| {
            topology.exchange(name).map(drop).ok_or_else(|| RoutingError::NoExchange(name.clone()))
        };
        let is_subscription = |name| {
            self.registry.find(name).is_ok_and(|listed| listed.summary(name).subscription.is_some())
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
                    // Every publish to that exchange would fail. Frameworks bind each queue to one of its own name.
                    Destination::Queue(name)
                        if *name != binding.source && is_subscription(name) =>
                    {
                        let why = "a subscription gets messages only from its topic; bind that";
                        return Err(Fault::Invalid(why.into()).into());
                    }
                    Destination::Queue(name) if topology.queue(name).is_some() => {}
                    Destination::Queue(name) => drop(self.registry.find(name)?),
                }
            }
            _ => {}
        }
        let used = topology.memory();
        let memory = (used, self.registry.memory.set_and_bound(share::Use::Routing, used, 8));
        if adds && memory.0 >= memory.1 {
            let why = "exchanges, bindings and arguments of queues have used up their share of the memory; delete some, or raise the memory limit";
            return Err(Fault::Invalid(why.into()).into());
        }
        if let Some(prefix) = prefix.filter(|_| adds) {
            let (entries, bytes) = (!matches!(change, Change::Queue(..)), self.cluster.is_some());
            let own = || topology.used_by(prefix, self.registry.tenancy.under(prefix));
            if !share::fits(entries.into(), (topology.entries(), ENTRIES_MAX), || own().0)
                || !share::fits(bytes.into(), (topology.bytes(), CLUSTER_BYTES_MAX), || own().1)
                || !share::fits(1, memory, || Topology::memory_of(own()))
            {
                return Err(
                    Fault::Invalid(share::spent("the exchanges and bindings").into()).into()
                );
            }
        }
        Ok(())
    }

    pub(in crate::broker) async fn change_routing(
        &self,
        change: Change,
        prefix: Option<&str>,
    ) -> Result<(), RoutingError> {
        let unused = again(|| self.try_routing(change.clone(), prefix, false)).await??;
        self.delete_unused(unused).await;
        Ok(())
    }

    /// Returns the auto-delete exchanges that have lost their last binding, or why the change is refused.
    async fn try_routing(
        &self,
        change: Change,
        prefix: Option<&str>,
        if_unused: bool,
    ) -> Result<Result<Vec<QueueName>, RoutingError>, Unchanged> {
        let mut keeper = None;
        if self.cluster().is_some() {
            keeper = Some(self.current().await?);
        }
        loop {
            {
                let mut topology = self.topology_mut();
                let is_kept = matches!(&change, Change::DeleteExchange(name) if if_unused && topology.is_used(name));
                if is_kept || topology.has(&change) {
                    return Ok(Ok(Vec::new()));
                }
                if let Err(why) = self.check_routing(&topology, &change, prefix) {
                    return Ok(Err(why));
                }
                if self.cluster.is_none() && !topology.is_durable(&change) {
                    return Ok(Ok(topology.apply(change)));
                }
            }
            // What is durable changes only under the catalogue's lock, so the checks are made again with it.
            let Some(keeper) = &mut keeper else {
                keeper = Some(self.current().await?);
                continue;
            };
            let record = Record::Admin(AdminChange::Routing(change.clone()));
            self.write(keeper, &record).await?;
            return Ok(Ok(self.topology_mut().apply(change)));
        }
    }

    async fn delete_unused(&self, mut unused: Vec<QueueName>) {
        let _deleting = self.deleting.subscribe();
        while let Some(name) = unused.pop() {
            // If that fails, it only stays.
            let deleted =
                again(|| self.try_routing(Change::DeleteExchange(name.clone()), None, true)).await;
            unused.extend(deleted.into_iter().flatten().flatten());
        }
    }
}
