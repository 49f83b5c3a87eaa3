//! Schedules: what is published when.

use super::{Band, Fault, NewMessage, is_default};
use crate::name::QueueName;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most schedules of one queue.
pub(crate) const SCHEDULES_MAX: usize = 10_000;
/// The most bytes of a schedule's message, as JSON.
pub const SCHEDULED_MESSAGE_MAX: usize = 16 << 10;
/// The header with the name of the schedule that has published a message.
pub(crate) const SCHEDULE_HEADER: &str = "plimsoll-schedule";
/// The header with its due time in Unix milliseconds. A run on request has none.
pub(crate) const DUE_HEADER: &str = "plimsoll-due-ms";

/// When a schedule publishes, and what. It has either `cron` or `every_ms`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduleDefinition {
    /// Minute, hour, day of the month, month and day of the week; a sixth field in front is the second. At most 255 bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cron: Option<String>,
    /// The zone of `cron`, such as `Europe/Berlin`; UTC by default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub time_zone: Option<String>,
    /// It is due at each multiple of this in Unix time, 1000 to 31536000000.
    #[serde(default, skip_serializing_if = "is_default")]
    pub every_ms: Option<u64>,
    /// What becomes of due times that are more than a minute late; `latest` by default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed: Missed,
    /// A due time is skipped while the schedule's last message is ready, delayed or in flight.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skip_if_unfinished: bool,
    /// At most 16384 bytes as JSON; empty by default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub message: ScheduledMessage,
}

/// What becomes of due times that are more than a minute late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Missed {
    /// The latest one is published, unless a later one is on time.
    #[default]
    Latest,
    /// The latest 1000 are published, the oldest first.
    All,
    /// None is published.
    Skip,
}

/// What a schedule publishes. The fields are those of a publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ScheduledMessage {
    /// The payload as text.
    #[serde(default, skip_serializing_if = "is_default")]
    pub payload: Option<String>,
    /// Or in base64, with padding.
    #[serde(default, skip_serializing_if = "is_default")]
    pub payload_base64: Option<String>,
    /// The broker adds `plimsoll-schedule` and `plimsoll-due-ms`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    /// Returned with the message as it came.
    #[serde(default, skip_serializing_if = "is_default")]
    pub content_type: Option<String>,
    /// Returned with the message as it came.
    #[serde(default, skip_serializing_if = "is_default")]
    pub correlation_id: Option<String>,
    /// 0 to 9, 4 by default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: Option<u8>,
    /// How long it lives from its publish on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ttl_ms: Option<u64>,
    /// Messages with different keys take turns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fairness_key: Option<String>,
}

impl ScheduledMessage {
    /// The message of one run. Its bounds are not checked.
    pub(crate) fn of_run(
        &self,
        name: &QueueName,
        due_ms: Option<u64>,
    ) -> Result<NewMessage, Fault> {
        let invalid = |why: &str| Fault::Invalid(format!("message: {why}").into());
        let payload = match (&self.payload, &self.payload_base64) {
            (text, None) => text.clone().unwrap_or_default().into_bytes(),
            (None, Some(text)) => {
                STANDARD.decode(text).map_err(|_| invalid("payload_base64 is not base64"))?
            }
            _ => return Err(invalid("expected either payload or payload_base64")),
        };
        if [SCHEDULE_HEADER, DUE_HEADER].iter().any(|own| self.headers.contains_key(*own)) {
            return Err(invalid("the broker sets plimsoll-schedule and plimsoll-due-ms"));
        }
        let mut headers = super::Headers::from_iter(&self.headers);
        headers.push(SCHEDULE_HEADER, name.as_str());
        headers.extend(due_ms.map(|due_ms| (DUE_HEADER, due_ms.to_string())));
        let priority = self.priority.map_or(Some(Band::DEFAULT), Band::new);
        Ok(NewMessage {
            payload: payload.into(),
            headers,
            content_type: self.content_type.clone(),
            correlation_id: self.correlation_id.clone(),
            priority: priority.ok_or_else(|| invalid("a priority is 0 to 9"))?,
            ttl_ms: self.ttl_ms,
            fairness_key: self.fairness_key.clone(),
            ..NewMessage::default()
        })
    }
}

/// A schedule, and how far it is. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "Schedule"))]
pub struct ScheduleView {
    /// The queue that it publishes to.
    pub queue: String,
    /// Its name in that queue.
    pub name: String,
    /// As it was set.
    pub cron: Option<String>,
    /// As it was set; null for UTC.
    pub time_zone: Option<String>,
    /// As it was set.
    pub every_ms: Option<u64>,
    /// As it was set.
    pub missed: Missed,
    /// As it was set.
    pub skip_if_unfinished: bool,
    /// Null in lists, and for a token that has neither of the rights `consume` and `declare`.
    pub message: Option<ScheduledMessage>,
    /// Nothing is due while it is paused.
    pub paused: bool,
    /// The next due times; none while it is paused. One in the past waits to be published.
    pub next_ms: Vec<u64>,
    /// Its last message.
    pub last: Option<ScheduleRun>,
    /// The last due time that was skipped, because it was missed or an earlier message was unfinished.
    pub skipped_ms: Option<u64>,
    /// Why it cannot publish now. After a refusal it tries again within 5 seconds.
    pub error: Option<String>,
}

/// A message that a schedule has published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct ScheduleRun {
    /// Its id in its queue.
    pub id: String,
    /// Its due time. Null for a run on request.
    pub due_ms: Option<u64>,
    /// When it was published.
    pub published_ms: u64,
    /// It is ready, delayed or in flight.
    pub unfinished: bool,
}

/// A page of schedules, by queue and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "Schedules"))]
pub struct SchedulePage {
    /// Each with its next due time, and without its message.
    pub schedules: Vec<ScheduleView>,
    /// The value of `after` for the next page. Null on the last one.
    pub next: Option<String>,
}

/// The response to a run on request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct ScheduleRan {
    /// The id of the message.
    pub id: String,
}

/// The response to a run on request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "ScheduleRan"))]
pub struct ScheduleOutcome {
    /// The id of the message.
    pub id: String,
    /// Nothing was published, because the unfinished message `id` has the same unique key.
    #[serde(default)]
    pub duplicate: bool,
}

/// Chooses a page of schedules.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScheduleSelection {
    /// The names of their queues begin with this.
    pub(crate) prefix: String,
    /// They come after this queue and name.
    pub(crate) after: Option<(QueueName, QueueName)>,
    /// The most that are returned.
    pub(crate) limit: usize,
}
