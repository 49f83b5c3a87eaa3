//! A shard's part in the [account of memory](crate::share::MemoryAccount).

use super::{Shard, Sink};
use crate::api::{Fault, QueueId, Seq};
use crate::bounds;
use crate::event::Place;
use crate::share::{Balance, Charge, MemoryAccount, StateBytes, Step, Use, short_of_memory};
use crate::state::memory::ENTRY;
use std::sync::Arc;

/// However short memory is, a read takes this much, or one message.
pub(crate) const AHEAD_MIN: usize = 8 << 10;
/// What a read counts as while it runs: the largest record.
const READ: u64 = 1 << 20;

#[derive(Debug)]
pub(crate) struct Charges {
    /// The sums over its queues.
    entries: Charge,
    queues: Charge,
    /// What belongs to no queue.
    own: Charge,
    /// The most that entries have taken since the last snapshot. A start would replay that moment.
    peak: u64,
}

impl Charges {
    pub(super) fn new(account: &Arc<MemoryAccount>) -> Self {
        let [entries, queues, own] =
            [Use::Entries, Use::Queues, Use::Queues].map(|purpose| account.charge(purpose, 0));
        Self { entries, queues, own, peak: 0 }
    }

    pub(crate) const fn account(&self) -> &Arc<MemoryAccount> {
        self.own.account()
    }

    pub(crate) const fn bytes(&self) -> StateBytes {
        StateBytes { entries: self.entries.bytes(), queues: self.queues.bytes() + self.own.bytes() }
    }

    pub(super) fn replace(&mut self, old: StateBytes, new: StateBytes) {
        self.entries.set(self.entries.bytes() - old.entries + new.entries);
        self.queues.set(self.queues.bytes() - old.queues + new.queues);
        self.peak = self.peak.max(self.entries.bytes());
    }

    /// A start would need much more memory than the shard has now, and other shards may take that memory.
    pub(crate) fn wants_snapshot(&self) -> bool {
        let now = self.entries.bytes();
        self.peak - now > (now / 4).max(self.account().limit() / 64)
    }

    pub(crate) const fn note_snapshot(&mut self) {
        self.peak = self.entries.bytes();
    }

    /// The most bytes of error texts in a snapshot, for dead messages and again for the others. `least` is its size without details.
    pub(crate) fn texts_max(&self, least: u64) -> u64 {
        let account = self.account();
        let parts = account.charged(Use::Entries) / self.entries.bytes().max(1);
        let most = account.limit() / 32 / parts.clamp(1, 8);
        (account.balance_for_new_pages().free().saturating_sub(least) / 4).clamp(most / 8, most)
    }
}

impl<D: Sink> Shard<D> {
    /// Brings a queue's charge up to date.
    pub(crate) fn charge(&mut self, queue: QueueId) {
        if let Some((state, runtime)) = self.state.queue(queue).zip(self.queues.get_mut(&queue)) {
            let mut new = state.memory();
            new.queues += self.state.schedule_memory(queue) + runtime.settings_memory;
            self.memory.replace(std::mem::replace(&mut runtime.memory, new), new);
        }
    }

    /// The same for what belongs to no queue.
    pub(crate) fn charge_own(&mut self) {
        self.memory.own.set(self.state.own_memory());
        self.state.trim_errors(self.errors_max());
        self.dedup.charge();
    }

    /// How many error texts it keeps, whatever their length.
    pub(crate) fn errors_max(&self) -> usize {
        (self.memory.account().part(128) / crate::event::ERROR_MAX).min(crate::state::ERRORS_MAX)
    }

    /// How much of `wanted` a queue may add to one kind of its state.
    fn room(&self, queue: QueueId, kind: fn(StateBytes) -> u64, free: u64, wanted: u64) -> u64 {
        let all = kind(self.memory.account().own_state());
        if Balance::room_of_queue(free, all, Some(all)) >= wanted {
            return wanted;
        }
        let Some(runtime) = self.queues.get(&queue) else { return 0 };
        let own = kind(runtime.memory);
        // Adding up a tenant's queues takes long.
        let others = (crate::share::room(all, free) < wanted)
            .then(|| self.shared.registry.tenant_memory(&runtime.meta.name, kind));
        Balance::room_of_queue(free, own, others.flatten().map(|others| own + others)).min(wanted)
    }

    /// How many of `wanted` messages of a queue may get an entry.
    pub(crate) fn room_for_entries(&self, queue: QueueId, wanted: usize) -> usize {
        if planted!("entries_ignore_memory") {
            return wanted;
        }
        let (free, bytes) =
            (self.memory.account().balance().free_for_entries(), ENTRY * wanted as u64);
        usize::try_from(self.room(queue, |state| state.entries, free, bytes) / ENTRY).unwrap_or(0)
    }

    /// How many of `wanted` bytes new work may add to a queue.
    pub(crate) fn room_for_state(&self, queue: QueueId, wanted: u64, is_follow_up: bool) -> u64 {
        let free = self.memory.account().balance().free_for_queues(is_follow_up);
        self.room(queue, |state| state.queues, free, wanted)
    }

    /// Refuses a schedule, or a larger one, for which its queue has no room.
    pub(crate) fn admit_schedule(&self, queue: QueueId, bytes: u64) -> Result<(), Fault> {
        let why = "the queue has used up its share of the memory, and takes no more schedules";
        let fits = self.room_for_state(queue, bytes, false) == bytes;
        if fits { Ok(()) } else { Err(short_of_memory(why.to_owned()).into()) }
    }

    /// Leaves out the expired messages that would be kept as dead, and for which there is no room. They stay in their log, undelivered.
    pub(crate) fn fit_expired(&self, queue: QueueId, over: &mut Vec<(Seq, Place, u32)>) {
        let keeps = self.state.queue(queue).filter(|state| state.settings().dead_letter_expired);
        if let Some(state) = keeps {
            let mut room = 0..self.room_for_entries(queue, over.len());
            over.retain(|(_, place, _)| state.was_taken(*place) || room.next().is_some());
        }
    }

    /// As [`Self::block`], for a read whose messages stay in memory. It waits for that memory.
    pub(crate) fn read<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Option<T>> + Send + use<T, F, D> {
        let (reads, work) = (Arc::clone(&self.shared.reads), self.block(work));
        let account = Arc::clone(self.memory.account());
        async move {
            // A pool may always have a 128th of the limit.
            let _memory = reads.take(&None, READ.min(account.limit() / 128)).await;
            account.turn(Step::Read).await;
            work.await
        }
    }

    /// How many bytes are read ahead for one queue. The active queues share a part of the limit.
    pub(crate) fn ahead_bytes(&self) -> usize {
        let account = self.memory.account();
        let all = (account.limit() / 64).min(account.balance().free() / 16);
        let each = usize::try_from(all).unwrap_or(usize::MAX) / self.watched.len().max(1);
        each.max(AHEAD_MIN).min(bounds::ahead_bytes())
    }
}
