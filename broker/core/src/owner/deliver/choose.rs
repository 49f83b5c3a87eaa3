//! What a receiver gets: the highest priority first, and of one what is delivered again before what is new.

use super::read::read_ahead;
use super::{Deliveries, Delivering, Sink};
use crate::api::{Band, IN_FLIGHT_MAX, NoMessages, QueueId, RECEIVE_BYTES_MAX, Receive, Seq, Turn};
use crate::event::{Place, Stamp};
use crate::name::ConsumerName;
use crate::owner::shard::{Loaded, Runtime, Shard};
use crate::state::{BandState, Next, Queue, UNKNOWN};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// What can be given to one receiver.
pub(super) enum Plan {
    /// These; and whether more of what it asked for is being read.
    Deliver(Vec<Chosen>, bool),
    /// It is being read.
    Reading,
    Nothing(NoMessages),
}

/// A message that is delivered, with its delivery's number.
pub(super) struct Chosen {
    pub(super) loaded: Arc<Loaded>,
    pub(super) attempt: u32,
    /// As it counts.
    pub(super) attempts: u32,
    pub(super) first_delivered_ms: Option<u64>,
}

/// What is in memory of what comes next, and what ends it.
#[derive(Default)]
struct Choice {
    chosen: Vec<Chosen>,
    bytes: usize,
    /// Messages to be delivered again that are not in memory.
    unread: Vec<(Seq, Place)>,
    /// A band of which more must be read.
    behind: Option<Band>,
    /// One that has expired: it is not delivered, nor is anything behind it until it is gone.
    over: Option<Place>,
    /// The next one is too large for this answer.
    full: bool,
}

impl Choice {
    /// `false` if it does not fit.
    fn add(&mut self, one: Chosen) -> bool {
        self.full = !self.chosen.is_empty() && self.bytes + one.loaded.bytes() > RECEIVE_BYTES_MAX;
        if !self.full {
            self.bytes += one.loaded.bytes();
            self.chosen.push(one);
        }
        !self.full
    }
}

/// Takes steps from memory in their order. What comes first must be read before anything behind it goes out; nothing is taken of
/// lower priorities than `least`.
fn choose(
    runtime: &mut Runtime,
    own: &Delivering,
    steps: Vec<Next>,
    least: u8,
    now: &Stamp,
) -> Choice {
    let mut choice = Choice::default();
    for step in steps {
        match step {
            Next::Again(next) if next.id.place.band.priority() < least => break,
            Next::Again(next) => match own.receivers.redeliveries.get(&next.id.seq) {
                Some(loaded) if loaded.is_over(now) && !next.lasting => {
                    choice.over = Some(loaded.place);
                    break;
                }
                Some(loaded) if choice.unread.is_empty() => {
                    let (attempt, attempts) = (next.id.attempt, next.attempts);
                    let first_delivered_ms = next.first_delivered_ms;
                    let loaded = Arc::new(loaded.clone());
                    if !choice.add(Chosen { loaded, attempt, attempts, first_delivered_ms }) {
                        break;
                    }
                }
                Some(_) => {}
                None => choice.unread.push((next.id.seq, next.id.place)),
            },
            Next::Fresh { band, .. } if !choice.unread.is_empty() || band.priority() < least => {
                break;
            }
            Next::Fresh { band, from, to } => {
                let Some(lane) = runtime.lanes.get_mut(&band) else { continue };
                lane.ahead.skip_to(from);
                let most = usize::try_from(to.0 - from.0).unwrap_or(usize::MAX);
                for at in 0..most {
                    let Some(loaded) = lane.ahead.messages.get(at) else {
                        choice.behind = Some(band);
                        return choice;
                    };
                    if loaded.is_over(now) {
                        choice.over = Some(loaded.place);
                        return choice;
                    }
                    let loaded = Arc::clone(loaded);
                    let (attempt, attempts) = (1, 1);
                    let one = Chosen { loaded, attempt, attempts, first_delivered_ms: None };
                    if !choice.add(one) {
                        return choice;
                    }
                }
            }
        }
    }
    choice
}

/// The highest priority of which messages are ready that no plan names before their records were read: those that take turns by
/// key, and those whose delay is over.
fn unread_turns(state: &Queue) -> Option<u8> {
    let bands = state.bands().map(|(band, _)| band);
    let mut unread_turns =
        bands.filter(|band| band.turn() != Turn::Arrival && state.fresh_ready(*band) > 0);
    unread_turns.next().map(Band::priority)
}

fn is_amqp(ask: &Receive) -> bool {
    ask.consumer.as_ref().is_some_and(ConsumerName::is_amqp)
}

impl Deliveries {
    /// What keeps a receiver from more, and how many messages it may have.
    pub(crate) fn allowed(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        ask: &Receive,
    ) -> Result<usize, NoMessages> {
        self.allowed_with(shard, queue, ask, 0)
    }

    /// The same if so many more messages were ready.
    pub(super) fn allowed_with(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        ask: &Receive,
        more: u64,
    ) -> Result<usize, NoMessages> {
        let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue))
        else {
            return Err(NoMessages::Empty);
        };
        if state.paused() {
            return Err(NoMessages::Paused);
        }
        // A delivery that cannot be written would wait without an end, its message held by nobody.
        if shard.journal.waits().is_some() || shard.funds.used_up.is_some() {
            return Err(NoMessages::Storage);
        }
        let mut counts = state.counts();
        counts.ready += more;
        if counts.ready == 0 {
            return Err(if counts.delayed > 0 { NoMessages::Delayed } else { NoMessages::Empty });
        }
        if state.held_ms(|| shard.time.stamp()) > 0 {
            return Err(NoMessages::Throttled);
        }
        // The reserve was made for so many retries, and cannot grow now.
        if state.is_held_up() && shard.funds.is_any_disk_full() {
            return Err(NoMessages::DelayedCap);
        }
        if shard.memory.account().has_too_many_unread() {
            return Err(NoMessages::NodeInFlightCap);
        }
        // What is in flight here and was not told yet counts too.
        let here = shard.state.in_flight().saturating_sub(shard.reported_in_flight);
        let all = shard.shared.in_flight.load(Ordering::Relaxed).saturating_add(here);
        let mut node = shard.shared.in_flight_max.saturating_sub(all);
        if crate::share::room(all, node) < ask.max as u64 {
            let max = shard.shared.in_flight_max;
            if node < max / 8 {
                node = max.saturating_sub(
                    all.saturating_sub(shard.shared.registry.excess_in_flight(max)),
                );
            }
            node = shard.shared.registry.room_in_flight(&runtime.meta.name, counts.in_flight, node);
        }
        let (limit, receivers) = (
            runtime.meta.settings.max_in_flight,
            self.queues.get(&queue).map(|own| &own.receivers),
        );
        let mut cap = u64::from(limit).saturating_sub(counts.in_flight);
        // Celery holds each task that has an ETA. Other queues keep half of what the node allows.
        if cap == 0
            && limit == IN_FLIGHT_MAX
            && receivers.is_some_and(|of| of.asks().any(is_amqp))
            && (!shard.funds.is_any_disk_full() || shard.funds.balance.unclaimed() > 0)
        {
            cap = node.saturating_sub(counts.in_flight);
        }
        if cap == 0 {
            return Err(NoMessages::InFlightCap);
        }
        if node == 0 {
            return Err(NoMessages::NodeInFlightCap);
        }
        let own = ask.consumer.as_ref().and_then(|name| {
            let bounds = [ask.concurrency.map(u64::from), self.prefetch(runtime, name.as_str())];
            let most = bounds.into_iter().flatten().min()?;
            Some(most.saturating_sub(state.in_flight_of(Some(name))))
        });
        let own = own.unwrap_or(u64::MAX);
        if own == 0 {
            return Err(NoMessages::Concurrency);
        }
        let paid = if shard.funds.is_low { state.deliveries_without_growth() } else { u64::MAX };
        if paid == 0 {
            return Err(NoMessages::Storage);
        }
        let share = receivers.filter(|_| is_amqp(ask)).map_or(u64::MAX, |of| {
            of.throughput.share(shard.time.boot_ms(), counts.ready, counts.in_flight, of.waiting())
        });
        let memory = match (shard.room_for_entries(queue, ask.max.max(1)), state.ready_entries()) {
            // Released clients know no other reasons. `explain` names the memory.
            (0, 0) if counts.in_flight > state.retrying() + counts.dead => {
                return Err(NoMessages::NodeInFlightCap);
            }
            (0, 0) => return Err(NoMessages::DelayedCap),
            (0, again) => again,
            (room, _) => room as u64,
        };
        let most = cap.min(node).min(own).min(paid).min(share).min(memory);
        Ok(ask.max.min(usize::try_from(most).unwrap_or(usize::MAX)))
    }

    /// Chooses what a receiver gets, and begins to read what is missing.
    pub(super) fn plan(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        ask: &Receive,
    ) -> Plan {
        let max = match self.allowed(shard, queue, ask) {
            Ok(max) => max,
            Err(NoMessages::Empty | NoMessages::Delayed)
                if self.queues.get(&queue).is_some_and(|own| !own.staged.is_empty()) =>
            {
                return self.plan_staged(shard, queue, ask);
            }
            Err(why) => return Plan::Nothing(why),
        };
        let has_room = shard.room_for_entries(queue, 1) > 0;
        let (Some(state), Some(runtime), Some(own)) =
            (shard.state.queue(queue), shard.queues.get_mut(&queue), self.queues.get(&queue))
        else {
            return Plan::Nothing(NoMessages::Empty);
        };
        // Where reading fails, what there is goes out.
        let reads = runtime.unreadable.is_none();
        let promoting = unread_turns(state).filter(|_| own.receivers.promoting && reads);
        let (steps, ready) = if has_room {
            (state.plan(max), state.counts().ready)
        } else {
            (state.plan_entries(max), state.ready_entries())
        };
        let choice = choose(runtime, own, steps, promoting.unwrap_or(0), &shard.time.stamp());
        let Choice { mut chosen, unread, behind, over, full, .. } = choice;
        let replaced = |one: &Chosen| runtime.held_back.replaced.contains(&one.loaded.place);
        if let Some(first) = chosen.iter().position(replaced) {
            chosen.truncate(first);
            runtime.held_back.is_awaited = true;
        }
        let mut more = promoting.is_some();
        if !unread.is_empty() {
            self.read_again(shard, queue, unread);
            more |= self.queues.get(&queue).is_some_and(|of| of.receivers.reads_redeliveries);
        }
        if let Some(band) = behind {
            read_ahead(shard, queue, band);
            let end = shard.state.queue(queue).and_then(|of| of.band(band)).map(BandState::end);
            more |= shard.lane(queue, band).is_some_and(|lane| {
                // What is no message is missing among those that were read.
                lane.ahead.loading && lane.ahead.next.is_none_or(|next| Some(next) < end)
            });
        }
        if let Some(place) = over {
            if let Some(mut state) = shard.state.queue_mut(queue) {
                state.set_expiry(place, UNKNOWN);
            }
            more |= self.sweep_expired(shard, queue);
        }
        if !chosen.is_empty() {
            let count = chosen.len();
            let more = more && reads && !full && count < max && (count as u64) < ready;
            return Plan::Deliver(chosen, more);
        }
        let queue = self.queues.get(&queue).zip(shard.queues.get(&queue));
        if queue.is_some_and(|(own, runtime)| own.is_reading(runtime)) {
            Plan::Reading
        } else {
            Plan::Nothing(NoMessages::Empty)
        }
    }
}
