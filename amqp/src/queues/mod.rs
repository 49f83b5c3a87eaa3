//! What all connections know of queues: where they are, who owns them, and who consumes them.

mod anywhere;

use crate::arguments::Asked;
use crate::envelope::Envelope;
use crate::exception::{Exception, PRECONDITION, no_exchange};
use crate::marks::{Mark, Marks};
use crate::memory::Memory;
use crate::nodes::{Nodes, Usage};
use crate::wire::Field;
use parking_lot::Mutex;
use plimsoll_broker_core::api::{Band, Feature, NewMessage};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Exchange, Host, QueueFlags, Route};
use plimsoll_broker_core::service::{Caller, Service};
use plimsoll_broker_core::share::{Oversize, Pool, Taken, Tenant, Use};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The queue of a channel's direct replies goes by this name.
pub(crate) const REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// The reason of a refusal by a queue in memory whose consumers are behind.
pub(crate) const BEHIND: &str = "queue_behind";
/// Between two looks at work that another task is about to finish.
pub(crate) const POLL: Duration = Duration::from_millis(5);
/// The most queues in memory.
const IN_MEMORY_MAX: u64 = 100_000;

/// A queue that is in memory, is exclusive, has consumers, or expires.
#[derive(Debug, Default)]
struct Entry {
    memory: Option<(Arc<Memory>, Taken)>,
    /// It is replaced when the queue is deleted, so that consumers of the old one do not count for a new one.
    consumers: Arc<()>,
    has_exclusive_consumer: bool,
    /// The number of the connection that it is exclusive to.
    owner: Option<u64>,
    /// In a cluster, with `memory` or `owner`. It counts once the queue's flags have it too.
    host: Option<Host>,
    is_recorded: bool,
    has_had_remote_consumer: bool,
    /// Its task, and the queue's last use.
    expiry: Option<(AbortHandle, Instant)>,
}

impl Entry {
    fn consumers(&self) -> u64 {
        Arc::strong_count(&self.consumers) as u64 - 1
    }

    fn is_unused(&self) -> bool {
        self.consumers() == 0
            && self.memory.is_none()
            && self.owner.is_none()
            && self.expiry.is_none()
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.expiry.iter().for_each(|(task, _)| task.abort());
        self.memory.iter().for_each(|(memory, _)| _ = memory.delete());
    }
}

/// One consumer of a queue. Give it to [`Lifetimes::leave`](crate::lifetime::Lifetimes::leave).
#[derive(Debug)]
pub(crate) struct Place(Arc<()>);

/// Where a queue has its messages.
#[derive(Clone, Debug)]
pub(crate) enum Site {
    /// Or nowhere.
    Stored,
    Here(Arc<Memory>),
    /// In the memory of this other node.
    There(u32),
}

/// A queue that gets a copy of a message.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) queue: QueueName,
    pub(crate) priority: Band,
    pub(crate) delay_ms: u64,
    /// Its dead letters are routed by their own keys.
    pub(crate) keeps_keys: bool,
}

impl Target {
    pub(crate) fn copy(&self, message: &NewMessage) -> NewMessage {
        NewMessage { priority: self.priority, delay_ms: self.delay_ms, ..message.clone() }
    }
}

#[derive(Debug)]
pub(crate) struct Queues {
    pub(crate) service: Arc<Service>,
    /// This node's number in its cluster.
    pub(crate) node: Option<u32>,
    /// For what no client asks.
    pub(crate) own: Caller,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) nodes: Nodes,
    pub(crate) marks: Marks,
    has_high_priorities: AtomicBool,
    started: Instant,
    ids: AtomicU64,
    entries: Mutex<BTreeMap<QueueName, Entry>>,
    /// Of the queues in memory, and their reserve.
    memory_bytes: [Arc<Pool>; 2],
    memory_queues: Arc<Pool>,
}

impl Queues {
    pub(crate) fn new(service: &Arc<Service>) -> Self {
        let (bytes, account) = (service.budget().max(), service.memory_account());
        Self {
            service: Arc::clone(service),
            node: service.node_number(),
            own: service.own_caller(),
            stopping: Default::default(),
            nodes: Nodes(Arc::clone(service)),
            marks: Default::default(),
            has_high_priorities: service.node_number().is_none().into(),
            started: Instant::now(),
            ids: (service.wall_ms() * 1_000).into(),
            entries: Default::default(),
            memory_bytes: [
                account.pool(Use::Publishes, bytes / 2, Oversize::Capped),
                account.pool(Use::Workers, bytes / 32, Oversize::Capped),
            ],
            memory_queues: Pool::new(IN_MEMORY_MAX),
        }
    }

    pub(crate) async fn stopped(&self) {
        let _ = self.stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// The queues that have consumers on this node, and how many.
    pub(crate) fn consumers(&self) -> BTreeMap<QueueName, u64> {
        let entries = self.entries.lock();
        let consumed = entries.iter().filter(|(_, entry)| entry.consumers() > 0);
        consumed.map(|(name, entry)| (name.clone(), entry.consumers())).collect()
    }

    /// Finds out whether all nodes know priorities above 10. Routing goes by the last answer.
    pub(crate) async fn check_priorities(&self) {
        if !self.has_high_priorities.load(Relaxed)
            && Box::pin(self.service.has(Feature::HighPriorities)).await
        {
            self.has_high_priorities.store(true, Relaxed);
        }
    }

    /// A number that this node has not given before, also in an earlier run.
    pub(crate) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Relaxed)
    }

    fn new_host(&self) -> Option<Host> {
        self.node.map(|node| Host { node, id: self.next_id() })
    }

    /// As the cluster has recorded it.
    pub(crate) fn host(&self, name: &QueueName) -> Option<Host> {
        self.service.topology(|of| of.queue(name)?.host)
    }

    /// The start of a name for direct replies. In a cluster it has this node's number, so that the queue needs no record.
    pub(crate) fn reply_prefix(&self) -> String {
        self.node.map_or_else(|| format!("{REPLY_TO}."), |node| format!("{REPLY_TO}.{node}."))
    }

    pub(crate) fn site(&self, name: &QueueName) -> Site {
        if let Some(memory) = self.memory(name) {
            return Site::Here(memory);
        }
        let Some(this) = self.node else { return Site::Stored };
        let of_replies = || {
            name.as_str().split_once(REPLY_TO)?.1.strip_prefix('.')?.split_once('.')?.0.parse().ok()
        };
        let node = self.service.topology(|of| match of.queue(name) {
            Some(flags) => flags.host.filter(|_| flags.in_memory).map(|host| host.node),
            None => of_replies(),
        });
        node.filter(|node| *node != this).map_or(Site::Stored, Site::There)
    }

    /// Whether a connection of another node owns a queue.
    pub(crate) fn is_owned_elsewhere(&self, name: &QueueName) -> bool {
        self.node.is_some()
            && match self.flags(name) {
                Some(flags) => {
                    flags.exclusive && flags.host.is_some_and(|host| Some(host.node) != self.node)
                }
                None => matches!(self.site(name), Site::There(_)),
            }
    }

    pub(crate) fn usage_here(&self, name: &QueueName) -> Usage {
        let entries = self.entries.lock();
        let entry = entries.get(name);
        let used = entry.and_then(|of| of.expiry.as_ref()).map_or(self.started, |(_, used)| *used);
        Usage {
            consumers: entry.map_or(0, Entry::consumers),
            has_exclusive_consumer: entry
                .is_some_and(|of| of.has_exclusive_consumer && of.consumers() > 0),
            idle: if self.marks.has(name, Mark::Awaited) {
                Duration::from_nanos(1)
            } else {
                used.elapsed()
            },
            is_closing: self.marks.has(name, Mark::Closing),
            is_postponed: self.marks.has(name, Mark::Postponed),
            host: entry.and_then(|of| of.host),
            ready: entry.and_then(|of| of.memory.as_ref()).map(|(memory, _)| memory.len()),
        }
    }

    pub(crate) fn flags(&self, name: &QueueName) -> Option<QueueFlags> {
        self.service.topology(|of| of.queue(name).cloned())
    }

    /// Every topic is one, however it was declared.
    pub(crate) fn is_stream(&self, name: &QueueName) -> bool {
        matches!(self.site(name), Site::Stored) && self.service.is_topic(name)
    }

    pub(crate) fn has_letters(&self, name: &QueueName) -> bool {
        self.service
            .topology(|of| of.queue(name).is_some_and(|of| Asked(of).dead_letters().is_some()))
    }

    pub(crate) fn memory(&self, name: &QueueName) -> Option<Arc<Memory>> {
        Some(Arc::clone(&self.entries.lock().get(name)?.memory.as_ref()?.0))
    }

    /// Leaves one as it is that exists already. False if there are too many.
    pub(crate) fn create_memory(
        &self,
        name: &QueueName,
        asked: Asked<'_>,
        owner: Option<u64>,
        tenant: &Tenant,
    ) -> bool {
        let mut entries = self.entries.lock();
        if entries.get(name).is_some_and(|entry| entry.memory.is_some()) {
            return true;
        }
        let Some(counted) = self.memory_queues.try_take(tenant, 1) else { return false };
        let memory = Memory::new(
            Arc::clone(&self.service),
            asked,
            self.memory_bytes.clone(),
            tenant.clone(),
        );
        let mut entry = Entry::default();
        (entry.memory, entry.owner, entry.host) =
            (Some((Arc::new(memory), counted)), owner, self.new_host());
        entries.insert(name.clone(), entry);
        true
    }

    pub(crate) fn owner(&self, name: &QueueName) -> Option<u64> {
        self.entries.lock().get(name)?.owner
    }

    /// Makes a stored queue exclusive before it is created, unless another connection was quicker.
    pub(crate) fn claim(&self, name: &QueueName, owner: u64) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(name.clone()).or_default();
        if entry.owner.is_none() {
            (entry.owner, entry.host) = (Some(owner), self.new_host());
        }
    }

    pub(crate) fn inherit(&self, name: &QueueName, owner: u64) -> bool {
        let mut entries = self.entries.lock();
        let is_ownerless = self.marks.has(name, Mark::Ownerless);
        if is_ownerless {
            self.marks.clear(name, Mark::Ownerless);
            entries.entry(name.clone()).or_default().owner = Some(owner);
        }
        is_ownerless
    }

    /// The cluster has flags of a queue now. If another node's declaration came first, this one's is dropped.
    pub(crate) fn note_recorded(&self, name: &QueueName) {
        self.entries
            .lock()
            .get_mut(name)
            .into_iter()
            .for_each(|of| of.is_recorded = of.host.is_some());
        self.drop_if_replaced(name);
    }

    /// The cluster may have deleted a queue while it did not hear this node.
    pub(crate) fn drop_if_replaced(&self, name: &QueueName) {
        let mut entries = self.entries.lock();
        if entries.get(name).is_some_and(|of| of.is_recorded && of.host != self.host(name)) {
            entries.remove(name);
        }
    }

    /// The same for all queues.
    pub(crate) fn drop_replaced(&self) {
        self.entries
            .lock()
            .retain(|name, entry| !entry.is_recorded || entry.host == self.host(name));
    }

    /// Says how many messages it had. None if there is no such queue in memory.
    pub(crate) fn delete_memory(&self, name: &QueueName) -> Option<u64> {
        let mut entries = self.entries.lock();
        let count = entries.get(name)?.memory.as_ref()?.0.delete();
        self.service.forget_queue(name, entries.remove(name)?.host);
        Some(count)
    }

    /// A stored queue was deleted.
    pub(crate) fn forget(&self, name: &QueueName) {
        self.entries.lock().remove(name);
    }

    /// Replaces the task that waits for a queue's expiry.
    pub(crate) fn set_expiry(
        &self,
        name: &QueueName,
        wait: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut entries = self.entries.lock();
        let (used, expiry) = (Instant::now(), &mut entries.entry(name.clone()).or_default().expiry);
        expiry
            .replace((tokio::spawn(wait).abort_handle(), used))
            .iter()
            .for_each(|(old, _)| old.abort());
    }

    /// That task calls this when it ends.
    pub(crate) fn end_expiry(&self, name: &QueueName) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(name) else { return };
        entry.expiry.take_if(|(task, _)| task.id() == tokio::task::id());
        if entry.is_unused() {
            entries.remove(name);
        }
    }

    pub(crate) fn lacks_expiry(&self, name: &QueueName) -> bool {
        self.entries.lock().get(name).is_none_or(|entry| entry.expiry.is_none())
    }

    pub(crate) fn note_remote_consumer(&self, name: &QueueName) {
        self.entries
            .lock()
            .get_mut(name)
            .into_iter()
            .for_each(|of| of.has_had_remote_consumer = true);
    }

    pub(crate) fn consumed_from_elsewhere(&self) -> Vec<QueueName> {
        let entries = self.entries.lock();
        entries
            .iter()
            .filter(|(_, of)| of.has_had_remote_consumer)
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn join_here(&self, name: &QueueName, is_exclusive: bool) -> Option<Place> {
        let mut entries = self.entries.lock();
        let entry = entries.entry(name.clone()).or_default();
        (entry.consumers() == 0 || !is_exclusive && !entry.has_exclusive_consumer).then(|| {
            entry.has_exclusive_consumer = is_exclusive;
            Place(Arc::clone(&entry.consumers))
        })
    }

    /// Says whether that was the last consumer on this node.
    pub(crate) fn vacate(&self, name: &QueueName, Place(place): Place) -> bool {
        let mut entries = self.entries.lock();
        let entry = entries.get(name).filter(|entry| Arc::ptr_eq(&entry.consumers, &place));
        drop(place);
        let was_last = entry.is_some_and(|entry| entry.consumers() == 0);
        if entry.is_some_and(Entry::is_unused) {
            entries.remove(name);
        }
        was_last
    }

    /// Where a message goes in the virtual host with this prefix. Also gives the exchange, unless that is the default one.
    pub(crate) fn route(
        &self,
        prefix: &str,
        envelope: &Envelope,
    ) -> Result<(Vec<Target>, Option<Exchange>), Exception> {
        let full = |name: &str| QueueName::new(&format!("{prefix}{name}")).ok();
        let mut keys = envelope.keys();
        let (targets, exchange) = self.service.topology(|topology| {
            let (queues, exchange) = if envelope.exchange.is_empty() {
                keys.retain(|key| !key.is_empty());
                (keys.iter().filter_map(|key| Some((full(key)?, false))).collect(), None)
            } else {
                let found = full(&envelope.exchange)
                    .and_then(|name| Some((topology.exchange(&name)?, name)));
                let (exchange, name) = found.ok_or_else(|| no_exchange(&envelope.exchange))?;
                let header = |name: &str| envelope.properties.header(name).map(Field::json);
                (
                    topology.route_with_delays(&name, &Route { keys: &keys, header: &header }),
                    Some(exchange),
                )
            };
            let target = |(queue, is_delayed): (QueueName, bool)| {
                let asked = topology.queue(&queue).map(Asked);
                let top = if self.has_high_priorities.load(Relaxed) { u8::MAX } else { 10 };
                let priorities = asked.and_then(|of| of.priorities(top));
                Ok(Target {
                    priority: priorities.map_or(Band::DEFAULT, |of| envelope.priority(of)),
                    delay_ms: if is_delayed { envelope.delay_ms()? } else { 0 },
                    keeps_keys: matches!(asked.and_then(Asked::dead_letters), Some((_, None))),
                    queue,
                })
            };
            let targets: Result<Vec<_>, Exception> = queues.into_iter().map(target).collect();
            targets.map(|targets| (targets, exchange))
        })?;
        match targets
            .iter()
            .find(|of| of.delay_ms > 0 && !matches!(self.site(&of.queue), Site::Stored))
        {
            Some(of) => Err(PRECONDITION.because(format_args!(
                "queue {:?} is in memory, so its messages cannot have a delay",
                of.queue.as_str()
            ))),
            None => Ok((targets, exchange)),
        }
    }
}
