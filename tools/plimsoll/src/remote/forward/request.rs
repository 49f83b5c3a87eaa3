//! The headers with which a message is posted. Pure.

use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue};
use plimsoll_client::Stored;

/// What all requests have in common.
#[derive(Debug)]
pub(super) struct Template {
    /// Tells the keys of two queues apart, in few characters whatever the name.
    queue: u32,
    fixed: HeaderMap,
    /// Only these headers of a message are sent, so that a publisher cannot choose `Host` or `Authorization`.
    passed: Vec<HeaderName>,
}

impl Template {
    pub(super) fn new(queue: &str, fixed: HeaderMap, passed: Vec<HeaderName>) -> Self {
        Self { queue: crc32fast::hash(queue.as_bytes()), fixed, passed }
    }

    /// Passed headers replace the usual ones, and fixed headers replace both.
    ///
    /// # Errors
    /// HTTP cannot carry a value of the message.
    pub(super) fn headers(&self, message: &Stored, attempt: u32) -> Result<HeaderMap, String> {
        // A queue that is declared anew uses its ids again.
        let key = format!("{:08x}-{}-{}", self.queue, message.published_ms, message.id);
        let (id, attempt) = (message.id.to_string(), attempt.to_string());
        let (named, kind) = (HeaderName::from_static, message.content_type.as_deref());
        let usual = [
            (USER_AGENT, Some(concat!("plimsoll/", env!("CARGO_PKG_VERSION")))),
            (CONTENT_TYPE, kind.or(Some("application/octet-stream"))),
            (named("idempotency-key"), Some(&key)),
            // Not `Plimsoll-…`: another broker would refuse names that it does not know.
            (named("queue-message-id"), Some(&id)),
            (named("queue-attempt"), Some(&attempt)),
            (named("plimsoll-correlation-id"), message.correlation_id.as_deref()),
        ];
        let passed = self.passed.iter().map(|name| {
            let found = message.headers.iter().find(|of| of.0.eq_ignore_ascii_case(name.as_str()));
            (name.clone(), found.map(|(_, value)| value.as_str()))
        });
        let mut headers = HeaderMap::new();
        for (name, value) in usual.into_iter().chain(passed) {
            let Some(value) = value.filter(|_| !self.fixed.contains_key(&name)) else { continue };
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_| format!("not sent: the header {name} has a control character"))?;
            headers.insert(name, value);
        }
        headers.extend(self.fixed.clone());
        Ok(headers)
    }
}
