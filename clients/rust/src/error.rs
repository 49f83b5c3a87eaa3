//! Why a request failed, whether it may have taken effect, and what to do about it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// What the caller should do about an [`Error`]. Except for [`Unknown`](Self::Unknown), nothing was done; if a proxy refused the
/// request, that is what the proxy says, and a publish is [`Unknown`](Self::Unknown) in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Advice {
    /// A limit was reached. This ends by itself: [`Error::refusal`] names the limit and says when to try again.
    Wait,
    /// The broker cannot be reached or cannot take the request now. The same call can be made again.
    Retry,
    /// The same call will fail again until the call, the queue or its settings change.
    Fix,
    /// The request may have taken effect or not. A publish can be repeated with the same idempotency key, and an ack, nack or
    /// reject as it is. Before repeating anything else, look whether it was done.
    Unknown,
}

/// The limit that refused a publish.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// `disk`, `memory`, `queue_full` or `rate_limited`.
    pub reason: String,
    /// The setting of the queue or the tenant that is the limit, such as `max_queue_depth`; none for a limit of the machine.
    pub setting: Option<String>,
    /// The value of that setting.
    pub limit: Option<u64>,
    /// The queue whose limit it is.
    pub queue: Option<String>,
    /// How long the broker wants to be left alone.
    pub retry_after: Duration,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        match (&self.setting, self.limit) {
            (Some(setting), Some(limit)) => write!(f, " ({setting} = {limit})"),
            (Some(setting), None) => write!(f, " ({setting})"),
            _ => Ok(()),
        }
    }
}

/// The broker's code for a queue that it does not serve until somebody has mended it and started the broker again.
const NOT_SERVED: &str = "QUEUE_NOT_SERVED";
/// Its code for a replay that must wait for running jobs.
pub(crate) const SUBSCRIPTION_ACTIVE: &str = "SUBSCRIPTION_ACTIVE";

/// What follows from a status. Only the broker knows that it did nothing: a proxy may have passed the request on before it
/// answered 408, 429, 502 or 503 itself.
fn advice(status: u16, code: Option<&str>) -> Advice {
    match (status, code.is_some()) {
        _ if code == Some(NOT_SERVED) => Advice::Fix,
        // Waiting does not make the token valid.
        _ if code == Some("TOO_MANY_FAILED_LOGINS") => Advice::Fix,
        _ if code == Some(SUBSCRIPTION_ACTIVE) => Advice::Retry,
        (429, true) => Advice::Wait,
        (408 | 503, true) => Advice::Retry,
        // Refused for what the request is: method, version of HTTP, access to the network.
        (501 | 505 | 511, false) => Advice::Fix,
        (200..=299 | 408 | 429 | 500..=599, _) => Advice::Unknown,
        _ => Advice::Fix,
    }
}

/// A failed request. Its text is a sentence for people; programs use [`advice`](Self::advice) and [`code`](Self::code).
#[derive(Clone)]
pub struct Error(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    advice: Advice,
    message: String,
    status: Option<u16>,
    code: Option<String>,
    refusal: Option<Refusal>,
    /// How long to wait before the next try.
    hint: Option<Duration>,
    is_payload_too_large: bool,
    first_id: Option<u64>,
}

impl Error {
    pub(crate) fn new(advice: Advice, message: impl Into<String>) -> Self {
        let message = message.into();
        Self(Arc::new(Inner {
            advice,
            message,
            status: None,
            code: None,
            refusal: None,
            hint: None,
            is_payload_too_large: false,
            first_id: None,
        }))
    }

    /// A request that cannot be sent at all.
    pub(crate) fn invalid(why: &dyn fmt::Display) -> Self {
        Self::new(Advice::Fix, why.to_string())
    }

    /// An error response. `code` is the broker's, and empty if something else responded.
    pub(crate) fn answered(
        status: u16,
        code: String,
        message: String,
        refusal: Option<Refusal>,
        hint: Option<Duration>,
    ) -> Self {
        let code = Some(code).filter(|code| !code.is_empty());
        let advice = advice(status, code.as_deref());
        Self(Arc::new(Inner {
            advice,
            message,
            status: Some(status),
            code,
            refusal,
            hint,
            is_payload_too_large: false,
            first_id: None,
        }))
    }

    pub(crate) fn with_first_id(mut self, first_id: Option<u64>) -> Self {
        Arc::make_mut(&mut self.0).first_id = first_id;
        self
    }

    /// An error of the client itself that has a code.
    pub(crate) fn coded(advice: Advice, code: &str, message: impl Into<String>) -> Self {
        let inner = (*Self::new(advice, message).0).clone();
        Self(Arc::new(Inner { code: Some(code.to_owned()), ..inner }))
    }

    pub(crate) fn payload_too_large(len: usize, max: usize) -> Self {
        let message = format!("not stored: the payload has {len} bytes, at most {max} are allowed");
        Self(Arc::new(Inner {
            is_payload_too_large: true,
            ..(*Self::new(Advice::Fix, message).0).clone()
        }))
    }

    /// Whether the client itself has refused a payload.
    #[doc(hidden)]
    #[must_use]
    pub fn is_payload_too_large(&self) -> bool {
        self.0.is_payload_too_large
    }

    /// The same error with a context before its message.
    pub(crate) fn within(&self, context: impl fmt::Display) -> Self {
        let message = format!("{context}: {}", self.0.message);
        Self(Arc::new(Inner { message, ..(*self.0).clone() }))
    }

    /// The same error, with what the broker has said to an earlier try.
    pub(crate) fn after(&self, earlier: &Self) -> Self {
        let message = format!("{}; before that: {earlier}", self.0.message);
        Self(Arc::new(Inner { message, ..(*self.0).clone() }))
    }

    /// The same error for a request that may have taken effect in an earlier try.
    pub(crate) fn in_doubt(&self) -> Self {
        Self(Arc::new(Inner { advice: Advice::Unknown, ..(*self.0).clone() }))
    }

    /// What the caller should do.
    #[must_use]
    pub fn advice(&self) -> Advice {
        self.0.advice
    }

    /// Whether the request may have taken effect.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.0.advice == Advice::Unknown
    }

    /// The broker's code, such as `QUEUE_NOT_FOUND`, or `BUFFER_FULL` from a [`Publisher`](crate::Publisher); none if the broker
    /// did not respond.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.0.code.as_deref()
    }

    /// One word for counters: `unknown` if the request may have taken effect, the limit that refused it (`disk`, `memory`,
    /// `queue_full`, `rate_limited`), else the [`code`](Self::code), or `unreachable` or `invalid` if there is none.
    #[must_use]
    pub fn reason(&self) -> &str {
        let refusal = self.refusal().map(|refusal| refusal.reason.as_str());
        match (self.advice(), refusal.or(self.code())) {
            (Advice::Unknown, _) => "unknown",
            (_, Some(word)) => word,
            (Advice::Fix, None) => "invalid",
            (_, None) => "unreachable",
        }
    }

    /// The HTTP status, also if a proxy responded; none if nothing did.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        self.0.status
    }

    /// The limit that refused the request, if one did; after a timeout, the last one.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        self.0.refusal.as_ref()
    }

    /// With `MESSAGES_DELETED`: the id from which on the topic has all messages.
    #[must_use]
    pub fn first_id(&self) -> Option<u64> {
        self.0.first_id
    }

    /// Something else than the broker responded.
    pub(crate) fn is_foreign(&self) -> bool {
        self.0.status.is_some() && self.0.code.is_none()
    }

    /// Nothing of the request was sent.
    pub(crate) fn is_unsent(&self) -> bool {
        self.0.status.is_none() && !self.is_unknown()
    }

    /// A proxy does not let the route of this request pass, or leads it elsewhere.
    pub(crate) fn lacks_route(&self) -> bool {
        let refused = matches!(self.0.status, Some(300..=407 | 415 | 501));
        self.code() == Some("NOT_FOUND") || (self.is_foreign() && refused)
    }

    pub(crate) fn hint(&self) -> Option<Duration> {
        self.0.hint
    }

    /// The hint, if a rate or a quota refused the request. That one is exact: an earlier try would be refused too.
    pub(crate) fn rate_hint(&self) -> Option<Duration> {
        self.refusal().filter(|refusal| refusal.reason == "rate_limited").and(self.hint())
    }

    /// Whether it makes sense to go on asking for as long as it takes: the cause ends by itself, or with a restart of the broker.
    pub(crate) fn ends(&self) -> bool {
        self.passes() || self.code() == Some(NOT_SERVED)
    }

    /// Whether the cause may end by itself, so that another try makes sense.
    pub(crate) fn passes(&self) -> bool {
        match self.0.status {
            // A mistake would be made again.
            Some(200..=299 | 500) => false,
            _ => self.0.advice != Advice::Fix,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { advice, message, status, code, refusal, .. } = &*self.0;
        f.debug_struct("Error")
            .field("advice", advice)
            .field("message", message)
            .field("status", status)
            .field("code", code)
            .field("refusal", refusal)
            .finish()
    }
}

impl std::error::Error for Error {}
