//! Getting space back: from queues' logs, the shard's log, the side log and the dedup log.

mod balance;
mod dedup_log;
mod defer;
mod mover;
mod pages;
mod parts;
mod relocate;
mod saved_keys;
mod snapshot;
mod truncate;

pub(super) use balance::reconcile;

use super::dead::DeadLetters;
use super::deliver::Deliveries;
use super::load::{self, Loader};
use super::publish::{self, Publishes};
use super::shard::{LaneId, Shard};
use crate::api::{Band, Fault, QueueId};
use crate::dedup::CarriedEntry;
use dedup_log::{Carried, DedupLog};
use defer::ToDefer;
use relocate::{Copied, Relocation};
use snapshot::Snapshot;
use std::time::Duration;
use truncate::Truncation;

/// What this part's work gives.
pub(super) enum Done {
    Truncated(QueueId, Band),
    DedupCarried(Box<Carried>),
    /// And whether the log lacks long entries now.
    DedupFreed(bool),
    EventsFreed,
    Redelivery(Box<balance::Redelivery>),
    KeysSaved(Vec<CarriedEntry>),
    Copied(Box<Copied>),
    Pages(Box<pages::Written>),
    Parts(Box<parts::Step>),
    Deferred(QueueId, ToDefer),
    Moved(LaneId, Result<(), Fault>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: load::Sink + publish::Sink + From<Done> {}

impl<D: load::Sink + publish::Sink + From<Done>> Sink for D {}

#[derive(Debug, Default)]
pub(super) struct Reclaimer {
    truncation: Truncation,
    snapshot: Snapshot,
    keys: DedupLog,
    side: Relocation,
    paging: pages::Paging,
    parts: parts::Parts,
    is_moving: bool,
}

impl Reclaimer {
    /// After the shard was loaded again: nothing that was planned counts.
    pub(super) fn reset(&mut self) {
        let Self { truncation, snapshot, keys, side, paging, parts, is_moving } = self;
        truncation.reset();
        snapshot.reset();
        keys.reset();
        (*side, *paging, *parts, *is_moving) = Default::default();
    }

    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.truncation.remove_queue(queue);
        self.parts.remove_queue(queue);
    }

    pub(super) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        done: Done,
    ) {
        match done {
            Done::Truncated(queue, band) => self.truncated(shard, queue, band),
            Done::DedupCarried(carried) => self.dedup_carried(shard, *carried),
            Done::DedupFreed(lacks_long) => self.dedup_freed(lacks_long),
            Done::Redelivery(read) => balance::redeliver(shard, deliveries, *read),
            Done::EventsFreed => self.events_freed(shard),
            Done::KeysSaved(entries) => self.keys_saved(shard, &entries),
            Done::Pages(written) => self.pages_written(shard, *written),
            Done::Parts(step) => self.parts_done(shard, *step),
            Done::Copied(copied) => self.copied_to_side_log(shard, *copied),
            Done::Deferred(queue, waiting) => {
                self.deferred(shard, publishes, deliveries, queue, waiting)
            }
            Done::Moved(id, result) => self.moved(shard, publishes, deliveries, id, result),
        }
    }

    pub(super) fn tick(
        &mut self,
        shard: &mut Shard<impl Sink>,
        loader: &mut Loader,
        dead_letters: &DeadLetters,
        publishes: &Publishes,
        mut dirty: Vec<QueueId>,
        now: Duration,
    ) {
        self.update_claim(shard);
        dirty.extend(self.truncation.sweep(shard, now));
        dirty.sort_unstable();
        dirty.dedup();
        self.paging.note_changed(shard, &dirty);
        self.free(shard, loader, dead_letters, dirty);
        self.free_emptied(shard, loader, now);
        self.snapshot(shard);
        self.expire_dedup(shard, now);
        self.save_keys(shard, publishes);
        self.relocate(shard, now);
        self.free_parts(shard, now);
        self.store_pages(shard, now);
    }

    /// The next tick may have something to free.
    pub(super) fn is_under_way(&self) -> bool {
        self.snapshot.is_under_way() || self.truncation.is_sweeping()
    }
}
