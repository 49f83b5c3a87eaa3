//! What time brings: leases, delays and waits that end, and space that can be freed.

use super::shard::{Mode, Runtime, TICK};
use super::{Owner, deliver};
use crate::bounds;
use std::time::Duration;

/// How often there is a tick while nothing is to happen by time alone.
const IDLE_TICK: Duration = Duration::from_secs(2);
/// The same while receivers wait or messages are in flight.
const QUIET_TICK: Duration = Duration::from_millis(250);

impl Owner {
    /// Looks at what time brings, and says whether it has left queues for the next tick. `benches/features/count-instructions.py` leaves it out by its name.
    #[inline(never)]
    pub(super) fn tick(&mut self) -> bool {
        let Self {
            shard, loader, observer, reclaimer, dead_letters, publishes, deliveries, ..
        } = self;
        let now = shard.time.elapsed();
        if now < shard.next_tick {
            return false;
        }
        shard.next_tick = now + IDLE_TICK;
        if shard.mode != Mode::Running {
            self.reload_when_idle(now);
            return false;
        }
        let boot_ms = shard.time.boot_ms();
        deliveries.note_tick(boot_ms);
        deliveries.maintain_pacing(shard, now);
        for queue in shard.watched.next(shard.state.due(boot_ms), now) {
            // The messages of one that is being restored may not have their states yet.
            let is_served = |runtime: &Runtime| runtime.newer.is_none() && !runtime.is_restoring();
            if !shard.queues.get(&queue).is_some_and(is_served) {
                observer.report_trouble(shard, queue, now);
                shard.watched.remove(queue);
                continue;
            }
            let next = deliveries.expire(shard, queue, bounds::expire_a_turn());
            publishes.follow_up(shard, deliveries, next);
            let next = deliver::wake(shard, queue, bounds::expire_a_turn());
            publishes.follow_up(shard, deliveries, next);
            deliveries.sweep_expired(shard, queue);
            deliver::end_hold(shard, queue, false);
            publishes.dispatch(shard, deliveries, queue);
            deliveries.end_waits(shard, queue, now);
            observer.report_trouble(shard, queue, now);
            publishes.forget_tenants(shard, queue);
            publishes.forget_unique(shard, queue);
            if !publishes.awaits_room(queue) {
                deliveries.let_rest(shard, queue, now);
            }
        }
        deliveries.apply_retention(shard);
        self.timetables.tick(shard);
        self.topics.tick(shard, now);
        observer.report_events_trouble(shard, now);
        let dirty = self.freeing.next(|| shard.dirty.iter().copied().collect());
        loader.note_ends(shard, &dirty, now);
        reclaimer.tick(shard, loader, dead_letters, publishes, dirty, now);
        if shard.watched.len() > 0 || shard.state.in_flight() > 0 {
            let at = shard.watched.first_rest_ends().unwrap_or(Duration::MAX);
            shard.next_tick = shard.next_tick.min(at.clamp(now + TICK, now + QUIET_TICK));
        }
        // A delay of days must not wake its owner forty times a second until then.
        if let Some((at, _)) = shard.state.next_change() {
            let wait = Duration::from_millis(at.saturating_sub(boot_ms));
            shard.next_tick = shard.next_tick.min(now + wait.max(TICK));
        }
        shard.watched.is_within_pass() || !self.freeing.is_over()
    }
}
