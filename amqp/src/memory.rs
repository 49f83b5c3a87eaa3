//! A queue in memory, for messages that matter only while their consumer is connected. It works on a full disk.

use crate::lock;
use crate::nodes::Settlement;
use plimsoll_broker_core::api::{NewMessage, Overflow, QueueSettings, Verb};
use plimsoll_broker_core::name::QueueName;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// After a crash, unacknowledged messages are ready again within this time.
pub(crate) const LEASE: Duration = Duration::from_secs(20);
/// How often leases are looked at.
const LEASE_CHECK: Duration = Duration::from_secs(1);
/// Another node gets no more messages at once when it has so many bytes.
const LENT_BYTES: u64 = 256 << 10;
const MESSAGES_MAX: u64 = 10_000;
const BYTES_MAX: u64 = 16 << 20;
/// What a message counts as in the shared memory, beside its bytes.
const ITEM_SIZE: u64 = 512;

/// Priority, then arrival.
type Place = (Reverse<u8>, u64);

#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) message: NewMessage,
    pub(crate) deliveries: u32,
    place: Place,
    expires: Option<Instant>,
    _memory: OwnedSemaphorePermit,
}

/// A delivery to a consumer on another node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lent {
    pub(crate) message: NewMessage,
    pub(crate) deliveries: u32,
    pub(crate) receipt: String,
}

#[derive(Debug, Default)]
struct State {
    ready: BTreeMap<Place, Item>,
    /// By receipt, each with the end of its lease.
    lent: BTreeMap<String, (Item, Instant)>,
    leases_checked: Option<Instant>,
    bytes: u64,
    arrivals: u64,
    is_deleted: bool,
    has_warned: bool,
}

impl State {
    fn insert(&mut self, item: Item) {
        self.bytes += item.message.size();
        self.ready.insert(item.place, item);
    }

    fn pop(&mut self) -> Option<Item> {
        let (_, item) = self.ready.pop_first()?;
        self.bytes -= item.message.size();
        Some(item)
    }

    /// Messages expire when they are first in line.
    fn expire(&mut self) -> &mut Self {
        if !self.lent.is_empty() && self.leases_checked.is_none_or(|at| at.elapsed() >= LEASE_CHECK)
        {
            let now = *self.leases_checked.insert(Instant::now());
            let ended = Vec::from_iter(self.lent.extract_if(.., |_, (_, end)| *end <= now));
            ended.into_iter().for_each(|(_, (item, _))| self.insert(item));
        }
        let has_expired = |item: &Item| item.expires.is_some_and(|at| at <= Instant::now());
        while self.ready.values().next().is_some_and(has_expired) {
            self.pop();
        }
        self
    }
}

#[derive(Debug)]
pub(crate) struct Memory {
    name: QueueName,
    settings: Box<QueueSettings>,
    /// A permit for each byte that all queues in memory may still take.
    shared: Arc<Semaphore>,
    state: Mutex<State>,
    changed: Notify,
}

impl Memory {
    pub(crate) fn new(name: QueueName, settings: QueueSettings, shared: Arc<Semaphore>) -> Self {
        let (state, changed) = Default::default();
        Self { name, settings: Box::new(settings), shared, state, changed }
    }

    fn warn(&self, state: &mut State) {
        if !std::mem::replace(&mut state.has_warned, true) {
            tracing::warn!(queue = %self.name, "a queue in memory is full, and drops messages");
        }
    }

    /// Says whether the queue has taken the message. The oldest ones make room for it.
    pub(crate) fn push(&self, message: NewMessage) -> bool {
        let (mut state, size) = (lock(&self.state), message.size());
        let QueueSettings { max_messages, max_bytes, overflow, message_ttl_ms, .. } =
            *self.settings;
        let is_over = |state: &State, messages, bytes| {
            messages > 0 && state.ready.len() as u64 >= messages
                || bytes > 0 && state.bytes + size > bytes
        };
        while is_over(state.expire(), max_messages, max_bytes) {
            if overflow == Overflow::Reject || state.pop().is_none() {
                self.warn(&mut state);
                return false;
            }
        }
        let permits = u32::try_from(size + ITEM_SIZE).unwrap_or(u32::MAX);
        let memory = loop {
            let memory = Arc::clone(&self.shared).try_acquire_many_owned(permits).ok();
            if let Some(memory) = memory.filter(|_| !is_over(&state, MESSAGES_MAX, BYTES_MAX)) {
                break memory;
            }
            self.warn(&mut state);
            if state.pop().is_none() {
                return false;
            }
        };
        let ttl_ms =
            message.ttl_ms.into_iter().chain((message_ttl_ms > 0).then_some(message_ttl_ms)).min();
        let expires = ttl_ms.map(|ttl| Instant::now() + Duration::from_millis(ttl));
        state.arrivals += 1;
        let place = (Reverse(message.priority.priority()), state.arrivals);
        state.insert(Item { message, deliveries: 0, place, expires, _memory: memory });
        self.changed.notify_waiters();
        true
    }

    pub(crate) fn push_all(&self, messages: Vec<NewMessage>) -> Vec<bool> {
        messages.into_iter().map(|message| self.push(message)).collect()
    }

    /// Leases messages to another node. They stay here, in case that node fails.
    pub(crate) fn lend(&self, max: usize, next_id: impl Fn() -> u64) -> Vec<Lent> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        while all.len() < max
            && bytes < LENT_BYTES
            && let Some(item) = self.pop()
        {
            let (message, receipt) = (item.message.clone(), next_id().to_string());
            bytes += message.size();
            all.push(Lent { message, deliveries: item.deliveries, receipt: receipt.clone() });
            lock(&self.state).lent.insert(receipt, (item, Instant::now() + LEASE));
        }
        if !all.is_empty() {
            // Those who wait must look at the leases from now on.
            self.changed.notify_waiters();
        }
        all
    }

    pub(crate) fn settle(&self, settlement: Settlement, receipts: &[String]) {
        let mut state = lock(&self.state);
        for receipt in receipts {
            let Some((item, _)) = state.lent.remove(receipt) else { continue };
            match settlement {
                Settlement::As(Verb::Ack | Verb::Reject) => {}
                Settlement::As(Verb::Nack | Verb::NackAfter(_)) => state.insert(item),
                Settlement::As(Verb::Extend(lease)) => {
                    drop(state.lent.insert(receipt.clone(), (item, Instant::now() + lease)))
                }
                Settlement::Unsent => {
                    state.insert(Item { deliveries: item.deliveries - 1, ..item })
                }
            }
        }
        self.changed.notify_waiters();
    }

    pub(crate) fn pop(&self) -> Option<Item> {
        let item = lock(&self.state).expire().pop()?;
        Some(Item { deliveries: item.deliveries.saturating_add(1), ..item })
    }

    /// Puts a delivered message back in its old place.
    pub(crate) fn requeue(&self, item: Item) {
        lock(&self.state).insert(item);
        self.changed.notify_waiters();
    }

    pub(crate) fn len(&self) -> u64 {
        lock(&self.state).expire().ready.len() as u64
    }

    pub(crate) fn is_deleted(&self) -> bool {
        lock(&self.state).is_deleted
    }

    /// Waits for a message. False once the queue is deleted.
    pub(crate) async fn filled(&self) -> bool {
        loop {
            let changed = self.changed.notified();
            if self.is_deleted() {
                return false;
            } else if self.len() > 0 {
                return true;
            }
            let has_leases = !lock(&self.state).lent.is_empty();
            let _ = timeout(if has_leases { LEASE_CHECK } else { Duration::MAX }, changed).await;
        }
    }

    /// Says how many messages there were.
    pub(crate) fn purge(&self) -> u64 {
        let mut state = lock(&self.state);
        state.expire().bytes = 0;
        std::mem::take(&mut state.ready).len() as u64
    }

    pub(crate) fn delete(&self) -> u64 {
        lock(&self.state).is_deleted = true;
        self.changed.notify_waiters();
        self.purge()
    }
}
