//! Which settings of a queue an import decides. An operator's other changes stay.

use crate::arguments::{Asked, THROTTLES};
use plimsoll_broker_core::routing::QueueFlags;
use serde_json::{Map, Value};

/// From version 4 on, RabbitMQ gives a quorum queue a delivery limit of 20, which does not count the first delivery.
const DEFAULT_ATTEMPTS: u32 = 21;

#[derive(Debug)]
pub struct Settings {
    /// Those of a new queue.
    all: Map<String, Value>,
    decided: Vec<&'static str>,
    /// The same within the setting `topic`.
    retention: Vec<&'static str>,
    /// Where an earlier release has put a length, its value, and where it belongs now.
    moved: Vec<(&'static str, u64, &'static str)>,
    has_default_limit: bool,
}

impl Settings {
    /// An argument decides even if its value is the default. One that only `old` has is taken back.
    pub(super) fn new(old: Option<&QueueFlags>, new: &QueueFlags, has_default_limit: bool) -> Self {
        let both = || old.into_iter().chain([new]);
        let values = |name: &'static str| both().filter_map(move |of| of.arguments.0.get(name));
        let has = |name| values(name).any(|of| !of.is_null());
        let length = both().any(|of| Asked(of).config().max_ready.is_some());
        let bytes = has("x-max-length-bytes");
        let rejects = values("x-overflow").filter_map(Value::as_str).any(|of| of != "drop-head");
        let (overflow, letters) = (length || bytes || rejects, has("x-dead-letter-exchange"));
        let decided = [
            ("max_ready", length),
            ("max_ready_bytes", bytes),
            ("overflow", overflow),
            ("dead_letter_dropped", overflow && letters),
            ("dead_letter_expired", letters),
            ("message_ttl_ms", has("x-message-ttl")),
            ("max_attempts", has("x-delivery-limit")),
            ("throttles", has(THROTTLES)),
        ];
        let retention = [("retention_ms", has("x-max-age")), ("retention_bytes", bytes)];
        let moved = old.map(Asked).into_iter().flat_map(|old| {
            [
                ("max_messages", old.max_length().unwrap_or(0), "max_ready"),
                ("max_bytes", old.max_bytes().unwrap_or(0), "max_ready_bytes"),
            ]
        });
        Self {
            all: Asked(new).config().all_fields(),
            decided: decided.into_iter().filter_map(|(name, is)| is.then_some(name)).collect(),
            retention: retention.into_iter().filter_map(|(name, is)| is.then_some(name)).collect(),
            moved: moved.collect(),
            has_default_limit,
        }
    }

    /// Whether the file has the queue as a stream.
    #[must_use]
    pub fn is_stream(&self) -> bool {
        self.all.get("topic").is_some_and(Value::is_object)
    }

    /// The queue's settings after the import. `now` is none if it does not exist.
    #[must_use]
    pub fn applied_to(&self, now: Option<&Map<String, Value>>) -> Map<String, Value> {
        let mut settings = now.unwrap_or(&self.all).clone();
        for &(from, length, to) in &self.moved {
            if !settings.contains_key(to) && settings.get(from).is_some_and(|of| *of == length) {
                settings.insert(from.to_owned(), 0.into());
            }
        }
        let decided = self.all.iter().filter(|(name, _)| self.decided.contains(&name.as_str()));
        settings.extend(decided.map(|(name, value)| (name.clone(), value.clone())));
        if let (Some(Value::Object(topic)), Some(new)) =
            (settings.get_mut("topic"), self.all.get("topic"))
        {
            topic.extend(self.retention.iter().map(|name| ((*name).to_owned(), new[name].clone())));
        }
        if self.has_default_limit && settings.get("max_attempts").is_some_and(|max| *max == 0) {
            settings.insert("max_attempts".to_owned(), DEFAULT_ATTEMPTS.into());
        }
        settings
    }
}
