//! How many messages new workers would get now. Nothing is counted until somebody asks.

use crate::api::{QueueId, Receive};
use crate::bounds;
use crate::owner::command::Startable;
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::Shard;
use std::time::Duration;

impl Deliveries {
    pub(crate) fn startable(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) -> Startable {
        let ready = shard.state.queue(queue).map_or(0, |state| state.delivery_counts().ready);
        let (max, wait) = (u32::try_from(ready).unwrap_or(u32::MAX) as usize, Duration::ZERO);
        let ask = Receive { max, wait, lease: None, consumer: None, concurrency: None };
        let count = self.allowed(shard, queue, &ask).unwrap_or(0) as u64;
        let mut found = Startable { queue, count, is_reading: false };
        if count > 0 {
            self.pace(shard, queue);
            self.limit_startable(shard, &mut found);
        }
        found
    }

    /// Applies throttles and keys, if the queue has any.
    fn limit_startable(&mut self, shard: &mut Shard<impl Sink>, found: &mut Startable) {
        let (queue, now, elapsed) = (found.queue, shard.time.boot_us(), shard.time.elapsed());
        if self.survey(shard, queue).closed.is_some() {
            found.count = 0;
            return;
        }
        let Some(pacing) = self.pacing(queue) else { return };
        let rooms =
            pacing.rules.common().map(|bucket| shard.shared.grantor.ledger().room(bucket, now));
        found.count = rooms.fold(found.count, u64::min);
        if !pacing.rules.tells_messages_apart() {
            return;
        }
        // Only its record knows a message's keys, so the logs are read ahead as for a receiver.
        pacing.counted_until = elapsed + Duration::from_millis(bounds::ahead_kept_ms());
        self.pace(shard, queue);
        let Some((scheduler, state)) = self.scheduler(shard, queue) else { return };
        found.count = found.count.min(scheduler.schedule.startable(&state, now));
        drop(state);
        self.take_break(shard, queue);
        self.look(shard, queue);
        let has_receivers = self.receivers(queue).is_some_and(|all| all.are_active(elapsed));
        let scheduler = self.pacing(queue).and_then(|pacing| pacing.scheduler.as_ref());
        found.is_reading = !has_receivers
            && scheduler.is_some_and(|scheduler| scheduler.is_looking || scheduler.is_on_break);
    }
}
