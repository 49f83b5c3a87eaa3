//! Answers.

use super::MessageOut;
use super::survey::FiguresResponse;
use crate::api::{
    ActiveThrottle, AttentionItem, Audited, Consumer, Counts, Declared, Deleted, Explained,
    NoMessages, Published, QueueSettings, QueueSummary, QueueThrottles, QueueTotals, QueueView,
    Settled, Waits,
};
use crate::http::error::{Problem, ProblemBody};
use crate::service::Concern;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::Serialize;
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
#[derive(Debug, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "KnownCounts", transform = may_be_missing))]
struct CountsResponse {
    /// Messages ready for delivery, for the first time or again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    ready: Option<u64>,
    /// Messages leased to a consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    in_flight: Option<u64>,
    /// Messages that wait for their time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    delayed: Option<u64>,
    /// Ready messages that were delivered before.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    redelivered: Option<u64>,
    /// Messages that failed their last attempt, or were rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    dead: Option<u64>,
    /// Ready messages that are known to wait for a throttle or a hold. Only in the view of a queue that has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    throttled: Option<u64>,
    /// Ready messages whose script is known to have failed. Only beside `throttled`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    unclassified: Option<u64>,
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
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSummary"))]
pub(in crate::http) struct SummaryResponse {
    name: String,
    revision: u64,
    paused: bool,
    messages: CountsResponse,
    /// Why the queue cannot be read or written. Left out if it can.
    #[serde(skip_serializing_if = "Option::is_none")]
    trouble: Option<String>,
    /// Only in a list that is sorted or filtered, and in a history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) figures: Option<FiguresResponse>,
}

impl From<&QueueSummary> for SummaryResponse {
    fn from(of: &QueueSummary) -> Self {
        let QueueSummary { name, revision, counts, paused, trouble } = of;
        let (name, revision) = (name.as_str().to_owned(), *revision);
        // Clients of the first release take a count that is missing for 0, and one that is null for an error.
        let messages = if trouble.is_some() { CountsResponse::default() } else { counts.into() };
        Self { name, revision, paused: *paused, messages, trouble: trouble.clone(), figures: None }
    }
}

/// Queues by name.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Queues"))]
pub(in crate::http) struct QueuesResponse {
    pub(in crate::http) queues: Vec<SummaryResponse>,
    /// Send this as `after` to get the next page. Null on the last page, and in a list that is sorted or filtered.
    pub(in crate::http) next: Option<String>,
    /// How many queues match the filter. Only in a list that is sorted or filtered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::http) total: Option<u64>,
}

/// A queue.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Queue"))]
pub(in crate::http) struct QueueResponse {
    #[serde(flatten)]
    summary: SummaryResponse,
    settings: QueueSettings,
    /// Messages ready and in flight, which `max_queue_depth` bounds. 0 while the queue has `trouble`, and then it means nothing.
    depth: u64,
    /// Bytes of the payloads and headers that it holds. 0 while the queue has `trouble`, and then it means nothing.
    bytes: u64,
    /// Bytes of its files.
    bytes_on_disk: u64,
    /// The lowest id that the next message can get.
    next_id: String,
    /// Receives that wait now.
    waiting: u64,
    /// Confirmed publishes since the broker's start.
    published: u64,
    /// Deliveries since the broker's start.
    delivered: u64,
    /// Acknowledged messages since the broker's start.
    acked: u64,
    /// What happened to its messages since the broker's start.
    totals: QueueTotals,
    /// The throttles that apply to it.
    throttles: Vec<ActiveThrottle>,
    /// Whether `messages.throttled` covers all messages.
    throttled_whole: bool,
}

impl QueueResponse {
    pub(in crate::http) fn new(of: &QueueView, totals: QueueTotals, paced: QueueThrottles) -> Self {
        let mut summary = SummaryResponse::from(&of.summary);
        if summary.trouble.is_none() && (paced.throttled > 0 || !paced.throttles.is_empty()) {
            summary.messages.throttled = Some(paced.throttled);
            summary.messages.unclassified = Some(paced.unclassified);
        }
        // These two must be numbers for clients of the first release.
        let known = |number| if of.summary.trouble.is_some() { 0 } else { number };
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
            throttles: paced.throttles,
            throttled_whole: !paced.is_partial,
        }
    }
}

/// A stored message.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Published"))]
pub(in crate::http) struct StoredResponse {
    /// Its id in its queue.
    id: String,
    /// Payload and headers.
    bytes: u64,
    /// It was stored before, with the same key and content.
    duplicate: bool,
}

impl From<&Published> for StoredResponse {
    fn from(of: &Published) -> Self {
        Self { id: of.seq.to_string(), bytes: of.bytes, duplicate: of.duplicate }
    }
}

/// The result of one line: a message, or why it was not stored.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "LineResult"))]
pub(in crate::http) struct LineResponse {
    /// 201, 200 for a duplicate, or the status of the error.
    status: u16,
    #[serde(flatten)]
    stored: Option<StoredResponse>,
    #[serde(flatten)]
    problem: Option<LineProblem>,
}

/// As the body of an answer, without what is the same for all lines.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "LineError"))]
struct LineProblem {
    code: &'static str,
    /// `ERR_LIMITED` for every refusal that ends by itself (429).
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'static str>,
    /// For a refusal: `disk`, `memory`, `queue_full` or `rate_limited`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    message: String,
    /// For a refusal: how long to wait before a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    /// As in other errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<serde_json::Value>,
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
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Results"))]
pub(in crate::http) struct LinesResponse {
    pub(in crate::http) results: Vec<LineResponse>,
    #[serde(flatten)]
    pub(in crate::http) problem: Option<ProblemBody>,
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
}

/// The result of a receipt.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "SettledOne"))]
pub(in crate::http) struct ResultResponse {
    /// `done`, `already` or `late`.
    pub(in crate::http) result: Settled,
    /// Whether the queue keeps a result for the message. Only for an ack that carried one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::http) result_kept: Option<bool>,
}

/// A reason to wait, and when it may end.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Waits"))]
pub(in crate::http) struct WaitsResponse {
    reason: &'static str,
    /// A sentence.
    detail: String,
    /// When it may end, if that is known.
    ends_in_ms: Option<u64>,
    /// The problem that it is. Left out if it is none, as for an empty queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    concern: Option<Concern>,
    /// Beside `concern`: `hard` for what refuses publishes, else `soft`.
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<&'static str>,
}

impl From<(Option<Concern>, &Waits)> for WaitsResponse {
    fn from((concern, of): (Option<Concern>, &Waits)) -> Self {
        let (ends_in_ms, level) = (of.ends_in.map(millis), concern.map(Concern::level));
        Self { reason: of.reason, detail: of.detail.clone(), ends_in_ms, concern, level }
    }
}

/// Why publishers and receivers of a queue wait. Empty lists if they do not.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Explained"))]
pub(in crate::http) struct ExplainedResponse {
    publish: Vec<WaitsResponse>,
    receive: Vec<WaitsResponse>,
    /// Why dead letters are not moved to their queue.
    dead_letters: Vec<WaitsResponse>,
    /// Problems that hold nothing up.
    also: Vec<WaitsResponse>,
    /// The problems among all these, the worst first.
    concerns: Vec<Concern>,
    /// The reason that a receive would get now. Null if it would get a message.
    would: Option<NoMessages>,
}

impl From<&Explained> for ExplainedResponse {
    fn from(of: &Explained) -> Self {
        let [publish, receive, dead_letters, also] =
            of.rated().map(|list| list.map(Into::into).collect());
        Self { publish, receive, dead_letters, also, concerns: of.concerns(), would: of.would }
    }
}

/// A consumer that received lately.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Consumer"))]
pub(in crate::http) struct ConsumerResponse {
    /// The name that it gives, or null.
    name: Option<String>,
    /// Messages that it has in flight.
    in_flight: u64,
    /// Its receives that wait now.
    waiting: u64,
    /// The time since its last request.
    idle_ms: u64,
    /// The most that it may have in flight, while `adaptive_prefetch` has reduced that.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefetch: Option<u64>,
}

/// Consumers, the latest first.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Consumers"))]
pub(in crate::http) struct ConsumersResponse {
    pub(in crate::http) consumers: Vec<ConsumerResponse>,
}

impl From<&Consumer> for ConsumerResponse {
    fn from(of: &Consumer) -> Self {
        let Consumer { name, in_flight, waiting, idle, prefetch } = of;
        let (in_flight, waiting) = (*in_flight, *waiting);
        Self { name: name.clone(), in_flight, waiting, idle_ms: millis(*idle), prefetch: *prefetch }
    }
}

/// What an operator should know now.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Attention"))]
pub(in crate::http) struct AttentionResponse {
    pub(in crate::http) items: Vec<AttentionItem>,
}

/// What was done, the oldest first.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Audit"))]
pub(in crate::http) struct AuditResponse {
    pub(in crate::http) entries: Vec<Audited>,
    /// Send this as `after` to get the next page. Null on the last page.
    pub(in crate::http) next: Option<u64>,
}
