//! Keeps the [`Shares`] of a queue while it is at least half full. Nothing of them is stored: they are read from the queue's logs.

use super::job::{Job, Part};
use super::shares::{Facts, Sender, Shares};
use super::{Done, Publishes, Sink};
use crate::api::{Band, QueueId, Turn};
use crate::bounds;
use crate::event::Place;
use crate::message::Properties;
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{LaneLog, Shard};
use crate::state::Queue;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::ops::Range;

/// Deeper queues have no shares, because each message takes memory for them.
const DEPTH_MAX: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Tenants {
    shares: Shares,
    /// What was in the logs before, and is not read yet. The last one is being read, and there is always a read while there is one.
    unread: Vec<(Band, Range<Offset>)>,
}

/// The tenants and fairness keys of the first messages of what was unread.
#[derive(Debug, Default)]
pub(crate) struct Looked {
    found: Vec<(Offset, Box<str>, Box<str>)>,
    /// Where it goes on; none if the rest cannot be read, and so is nobody's.
    next: Option<Offset>,
}

fn is_live(state: &Queue, place: Place) -> bool {
    !state.is_finished(place) && !state.last_attempt(place).2
}

impl Publishes {
    /// How many of the picked messages of a job are within their sender's share: of `max_delayed` if the first has a delay, and else of
    /// `max_queue_depth`.
    pub(super) fn within_share(
        &mut self,
        shard: &mut Shard<impl Sink>,
        job: &Job,
        picks: &[(usize, u64)],
    ) -> Option<u64> {
        let mut messages = picks.iter().map(|(index, _)| &job.messages[*index]);
        let first = messages.next()?;
        let (queue, sender, turn) = (job.queue, Sender::of(first)?, first.band().turn());
        let (state, runtime) = (shard.state.queue(queue)?, shard.queues.get(&queue)?);
        let publishing = self.queues.get_mut(&queue)?;
        let (settings, counts) = (&runtime.meta.settings, state.counts());
        let (max, there) = match turn {
            Turn::Due => (settings.max_delayed, counts.delayed + publishing.delaying().messages),
            _ => (settings.max_queue_depth, counts.depth() + publishing.staged(runtime).messages),
        };
        let then = there + picks.len() as u64;
        let has_shares = settings.tenant_fairness && (1..=DEPTH_MAX).contains(&max);
        if !has_shares || then <= max / 2 {
            return None;
        }
        if publishing.tenants.is_none() {
            let bands = state.bands().filter(|(band, _)| band.turn() != Turn::Arrival);
            let unread = bands.map(|(band, of)| (band, state.floor(band)..of.end()));
            let unread = unread.filter(|(_, range)| !range.is_empty()).collect();
            publishing.tenants = Some(Box::new(Tenants { unread, ..Tenants::default() }));
            self.read_tenants(shard, queue);
        }
        let (state, runtime) = (shard.state.queue(queue)?, shard.queues.get(&queue)?);
        let publishing = self.queues.get_mut(&queue)?;
        // What is on its way to the disk is not counted by key, so it all counts against this one.
        let staged = [publishing.staged_by(sender.tenant), publishing.staged(runtime).messages];
        let shares = &mut publishing.tenants.as_mut().filter(|of| of.unread.is_empty())?.shares;
        let (stored, is_full) = (counts.stored(), then > max);
        if is_full || shares.is_bloated(stored) {
            let gone = runtime.totals.published.wrapping_sub(stored);
            shares.recount(shard.time.elapsed(), gone, |place| is_live(state, place));
        }
        let facts = Facts { max, weights: &runtime.meta.settings.fairness_weights, stored };
        let unused = is_full.then(|| shares.unused(sender, facts))?;
        let same =
            messages.take_while(|next| next.tenant == first.tenant && next.band().turn() == turn);
        let same_key = same.clone().take_while(|next| next.fairness_key == first.fairness_key);
        let own = [same.count(), same_key.count()].map(|others| 1 + others as u64);
        (0..2).map(|at| unused[at].saturating_sub(staged[at]).min(own[at])).max()
    }

    /// It is not known yet whose messages fill this queue.
    pub(super) fn is_reading_tenants(&self, queue: QueueId) -> bool {
        let tenants = self.queues.get(&queue).and_then(|publishing| publishing.tenants.as_ref());
        tenants.is_some_and(|of| !of.unread.is_empty())
    }

    fn read_tenants(&self, shard: &mut Shard<impl Sink>, queue: QueueId) -> Option<()> {
        let runtime = shard.queues.get(&queue)?;
        let (band, range) = self.queues.get(&queue)?.tenants.as_ref()?.unread.last()?.clone();
        let log = runtime.lanes.get(&band).and_then(|lane| lane.open().cloned());
        let log = log.filter(|_| shard.stopping.is_none());
        let work = shard.block(move || log.and_then(|log| look(&log, range).ok()));
        shard.spawn(async move { Done::Tenants(queue, work.await.flatten().unwrap_or_default()) });
        Some(())
    }

    pub(super) fn tenants_read(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        looked: Looked,
    ) {
        let tenants =
            self.queues.get_mut(&queue).and_then(|publishing| publishing.tenants.as_mut());
        if let (Some(tenants), Some(state)) = (tenants, shard.state.queue(queue))
            && let Some((band, range)) = tenants.unread.pop()
        {
            for (offset, tenant, key) in looked.found {
                let place = Place { band, offset };
                if is_live(state, place) {
                    tenants.shares.add(Sender { tenant: &tenant, key: &key }, place);
                }
            }
            let rest = looked.next.map(|next| next.max(state.floor(band))..range.end);
            tenants.unread.extend(rest.filter(|rest| !rest.is_empty()).map(|rest| (band, rest)));
        }
        if self.read_tenants(shard, queue).is_none() {
            self.advance_waiting(shard, deliveries, queue);
        }
    }

    /// Lists messages that were just stored.
    pub(super) fn note_tenants(&mut self, job: &Job, part: &Part) {
        let tenants = self.queues.get_mut(&job.queue).and_then(|of| of.tenants.as_mut());
        let Some(tenants) = tenants else { return };
        for (place, _, message) in part.placed(&job.messages) {
            if let Some(sender) = Sender::of(message) {
                tenants.shares.add(sender, place);
            }
        }
    }

    /// Dead messages live again, and are not listed.
    pub(crate) fn list_tenants_again(&mut self, queue: QueueId) {
        if let Some(publishing) = self.queues.get_mut(&queue) {
            publishing.tenants.take_if(|of| of.unread.is_empty());
        }
    }

    /// Frees the shares of a queue that is far from full.
    pub(crate) fn forget_tenants(&mut self, shard: &Shard<impl Sink>, queue: QueueId) {
        let publishing = self.queues.get_mut(&queue).filter(|of| of.tenants.is_some());
        let Some(publishing) = publishing else { return };
        let (Some(runtime), Some(state)) = (shard.queues.get(&queue), shard.state.queue(queue))
        else {
            return;
        };
        let (settings, counts, staged) =
            (&runtime.meta.settings, state.counts(), publishing.staged(runtime).messages);
        let is_far =
            |there: u64, max: u64| there + staged <= max / 4 || !(1..=DEPTH_MAX).contains(&max);
        if is_far(counts.depth(), settings.max_queue_depth)
            && is_far(counts.delayed, settings.max_delayed)
        {
            publishing.tenants.take_if(|of| of.unread.is_empty());
        }
    }
}

/// Reads the tenants of the first messages of a range. Blocks.
fn look(log: &LaneLog, range: Range<Offset>) -> Result<Looked, ReadError> {
    let (mut looked, mut bytes) = (Looked::default(), 0);
    let mut reader = log.read_past_gap(range.start.max(log.head()))?;
    for _ in 0..bounds::keys_seen() {
        let read = reader.next_with(|offset, _, record| {
            bytes += record.headers.len() + record.payload.len();
            let fields = Properties::of(record.headers).ok();
            let sender = fields.and_then(|all| Sender::new(all.tenant(), all.fairness_key()));
            (offset, sender.map(|sender| (offset, sender.tenant.into(), sender.key.into())))
        })?;
        let Some((offset, found)) = read.filter(|(offset, _)| *offset < range.end) else { break };
        looked.found.extend(found);
        looked.next = Some(offset.plus(1));
        if bytes >= bounds::look_bytes() {
            break;
        }
    }
    Ok(looked)
}
