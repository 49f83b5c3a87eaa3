//! Dead letters on their way from one queue to another: what the owner of the first does, and that of the second. No owner waits
//! for another: `broker::transfer` asks both, step by step.

use super::redrive::{depart, look_for_movable};
use super::{DeadLetters, Done, Sink};
use crate::api::{DeadLetter, Fault, NewMessage, QueueId, Seq};
use crate::bounds;
use crate::event::{DeliveryId, Event};
use crate::message;
use crate::owner::command::{Command, Ends, Expected, ReplyTo, Step, Taken};
use crate::owner::deliver::Deliveries;
use crate::owner::load::LoadedShard;
use crate::owner::shard::{
    Completer, LaneLog, ReadDone, Shard, Sources, Wanted, read_places, wanted,
};
use crate::state::{Dead, Queue, Transfer};
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::collections::HashSet;

/// What was on its way when the broker ended is expected again, before any owner frees what it must be looked for in.
pub(crate) fn expect_again<'a>(shards: impl Iterator<Item = &'a mut LoadedShard>) {
    let mut shards: Vec<_> = shards.collect();
    let mut expected = Vec::new();
    for (id, queue) in shards.iter().flat_map(|shard| shard.state().queues()) {
        expected.extend(queue.transfer().map(|transfer| (id, transfer.to, transfer.ends.clone())));
    }
    for (from, to, ends) in expected {
        shards.iter_mut().any(|shard| shard.expect(to, from, &ends));
    }
}

impl DeadLetters {
    /// Takes a step. Messages that arrive are given back as a publish, which the loop takes as it takes any other.
    #[must_use]
    pub(crate) fn transfer(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        step: Step,
    ) -> Option<Command> {
        let Some(runtime) = shard.queues.get_mut(&queue) else {
            step.refuse(&shard.no_queue(queue));
            return None;
        };
        match step {
            Step::Take(answer) => self.take_dead(shard, queue, answer),
            Step::Expect(from, answer) => {
                let ends = runtime.ends();
                if let Ok(ends) = &ends {
                    runtime.expected.insert(from, ends.clone());
                }
                let _ = answer.send(ends);
            }
            Step::Begin(Transfer { to, ends, items }, answer) => {
                if !shard.state.queue(queue).is_some_and(|state| state.can_move(&items)) {
                    let why = "some of the dead letters were redriven or purged meanwhile";
                    let _ = answer.send(Err(Fault::Unavailable(why.into())));
                    return None;
                }
                transferred(shard, Event::Moving { queue, to, ends, items }, answer);
            }
            Step::Find(from, ends, answer) => self.find_moved(shard, queue, from, ends, answer),
            Step::End(items, answer) => transferred(shard, Event::Moved { queue, items }, answer),
            Step::Leave(items, answer) => {
                self.note_unmovable(shard, queue, items);
                let _ = answer.send(Ok(()));
            }
            Step::Current(answer) => {
                let transfer = shard.state.queue(queue).and_then(|state| state.transfer().cloned());
                // After a crash it could be another.
                shard.answer_when_durable(answer, Ok(transfer));
            }
            Step::Movable(which, answer) => look_for_movable(shard, queue, which, answer),
            Step::Depart(to, ends, items, answer) => {
                depart(shard, deliveries, queue, to, ends, &items, answer)
            }
            Step::Open(from, answer) => match runtime.ends() {
                Ok(ends) => self.open_arrival(shard, Expected::new(from, queue, &ends), answer),
                Err(fault) => drop(answer.send(Err(fault))),
            },
            Step::Arrive(number, copies, answer) => {
                return self.arrive(queue, number, copies, answer);
            }
            Step::Arrived(number, answer) => {
                self.end_arrival(shard, number);
                let _ = answer.send(Ok(()));
            }
            Step::Forget(from, answer) => {
                runtime.expected.remove(&from);
                shard.touch(queue);
                let _ = answer.send(Ok(()));
            }
        }
        None
    }

    pub(super) fn movable(
        &self,
        queue: QueueId,
        state: &Queue,
    ) -> impl Iterator<Item = (DeliveryId, Dead)> {
        let stays = self.unmovable.get(&queue);
        state.movable().filter(move |(id, _)| stays.is_none_or(|stays| !stays.contains(&id.seq)))
    }

    fn take_dead(&self, shard: &mut Shard<impl Sink>, queue: QueueId, answer: ReplyTo<Taken>) {
        let (Some(state), Some(runtime), Some(sources)) =
            (shard.state.queue(queue), shard.queues.get(&queue), shard.sources(queue))
        else {
            let _ = answer.send(Err(shard.no_queue(queue)));
            return;
        };
        if let Some(transfer) = state.transfer() {
            let _ = answer.send(Ok(Taken::Open(transfer.clone())));
            return;
        }
        let dead: Vec<_> = self
            .movable(queue, state)
            .take(bounds::transfer_messages())
            .map(|(id, dead)| {
                let letter = DeadLetter {
                    queue,
                    name: runtime.meta.name.clone(),
                    seq: dead.seq,
                    reason: dead.reason,
                    attempts: dead.attempts,
                    error: shard.state.error(&dead).map(Into::into),
                };
                (id, wanted(state, dead.seq, dead.place), letter, state.final_counts(dead.seq))
            })
            .collect();
        let completer = shard.completer();
        let work = shard.block(move || copies(&sources, &completer, dead));
        shard.spawn(async move {
            let read = work.await.unwrap_or_else(|| Err("the messages cannot be read".to_owned()));
            let (taken, lost) = match read {
                Ok((taken, lost)) => (Ok(Taken::Dead(taken)), lost),
                Err(why) => (Err(Fault::Unavailable(why.into())), Vec::new()),
            };
            let _ = answer.send(taken);
            Done::Unmovable(queue, lost)
        });
    }

    /// A queue is about to be deleted: what was on its way is not expected any more.
    pub(crate) fn remove_queue(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        self.unmovable.remove(&queue);
        let to = shard.state.queue(queue).and_then(|state| Some(state.transfer()?.to));
        let Some(target) = to.and_then(|to| shard.shared.registry.by_id(to)) else { return };
        shard.spawn(async move {
            let (answer, _) = tokio::sync::oneshot::channel();
            let forget = Command::Transfer(target.id, Step::Forget(queue, answer));
            let _ = target.owner.commands.send(forget).await;
        });
    }

    /// Messages were not where they were looked for. One that was copied out of the way meanwhile is looked for again.
    pub(super) fn unread(&mut self, shard: &Shard<impl Sink>, queue: QueueId, lost: &[Wanted]) {
        let Some(state) = shard.state.queue(queue) else { return };
        let lost = lost.iter().filter(|one| one.stayed(state)).map(|one| one.seq).collect();
        self.note_unmovable(shard, queue, lost);
    }

    /// What cannot be read for good, or is larger than all that the other queue may hold, stays, and must not stand before what
    /// can be moved.
    fn note_unmovable(&mut self, shard: &Shard<impl Sink>, queue: QueueId, lost: Vec<Seq>) {
        if !lost.is_empty() && shard.queues.contains_key(&queue) {
            self.unmovable.entry(queue).or_default().extend(lost);
        }
    }

    fn find_moved(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        from: QueueId,
        ends: Ends,
        answer: ReplyTo<HashSet<Seq>>,
    ) {
        if !self.arrivals.close(from) {
            let _ = answer.send(Err(Fault::Unavailable("messages are still being stored".into())));
            return;
        }
        let Some(runtime) = shard.queues.get(&queue) else { return };
        let stopped = runtime.own_logs().find_map(|(band, log)| Some((band, log.stopped()?)));
        // A log that has failed may hold more than it shows, until it is open again.
        if runtime.ends().is_err() || stopped.is_some() {
            if let Some((band, why)) = stopped {
                shard.reopen(queue, band, &why);
            }
            let why = "a log of the dead-letter queue is not open";
            let _ = answer.send(Err(Fault::Unavailable(why.into())));
            return;
        }
        let logs = runtime.open_logs();
        let work = shard.block(move || {
            let mut found = HashSet::new();
            for (band, log) in logs {
                let end = ends.iter().find(|(of, _)| *of == band).map_or(Offset(0), |end| end.1);
                moved_behind(&log, end, from, &mut found).map_err(|error| error.to_string())?;
            }
            Ok(found)
        });
        shard.spawn(async move {
            let found = work.await.unwrap_or_else(|| Err("the log cannot be read".to_owned()));
            let _ = answer.send(found.map_err(|why: String| Fault::Unavailable(why.into())));
        });
    }
}

fn transferred(shard: &mut Shard<impl Sink>, event: Event, answer: ReplyTo<()>) {
    let queue = event.queue();
    shard.event_with_answer(event, answer, ());
    shard.touch(queue);
}

/// Copies of dead messages, as far as one transfer goes, and those that cannot be read for good. Blocks.
#[allow(clippy::type_complexity, reason = "used once")]
fn copies(
    sources: &Sources,
    completer: &Completer,
    dead: Vec<(DeliveryId, Wanted, DeadLetter, Option<String>)>,
) -> Result<(Vec<(DeliveryId, NewMessage)>, Vec<Wanted>), String> {
    let (mut taken, mut lost, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (id, at, letter, counts) in dead {
        if !sources.has(&at) {
            return Err("a log of the queue is not open".to_owned());
        }
        let ReadDone { found, error, .. } = read_places(sources, vec![at]);
        if let Some(error) = error {
            return Err(format!("message {} cannot be read: {error}", id.seq));
        }
        let Some(loaded) = found.into_iter().next() else {
            lost.push(at);
            continue;
        };
        bytes += loaded.bytes();
        if !taken.is_empty() && bytes > bounds::transfer_bytes() {
            break;
        }
        let Some(mut loaded) = completer.complete(sources, loaded)? else {
            lost.push(at);
            continue;
        };
        let (copy, from) = (&mut loaded.message.content, letter.name.clone());
        // Its key was for its publisher, and counts in the queue that it was published to.
        copy.key = None;
        // What has expired here would there, too.
        copy.ttl_ms = None;
        // It has waited for its time.
        copy.delay_ms = 0;
        copy.dead_letter = Some(Box::new(letter));
        crate::api::group::prepare_move(
            &mut loaded.message,
            &from,
            sources.has_groups,
            counts,
            None,
        );
        taken.push((id, loaded.message.content));
    }
    Ok((taken, lost))
}

/// Finds the copies of a queue's dead letters from an offset on. Blocks.
fn moved_behind(
    log: &LaneLog,
    end: Offset,
    queue: QueueId,
    found: &mut HashSet<Seq>,
) -> Result<(), ReadError> {
    let mut reader = log.read_past_gap(end.max(log.head()))?;
    while let Some(origin) =
        reader.next_with(|_, _, record| message::decode_origin(record.headers))?
    {
        found.extend(origin.filter(|(from, _)| *from == queue).map(|(_, seq)| seq));
    }
    Ok(())
}
