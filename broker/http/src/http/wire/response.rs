//! Answers.

use super::MessageOut;
use super::survey::FiguresResponse;
use crate::api::{
    ActiveThrottle, AttentionItem, Balance, Consumer, Counts, Declared, Deleted, Explained,
    NoMessages, Published, QueueSettings, QueueSummary, QueueThrottles, QueueTotals, QueueView,
    Settled, SubscriptionFigures, TopicFigures, Waits,
};
use crate::http::error::{Problem, ProblemBody};
use crate::service::Concern;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::time::Duration;

/// Whole milliseconds, rounded up: who waits so long has waited long enough.
pub(in crate::http) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A declared queue.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Declared"))]
pub(in crate::http) struct DeclaredResponse {
    name: String,
    /// `created`, `same` or `changed`.
    result: &'static str,
    /// Changes with the settings; the same as `ETag`.
    pub(in crate::http) revision: u64,
    settings: QueueSettings,
    /// A sentence for each setting that others keep from working as it says. Left out if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl DeclaredResponse {
    pub(in crate::http) fn new(name: &str, settings: QueueSettings, declared: Declared) -> Self {
        let (result, revision) = match declared {
            Declared::Created => ("created", 1),
            Declared::Same(revision) => ("same", revision),
            Declared::Changed(revision) => ("changed", revision),
        };
        Self {
            name: name.to_owned(),
            result,
            revision,
            warnings: settings.contradictions(),
            settings,
        }
    }
}

/// How many messages a queue holds. Empty while the queue has `trouble`, because then nothing is known.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "KnownCounts", transform = may_be_missing))]
pub struct CountsResponse {
    /// Messages ready for delivery, for the first time or again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub ready: Option<u64>,
    /// Messages leased to a consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub in_flight: Option<u64>,
    /// Messages that wait for their time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub delayed: Option<u64>,
    /// Ready messages that were delivered before.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub redelivered: Option<u64>,
    /// Messages that failed their last attempt, or were rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub dead: Option<u64>,
    /// Ready messages that are known to wait for a throttle or a hold. Only in the view of a queue that has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub throttled: Option<u64>,
    /// Ready messages whose script is known to have failed. Only beside `throttled`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub unclassified: Option<u64>,
}

/// No field is null, and each may be left out.
#[cfg(feature = "schema")]
fn may_be_missing(schema: &mut schemars::Schema) {
    schema.remove("required");
}

impl From<&Counts> for CountsResponse {
    fn from(of: &Counts) -> Self {
        let Counts { ready, in_flight, delayed, redelivered, dead } = *of;
        Self {
            ready: Some(ready),
            in_flight: Some(in_flight),
            delayed: Some(delayed),
            redelivered: Some(redelivered),
            dead: Some(dead),
            ..Self::default()
        }
    }
}

/// A deleted queue.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Deleted"))]
pub(in crate::http) struct DeletedResponse {
    /// The messages that it held.
    messages: CountsResponse,
}

impl DeletedResponse {
    /// `known` says whether it could be read.
    pub(in crate::http) fn new(of: &Deleted, known: bool) -> Self {
        Self { messages: if known { (&of.messages).into() } else { CountsResponse::default() } }
    }
}

/// A queue in a list.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSummary"))]
pub struct SummaryResponse {
    pub name: String,
    pub revision: u64,
    pub paused: bool,
    pub messages: CountsResponse,
    /// Why the queue cannot be read or written. Left out if it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Only of a topic. Its `messages` are 0, because it delivers nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicFigures>,
    /// Only of a subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription: Option<SubscriptionFigures>,
    /// Only in a list that is sorted or filtered, and in a history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub figures: Option<FiguresResponse>,
}

impl From<&QueueSummary> for SummaryResponse {
    fn from(of: &QueueSummary) -> Self {
        let QueueSummary { name, revision, counts, paused, trouble, topic, subscription } = of;
        let (name, revision) = (name.as_str().to_owned(), *revision);
        // Clients of the first release take a count that is missing for 0, and one that is null for an error.
        let messages = if trouble.is_some() { CountsResponse::default() } else { counts.into() };
        Self {
            name,
            revision,
            paused: *paused,
            messages,
            trouble: trouble.clone(),
            topic: topic.clone(),
            subscription: subscription.clone(),
            figures: None,
        }
    }
}

/// Queues by name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Queues"))]
pub struct QueuesResponse {
    pub queues: Vec<SummaryResponse>,
    /// Send this as `after` to get the next page. Null on the last page, and in a list that is sorted or filtered.
    pub next: Option<String>,
    /// How many queues match the filter. Only in a list that is sorted or filtered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
}

/// A queue.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Queue"))]
pub struct QueueResponse {
    #[serde(flatten)]
    pub summary: SummaryResponse,
    pub settings: QueueSettings,
    /// Messages ready and in flight, which `max_queue_depth` bounds. Null while the queue has `trouble`.
    pub depth: Option<u64>,
    /// Bytes of the payloads and headers that it holds. Null while the queue has `trouble`.
    pub bytes: Option<u64>,
    /// Bytes of its files, or of its messages if the token may not see the node.
    pub bytes_on_disk: u64,
    /// The lowest id that the next message can get.
    pub next_id: String,
    /// Receives that wait now.
    pub waiting: u64,
    /// Confirmed publishes since the broker's start.
    pub published: u64,
    /// Deliveries since the broker's start.
    pub delivered: u64,
    /// Acknowledged messages since the broker's start.
    pub acked: u64,
    /// What happened to its messages since the broker's start.
    pub totals: QueueTotals,
    /// What became of its messages. Null while the queue has `trouble`, and from a leader before 0.5.0.
    #[serde(default)]
    pub balance: Option<Balance>,
    /// The throttles that apply to it.
    pub throttles: Vec<ActiveThrottle>,
    /// Whether `messages.throttled` covers all messages.
    pub throttled_whole: bool,
    /// Up to 100 queues that name it as their `dead_letter_queue`, as far as the token covers them. Left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dead_letters_from: Vec<String>,
    /// The subscriptions of a topic, as far as the token covers them. Left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<SummaryResponse>,
}

impl QueueResponse {
    pub(in crate::http) fn new(
        of: &QueueView,
        totals: QueueTotals,
        balance: Option<Balance>,
        paced: QueueThrottles,
    ) -> Self {
        let mut summary = SummaryResponse::from(&of.summary);
        if summary.trouble.is_none() && (paced.throttled > 0 || !paced.throttles.is_empty()) {
            summary.messages.throttled = Some(paced.throttled);
            summary.messages.unclassified = Some(paced.unclassified);
        }
        let known = |number| of.summary.trouble.is_none().then_some(number);
        Self {
            summary,
            settings: of.settings.clone(),
            depth: known(of.summary.counts.depth()),
            bytes: known(of.bytes),
            bytes_on_disk: of.bytes_on_disk,
            next_id: of.next_seq.to_string(),
            waiting: of.waiting,
            published: of.published,
            delivered: of.delivered,
            acked: of.acked,
            totals,
            balance,
            throttles: paced.throttles,
            throttled_whole: !paced.is_partial,
            dead_letters_from: Vec::new(),
            subscriptions: of.subscriptions.iter().map(Into::into).collect(),
        }
    }
}

/// A stored message.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Published"))]
pub struct StoredResponse {
    /// Its id in its queue.
    pub id: String,
    /// Payload and headers.
    pub bytes: u64,
    /// It was stored before with this idempotency key, or an unfinished message has its unique key.
    pub duplicate: bool,
}

impl From<&Published> for StoredResponse {
    fn from(of: &Published) -> Self {
        Self { id: of.seq.to_string(), bytes: of.bytes, duplicate: of.duplicate }
    }
}

/// The result of one line: a message, or why it was not stored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "LineResult"))]
pub struct LineResponse {
    /// 201, 200 for a duplicate, or the status of the error.
    pub status: u16,
    #[serde(flatten)]
    pub stored: Option<StoredResponse>,
    #[serde(flatten)]
    pub problem: Option<LineProblem>,
}

/// As the body of an answer, without what is the same for all lines.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "LineError"))]
pub struct LineProblem {
    pub code: Cow<'static, str>,
    /// `ERR_LIMITED` for every refusal that ends by itself (429).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Cow<'static, str>>,
    /// For a refusal: `disk`, `memory`, `queue_full` or `rate_limited`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'static, str>>,
    pub message: String,
    /// For a refusal: how long to wait before a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// As in other errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<serde_json::Value>,
}

impl From<Result<&Published, Problem>> for LineResponse {
    fn from(answer: Result<&Published, Problem>) -> Self {
        match answer {
            Ok(published) => {
                let status = if published.duplicate { 200 } else { 201 };
                Self { status, stored: Some(published.into()), problem: None }
            }
            Err(problem) => {
                let status = problem.code.status();
                let ProblemBody { code, error, reason, message, retry_after_ms, details, .. } =
                    problem.body("");
                let problem = LineProblem { code, error, reason, message, retry_after_ms, details };
                Self { status, stored: None, problem: Some(problem) }
            }
        }
    }
}

/// The results of a publish of many messages, one for each line. If no line was stored and all failed alike, the fields of
/// that error are there too.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Results"))]
pub struct LinesResponse {
    pub results: Vec<LineResponse>,
    #[serde(flatten)]
    pub problem: Option<ProblemBody>,
}

/// The delivered messages, or why there is none.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Received"))]
pub(in crate::http) struct ReceivedResponse<'a> {
    pub(in crate::http) messages: Vec<MessageOut<'a>>,
    /// Why there is none.
    pub(in crate::http) reason: Option<NoMessages>,
    /// When that may end, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::http) ends_in_ms: Option<u64>,
}

/// The results of the receipts, in their order.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Settled"))]
pub(in crate::http) struct ResultsResponse {
    pub(in crate::http) results: Vec<Settled>,
    /// For an extend: the indexes of the results that are `gone` because their messages are cancelled. Left out if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::http) cancelled: Vec<usize>,
}

/// The result of a receipt.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "SettledOne"))]
pub(in crate::http) struct ResultResponse {
    /// `done`, `already` or `late`.
    pub(in crate::http) result: Settled,
    /// Whether the queue keeps a result for the message, also through a crash or a change of leader. Only for an ack that carried one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::http) result_kept: Option<bool>,
}

/// A reason to wait, and when it may end.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Waits"))]
pub struct WaitsResponse {
    pub reason: Cow<'static, str>,
    /// A sentence.
    pub detail: String,
    /// When it may end, if that is known.
    pub ends_in_ms: Option<u64>,
    /// The problem that it is. Left out if it is none, as for an empty queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concern: Option<Concern>,
    /// Beside `concern`: `hard` for what refuses publishes, else `soft`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<Cow<'static, str>>,
}

impl From<(Option<Concern>, &Waits)> for WaitsResponse {
    fn from((concern, of): (Option<Concern>, &Waits)) -> Self {
        let (ends_in_ms, level) = (of.ends_in.map(millis), concern.map(|of| of.level().into()));
        Self { reason: of.reason.into(), detail: of.detail.clone(), ends_in_ms, concern, level }
    }
}

/// Why publishers and receivers of a queue wait. Empty lists if they do not.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Explained"))]
pub struct ExplainedResponse {
    pub publish: Vec<WaitsResponse>,
    pub receive: Vec<WaitsResponse>,
    /// Why dead letters are not moved to their queue.
    pub dead_letters: Vec<WaitsResponse>,
    /// Problems that hold nothing up.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(!default))]
    pub also: Vec<WaitsResponse>,
    /// The problems among all these, the worst first.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(!default))]
    pub concerns: Vec<Concern>,
    /// The reason that a receive would get now. Null if it would get a message.
    pub would: Option<NoMessages>,
}

impl From<&Explained> for ExplainedResponse {
    fn from(of: &Explained) -> Self {
        let [publish, receive, dead_letters, also] =
            of.rated().map(|list| list.map(Into::into).collect());
        Self { publish, receive, dead_letters, also, concerns: of.concerns(), would: of.would }
    }
}

/// A consumer that received lately.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Consumer"))]
pub struct ConsumerResponse {
    /// The name that it gives, or null.
    pub name: Option<String>,
    /// Messages that it has in flight.
    pub in_flight: u64,
    /// Its receives that wait now.
    pub waiting: u64,
    /// The time since its last request.
    pub idle_ms: u64,
    /// The most that it may have in flight, while `adaptive_prefetch` has reduced that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefetch: Option<u64>,
}

/// Consumers, the latest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Consumers"))]
pub struct ConsumersResponse {
    pub consumers: Vec<ConsumerResponse>,
}

impl From<&Consumer> for ConsumerResponse {
    fn from(of: &Consumer) -> Self {
        let Consumer { name, in_flight, waiting, idle, prefetch } = of;
        let (in_flight, waiting) = (*in_flight, *waiting);
        Self { name: name.clone(), in_flight, waiting, idle_ms: millis(*idle), prefetch: *prefetch }
    }
}

/// What an operator should know now.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Attention"))]
pub struct AttentionResponse {
    pub items: Vec<AttentionItem>,
}
