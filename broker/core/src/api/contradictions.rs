//! Settings that are each within their bounds, but defeat each other. They get a warning, and no error.

use super::{OrderingKeyMissing, Overflow, QueueSettings, Rates, WhenDuplicate};

/// The default of `retry_delay_max_ms`.
pub(super) const RETRY_DELAY_MAX_MS: u64 = 3_600_000;

impl QueueSettings {
    /// The longest wait for a retry. The default of that bound gives way to a longer `retry_delay_ms`, which somebody has chosen.
    pub(crate) fn longest_retry_ms(&self) -> u64 {
        match self.retry_delay_max_ms {
            RETRY_DELAY_MAX_MS => self.retry_delay_ms.max(RETRY_DELAY_MAX_MS),
            chosen => chosen,
        }
    }

    /// A sentence for each setting that others keep from working as it says.
    #[must_use]
    pub fn contradictions(&self) -> Vec<String> {
        let Self { retry_delay_ms: delay, message_ttl_ms: ttl, max_messages: most, .. } = *self;
        let (longest, depth, mut all) = (self.longest_retry_ms(), self.max_queue_depth, Vec::new());
        if delay > self.retry_delay_max_ms {
            all.push(format!(
                "retry_delay_ms ({delay}) is above retry_delay_max_ms ({}), so the wait never doubles, and is at most {longest} ms",
                self.retry_delay_max_ms
            ));
        }
        let soonest = delay.min(longest).div_ceil(2);
        if self.max_attempts != 1 && (1..=soonest).contains(&ttl) {
            all.push(format!(
                "message_ttl_ms ({ttl}) ends before the first retry, for which retry_delay_ms waits at least {soonest} ms"
            ));
        }
        let drops = self.overflow == Overflow::DropOldest;
        if drops && most == 0 && self.max_bytes == 0 && !self.limits_ready() {
            all.push(
                "overflow is drop_oldest, but nothing is dropped without max_messages or max_bytes"
                    .to_owned(),
            );
        }
        // Delayed messages can take the rest of max_messages, but they are never dropped.
        let delayed = match self.max_delayed {
            _ if drops => 0,
            0 => u64::MAX,
            max => max,
        };
        if depth > 0 && most > depth.saturating_add(delayed) {
            all.push(format!(
                "max_queue_depth ({depth}) refuses publishes before max_messages ({most}) is reached"
            ));
        }
        if let Some(ready) = self.max_ready.filter(|ready| (1..=*ready).contains(&depth)) {
            all.push(format!(
                "max_queue_depth ({depth}) refuses publishes before max_ready ({ready}) applies"
            ));
        }
        if self.when_ordering_key_missing == OrderingKeyMissing::Unordered
            && self.ordering_key.is_empty()
        {
            all.push("when_ordering_key_missing has no effect without an ordering_key".to_owned());
        }
        if self.when_duplicate != WhenDuplicate::Keep && self.unique_key.is_empty() {
            all.push("when_duplicate has no effect without a unique_key".to_owned());
        }
        if self.max_in_flight_per_key == 0 && !self.concurrency_key.is_empty() {
            all.push("concurrency_key has no effect without max_in_flight_per_key".to_owned());
        }
        all
    }
}

impl Rates {
    /// As [`QueueSettings::contradictions`].
    pub(crate) fn contradictions(&self) -> Vec<String> {
        let node = self.node.per_second;
        let above = self.tiers.iter().filter(|(_, tier)| node > 0 && tier.per_second > node);
        let sentences = above.map(|(name, tier)| {
            format!(
                "rates.tiers.{name}.per_second ({}) is above rates.node.per_second ({node}), which is the limit of a whole node",
                tier.per_second
            )
        });
        sentences.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_contradiction_begins_where_a_setting_stops_working() {
        let drops = |most: u64| json!({ "overflow": "drop_oldest", "max_messages": most });
        let lives = |ttl: u64| json!({ "retry_delay_ms": 1_000, "message_ttl_ms": ttl });
        let waits = |most: u64| json!({ "retry_delay_ms": 9, "retry_delay_max_ms": most });
        for (fits, contradicts, says) in [
            (waits(9), waits(8), "at most 8 ms"),
            (json!({}), json!({ "retry_delay_ms": 3_600_001 }), "at most 3600001 ms"),
            (lives(501), lives(500), "before the first retry"),
            (drops(1), drops(0), "nothing is dropped"),
            (drops(10_000), drops(10_001), "max_queue_depth (10000)"),
            (json!({ "max_messages": 110_000 }), json!({ "max_messages": 110_001 }), "refuses"),
            (json!({}), json!({ "when_ordering_key_missing": "unordered" }), "no effect"),
            (json!({}), json!({ "when_duplicate": "replace" }), "no effect"),
            (json!({}), json!({ "concurrency_key": ["fairness_key"] }), "no effect"),
        ] {
            let [none, one] = [fits, contradicts]
                .map(|of| from_value::<QueueSettings>(of).unwrap().contradictions());
            assert!(none.is_empty() && one.len() == 1 && one[0].contains(says), "{none:?} {one:?}");
        }
    }
}
