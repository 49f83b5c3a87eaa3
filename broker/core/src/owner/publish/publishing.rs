//! A queue's publishes under way: those that wait for a log, those on their way to the disk, and those that wait for room.

use super::job::{Chunk, Flights, Job, Part};
use super::stored::Results;
use super::tenants::Tenants;
use super::unique::Unique;
use crate::api::NewMessage;
use crate::owner::shard::{Amount, Runtime};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Publishing {
    /// Those that wait for a log, in order.
    pub(super) waiting: VecDeque<Job>,
    /// Messages staged and not confirmed.
    staged: Amount,
    /// Those of them that have a delay.
    delaying: Amount,
    /// How many of them each tenant has.
    staged_by: BTreeMap<Arc<str>, u64>,
    /// What is on its way to the disk.
    pub(super) flights: Flights<(Results, Chunk)>,
    /// Durable publishes that are counted when there is room for them, in order.
    pub(super) landed: VecDeque<Chunk>,
    /// Stored publishes that are answered when the queue is within its limits again: what gave way to them came back.
    pub(super) owed: Vec<Job>,
    /// The first of `landed` has no room, whatever is dropped: until there is, others are refused and do not wait behind it.
    pub(super) stuck: bool,
    /// So much above the limits is not dropped, because acks are about to make room for it.
    pub(super) excess: Amount,
    /// So much above the limits on ready messages stays while the queue is paused: all that no publish has added. After a restore, the
    /// messages that consumers held are ready too.
    pub(super) spared: Amount,
    /// The limit that refused a publish, until there is room again.
    pub(super) full: Option<&'static str>,
    /// Whose messages fill the queue, while it is at least half full.
    pub(super) tenants: Option<Box<Tenants>>,
    pub(super) unique: Option<Box<Unique>>,
    /// What running jobs have added at level hard.
    pub(super) growth: Option<Box<crate::share::QueueGrowth>>,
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

    /// Messages that are staged, and that the queue's state does not count yet.
    pub(super) const fn staged(&self, runtime: &Runtime) -> Amount {
        self.staged.less(runtime.leased_staged)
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

    /// Durable publishes wait for room.
    pub(super) fn has_landed(&self) -> bool {
        !self.landed.is_empty()
    }

    /// Stored publishes wait until the queue is within its limits again.
    pub(super) fn owes(&self) -> bool {
        !self.owed.is_empty()
    }

    /// Keeps only the publishes that wait.
    pub(super) fn reset(&mut self) {
        let old = std::mem::take(self);
        (self.waiting, self.owed, self.spared) = (old.waiting, old.owed, old.spared);
    }
}
