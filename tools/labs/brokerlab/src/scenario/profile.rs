//! What a queue of `million` is for: the settings it is declared with, what is published to it, and what it is held to.

use crate::check::Rules;
use fastrand::Rng;
use serde_json::{Value, json};
use std::time::Duration;

/// What a queue is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    /// No rules
    Plain,
    /// `max_queue_depth`
    Depth,
    /// Priorities 0 to 9
    Priorities,
    /// Strict `max_messages` and `max_bytes`, and refusals
    Strict,
    /// The same, and the oldest go to the dead-letter queue
    Drops,
    /// Three attempts, then to the dead-letter queue
    Letters,
    /// Two attempts, then dead until an operator redrives them
    Redriven,
    /// Waits that double before each retry
    Retries,
    /// Times to live; what has expired is gone
    Mortal,
    /// Times to live; what has expired goes to the dead-letter queue
    Expired,
    /// Publishes with delays
    Delayed,
    /// Fairness keys
    Turns,
    /// Paused now and then
    Paused,
    /// Purged now and then
    Purged,
    /// Deleted and declared again now and then
    Reborn,
    /// The dead-letter queue; there is one wherever it is needed
    #[value(skip)]
    Dead,
}

/// Times to live in milliseconds, 0 for none: over soon, over if it has to wait, and never over in a run.
const TTLS: [u64; 6] = [0, 100, 500, 1_500, 4_000, 3_600_000];

/// Waits in milliseconds.
const DELAYS: [u64; 5] = [0, 100, 500, 1_500, 4_000];

impl Profile {
    /// Its dead messages are moved to the dead-letter queue.
    #[must_use]
    pub fn buries(self) -> bool {
        matches!(self, Self::Drops | Self::Letters | Self::Expired)
    }

    /// Settings of its queue; `depth` is the most messages where there is a limit.
    #[must_use]
    pub fn settings(self, depth: u64, dead: Option<&str>) -> Value {
        let rules = self.rules(depth, None);
        let mut settings = json!({
            "max_attempts": rules.max_attempts.min(1_000), "max_queue_depth": 0, "lease_ms": 5_000, "max_dead": 0,
            "max_messages": rules.max_messages, "max_bytes": rules.max_bytes, "retry_delay_ms": rules.retry_ms,
        });
        let mut set = |name: &str, value: Value| settings[name] = value;
        if rules.retry_ms > 0 {
            set("retry_delay_max_ms", json!(rules.retry_max_ms));
        }
        if self.buries() {
            set("dead_letter_queue", json!(dead));
        }
        match self {
            Self::Depth => set("max_queue_depth", json!(depth)),
            // Dead letters wait now and then until there is room for them.
            Self::Dead => set("max_queue_depth", json!(depth * 2)),
            Self::Drops => set("overflow", json!("drop_oldest")),
            Self::Expired => set("dead_letter_expired", json!(true)),
            Self::Delayed => set("max_delayed", json!(0)),
            _ => {}
        }
        settings
    }

    /// What its queue is held to; `dead` is the dead-letter queue.
    #[must_use]
    pub fn rules(self, depth: u64, dead: Option<u8>) -> Rules {
        let rules = Rules { dead_to: dead.filter(|_| self.buries()), ..Rules::default() };
        match self {
            // Payloads have 500 bytes or so: now the one limit is reached first, now the other.
            Self::Strict | Self::Drops => Rules {
                max_messages: depth,
                max_bytes: depth * 500,
                drops: self == Self::Drops,
                ..rules
            },
            Self::Letters => Rules { max_attempts: 3, ..rules },
            Self::Redriven => Rules { max_attempts: 2, redriven: true, ..rules },
            Self::Retries => Rules { retry_ms: 200, retry_max_ms: 1_000, ..rules },
            Self::Expired => Rules { keeps_expired: true, ..rules },
            Self::Delayed => Rules { waits: true, loose: true, ..rules },
            Self::Turns => Rules { loose: true, ..rules },
            Self::Purged => Rules { emptied: true, ..rules },
            Self::Reborn => Rules { emptied: true, reborn: true, ..rules },
            _ => rules,
        }
    }

    /// The priority of a message, if it says one.
    pub(super) fn priority(self, chance: &mut Rng) -> Option<u8> {
        let ranked = matches!(self, Self::Priorities | Self::Drops | Self::Letters);
        ranked.then(|| chance.u8(..10))
    }

    /// How long a message lives, if it says so.
    pub(super) fn ttl_ms(self, chance: &mut Rng) -> Option<u64> {
        let mortal = matches!(self, Self::Mortal | Self::Expired);
        chance.choice(&TTLS).copied().filter(|ttl_ms| mortal && *ttl_ms > 0)
    }

    /// How long a message waits, if it says so.
    pub(super) fn delay_ms(self, chance: &mut Rng) -> Option<u64> {
        chance.choice(&DELAYS).copied().filter(|delay_ms| self == Self::Delayed && *delay_ms > 0)
    }

    /// Whose a message is, if it says so.
    pub(super) fn fairness_key(self, chance: &mut Rng) -> Option<String> {
        let number = chance.u8(..6);
        (self == Self::Turns && number > 0).then(|| format!("sender-{number}"))
    }

    /// Whether a consumer may reject a message. Not in a strict queue: the bytes that it shows are then those that its limit counts.
    pub(super) fn may_reject(self, slot: u64) -> bool {
        self != Self::Strict && !self.is_keyed(slot)
    }

    /// How long its consumers wait between two receives: where there is a limit it must be reached.
    pub(super) fn pause(self) -> Duration {
        let limited = matches!(self, Self::Depth | Self::Strict | Self::Drops);
        if limited { Duration::from_millis(100) } else { Duration::ZERO }
    }

    /// Whether a message may have an idempotency key. A key is forgotten when its queue is deleted or its message dies, and a repeat is then
    /// rightly stored again. So only every other message may have one, which nobody rejects, and none that can die in another way.
    pub(super) fn is_keyed(self, slot: u64) -> bool {
        slot.is_multiple_of(2) && !self.buries() && !matches!(self, Self::Reborn | Self::Redriven)
    }

    /// Consumers of other queues may acknowledge its messages: it need not reach a limit, and they need not die.
    pub(super) fn takes_help(self) -> bool {
        self.pause().is_zero() && !self.is_rough()
    }

    /// Its consumers fail more often than others, so that messages die.
    pub(super) fn is_rough(self) -> bool {
        matches!(self, Self::Letters | Self::Redriven | Self::Retries)
    }
}
