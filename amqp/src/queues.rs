//! What all connections know of queues: those in memory, who consumes them, and when they are deleted without being asked.

use crate::arguments::Asked;
use crate::dead_letters::DeadLetters;
use crate::envelope::Envelope;
use crate::exception::{ACCESS_REFUSED, Exception, no_exchange};
use crate::link::Link;
use crate::lock;
use crate::memory::Memory;
use crate::wire::Value;
use plimsoll_broker_core::api::Band;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Exchange, QueueFlags, Route};
use plimsoll_broker_core::service::{Amqp, AmqpConnection, Caller, Service};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

/// The most queues in memory.
const IN_MEMORY_MAX: usize = 100_000;

/// A queue that is in memory, is exclusive, has consumers, or expires.
#[derive(Debug, Default)]
struct Entry {
    memory: Option<(Arc<Memory>, tokio::sync::OwnedSemaphorePermit)>,
    /// It is replaced when the queue is deleted, so that consumers of the old one do not count for a new one.
    consumers: Arc<()>,
    has_exclusive_consumer: bool,
    /// The number of the connection that it is exclusive to.
    owner: Option<u64>,
    expiry: Option<AbortHandle>,
}

impl Entry {
    fn consumers(&self) -> usize {
        Arc::strong_count(&self.consumers) - 1
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.expiry.iter().for_each(AbortHandle::abort);
    }
}

/// One consumer of a queue. Give it to [`Queues::leave`].
#[derive(Debug)]
pub(crate) struct Place(Arc<()>);

/// A queue that gets a copy of a message, and its priority there.
pub(crate) type Target = (QueueName, Band);

#[derive(Debug)]
pub(crate) struct Queues {
    pub(crate) service: Arc<Service>,
    /// For what no client asks.
    pub(crate) own: Caller,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) dead_letters: DeadLetters,
    /// All connections, numbered by their logins.
    pub(crate) links: Mutex<BTreeMap<u64, Weak<Link>>>,
    pub(crate) logins: AtomicU64,
    entries: Mutex<BTreeMap<QueueName, Entry>>,
    memory_bytes: Arc<Semaphore>,
    memory_queues: Arc<Semaphore>,
}

impl Amqp for Queues {
    fn connections(&self) -> Vec<AmqpConnection> {
        // The last owner of a link takes this lock.
        let links = Vec::from_iter(lock(&self.links).values().cloned());
        links.iter().filter_map(|link| Some(link.upgrade()?.shown())).collect()
    }

    fn consumers(&self, name: &QueueName) -> u64 {
        lock(&self.entries).get(name).map_or(0, Entry::consumers) as u64
    }

    fn adopt_queues(self: Arc<Self>) {
        let names = self.service.topology(|of| Vec::from_iter(of.queues().map(|of| of.0.clone())));
        for name in names {
            // Its connection has ended with an earlier run of the broker.
            if self.flags(&name).is_some_and(|of| of.exclusive) && self.owner(&name).is_none() {
                self.release(name);
            } else if lock(&self.entries).get(&name).is_none_or(|entry| entry.expiry.is_none()) {
                self.touch(&name);
            }
        }
    }
}

impl Queues {
    pub(crate) fn start(service: &Arc<Service>) -> Arc<Self> {
        let bytes = usize::try_from(service.budget().max() / 2).unwrap_or(usize::MAX);
        let queues = Arc::new(Self {
            service: Arc::clone(service),
            own: service.own_caller(),
            stopping: Default::default(),
            dead_letters: Default::default(),
            links: Default::default(),
            logins: Default::default(),
            entries: Default::default(),
            memory_bytes: Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS))),
            memory_queues: Arc::new(Semaphore::new(IN_MEMORY_MAX)),
        });
        service.set_amqp(Arc::<Self>::downgrade(&queues));
        Arc::clone(&queues).adopt_queues();
        queues
    }

    pub(crate) fn flags(&self, name: &QueueName) -> Option<QueueFlags> {
        self.service.topology(|of| of.queue(name).cloned())
    }

    pub(crate) fn memory(&self, name: &QueueName) -> Option<Arc<Memory>> {
        Some(Arc::clone(&lock(&self.entries).get(name)?.memory.as_ref()?.0))
    }

    /// Leaves one as it is that exists already. False if there are too many.
    pub(crate) fn create_memory(
        &self,
        name: &QueueName,
        asked: Asked<'_>,
        owner: Option<u64>,
    ) -> bool {
        let mut entries = lock(&self.entries);
        if entries.get(name).is_some_and(|entry| entry.memory.is_some()) {
            return true;
        }
        let Ok(counted) = Arc::clone(&self.memory_queues).try_acquire_owned() else { return false };
        let memory = Memory::new(name.clone(), asked.settings(), Arc::clone(&self.memory_bytes));
        let mut entry = Entry::default();
        (entry.memory, entry.owner) = (Some((Arc::new(memory), counted)), owner);
        entries.insert(name.clone(), entry);
        true
    }

    pub(crate) fn owner(&self, name: &QueueName) -> Option<u64> {
        lock(&self.entries).get(name)?.owner
    }

    /// Makes a stored queue exclusive before it is created, unless another connection was quicker.
    pub(crate) fn claim(&self, name: &QueueName, owner: u64) {
        lock(&self.entries).entry(name.clone()).or_default().owner.get_or_insert(owner);
    }

    /// Ends a queue whose owner has left. One in memory is gone at once.
    pub(crate) fn release(self: &Arc<Self>, name: QueueName) {
        if self.delete_memory(&name).is_some() {
            return;
        }
        // It may have been deleted over HTTP, and be another queue by now.
        if !self.flags(&name).is_some_and(|flags| flags.exclusive) {
            return self.forget(&name);
        }
        let queues = Arc::clone(self);
        tokio::spawn(async move { queues.delete(&name).await });
    }

    /// Says how many messages it had. None if there is no such queue in memory.
    pub(crate) fn delete_memory(&self, name: &QueueName) -> Option<u64> {
        let mut entries = lock(&self.entries);
        let count = entries.get(name)?.memory.as_ref()?.0.delete();
        entries.remove(name);
        self.service.forget_queue(name);
        Some(count)
    }

    /// A stored queue was deleted.
    pub(crate) fn forget(&self, name: &QueueName) {
        lock(&self.entries).remove(name);
    }

    async fn delete(&self, name: &QueueName) {
        // Consumers that leave because the broker stops will be back.
        if self.delete_memory(name).is_none() && !*self.stopping.borrow() {
            if let Err(error) = self.own.delete(name, None).await {
                tracing::debug!(queue = %name, %error, "an unused queue was not deleted");
            }
            self.forget(name);
        }
    }

    /// A queue was declared or used. The time until it expires begins again.
    pub(crate) fn touch(self: &Arc<Self>, name: &QueueName) {
        let Some(flags) = self.flags(name) else { return };
        if Asked(&flags).dead_letters().is_some() {
            self.dead_letters.watch(self);
        }
        if let Some(after) = Asked(&flags).expires() {
            let task = tokio::spawn(Arc::clone(self).expire(name.clone(), after)).abort_handle();
            let old = lock(&self.entries).entry(name.clone()).or_default().expiry.replace(task);
            old.iter().for_each(AbortHandle::abort);
        }
    }

    async fn expire(self: Arc<Self>, name: QueueName, after: Duration) {
        let mut at = Instant::now() + after;
        let flags = loop {
            sleep_until(at).await;
            let flags = self.flags(&name);
            let has_letters = flags.as_ref().is_some_and(|of| Asked(of).dead_letters().is_some());
            if !has_letters || !self.dead_letters.is_moving(&name) {
                break flags;
            }
            at = Instant::now() + Duration::from_millis(100);
        };
        // It may have been deleted over HTTP, and be another queue by now.
        if flags.is_none_or(|flags| Asked(&flags).expires().is_none()) {
            self.drop_unused(&name);
        } else if self.consumers(&name) == 0 {
            // The deletion ends this task.
            tokio::spawn(async move { self.delete(&name).await });
        }
    }

    fn drop_unused(&self, name: &QueueName) {
        let mut entries = lock(&self.entries);
        let is_unused =
            |of: &Entry| of.consumers() == 0 && of.memory.is_none() && of.owner.is_none();
        if entries.get(name).is_some_and(is_unused) {
            entries.remove(name);
        }
    }

    pub(crate) fn join(&self, name: &QueueName, is_exclusive: bool) -> Result<Place, Exception> {
        let mut entries = lock(&self.entries);
        let entry = entries.entry(name.clone()).or_default();
        if entry.consumers() > 0 && (is_exclusive || entry.has_exclusive_consumer) {
            let name = name.as_str();
            return Err(ACCESS_REFUSED.because(format_args!(
                "queue {name:?} has a consumer, and one of the two is exclusive"
            )));
        }
        entry.has_exclusive_consumer = is_exclusive;
        Ok(Place(Arc::clone(&entry.consumers)))
    }

    pub(crate) async fn leave(self: &Arc<Self>, name: &QueueName, Place(place): Place) {
        let was_last = {
            let (entries, place) = (lock(&self.entries), place);
            let entry = entries.get(name).filter(|entry| Arc::ptr_eq(&entry.consumers, &place));
            drop(place);
            entry.is_some_and(|entry| entry.consumers() == 0)
        };
        if was_last && self.flags(name).is_some_and(|flags| flags.auto_delete) {
            self.delete(name).await;
        } else if was_last {
            self.drop_unused(name);
            self.touch(name);
        }
    }

    /// Where a message goes in the virtual host with this prefix. Also gives the exchange, unless that is the default one.
    pub(crate) fn route(
        &self,
        prefix: &str,
        envelope: &Envelope,
    ) -> Result<(Vec<Target>, Option<Exchange>), Exception> {
        let full = |name: &str| QueueName::new(&format!("{prefix}{name}")).ok();
        let mut keys = envelope.keys();
        self.service.topology(|topology| {
            let (queues, exchange) = if envelope.exchange.is_empty() {
                keys.retain(|key| !key.is_empty());
                (keys.iter().filter_map(|key| full(key)).collect(), None)
            } else {
                let found = full(&envelope.exchange)
                    .and_then(|name| Some((topology.exchange(&name)?, name)));
                let (exchange, name) = found.ok_or_else(|| no_exchange(&envelope.exchange))?;
                let header = |name: &str| envelope.properties.header(name).map(Value::json);
                (topology.route(&name, &Route { keys: &keys, header: &header }), Some(exchange))
            };
            let target = |name: QueueName| {
                let highest =
                    topology.queue(&name).and_then(|flags| Asked(flags).highest_priority());
                (name, envelope.priority(highest))
            };
            Ok((queues.into_iter().map(target).collect(), exchange))
        })
    }
}
