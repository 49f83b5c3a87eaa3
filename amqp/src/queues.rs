//! What all connections know of queues: where they are, who owns them, and who consumes them.

use crate::arguments::Asked;
use crate::closes::Refusals;
use crate::dead_letters::DeadLetters;
use crate::election::Elections;
use crate::envelope::Envelope;
use crate::exception::{ACCESS_REFUSED, Exception, PRECONDITION, no_exchange};
use crate::link::Link;
use crate::marks::{Mark, Marks};
use crate::memory::Memory;
use crate::nodes::{Question, Usage};
use crate::server::stopped;
use crate::wire::Value;
use crate::workers::Workers;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use plimsoll_broker_core::api::{Band, Fault, Feature, NewMessage};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Exchange, Host, QueueFlags, Route};
use plimsoll_broker_core::service::{Amqp, AmqpConnection, Caller, Error, Hold, Refusal, Service};
use plimsoll_broker_core::share::{Oversize, Use};
use plimsoll_broker_core::share::{Pool, Taken, Tenant};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The queue of a channel's direct replies goes by this name.
pub(crate) const REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// The reason of a refusal by a queue in memory whose consumers are behind.
pub(crate) const BEHIND: &str = "queue_behind";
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

/// One consumer of a queue. Give it to [`Queues::leave`].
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
    /// The broker is about to stop, and delivers no more.
    pub(crate) is_draining: AtomicBool,
    /// The memory of publishes in transactions.
    pub(crate) transactions: Arc<Pool>,
    pub(crate) dead_letters: DeadLetters,
    pub(crate) elections: Elections,
    pub(crate) marks: Marks,
    pub(crate) refusals: Refusals,
    /// The bodies that are being read, or wait for the next pool.
    pub(crate) arriving: Arc<Pool>,
    /// The bytes of publishes that are not stored yet. They may wait for hours, so they leave a part of the budget to jobs that publish over HTTP or another node.
    pub(crate) bodies: Arc<Pool>,
    /// The bytes of copies, for publishes that go to several queues.
    pub(crate) copies: Arc<Pool>,
    /// The bytes of workers' publishes and copies that have found no other memory.
    pub(crate) follow_ups: Arc<Pool>,
    pub(crate) workers: Workers,
    /// All connections, numbered by their logins.
    pub(crate) links: Mutex<BTreeMap<u64, Weak<Link>>>,
    pub(crate) logins: AtomicU64,
    /// Held while the queues of nodes that have gone are removed.
    pub(crate) removing: Arc<tokio::sync::Mutex<()>>,
    listens: bool,
    has_high_priorities: AtomicBool,
    started: Instant,
    ids: AtomicU64,
    entries: Mutex<BTreeMap<QueueName, Entry>>,
    /// Of the queues in memory, and their reserve.
    memory_bytes: [Arc<Pool>; 2],
    memory_queues: Arc<Pool>,
}

impl Amqp for Queues {
    fn connections(&self) -> Vec<AmqpConnection> {
        self.all_links().iter().map(|link| link.shown()).collect()
    }

    fn listens(&self) -> bool {
        self.listens
    }

    fn consumers(&self) -> BTreeMap<QueueName, u64> {
        let entries = self.entries.lock();
        let consumed = entries.iter().filter(|(_, entry)| entry.consumers() > 0);
        consumed.map(|(name, entry)| (name.clone(), entry.consumers())).collect()
    }

    fn answer(self: Arc<Self>, question: Bytes) -> BoxFuture<'static, std::io::Result<Vec<u8>>> {
        Box::pin(async { Ok(self.reply(question).await?) })
    }

    fn adopt_queues(self: Arc<Self>) {
        self.adopt();
    }
}

impl Queues {
    pub(crate) fn start(service: &Arc<Service>, listens: bool) -> Arc<Self> {
        let bytes = service.budget().max();
        let account = service.memory_account();
        let pool = |bytes, oversize| account.pool(Use::Publishes, bytes, oversize);
        let queues = Arc::new(Self {
            service: Arc::clone(service),
            node: service.node_number(),
            removing: Default::default(),
            listens,
            started: Instant::now(),
            ids: (service.wall_ms() * 1_000).into(),
            own: service.own_caller(),
            stopping: Default::default(),
            is_draining: Default::default(),
            // A tenant's share holds the largest message.
            transactions: pool((bytes / 2).max(48 << 20), Oversize::Admitted),
            dead_letters: Default::default(),
            links: Default::default(),
            logins: Default::default(),
            entries: Default::default(),
            memory_bytes: [
                pool(bytes / 2, Oversize::Capped),
                account.pool(Use::Workers, bytes / 32, Oversize::Capped),
            ],
            arriving: pool(2 * bytes, Oversize::Admitted),
            bodies: Pool::new((bytes / 4 * 3).max(4 << 20)),
            copies: pool(bytes / 2, Oversize::Capped),
            follow_ups: account.pool(Use::Workers, bytes / 8, Oversize::Capped),
            workers: Default::default(),
            elections: Default::default(),
            has_high_priorities: service.node_number().is_none().into(),
            marks: Default::default(),
            refusals: Default::default(),
            memory_queues: Pool::new(IN_MEMORY_MAX),
        });
        service.set_amqp(Arc::<Self>::downgrade(&queues));
        if queues.node.is_none() {
            queues.adopt();
            return queues;
        }
        let own = Arc::clone(&queues);
        tokio::spawn(async move {
            tokio::select! {
                () = stopped(&own.stopping) => {}
                () = Arc::clone(&own).follow() => {}
            }
        });
        queues
    }

    /// Finds out whether all nodes know priorities above 10. Routing goes by the last answer.
    pub(crate) async fn check_priorities(&self) {
        if !self.has_high_priorities.load(Relaxed)
            && Box::pin(self.service.has(Feature::HighPriorities)).await
        {
            self.has_high_priorities.store(true, Relaxed);
        }
    }

    pub(crate) fn all_links(&self) -> Vec<Arc<Link>> {
        // The last owner of a link takes this lock.
        let links = Vec::from_iter(self.links.lock().values().cloned());
        links.iter().filter_map(Weak::upgrade).collect()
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

    /// For each message, whether the queue has taken it. Only one in memory says no.
    pub(crate) async fn store(
        self: &Arc<Self>,
        caller: &Caller,
        name: &QueueName,
        messages: Vec<NewMessage>,
    ) -> Vec<Result<bool, Error>> {
        let (count, mut site) = (messages.len(), self.site(name));
        // Another node may only just have declared it.
        if matches!(site, Site::Stored) && self.node.is_some() && !self.service.has_queue(name) {
            if let Err(error) = self.service.catch_up().await {
                return vec![Err(error); count];
            }
            site = self.site(name);
        }
        let taken = match site {
            Site::Here(memory) => Ok(memory.push_all(messages, caller.may_exceed())),
            Site::There(node) => {
                let question =
                    if caller.may_exceed() { Question::Exceed } else { Question::Publish };
                self.store_there(node, name, question(messages)).await
            }
            Site::Stored => {
                match caller.publish(&caller.bill(), name, messages, Hold::default()).await {
                    Ok(results) => return results.into_iter().map(|of| of.map(|_| true)).collect(),
                    Err(error) => Err(error),
                }
            }
        };
        let behind = || {
            let why = format!(
                "queue {:?} has used up its share of the memory, and waits for its consumers",
                name.as_str()
            );
            let refusal = Some(Refusal { reason: BEHIND, retry_after: Duration::from_millis(50) });
            Error { refusal, ..Fault::Unavailable(why.into()).into() }
        };
        taken.map_or_else(
            |error| vec![Err(error); count],
            |taken| taken.into_iter().map(|of| of.ok_or_else(behind)).collect(),
        )
    }

    async fn store_there(
        self: &Arc<Self>,
        node: u32,
        name: &QueueName,
        publish: Question,
    ) -> Result<Vec<Option<bool>>, Error> {
        let host = self.host(name).filter(|host| host.node == node);
        if let Some(taken) = self.ask(node, name, publish).await? {
            return Ok(taken);
        } else if let Some(host) = host {
            // Or a node that has only paused would go on with a queue that lacks confirmed messages.
            Box::pin(self.remove_orphan(name, host)).await?;
        }
        Err(Fault::NoQueue(name.clone()).into())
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

    /// Of two consumers that join on different nodes at once, at least one sees the other.
    pub(crate) async fn join(
        &self,
        name: &QueueName,
        is_exclusive: bool,
    ) -> Result<Place, Exception> {
        let conflicts = |of: Usage| of.consumers > 0 && (is_exclusive || of.has_exclusive_consumer);
        if let Some(place) = self.join_here(name, is_exclusive) {
            if !conflicts(self.usage_elsewhere(name).await) {
                return Ok(place);
            }
            self.vacate(name, place);
        }
        let name = name.as_str();
        Err(ACCESS_REFUSED.because(format_args!(
            "queue {name:?} already has a consumer, and an exclusive consumer must be the only one"
        )))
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
                let header = |name: &str| envelope.properties.header(name).map(Value::json);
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
