//! What a queue declares, as far as it is held to it: limits, times, pauses, and what may go without being consumed.

use super::known::{AGAIN, Known, MOVED};
use super::{Asked, Breach, Checker, Got};

/// Bands of priority.
pub(super) const BANDS: usize = 10;
/// Both clocks count whole milliseconds.
pub(super) const ROUND_MS: u64 = 2;
/// What lives longer than this must be consumed by the end of a run. Tenths of a second.
const SHORT_LIFE: u16 = 600;

/// The rules of a queue. By default there are none.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The most messages that it stores; 0 for no limit.
    pub max_messages: u64,
    /// The most bytes of them; 0 for no limit.
    pub max_bytes: u64,
    /// At these limits its oldest messages go, and not the new one.
    pub drops: bool,
    /// After so many deliveries a message is dead.
    pub max_attempts: u32,
    /// How long a message waits that was given back for the first time.
    pub retry_ms: u64,
    /// The longest such wait.
    pub retry_max_ms: u64,
    /// What has expired is kept as dead.
    pub keeps_expired: bool,
    /// The queue that its dead messages are moved to.
    pub dead_to: Option<u8>,
    /// Its dead messages are redriven until all are consumed.
    pub redriven: bool,
    /// It is purged, or deleted and declared again, while it is used.
    pub emptied: bool,
    /// It is deleted and declared again: numbers begin anew.
    pub reborn: bool,
    /// The time of a message is how long it waits, and not how long it lives.
    pub waits: bool,
    /// Its messages come in another order than they were published.
    pub loose: bool,
}

impl Default for Rules {
    fn default() -> Self {
        Self::NONE
    }
}

impl Rules {
    /// No rules.
    pub const NONE: Self = Self {
        max_messages: 0,
        max_bytes: 0,
        drops: false,
        max_attempts: u32::MAX,
        retry_ms: 0,
        retry_max_ms: 0,
        keeps_expired: false,
        dead_to: None,
        redriven: false,
        emptied: false,
        reborn: false,
        waits: false,
        loose: false,
    };

    /// A dead message is not the end of it.
    pub(super) fn keeps_dead(&self) -> bool {
        self.dead_to.is_some() || self.redriven
    }

    /// The shortest wait of a message that was given back after so many deliveries.
    pub(super) fn backoff_ms(&self, deliveries: u32) -> u64 {
        let doubled = 1_u64.checked_shl(deliveries.saturating_sub(1)).unwrap_or(u64::MAX);
        self.retry_ms.saturating_mul(doubled).min(self.retry_max_ms) / 2
    }
}

/// How long after a start a queue may take to drop again what a crash has brought back.
const DROPS_MS: u64 = 10_000;

/// What a message is published with.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Its priority.
    pub band: u8,
    /// The bytes of its payload.
    pub bytes: usize,
    /// How long it lives, in steps of 100 ms; 0 for ever. Where messages wait: how long it does.
    pub ttl_ms: u64,
}

/// The latest time that a queue was emptied from outside.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Emptied {
    /// What was stored before this is gone.
    before_ms: u64,
    /// What was published after this is there. No end while it goes on.
    after_ms: u64,
    /// How many went, as purges said.
    count: u64,
    /// One had no answer, and may have taken more.
    uncounted: bool,
}

impl Checker {
    /// Holds a queue to its rules. To be called before anything is published to it.
    pub fn hold(&mut self, queue: u8, rules: Rules) {
        self.queues[usize::from(queue)].rules = rules;
    }

    pub(super) fn rules(&self, queue: u8) -> Rules {
        self.queues[usize::from(queue)].rules
    }

    /// What the next publish of a message says of it. To be called before it is sent.
    pub fn shape(&mut self, slot: u64, shape: Shape) {
        let now_ms = self.now_as_kept();
        let known = self.known(slot);
        known.band = shape.band;
        known.bytes = u16::try_from(shape.bytes).unwrap_or(u16::MAX);
        known.ttl = u16::try_from(shape.ttl_ms / 100).unwrap_or(u16::MAX);
        if known.flags == 0 {
            known.sent_ms = now_ms;
        }
    }

    /// A message that must be stored takes room, or gives it back.
    pub(super) fn count_room(&mut self, queue: u8, before: (u64, u64), after: (u64, u64)) {
        let of = &mut self.queues[usize::from(queue)];
        let stored = &mut of.stored;
        *stored = (stored.0 + after.0 - before.0, stored.1 + after.1 - before.1);
        let (messages, bytes) = *stored;
        let Rules { max_messages, max_bytes, drops, .. } = of.rules;
        // What was dropped is not known yet, so that such a queue seems to hold more than it does.
        if drops || after.0 <= before.0 {
            return;
        }
        if (max_messages > 0 && messages > max_messages) || (max_bytes > 0 && bytes > max_bytes) {
            self.breach(
                Breach::Full,
                format!(
                    "queue {queue} has confirmed {messages} messages with {bytes} bytes that nobody finished; allowed are {max_messages} and {max_bytes}"
                ),
            );
        }
    }

    /// What a queue said that it stores.
    pub fn shown(&mut self, queue: u8, messages: u64, bytes: u64) {
        let Rules { max_messages, max_bytes, drops, .. } = self.rules(queue);
        let over =
            (max_messages > 0 && messages > max_messages) || (max_bytes > 0 && bytes > max_bytes);
        let back_ms = &mut self.queues[usize::from(queue)].back_ms;
        if !over {
            *back_ms = None;
        } else if self.is_cluster {
            // No client knows when a leader has changed.
            back_ms.get_or_insert(self.now_ms);
        }
        // A crash brings back what was dropped by an event that was not durable. Nothing that took its place was confirmed.
        let drops_again = drops && back_ms.is_some_and(|back_ms| self.now_ms < back_ms + DROPS_MS);
        if over && !drops_again {
            self.breach(
                Breach::Full,
                format!(
                    "queue {queue} shows {messages} messages with {bytes} bytes; allowed are {max_messages} and {max_bytes}"
                ),
            );
        }
    }

    /// Deliveries are stopped, by an answer that came now; or they may go on from now on.
    pub fn paused(&mut self, queue: u8, paused: bool) {
        let now_ms = self.now_ms;
        self.queues[usize::from(queue)].paused_ms = paused.then_some(now_ms);
    }

    /// A queue is about to be purged or deleted.
    pub fn emptying(&mut self, queue: u8) {
        self.queues[usize::from(queue)].emptied.after_ms = u64::MAX;
    }

    /// It was purged or deleted now, by a request that was first sent at `sent_ms`. It says how many messages went, unless
    /// there was an earlier try without an answer.
    pub fn emptied(&mut self, queue: u8, sent_ms: u64, count: u64, cut: bool) {
        let now_ms = self.now_ms;
        let emptied = &mut self.queues[usize::from(queue)].emptied;
        (emptied.before_ms, emptied.after_ms) = (sent_ms, now_ms);
        emptied.count += count;
        emptied.uncounted |= cut;
    }

    /// What holds for the time of a delivery. `first` says that it is the first one of its message.
    pub(super) fn check_time(&mut self, asked: &Asked, slot: u64, got: Got, first: bool) {
        let known = *self.known(slot);
        let queue = &self.queues[usize::from(asked.queue)];
        let (paused_ms, emptied, reborn) = (queue.paused_ms, queue.emptied, queue.rules.reborn);
        if paused_ms.is_some_and(|since| asked.ms > since) {
            self.breach(
                Breach::Paused,
                format!("message {slot} (number {}) comes from a paused queue", got.id),
            );
        }
        // When a dead letter was stored nobody knows; nor is it, as long as there is no answer.
        if known.is(MOVED) || known.stored_ms == 0 {
            return;
        }
        let stored_ms = u64::from(known.stored_ms);
        if stored_ms < emptied.before_ms && asked.ms > emptied.after_ms && (first || reborn) {
            self.out_of_turn(
                asked.queue,
                slot,
                Breach::Risen,
                format!("message {slot} (number {}) comes after its queue was emptied", got.id),
            );
        }
        if self.rules(asked.queue).waits {
            let due_ms = u64::from(known.sent_ms) + known.ttl_ms();
            if got.at_ms + ROUND_MS < due_ms {
                self.breach(
                    Breach::Early,
                    format!(
                        "message {slot} (number {}) comes at {} ms, and is due at {due_ms} ms",
                        got.id, got.at_ms
                    ),
                );
            }
            return;
        }
        let over_ms = stored_ms + known.ttl_ms() + ROUND_MS;
        if known.ttl > 0 && !known.is(AGAIN) && asked.ms > over_ms {
            self.breach(
                Breach::Expired,
                format!(
                    "message {slot} (number {}) had expired at {over_ms} ms, and is asked for at {} ms",
                    got.id, asked.ms
                ),
            );
        }
        if first && stored_ms < asked.passed[got.place()] {
            self.out_of_turn(asked.queue, slot,
                Breach::Order,
                format!(
                    "message {slot} (number {}, priority {}) was there when one of a lower priority was delivered, at {} ms",
                    got.id,
                    got.band,
                    asked.passed[got.place()]
                ),
            );
        }
        if first && stored_ms < asked.dropped_ms {
            self.out_of_turn(asked.queue, slot,
                Breach::Order,
                format!(
                    "message {slot} (number {}) was stored before one that was dropped as the oldest",
                    got.id
                ),
            );
        }
    }

    /// A message of this band was delivered: whatever is of a higher one, and was there then, must have been delivered before.
    pub(super) fn passed(&mut self, asked: &mut Asked, got: Got) {
        let queue = &mut self.queues[usize::from(asked.queue)];
        for band in got.place() + 1..BANDS {
            queue.passed[band] = queue.passed[band].max(asked.ms);
            asked.passed[band] = asked.passed[band].max(asked.ms);
        }
    }

    /// It may go without being consumed, sooner or later.
    pub(super) fn may_go(&self, known: &Known) -> bool {
        let rules = self.rules(known.queue);
        let mortal = !rules.keeps_expired && !rules.waits;
        let expires = (1..=SHORT_LIFE).contains(&known.ttl) && mortal;
        !known.is(MOVED) && (rules.emptied || expires)
    }

    /// It may have gone by now.
    pub(super) fn may_be_gone(&self, known: &Known) -> bool {
        let queue = &self.queues[usize::from(known.queue)];
        let sent_ms = u64::from(known.sent_ms);
        let mortal = !queue.rules.keeps_expired && !queue.rules.waits;
        let expires = known.ttl > 0 && mortal && !known.is(AGAIN);
        let expired = expires && sent_ms + known.ttl_ms() <= self.now_ms;
        // The hand-over of a clock's millisecond belongs to both sides.
        let emptied = queue.emptied.after_ms > 0 && sent_ms <= queue.emptied.after_ms;
        !known.is(MOVED) && (expired || emptied)
    }

    /// Purges said how many messages went: `gone` are missing for certain, and so may be `perhaps` more.
    pub(super) fn check_purged(&mut self, queue: u8, gone: u64, perhaps: u64) {
        let Emptied { after_ms, count, uncounted, .. } = self.queues[usize::from(queue)].emptied;
        let too_few = count < gone && !uncounted;
        if after_ms > 0 && (too_few || count > gone + perhaps) {
            self.breach(
                Breach::Lost,
                format!("queue {queue} says that {count} messages were purged, and {gone} to {} are missing", gone + perhaps),
            );
        }
    }
}
