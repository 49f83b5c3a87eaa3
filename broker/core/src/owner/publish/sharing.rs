//! Publishes through the shard's log. A message gets its offset in its band at once, and `reclaim::mover` takes it there later.

use super::job::{Chunk, Job, Part};
use super::stored::Append;
use super::write_path::{Facts, Overlaps, WINDOW, WritePath, choose_path};
use super::{Publishes, Sink};
use crate::api::{Band, QueueId, Turn};
use crate::bounds;
use crate::event::{self, Place};
use crate::logs::{Log, Ticket};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Shard, ShardLog, append, not_written};
use crate::young::Slot;
use plimsoll::error::AppendError;
use plimsoll::permit::Permit;
use plimsoll::{NewRecord, Offset};
use std::collections::BTreeSet;

/// Room for what an entry has beside its record.
const ENTRY_HEAD: usize = 48;

#[derive(Debug, Default)]
pub(super) struct Sharing {
    overlaps: Overlaps,
    /// Chunks of all queues that are waiting for the disk.
    pub(super) in_flight: usize,
    /// Queues whose publishes wait until the shard's log takes appends.
    waiting: BTreeSet<QueueId>,
}

impl Publishes {
    /// Which way the picked messages of a job take.
    pub(super) fn write_path(
        &self,
        shard: &Shard<impl Sink>,
        deliveries: &Deliveries,
        job: &Job,
        picks: &[(usize, u64)],
        bands: &[(Band, Log, Permit)],
    ) -> WritePath {
        let Some(publishing) = self.queues.get(&job.queue) else { return WritePath::Own };
        let mut sizes = picks.iter().map(|(index, _)| {
            let message = &job.messages[*index];
            message.size() + 8 * message.headers.len() as u64
        });
        let now = shard.time.elapsed();
        let is_bulk =
            || now < publishing.bulk_until || sizes.clone().sum::<u64>() >= bounds::bulk_bytes();
        let gains = match shard.shared.shard_log {
            ShardLog::Always => true,
            ShardLog::Never => false,
            ShardLog::Auto => {
                let shares = self.sharing.overlaps.are_frequent(now)
                    || shares_with_leases(shard, deliveries, job.queue, bands);
                shares && !is_bulk()
            }
        };
        if !gains && !shard.unmoved.is_used() {
            return WritePath::Own;
        }
        let mut facts = Facts {
            // Nothing of the log is freed while it has events of a later version.
            wants_shard: gains
                && job.written.is_empty()
                && sizes.all(|size| size <= bounds::shared_message_bytes())
                && !shard.state.has_newer(),
            shard_in_doubt: shard.unmoved.is_used() && !shard.journal.log().is_healthy(),
            in_flight: publishing.in_flight() > 0,
            shard_is_busy: shard.journal.is_busy(),
            ..Facts::default()
        };
        for (band, own, _) in bands {
            let has_unmoved = shard.unmoved.has_unmoved((job.queue, *band));
            facts.wants_shard &= shard.unmoved.keeps_up_with((job.queue, *band));
            facts.has_unmoved |= has_unmoved;
            // In this order: a commit that fails in between takes the tail back.
            facts.own_in_doubt |=
                !has_unmoved && (own.tail() != own.durable() || !own.is_healthy());
        }
        choose_path(facts)
    }

    /// Lets a publish wait for what its way needs, or refuses it.
    pub(super) fn wait_for_path(
        &mut self,
        shard: &mut Shard<impl Sink>,
        job: Job,
        path: WritePath,
        bands: &[(Band, Log, Permit)],
    ) {
        match path {
            WritePath::Refuse => {
                return job.refuse(&not_written(&"it has failed and is not healed yet"));
            }
            WritePath::WaitForShard => drop(self.sharing.waiting.insert(job.queue)),
            WritePath::WaitForMove => {
                bands.iter().for_each(|(band, ..)| shard.unmoved.want((job.queue, *band)))
            }
            WritePath::WaitForPublishes | WritePath::Own | WritePath::Shard => {}
        }
        self.wait_first(job);
    }

    /// Lets publishes go on that waited for the shard's log.
    pub(crate) fn advance_sharing(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
    ) {
        if !shard.journal.is_busy() {
            for queue in std::mem::take(&mut self.sharing.waiting) {
                self.advance_waiting(shard, deliveries, queue);
            }
        }
    }

    /// Takes a chunk that is about to wait for the disk as evidence for the way of later ones.
    pub(super) fn note_departure(&mut self, shard: &Shard<impl Sink>, chunk: &Chunk) {
        let Some(publishing) = self.queues.get_mut(&chunk.queue()) else { return };
        let now = shard.time.elapsed();
        self.sharing.overlaps.count(self.sharing.in_flight > publishing.in_flight(), now);
        self.sharing.in_flight += 1;
        if chunk.job.written.is_empty() {
            shard.shared.large.note_small(chunk.at.boot_ms);
        }
        // Such a queue is likely to get more of them.
        if !chunk.is_shared && chunk.amount().bytes > bounds::shared_message_bytes() {
            publishing.bulk_until = now + WINDOW;
        }
    }
}

/// Whether a queue's messages are to share a sync with their leases. That begins when a receiver waits for the next one. It ends only with
/// a backlog, because the way back to the queue's own log makes a publish wait for a move.
fn shares_with_leases(
    shard: &Shard<impl Sink>,
    deliveries: &Deliveries,
    queue: QueueId,
    bands: &[(Band, Log, Permit)],
) -> bool {
    let goes_on = || {
        bands.iter().any(|(band, ..)| shard.unmoved.has_unmoved((queue, *band)))
            && shard
                .state
                .queue(queue)
                .is_some_and(|state| state.counts().ready < bounds::backlog_messages())
    };
    bands.iter().all(|(band, ..)| band.turn() == Turn::Arrival)
        && (goes_on() || deliveries.is_awaited(shard, queue))
        && deliveries.leases_staged(shard, queue)
}

/// Gives the next part of a chunk its offsets, and stages it behind `before`, the appends of the parts so far.
pub(super) fn stage_shared(
    shard: &mut Shard<impl Sink>,
    chunk: &Chunk,
    part: &mut Part,
    own: &Log,
    permit: &Permit,
    before: &[Append],
) -> Result<Ticket, AppendError> {
    shard.begin_sharing();
    let end = shard.lane(chunk.queue(), part.band).and_then(|lane| lane.unmoved.lock().end());
    part.first = end.unwrap_or_else(|| own.durable());
    if before.iter().any(|append| matches!(append, Append::Waits(..))) {
        return Err(AppendError::Busy);
    }
    if planted!("move_unconfirmed") {
        let _ = append(own, &part.records(&chunk.job.messages));
    }
    let count: usize = chunk.parts.iter().map(|part| part.picks.len()).sum();
    let at = shard.journal.next().plus(count as u64);
    shard.journal.log().try_append_at(at, permit, &records(&entries(chunk, part)))
}

/// Notes that the entries of a part are the next that are staged in the shard's log.
pub(super) fn staged_shared(shard: &mut Shard<impl Sink>, chunk: &Chunk, part: &Part) {
    let (messages, at) = (&chunk.job.messages, shard.journal.next());
    shard.journal.staged_beside(part.picks.len() as u64, part.amount(messages).bytes);
    let lane = shard.queues.get(&chunk.queue()).and_then(|of| of.lanes.get(&part.band));
    let Some(lane) = lane else { return };
    let slots = part.picks.iter().zip(at.0..);
    let slots =
        slots.map(|(pick, at)| Slot::new(Offset(at), chunk.at.wall_ms, pick.record(messages)));
    lane.unmoved.lock().stage(part.first, slots);
    shard.unmoved.add((chunk.queue(), part.band), &lane.unmoved);
}

/// The entries of a part, as the shard's log holds them.
pub(super) fn entries(chunk: &Chunk, part: &Part) -> Vec<Vec<u8>> {
    let entries = part.picks.iter().zip(part.first.0..).map(|(pick, offset)| {
        let place = Place { band: part.band, offset: Offset(offset) };
        let record = pick.record(&chunk.job.messages);
        let mut entry =
            Vec::with_capacity(ENTRY_HEAD + record.headers.len() + record.payload.len());
        event::put_publish(&mut entry, chunk.queue(), place, chunk.at.wall_ms, record);
        entry
    });
    entries.collect()
}

pub(super) fn records(entries: &[Vec<u8>]) -> Vec<NewRecord<'_>> {
    entries.iter().map(|entry| NewRecord::new(entry)).collect()
}
