//! What became of messages that were appended: counted, marked and answered, or released.

use super::job::{Chunk, Job, Part};
use super::overflow::go_on_when_durable;
use super::{Done, Publishes, Sink};
use crate::api::{Fault, Published, Turn};
use crate::dedup::DedupEntry;
use crate::event::Place;
use crate::logs::{Log, Ticket};
use crate::message::Life;
use crate::owner::deliver::{Deliveries, Staged};
use crate::owner::shard::{After, Amount, Loaded, Shard, append_fault, confirmed_bytes};
use plimsoll::error::{AppendError, CommitError, Outcome};
use plimsoll::permit::Permit;
use plimsoll::{Appended, Offset};

/// What a message counts in [`Publishes::stored_bytes`] beside its size, because small ones take time to read too.
const MESSAGE_BYTES: u64 = 256;

/// An append of a chunk.
pub(super) enum Append {
    Staged(Ticket),
    /// The log is busy: it waits there for its turn.
    Waits(Log, Permit),
}

/// Why a part of a chunk is not known to be stored.
#[derive(Debug)]
pub(crate) enum NotStored {
    /// Nothing of it was written.
    Append(AppendError),
    /// With the first messages, which are durable all the same.
    Commit(CommitError, Appended),
}

/// What became of each part of a chunk.
pub(crate) type Results = Vec<Result<Appended, NotStored>>;

/// What became of a chunk.
#[derive(Debug)]
pub(crate) enum PublishDone {
    /// The appends that had to wait are staged, or not.
    Staged(u64, Vec<Result<Ticket, AppendError>>, Chunk),
    /// All are over.
    Settled(u64, Results, Chunk),
}

impl Publishes {
    /// Lets receivers lease a chunk's messages at once, if a lease can become durable only together with them, or after them. Says
    /// whether the shard must be loaded again if the chunk fails.
    pub(super) fn offer(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        chunk: &Chunk,
        appends: &[Append],
    ) -> bool {
        let (queue, messages) = (chunk.queue(), &chunk.job.messages);
        let ([part], [Append::Staged(ticket)]) = (&chunk.parts[..], appends) else { return false };
        if part.band.turn() != Turn::Arrival
            || !chunk.job.written.is_empty()
            || !deliveries.is_drained(shard, queue)
            || !deliveries.leases_staged(shard, queue)
        {
            return false;
        }
        // In a cluster the lease follows the message in one Raft log.
        if let Ticket::Local(ticket) = ticket
            && !planted!("lease_beside_message")
        {
            let message = ticket.dependency();
            if !message.is_journaled() {
                return false;
            }
            shard.journal.depend_on(message);
        }
        let mut total = part.total - part.amount(messages).bytes;
        let staged = part.picks.iter().zip(ticket.expected_offset().0..).map(|(pick, offset)| {
            let message = &messages[pick.index];
            let place = Place { band: part.band, offset: Offset(offset) };
            total += message.size();
            let loaded = Loaded::published(place, pick.seq, message, chunk.at, chunk.at.wall_ms);
            Staged { loaded, total }
        });
        deliveries.offer_staged(queue, staged);
        self.grown.insert(queue);
        matches!(ticket, Ticket::Local(_))
    }

    /// Waits for the appends of a chunk, one for each of its parts.
    pub(super) fn append(
        &mut self,
        shard: &mut Shard<impl Sink>,
        chunk: Chunk,
        appends: Vec<Append>,
    ) {
        let queue = chunk.queue();
        if chunk.job.written.is_empty() {
            shard.shared.large.note_small(chunk.at.boot_ms);
        }
        let Some(publishing) = self.queues.get_mut(&queue) else { return };
        let number = publishing.flights.begin(chunk.parts.iter().map(|part| part.band));
        let waits = appends.iter().any(|append| matches!(append, Append::Waits(..)));
        if waits {
            set_busy(shard, &chunk, true);
        }
        shard.spawn(async move {
            let mut staged = Vec::with_capacity(appends.len());
            for (part, append) in chunk.parts.iter().zip(appends) {
                staged.push(match append {
                    Append::Staged(ticket) => Ok(ticket),
                    Append::Waits(log, permit) => {
                        log.append_async(permit, &part.records(&chunk.job.messages)).await
                    }
                });
            }
            if waits {
                // Others may go on behind them.
                return Done::Append(Box::new(PublishDone::Staged(number, staged, chunk)));
            }
            settle(number, staged, chunk).await
        });
    }

    /// Takes note of what became of a chunk.
    pub(super) fn publish_done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        done: PublishDone,
    ) {
        match done {
            PublishDone::Staged(number, staged, chunk) => {
                let queue = chunk.queue();
                set_busy(shard, &chunk, false);
                shard.spawn(settle(number, staged, chunk));
                self.advance_waiting(shard, deliveries, queue);
            }
            PublishDone::Settled(number, results, chunk) => {
                let queue = chunk.queue();
                let Some(publishing) = self.queues.get_mut(&queue) else {
                    return self.settled(shard, deliveries, results, chunk);
                };
                publishing.flights.end(number, (results, chunk));
                while let Some((results, chunk)) =
                    self.queues.get_mut(&queue).and_then(|of| of.flights.take())
                {
                    self.settled(shard, deliveries, results, chunk);
                }
            }
        }
    }

    /// Releases what is not stored, and counts the rest.
    pub(super) fn settled(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        results: Results,
        mut chunk: Chunk,
    ) {
        let parts = std::mem::replace(&mut chunk.parts, Vec::with_capacity(results.len()));
        for (mut part, result) in parts.into_iter().zip(results) {
            let stored = match &result {
                Err(NotStored::Commit(error, _)) if chunk.is_offered => {
                    shard.after_journal(After::Lost(error.to_string()));
                    None
                }
                // The log goes on behind them, so they will be delivered. Their keys and their delays must count.
                Err(NotStored::Commit(_, stored)) => part.split_first(*stored, &chunk.job.messages),
                _ => None,
            };
            let fault = match result {
                Ok(done) => {
                    part.first = done.first;
                    chunk.parts.push(part);
                    continue;
                }
                // It waited too long for its turn, or behind an append that failed: its messages are looked at again.
                Err(NotStored::Append(
                    AppendError::Permit(_) | AppendError::WrongOffset { .. },
                )) => None,
                Err(NotStored::Append(error)) => Some(append_fault(error)),
                Err(NotStored::Commit(error, _)) => Some(match error.outcome {
                    Outcome::NotWritten => Fault::Unavailable(error.to_string().into()),
                    Outcome::Unknown => Fault::Unknown(error.reason.to_string().into()),
                }),
            };
            self.release(shard, &chunk.job, &part);
            if let Some(stored) = stored {
                if let Some(lane) = shard.lane(chunk.job.queue, part.band) {
                    lane.total = if lane.flying == 0 { stored.total } else { lane.total };
                    lane.flying += 1;
                }
                chunk.parts.push(stored);
            }
            if let Some(fault) = fault {
                if let Fault::Unavailable(why) | Fault::Unknown(why) = &fault {
                    shard.log_failed(chunk.job.queue, part.band, why.to_string());
                }
                chunk.job.fail(&part.picks, fault);
            }
        }
        if chunk.parts.is_empty() {
            self.go_on(shard, deliveries, chunk.job);
        } else {
            self.landed(shard, deliveries, chunk);
        }
    }

    /// Takes the claims of an append back: it leaves no trace (Q2).
    fn release(&mut self, shard: &mut Shard<impl Sink>, job: &Job, part: &Part) {
        let queue = job.queue;
        for pick in &part.picks {
            if let Some(key) = job.key(pick.index, shard.dedup.digests()) {
                shard.dedup.release(queue, key);
            }
        }
        let confirmed = shard.state.queue(queue).map(|state| confirmed_bytes(state, part.band));
        self.no_longer_staged(shard, job, part);
        if let Some(lane) = shard.lane(queue, part.band).filter(|lane| lane.flying == 0) {
            lane.total = confirmed.unwrap_or(lane.total);
        }
        self.wake_keys(job, part);
        self.release_unique(shard, job, part);
    }

    fn no_longer_staged(&mut self, shard: &mut Shard<impl Sink>, job: &Job, part: &Part) {
        let (Some(runtime), Some(publishing)) =
            (shard.queues.get_mut(&job.queue), self.queues.get_mut(&job.queue))
        else {
            return;
        };
        publishing.unstage(part, &job.messages);
        if let Some(lane) = runtime.lanes.get_mut(&part.band) {
            lane.flying = lane.flying.saturating_sub(1);
        }
    }

    /// Counts a durable chunk, and gives its job back to go on.
    pub(super) fn stored(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        chunk: Chunk,
    ) -> Job {
        let Chunk { mut job, parts, at, .. } = chunk;
        let queue = job.queue;
        let now = shard.time.stamp();
        let (wall, boot) = (now.wall_ms, now.boot_ms);
        let next = shard.next_seq(queue);
        for part in &parts {
            let place = |nth: usize| Place { band: part.band, offset: part.first.plus(nth as u64) };
            for (nth, pick) in part.picks.iter().enumerate() {
                let message = &job.messages[pick.index];
                let (seq, size) = (pick.seq, message.size());
                self.stored_bytes += size + MESSAGE_BYTES;
                if let Some(key) = job.key(pick.index, shard.dedup.digests()) {
                    let bytes = u32::try_from(size).unwrap_or(u32::MAX);
                    let entry =
                        DedupEntry { content: pick.content_hash, seq, bytes, place: place(nth) };
                    shard.dedup.stored(queue, key, entry, boot);
                    if shard.shared.registry.may_have_format_3() {
                        shard.dedup.store_for_older_nodes(queue, key, entry, boot);
                    }
                }
                job.answers[pick.index] =
                    Some(Ok(Published { seq, bytes: size, duplicate: false }));
            }
            let count = part.picks.len() as u64;
            forget_leased(shard, &job, part);
            let mut is_topic = false;
            if let Some(mut state) = shard.state.queue_mut(queue) {
                is_topic = state.settings().topic.is_some();
                state.confirmed(part.band, part.first.plus(count), part.total, next);
                let delayed = part.picks.iter().enumerate();
                for (nth, pick) in delayed.filter(|_| part.band.turn() == Turn::Due) {
                    let message = &job.messages[pick.index];
                    let left_ms = Life { since: at, ttl_ms: message.delay_ms }.left_ms(&now);
                    let bytes = u32::try_from(message.size()).unwrap_or(u32::MAX);
                    state.wait(place(nth), now.boot_ms.saturating_add(left_ms), bytes);
                }
            }
            shard.count(queue, |totals| totals.published += count);
            let sizes = part.picks.iter().map(|pick| (pick.seq, job.messages[pick.index].size()));
            shard.announce_published(queue, wall, sizes);
            self.no_longer_staged(shard, &job, part);
            self.note_tenants(&job, part);
            deliveries.read_ahead_published(
                shard,
                queue,
                part.band,
                part.placed(&job.messages),
                at,
                at.wall_ms,
            );
            deliveries.schedule_published(shard, queue, part.placed(&job.messages), at, at.wall_ms);
            if is_topic {
                self.fan_out(shard, deliveries, (&job, part), at);
            }
            self.wake_keys(&job, part);
            job.has_joined |= self.stored_unique(shard, deliveries, (&job, part), at);
        }
        deliveries.forget_stored(shard, queue);
        shard.touch(queue);
        job
    }

    /// Answers a publish if nothing is left of it.
    pub(super) fn go_on(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        mut job: Job,
    ) {
        if std::mem::take(&mut job.has_joined) {
            go_on_when_durable(shard, job)
        } else if job.is_answered() && !job.owes {
            job.finish()
        } else {
            self.publish(shard, deliveries, job)
        }
    }

    /// Publishes that wait for the keys of an append look again.
    fn wake_keys(&mut self, job: &Job, part: &Part) {
        if !self.key_waiters.has_waiting() {
            return;
        }
        for pick in &part.picks {
            let Some(key) = job.messages[pick.index].key.clone() else { continue };
            self.woken.extend(self.key_waiters.take(job.queue, key));
        }
    }
}

/// The messages of a durable part that were leased on their way to the disk are not staged any more.
fn forget_leased(shard: &mut Shard<impl Sink>, job: &Job, part: &Part) {
    let runtime = shard.queues.get_mut(&job.queue);
    let Some(runtime) = runtime.filter(|runtime| !runtime.leased_staged.is_nothing()) else {
        return;
    };
    let Some(band) = shard.state.queue(job.queue).and_then(|state| state.band(part.band)) else {
        return;
    };
    let leased = part.placed(&job.messages).take_while(|(place, ..)| place.offset < band.end());
    for (.., message) in leased {
        let one = Amount { messages: 1, bytes: message.size() };
        runtime.leased_staged = runtime.leased_staged.less(one);
    }
}

/// While a chunk waits to be staged, nothing may pass it in its logs.
fn set_busy(shard: &mut Shard<impl Sink>, chunk: &Chunk, busy: bool) {
    for part in &chunk.parts {
        if let Some(lane) = shard.lane(chunk.queue(), part.band) {
            lane.busy = busy;
        }
    }
}

/// Waits for the disk.
async fn settle(number: u64, staged: Vec<Result<Ticket, AppendError>>, chunk: Chunk) -> Done {
    let mut results = Vec::with_capacity(staged.len());
    staged.iter().flatten().for_each(Ticket::count_as_writer);
    for staged in staged {
        results.push(match staged {
            Ok(ticket) if planted!("answer_before_sync") => {
                let first = std::mem::ManuallyDrop::new(ticket).expected_offset();
                Ok(Appended { first, count: 1 })
            }
            Ok(mut ticket) => (&mut ticket).await.map_err(|error| {
                let (first, count) = (ticket.expected_offset(), ticket.durable_before_failure());
                NotStored::Commit(error, Appended { first, count })
            }),
            Err(error) => Err(NotStored::Append(error)),
        });
    }
    Done::Append(Box::new(PublishDone::Settled(number, results, chunk)))
}
