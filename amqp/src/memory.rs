//! A queue in memory, for messages that matter only while their consumer is connected. It works on a full disk.

use crate::lock;
use plimsoll_broker_core::api::{NewMessage, Overflow, QueueSettings};
use plimsoll_broker_core::name::QueueName;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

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

#[derive(Debug, Default)]
struct State {
    ready: BTreeMap<Place, Item>,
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

    /// Waits for a message. False once the queue is deleted.
    pub(crate) async fn filled(&self) -> bool {
        loop {
            let changed = self.changed.notified();
            if lock(&self.state).is_deleted {
                return false;
            } else if self.len() > 0 {
                return true;
            }
            changed.await;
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
