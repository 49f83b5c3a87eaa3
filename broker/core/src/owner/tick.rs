//! What time brings: leases, delays and waits that end, and space that can be freed.

use super::shard::{Mode, Runtime};
use super::{Owner, TICK, deliver};
use std::time::Duration;

/// How often there is a tick while nothing is to happen by time alone.
const IDLE_TICK: Duration = Duration::from_secs(2);
/// Leases of one queue that are ended in one turn.
const EXPIRE_A_TURN: usize = 1_000;
/// How often a queue is looked at whose receivers only wait for a publish.
const RESTING_EVERY: Duration = Duration::from_millis(250);

impl Owner {
    /// Looks at what time brings. `benches/features/count-instructions.py` leaves it out by its name.
    #[inline(never)]
    pub(super) fn tick(&mut self) {
        let Self {
            shard, loader, observer, reclaimer, dead_letters, publishes, deliveries, ..
        } = self;
        let now = shard.time.elapsed();
        if now < shard.next_tick {
            return;
        }
        shard.next_tick = now + IDLE_TICK;
        if shard.mode != Mode::Running {
            return self.reload_when_idle(now);
        }
        let boot_ms = shard.time.boot_ms();
        deliveries.note_tick(boot_ms);
        deliveries.maintain_pacing(shard, now);
        shard.watched.extend(shard.state.due(boot_ms));
        shard.watched.retain(|queue| shard.queues.get(queue).is_none_or(|of| of.newer.is_none()));
        let mut queues: Vec<_> = shard.watched.iter().copied().collect();
        if now < self.resting_at {
            queues.retain(|queue| !deliveries.is_resting(shard, *queue, now));
        } else {
            self.resting_at = now + RESTING_EVERY;
        }
        for queue in queues {
            // Its messages may not have their states yet.
            if shard.queues.get(&queue).is_some_and(Runtime::is_restoring) {
                observer.report_trouble(shard, queue, now);
                shard.watched.remove(&queue);
                continue;
            }
            let next = deliveries.expire(shard, queue, EXPIRE_A_TURN);
            publishes.follow_up(shard, deliveries, next);
            let next = deliver::wake(shard, queue, EXPIRE_A_TURN);
            publishes.follow_up(shard, deliveries, next);
            deliveries.sweep_expired(shard, queue);
            deliver::end_hold(shard, queue, false);
            publishes.dispatch(shard, deliveries, queue);
            deliveries.end_waits(shard, queue, now);
            observer.report_trouble(shard, queue, now);
            publishes.forget_tenants(shard, queue);
            publishes.forget_unique(shard, queue);
            if !publishes.awaits_room(queue) {
                deliveries.forget_ahead(shard, queue, now);
            }
        }
        deliveries.apply_retention(shard);
        self.timetables.tick(shard);
        observer.report_events_trouble(shard, now);
        loader.note_ends(shard, now);
        reclaimer.tick(shard, loader, dead_letters, publishes, now);
        // A delay of days must not wake its owner forty times a second until then.
        if let Some((at, _)) = shard.state.next_change() {
            let wait = Duration::from_millis(at.saturating_sub(boot_ms));
            shard.next_tick = shard.next_tick.min(now + wait.max(TICK));
        }
    }
}
