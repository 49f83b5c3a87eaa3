//! A queue in memory, for messages that matter only while their consumer is connected. It works on a full disk.

use crate::arguments::Asked;
use crate::envelope::has_zero_ttl;
use plimsoll_broker_core::api::{NewMessage, Overflow, PAYLOAD_CEILING, QueueSettings, Verb};
use plimsoll_broker_core::service::{Dropped, Purpose, Service};
use plimsoll_broker_core::share::{self, Pool, Taken, Tenant};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};

/// After a crash, unacknowledged messages are ready again within this time.
pub(crate) const LEASE: Duration = Duration::from_secs(20);
/// How often leases are looked at.
const LEASE_CHECK: Duration = Duration::from_secs(1);
/// Another node gets no more messages at once when it has so many bytes.
const LENT_BYTES: u64 = 256 << 10;
/// A consumer that does not take its turn holds up the others for so long.
const TURN_MAX: Duration = Duration::from_millis(100);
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
    /// With a time to live of 0 it is only for a consumer, and only once.
    has_zero_ttl: bool,
    _memory: Taken,
}

/// What becomes of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Settlement {
    As(Verb),
    /// They do not count as attempts, as when no client has got them.
    Unsent,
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
    /// When a consumer last ended its turn with credit left.
    expected: Option<Instant>,
    bytes: u64,
    arrivals: u64,
    is_deleted: bool,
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

    /// Messages expire when they are first in line. Says how many have.
    fn expire(&mut self) -> u64 {
        if !self.lent.is_empty() && self.leases_checked.is_none_or(|at| at.elapsed() >= LEASE_CHECK)
        {
            let now = *self.leases_checked.insert(Instant::now());
            let ended = Vec::from_iter(self.lent.extract_if(.., |_, (_, end)| *end <= now));
            ended.into_iter().for_each(|(_, (item, _))| self.insert(item));
        }
        let has_expired = |item: &Item| {
            item.has_zero_ttl && item.deliveries > 0
                || item.expires.is_some_and(|at| at <= Instant::now())
        };
        let before = self.ready.len();
        while self.ready.values().next().is_some_and(has_expired) {
            self.pop();
        }
        (before - self.ready.len()) as u64
    }
}

/// A consumer's turn. The next one gets messages when this is dropped.
pub(crate) struct Turn {
    /// Its share of those that are ready.
    pub(crate) max: usize,
    _first: Option<OwnedMutexGuard<()>>,
}

#[derive(Debug)]
pub(crate) struct Memory {
    service: Arc<Service>,
    settings: Box<QueueSettings>,
    has_zero_ttl: bool,
    /// The bytes of all queues in memory.
    shared: Arc<Pool>,
    /// For messages that may exceed those.
    reserve: Arc<Pool>,
    tenant: Tenant,
    state: Mutex<State>,
    changed: Notify,
    /// Consumers wait for it in order.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Memory {
    pub(crate) fn new(
        service: Arc<Service>,
        asked: Asked<'_>,
        [shared, reserve]: [Arc<Pool>; 2],
        tenant: Tenant,
    ) -> Self {
        let (state, changed, turn) = Default::default();
        Self {
            service,
            settings: Box::new(asked.config()),
            has_zero_ttl: asked.has_zero_ttl(),
            shared,
            reserve,
            tenant,
            state,
            changed,
            turn,
        }
    }

    /// Without what has expired, or is above its length and has no consumer to take it.
    fn current(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        self.service.note_dropped(Dropped::Expired, state.expire());
        while self.settings.overflow == Overflow::DropOldest
            && self.is_too_long(state.ready.len(), state.bytes)
            && !self.is_about_to_deliver(&state)
        {
            state.pop();
            self.service.note_dropped(Dropped::Overflow, 1);
        }
        state
    }

    fn is_too_long(&self, messages: usize, bytes: u64) -> bool {
        let limits = &self.settings;
        limits.max_ready.is_some_and(|max| messages as u64 > max)
            || (1..bytes).contains(&limits.max_ready_bytes)
    }

    fn is_about_to_deliver(&self, state: &State) -> bool {
        Arc::strong_count(&self.turn) > 1
            || state.expected.is_some_and(|at| at.elapsed() < TURN_MAX)
    }

    pub(crate) fn end_turn(&self, turn: Turn, has_credit: bool) {
        if self.is_too_long(usize::MAX, u64::MAX) {
            self.state.lock().expected = has_credit.then(Instant::now);
        }
        drop(turn);
    }

    /// How many deliveries other nodes have.
    pub(crate) fn lent(&self) -> u64 {
        self.current().lent.len() as u64
    }

    /// False if the queue refuses the message, as its arguments ask. None if there is no room for it yet.
    pub(crate) fn push(&self, mut message: NewMessage, may_exceed: bool) -> Option<bool> {
        let (mut state, size) = (self.current(), message.size());
        let (overflow, message_ttl_ms) = (self.settings.overflow, self.settings.message_ttl_ms);
        if self.is_too_long(0, size) {
            return Some(false);
        } else if overflow == Overflow::Reject
            && self.is_too_long(state.ready.len() + 1, state.bytes + size)
        {
            return (state.ready.is_empty() || !self.is_about_to_deliver(&state)).then_some(false);
        }
        // One queue that is not read leaves room for the others.
        let used = state.bytes + state.ready.len() as u64 * ITEM_SIZE;
        if !may_exceed
            && used > 0
            && share::room(used, self.shared.room(&self.tenant)) < size + ITEM_SIZE
        {
            return None;
        }
        let mut size = size;
        if message.payload.len() > PAYLOAD_CEILING {
            let (large, len) = (self.service.large_memory(), message.payload.len() as u64);
            let mut purposes =
                [Purpose::Queued].into_iter().chain(may_exceed.then_some(Purpose::Urgent));
            let memory = purposes.find_map(|of| large.try_take(of, self.tenant.as_deref(), len))?;
            (message.payload, size) = (memory.attach_to(message.payload), size - len);
        }
        let mut pools = [&self.shared].into_iter().chain(may_exceed.then_some(&self.reserve));
        let memory = pools.find_map(|pool| pool.try_take(&self.tenant, size + ITEM_SIZE))?;
        let ttl_ms =
            message.ttl_ms.into_iter().chain((message_ttl_ms > 0).then_some(message_ttl_ms)).min();
        let expires = ttl_ms.map(|ttl| Instant::now() + Duration::from_millis(ttl));
        state.arrivals += 1;
        let place = (Reverse(message.priority.priority()), state.arrivals);
        let has_zero_ttl = self.has_zero_ttl || has_zero_ttl(&message);
        state.insert(Item {
            message,
            deliveries: 0,
            place,
            expires,
            has_zero_ttl,
            _memory: memory,
        });
        self.changed.notify_waiters();
        if overflow == Overflow::DropOldest {
            drop(state);
            drop(self.current());
        }
        Some(true)
    }

    /// No message passes one that has to wait.
    pub(crate) fn push_all(
        &self,
        messages: Vec<NewMessage>,
        may_exceed: bool,
    ) -> Vec<Option<bool>> {
        let mut last = Some(true);
        messages
            .into_iter()
            .map(|message| {
                last = last.and_then(|_| self.push(message, may_exceed));
                last
            })
            .collect()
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
            self.state.lock().lent.insert(receipt, (item, Instant::now() + LEASE));
        }
        if !all.is_empty() {
            // Those who wait must look at the leases from now on.
            self.changed.notify_waiters();
        }
        all
    }

    pub(crate) fn settle(&self, settlement: Settlement, receipts: &[String]) {
        let mut state = self.state.lock();
        for receipt in receipts {
            let Some((item, _)) = state.lent.remove(receipt) else { continue };
            match settlement {
                Settlement::As(Verb::Ack) => {}
                Settlement::As(Verb::Reject) => self.service.note_dropped(Dropped::Rejected, 1),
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
        let item = self.current().pop()?;
        Some(Item { deliveries: item.deliveries.saturating_add(1), ..item })
    }

    /// For `basic.get`. The consumers that wait come first.
    pub(crate) fn get(&self) -> Option<Item> {
        while self.len() >= Arc::strong_count(&self.turn) as u64 {
            match self.pop()? {
                item if item.has_zero_ttl => self.service.note_dropped(Dropped::Expired, 1),
                item => return Some(item),
            }
        }
        None
    }

    /// Puts a delivered message back in its old place.
    pub(crate) fn requeue(&self, item: Item) {
        self.state.lock().insert(item);
        self.changed.notify_waiters();
    }

    pub(crate) fn len(&self) -> u64 {
        self.current().ready.len() as u64
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.state.lock().is_deleted
    }

    /// Waits for messages, behind the consumers that wait already. None once the queue is deleted.
    pub(crate) async fn turn(&self) -> Option<Turn> {
        // What has overflowed before it came is not for this consumer.
        drop(self.current());
        let is_overdue = async {
            while self.filled().await {
                let first = || self.current().ready.keys().next().copied();
                let before = first();
                sleep(TURN_MAX).await;
                if before.is_some() && first() == before {
                    break;
                }
            }
        };
        let first = tokio::select! {
            biased;
            first = Arc::clone(&self.turn).lock_owned() => Some(first),
            () = is_overdue => None,
        };
        self.filled().await.then(|| {
            let waiting = (Arc::strong_count(&self.turn) - 1).max(1);
            Turn { max: self.current().ready.len().div_ceil(waiting), _first: first }
        })
    }

    /// Waits for a message. False once the queue is deleted.
    async fn filled(&self) -> bool {
        loop {
            let changed = self.changed.notified();
            if self.is_deleted() {
                return false;
            } else if self.len() > 0 {
                return true;
            }
            let has_leases = !self.state.lock().lent.is_empty();
            let _ = timeout(if has_leases { LEASE_CHECK } else { Duration::MAX }, changed).await;
        }
    }

    /// Says how many messages there were.
    pub(crate) fn purge(&self, why: Dropped) -> u64 {
        let mut state = self.current();
        state.bytes = 0;
        self.service.note_dropped(why, state.ready.len() as u64);
        std::mem::take(&mut state.ready).len() as u64
    }

    /// Counts as deleted from now on, unless a message is ready.
    pub(crate) fn close_if_empty(&self) -> bool {
        let mut state = self.current();
        state.is_deleted |= state.ready.is_empty();
        state.is_deleted
    }

    pub(crate) fn delete(&self) -> u64 {
        self.state.lock().is_deleted = true;
        self.changed.notify_waiters();
        self.purge(Dropped::QueueDeleted)
    }
}
