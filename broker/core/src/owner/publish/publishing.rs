//! A queue's publishes under way: those that wait for a log, those on their way to the disk, and those that wait for room.

use super::job::{Chunk, Flights, Job, Part};
use super::stored::Results;
use super::tenants::Tenants;
use super::unique::Unique;
use crate::api::{Band, NewMessage};
use crate::owner::shard::Amount;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Publishing {
    /// Those that wait for a log, in order.
    waiting: VecDeque<Job>,
    /// Messages staged and not confirmed.
    staged: Amount,
    /// Those of them that have a delay.
    delaying: Amount,
    /// How many of them each tenant has.
    staged_by: BTreeMap<Arc<str>, u64>,
    /// What is on its way to the disk.
    flights: Flights<(Results, Chunk)>,
    /// Durable publishes that are counted when there is room for them, in order.
    landed: VecDeque<Chunk>,
    /// Stored publishes that are answered when the queue is within its limits again: what gave way to them came back.
    owed: Vec<Job>,
    /// The first of `landed` has no room, whatever is dropped: until there is, others are refused and do not wait behind it.
    pub(super) stuck: bool,
    /// So much above the limits is not dropped, because acks are about to make room for it.
    pub(super) excess: Amount,
    /// Until then it counts as a queue with large publishes, which gain nothing by the shard's log.
    pub(super) bulk_until: std::time::Duration,
    /// The limit that refused a publish, until there is room again.
    pub(super) full: Option<&'static str>,
    /// Whose messages fill the queue, while it is at least half full.
    pub(super) tenants: Option<Box<Tenants>>,
    pub(super) unique: Option<Box<Unique>>,
}

/// What is left of it when its queue is deleted.
#[derive(Debug)]
pub(super) struct Rest {
    /// Stored, and to be counted.
    pub(super) landed: VecDeque<Chunk>,
    /// Back from the disk.
    pub(super) back: Vec<(Results, Chunk)>,
    /// Stored, and to be answered.
    pub(super) owed: Vec<Job>,
    /// Not begun.
    pub(super) waiting: VecDeque<Job>,
}

impl Publishing {
    /// Puts a publish behind those that wait; gives it back if none does.
    pub(super) fn line_up(&mut self, job: Job) -> Option<Job> {
        if self.waiting.is_empty() {
            return Some(job);
        }
        self.waiting.push_back(job);
        None
    }

    /// Lets a publish wait before all others.
    pub(super) fn wait(&mut self, job: Job) {
        self.waiting.push_front(job);
    }

    /// Which band's log the first one waits for.
    pub(super) fn waits_for(&self) -> Option<Band> {
        self.waiting.front().map(|job| job.band)
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// How many chunks are waiting for the disk.
    pub(super) fn in_flight(&self) -> usize {
        self.flights.away()
    }

    pub(super) fn next_waiting(&mut self) -> Option<Job> {
        self.waiting.pop_front()
    }

    pub(super) fn take_waiting(&mut self) -> VecDeque<Job> {
        std::mem::take(&mut self.waiting)
    }

    /// Messages staged and not confirmed.
    pub(super) const fn staged(&self) -> Amount {
        self.staged
    }

    /// Those of them that have a delay.
    pub(super) const fn delaying(&self) -> Amount {
        self.delaying
    }

    pub(super) fn staged_by(&self, tenant: &str) -> u64 {
        self.staged_by.get(tenant).copied().unwrap_or(0)
    }

    pub(super) fn stage(&mut self, chunk: &Chunk) {
        for tenant in chunk.parts.iter().flat_map(|part| part.tenants(&chunk.job.messages)) {
            *self.staged_by.entry(Arc::clone(tenant)).or_default() += 1;
        }
        self.staged = self.staged.plus(chunk.amount());
        self.delaying = self.delaying.plus(chunk.delayed());
    }

    /// A part of a chunk was confirmed, or was not stored.
    pub(super) fn unstage(&mut self, part: &Part, messages: &[NewMessage]) {
        for tenant in part.tenants(messages) {
            match self.staged_by.get_mut(tenant) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.staged_by.remove(tenant)),
            }
        }
        self.staged = self.staged.less(part.amount(messages));
        self.delaying = self.delaying.less(part.delayed(messages));
    }

    /// A chunk is on its way into the logs of its bands. Gives its number.
    pub(super) fn depart(&mut self, chunk: &Chunk) -> u64 {
        self.flights.begin(chunk.parts.iter().map(|part| part.band))
    }

    /// The disk has answered for a chunk.
    pub(super) fn arrive(&mut self, number: u64, results: Results, chunk: Chunk) {
        self.flights.end(number, (results, chunk));
    }

    /// The next chunk that is back and has none in front of it in any of its logs.
    pub(super) fn next_arrived(&mut self) -> Option<(Results, Chunk)> {
        self.flights.take()
    }

    /// Durable publishes wait for room.
    pub(super) fn has_landed(&self) -> bool {
        !self.landed.is_empty()
    }

    pub(super) fn land(&mut self, chunk: Chunk) {
        self.landed.push_back(chunk);
    }

    pub(super) fn first_landed(&self) -> Option<&Chunk> {
        self.landed.front()
    }

    pub(super) fn next_landed(&mut self) -> Option<Chunk> {
        self.landed.pop_front()
    }

    pub(super) fn take_landed(&mut self) -> VecDeque<Chunk> {
        std::mem::take(&mut self.landed)
    }

    /// Stored publishes wait until the queue is within its limits again.
    pub(super) fn owes(&self) -> bool {
        !self.owed.is_empty()
    }

    pub(super) fn owe(&mut self, job: Job) {
        self.owed.push(job);
    }

    pub(super) fn take_owed(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.owed)
    }

    /// Keeps only the publishes that wait.
    pub(super) fn reset(&mut self) {
        let old = std::mem::take(self);
        (self.waiting, self.owed) = (old.waiting, old.owed);
    }

    pub(super) fn into_rest(self) -> Rest {
        let Self { landed, flights, owed, waiting, .. } = self;
        Rest { landed, back: flights.into_back().collect(), owed, waiting }
    }
}
