//! Sessions: their sets of throttles begin, change and lapse.

use super::{MAINTAIN_EVERY, throttle_event};
use crate::api::{ActiveThrottle, Declaration, Fault, QueueId, THROTTLES_MAX};
use crate::event::{ThrottleEvent, ThrottleSet};
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::Shard;
use crate::reserve::Class;
use crate::state;
use crate::throttle::merge;
use std::time::Duration;

const SESSIONS_MAX: usize = 1_000;
/// So many sessions of a queue may begin even while the reserve or the memory is low.
const FEW_SESSIONS: usize = 32;
const LAPSE_MS: u32 = 60_000;

fn all_throttles(state: &state::Queue) -> Vec<ActiveThrottle> {
    merge(&state.settings().throttles, state.sets().values().flat_map(|set| &set.throttles))
}

impl Deliveries {
    /// Tells the grantor of the throttles in a queue's settings.
    pub(super) fn declare_settings(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue))
        else {
            return;
        };
        let all = all_throttles(state);
        if all.len() <= THROTTLES_MAX {
            return shard.shared.grantor.ledger().declare(queue, &runtime.meta.name, all);
        }
        // A session has come between the check of the settings and their change. Its next request is refused.
        for session in Vec::from_iter(state.sets().keys().cloned()) {
            let _ = self.replace_set(shard, queue, &session, ThrottleSet::default());
        }
    }

    /// Replaces a session's set, or renews it. A refused set changes nothing.
    pub(crate) fn declare_set(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        declaration: &Declaration,
    ) -> Result<(), Fault> {
        let Declaration { session, throttles, lapse } = declaration;
        let old = shard.state.queue(queue).and_then(|state| state.sets().get(session));
        let asked = lapse.and_then(|lapse| u32::try_from(lapse.as_millis()).ok());
        let lapse_ms = asked.or(old.map(|old| old.lapse_ms)).unwrap_or(LAPSE_MS);
        if !old.map_or(throttles.is_empty(), |old| {
            old.throttles == *throttles && old.lapse_ms == lapse_ms
        }) {
            let are_many =
                shard.state.queue(queue).is_some_and(|of| of.sets().len() >= FEW_SESSIONS);
            if old.is_none() && are_many && shard.memory.account().balance().free() == 0 {
                let why = "there is no memory for another session of this queue's throttles";
                return Err(crate::share::short_of_memory(why.to_owned()).into());
            }
            if !throttles.is_empty() && shard.funds.is_low && are_many {
                // Unlike other bookkeeping, it stays in snapshots.
                shard.admit(Class::NewWork, 1)?;
            }
            self.replace_set(
                shard,
                queue,
                session,
                ThrottleSet { throttles: throttles.clone(), lapse_ms },
            )?;
        }
        let now = shard.time.elapsed();
        if let Some(pacing) = self.pacing(queue).filter(|_| !throttles.is_empty()) {
            pacing.heard.insert(session.clone(), now);
        }
        Ok(())
    }

    fn replace_set(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        session: &str,
        set: ThrottleSet,
    ) -> Result<(), Fault> {
        let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue))
        else {
            return Err(shard.no_queue(queue));
        };
        let others = state.sets().iter().filter(|(id, _)| *id != session);
        let declared = others.clone().flat_map(|(_, set)| &set.throttles);
        let here = merge(&state.settings().throttles, declared.clone());
        let all = merge(&state.settings().throttles, declared.chain(&set.throttles));
        if !set.throttles.is_empty()
            && (others.count() >= SESSIONS_MAX || all.len() > THROTTLES_MAX)
        {
            let why = format!(
                "a queue has at most {THROTTLES_MAX} throttles and {SESSIONS_MAX} sessions"
            );
            return Err(Fault::ThrottlesFull(why.into()));
        }
        let mut ledger = shard.shared.grantor.ledger();
        ledger.check(queue, &runtime.meta.name, &here, &set.throttles)?;
        ledger.declare(queue, &runtime.meta.name, all);
        drop(ledger);
        self.pacing(queue).and_then(|pacing| pacing.heard.remove(session));
        throttle_event(shard, queue, ThrottleEvent::Declared(session.to_owned(), set));
        self.load_rules(shard, queue);
        Ok(())
    }

    pub(super) fn lapse_sessions(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        now: Duration,
    ) {
        let (Some(state), Some(own)) = (shard.state.queue(queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        let Some(pacing) = &mut own.pacing else { return };
        for session in own.receivers.sessions() {
            if let Some(heard) = pacing.heard.get_mut(session) {
                // The receive may go on until just before the next look.
                *heard = now + MAINTAIN_EVERY;
            }
        }
        let mut lapsed = Vec::new();
        for (session, set) in state.sets() {
            match pacing.heard.get(session) {
                // After a load each set has a whole lapse.
                None => drop(pacing.heard.insert(session.clone(), now)),
                Some(heard) if now > *heard + Duration::from_millis(set.lapse_ms.into()) => {
                    lapsed.push(session.clone())
                }
                Some(_) => {}
            }
        }
        for session in lapsed {
            // An empty set conflicts with nothing.
            let _ = self.replace_set(shard, queue, &session, ThrottleSet::default());
        }
    }

    /// Tells the grantor what a start has found, before anything is delivered.
    pub(crate) fn restore_throttles(&mut self, shard: &mut Shard<impl Sink>) {
        if !shard.state.history.is_empty() {
            self.paced.inherited = shard.shared.grantor.restore(&shard.state.history);
        }
        if let Some(lead) = shard.store.lead() {
            let (history, now) =
                (&shard.state.history, (shard.time.boot_us(), &shard.time.stamp()));
            shard.shared.grantor.ledger().begin_leasing(
                shard.layout.shard,
                lead.term(),
                history,
                now,
            );
        }
        let throttled = shard.state.queues().filter(|(_, state)| state.has_throttles());
        let throttled = throttled.filter(|_| !planted!("sets_forgotten"));
        for queue in Vec::from_iter(throttled.map(|(id, _)| id)) {
            if shard.queues.get(&queue).is_some_and(|of| of.newer.is_none()) {
                self.declare_settings(shard, queue);
                self.load_rules(shard, queue);
                self.lapse_sessions(shard, queue, shard.time.elapsed());
            }
        }
    }

    /// Tells it the next counts. While that gives true, more are left, and nothing may be delivered.
    pub(crate) fn restore_counts(&mut self, shard: &Shard<impl Sink>) -> bool {
        let rest = &mut self.paced.inherited;
        !rest.is_done() && shard.shared.grantor.ledger().restore_more(&shard.state.history, rest)
    }

    /// The queue is about to be deleted.
    pub(crate) fn end_sessions(&mut self, shard: &Shard<impl Sink>, queue: QueueId) {
        self.paced.queues.remove(&queue);
        if let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue))
            && state.has_throttles()
        {
            shard.shared.grantor.ledger().declare(queue, &runtime.meta.name, Vec::new());
        }
    }
}

/// The shard was loaded again. Receivers that still wait rely on their sets, so changes that were lost are written again.
pub(crate) fn keep_sets(shard: &mut Shard<impl Sink>, old: &state::Shard) {
    for (queue, old) in old.queues() {
        let Some(loaded) = shard.state.queue(queue).map(|state| state.sets().clone()) else {
            continue;
        };
        let ended = loaded.keys().filter(|id| !old.sets().contains_key(*id));
        for session in ended.chain(old.sets().keys()) {
            let set = old.sets().get(session);
            if set != loaded.get(session) {
                throttle_event(
                    shard,
                    queue,
                    ThrottleEvent::Declared(session.clone(), set.cloned().unwrap_or_default()),
                );
            }
        }
    }
}
