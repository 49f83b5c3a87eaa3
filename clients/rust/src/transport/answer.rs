//! What a response means.

use super::{BACKUP, LINES, frames};
use crate::error::{Error, Refusal};
use crate::pacer::TokenBucket;
use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::{Duration, SystemTime};

/// What the client needs of the head of a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) status: u16,
    /// Its media type, if that is one of lines or frames.
    pub(super) kind: Option<&'static str>,
    retry_after: Option<Duration>,
    /// The node of a cluster that responds.
    pub(super) node: Option<u64>,
    /// The node that it passed the request on to.
    pub(super) owner: Option<u64>,
    /// How many requests with a number can run at once, if it makes a binary connection.
    pub(super) numbered: Option<u64>,
    pub(super) bucket: Option<TokenBucket>,
}

impl Head {
    #[allow(clippy::disallowed_methods, reason = "not the engine: no simulator replays a client")]
    pub(super) fn new<'a>(status: u16, header: impl Fn(&str) -> Option<&'a str>) -> Self {
        let kind = header("content-type").unwrap_or_default();
        let kind =
            [LINES, frames::MEDIA_TYPE, BACKUP].into_iter().find(|known| kind.starts_with(known));
        let after = header("retry-after");
        let retry_after =
            after.and_then(|after| retry_after(after, header("date"), SystemTime::now));
        let number = |name| header(name)?.parse().ok();
        Self {
            status,
            kind,
            retry_after,
            bucket: header("ratelimit")
                .and_then(|left| TokenBucket::read(left, header("ratelimit-policy")?)),
            node: number("plimsoll-node"),
            owner: number("plimsoll-owner"),
            numbered: (status == 101).then(|| number("plimsoll-numbered-requests")).flatten(),
        }
    }

    /// Of a response on the binary connection that began with this one.
    pub(super) const fn binary(self, status: u16) -> Self {
        Self { status, kind: Some(LINES), ..self }
    }
}

/// A whole answer.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
    /// `Retry-After`, for those who say it only there.
    retry_after: Option<Duration>,
}

/// The body of an error; of a line of many too.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    pub(crate) code: String,
    pub(crate) reason: Option<String>,
    pub(crate) message: String,
    pub(crate) retry_after_ms: Option<u64>,
    pub(crate) details: Option<Details>,
    request_id: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Details {
    queue: Option<String>,
    setting: Option<String>,
    pub(crate) group: Option<String>,
    first_id: Option<String>,
    /// Any JSON: a rate such as 0.5 must not make the whole refusal unreadable.
    limit: serde_json::Value,
}

/// The broker's codes for requests that had no effect. All but the last come with a `request_id`.
const NOTHING_DONE: [&str; 8] = [
    "BODY_TOO_SLOW",
    "ERR_LIMITED",
    "QUEUE_FULL",
    "rate_limited",
    "ERR_UNAVAILABLE",
    "QUEUE_NOT_SERVED",
    "CONNECTIONS_KEPT",
    "CONNECTIONS_FULL",
];

impl Problem {
    /// Whether this is the broker's error. Proxies respond with HTML pages, and some with JSON of their own.
    fn is_brokers(&self, status: u16) -> bool {
        let says_undone = matches!(status, 408 | 429 | 503);
        let is_known = !says_undone || NOTHING_DONE.contains(&self.code.as_str());
        !self.code.is_empty() && (is_known || self.request_id.is_some())
    }

    /// As an error; `details` and `hint` of the whole answer serve where a line has none.
    pub(crate) fn into_error(self, status: u16, whole: Option<&Error>) -> Error {
        let hint = self.retry_after_ms.map(Duration::from_millis);
        let hint = hint.or_else(|| whole.and_then(Error::hint));
        let first_id = self.details.as_ref().and_then(|all| all.first_id.as_ref()?.parse().ok());
        let refusal = (status == 429 && !self.code.is_empty()).then(|| {
            let of_all = whole.and_then(Error::refusal);
            match (self.details, of_all) {
                (None, Some(refusal))
                    if self.reason.as_ref().is_none_or(|own| *own == refusal.reason) =>
                {
                    Refusal { retry_after: hint.unwrap_or_default(), ..refusal.clone() }
                }
                (details, _) => {
                    let Details { queue, setting, limit, .. } = details.unwrap_or_default();
                    let reason = self.reason.unwrap_or_else(|| self.code.to_lowercase());
                    let retry_after = hint.unwrap_or_default();
                    Refusal { reason, setting, limit: limit.as_u64(), queue, retry_after }
                }
            }
        });
        // A message that is refused for itself was alone in its request, and its publisher knows of no lines.
        let message = self.message.strip_prefix("line 1: ").unwrap_or(&self.message);
        let message = match message {
            "" => format!("the broker answered {status} {}", self.code).trim_end().to_owned(),
            _ => message.to_owned(),
        };
        Error::answered(status, self.code, message, refusal, hint).with_first_id(first_id)
    }
}

impl Reply {
    pub(super) fn new(head: &Head, body: Bytes) -> Self {
        Self { status: head.status, body, retry_after: head.retry_after }
    }

    /// A line of a response that stands for a response of its own.
    pub(crate) fn of_line(status: u16, body: Bytes) -> Self {
        Self { status, body, retry_after: None }
    }

    /// The error of a response that does not have the expected type.
    pub(crate) fn unexpected(&self) -> Error {
        if self.status < 300 { self.unreadable(&"it has another type") } else { self.error() }
    }

    /// The error that it is.
    pub(crate) fn error(&self) -> Error {
        let mut problem: Problem = serde_json::from_slice(&self.body).unwrap_or_default();
        let in_header =
            self.retry_after.map(|after| after.as_millis().try_into().unwrap_or(u64::MAX));
        problem.retry_after_ms = problem.retry_after_ms.or(in_header);
        if problem.is_brokers(self.status) {
            return problem.into_error(self.status, None);
        }
        let status = StatusCode::from_u16(self.status).map_or_else(
            |_| self.status.to_string(),
            |status| status.to_string().replace(" <unknown status code>", ""),
        );
        let message = format!("a proxy or another server answered {status}, not the broker");
        Error::answered(self.status, String::new(), message, None, self.retry_after)
    }

    /// What a success says.
    ///
    /// # Errors
    /// It is none, or cannot be read.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        if !(200..300).contains(&self.status) {
            return Err(self.error());
        }
        serde_json::from_slice(&self.body).map_err(|error| self.unreadable(&error))
    }

    /// It was done, and what came of it cannot be told.
    pub(crate) fn unreadable(&self, error: &dyn std::fmt::Display) -> Error {
        let why =
            format!("the response ({}) does not look like the broker's: {error}", self.status);
        Error::answered(self.status, String::new(), why, None, None)
    }
}

/// `Retry-After`: seconds or a date (RFC 9110, 10.2.3). A date is compared with the response's `Date`, which comes from the
/// same clock, or with `now` if there is none. A date in the past is ignored.
fn retry_after(
    after: &str,
    sent: Option<&str>,
    now: impl FnOnce() -> SystemTime,
) -> Option<Duration> {
    let date = |text: &str| httpdate::parse_http_date(text).ok();
    let wait = match after.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let since = sent.and_then(date).unwrap_or_else(now);
            date(after)?.duration_since(since).ok()?
        }
    };
    Some(wait).filter(|wait| !wait.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Advice;

    fn reply(status: u16, after: Option<u64>, body: &'static str) -> Reply {
        let retry_after = after.map(Duration::from_secs);
        Reply { status, retry_after, body: Bytes::from_static(body.as_bytes()) }
    }

    #[test]
    fn a_refusal_names_its_limit_and_its_hint() {
        let body = r#"{"code":"QUEUE_FULL","error":"ERR_LIMITED","reason":"queue_full","message":"full","request_id":"1",
            "retry_after_ms":5000,"details":{"queue":"jobs","depth":9,"limit":9,"setting":"max_queue_depth"}}"#;
        let error = reply(429, Some(5), body).error();
        assert_eq!((error.advice(), error.code()), (Advice::Wait, Some("QUEUE_FULL")));
        let refusal = error.refusal().unwrap();
        assert_eq!(refusal.to_string(), "queue_full (max_queue_depth = 9)");
        assert_eq!(refusal.retry_after, Duration::from_secs(5));
        assert_eq!(refusal.queue.as_deref(), Some("jobs"));
    }

    #[test]
    fn a_line_without_details_keeps_its_own_hint() {
        let body = r#"{"code":"rate_limited","retry_after_ms":100,"details":{"setting":"rate"}}"#;
        let whole = reply(429, Some(1), body).error();
        let line = r#"{"code":"rate_limited","reason":"rate_limited","retry_after_ms":200}"#;
        let error = serde_json::from_str::<Problem>(line).unwrap().into_error(429, Some(&whole));
        let refusal = error.refusal().unwrap();
        assert_eq!(refusal.to_string(), "rate_limited (rate)");
        assert_eq!(refusal.retry_after, Duration::from_millis(200));
    }

    #[test]
    fn only_the_broker_can_say_that_nothing_was_done() {
        // Pages, no body, and the JSON of Kong, Envoy, AWS, Spring Cloud Gateway and others.
        let foreign = [
            "<html>",
            "",
            r#"{"message":"Service Unavailable"}"#,
            r#"{"code":503,"message":"no healthy upstream"}"#,
            r#"{"status":503,"error":"Service Unavailable","requestId":"a"}"#,
            "[]",
        ];
        for (status, advice, passes) in [
            (400, Advice::Fix, false),
            (404, Advice::Fix, false),
            (408, Advice::Unknown, true),
            (413, Advice::Fix, false),
            (429, Advice::Unknown, true),
            (500, Advice::Unknown, false),
            (501, Advice::Fix, false),
            (502, Advice::Unknown, true),
            (503, Advice::Unknown, true),
            (504, Advice::Unknown, true),
            (524, Advice::Unknown, true),
        ] {
            for body in foreign {
                let error = reply(status, Some(2), body).error();
                assert_eq!((error.advice(), error.passes()), (advice, passes), "{status} {body}");
                assert_eq!(error.hint(), Some(Duration::from_secs(2)));
                assert_eq!((error.code(), error.refusal()), (None, None), "{status} {body}");
                let says = format!("a proxy or another server answered {status}");
                assert!(error.to_string().starts_with(&says), "{error}");
            }
        }
        let code = r#"{"code":"SERVICE_UNAVAILABLE","message":"no upstream"}"#;
        assert_eq!(reply(503, None, code).error().advice(), Advice::Unknown);
    }

    #[test]
    fn what_the_broker_says_is_believed() {
        for (status, code, advice) in [
            (408, "BODY_TOO_SLOW", Advice::Retry),
            (429, "QUEUE_FULL", Advice::Wait),
            (429, "ERR_LIMITED", Advice::Wait),
            (500, "ERR_INTERNAL", Advice::Unknown),
            (503, "ERR_UNAVAILABLE", Advice::Retry),
            (503, "CONNECTIONS_FULL", Advice::Retry),
            (503, "QUEUE_NOT_SERVED", Advice::Fix),
            (504, "ERR_OUTCOME_UNKNOWN", Advice::Unknown),
            (409, "QUEUE_EXISTS", Advice::Fix),
            (409, "TOPIC_HAS_SUBSCRIPTIONS", Advice::Fix),
            (409, "SUBSCRIPTION_ACTIVE", Advice::Retry),
            (410, "MESSAGES_DELETED", Advice::Fix),
        ] {
            let body = format!(r#"{{"code":"{code}","message":"it is so"}}"#);
            let body = Bytes::from(body);
            let error = Reply { status, retry_after: None, body }.error();
            assert_eq!((error.advice(), error.code()), (advice, Some(code)), "{status}");
        }
        // A code of a broker that is newer than this client.
        let newer = r#"{"code":"STARTING","message":"it starts","request_id":"1"}"#;
        assert_eq!(reply(503, None, newer).error().advice(), Advice::Retry);
    }

    /// The three forms of a date are those of RFC 9110, 5.6.7.
    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let now = || httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:00 GMT").unwrap();
        let read = |after: &str, date: Option<&str>| {
            retry_after(after, date, now).map(|wait| wait.as_secs())
        };
        assert_eq!(read("120", None), Some(120));
        for date in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(read(date, None), Some(37), "{date}");
            // Its own clock counts, however far it is from ours.
            assert_eq!(read(date, Some("Sun, 06 Nov 1994 08:49:35 GMT")), Some(2), "{date}");
            assert_eq!(
                read(date, Some("Sun, 06 Nov 1994 09:00:00 GMT")),
                None,
                "{date}: it is over"
            );
        }
        for nothing in ["0", "", "soon", "-1", "1.5"] {
            assert_eq!(read(nothing, None), None, "{nothing:?}");
        }
        assert_eq!(Head::new(429, |_| None).retry_after, None);
    }
}
