//! Messages whose time to live is over. None is delivered; those that stand first, or were delivered before, are removed when
//! it is over, and before a publisher is told that the queue is full.

use super::damaged::end_damaged;
use super::{Deliveries, Done, FollowUp, Sink};
use crate::api::{QueueId, Seq};
use crate::boot::Time;
use crate::bounds;
use crate::event::{DeadReason, Event, Place};
use crate::owner::shard::{
    Damaged, Excerpts, LaneLog, Mode, ReadDone, Shard, Sources, Wanted, message_of, read_excerpts,
    read_places, until_ms, wanted,
};
use crate::state::NEVER;
use plimsoll::Offset;
use plimsoll::error::ReadError;

/// How long a record that cannot be read is not tried again, in milliseconds.
const AGAIN_MS: u64 = 1_000;

/// What was found of messages that may have expired.
#[derive(Debug, Default)]
pub(crate) struct Swept {
    /// Expired: number, place, size.
    over: Vec<(Seq, Place, u32)>,
    /// Those that live, and until when in boot time.
    alive: Vec<(Place, u64)>,
    /// Of the expired ones, if the queue keeps outcomes.
    excerpts: Excerpts,
    /// They would keep those behind them from expiring.
    damaged: Vec<Damaged>,
}

impl Deliveries {
    /// Looks for expired messages, unless none can have. `true` while that is under way.
    pub(crate) fn sweep_expired(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) -> bool {
        let now = shard.time.boot_ms();
        let Some(mut state) = shard.state.queue_mut(queue) else { return false };
        let (Some(runtime), Some(own)) = (shard.queues.get(&queue), self.queues.get(&queue)) else {
            return false;
        };
        if own.sweeping || shard.mode != Mode::Running {
            return own.sweeping;
        }
        if state.next_expiry() > now {
            return false;
        }
        let mut places = state.perhaps_expired(now, bounds::expiry_messages());
        places.retain(|place| {
            let lane = runtime.lanes.get(&place.band);
            let first = lane.and_then(|lane| lane.ahead.messages.front());
            // Where the queue is busy, the next message is in memory.
            if let Some(loaded) = first.filter(|loaded| loaded.place == *place) {
                let until = until_ms(loaded.life.as_ref(), &shard.time);
                if until > now {
                    state.set_expiry(*place, until);
                    return false;
                }
            }
            true
        });
        drop(state);
        let (Some(state), Some(sources)) = (shard.state.queue(queue), shard.sources(queue)) else {
            return false;
        };
        let cursors: Vec<_> = state.bands().map(|(band, of)| (band, of.cursor())).collect();
        let places = places.into_iter().map(|place| {
            // Its number is in its record.
            let one = wanted(state, Seq(0), place);
            (one, cursors.contains(&(place.band, place.offset)))
        });
        let has_room =
            !state.settings().dead_letter_expired || shard.room_for_entries(queue, 1) > 0;
        let places = places.filter(|(one, is_cursor)| sources.has(one) && (has_room || !is_cursor));
        let places: Vec<_> = places.collect();
        if places.is_empty() {
            return false;
        }
        self.set_sweeping(shard, queue, true);
        let time = shard.time.clone();
        let keeps_outcomes = shard.keeps_outcomes(queue);
        let work = shard.block(move || {
            let swept = look(&sources, &places, &time);
            let over = swept.over.iter().filter(|_| keeps_outcomes);
            let over = Vec::from_iter(over.map(|(seq, place, _)| Wanted::new(*seq, *place, None)));
            Swept { excerpts: read_excerpts(&sources, &over), ..swept }
        });
        shard.spawn(async move { Done::Swept(queue, work.await.unwrap_or_default()) });
        true
    }

    /// None if the queue is gone.
    fn set_sweeping(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        is_on: bool,
    ) -> Option<()> {
        self.queues.get_mut(&queue)?.sweeping = is_on;
        shard.state.queue_mut(queue)?.is_sweeping = is_on;
        Some(())
    }

    /// Removes expired messages, each named by number, place and size.
    pub(super) fn remove_expired(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        over: Vec<(Seq, Place, u32)>,
    ) {
        let (Some(runtime), Some(own)) = (shard.queues.get(&queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        for (seq, ..) in &over {
            own.receivers.redeliveries.remove(seq);
        }
        let keep = runtime.meta.settings.dead_letter_expired;
        let Some(state) = shard.state.queue(queue) else { return };
        // What was delivered meanwhile is its consumer's.
        let over = over.into_iter();
        let items: Vec<_> =
            over.filter_map(|(seq, place, bytes)| state.leaving(seq, place, bytes)).collect();
        if !items.is_empty() {
            let count = items.len() as u64;
            let is_delay_queue = keep
                && own.receivers.consumers().next().is_none()
                && shard.shared.registry.has_dead_letter_exchange(&runtime.meta.name);
            shard.stats.delays_ended += if is_delay_queue { count } else { 0 };
            shard.count(queue, |totals| {
                totals.outlived += count;
                totals.dead += if keep { count } else { 0 };
            });
            let next_seq = shard.next_seq(queue);
            let (at_ms, reason) = (shard.time.wall_ms(), DeadReason::Expired);
            shard.event(Event::Removed { queue, at_ms, reason, keep, next_seq, items }, None);
            shard.charge(queue);
            shard.touch(queue);
        }
    }

    /// Takes what a look for expired messages has found.
    pub(super) fn swept(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        mut swept: Swept,
    ) -> FollowUp {
        // A shard that is loaded again finds them again.
        if self.set_sweeping(shard, queue, false).is_none() || shard.mode != Mode::Running {
            return FollowUp::Nothing;
        }
        end_damaged(shard, queue, &swept.damaged);
        shard.add_excerpts(swept.excerpts);
        shard.fit_expired(queue, &mut swept.over);
        self.remove_expired(shard, queue, swept.over);
        // One may stand first only now.
        if let Some(mut state) = shard.state.queue_mut(queue) {
            swept.alive.iter().for_each(|(place, until)| state.set_expiry(*place, *until));
        }
        // The next tick learns when it is due again.
        shard.watched.insert(queue);
        FollowUp::AfterSweep(queue)
    }
}

/// Reads single messages, and from a cursor on all up to the first that lives. Blocks.
fn look(sources: &Sources, places: &[(Wanted, bool)], time: &Time) -> Swept {
    let (mut swept, mut failure) = (Swept::default(), None);
    for &(one, is_cursor) in places {
        let result = match sources.log(one.place.band).filter(|_| is_cursor) {
            Some(log) => look_from(log, one.place, time, &mut swept),
            None => look_at(sources, one, time, &mut swept),
        };
        if let Err(error) = result {
            failure = Some(error);
            // Delivery says what is wrong with it; here it is not tried without a pause.
            swept.alive.push((one.place, time.boot_ms() + AGAIN_MS));
        }
    }
    if let Some(error) = failure {
        tracing::warn!(queue = %sources.queue, %error, "cannot check for expired messages");
    }
    swept
}

/// Looks at one that was delivered before.
fn look_at(
    sources: &Sources,
    one: Wanted,
    time: &Time,
    swept: &mut Swept,
) -> Result<(), ReadError> {
    let ReadDone { found, error, .. } = read_places(sources, vec![one]);
    let Some(loaded) = found.into_iter().next() else {
        // What is lost dies when it is to be delivered.
        return error.map_or_else(
            || {
                swept.alive.push((one.place, NEVER));
                Ok(())
            },
            Err,
        );
    };
    match until_ms(loaded.life.as_ref(), time) {
        until if until > time.boot_ms() => swept.alive.push((loaded.place, until)),
        _ => swept.over.push((loaded.message.seq, loaded.place, loaded.item().bytes)),
    }
    Ok(())
}

fn look_from(log: &LaneLog, first: Place, time: &Time, swept: &mut Swept) -> Result<(), ReadError> {
    let mut reader = log.read_past_gap(first.offset)?;
    for at in 0..bounds::expiry_messages() as u64 {
        let place = Place { offset: Offset(first.offset.0 + at), ..first };
        // Behind the end nothing is known: what is published there meanwhile may expire.
        let Some(record) = reader.next()? else { return Ok(()) };
        if record.offset != place.offset {
            // Delivery passes over the gap.
            swept.alive.push((place, NEVER));
            return Ok(());
        }
        if let Some(damaged) = Damaged::of(place, &record.headers, &record.payload) {
            swept.damaged.push(damaged);
            continue;
        }
        let read = message_of(place.band, record);
        // What is no message does not expire: it is passed over, or dies, when it is to be delivered.
        let until = read.as_ref().map_or(NEVER, |loaded| until_ms(loaded.life.as_ref(), time));
        match read {
            Ok(loaded) if until <= time.boot_ms() => {
                swept.over.push((loaded.message.seq, place, loaded.item().bytes));
            }
            _ => {
                swept.alive.push((place, until));
                return Ok(());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
