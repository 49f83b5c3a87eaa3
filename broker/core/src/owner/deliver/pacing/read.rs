//! What is read for the scheduler: labels for its index, and the messages that it has picked.

use super::hold::HeldNack;
use crate::api::{NewMessage, QueueId, Seq};
use crate::boot::Time;
use crate::bounds;
use crate::event::{Place, Stamp};
use crate::message::has_lost_fields;
use crate::owner::deliver::damaged::end_damaged;
use crate::owner::deliver::read::{end_unreadable, may_read, note_read};
use crate::owner::deliver::{Deliveries, Done, FollowUp, Sink};
use crate::owner::shard::{
    Damaged, Loaded, Mode, ReadDone, Shard, Sources, message_of, read_up_to, wanted,
};
use crate::schedule::{Found, Look, Unread};
use crate::state::Phase;
use crate::throttle::Rules;
use crate::tree::CollectTree;
use plimsoll::error::ReadError;
use plimsoll::{NewRecord, Record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A read that has ended. The number is its scheduler's epoch.
#[derive(Debug)]
pub(crate) enum Read {
    Labels(u64, Vec<Looked>, Option<(Unread, ReadDone)>),
    Picks(u64, ReadDone),
    Hold(HeldNack),
    /// Nothing was read, but other tasks have run.
    Break(u64),
    /// The thread has panicked.
    Failed,
}

/// What a look has found.
#[derive(Debug)]
pub(crate) struct Looked {
    look: Look,
    found: Found,
    messages: Vec<Loaded>,
    damaged: Vec<Damaged>,
    error: Option<ReadError>,
}

impl Deliveries {
    /// Lets the shard's commands and other tasks run, if the scheduler has worked for long.
    pub(super) fn take_break(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let scheduler = self.pacing(queue).and_then(|of| of.scheduler.as_mut());
        let Some(scheduler) = scheduler
            .filter(|of| of.schedule.wants_break() && !of.is_on_break && shard.stopping.is_none())
        else {
            return;
        };
        scheduler.is_on_break = true;
        let (epoch, breaks) = (scheduler.epoch, Arc::clone(&self.paced.breaks));
        shard.spawn(async move {
            let _turn = breaks.lock().await;
            tokio::task::yield_now().await;
            Done::Paced(queue, Box::new(Read::Break(epoch)))
        });
    }

    /// Reads the labels that the scheduler needs, while somebody receives.
    pub(super) fn look(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) -> Option<()> {
        let (now, is_allowed) =
            (shard.time.boot_us(), may_read(shard, queue) && shard.stopping.is_none());
        let own = self
            .queues
            .get_mut(&queue)
            .filter(|own| is_allowed && own.wants_schedule(shard.time.elapsed()))?;
        let (pacing, state) = (own.pacing.as_mut()?, shard.state.queue(queue)?);
        let scheduler = pacing.scheduler.as_mut().filter(|of| !of.is_looking)?;
        let (mut looks, unread) = (
            scheduler.schedule.looks(state, now),
            scheduler.schedule.unread(bounds::in_order_messages()),
        );
        if looks.is_empty() && unread.is_none() {
            return None;
        }
        let (epoch, rules, time) = (scheduler.epoch, Arc::clone(&pacing.rules), shard.time.clone());
        let sources = shard.sources(queue)?;
        // A log that is not open yet is read when it is.
        looks.retain(|look| sources.log(look.band).is_some());
        let singles =
            unread.iter().flat_map(|of| &of.places).map(|place| wanted(state, Seq(0), *place));
        let singles: Vec<_> = singles.take_while(|one| sources.has(one)).collect();
        if looks.is_empty() && singles.is_empty() {
            return None;
        }
        self.scheduler(shard, queue)?.0.is_looking = true;
        start_read(shard, queue, move || {
            let looked = looks.into_iter().map(|look| look_through(&sources, &rules, look, &time));
            Read::Labels(
                epoch,
                looked.collect(),
                unread.map(|unread| (unread, read_up_to(&sources, &singles))),
            )
        });
        Some(())
    }

    /// Reads the picked messages that are not in memory.
    pub(super) fn fetch(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let (Some(sources), Some((scheduler, state))) =
            (shard.sources(queue), self.scheduler(shard, queue))
        else {
            return;
        };
        let missing = scheduler.picks.iter().filter(|(_, loaded)| loaded.is_none());
        let missing = missing.map(|(pick, _)| wanted(&state, Seq(0), pick.place()));
        let missing: Vec<_> = missing.take_while(|one| sources.has(one)).collect();
        let epoch = scheduler.epoch;
        scheduler.is_fetching = !missing.is_empty();
        drop(state);
        if !missing.is_empty() {
            start_read(shard, queue, move || Read::Picks(epoch, read_up_to(&sources, &missing)));
        }
    }

    pub(in crate::owner::deliver) fn paced_read(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        read: Read,
    ) -> FollowUp {
        let runs = shard.mode == Mode::Running;
        let current =
            self.scheduler(shard, queue).filter(|_| runs).map(|(scheduler, _)| scheduler.epoch);
        match read {
            Read::Labels(epoch, looked, singles) if Some(epoch) == current => {
                self.labels_read(shard, queue, looked, singles)
            }
            Read::Picks(epoch, read) if Some(epoch) == current => {
                self.picks_read(shard, queue, read)
            }
            Read::Break(epoch) if Some(epoch) == current => {
                if let Some((scheduler, _)) = self.scheduler(shard, queue) {
                    scheduler.is_on_break = false;
                    scheduler.schedule.resume();
                }
            }
            Read::Labels(..) | Read::Picks(..) | Read::Break(_) => return FollowUp::Nothing,
            Read::Hold(nack) => return self.finish_nack(shard, queue, nack),
            Read::Failed => {
                self.drop_scheduler(shard, queue);
                return FollowUp::Nothing;
            }
        }
        FollowUp::AfterRead(queue)
    }

    fn labels_read(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        looks: Vec<Looked>,
        singles: Option<(Unread, ReadDone)>,
    ) {
        looks.iter().for_each(|looked| end_damaged(shard, queue, &looked.damaged));
        let lost =
            singles.as_ref().map(|(_, read)| give_up_lost(shard, queue, read)).unwrap_or_default();
        let (now, mut error) = (shard.time.boot_us(), None);
        let Some(rules) = self.pacing(queue).map(|of| Arc::clone(&of.rules)) else { return };
        let Some((scheduler, mut state)) = self.scheduler(shard, queue) else { return };
        scheduler.is_looking = false;
        for looked in looks {
            scheduler.schedule.looked(&mut state, looked.look, looked.found, now);
            looked.messages.into_iter().for_each(|loaded| scheduler.cache.put(loaded));
            error = error.or(looked.error);
        }
        if let Some((unread, read)) = singles {
            let found =
                read.found.iter().map(|of| (of.place, Some(rules.label(&of.message.content))));
            let mut known: BTreeMap<_, _> =
                found.chain(lost.into_iter().map(|place| (place, None))).collect_tree();
            known.extend(
                read.damaged
                    .iter()
                    .map(|one| (one.item.id.place, Some(rules.label_record(&one.headers)))),
            );
            let labels: Vec<_> =
                unread.places.iter().map_while(|place| known.get(place).copied()).collect();
            scheduler.schedule.read(&state, &unread, &labels);
            read.found.into_iter().for_each(|loaded| scheduler.cache.put(loaded));
            error = error.or(read.error);
        }
        drop(state);
        note_read(shard, queue, error);
    }

    fn picks_read(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, read: ReadDone) {
        let lost = give_up_lost(shard, queue, &read);
        note_read(shard, queue, read.error);
        let Some((scheduler, state)) = self.scheduler(shard, queue) else { return };
        scheduler.is_fetching = false;
        let mut found = read.found.into_iter().peekable();
        for (pick, loaded) in std::mem::take(&mut scheduler.picks) {
            if lost.contains(&pick.place()) {
                scheduler.schedule.discard(&state, pick);
            } else {
                let loaded = loaded.or_else(|| found.next_if(|of| of.place == pick.place()));
                scheduler.picks.push_back((pick, loaded));
            }
        }
    }

    /// Messages that were just published need not be read from the disk.
    pub(crate) fn schedule_published<'a>(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        messages: impl Iterator<Item = (Place, Seq, &'a NewMessage)>,
        at: Stamp,
        wall: u64,
    ) {
        if !self.paced.queues.contains(&queue) {
            return;
        }
        let Some(rules) = self.pacing(queue).map(|of| Arc::clone(&of.rules)) else { return };
        let Some((scheduler, state)) = self.scheduler(shard, queue) else { return };
        for (place, seq, content) in messages {
            if !scheduler.schedule.published(&state, place, || rules.label(content)) {
                return;
            }
            if content.payload.len() <= bounds::ahead_bytes() {
                scheduler.cache.put(Loaded::published(place, seq, content, at, wall));
            }
        }
    }
}

pub(super) fn start_read(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    read: impl FnOnce() -> Read + Send + 'static,
) {
    let work = shard.read(read);
    shard.spawn(async move {
        let read = work.await.unwrap_or(Read::Failed);
        // Otherwise the scans of a few queues keep the runtime so busy that it seldom looks at its sockets.
        if matches!(&read, Read::Labels(_, looks, _) if looks.iter().any(|of| !of.look.is_worth_keeping())) {
            tokio::task::yield_now().await;
        }
        Done::Paced(queue, Box::new(read))
    });
}

/// Gives up messages that cannot be read for good, and names them. One that was moved meanwhile is read again.
fn give_up_lost(shard: &mut Shard<impl Sink>, queue: QueueId, read: &ReadDone) -> Vec<Place> {
    end_damaged(shard, queue, &read.damaged);
    let Some(mut state) = shard.state.queue_mut(queue).filter(|_| !read.lost.is_empty()) else {
        return Vec::new();
    };
    read.pass_gaps(&mut state);
    let lost: Vec<_> =
        read.lost.iter().filter(|one| one.stayed(&state)).map(|one| one.place).collect();
    let mut dead = Vec::new();
    for place in &lost {
        match state.phase(*place) {
            Phase::Ready(ready) => dead.push(ready.id),
            _ => state.pass(*place),
        }
    }
    drop(state);
    end_unreadable(shard, queue, dead);
    shard.touch(queue);
    lost
}

/// Reads the labels of a part of a log. Blocks.
fn look_through(sources: &Sources, rules: &Rules, look: Look, time: &Time) -> Looked {
    let (began, mut bytes, mut next) = (time.boot_us(), 0, look.from);
    let (mut labels, mut messages, mut damaged) = (Vec::new(), Vec::new(), Vec::new());
    let mut take = |offset, millis, NewRecord { headers, payload }: NewRecord<'_>| {
        labels.push((offset, rules.label_record(headers)));
        // One whose keys are known dies in its turn. Any other must be known before a later message can pass it.
        if has_lost_fields(headers) {
            damaged.extend(Damaged::of(Place { band: look.band, offset }, headers, payload));
        }
        if look.is_worth_keeping() && bytes < sources.ahead_bytes {
            let record =
                Record { offset, millis, headers: headers.to_vec(), payload: payload.to_vec() };
            messages.extend(message_of(look.band, record).ok());
        }
        bytes += headers.len() + payload.len();
        labels.len() < look.records && bytes < bounds::look_bytes()
    };
    let result = sources.log(look.band).map_or(Ok(()), |log| {
        let mut reader = log.read_past_gap(look.from)?;
        while reader.next_with(&mut take)? == Some(true) {}
        next = reader.position();
        Ok(())
    });
    let found = Found { labels, next, took: time.boot_us() - began };
    Looked { look, found, messages, damaged, error: result.err() }
}
