//! Messages from standard input, a line each.

use crate::output::failure::Failure;
use crate::storage::bytes_json::{Pairs, decode_base64, without_place};
use crate::storage::stdin;
use plimsoll_broker_core::api::LARGE_PAYLOAD_MAX;
use plimsoll_client::Message;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::AsFd;
use std::time::Duration;

/// The largest batch.
const BATCH_LINES: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
/// A byte of payload takes at most six characters in JSON, as \u0000 does.
const LINE_MAX: usize = LARGE_PAYLOAD_MAX * 6 + (64 << 10);

#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// A line is a payload, without its end: a newline, or both characters of a file from Windows.
    Lines,
    /// A line is a message, as the broker takes it.
    Json,
}

/// The messages that have arrived, each with its line number.
pub(super) struct Batch {
    pub(super) messages: Vec<(u64, Message)>,
    /// The end of the input, or the first wrong line.
    pub(super) end: Option<Result<(), Failure>>,
}

pub(super) struct Input<R = File> {
    reader: BufReader<R>,
    form: Form,
    line: u64,
    empty: Odd,
    no_text: Odd,
}

/// Lines that are published as they are, though they may be a mistake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Odd {
    lines: u64,
    /// The first one, and what is odd about it.
    first: Option<(u64, String)>,
}

impl Odd {
    fn add(&mut self, line: u64, why: impl Into<String>) {
        self.lines += 1;
        self.first.get_or_insert_with(|| (line, why.into()));
    }

    fn told(&self) -> Option<String> {
        let (line, why) = self.first.as_ref()?;
        let others = match self.lines - 1 {
            0 => String::new(),
            others => format!("; the same holds for {others} more"),
        };
        Some(format!("standard input, line {line}: {why}{others}"))
    }
}

impl Input {
    pub(super) fn new(form: Form) -> Result<Self, Failure> {
        let fail = |error| Failure::io("read", "standard input", &error);
        let input = File::from(io::stdin().as_fd().try_clone_to_owned().map_err(fail)?);
        Ok(Self::over(input, form))
    }
}

impl<R: Read> Input<R> {
    fn over(input: R, form: Form) -> Self {
        let reader = BufReader::with_capacity(BATCH_BYTES, input);
        Self { reader, form, line: 0, empty: Odd::default(), no_text: Odd::default() }
    }

    /// Waits for a line, and takes all lines that have arrived with it. So a slow input is not held back, and a fast one makes
    /// large batches.
    pub(super) fn next(&mut self, message: impl Fn(Vec<u8>) -> Message) -> Batch {
        let (mut messages, mut bytes, mut end) = (Vec::new(), 0, None);
        while end.is_none() && messages.len() < BATCH_LINES && bytes < BATCH_BYTES {
            if !messages.is_empty() && !self.reader.buffer().contains(&b'\n') {
                break;
            }
            match self.read(&message, &mut messages) {
                Ok(Some(len)) => bytes += len,
                Ok(None) => end = Some(Ok(())),
                Err(failure) => end = Some(Err(failure)),
            }
        }
        Batch { messages, end }
    }

    /// What may be a mistake in the lines so far.
    pub(super) fn odd(&self) -> impl Iterator<Item = String> {
        [&self.empty, &self.no_text].into_iter().filter_map(Odd::told)
    }

    /// Adds the messages of the next line, and gives how many bytes they took; `None` at the end of the input.
    fn read(
        &mut self,
        message: &impl Fn(Vec<u8>) -> Message,
        into: &mut Vec<(u64, Message)>,
    ) -> Result<Option<usize>, Failure> {
        let mut line = Vec::new();
        let read = (&mut self.reader).take(LINE_MAX as u64 + 1).read_until(b'\n', &mut line);
        let read = read.map_err(|error| Failure::io("read", "standard input", &error))?;
        if read == 0 {
            return Ok(None);
        }
        self.line += 1;
        let wrong = |why: String| {
            let sentence = format!("standard input, line {}: {why}", self.line);
            Failure::usage(sentence).with("line", self.line)
        };
        if read > LINE_MAX {
            return Err(wrong(format!("it is longer than {LINE_MAX} bytes")));
        }
        if self.line == 1
            && let Some(advice) = stdin::utf16_advice(&line)
        {
            return Err(wrong(advice.to_owned()));
        }
        // Joined files have one for each part.
        let mut text = stdin::without_mark(&line);
        if text.is_empty() {
            return Ok(None);
        }
        if let Some(before) = text.strip_suffix(b"\n") {
            text = before.strip_suffix(b"\r").unwrap_or(before);
        }
        let message = match self.form {
            Form::Lines => {
                if text.is_empty() {
                    self.empty.add(self.line, "an empty line is an empty message");
                } else if text.contains(&0) {
                    let why = "published as it is, but it has zero bytes, as text in UTF-16 has; \
                        `iconv -f UTF-16LE -t UTF-8` converts that";
                    self.no_text.add(self.line, why);
                } else if let Err(why) = stdin::utf8(text) {
                    self.no_text.add(self.line, format!("published as it is, but {why}"));
                }
                message(text.to_vec())
            }
            Form::Json if text.iter().all(u8::is_ascii_whitespace) => return Ok(Some(0)),
            Form::Json => match parse(text) {
                Ok(message) => message,
                Err(why) => {
                    let parts = stdin::joined(text).ok_or_else(|| wrong(why))?;
                    let all: Result<Vec<_>, _> = parts.into_iter().map(parse).collect();
                    into.extend(all.map_err(wrong)?.into_iter().map(|of| (self.line, of)));
                    return Ok(Some(read));
                }
            },
        };
        into.push((self.line, message));
        Ok(Some(read))
    }
}

/// The fields of docs/reference/http/publish.md.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow)]
    payload: Option<Cow<'a, str>>,
    payload_base64: Option<String>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    idempotency_key: Option<String>,
    content_type: Option<String>,
    correlation_id: Option<String>,
    priority: Option<u8>,
    ttl_ms: Option<u64>,
    delay_ms: Option<u64>,
    fairness_key: Option<String>,
}

fn parse(line: &[u8]) -> Result<Message, String> {
    let text = stdin::utf8(line)?;
    let line: Line<'_> = serde_json::from_str(text).map_err(|error| explain(text, &error))?;
    let payload = match (line.payload, line.payload_base64) {
        (Some(text), None) => text.into_owned().into_bytes(),
        (None, Some(text)) => decode_base64(&text)?,
        _ => return Err("expected one of `payload` and `payload_base64`".to_owned()),
    };
    let headers: Option<Pairs<'_, String>> = line
        .headers
        .map(|raw| serde_json::from_str(raw.get()))
        .transpose()
        .map_err(|error| format!("headers: {}", without_place(&error)))?;
    let headers = headers.map(|pairs| pairs.0).unwrap_or_default();
    let add = |message: Message, (name, value): (Cow<'_, str>, String)| message.header(name, value);
    let message = headers.into_iter().fold(Message::new(payload), add);
    // A field that is there is set; one that is not keeps the broker's default.
    let set = |message, field: Option<String>, to: fn(Message, String) -> Message| match field {
        Some(value) => to(message, value),
        None => message,
    };
    let message = set(message, line.idempotency_key, Message::key);
    let message = set(message, line.content_type, Message::content_type);
    let message = set(message, line.correlation_id, Message::correlation_id);
    let message = set(message, line.fairness_key, Message::fairness_key);
    let message = line.priority.into_iter().fold(message, Message::priority);
    let time = |ms: Option<u64>| ms.map(Duration::from_millis).into_iter();
    let message = time(line.delay_ms).fold(message, Message::delay);
    Ok(time(line.ttl_ms).fold(message, Message::ttl))
}

/// What is wrong with a line, and in which field.
fn explain(line: &str, error: &serde_json::Error) -> String {
    let why = without_place(error);
    if error.is_syntax() || error.is_eof() {
        return format!("{why}; expected a JSON object on each line, as `jq -c` writes them");
    }
    let fits = |name: &str, value: &str| {
        let alone = format!("{{{}:{value}}}", serde_json::Value::from(name));
        serde_json::from_str::<Line<'_>>(&alone).is_ok()
    };
    let is_wrong = |(name, value): &(Cow<'_, str>, &RawValue)| !fits(name, value.get());
    let fields: Result<Pairs<'_, &RawValue>, _> = serde_json::from_str(line);
    match fields.ok().and_then(|fields| fields.0.into_iter().find(is_wrong)) {
        // Every known field takes null. An unknown one is in the error's own text.
        Some((name, _)) if fits(&name, "null") => format!("{name}: {why}"),
        _ => why,
    }
}

/// Splits `NAME=VALUE`. A name may have a colon, unless that looks like `NAME:VALUE` with a sign in its text, URL or base64.
pub(super) fn split_header(text: &str) -> Result<(&str, &str), &'static str> {
    let is_meant = |(name, value): &(&str, &str)| {
        let is_padding = name.contains(':') && matches!(*value, "" | "=");
        !is_padding && !name.contains(": ") && !name.contains("://")
    };
    text.split_once('=').filter(is_meant).ok_or("expected NAME=VALUE")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(form: Form, text: &str) -> (Vec<(u64, Message)>, Result<(), String>) {
        let mut input = Input::over(text.as_bytes(), form);
        let mut all = Vec::new();
        loop {
            let Batch { messages, end } = input.next(Message::new);
            all.extend(messages);
            if let Some(end) = end {
                return (all, end.map_err(|failure| failure.message().to_owned()));
            }
        }
    }

    #[test]
    fn lines_are_payloads_and_the_last_one_needs_no_end() {
        let (all, end) = read(Form::Lines, "a\n\nb");
        assert_eq!(all, [(1, "a".into()), (2, "".into()), (3, "b".into())]);
        assert_eq!(end, Ok(()));
        let (all, _) = read(Form::Lines, &"x\n".repeat(2_500));
        assert_eq!((all.len(), all[2_499].0), (2_500, 2_500));
    }

    #[test]
    fn what_may_be_a_mistake_is_told_once() {
        let mut input = Input::over(&b"a\n\nb\xfc\n\n\n"[..], Form::Lines);
        assert_eq!(input.next(Message::new).messages.len(), 5);
        let odd: Vec<String> = input.odd().collect();
        assert_eq!(
            odd[0],
            "standard input, line 2: an empty line is an empty message; the same holds for 2 more"
        );
        assert!(odd[1].contains("line 3: published as it is, but byte 2 (0xFC) is not UTF-8"));
        assert_eq!(odd.len(), 2);
        // UTF-16 without a mark.
        let mut input = Input::over(&b"a\0\n\0b\0\n\0"[..], Form::Lines);
        assert_eq!(input.next(Message::new).messages.len(), 2);
        assert!(input.odd().next().unwrap().contains("`iconv -f UTF-16LE"));
        let mut input = Input::over(&b"a\nb\n"[..], Form::Lines);
        assert_eq!((input.next(Message::new).messages.len(), input.odd().count()), (2, 0));
    }

    #[test]
    fn lines_from_windows_are_the_same_messages() {
        let (all, end) = read(Form::Lines, "\u{feff}a\r\n\u{feff}b\r\n\r\nc\rd");
        assert_eq!(all, [(1, "a".into()), (2, "b".into()), (3, "".into()), (4, "c\rd".into())]);
        assert_eq!(end, Ok(()));
        assert_eq!(read(Form::Lines, "\u{feff}"), (vec![], Ok(())));
    }

    /// The command stored all messages and then failed, so that a second try stored them twice.
    #[test]
    fn empty_lines_and_a_byte_order_mark_are_no_messages() {
        for text in [
            "{\"payload\":\"a\"}\n{\"payload\":\"b\"}\n\n",
            "\u{feff}{\"payload\":\"a\"}\r\n{\"payload\":\"b\"}\r\n \t\r\n\r\n",
            "{\"payload\":\"a\"}\n{\"payload\":\"b\"}\n  ",
        ] {
            let (all, end) = read(Form::Json, text);
            assert_eq!((all, end), (vec![(1, "a".into()), (2, "b".into())], Ok(())), "{text:?}");
        }
        let (all, _) = read(Form::Json, "\n\n{\"payload\":\"a\"}\n");
        assert_eq!(all, [(3, "a".into())], "lines are counted as editors do");
    }

    /// What has arrived is published before the command waits for more.
    #[test]
    fn an_empty_line_holds_no_message_back() {
        struct Slow(Vec<&'static [u8]>);
        impl io::Read for Slow {
            fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
                let piece = self.0.remove(0);
                into[..piece.len()].copy_from_slice(piece);
                Ok(piece.len())
            }
        }
        let pieces: [&[u8]; 2] = [b"{\"payload\":\"a\"}\n\n", b""];
        let mut input = Input::over(Slow(pieces.to_vec()), Form::Json);
        let batch = input.next(Message::new);
        assert_eq!((batch.messages.len(), batch.end.is_none()), (1, true));
    }

    #[test]
    fn another_encoding_is_named_with_the_way_out() {
        let input = &b"{\"payload\":\"caf\xe9\"}\n"[..];
        let error = Input::over(input, Form::Json).next(Message::new).end.unwrap().unwrap_err();
        assert!(error.message().contains("line 1: byte 16 (0xE9) is not UTF-8"), "{error:?}");

        let text = "\u{feff}{\"payload\":\"a\"}\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for form in [Form::Lines, Form::Json] {
            let batch = Input::over(&utf16[..], form).next(Message::new);
            let error = batch.end.unwrap().unwrap_err();
            assert!(batch.messages.is_empty());
            assert!(
                error.message().starts_with("standard input, line 1: the text is in UTF-16"),
                "{error:?}"
            );
            assert!(error.message().contains("`iconv -f UTF-16"), "{error:?}");
        }
    }

    #[test]
    fn a_line_of_json_is_a_message_with_all_its_fields() {
        let line = r#"{"payload_base64":"/w==","headers":{"z":"1","a":"2"},"idempotency_key":"k","content_type":"t",
            "correlation_id":"c","priority":1,"ttl_ms":3,"delay_ms":4,"fairness_key":"f"}"#;
        let (all, end) = read(Form::Json, &line.replace('\n', " "));
        assert_eq!(end, Ok(()));
        let expected = Message::new(vec![0xff]).header("z", "1").header("a", "2").key("k");
        let expected = expected.content_type("t").correlation_id("c").priority(1);
        let expected = expected.fairness_key("f").delay(Duration::from_millis(4));
        assert_eq!(all, [(1, expected.ttl(Duration::from_millis(3)))]);
    }

    #[test]
    fn what_comes_before_a_wrong_line_counts_and_the_line_is_named() {
        for (line, says) in [
            ("{}", "line 2: expected one of `payload` and `payload_base64`"),
            (r#"{"payload":"a","colour":1}"#, "line 2: unknown field `colour`"),
            (r#"{"payload":"a","headers":{"b":1}}"#, "line 2: headers: invalid type: integer"),
            ("a", "line 2: expected value; expected a JSON object on each line"),
            ("[", "line 2: EOF while parsing a list; expected a JSON object on each line"),
            (r#"{"payload":"a","priority":"3"}"#, "line 2: priority: invalid type: string \"3\""),
            (
                r#"{"payload":"a","priority":300}"#,
                "line 2: priority: invalid value: integer `300`, expected a small whole number",
            ),
            ("5", "line 2: invalid type: integer `5`, expected an object"),
        ] {
            let (all, end) = read(Form::Json, &format!("{{\"payload\":\"first\"}}\n{line}\n"));
            assert_eq!(all, [(1, "first".into())]);
            let error = end.unwrap_err();
            assert!(error.contains(says), "{error}");
        }
    }
}
