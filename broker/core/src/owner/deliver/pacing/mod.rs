//! Queues whose deliveries go through the scheduler: those with throttles, an ordering key, a limit for each key, weights, several
//! suspects, or a long backlog with fairness keys. Other queues have nothing of this.

mod cache;
mod dispatch;
mod drawn;
mod gather;
mod hold;
mod position;
mod read;
mod sessions;
mod startable;
mod view;

pub(super) use dispatch::allow_passing;
pub(crate) use hold::end_hold;
pub(super) use read::Read;
pub(crate) use sessions::keep_sets;

use super::{Deliveries, Delivering, Sink};
use crate::api::{QueueId, Turn};
use crate::boot::Time;
use crate::bounds;
use crate::event::{Event, ThrottleEvent};
use crate::owner::shard::{Loaded, Pass, Shard, TICK};
use crate::schedule::{Pick, Schedule};
use crate::state::{Queue, QueueMut};
use crate::throttle::{News, Restore, Rules};
use cache::Cache;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often sessions and idle indexes are looked at.
const MAINTAIN_EVERY: Duration = Duration::from_millis(250);
/// So many queues without a scheduler or a session are looked at each time, in turn.
const IDLE_AT_ONCE: usize = 64;

/// What an owner keeps for all its paced queues.
#[derive(Debug, Default)]
pub(super) struct Paced {
    pub(super) queues: BTreeSet<QueueId>,
    /// At least those of them that have a scheduler or a session.
    busy: BTreeSet<QueueId>,
    pass: Pass,
    /// The last of the others that was looked at.
    last_idle: Option<QueueId>,
    /// The times of draws whose tokens may be pending, the oldest first.
    pending: VecDeque<(u64, Weak<()>)>,
    /// What the shard's last owner has drawn.
    inherited: Restore,
    /// Schedulers take their breaks one after the other, so that a turn does not grow with their number.
    breaks: Arc<tokio::sync::Mutex<()>>,
    /// A pass over buckets is under way.
    is_tidying: bool,
    maintain_at: Duration,
    /// The number of the last scheduler.
    epoch: u64,
    /// What the ledger's count of shortened holds was at the last look.
    holds_shortened: u64,
}

impl Paced {
    /// No queue is paced after a load, until it is looked at. Tokens that were drawn may still be pending.
    pub(super) fn reset(&mut self) {
        self.queues.clear();
        self.busy.clear();
    }

    /// The queues to look at now.
    fn next_queues(&mut self) -> Vec<QueueId> {
        let mut next = self.pass.next(|| {
            let after = self.last_idle.map_or(Bound::Unbounded, Bound::Excluded);
            let in_turn = self.queues.range((after, Bound::Unbounded)).chain(&self.queues);
            for queue in in_turn.take(IDLE_AT_ONCE.min(self.queues.len())) {
                self.busy.insert(*self.last_idle.insert(*queue));
            }
            self.busy.iter().copied().collect()
        });
        next.retain(|queue| self.busy.remove(queue) && self.queues.contains(queue));
        next
    }
}

/// What it keeps for one.
#[derive(Debug)]
pub(super) struct Pacing {
    rules: Arc<Rules>,
    /// Some of its throttles are shared with other shards of a cluster.
    pub(super) is_leased: bool,
    /// When each session was last heard of.
    heard: BTreeMap<String, Duration>,
    /// So many of the ready messages are counted as limited by a throttle without a key.
    limited: u64,
    /// Until then it is scheduled without receivers too, because its startable messages were counted.
    counted_until: Duration,
    /// None until somebody receives.
    scheduler: Option<Scheduler>,
}

#[derive(Debug)]
struct Scheduler {
    /// Tells its reads from those of an earlier one.
    epoch: u64,
    schedule: Schedule,
    /// In the order of delivery, each with its message once that is read.
    picks: VecDeque<(Pick, Option<Loaded>)>,
    cache: Cache,
    /// The messages of picks are being read.
    is_fetching: bool,
    /// Labels are being read.
    is_looking: bool,
    is_on_break: bool,
    /// A receiver that could take a message got none.
    is_awaited: bool,
    used_at: Duration,
    time: Time,
}

impl Pacing {
    /// A receiver waits for a read.
    pub(super) fn is_reading(&self) -> bool {
        self.scheduler.as_ref().is_some_and(|of| {
            of.is_fetching || (of.is_awaited && (of.is_looking || of.schedule.is_behind()))
        })
    }

    pub(super) const fn is_scheduling(&self) -> bool {
        self.scheduler.is_some()
    }
}

impl Delivering {
    fn wants_schedule(&self, now: Duration) -> bool {
        self.receivers.are_active(now)
            || self.pacing.as_ref().is_some_and(|pacing| now < pacing.counted_until)
    }
}

/// Whether a queue needs the scheduler. One that `is_paced` for its fairness keys stays so until their backlog is gone.
fn needs_pacing(state: &Queue, is_paced: bool) -> bool {
    let settings = state.settings();
    let short = if is_paced { 0 } else { bounds::keys_seen() as u64 };
    state.has_throttles()
        || !settings.ordering_key.is_empty()
        || settings.max_in_flight_per_key > 0
        || settings.debounces()
        || state.has_several_suspects()
        || !settings.fairness_weights.is_empty()
        || state.bands().any(|(band, of)| band.turn() == Turn::Key && of.fresh() > short)
}

impl Deliveries {
    fn pacing(&mut self, queue: QueueId) -> Option<&mut Pacing> {
        self.queues.get_mut(&queue)?.pacing.as_deref_mut()
    }

    fn scheduler<'a>(
        &mut self,
        shard: &'a mut Shard<impl Sink>,
        queue: QueueId,
    ) -> Option<(&mut Scheduler, QueueMut<'a>)> {
        let scheduler = self.queues.get_mut(&queue)?.pacing.as_mut()?.scheduler.as_mut()?;
        Some((scheduler, shard.state.queue_mut(queue)?))
    }

    /// Begins or ends the pacing of a queue, and brings its scheduler up to date. Says whether it has one.
    pub(crate) fn pace(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) -> bool {
        let Some(state) = shard.state.queue(queue) else { return false };
        let is_paced = self.paced.queues.contains(&queue);
        let (needs, has_throttles) = (needs_pacing(state, is_paced), state.has_throttles());
        if !(needs || is_paced || state.is_out_of_order())
            || shard.queues.get(&queue).is_none_or(|of| of.newer.is_some())
        {
            return false;
        }
        if !needs {
            self.end_pacing(shard, queue);
            return false;
        }
        let news = if has_throttles {
            let has_receivers = self.could_use_tokens(shard, queue);
            shard.shared.grantor.ledger().news(queue, has_receivers, shard.time.boot_us())
        } else {
            News::default()
        };
        if news.changed || !is_paced {
            self.load_rules(shard, queue);
        }
        self.start_scheduler(shard, queue);
        let Some((scheduler, mut state)) = self.scheduler(shard, queue) else { return false };
        scheduler.schedule.follow(&mut state);
        scheduler.schedule.wake(&news.freed, news.changed);
        if news.changed {
            scheduler.put_back(&state);
        }
        true
    }

    /// Takes the queue's settings, and the throttles in effect. The index is dropped if its labels are wrong for them.
    fn load_rules(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let (Some(state), Some(own)) = (shard.state.queue(queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        self.paced.busy.insert(queue);
        let ledger = state.has_throttles().then(|| shard.shared.grantor.ledger());
        let active = ledger.iter().flat_map(|ledger| ledger.of_queue(queue)).collect();
        let rules = Arc::new(Rules::new(shard.layout.key, state.settings(), active));
        let is_leased = ledger
            .is_some_and(|ledger| rules.throttles.iter().any(|(id, _)| ledger.is_shared(*id)));
        let Some(pacing) = &mut own.pacing else {
            own.pacing = Some(Box::new(Pacing {
                rules,
                is_leased,
                heard: BTreeMap::new(),
                limited: 0,
                counted_until: Duration::ZERO,
                scheduler: None,
            }));
            self.paced.queues.insert(queue);
            return;
        };
        pacing.is_leased = is_leased;
        let old = std::mem::replace(&mut pacing.rules, rules);
        if !old.labels_like(&pacing.rules) && !planted!("index_kept") {
            self.drop_scheduler(shard, queue);
        }
    }

    /// The queue has other settings.
    pub(super) fn reload_rules(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        self.declare_settings(shard, queue);
        if self.paced.queues.contains(&queue) {
            self.load_rules(shard, queue);
        }
    }

    /// Messages that have their tokens already must ask again.
    fn put_all_back(&mut self, shard: &mut Shard<impl Sink>) {
        for queue in self.paced.busy.clone() {
            if let Some((scheduler, state)) = self.scheduler(shard, queue) {
                scheduler.put_back(&state);
            }
        }
    }

    /// Starts the scheduler of a paced queue, or keeps it, if somebody receives.
    fn start_scheduler(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let now = shard.time.elapsed();
        let own = self.queues.get_mut(&queue).filter(|own| own.wants_schedule(now));
        let Some(own) = own else { return };
        let (Some(runtime), Some(mut state)) =
            (shard.queues.get_mut(&queue), shard.state.queue_mut(queue))
        else {
            return;
        };
        let Some(pacing) = own.pacing.as_deref_mut() else { return };
        let scheduler = pacing.scheduler.get_or_insert_with(|| {
            runtime.lanes.values_mut().for_each(|lane| lane.ahead.clear());
            self.paced.epoch += 1;
            self.paced.busy.insert(queue);
            let (rules, grantor) = (Arc::clone(&pacing.rules), Arc::clone(&shard.shared.grantor));
            Scheduler {
                epoch: self.paced.epoch,
                schedule: Schedule::new(
                    queue,
                    &mut state,
                    rules,
                    grantor,
                    shard.shared.index_budget.share(),
                ),
                picks: VecDeque::new(),
                cache: Cache::default(),
                is_fetching: false,
                is_looking: false,
                is_on_break: false,
                is_awaited: false,
                used_at: now,
                time: shard.time.clone(),
            }
        });
        scheduler.used_at = now;
    }

    pub(super) fn drop_scheduler(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let (Some(mut state), Some(runtime), Some(own)) = (
            shard.state.queue_mut(queue),
            shard.queues.get_mut(&queue),
            self.queues.get_mut(&queue),
        ) else {
            return;
        };
        if own.pacing.as_mut().and_then(|pacing| pacing.scheduler.take()).is_some() {
            state.unwatch();
            // Some of what was read ahead may be delivered by now.
            runtime.lanes.values_mut().for_each(|lane| lane.ahead.clear());
        }
    }

    fn end_pacing(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        self.drop_scheduler(shard, queue);
        self.paced.queues.remove(&queue);
        self.queues.entry(queue).and_modify(|own| own.pacing = None);
        if shard.state.queue(queue).is_some_and(Queue::is_out_of_order) {
            throttle_event(shard, queue, ThrottleEvent::OutOfOrder(false));
        }
    }

    /// Ends sessions that have lapsed, and frees what counts no more.
    pub(crate) fn maintain_pacing(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        let is_due = now >= self.paced.maintain_at;
        if is_due {
            self.paced.maintain_at = now + MAINTAIN_EVERY;
        }
        // A failover loses the time since the last event, and an idle owner would look only every two seconds.
        if shard.store.lead().is_some() && !shard.state.history.is_empty() {
            shard.next_tick = shard.next_tick.min(self.paced.maintain_at);
        }
        if !is_due && self.paced.pass.is_over() {
            if self.paced.is_tidying {
                self.tidy_buckets(shard);
            }
            return;
        }
        for queue in self.paced.next_queues() {
            self.lapse_sessions(shard, queue, now);
            let is_useless = self.scheduler(shard, queue).is_some_and(|(of, state)| {
                let idle = now.saturating_sub(of.used_at);
                if idle > MAINTAIN_EVERY {
                    of.cache = Cache::default();
                }
                idle > Duration::from_millis(bounds::index_kept_ms())
                    || (state.counts().ready == 0 && !of.schedule.index.is_empty())
            });
            if is_useless {
                self.drop_scheduler(shard, queue);
            }
            self.expire_held(shard, queue);
            self.pace(shard, queue);
            self.survey(shard, queue);
            self.take_break(shard, queue);
            let has_sessions =
                shard.state.queue(queue).is_some_and(|state| !state.sets().is_empty());
            if has_sessions || self.pacing(queue).is_some_and(|of| of.is_scheduling()) {
                self.paced.busy.insert(queue);
            }
        }
        if !self.paced.pass.is_over() {
            shard.next_tick = shard.next_tick.min(now + TICK);
        }
        self.shorten_stored_holds(shard);
        self.tidy_buckets(shard);
    }
}

fn throttle_event(shard: &mut Shard<impl Sink>, queue: QueueId, change: ThrottleEvent) {
    shard.event(Event::Throttle { queue, change }, None);
}
