//! Idempotency: which keys were published lately, and with what content. One index for each shard; pure.
//!
//! A key is claimed when its message is about to be appended, and is remembered only when the message is stored: a publish that
//! is refused gives its claim back and leaves no trace (Q2). An entry lives as long as the window says, in boot time, so that
//! a step of the wall clock changes nothing. There is a limit on memory: when it is reached the oldest entries of the
//! busiest tenants and queues leave before their time, which is counted.
//!
//! An entry's truth is the message's own record. When that is freed while the entry lives, the entry is *carried*: written to the
//! shard's dedup log first.
//!
//! A queue with `webhook.remember_ms` has a longer window. Its entries are *long*, and are kept apart from the others.

mod carry;
mod digest;
mod held;
mod long;
pub(crate) mod saved;
mod shares;
mod store;
#[cfg(test)]
mod tests;

pub use carry::{BadEntries, CarriedEntries, CarriedEntry, RECORD_MAX, VERSION, decode, encode};
pub(crate) use carry::{ENTRY_LEN, records};
pub use digest::Digests;
pub(crate) use digest::{Key, Publisher};
pub use store::ENTRY_BYTES;

use crate::api::{Band, ByQueue, QueueId, QueueSettings, Seq, StoredMessage};
use crate::boot;
use crate::event::{Place, Stamp};
use crate::share::{Charge, MemoryAccount, Tenancy, Use};
use long::{Long, Window};
use plimsoll::Offset;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use store::{Entry, KeyState, Store};

/// A hash of a message's tenant, as short as the room that an entry has left.
pub(crate) type Tag = Option<NonZeroU16>;
type Tagged = (DedupEntry, Tag);

/// In the dedup log, the tag is above so many bits of the offset. No version looks at the offset of a carried entry.
const OFFSET_BITS: u32 = 48;

/// What is known of a message that was published with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedupEntry {
    /// The hash of its content, see [`Digests::content`].
    pub content: u64,
    /// Its number.
    pub seq: Seq,
    /// Its size by the one rule.
    pub bytes: u32,
    /// Where its record is.
    pub place: Place,
}

impl DedupEntry {
    /// Of a message that is stored there.
    #[must_use]
    pub fn of(digests: Digests, message: &StoredMessage, place: Place) -> Self {
        Self {
            content: digests.content(&message.content),
            seq: message.seq,
            bytes: u32::try_from(message.content.size()).unwrap_or(u32::MAX),
            place,
        }
    }
}

/// What a publish with a key meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// Nothing: it may be claimed.
    New,
    /// Another publish with the same key, whose outcome is not known yet: wait for it, and look again.
    InProgress,
    /// It is stored, with this content.
    Stored {
        /// Its number.
        seq: Seq,
        /// Its size.
        bytes: u64,
    },
    /// The key was used for other content, in this message.
    OtherContent(Seq),
}

/// The entries of one shard.
#[derive(Debug)]
pub struct DedupIndex {
    digests: Digests,
    store: Store,
    long: Long,
    held: held::Held,
    window_ms: u64,
    max_bytes: usize,
    dropped: u64,
    /// When the newest key of each queue expires.
    newest: ByQueue<u64>,
    /// Messages could not be read for their keys. Another copy may have them.
    pub(crate) lacks_some: bool,
    pub(crate) tenancy: Arc<Tenancy>,
    /// When the newest key expires that has left for its tenant's share. A load skips older ones.
    floors: BTreeMap<(QueueId, Tag), u64>,
    /// For the ordinary entries and the long ones, each with the bytes that the account allows.
    memory: Option<[Charge; 2]>,
    allowed: [usize; 2],
}

impl DedupIndex {
    /// No entries yet. `key` is the broker's secret, the same after every start. Entries live for `window_ms`. They and claims
    /// take at most `max_bytes` of memory, each counted with [`ENTRY_BYTES`]; a claim is never refused nor dropped, as claims
    /// are no more than the publishes under way.
    #[must_use]
    pub fn new(key: [u8; 16], max_bytes: usize, window_ms: u64) -> Self {
        let digests = Digests::new(key);
        Self {
            digests,
            store: Store::default(),
            long: Long::default(),
            held: held::Held::default(),
            window_ms,
            max_bytes,
            dropped: 0,
            newest: ByQueue::default(),
            lacks_some: false,
            tenancy: Arc::default(),
            floors: BTreeMap::new(),
            memory: None,
            allowed: [usize::MAX; 2],
        }
    }

    pub(crate) fn charge_to(&mut self, account: &Arc<MemoryAccount>) {
        self.memory = Some(
            [Use::IdempotencyKeys, Use::WebhookKeys].map(|purpose| account.charge(purpose, 0)),
        );
    }

    /// Brings the charges up to date. What is over the account's bound leaves with the next entry.
    pub(crate) fn charge(&mut self) {
        if let Some([short, long]) = &mut self.memory {
            self.allowed = [
                short.set_within(self.store.cost(), 8),
                long.set_within(self.long.store.cost(), 16),
            ];
        }
    }

    fn bytes_max(&self) -> usize {
        self.max_bytes.min(self.allowed[0])
    }

    /// Takes a queue's settings. If its window changes, its entries keep their ages.
    pub(crate) fn configure(&mut self, queue: QueueId, settings: &QueueSettings) {
        let window = Window::of(settings).filter(|of| of.ms > self.window_ms);
        let (old_ms, new_ms) =
            (self.window_ms(queue), window.as_ref().map_or(self.window_ms, |of| of.ms));
        let mut entries = Vec::new();
        if old_ms != new_ms {
            entries.extend(self.store(queue).iter().filter(|of| of.queue == queue));
            entries.iter().for_each(|of| self.store_mut(queue).remove(of.id));
            self.newest.remove(&queue);
        }
        self.long.windows.remove(&queue);
        self.long.windows.extend(window.map(|of| (queue, of)));
        // In any other order, each would search its band's list.
        entries.sort_unstable_by_key(|of| match of.state {
            KeyState::Stored { mark, .. } => mark.place.offset,
            KeyState::Claimed => Offset::ZERO,
        });
        for entry in entries {
            match entry.state {
                KeyState::Stored { mark, carried, expires } => {
                    let expires = expires.saturating_add(new_ms).saturating_sub(old_ms);
                    self.put(entry.id, queue, (mark, entry.tenant), carried, expires);
                }
                KeyState::Claimed => self.store_mut(queue).insert(entry),
            }
        }
    }

    pub(crate) fn window_ms(&self, queue: QueueId) -> u64 {
        self.long.windows.get(&queue).map_or(self.window_ms, |of| of.ms)
    }

    /// The longest window, if any queue has a long one.
    pub(crate) fn long_window_ms(&self) -> Option<u64> {
        self.long.windows.values().map(|of| of.ms).max()
    }

    pub(crate) fn is_long(&self, queue: QueueId) -> bool {
        self.long.windows.contains_key(&queue)
    }

    fn store(&self, queue: QueueId) -> &Store {
        if self.is_long(queue) { &self.long.store } else { &self.store }
    }

    fn store_mut(&mut self, queue: QueueId) -> &mut Store {
        if self.is_long(queue) { &mut self.long.store } else { &mut self.store }
    }

    /// Changes how much memory they may take; what is over it leaves with the next entry.
    pub(crate) const fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    /// The hashes that this index is kept in; for hashing contents elsewhere than where the index is.
    #[must_use]
    pub(crate) const fn digests(&self) -> Digests {
        self.digests
    }

    pub(crate) fn id(&self, queue: QueueId, key: Key<'_>) -> u128 {
        key.hash.unwrap_or_else(|| self.digests.key(queue, key.text)) ^ key.publisher.0
    }

    /// Versions before 0.5.0 leave the tenant out of an entry's id, so only its tag says whose it is.
    fn find(&self, queue: QueueId, key: Key<'_>) -> Option<KeyState> {
        let (store, id, tag) = (self.store(queue), self.id(queue, key), key.publisher.tag());
        if let Some(mark) = self.held.message(queue, id) {
            return Some(KeyState::Stored { mark, carried: false, expires: u64::MAX });
        }
        let is_own = |entry: &Entry| entry.state == KeyState::Claimed || entry.tenant == tag;
        let earlier = || store.get(id ^ key.publisher.0).filter(|entry| entry.tenant == tag);
        store
            .get(id)
            .filter(is_own)
            .or_else(|| tag.and_then(|_| earlier()))
            .map(|entry| entry.state)
    }

    /// What a publish with this key and content meets. `now` is boot time in milliseconds, here as everywhere.
    #[must_use]
    pub fn look<'a>(
        &self,
        queue: QueueId,
        key: impl Into<Key<'a>>,
        content: u64,
        now: u64,
    ) -> Look {
        match self.find(queue, key.into()) {
            Some(KeyState::Claimed) => Look::InProgress,
            // Not swept yet, but over all the same: the window is what was promised, not the sweep.
            Some(KeyState::Stored { expires, .. }) if expires <= now => Look::New,
            Some(KeyState::Stored { mark, .. }) if mark.content == content => {
                Look::Stored { seq: mark.seq, bytes: mark.bytes.into() }
            }
            Some(KeyState::Stored { mark, .. }) => Look::OtherContent(mark.seq),
            None => Look::New,
        }
    }

    /// The same for an entry with any hash of that content.
    pub(crate) fn look_for(
        &self,
        queue: QueueId,
        key: Key<'_>,
        (message, content): (&crate::api::NewMessage, u64),
        now: u64,
    ) -> Look {
        let first = self.look(queue, key, content, now);
        let Look::OtherContent(_) = first else { return first };
        let hashes = self.digests.all_contents(message).into_iter().flatten();
        let mut looks = hashes.map(|hash| self.look(queue, key, hash, now));
        looks.find(|look| *look != first).unwrap_or(first)
    }

    /// Claims a key that [`DedupIndex::look`] found new. It is to be given back with [`DedupIndex::release`], or to become an entry with
    /// [`DedupIndex::stored`].
    pub fn claim<'a>(&mut self, queue: QueueId, key: impl Into<Key<'a>>) {
        let id = self.id(queue, key.into());
        self.store_mut(queue).insert(Entry { id, queue, tenant: None, state: KeyState::Claimed });
    }

    /// Gives a claim back: the publish was refused, and the key is as new. Changes nothing for a key that is not claimed.
    pub fn release<'a>(&mut self, queue: QueueId, key: impl Into<Key<'a>>) {
        let id = self.id(queue, key.into());
        if self.store(queue).get(id).is_some_and(|entry| entry.state == KeyState::Claimed) {
            self.store_mut(queue).remove(id);
        }
    }

    /// The message is durable: its key is remembered from now on.
    pub fn stored<'a>(
        &mut self,
        queue: QueueId,
        key: impl Into<Key<'a>>,
        mark: DedupEntry,
        now: u64,
    ) {
        let (key, expires) = (key.into(), now.saturating_add(self.window_ms(queue)));
        let id = self.id(queue, key);
        self.held.note(queue, id, mark, false);
        self.put(id, queue, (mark, key.publisher.tag()), false, expires);
    }

    /// Also stores a tenant's key where a leader before 0.5.0 would look for it, unless that place is taken.
    pub(crate) fn store_for_older_nodes(
        &mut self,
        queue: QueueId,
        key: Key<'_>,
        mark: DedupEntry,
        now: u64,
    ) {
        let (id, expires) =
            (self.digests.key(queue, key.text), now.saturating_add(self.window_ms(queue)));
        if self.store(queue).get(id).is_none() {
            self.put(id, queue, (mark, key.publisher.tag()), false, expires);
        }
    }

    /// Forgets the entries whose time is over.
    pub fn expire(&mut self, now: u64) {
        self.store.expire(now);
        self.long.store.expire(now);
        self.floors.clear();
        self.newest.retain(|_, expires| *expires > now);
    }

    /// Whether a key of this queue is within its window. That includes keys that left the index for lack of room or for a new
    /// claim, because a start finds them again in their records.
    pub(crate) fn has_recent_keys(&self, queue: QueueId, now: u64) -> bool {
        self.newest.get(&queue).is_some_and(|expires| *expires > now)
    }

    /// When the next entry's time is over, if there is one: [`DedupIndex::expire`] need not be called before.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn next_expiry(&self) -> Option<u64> {
        self.store.next_expiry().into_iter().chain(self.long.store.next_expiry()).min()
    }

    /// Forgets what belongs to a queue that is deleted, claims too. Looks at all entries.
    pub(crate) fn remove_queue(&mut self, queue: QueueId) {
        self.store_mut(queue).remove_queue(queue);
        self.long.windows.remove(&queue);
        self.newest.remove(&queue);
        self.hold(queue, std::iter::empty());
    }

    /// The live entries whose messages' records lie before `before`, in the order of these, and are not in the dedup log yet:
    /// to be written there, see [`encode`], before the log is freed up to there.
    #[must_use]
    pub(crate) fn carry(
        &self,
        queue: QueueId,
        band: Band,
        before: Offset,
        now: u64,
    ) -> Vec<CarriedEntry> {
        self.uncarried(queue, band, before, now).collect()
    }

    /// The same one by one.
    pub(crate) fn uncarried(
        &self,
        queue: QueueId,
        band: Band,
        before: Offset,
        now: u64,
    ) -> impl Iterator<Item = CarriedEntry> {
        let window_ms = self.window_ms(queue);
        let entries = self.store(queue).uncarried(queue, band, before);
        let entries = entries.filter_map(move |entry| live(entry, window_ms, now));
        entries.chain(self.held.uncarried(queue, band, before))
    }

    /// All long and held entries. They outlast the files of the dedup log, so they are written again before those are freed.
    pub(crate) fn carry_long(&self, now: u64) -> Vec<CarriedEntry> {
        let long = self.long.store.iter().filter_map(|of| live(of, self.window_ms(of.queue), now));
        long.chain(self.held.entries()).collect()
    }

    pub(crate) fn long_len(&self) -> usize {
        self.long.store.marks() + self.held.entries().count()
    }

    /// These are durable in the dedup log, and need not be carried again.
    pub(crate) fn carried(&mut self, marks: &[CarriedEntry]) {
        for CarriedEntry { id, queue, mark, .. } in marks {
            self.store_mut(*queue).set_carried(*id, mark.seq);
            self.held.note(*queue, *id, *mark, true);
        }
    }

    /// At load: an entry from the dedup log, see [`decode`]; `at` is its record's stamp. Not for queues that are deleted.
    pub fn restore_carried(&mut self, at: &Stamp, carried: &CarriedEntry, now: &Stamp) {
        let passed = boot::elapsed_ms(at, now, self.window_ms(carried.queue));
        let age = carried.age_ms.saturating_add(passed);
        let mut mark = carried.mark;
        let tenant =
            u16::try_from(mark.place.offset.0 >> OFFSET_BITS).ok().and_then(NonZeroU16::new);
        mark.place.offset.0 &= (1 << OFFSET_BITS) - 1;
        self.restore(carried.id, carried.queue, (mark, tenant), true, age, now);
    }

    /// At load: an entry from the message's own record, with that record's wall-clock time, which is all there is: see
    /// [`boot::elapsed_ms`].
    pub(crate) fn restore_message<'a>(
        &mut self,
        queue: QueueId,
        key: impl Into<Key<'a>>,
        mark: DedupEntry,
        published_ms: u64,
        now: &Stamp,
    ) {
        let (key, at) =
            (key.into(), Stamp { boot: boot::UNKNOWN, boot_ms: 0, wall_ms: published_ms });
        let age = boot::elapsed_ms(&at, now, self.window_ms(queue));
        self.restore(self.id(queue, key), queue, (mark, key.publisher.tag()), false, age, now);
    }

    fn restore(
        &mut self,
        id: u128,
        queue: QueueId,
        (mark, tenant): Tagged,
        carried: bool,
        age: u64,
        now: &Stamp,
    ) {
        self.held.note(queue, id, mark, carried);
        let left = self.window_ms(queue).saturating_sub(age);
        let expires = now.boot_ms.saturating_add(left);
        if left == 0 || self.floors.get(&(queue, tenant)) > Some(&expires) {
            return;
        }
        if let Some(KeyState::Stored { mark: old, carried: was, .. }) =
            self.store(queue).get(id).map(|entry| entry.state)
        {
            // A key whose time was over may have been used again: the later message is the one that counts. Of one message
            // that is found twice, what was carried knows its age better, as it has a boot time.
            if old.seq > mark.seq || (old.seq == mark.seq && (was || !carried)) {
                return;
            }
        }
        self.charge();
        self.put(id, queue, (mark, tenant), carried, expires);
    }

    fn put(
        &mut self,
        id: u128,
        queue: QueueId,
        (mark, tenant): Tagged,
        carried: bool,
        expires: u64,
    ) {
        self.store_mut(queue).insert(Entry {
            id,
            queue,
            tenant,
            state: KeyState::Stored { mark, carried, expires },
        });
        let newest = self.newest.entry(queue).or_default();
        *newest = expires.max(*newest);
        if self.is_long(queue) {
            self.dropped += self.long.trim(long::KEPT.min(self.allowed[1] / ENTRY_BYTES));
        }
        if self.store.cost() > self.bytes_max() && (self.newest.len() > 1 || self.tenancy.is_used())
        {
            self.make_room();
        }
        while self.store.cost() > self.bytes_max() && self.store.remove_oldest() {
            self.dropped += 1;
        }
    }

    /// How many entries left before their time for want of room.
    #[must_use]
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// How many entries there are, without claims.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.store.marks() + self.long.store.marks()
    }

    /// There is no entry.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of memory that it takes now, what is reserved included. Long entries do not count, as they have their own bound.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.store.bytes()
    }
}

/// An entry as the dedup log has it, unless its time is over.
fn live(entry: Entry, window_ms: u64, now: u64) -> Option<CarriedEntry> {
    match entry.state {
        KeyState::Stored { mut mark, expires, .. } if expires > now => {
            mark.place.offset.0 |=
                u64::from(entry.tenant.map_or(0, NonZeroU16::get)) << OFFSET_BITS;
            let age_ms = window_ms.saturating_sub(expires - now);
            Some(CarriedEntry { id: entry.id, queue: entry.queue, mark, age_ms })
        }
        _ => None,
    }
}
