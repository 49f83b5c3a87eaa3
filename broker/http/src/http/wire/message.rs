//! Messages, as they come and as they go.

use super::dead::LetterOut;
use crate::api::{
    Attributes, Band, Delivered, HEADERS_MAX, Headers, KEY_MAX, NewMessage, StoredMessage,
};
use crate::http::error::Problem;
use crate::service::Bounds;
use crate::{frames, json};
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::engine::{DecodePaddingMode, Engine};
use base64::{DecodeError, alphabet};
use bytes::Bytes;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::de::{Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
#[cfg(feature = "schema")]
use std::collections::BTreeMap;
use std::fmt;

/// Names and values in the order in which they were written; no name twice.
#[derive(Debug, Default)]
pub(in crate::http) struct Pairs(pub(in crate::http) Headers);

/// A string of JSON, which is copied only if it has an escape.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Pairs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Read;
        impl<'de> Visitor<'de> for Read {
            type Value = Pairs;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of strings")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs, A::Error> {
                let (mut pairs, mut size) = (Headers::default(), 0);
                while size <= HEADERS_MAX
                    && let Some((Text(name), Text(value))) = map.next_entry()?
                {
                    size += name.len().max(1) + value.len();
                    pairs.push(&name, &value);
                }
                let mut names = Vec::from_iter(pairs.iter().map(|(name, _)| name));
                names.sort_unstable();
                if names.first() == Some(&"") || !names.is_sorted_by(|one, next| one < next) {
                    return Err(A::Error::custom(
                        "each header needs a name, and no name may come twice",
                    ));
                }
                // They are too large, which is said later: the rest of a long line must not take many times its size.
                while size > HEADERS_MAX && map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                Ok(Pairs(pairs))
            }
        }
        deserializer.deserialize_map(Read)
    }
}

/// The value of `Plimsoll-Headers`.
pub(in crate::http) fn headers_from_json(text: &[u8]) -> Result<Headers, Problem> {
    let pairs: Result<Pairs, _> = serde_json::from_slice(text);
    pairs.map(|pairs| pairs.0).map_err(|error| {
        let why = json::told(text, &error);
        Problem::invalid(format!("Plimsoll-Headers is not a JSON object of strings: {why}"))
    })
}

/// A line of a publish of many messages, with either `payload` or `payload_base64`.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Line"))]
pub(in crate::http) struct LineIn {
    /// The payload as text.
    payload: Option<String>,
    /// The payload in base64 (RFC 4648), with padding or without.
    payload_base64: Option<String>,
    /// The publisher's own names and values.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "Option<BTreeMap<String, String>>"))]
    headers: Option<Pairs>,
    /// At most 255 bytes.
    idempotency_key: Option<String>,
    /// Returned with the message as it came.
    content_type: Option<String>,
    /// Returned with the message as it came.
    correlation_id: Option<String>,
    /// 0 to 9, 4 by default. Higher priorities are delivered first.
    #[cfg_attr(feature = "schema", schemars(range(max = 9)))]
    priority: Option<u8>,
    /// How long it lives, 1 to 31536000000; by default as its queue says.
    #[cfg_attr(feature = "schema", schemars(range(min = 1, max = 31_536_000_000u64)))]
    ttl_ms: Option<u64>,
    /// How long it waits before it can be delivered, at most 31536000000 (365 days).
    #[cfg_attr(feature = "schema", schemars(range(max = 31_536_000_000u64)))]
    delay_ms: Option<u64>,
    /// At most 255 bytes, for example a customer's name. Messages with different keys take turns.
    fairness_key: Option<String>,
    /// The name of its queue: needed in `POST /api/v1/messages`, and refused elsewhere.
    pub(super) queue: Option<String>,
}

/// The key that a header names: `"k"`, a string of structured fields (RFC 8941, 3.3.3), is the same as `k`. Anything else is the
/// key itself.
pub(in crate::http) fn key_of(header: &str) -> String {
    let text = header.trim();
    let quoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    quoted.and_then(unquoted).unwrap_or_else(|| text.to_owned())
}

fn unquoted(text: &str) -> Option<String> {
    let mut key = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        match next {
            '\\' => key.push(chars.next().filter(|next| matches!(next, '"' | '\\'))?),
            '"' => return None,
            ' '..='~' => key.push(next),
            _ => return None,
        }
    }
    Some(key)
}

/// What an idempotency key must be.
pub(in crate::http) fn check_key(key: &str) -> Result<(), String> {
    if key.is_empty() || key.len() > KEY_MAX {
        return Err(format!("the idempotency key has {} bytes, 1 to 255 are allowed", key.len()));
    }
    Ok(())
}

/// As any tool writes it: with padding or without, in lines, and with `-` and `_` (RFC 4648, section 5).
fn decoded(mut text: String) -> Result<Vec<u8>, DecodeError> {
    const CONFIG: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    // The usual form first: the search for others takes longer than the decoding.
    if let Ok(bytes) = STANDARD.decode(&text) {
        return Ok(bytes);
    }
    text.retain(|char| !matches!(char, '\r' | '\n'));
    let of_urls = text.contains(['-', '_']);
    let alphabet = if of_urls { &alphabet::URL_SAFE } else { &alphabet::STANDARD };
    GeneralPurpose::new(alphabet, CONFIG).decode(text)
}

impl LineIn {
    /// The message, within all bounds. `framed` is the payload of its frame.
    pub(super) fn into_checked(
        self,
        framed: Option<&[u8]>,
        payload_max: impl FnOnce(usize) -> usize,
    ) -> Result<NewMessage, Problem> {
        let message = self.into_message(framed).map_err(Problem::invalid)?;
        crate::message::check_within(&message, payload_max(message.payload.len()))?;
        Ok(message)
    }

    fn into_message(self, framed: Option<&[u8]>) -> Result<NewMessage, String> {
        let payload =
            match (self.payload, self.payload_base64, framed) {
                // A copy: a message that waits for its receiver must not keep the whole body in memory.
                (None, None, Some(bytes)) => Bytes::copy_from_slice(bytes),
                (_, _, Some(_)) => return Err(
                    "a frame has its payload after its JSON; leave out payload and payload_base64"
                        .to_owned(),
                ),
                (Some(text), None, None) => Bytes::from(text),
                (None, Some(base64), None) => {
                    let bytes = decoded(base64);
                    bytes.map_err(|error| format!("payload_base64 is not base64: {error}"))?.into()
                }
                _ => return Err("expected either payload or payload_base64".to_owned()),
            };
        if let Some(key) = &self.idempotency_key {
            check_key(key)?;
        }
        let priority = self.priority.map(|number| {
            Band::new(number).ok_or_else(|| format!("priority is {number}; 0 to 9 are allowed"))
        });
        Ok(NewMessage {
            payload,
            headers: self.headers.unwrap_or_default().0,
            content_type: self.content_type,
            correlation_id: self.correlation_id,
            key: self.idempotency_key,
            priority: priority.transpose()?.unwrap_or_default(),
            dead_letter: None,
            moved_from: None,
            attributes: Attributes::NONE,
            tenant: None,
            ttl_ms: self.ttl_ms,
            delay_ms: self.delay_ms.unwrap_or_default(),
            fairness_key: self.fairness_key,
        })
    }
}

/// All lines of a publish of many; empty ones do not count.
///
/// # Errors
/// The first line that is none, by its number.
pub(in crate::http) fn lines(body: &[u8], bounds: Bounds) -> Result<Vec<NewMessage>, Problem> {
    let mut messages = Vec::new();
    each_line(body, bounds.publish_max, &mut |line, _| {
        if line.queue.is_some() {
            return Err(Problem::invalid(
                "the field queue is only for POST /api/v1/messages; on this route the path names the queue",
            ));
        }
        messages.push(line.into_checked(None, |_| bounds.payload_max)?);
        Ok(())
    })?;
    Ok(messages)
}

/// Takes a line, and the payload of its frame.
type Take<'a> = &'a mut dyn FnMut(LineIn, Option<&[u8]>) -> Result<(), Problem>;

pub(super) fn each_line(body: &[u8], max: usize, take: Take<'_>) -> Result<(), Problem> {
    let body = super::request::text(body)?;
    let (mut start, mut count) = (0, 0);
    for (at, end) in memchr::memchr_iter(b'\n', body).chain([body.len()]).enumerate() {
        let line = &body[start..end];
        start = end + 1;
        if !line.iter().all(u8::is_ascii_whitespace) {
            count = counted(count + 1, max)?;
            // Files that were put together have one before the first line of each.
            let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
            read_line(at + 1, line, None, take)?;
        }
    }
    counted(count, max).map(drop)
}

pub(super) fn each_frame(mut body: &[u8], max: usize, take: Take<'_>) -> Result<(), Problem> {
    let mut count = 0;
    while !body.is_empty() {
        count = counted(count + 1, max)?;
        let cut = || Problem::invalid(format!("the body ends within frame {count}"));
        let (frame, rest) = frames::split(body).ok_or_else(cut)?;
        read_line(count, frame.json, Some(frame.payload), take)?;
        body = rest;
    }
    counted(count, max).map(drop)
}

fn counted(count: usize, max: usize) -> Result<usize, Problem> {
    match count {
        0 => Err(Problem::invalid("the body has no lines")),
        _ if count <= max => Ok(count),
        _ => Err(Problem::invalid(format!("more than {max} messages"))),
    }
}

fn read_line(
    number: usize,
    json: &[u8],
    framed: Option<&[u8]>,
    take: Take<'_>,
) -> Result<(), Problem> {
    let line = super::request::object(json).map_err(|why| {
        let values =
            serde_json::Deserializer::from_slice(json).into_iter::<serde::de::IgnoredAny>();
        let is_joined = framed.is_none() && values.take(2).flatten().count() == 2;
        Problem::invalid(
            why + if is_joined { "; curl keeps the ends of lines with --data-binary" } else { "" },
        )
    });
    line.and_then(|line| take(line, framed)).map_err(|problem| Problem {
        message: format!("line {number}: {}", problem.message).into(),
        ..problem
    })
}

#[derive(Debug, Default)]
pub struct PairsOut<'a>(pub Cow<'a, Headers>);

impl<'de> Deserialize<'de> for PairsOut<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Not as `Pairs`, which has the bounds of a publish.
        let object = serde_json::Map::deserialize(deserializer)?;
        let pairs = object.into_iter().map(|(name, value)| Ok((name, String::deserialize(value)?)));
        pairs
            .collect::<Result<_, serde_json::Error>>()
            .map(|pairs| Self(Cow::Owned(pairs)))
            .map_err(D::Error::custom)
    }
}

impl Serialize for PairsOut<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter())
    }
}

/// A message. It has `payload` if that is text whose only ASCII control characters are tabs and line ends, otherwise `payload_base64`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Message"))]
pub struct MessageOut<'a> {
    /// Its id in its queue.
    pub id: String,
    /// Names this delivery in `ack`, `nack`, `reject` and `extend`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
    /// Only for pages: the length of a payload of which this has the start.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub whole_bytes: Option<usize>,
    /// As it was published.
    pub content_type: Option<Cow<'a, str>>,
    /// As it was published.
    pub correlation_id: Option<Cow<'a, str>>,
    /// As they were published, in their order.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, String>"))]
    pub headers: PairsOut<'a>,
    /// 0 to 9.
    pub priority: u8,
    /// As it was published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fairness_key: Option<Cow<'a, str>>,
    /// What an `on_enqueue` script computed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<BTreeMap<String, String>>"))]
    pub attributes: Option<PairsOut<'a>>,
    /// True if the script failed on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unclassified: Option<bool>,
    /// Where it died before, if it was moved here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<LetterOut<'a>>,
    /// When it was published, Unix milliseconds.
    pub published_ms: u64,
    /// When it expires, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// How often it was delivered, with this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// When it was first delivered, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_delivered_ms: Option<u64>,
    /// How long the lease runs, from now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
}

/// Text goes as text where it stays about as long: control characters take six bytes in JSON.
fn as_text(payload: &[u8]) -> Option<&str> {
    let odd = |byte: &u8| byte.is_ascii_control() && !matches!(byte, b'\t' | b'\n' | b'\r');
    // Without an early end the compiler checks many bytes at once.
    let has_odd = |block: &[u8]| block.iter().fold(false, |found, byte| found | odd(byte));
    if payload.chunks(256).any(has_odd) { None } else { std::str::from_utf8(payload).ok() }
}

impl<'a> From<&'a StoredMessage> for MessageOut<'a> {
    fn from(message: &'a StoredMessage) -> Self {
        let payload = as_text(&message.content.payload).map(Cow::from);
        let payload_base64 = payload.is_none().then(|| STANDARD.encode(&message.content.payload));
        Self { payload, payload_base64, ..Self::without_payload(message) }
    }
}

impl<'a> From<&'a Delivered> for MessageOut<'a> {
    fn from(delivered: &'a Delivered) -> Self {
        Self::from(&delivered.message).with_delivery(delivered)
    }
}

impl<'a> MessageOut<'a> {
    pub(super) fn without_payload(message: &'a StoredMessage) -> Self {
        let content = &message.content;
        Self {
            id: message.seq.0.to_string(),
            receipt: None,
            payload: None,
            payload_base64: None,
            whole_bytes: None,
            content_type: content.content_type.as_deref().map(Cow::from),
            correlation_id: content.correlation_id.as_deref().map(Cow::from),
            headers: PairsOut(content.headers.as_text()),
            priority: content.priority.shown_priority(),
            fairness_key: content.fairness_key.as_deref().map(Cow::from),
            attributes: Some(content.attributes.pairs()).filter(|all| !all.is_empty()).map(|all| {
                PairsOut(Cow::Owned(all.iter().map(|(name, value)| (name, value)).collect()))
            }),
            unclassified: content.attributes.is_unclassified().then_some(true),
            dead_letter: content.dead_letter.as_deref().map(Into::into),
            published_ms: message.published_ms,
            expires_ms: message.expires_ms(),
            attempts: None,
            first_delivered_ms: None,
            lease_ms: None,
        }
    }

    pub(super) fn with_delivery(self, delivered: &'a Delivered) -> Self {
        Self {
            receipt: Some(Cow::Borrowed(&delivered.receipt)),
            attempts: Some(delivered.attempts),
            first_delivered_ms: Some(delivered.first_delivered_ms),
            lease_ms: Some(super::millis(delivered.lease)),
            ..self
        }
    }
}

/// Ready messages, in the order of delivery.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Messages"))]
pub struct MessagesResponse<'a> {
    pub messages: Vec<MessageOut<'a>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Seq;

    fn lines(body: &[u8]) -> Result<Vec<NewMessage>, Problem> {
        super::lines(body, Bounds::DEFAULT)
    }

    fn read(text: &str) -> Result<Vec<NewMessage>, String> {
        lines(text.as_bytes()).map_err(|problem| problem.message.into_string())
    }

    #[test]
    fn a_line_is_a_message() {
        let text = concat!(
            r#"{"payload":"a","headers":{"z":"1","a":"2"},"idempotency_key":"k","content_type":"text/plain","correlation_id":"c","priority":9,"ttl_ms":5,"delay_ms":6,"fairness_key":"f"}"#,
            "\r\n\n",
            r#"{"payload_base64":"/wA="}"#,
        );
        let first = NewMessage {
            payload: Bytes::from_static(b"a"),
            headers: vec![("z".into(), "1".into()), ("a".into(), "2".into())].into(),
            content_type: Some("text/plain".into()),
            correlation_id: Some("c".into()),
            key: Some("k".into()),
            priority: Band::new(9).unwrap(),
            dead_letter: None,
            moved_from: None,
            attributes: Attributes::NONE,
            tenant: None,
            ttl_ms: Some(5),
            delay_ms: 6,
            fairness_key: Some("f".into()),
        };
        let second = NewMessage { payload: Bytes::from_static(&[255, 0]), ..NewMessage::default() };
        assert_eq!(read(text), Ok(vec![first, second]));
    }

    /// Files that were written on Windows begin with one.
    #[test]
    fn a_byte_order_mark_is_no_part_of_the_first_line() {
        assert_eq!(read("\u{feff}{\"payload\":\"a\"}\n\n").map(|all| all.len()), Ok(1));
        assert_eq!(read("\u{feff}{\"payload\":\"\u{feff}\"}").unwrap()[0].payload, "\u{feff}");
        let two = "\u{feff}{\"payload\":\"a\"}\r\n\u{feff}{\"payload\":\"b\"}\r\n";
        assert_eq!(read(two).map(|all| all.len()), Ok(2));
        for text in ["\u{feff}{}", "{}"] {
            for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let utf16: Vec<u8> = text.encode_utf16().flat_map(to_bytes).collect();
                assert!(lines(&utf16).unwrap_err().message.contains("UTF-16"), "{text:?}");
            }
        }
    }

    #[test]
    fn base64_is_read_as_any_tool_writes_it() {
        for text in ["/+8AAQ==", "/+8AAQ", "_-8AAQ==", "_-8AAQ", "/+8A\nAQ==\n", "/+8A\r\nAQ=="] {
            assert_eq!(decoded(text.to_owned()).unwrap(), [0xff, 0xef, 0, 1], "{text:?}");
        }
        for text in ["*", "/_8AAQ==", "a", "/+8A AQ=="] {
            assert!(decoded(text.to_owned()).is_err(), "{text:?}");
        }
    }

    /// All names and values of a long line were built before their size was looked at: many times the line's own.
    #[test]
    fn headers_that_are_too_large_are_not_all_kept() {
        let names = (0..100_000).map(|at| format!("\"{at}\":\"\"")).collect::<Vec<_>>().join(",");
        let pairs: Pairs = serde_json::from_str(&format!("{{{names}}}")).unwrap();
        assert!((1_000..2_000).contains(&pairs.0.iter().count()), "{}", pairs.0.iter().count());
        let line = format!("{{\"payload\":\"a\",\"headers\":{{{names}}}}}");
        let problem = lines(line.as_bytes()).unwrap_err();
        assert_eq!(problem.code.name(), "HEADERS_TOO_LARGE");
    }

    #[test]
    fn a_key_in_quotation_marks_is_the_same_key() {
        for (header, key) in [
            ("k1", "k1"),
            ("\"k1\"", "k1"),
            (r#""a \"b\" \\""#, r#"a "b" \"#),
            ("\"\"", ""),
            // These are no strings of structured fields.
            ("\"", "\""),
            ("\"k1", "\"k1"),
            ("\"a\"b\"", "\"a\"b\""),
            (r#""a\b""#, r#""a\b""#),
            ("\"\u{e4}\"", "\"\u{e4}\""),
        ] {
            assert_eq!(key_of(header), key, "{header}");
        }
    }

    #[test]
    fn one_wrong_line_is_named_and_nothing_is_taken() {
        let good = r#"{"payload":"a"}"#;
        for wrong in [
            "{",
            "{}",
            "[]",
            "null",
            r#"["a"]"#,
            r#"["a",null,null,null,null,null]"#,
            r#"{"payload":"a","payload_base64":"YQ=="}"#,
            r#"{"payload_base64":"*"}"#,
            r#"{"payload":"a","other":1}"#,
            r#"{"payload":"a","headers":{"a":1}}"#,
            r#"{"payload":"a","headers":{"a":"1","a":"2"}}"#,
            r#"{"payload":"a","headers":{"":"1"}}"#,
            r#"{"payload":"a","priority":10}"#,
            r#"{"payload":"a","ttl_ms":0}"#,
            r#"{"payload":"a","ttl_ms":31536000001}"#,
            r#"{"payload":"a","delay_ms":31536000001}"#,
            r#"{"payload":"a","fairness_key":""}"#,
            r#"{"payload":"a","idempotency_key":""}"#,
            r#"{"payload":"a"}{"payload":"b"}"#,
        ] {
            let message = read(&format!("{good}\n\n{wrong}\n{good}")).unwrap_err();
            assert!(message.starts_with("line 3: "), "{wrong}: {message}");
        }
        assert!(lines(b"{\"payload\":\"\xff\"}").is_err());
        assert!(read("\n \n").is_err());
        assert_eq!(read(&format!("{good}\n").repeat(1_000)).map(|all| all.len()), Ok(1_000));
        assert!(read(&format!("{good}\n").repeat(1_001)).is_err());
    }

    #[test]
    fn a_payload_comes_back_as_text_or_in_base64() {
        let field = |payload: &'static [u8]| {
            let content =
                NewMessage { payload: Bytes::from_static(payload), ..NewMessage::default() };
            let message = StoredMessage { seq: Seq(7), published_ms: 1, content };
            let json = serde_json::to_value(MessageOut::from(&message)).unwrap();
            assert_eq!((&json["id"], &json["headers"]), (&"7".into(), &serde_json::json!({})));
            (json.get("payload").cloned(), json.get("payload_base64").cloned())
        };
        assert_eq!(field(b"a\tb\r\n"), (Some("a\tb\r\n".into()), None));
        assert_eq!(field("ä".as_bytes()), (Some("ä".into()), None));
        assert_eq!(field(b""), (Some("".into()), None));
        assert_eq!(field(b"a\0"), (None, Some("YQA=".into())));
        assert_eq!(field(&[255]), (None, Some("/w==".into())));
    }
}
