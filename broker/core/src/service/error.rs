//! Errors as callers see them, on whichever node they arise.

use crate::api::{Fault, FaultKind, Full, Label, label};
use crate::share::short_of_memory;
use plimsoll::{LimitReason, Limited};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;

/// Nobody knows when a session will end.
const THROTTLES_FULL_HINT: Duration = Duration::from_secs(5);

/// The problem type of draft-ietf-httpapi-ratelimit-headers-10, 5.1.
const QUOTA_EXCEEDED: &str = "https://iana.org/assignments/http-problem-types#quota-exceeded";

/// What a protocol chooses its code by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// Said by the broker.
    Fault(FaultKind),
    /// No valid token or session.
    Unauthorized,
    /// The same, too often.
    FailedLogins,
    /// The token lacks the right, or does not cover the name.
    Forbidden,
    /// No token has this id.
    NoToken,
    /// A forwarded call has reached a node that does not lead its queue. Nothing was done.
    NotLeader,
    /// A mistake in the broker.
    Internal,
}

/// What a refusal that ends by itself says beside its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// `disk`, `memory`, `queue_full` or `rate_limited`.
    #[serde(deserialize_with = "label")]
    pub reason: Label,
    /// When to try again.
    pub retry_after: Duration,
}

/// Why something was not done, or perhaps not. It has nothing that its caller may not see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// For programs.
    pub kind: ErrorKind,
    /// A sentence for people.
    pub message: Box<str>,
    /// If it is one.
    pub refusal: Option<Refusal>,
    /// An object with the names and numbers of the message.
    pub details: Option<Box<Value>>,
    /// When to try again, of what is no refusal.
    pub retry_after: Option<Duration>,
    /// The broker starts or stops, and nothing is wrong.
    pub is_orderly: bool,
}

impl Refusal {
    /// Rounded up, never 0.
    #[must_use]
    pub fn millis(self) -> u64 {
        millis(self.retry_after).max(1)
    }

    /// Rounded up, never 0.
    #[must_use]
    pub fn seconds(self) -> u64 {
        self.millis().div_ceil(1_000)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

impl Error {
    pub(super) fn new(kind: ErrorKind, message: impl Into<Box<str>>) -> Self {
        let message = message.into();
        Self { kind, message, refusal: None, details: None, retry_after: None, is_orderly: false }
    }

    pub(super) fn invalid(message: impl Into<Box<str>>) -> Self {
        Self::new(ErrorKind::Fault(FaultKind::Invalid), message)
    }

    pub(super) fn forbidden(message: impl Into<Box<str>>) -> Self {
        Self::new(ErrorKind::Forbidden, message)
    }

    /// The broker is not there yet.
    #[must_use]
    pub fn starting() -> Self {
        Self::orderly("the broker is starting")
    }

    /// The broker is on its way out.
    #[must_use]
    pub fn stopping() -> Self {
        Self::orderly("the broker is stopping")
    }

    fn orderly(message: &str) -> Self {
        Self { is_orderly: true, ..Self::new(ErrorKind::Fault(FaultKind::Unavailable), message) }
    }

    pub(super) fn login_ended() -> Self {
        let why = "the token was revoked or has expired, or a token is needed now";
        Self::new(ErrorKind::Unauthorized, why)
    }

    /// The budget of bodies is used up.
    pub(super) fn no_memory(free: u64, wanted: u64) -> Self {
        let mut limited = short_of_memory(format!(
            "the memory for request bodies has {free} bytes left, and this one needs {wanted}"
        ));
        (limited.free, limited.threshold) = (Some(free), Some(wanted));
        Fault::Limited(limited).into()
    }

    /// A body has waited too long for the bodies before it.
    pub(super) fn queue_behind() -> Self {
        let detail = "the queue is still storing earlier publishes";
        Fault::Limited(short_of_memory(detail.to_owned())).into()
    }

    /// Adds to the message and to the details.
    pub(super) fn extend(&mut self, said: fmt::Arguments<'_>, field: &str, value: Value) {
        self.message = format!("{}{said}", self.message).into();
        if let Some(Value::Object(details)) = self.details.as_deref_mut() {
            details.insert(field.to_owned(), value);
        }
    }
}

fn details(fault: &Fault) -> Option<Value> {
    Some(match fault {
        Fault::Limited(limited) => json!({
            "level": limited.level.name(),
            "free": limited.free,
            "threshold": limited.threshold,
            "device": limited.device.as_ref().map(|dir| dir.display().to_string()),
        }),
        Fault::Full(full) => {
            let Full { queue, limit, depth, max, .. } = &**full;
            json!({ "queue": queue.as_str(), "depth": depth, "limit": max, "setting": limit })
        }
        Fault::RateLimited(limited) => json!({
            "tenant": &*limited.tenant,
            "tier": limited.tier.as_deref(),
            "setting": limited.setting(),
            "limit": limited.limit,
            "reasons": limited.reasons,
            "type": QUOTA_EXCEEDED,
            "demoted_for_ms": limited.demoted_for.map(millis),
        }),
        Fault::LargerThanQuota { len, max } => {
            json!({ "bytes": len, "max": max, "setting": "bytes_per_day" })
        }
        Fault::NoQueue(queue) => json!({ "queue": queue.as_str() }),
        Fault::OtherSettings { queue, revision } | Fault::OtherRevision { queue, revision } => {
            json!({ "queue": queue.as_str(), "revision": revision })
        }
        Fault::ThrottleConflict(conflict) => json!(conflict),
        Fault::GroupsOff => json!({ "group": "off" }),
        Fault::GroupEnded(id) => json!({ "group": "ended", "id": id.to_string() }),
        Fault::OtherGroup(id) => json!({ "group": "other_size", "id": id.to_string() }),
        Fault::OwnGroup { id, is_complete } => {
            json!({ "group": "other_size", "id": id.to_string(), "complete": is_complete })
        }
        Fault::MessagesDeleted(first) => json!({ "first_id": first.to_string() }),
        Fault::KeyReused(seq) => json!({ "id": seq.to_string() }),
        Fault::LargerThanReady { queue, len, max } => {
            json!({ "queue": queue.as_str(), "bytes": len, "max": max, "setting": "max_ready_bytes" })
        }
        Fault::LargerThanQueue { queue, len, max } => {
            json!({ "queue": queue.as_str(), "bytes": len, "max": max, "setting": "max_bytes" })
        }
        Fault::PayloadTooLarge { len, max }
        | Fault::HeadersTooLarge { len, max }
        | Fault::LargerThanTopic { len, max }
        | Fault::LargerThanDisk { len, max } => {
            json!({ "bytes": len, "max": max })
        }
        _ => return None,
    })
}

impl From<&Fault> for Error {
    fn from(fault: &Fault) -> Self {
        let refusal = match fault {
            Fault::Limited(Limited { reason, retry_after, .. }) => {
                Some(Refusal { reason: reason.name(), retry_after: *retry_after })
            }
            Fault::Full(full) => {
                let (reason, retry_after) = (LimitReason::QueueFull.name(), full.retry_after);
                Some(Refusal { reason, retry_after })
            }
            Fault::RateLimited(limited) => {
                Some(Refusal { reason: fault.kind().code(), retry_after: limited.retry_after })
            }
            _ => None,
        };
        let details = details(fault).map(Box::new);
        let retry_after = matches!(fault, Fault::ThrottlesFull(_)).then_some(THROTTLES_FULL_HINT);
        // A cluster's logs have the engine's errors, and none of those is about a handover or a repair.
        let said = ["its shard", "this node"].iter().fold(fault.to_string(), |said, subject| {
            said.replace(&format!("the log is open for reading only: {subject}"), subject)
        });
        Self { refusal, details, retry_after, ..Self::new(ErrorKind::Fault(fault.kind()), said) }
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Self::from(&fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll::error::Stopped;

    #[test]
    fn a_handover_or_a_repair_is_not_called_a_read_only_log() {
        let message = |why: &str| {
            Error::from(Fault::Unavailable(Stopped::ReadOnly(why.into()).to_string().into()))
                .message
        };
        for why in ["its shard is changing its owner", "this node lacks record 19"] {
            assert_eq!(&*message(why), why);
        }
        assert!(message("the disk refuses writes").contains("open for reading only"));
    }
}
