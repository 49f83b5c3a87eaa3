//! Requests.

use crate::api::{HoldScope, Throttle};
use crate::http::error::Problem;
use crate::json;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// How messages are received.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Receive"))]
pub(in crate::http) struct ReceiveRequest {
    /// The most messages, 1 to 32 or to `broker.receive_max`; 1 by default.
    pub(in crate::http) max: Option<usize>,
    /// How long to wait for a message, 0 to 60000 or to `broker.wait_max`; 0 by default.
    pub(in crate::http) wait_ms: u64,
    /// How long the messages are leased, 100 to 43200000; the queue's lease by default.
    pub(in crate::http) lease_ms: Option<u64>,
    /// The name of the consumer, shown in `consumers`.
    pub(in crate::http) consumer: Option<String>,
    /// The most messages in flight that this consumer wants. Needs `consumer`.
    pub(in crate::http) concurrency: Option<u32>,
    /// The session that declares `throttles`, 1 to 64 bytes; by default the consumer's name, or else the set itself.
    pub(in crate::http) session: Option<String>,
    /// The session's whole set. It counts before anything is delivered.
    pub(in crate::http) throttles: Option<Vec<Throttle>>,
}

/// Deliveries to acknowledge: either `receipts` or `receipt`.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Settle"))]
pub(in crate::http) struct SettleRequest {
    /// At most 1,000 receipts. The response has `results` in the same order.
    pub(in crate::http) receipts: Option<Vec<String>>,
    /// A single receipt. The response has `result`, or is 404 or 410.
    pub(in crate::http) receipt: Option<String>,
    /// With `receipt`: any JSON of at most 64 KiB, for the publisher. The queue keeps it for `result_retention_ms`.
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Value>"))]
    pub(in crate::http) result: Option<Box<serde_json::value::RawValue>>,
}

/// Deliveries to reject: either `receipts` or `receipt`.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Reject"))]
pub(in crate::http) struct RejectRequest {
    /// At most 1,000 receipts. The response has `results` in the same order.
    pub(in crate::http) receipts: Option<Vec<String>>,
    /// A single receipt. The response has `result`, or is 404 or 410.
    pub(in crate::http) receipt: Option<String>,
    /// What went wrong. Its first 256 bytes are shown with the message if it is dead.
    pub(in crate::http) error: Option<String>,
    /// Its stack trace. Of more than 8 KiB the middle is left out.
    pub(in crate::http) trace: Option<String>,
}

/// Deliveries to give back: either `receipts` or `receipt`.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Nack"))]
pub(in crate::http) struct NackRequest {
    /// At most 1,000 receipts. The response has `results` in the same order.
    pub(in crate::http) receipts: Option<Vec<String>>,
    /// A single receipt. The response has `result`, or is 404 or 410.
    pub(in crate::http) receipt: Option<String>,
    /// What went wrong. Its first 256 bytes are shown with the message if it is dead.
    pub(in crate::http) error: Option<String>,
    /// Its stack trace. Of more than 8 KiB the middle is left out.
    pub(in crate::http) trace: Option<String>,
    /// How long their messages wait before they are ready again, 0 to 1296000000; by default as the queue says.
    pub(in crate::http) delay_ms: Option<u64>,
    /// In place of `delay_ms`, 1 to 86400000: the deliveries use no attempt, and whatever `hold` names waits this long.
    pub(in crate::http) hold_ms: Option<u64>,
    /// What `hold_ms` closes; `key` by default.
    pub(in crate::http) hold: Option<HoldScope>,
    /// With `hold_ms`: only these messages wait, and others pass them.
    #[serde(default)]
    pub(in crate::http) alone: bool,
}

/// Deliveries whose leases to extend: either `receipts` or `receipt`.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Extend"))]
pub(in crate::http) struct ExtendRequest {
    /// At most 1,000 receipts. The response has `results` in the same order.
    pub(in crate::http) receipts: Option<Vec<String>>,
    /// A single receipt. The response has `result`, or is 404 or 410.
    pub(in crate::http) receipt: Option<String>,
    /// How long the leases run from now, 100 to 43200000. With `progress` it may be left out: the leases then stay as they are.
    pub(in crate::http) lease_ms: Option<u64>,
    /// Any JSON of at most 256 bytes; with `receipts`, a list with a value for each. Null changes nothing.
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Value>"))]
    pub(in crate::http) progress: Option<Box<serde_json::value::RawValue>>,
}

/// How to end a wrong balance.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct ReconcileRequest {
    /// What to do with the files that the queue keeps for its missing messages.
    pub(in crate::http) action: crate::api::Reconcile,
}

/// What to purge.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Purge"))]
pub(in crate::http) struct PurgeRequest {
    /// Whether to purge dead messages too.
    pub(in crate::http) dead: bool,
    /// `dead`: purge only the dead messages.
    pub(in crate::http) only: Option<PurgeOnly>,
    /// With `only`: purge only the dead messages that match.
    pub(in crate::http) filter: Option<super::FilterRequest>,
}

/// The only messages to purge.
#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub(in crate::http) enum PurgeOnly {
    /// Dead messages.
    Dead,
}

/// A body's text without a byte-order mark.
///
/// # Errors
/// A body in UTF-16, as Windows tools write it.
pub(in crate::http) fn text(body: &[u8]) -> Result<&[u8], Problem> {
    match body {
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(rest),
        // With a byte-order mark and without: JSON has no zero byte.
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, ..] | [_, 0, ..] => {
            Err(Problem::invalid("the body is UTF-16; expected UTF-8"))
        }
        _ => Ok(body),
    }
}

/// Reads an object; a list of its fields' values would be taken for one.
pub(super) fn object<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    match text.trim_ascii_start().first() {
        Some(b'{') => {
            // One check of all is quicker than one for each string.
            let whole = std::str::from_utf8(text).map_err(|error| format!("not UTF-8: {error}"))?;
            serde_json::from_str(whole).map_err(|error| json::told(text, &error))
        }
        Some(_) => Err("expected a JSON object".to_owned()),
        None => Err("expected a JSON object; the body is empty".to_owned()),
    }
}

/// Reads a body as JSON.
pub(in crate::http) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    object(text(body)?).map_err(|error| Problem::invalid(format!("the body: {error}")))
}

/// The same; no body is all defaults.
pub(in crate::http) fn read_or_default<T: DeserializeOwned + Default>(
    body: &[u8],
) -> Result<T, Problem> {
    let body = text(body)?;
    if body.iter().all(u8::is_ascii_whitespace) { Ok(T::default()) } else { read(body) }
}
