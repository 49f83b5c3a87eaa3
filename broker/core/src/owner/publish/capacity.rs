//! What a queue's own limits let in. Pure: all that is known is in [`Capacity`].

use crate::api::{Counts, Overflow, QueueSettings, Turn, UNIQUE_DEPTH_MAX};
use crate::owner::shard::Amount;

/// How far a publish that may exceed the limits can do so. It covers all that can wait in one connection of AMQP.
pub(super) const MARGIN: Amount = Amount { messages: 4_096, bytes: 4 << 20 };

/// Why the next message has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// A limit is reached: the setting's name, what there is, what is allowed.
    Full { limit: &'static str, there: u64, max: u64 },
    /// It alone is larger than `max_bytes` or `max_ready_bytes`.
    TooLarge { len: u64, max: u64 },
}

impl Stop {
    /// With the count that the queue has once these messages are in it.
    pub(crate) fn after(mut self, more: Amount) -> Self {
        if let Self::Full { limit, there, .. } = &mut self {
            *there += if limit.ends_with("_bytes") { more.bytes } else { more.messages };
        }
        self
    }
}

/// A waiting message that leaves when a newer one with its unique key is stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replaced {
    pub(super) is_delayed: bool,
    pub(super) bytes: u64,
}

/// A queue as its limits see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity<'a> {
    pub(super) settings: &'a QueueSettings,
    pub(super) counts: Counts,
    /// All that is stored and not dead.
    pub(super) stored: Amount,
    /// The part of it that nothing may drop: in flight, or given back and not ready yet.
    pub(super) held: Amount,
    /// On its way to the disk, or perhaps there.
    pub(super) staged: Amount,
    /// Those of them that have a delay.
    pub(super) delaying: Amount,
    /// A message that was let in waits for room, whatever is dropped.
    pub(super) stuck: bool,
    /// Gone, but by events that are not durable yet: after a crash it would be there again.
    pub(super) freeing: Amount,
    /// So many of the next messages are within their tenant's share, and neither `max_queue_depth` nor `max_delayed` stops them.
    pub(super) within_share: u64,
    /// Receivers wait for so many messages, which therefore need no room among the ready ones.
    pub(super) wanted: u64,
    /// The next messages may use [`MARGIN`].
    pub(super) may_exceed: bool,
    /// A worker of this queue publishes the next messages, so `max_queue_depth` does not stop them.
    pub(super) passes_depth: bool,
}

impl Capacity<'_> {
    /// How many of the next messages, of these sizes and of such a band, there is room for; and what stops the first that has
    /// none.
    pub(crate) fn fits(
        &self,
        turn: Turn,
        sizes: impl IntoIterator<Item = u64>,
    ) -> (usize, Option<Stop>) {
        self.fit(sizes.into_iter().map(|size| (turn, size, None)))
    }

    /// The same of messages of several bands.
    pub(super) fn fit(
        &self,
        messages: impl IntoIterator<Item = (Turn, u64, Option<Replaced>)>,
    ) -> (usize, Option<Stop>) {
        let (mut more, mut later) = (Amount::default(), Amount::default());
        for (at, (turn, size, old)) in messages.into_iter().enumerate() {
            let (delayed, one) = (turn == Turn::Due, Amount { messages: 1, bytes: size });
            if let Some(stop) = self.stop(delayed, more, later, size, old) {
                return (at, Some(stop));
            }
            more = more.plus(one);
            later = if delayed { later.plus(one) } else { later };
        }
        (usize::MAX, None)
    }

    /// What stops a message that comes with `more`, of which those of `later` have a delay. A limit counts only what it adds to `old`.
    fn stop(
        &self,
        delayed: bool,
        more: Amount,
        later: Amount,
        size: u64,
        old: Option<Replaced>,
    ) -> Option<Stop> {
        let QueueSettings {
            max_queue_depth, max_delayed, max_messages, max_bytes, overflow, ..
        } = *self.settings;
        let drops = overflow == Overflow::DropOldest;
        if max_bytes > 0 && size > max_bytes {
            return Some(Stop::TooLarge { len: size, max: max_bytes });
        }
        // What is dropped makes room as long as something can be: only what is held stands in the way.
        let stored = self.stored.plus(self.freeing).plus(self.staged);
        let held = self.held.plus(self.delaying);
        let there = if drops { held.plus(later) } else { stored.plus(more) };
        let stuck = self.stuck && drops;
        let margin = if self.may_exceed { MARGIN } else { Amount::default() };
        let reaches = |count: u64, max: u64| count >= max.saturating_add(margin.messages);
        let beyond = |old: Option<Replaced>| Amount {
            messages: old.is_none().into(),
            bytes: size.saturating_sub(old.map_or(0, |of| of.bytes)),
        };
        // Above a limit that was lowered, it would wait for room after the old one is gone.
        let adds =
            beyond(old.filter(|of| !drops || (of.is_delayed && self.can_hold(Amount::default()))));
        let adds_to_state = beyond(old.filter(|of| of.is_delayed == delayed));
        if max_messages > 0
            && ((adds.messages > 0 && reaches(there.messages, max_messages)) || stuck)
        {
            let (limit, there) = ("max_messages", there.messages);
            return Some(Stop::Full { limit, there, max: max_messages });
        }
        let is_over =
            || there.bytes.saturating_add(adds.bytes) > max_bytes.saturating_add(margin.bytes);
        if max_bytes > 0 && ((!adds.is_nothing() && is_over()) || stuck) {
            return Some(Stop::Full { limit: "max_bytes", there: there.bytes, max: max_bytes });
        }
        if self.settings.limits_ready() {
            let (max, coming) = (self.settings.max_ready_bytes, self.staged.less(self.delaying));
            let coming = coming.plus(more.less(later));
            if max > 0 && size > max {
                return Some(Stop::TooLarge { len: size, max });
            } else if !drops
                && !delayed
                && coming.messages >= self.wanted
                && !adds_to_state.is_nothing()
            {
                let messages = if adds_to_state.messages == 0 { u64::MAX } else { margin.messages };
                if let Some(stop) =
                    self.stop_ready(coming, adds_to_state, Amount { messages, ..margin })
                {
                    return Some(stop);
                }
            }
        }
        if adds_to_state.messages == 0 {
            return None;
        }
        if delayed {
            let there = self.counts.delayed + self.delaying.messages + later.messages;
            let (limit, max) = ("max_delayed", max_delayed);
            let is_full = max > 0
                && reaches(there, max)
                && more.messages >= self.within_share
                && self.settings.is_queue();
            return is_full.then_some(Stop::Full { limit, there, max });
        }
        let depth = self.counts.depth() + self.staged.messages + more.less(later).messages;
        // A queue that drops at a lower count never gets deeper.
        let bounded = drops && (1..=max_queue_depth).contains(&max_messages);
        let passes =
            self.passes_depth && (self.settings.unique_key.is_empty() || depth < UNIQUE_DEPTH_MAX);
        let is_exempt =
            bounded || passes || !self.settings.is_queue() || more.messages < self.within_share;
        if max_queue_depth > 0 && reaches(depth, max_queue_depth) && !is_exempt {
            let limit = "max_queue_depth";
            return Some(Stop::Full { limit, there: depth, max: max_queue_depth });
        }
        None
    }

    fn ready(&self) -> Amount {
        // Bytes may be estimates, as after damage.
        if self.counts.ready == 0 { Amount::default() } else { self.stored.less(self.held) }
    }

    /// How far the ready messages and `coming` are above their limits.
    pub(super) fn over_ready(&self, coming: Amount) -> Amount {
        let QueueSettings { max_ready, max_ready_bytes: max, .. } = *self.settings;
        let bytes = if max == 0 { u64::MAX } else { max };
        self.ready().plus(coming).less(Amount { messages: max_ready.unwrap_or(u64::MAX), bytes })
    }

    /// The limit on ready messages that `more` would exceed by over `margin`, after `coming`.
    fn stop_ready(&self, coming: Amount, more: Amount, margin: Amount) -> Option<Stop> {
        let (there, over) =
            (self.ready().plus(coming), self.over_ready(coming.plus(more)).less(margin));
        if let Some(max) = self.settings.max_ready.filter(|_| over.messages > 0) {
            return Some(Stop::Full { limit: "max_ready", there: there.messages, max });
        }
        let (limit, max) = ("max_ready_bytes", self.settings.max_ready_bytes);
        (over.bytes > 0).then_some(Stop::Full { limit, there: there.bytes, max })
    }

    /// So much more has room if all goes that can be dropped.
    pub(super) fn can_hold(&self, more: Amount) -> bool {
        let QueueSettings { max_messages, max_bytes, .. } = *self.settings;
        let then = self.held.plus(more);
        (max_messages == 0 || then.messages <= max_messages)
            && (max_bytes == 0 || then.bytes <= max_bytes)
    }

    /// The size of the largest message that can ever fit.
    pub(crate) fn largest(&self) -> u64 {
        let limits = [self.settings.max_bytes, self.settings.max_ready_bytes];
        limits.into_iter().filter(|max| *max > 0).min().unwrap_or(u64::MAX)
    }

    /// The strict limit that `more` would exceed, if nothing were dropped.
    pub(crate) fn has_no_free(&self, more: Amount) -> Option<Stop> {
        let QueueSettings { max_messages, max_bytes, .. } = *self.settings;
        let there = self.stored.plus(self.freeing).plus(self.staged);
        let then = there.plus(more);
        if more.messages == 1 && more.bytes > self.largest() {
            return Some(Stop::TooLarge { len: more.bytes, max: self.largest() });
        }
        if max_messages > 0 && then.messages > max_messages {
            let there = there.messages;
            return Some(Stop::Full { limit: "max_messages", there, max: max_messages });
        }
        let over = max_bytes > 0 && then.bytes > max_bytes;
        over.then_some(Stop::Full { limit: "max_bytes", there: there.bytes, max: max_bytes })
            .or_else(|| self.stop_ready(self.staged.less(self.delaying), more, Amount::default()))
    }

    /// A tenth of what a limit allows is free: a queue that only just goes below it is full again at once.
    pub(super) fn is_eased(&self, limit: &str) -> bool {
        let (there, max) = match limit {
            "max_messages" => (self.stored.messages, self.settings.max_messages),
            "max_bytes" => (self.stored.bytes, self.settings.max_bytes),
            "max_ready" => (self.counts.ready, self.settings.max_ready.unwrap_or(0)),
            "max_ready_bytes" => (self.ready().bytes, self.settings.max_ready_bytes),
            "max_delayed" => (self.counts.delayed, self.settings.max_delayed),
            _ => (self.counts.depth(), self.settings.max_queue_depth),
        };
        max == 0 || there <= max - max.div_ceil(10)
    }

    /// What would have to go if `coming` were stored too; nothing in a queue that drops nothing.
    pub(super) fn over(&self, coming: Amount) -> Amount {
        let QueueSettings { max_messages, max_bytes, overflow, .. } = *self.settings;
        if overflow == Overflow::Reject {
            return Amount::default();
        }
        let or_all = |max: u64| if max == 0 { u64::MAX } else { max };
        let allowed = Amount { messages: or_all(max_messages), bytes: or_all(max_bytes) };
        self.stored.plus(coming).less(allowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(max_messages: u64, max_bytes: u64, overflow: Overflow) -> QueueSettings {
        QueueSettings { max_messages, max_bytes, overflow, ..QueueSettings::default() }
    }

    /// `ready` and `in_flight` messages of ten bytes each.
    fn capacity(settings: &QueueSettings, ready: u64, in_flight: u64, staged: u64) -> Capacity<'_> {
        let amount = |messages| Amount { messages, bytes: messages * 10 };
        Capacity {
            settings,
            wanted: 0,
            counts: Counts { ready, in_flight, ..Counts::default() },
            stored: amount(ready + in_flight),
            held: amount(in_flight),
            staged: amount(staged),
            delaying: Amount::default(),
            stuck: false,
            freeing: Amount::default(),
            within_share: 0,
            may_exceed: false,
            passes_depth: false,
        }
    }

    fn full(limit: &'static str, there: u64, max: u64) -> Option<Stop> {
        Some(Stop::Full { limit, there, max })
    }

    #[test]
    fn q4_what_is_stored_in_flight_and_on_its_way_counts() {
        let reject = settings(10, 0, Overflow::Reject);
        assert_eq!(
            capacity(&reject, 3, 3, 2).fits(Turn::Arrival, [10; 5]),
            (2, full("max_messages", 10, 10))
        );
        assert_eq!(
            capacity(&reject, 0, 10, 0).fits(Turn::Arrival, [10]),
            (0, full("max_messages", 10, 10))
        );
        let reject = settings(0, 100, Overflow::Reject);
        assert_eq!(
            capacity(&reject, 3, 3, 2).fits(Turn::Arrival, [10, 11]),
            (1, full("max_bytes", 90, 100))
        );
        assert_eq!(capacity(&reject, 3, 3, 2).fits(Turn::Arrival, [10, 10]), (usize::MAX, None));
        let freeing = Amount { messages: 1, bytes: 20 };
        let freed = Capacity { freeing, ..capacity(&reject, 3, 3, 2) };
        assert_eq!(
            freed.fits(Turn::Arrival, [10]),
            (0, full("max_bytes", 100, 100)),
            "a crash brings it back"
        );
        assert_eq!(
            capacity(&reject, 0, 0, 0).fits(Turn::Arrival, [101]).1,
            Some(Stop::TooLarge { len: 101, max: 100 })
        );
    }

    #[test]
    fn what_drops_the_oldest_is_full_only_of_what_is_in_flight() {
        let drops = settings(10, 100, Overflow::DropOldest);
        assert_eq!(capacity(&drops, 1, 9, 8).fits(Turn::Arrival, [10; 50]), (usize::MAX, None));
        assert_eq!(
            capacity(&drops, 0, 10, 0).fits(Turn::Arrival, [10]),
            (0, full("max_messages", 10, 10))
        );
        assert_eq!(
            capacity(&drops, 1, 9, 0).fits(Turn::Arrival, [11]),
            (0, full("max_bytes", 90, 100))
        );
        let over = capacity(&drops, 4, 6, 0).over(Amount { messages: 2, bytes: 30 });
        assert_eq!(over, Amount { messages: 2, bytes: 30 });
        assert!(capacity(&drops, 4, 4, 0).over(Amount { messages: 2, bytes: 20 }).is_nothing());
    }

    #[test]
    fn q4_delays_have_a_limit_of_their_own() {
        let settings = QueueSettings {
            max_queue_depth: 1,
            max_delayed: 5,
            ..settings(0, 0, Overflow::Reject)
        };
        let counts = Counts { ready: 9, delayed: 2, ..Counts::default() };
        let delaying = Amount { messages: 1, bytes: 10 };
        let capacity = Capacity { counts, delaying, ..capacity(&settings, 9, 0, 1) };
        assert_eq!(capacity.fits(Turn::Due, [1; 9]), (2, full("max_delayed", 5, 5)));
        assert_eq!(capacity.fits(Turn::Key, [1; 9]), (0, full("max_queue_depth", 10, 1)));
        // What waits for its time cannot give way: it counts as what is in flight does.
        let drops =
            QueueSettings { max_messages: 4, overflow: Overflow::DropOldest, ..settings.clone() };
        let held = Amount { messages: 2, bytes: 20 };
        let capacity = Capacity { settings: &drops, held, ..capacity };
        assert_eq!(capacity.fits(Turn::Due, [1; 9]), (1, full("max_messages", 4, 4)));
    }

    #[test]
    fn limits_on_ready_messages_leave_out_what_is_held_or_wanted() {
        let [reject, drops] = [Overflow::Reject, Overflow::DropOldest].map(|overflow| {
            QueueSettings { max_ready: Some(4), max_ready_bytes: 50, ..settings(0, 0, overflow) }
        });
        let queue = capacity(&reject, 2, 9, 1);
        assert_eq!(queue.fits(Turn::Arrival, [10; 3]), (1, full("max_ready", 4, 4)));
        assert_eq!(queue.fits(Turn::Arrival, [21]), (0, full("max_ready_bytes", 30, 50)));
        assert_eq!(queue.fits(Turn::Due, [10; 3]).1, None);
        assert_eq!(Capacity { wanted: 8, ..queue }.fits(Turn::Arrival, [10; 9]).0, 7);
        let queue = capacity(&drops, 6, 9, 0);
        assert_eq!(
            queue.fits(Turn::Arrival, [50, 51]),
            (1, Some(Stop::TooLarge { len: 51, max: 50 }))
        );
        assert_eq!(queue.over_ready(Amount::default()), Amount { messages: 2, bytes: 10 });
    }

    #[test]
    fn each_limit_is_exceeded_by_the_margin_at_most() {
        for (settings, ready, size, fit) in [
            (settings(10, 0, Overflow::Reject), 9, 1, 4_096),
            (settings(0, 1 << 20, Overflow::Reject), 0, 1 << 20, 4),
            (settings(0, 0, Overflow::Reject), 9_999, 1, 4_096),
        ] {
            let capacity = Capacity { may_exceed: true, ..capacity(&settings, ready, 1, 0) };
            assert_eq!(capacity.fits(Turn::Arrival, vec![size; 5_000]).0, fit);
        }
    }

    /// The soft limit has a default: with it a queue of 10,000 that drops its oldest would have refused instead.
    #[test]
    fn the_depth_refuses_where_nothing_else_bounds_it() {
        let plain = settings(0, 0, Overflow::Reject);
        assert_eq!(
            capacity(&plain, 9_998, 1, 0).fits(Turn::Arrival, [1; 3]),
            (1, full("max_queue_depth", 10_000, 10_000))
        );
        let drops = settings(10_000, 0, Overflow::DropOldest);
        assert_eq!(capacity(&drops, 10_000, 0, 5).fits(Turn::Arrival, [1; 3]), (usize::MAX, None));
        let more = settings(10_001, 0, Overflow::DropOldest);
        assert_eq!(
            capacity(&more, 10_000, 0, 0).fits(Turn::Arrival, [1]).1,
            full("max_queue_depth", 10_000, 10_000)
        );
    }
}
