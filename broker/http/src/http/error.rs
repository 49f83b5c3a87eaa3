//! Whatever goes wrong, as it is answered.

use crate::api::{Fault, FaultKind};
use crate::service::{Error, ErrorKind, Refusal};
use http::HeaderMap;
use plimsoll::Limited;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;

/// What programs go by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Code {
    /// Said by the broker.
    Fault(FaultKind),
    /// No such path.
    NotFound,
    /// The path has other methods.
    MethodNotAllowed,
    /// None, several or an unreadable `Host`.
    BadHost,
    /// A `Host` that is not this server's.
    Misdirected,
    /// A page of somebody else asked a browser to change something.
    ForeignOrigin,
    /// No valid token or session.
    Unauthorized,
    /// The token lacks the right, or does not cover the name.
    Forbidden,
    /// No valid token, too often.
    FailedLogins,
    /// No token has this id.
    NoToken,
    /// The queue has no schedule of this name.
    NoSchedule,
    /// A body over its limit, no payload.
    BodyTooLarge,
    /// A body that came too slowly.
    BodyTooSlow,
    /// A body in an encoding that would be lost.
    Encoding,
    /// The delivery is another's by now.
    Gone,
    /// No receipt of this queue.
    ReceiptForeign,
    /// This connection is one of those that are kept for acks and administration.
    Connections,
    /// A mistake in the server.
    Internal,
}

impl Code {
    /// All of them, for the documents.
    pub(super) const ALL: [Self; 40] = [
        Self::Fault(FaultKind::Name),
        Self::Fault(FaultKind::Invalid),
        Self::Fault(FaultKind::NoQueue),
        Self::Fault(FaultKind::OtherSettings),
        Self::Fault(FaultKind::OtherRevision),
        Self::Fault(FaultKind::KeyReused),
        Self::Fault(FaultKind::PayloadTooLarge),
        Self::Fault(FaultKind::HeadersTooLarge),
        Self::Fault(FaultKind::Limited),
        Self::Fault(FaultKind::Full),
        Self::Fault(FaultKind::Unavailable),
        Self::Fault(FaultKind::NotServed),
        Self::Fault(FaultKind::Unknown),
        Self::Fault(FaultKind::NoThrottle),
        Self::Fault(FaultKind::ThrottleConflict),
        Self::Fault(FaultKind::ThrottlesFull),
        Self::Fault(FaultKind::RateLimited),
        Self::Fault(FaultKind::NoMessage),
        Self::Fault(FaultKind::MessageInFlight),
        Self::Fault(FaultKind::NotEmpty),
        Self::Fault(FaultKind::HasSubscriptions),
        Self::Fault(FaultKind::SubscriptionActive),
        Self::Fault(FaultKind::MessagesDeleted),
        Self::NotFound,
        Self::MethodNotAllowed,
        Self::BadHost,
        Self::Misdirected,
        Self::ForeignOrigin,
        Self::Unauthorized,
        Self::Forbidden,
        Self::FailedLogins,
        Self::NoToken,
        Self::NoSchedule,
        Self::BodyTooLarge,
        Self::BodyTooSlow,
        Self::Encoding,
        Self::Gone,
        Self::ReceiptForeign,
        Self::Connections,
        Self::Internal,
    ];

    /// The name as it goes over the wire.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Fault(kind) => kind.code(),
            Self::NotFound => "NOT_FOUND",
            Self::MethodNotAllowed => "METHOD_NOT_ALLOWED",
            Self::BadHost => "BAD_HOST",
            Self::Misdirected => "MISDIRECTED",
            Self::ForeignOrigin => "FOREIGN_ORIGIN",
            Self::Unauthorized => "UNAUTHORIZED",
            Self::Forbidden => "FORBIDDEN",
            Self::FailedLogins => "TOO_MANY_FAILED_LOGINS",
            Self::NoToken => "TOKEN_NOT_FOUND",
            Self::NoSchedule => "SCHEDULE_NOT_FOUND",
            Self::BodyTooLarge => "BODY_TOO_LARGE",
            Self::BodyTooSlow => "BODY_TOO_SLOW",
            Self::Encoding => "UNSUPPORTED_ENCODING",
            Self::Gone => "GONE",
            Self::ReceiptForeign => "RECEIPT_FOREIGN",
            Self::Connections => "CONNECTIONS_KEPT",
            Self::Internal => "ERR_INTERNAL",
        }
    }

    /// The status.
    pub(super) const fn status(self) -> u16 {
        match self {
            Self::Fault(kind) => status(kind),
            Self::BadHost => 400,
            Self::Unauthorized => 401,
            Self::ForeignOrigin | Self::Forbidden => 403,
            Self::NotFound | Self::NoToken | Self::NoSchedule | Self::ReceiptForeign => 404,
            Self::MethodNotAllowed => 405,
            Self::BodyTooSlow => 408,
            Self::Gone => 410,
            Self::BodyTooLarge => 413,
            Self::Encoding => 415,
            Self::Misdirected => 421,
            Self::FailedLogins => 429,
            Self::Internal => 500,
            Self::Connections => 503,
        }
    }

    /// What it means, and what to do.
    pub(super) const fn meaning(self) -> &'static str {
        match self {
            Self::Fault(kind) => match kind {
                FaultKind::Name => {
                    "Invalid name: 1 to 255 bytes of UTF-8 without control characters, not `.` or `..`."
                }
                FaultKind::Invalid => {
                    "The request is invalid; the message says why. Nothing was done."
                }
                FaultKind::NoQueue => "There is no such queue.",
                FaultKind::NoMessage => {
                    "There is no such message: it never existed, or is finished."
                }
                FaultKind::MessageInFlight => "The message is in flight. Nothing was done.",
                FaultKind::NotEmpty => "The queue holds messages. Nothing was done.",
                FaultKind::HasSubscriptions => "The topic has subscriptions. Nothing was done.",
                FaultKind::SubscriptionActive => {
                    "The subscription is not paused, or has messages in flight. Nothing was done."
                }
                FaultKind::MessagesDeleted => {
                    "Messages from that position on are deleted. The topic has all from `details.first_id` on."
                }
                FaultKind::OtherSettings => {
                    "The queue has other settings, which `details.differs` names. `PATCH` changes them."
                }
                FaultKind::OtherRevision => {
                    "`If-Match` does not name the current revision. Nothing was done."
                }
                FaultKind::KeyReused => {
                    "The idempotency key was used for other content within its window."
                }
                FaultKind::PayloadTooLarge => {
                    "A payload has more than its queue's `max_payload_bytes` or else `broker.payload_max`, 262,144 bytes by default, or a message more than the queue's `max_bytes` or its tier's `bytes_per_day`. Nothing was stored."
                }
                FaultKind::HeadersTooLarge => {
                    "A message's headers, content type, correlation id and key have more than 4,096 bytes together. Nothing was stored."
                }
                FaultKind::Limited => {
                    "Refused for disk or memory (`reason`). Nothing was stored; try again after `retry_after_ms`."
                }
                FaultKind::Full => {
                    "Refused because the queue is full. Nothing was stored; try again after `retry_after_ms`."
                }
                FaultKind::Unavailable => {
                    "Nothing was done: the storage cannot be written now, or the broker is starting or stopping."
                }
                FaultKind::NotServed => {
                    "Nothing was done: the queue is not served until the next start, as files of it are missing or a later version has written to it. A retry does not help."
                }
                FaultKind::NoThrottle => {
                    "No worker declares this throttle, and no queue has it as a setting."
                }
                FaultKind::ThrottleConflict => {
                    "The throttle is declared with another key. Nothing was done."
                }
                FaultKind::ThrottlesFull => {
                    "There are too many throttles, limits, sessions or holds. Nothing was done."
                }
                FaultKind::RateLimited => {
                    "Refused for a rate or a daily quota, which `details.setting` names. Nothing was done; try again after `retry_after_ms`."
                }
                FaultKind::Unknown => "It is not known whether this was done.",
            },
            Self::NotFound => "There is nothing at this path.",
            Self::MethodNotAllowed => "The path has other methods; `Allow` lists them.",
            Self::BadHost => "`Host` is missing, comes twice or cannot be read.",
            Self::Misdirected => "This server does not answer to the name in `Host`.",
            Self::ForeignOrigin => "A page of another origin may change nothing.",
            Self::Unauthorized => {
                "The token is missing, unknown, revoked or expired. Nothing was done."
            }
            Self::Forbidden => {
                "The token lacks the right, or does not cover the name. Nothing was done."
            }
            Self::FailedLogins => {
                "As `UNAUTHORIZED`, too often from this address. A valid token passes at once."
            }
            Self::NoToken => "No token has this id.",
            Self::NoSchedule => "The queue has no schedule of this name.",
            Self::BodyTooLarge => "The body is longer than this route takes. Nothing was done.",
            Self::BodyTooSlow => {
                "The body came too slowly, and the connection is closed. Nothing was done."
            }
            Self::Encoding => "`Content-Encoding` is not supported. Nothing was done.",
            Self::Gone => {
                "The message was delivered again since then, or is finished in another way."
            }
            Self::ReceiptForeign => "This receipt does not belong to this queue.",
            Self::Connections => {
                "Too many connections are open: this one takes everything except publishes. Nothing was stored."
            }
            Self::Internal => "Internal error. The request may have taken effect.",
        }
    }
}

/// The status of a fault of this kind.
const fn status(kind: FaultKind) -> u16 {
    match kind {
        FaultKind::Name | FaultKind::Invalid | FaultKind::HeadersTooLarge => 400,
        FaultKind::NoQueue | FaultKind::NoMessage | FaultKind::NoThrottle => 404,
        FaultKind::MessageInFlight
        | FaultKind::NotEmpty
        | FaultKind::HasSubscriptions
        | FaultKind::SubscriptionActive
        | FaultKind::OtherSettings
        | FaultKind::KeyReused
        | FaultKind::ThrottleConflict => 409,
        FaultKind::MessagesDeleted => 410,
        FaultKind::OtherRevision => 412,
        FaultKind::PayloadTooLarge => 413,
        FaultKind::Limited
        | FaultKind::Full
        | FaultKind::ThrottlesFull
        | FaultKind::RateLimited => Limited::STATUS,
        FaultKind::Unavailable | FaultKind::NotServed => 503,
        FaultKind::Unknown => 504,
    }
}

/// An answer that something was not done, or perhaps not.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) code: Code,
    pub(super) message: Box<str>,
    pub(super) refusal: Option<Refusal>,
    pub(super) details: Option<Box<Value>>,
    /// Seconds for `Retry-After`, of what is no refusal.
    pub(super) retry_after: Option<u64>,
    /// More headers of its answer.
    pub(super) headers: Option<Box<HeaderMap>>,
    /// The broker starts or stops, and nothing is wrong.
    pub(super) orderly: bool,
}

/// The body of every error.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Error"))]
pub struct ProblemBody {
    /// The error for programs.
    pub code: Cow<'static, str>,
    /// `ERR_LIMITED` for every refusal that ends by itself (429).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Cow<'static, str>>,
    /// For a refusal: `disk`, `memory`, `queue_full` or `rate_limited`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'static, str>>,
    /// A sentence for people.
    pub message: String,
    /// The same as the header `X-Request-Id`.
    pub request_id: String,
    /// For a refusal: how long to wait before a retry, at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// For a refusal for disk or memory: `level`, `free`, `threshold`, `device`. For a full queue: `queue`, `depth`, `limit`,
    /// `setting`. For a conflict: `queue`, `revision` and, for settings, `differs`. For a missing queue: `queue`, `near`.
    /// For a rate or quota: `tenant`, `tier`, `setting`, `limit`, `reasons`, `type` and `demoted_for_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Value>,
}

impl Problem {
    pub(super) fn new(code: Code, message: impl Into<Box<str>>) -> Self {
        let message = message.into();
        Self {
            code,
            message,
            refusal: None,
            details: None,
            retry_after: None,
            headers: None,
            orderly: false,
        }
    }

    /// A request that makes no sense.
    pub(super) fn invalid(message: impl Into<Box<str>>) -> Self {
        Self::new(Code::Fault(FaultKind::Invalid), message)
    }

    pub(super) fn body(&self, request_id: &str) -> ProblemBody {
        ProblemBody {
            code: self.code.name().into(),
            error: self.refusal.map(|_| Limited::CODE.into()),
            reason: self.refusal.map(|refusal| refusal.reason.into()),
            message: self.message.to_string(),
            request_id: request_id.to_owned(),
            retry_after_ms: self.refusal.map(Refusal::millis),
            details: self.details.as_deref().cloned(),
        }
    }
}

impl From<ErrorKind> for Code {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Fault(kind) => Self::Fault(kind),
            ErrorKind::Unauthorized => Self::Unauthorized,
            ErrorKind::FailedLogins => Self::FailedLogins,
            ErrorKind::Forbidden => Self::Forbidden,
            ErrorKind::NoToken => Self::NoToken,
            ErrorKind::NotLeader => Self::Fault(FaultKind::Unavailable),
            ErrorKind::Internal => Self::Internal,
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let Error { kind, message, refusal, details, retry_after, is_orderly: orderly } = error;
        let retry_after = retry_after.map(|of| of.as_secs() + u64::from(of.subsec_nanos() > 0));
        Self { refusal, details, retry_after, orderly, ..Self::new(kind.into(), message) }
    }
}

impl From<Fault> for Problem {
    fn from(fault: Fault) -> Self {
        Error::from(fault).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Full, Seq};
    use crate::name::QueueName;
    use http::StatusCode;
    use plimsoll::{Level, LimitReason, WriteClass};
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn a_refusal_has_all_its_fields_and_a_hint_that_is_never_nothing() {
        let hint = Duration::from_millis(1_200);
        let (class, level) = (WriteClass::Publish, Level::Hard);
        let mut limited = Limited::new(LimitReason::Disk, class, level, hint, "it is full");
        (limited.free, limited.threshold) = (Some(5), Some(7));
        limited.device = Some("/data".into());
        let problem = Problem::from(Fault::Limited(limited));
        assert_eq!(problem.code.status(), 429);
        assert_eq!(problem.refusal.map(Refusal::seconds), Some(2));
        let body = serde_json::to_value(problem.body("r1")).unwrap();
        let message = "ERR_LIMITED: publish refused for disk: it is full; try again in 1200 ms";
        let details = json!({ "level": "hard", "free": 5, "threshold": 7, "device": "/data" });
        let whole = json!({
            "code": "ERR_LIMITED", "error": "ERR_LIMITED", "reason": "disk", "message": message,
            "request_id": "r1", "retry_after_ms": 1200, "details": details,
        });
        assert_eq!(body, whole);
    }

    #[test]
    fn a_full_queue_says_how_full_and_when_to_come_back() {
        let full = Full {
            queue: QueueName::new("jobs").unwrap(),
            limit: "max_queue_depth",
            depth: 12,
            max: 10,
            retry_after: Duration::from_secs(5),
        };
        let problem = Problem::from(Fault::Full(Box::new(full)));
        let body = serde_json::to_value(problem.body("r1")).unwrap();
        assert_eq!((&body["code"], &body["reason"]), (&json!("QUEUE_FULL"), &json!("queue_full")));
        let details =
            json!({ "queue": "jobs", "depth": 12, "limit": 10, "setting": "max_queue_depth" });
        assert_eq!(body["details"], details);
        assert_eq!(problem.refusal.map(Refusal::seconds), Some(5));
    }

    #[test]
    fn what_is_no_refusal_has_no_hint() {
        let body = serde_json::to_value(Problem::from(Fault::KeyReused(Seq(7))).body("r")).unwrap();
        for field in ["error", "reason", "retry_after_ms"] {
            assert!(body.get(field).is_none(), "{field}");
        }
    }

    #[test]
    fn codes_are_told_apart_by_name() {
        let mut names = Code::ALL.map(Code::name).to_vec();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Code::ALL.len());
        for code in Code::ALL {
            assert!(StatusCode::from_u16(code.status()).is_ok_and(|status| status.as_u16() >= 400));
        }
    }
}
