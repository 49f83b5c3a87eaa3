//! Figures and troubles for those who read them without asking.

use super::{Observer, Sink};
use crate::api::QueueId;
use crate::owner::publish::Publishes;
use crate::owner::shard::{Blocked, DEDUP_BYTES, Shard, report_share};
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Observer {
    /// Tells those who read numbers without asking.
    pub(crate) fn report(&mut self, shard: &mut Shard<impl Sink>, publishes: &mut Publishes) {
        report_share(
            &shard.shared.in_flight,
            &mut shard.reported_in_flight,
            shard.state.in_flight(),
        );
        let mut second = None;
        while let Some(queue) = shard.touched.pop_first() {
            shard.charge(queue);
            if let (Some(state), Some(runtime)) =
                (shard.state.queue(queue), shard.queues.get(&queue))
            {
                let second = *second.get_or_insert_with(|| shard.time.elapsed().as_secs());
                shard.shared.registry.report(queue, state, runtime, (second, &shard.time));
            }
            publishes.report_eased(shard, queue);
            shard.dirty.insert(queue);
        }
        shard.charge_own();
        shard.state.trim_buried(|all| shard.dedup.sharers(all));
        let dedup = shard.dedup.bytes() as u64;
        report_share(&shard.shared.dedup_bytes, &mut self.dedup_bytes, dedup);
        let all = shard.shared.dedup_bytes.load(Ordering::Relaxed);
        // What the other shards do not use, and an eighth of all in any case. After a start there may be more than all.
        let all = usize::try_from(all).unwrap_or(usize::MAX);
        let (free, over) = (DEDUP_BYTES.saturating_sub(all), all.saturating_sub(DEDUP_BYTES));
        let most = shard.dedup.bytes().saturating_add(free).saturating_sub(over);
        shard.dedup.set_max_bytes(most.max(DEDUP_BYTES / 8));
        shard.stats.marks = shard.dedup.len() as u64;
        shard.stats.marks_dropped = shard.dedup.dropped();
        *self.tally.lock() = shard.stats;
    }

    /// Tells those who read without asking whether a queue can be read and written, where that has changed.
    pub(crate) fn report_trouble(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        now: Duration,
    ) {
        let events = shard.events_trouble(now);
        let Some(runtime) = shard.queues.get_mut(&queue) else { return };
        runtime.forget_failed(now);
        let why = runtime.trouble().or(events);
        if self.troubles.get(&queue) != why.as_ref() {
            shard.shared.registry.report_trouble(queue, why.as_deref(), shard.time.wall_ms());
            match why {
                Some(why) => self.troubles.insert(queue, why),
                None => self.troubles.remove(&queue),
            };
        }
    }

    /// The same of all queues.
    pub(crate) fn report_troubles(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        for queue in shard.queues.keys().copied().collect::<Vec<_>>() {
            self.report_trouble(shard, queue, now);
        }
    }

    /// Tells all queues when the event log begins to take nothing, and when it takes events again.
    pub(crate) fn report_events_trouble(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        self.report_blocked(shard, shard.blocked());
        let fails = shard.events_trouble(now).is_some();
        if fails != self.events_fail {
            self.events_fail = fails;
            self.report_troubles(shard, now);
        }
    }

    fn report_blocked(&mut self, shard: &Shard<impl Sink>, cause: Option<Blocked>) {
        let before = std::mem::replace(&mut self.blocked, cause);
        if before != cause {
            shard.shared.registry.report_blocked(shard.layout.shard, before, cause);
        }
    }

    /// Gives all queues this trouble, while their shard cannot be loaded.
    pub(crate) fn report_all_trouble(&mut self, shard: &Shard<impl Sink>, why: &str) {
        self.report_blocked(shard, Blocked::if_read_only(why).or(self.blocked));
        let now_ms = shard.time.wall_ms();
        for queue in shard.queues.keys() {
            if self.troubles.get(queue).is_none_or(|last| last != why) {
                shard.shared.registry.report_trouble(*queue, Some(why), now_ms);
                self.troubles.insert(*queue, why.to_owned());
            }
        }
    }

    /// Another node takes the shard over: it counts in no figure of this one any more.
    pub(crate) fn withdraw(&mut self, shard: &mut Shard<impl Sink>) {
        shard.queues.values().for_each(|runtime| shard.shared.registry.forget(&runtime.meta));
        report_share(&shard.shared.in_flight, &mut shard.reported_in_flight, 0);
        report_share(&shard.shared.dedup_bytes, &mut self.dedup_bytes, 0);
        self.tally.lock().marks = 0;
        self.report_blocked(shard, None);
    }
}
