//! Messages to publish.

mod stored;

pub use stored::{Origin, Stored};
pub(crate) use stored::{Raw, as_text, number};

use crate::error::{Advice, Error};
use crate::transport::frames;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use std::time::Duration;

/// The largest payload, in bytes.
pub const PAYLOAD_MAX: usize = 262_144;
/// The most that a message's headers, content type, correlation id and key may take together, in bytes.
pub const HEADERS_MAX: usize = 4_096;

/// A message to publish: a payload, and what its publisher says about it.
///
/// ```
/// use plimsoll_client::Message;
/// use std::time::Duration;
///
/// let message = Message::new("{\"order\":17}")
///     .content_type("application/json")
///     .header("tenant", "a")
///     .ttl(Duration::from_secs(60));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    payload: Bytes,
    headers: Vec<(String, String)>,
    key: Option<String>,
    content_type: Option<String>,
    correlation_id: Option<String>,
    priority: Option<u8>,
    ttl: Option<Duration>,
    delay: Option<Duration>,
    fairness_key: Option<String>,
}

impl Message {
    /// With a payload of at most [`PAYLOAD_MAX`] bytes by default, and nothing else.
    #[must_use]
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self { payload: payload.into(), ..Self::default() }
    }

    /// Adds a header. Headers come back in their order; a name can be given once.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// The idempotency key, 1 to 255 bytes: the same key and content within five minutes is stored once. Without one the
    /// client gives each message a key of its own, so that its own retries store nothing twice; name one where the
    /// *program* may publish the same thing again, after a restart for example.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Its media type, which is given back as it is.
    #[must_use]
    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.content_type = Some(content_type.into());
        self
    }

    /// An id that ties it to others, which is given back as it is.
    #[must_use]
    pub fn correlation_id(mut self, id: impl Into<String>) -> Self {
        self.correlation_id = Some(id.into());
        self
    }

    /// 0 to 9; higher goes first. 4 is the default.
    #[must_use]
    pub fn priority(mut self, priority: u8) -> Self {
        self.priority = Some(priority);
        self
    }

    /// It is not delivered before so long has passed, at most 365 days; in whole milliseconds, rounded up.
    #[must_use]
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }

    /// Whose it is, 1 to 255 bytes: messages of different keys take turns, so that nobody waits for another's backlog.
    #[must_use]
    pub fn fairness_key(mut self, key: impl Into<String>) -> Self {
        self.fairness_key = Some(key.into());
        self
    }

    /// How long after its publish, or its delay, it is still of use, 1 ms to 365 days; in whole milliseconds, rounded up.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// As the message of a schedule. The broker refuses one with a key or a delay.
    pub(crate) fn scheduled(&self) -> serde_json::Value {
        let mut fields = serde_json::json!({
            "headers": Pairs(&self.headers), "idempotency_key": self.key, "content_type": self.content_type,
            "correlation_id": self.correlation_id, "priority": self.priority, "ttl_ms": self.ttl.map(millis),
            "delay_ms": self.delay.map(millis), "fairness_key": self.fairness_key,
        });
        match std::str::from_utf8(&self.payload) {
            Ok("") => {}
            Ok(text) => fields["payload"] = text.into(),
            Err(_) => fields["payload_base64"] = STANDARD.encode(&self.payload).into(),
        }
        fields.as_object_mut().into_iter().for_each(|all| all.retain(|_, of| !of.is_null()));
        fields
    }

    /// As a line of a publish of many; `spare` is its key if it has none.
    ///
    /// # Errors
    /// The broker would refuse it, and with it all that is sent in the same request.
    pub(crate) fn line(
        &self,
        payload_max: usize,
        spare: impl FnOnce() -> String,
    ) -> Result<Line, Error> {
        let wrong = |why: String| Err(Error::new(Advice::Fix, format!("not stored: {why}")));
        if self.payload.len() > payload_max {
            return Err(Error::payload_too_large(self.payload.len(), payload_max));
        }
        let key = self.key.clone().unwrap_or_else(spare);
        let len_of = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let pairs: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let texts = [&self.content_type, &self.correlation_id, &self.fairness_key];
        let len = pairs + key.len() + texts.into_iter().map(len_of).sum::<usize>();
        if len > HEADERS_MAX {
            return wrong(format!(
                "the headers have {len} bytes, at most {HEADERS_MAX} are allowed"
            ));
        }
        for (at, (name, _)) in self.headers.iter().enumerate() {
            if name.is_empty() {
                return wrong("a header has no name".to_owned());
            }
            if self.headers[..at].iter().any(|(before, _)| before == name) {
                return wrong(format!("the header {name:?} comes twice"));
            }
        }
        let fields = Fields {
            headers: (!self.headers.is_empty()).then_some(Pairs(&self.headers)),
            idempotency_key: &key,
            content_type: self.content_type.as_deref(),
            correlation_id: self.correlation_id.as_deref(),
            priority: self.priority,
            ttl_ms: self.ttl.map(millis),
            delay_ms: self.delay.map(millis),
            fairness_key: self.fairness_key.as_deref(),
        };
        match serde_json::to_vec(&fields) {
            Ok(fields) => Ok(Line { fields: fields.into(), payload: self.payload.clone() }),
            Err(error) => wrong(error.to_string()),
        }
    }
}

/// A message that is ready to be sent, with its key.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    /// A JSON object with everything but the payload; never empty.
    fields: Bytes,
    payload: Bytes,
}

impl Line {
    pub(crate) fn len(&self) -> usize {
        self.fields.len() + self.payload.len()
    }

    /// Appends it as a frame. `queue` is the name of its queue in JSON.
    pub(crate) fn put_frame(&self, out: &mut Vec<u8>, queue: &[u8]) {
        frames::put(out, &[b"{\"queue\":", queue, b",", &self.fields[1..]], &self.payload);
    }

    /// Appends it as a line of JSON.
    pub(crate) fn put_json(&self, out: &mut Vec<u8>) -> serde_json::Result<()> {
        serde_json::to_writer(&mut *out, &Payload::new(&self.payload))?;
        // One object of the two.
        out.pop();
        out.push(b',');
        out.extend_from_slice(&self.fields[1..]);
        out.push(b'\n');
        Ok(())
    }
}

impl<T: Into<Bytes>> From<T> for Message {
    fn from(payload: T) -> Self {
        Self::new(payload)
    }
}

/// Whole milliseconds, rounded up. Rounding down would make a window or a hold looser than it was asked for.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A payload in JSON. Control characters take six bytes each there: those go as base64.
#[derive(Serialize)]
enum Payload<'a> {
    #[serde(rename = "payload")]
    Text(&'a str),
    #[serde(rename = "payload_base64")]
    Base64(String),
}

impl<'a> Payload<'a> {
    fn new(payload: &'a [u8]) -> Self {
        let odd = |byte: &u8| byte.is_ascii_control() && !matches!(byte, b'\t' | b'\n' | b'\r');
        match std::str::from_utf8(payload) {
            Ok(text) if !payload.iter().any(odd) => Self::Text(text),
            _ => Self::Base64(STANDARD.encode(payload)),
        }
    }
}

#[derive(Serialize)]
struct Fields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<Pairs<'a>>,
    idempotency_key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fairness_key: Option<&'a str>,
}

struct Pairs<'a>(&'a [(String, String)]);

impl Serialize for Pairs<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: &Message) -> String {
        let mut line = Vec::new();
        message.line(PAYLOAD_MAX, || "spare".into()).unwrap().put_json(&mut line).unwrap();
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn a_line_has_what_was_said_and_nothing_else() {
        assert_eq!(
            line(&"a\n\"b\"".into()),
            "{\"payload\":\"a\\n\\\"b\\\"\",\"idempotency_key\":\"spare\"}\n"
        );
        let full = Message::new(vec![0xff, 0])
            .header("z", "1")
            .header("a", "2")
            .key("k")
            .content_type("t")
            .correlation_id("c")
            .priority(9)
            .ttl(Duration::from_micros(1500))
            .delay(Duration::from_millis(3))
            .fairness_key("f");
        assert_eq!(
            line(&full),
            "{\"payload_base64\":\"/wA=\",\"headers\":{\"z\":\"1\",\"a\":\"2\"},\"idempotency_key\":\"k\",\
             \"content_type\":\"t\",\"correlation_id\":\"c\",\"priority\":9,\"ttl_ms\":2,\
             \"delay_ms\":3,\"fairness_key\":\"f\"}\n"
        );
    }

    /// One message that the broker refuses would take a whole batch along.
    #[test]
    fn what_cannot_be_taken_is_told_before_it_is_sent() {
        let refused = |message: Message| message.line(PAYLOAD_MAX, String::new).unwrap_err();
        let error = refused(vec![b'a'; PAYLOAD_MAX + 1].into());
        assert_eq!(error.advice(), Advice::Fix);
        assert!(error.to_string().contains("262145 bytes"), "{error}");
        let headers = Message::new("").header("a", "b".repeat(HEADERS_MAX));
        assert!(refused(headers).to_string().contains("headers have 4097 bytes"));
        let twice = Message::new("").header("a", "1").header("A", "2").header("a", "3");
        assert_eq!(refused(twice).to_string(), "not stored: the header \"a\" comes twice");
        let nameless = Message::new("").header("", "1");
        assert_eq!(refused(nameless).to_string(), "not stored: a header has no name");
        assert!(Message::new(vec![1; PAYLOAD_MAX]).line(PAYLOAD_MAX, String::new).is_ok());
    }
}
