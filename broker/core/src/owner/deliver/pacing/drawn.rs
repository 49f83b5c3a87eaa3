//! Draws are written before their deliveries, so that a start never counts too little.

use super::throttle_event;
use crate::api::QueueId;
use crate::event::{Draws, NO_QUEUE, ThrottleEvent};
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::Shard;
use crate::throttle::Tokens;
use std::time::Duration;

/// Between two slices of a pass over buckets.
const TIDY_EVERY: Duration = Duration::from_millis(25);

impl Deliveries {
    /// The time now, and that of the oldest draw that may be pending.
    pub(super) fn pending_since(&mut self, shard: &Shard<impl Sink>) -> (u64, u64) {
        while self.paced.pending.pop_front_if(|(_, tokens)| tokens.strong_count() == 0).is_some() {}
        // The clock is read last: all that was dropped above was handed over by then.
        let now = shard.time.boot_us();
        let own = self.paced.pending.front().map_or(now + 1, |(at, _)| *at);
        (now, if now < self.paced.inherited.handed_by { 0 } else { own })
    }

    /// The event for the tokens of deliveries, if they have any.
    pub(super) fn drawn(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        tokens: &mut Tokens,
    ) -> Option<ThrottleEvent> {
        let watched = tokens.watch()?;
        let draws = self.pacing(queue)?.rules.throttles.iter().map(|(id, throttle)| {
            let buckets = tokens.buckets().filter(|of| of.throttle == *id).map(|of| of.hash);
            Draws { throttle: *id, keep_us: throttle.keep_us(), buckets: buckets.collect() }
        });
        let draws = draws.filter(|of| !of.buckets.is_empty()).collect();
        let (at_us, pending_since_us) = self.pending_since(shard);
        self.paced.pending.push_back((at_us, watched));
        Some(ThrottleEvent::Drawn {
            boot: shard.shared.grantor.boot,
            at_us,
            pending_since_us,
            draws,
        })
    }

    pub(super) fn tidy_buckets(&mut self, shard: &mut Shard<impl Sink>) {
        let (boot, (at_us, pending_since_us)) =
            (shard.shared.grantor.boot, self.pending_since(shard));
        self.paced.is_tidying = shard.shared.grantor.tidy(at_us);
        let history = &shard.state.history;
        if history.is_behind(boot, at_us, pending_since_us)
            || history.is_stale(at_us, shard.store.lead().is_some())
        {
            throttle_event(
                shard,
                NO_QUEUE,
                ThrottleEvent::Drawn { boot, at_us, pending_since_us, draws: Vec::new() },
            );
        }
        self.paced.is_tidying |= shard.state.history.tidy(boot, at_us, &shard.time.stamp());
        if self.paced.is_tidying {
            shard.next_tick = shard.next_tick.min(shard.time.elapsed() + TIDY_EVERY);
        }
    }
}
