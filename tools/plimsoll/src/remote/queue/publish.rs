//! `plimsoll queue publish`.

use super::input::{Form, Input};
use super::waiting::with_note;
use crate::output;
use crate::output::client::LARGER;
use crate::output::duration;
use crate::output::failure::Failure;
use crate::output::numbers::{count, within};
use clap::Args;
use plimsoll::limits::Size;
use plimsoll_broker_core::api::LARGE_PAYLOAD_MAX;
use plimsoll_client::{Client, Error, Group, Message, Published, Queue};
use serde_json::json;
use std::io::Read;
use std::time::Duration;

/// Publish messages, and return when they are on the broker's disk
///
/// Each message has an idempotency key, so that no retry stores it twice. Lines are published as they arrive, up to 1,000
/// together. If one of them is not stored, the command stops, names the line, and says how many messages are stored; --json
/// reports each message.
#[derive(Args, Debug)]
#[command(after_help = "\
With --ndjson a line is an object such as
  {\"payload\":\"text\",\"headers\":{\"type\":\"order\"},\"idempotency_key\":\"order-17\"}
with `payload_base64` in place of `payload` for bytes; docs/reference/http/publish.md lists the fields.

Examples:
  plimsoll queue publish jobs 'hello' --header type=greeting
  plimsoll queue publish images - --content-type image/png < photo.png
  seq 1000 | plimsoll queue publish jobs --lines
  plimsoll queue publish jobs report --group import-7 --group-size 1000
  seq 1000 | plimsoll queue publish jobs --lines --member-of 17
  plimsoll queue publish jobs --ndjson < messages.ndjson")]
pub(crate) struct Publish {
    /// The queue
    queue: String,
    /// The payload; `-` reads it from standard input. --lines and --ndjson always read standard input
    #[arg(required_unless_present_any = ["lines", "ndjson"])]
    payload: Option<String>,
    /// Publish each line of standard input as a message, without its line end (LF or CR LF); an
    /// empty line is an empty message
    #[arg(long, conflicts_with_all = ["ndjson", "key"])]
    lines: bool,
    /// Read a JSON object from each line of standard input; empty lines do not count
    #[arg(long, conflicts_with = "about")]
    ndjson: bool,
    /// How long to try if the broker refuses the message or cannot be reached; 0s for a single try
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration::parse)]
    pub(super) timeout: Duration,
    /// The largest payload that the command sends, up to 32MiB. The queue's max_payload_bytes, or else broker.payload_max, must allow that
    /// size too
    #[arg(long, value_name = "SIZE", default_value = "256KiB", value_parser = payload_max)]
    pub(super) payload_max: usize,
    /// Publish the message as the last step of a group with this name. The broker delivers it when all members are done, or at the latest
    /// after --delay (7d by default); the queue needs groups=true
    #[arg(long, value_name = "NAME", requires = "group_size", conflicts_with_all = ["lines", "ndjson"])]
    group: Option<String>,
    /// How many members that group has, at most 100000
    #[arg(long, value_name = "N", requires = "group")]
    group_size: Option<usize>,
    /// Publish members of the group with this id; each index is stored once
    #[arg(long, value_name = "ID")]
    member_of: Option<u64>,
    /// The index of the first of those members
    #[arg(long, value_name = "N", requires = "member_of", default_value = "0")]
    index: u32,
    #[command(flatten)]
    about: About,
}

/// Properties of each message.
#[derive(Args, Debug)]
#[group(id = "about", multiple = true)]
struct About {
    /// A header; can be given several times
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// The idempotency key: the same key and content within five minutes is stored once
    #[arg(long)]
    key: Option<String>,
    /// The media type
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// An id that ties it to other messages
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// 0 to 9; higher priorities are delivered first
    #[arg(long, value_name = "N", value_parser = within(0_u8, 9))]
    priority: Option<u8>,
    /// Time to live: after this, the message is not delivered any more; at most 365d
    #[arg(long, value_name = "TIME", value_parser = duration::within("1ms", "365d"))]
    ttl: Option<Duration>,
    /// Deliver it only after this time, at most 365d
    #[arg(long, value_name = "TIME", value_parser = duration::within("0ms", "365d"))]
    delay: Option<Duration>,
    /// Messages with different fairness keys take turns, for example one key for each customer
    #[arg(long, value_name = "KEY")]
    fairness_key: Option<String>,
}

pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = super::input::split_header(text)?;
    // Nobody means a space at the end of a name: who writes `NAME = VALUE` writes it on both sides.
    let value = if name.ends_with(' ') { value.trim_start() } else { value };
    Ok((name.trim().to_owned(), value.to_owned()))
}

impl About {
    fn message(&self, payload: Vec<u8>) -> Message {
        let add = |message: Message, (name, value): &(String, String)| message.header(name, value);
        let mut message = self.header.iter().fold(Message::new(payload), add);
        // Each sets a field that would else have the broker's default.
        if let Some(key) = &self.key {
            message = message.key(key);
        }
        if let Some(content_type) = &self.content_type {
            message = message.content_type(content_type);
        }
        if let Some(id) = &self.correlation_id {
            message = message.correlation_id(id);
        }
        if let Some(priority) = self.priority {
            message = message.priority(priority);
        }
        if let Some(ttl) = self.ttl {
            message = message.ttl(ttl);
        }
        if let Some(delay) = self.delay {
            message = message.delay(delay);
        }
        if let Some(key) = &self.fairness_key {
            message = message.fairness_key(key);
        }
        message
    }
}

impl Publish {
    /// The nth message of the input, with its groups.
    fn in_groups(&self, mut message: Message, nth: usize) -> Message {
        if let (Some(name), Some(size)) = (&self.group, self.group_size) {
            message = message.follows(&Group::new(name, size));
        }
        match self.member_of {
            Some(id) => message.member(id, self.index as usize + nth),
            None => message,
        }
    }

    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        if let Some(id) = self.member_of {
            require_group(&queue, id).await?;
        }
        let given = self.payload.as_deref().filter(|payload| *payload != "-");
        if self.lines || self.ndjson {
            return match given {
                None => self.publish_lines(&queue, as_json).await,
                Some(_) => Err(Failure::usage(
                    "--lines and --ndjson read standard input: leave out the payload",
                )),
            };
        }
        let payload =
            given.map_or_else(|| all_input(self.payload_max), |payload| Ok(payload.into()))?;
        let message = self.in_groups(self.about.message(payload), 0);
        let published = with_note(&queue, as_json, queue.publish(message)).await?;
        if as_json {
            return output::line(told(&published));
        }
        if published.id == 0 && self.member_of.is_some() {
            return output::line("this member was stored before, or its group has ended");
        }
        let before = if published.duplicate { " already, with the same key" } else { "" };
        output::line(format_args!("message {} is stored in {}{before}", published.id, self.queue))
    }

    async fn publish_lines(&self, queue: &Queue, as_json: bool) -> Result<(), Failure> {
        let form = if self.ndjson { Form::Json } else { Form::Lines };
        let mut input = Input::new(form)?;
        let published = self.publish_input(queue, &mut input, as_json).await;
        input.odd().for_each(output::note);
        published
    }

    async fn publish_input(
        &self,
        queue: &Queue,
        input: &mut Input,
        as_json: bool,
    ) -> Result<(), Failure> {
        let (mut stored, mut nth) = (Stored::default(), 0..);
        let with_stored = |failure: Failure, stored: Stored| {
            failure.and(format_args!("; {}", stored.said(""))).with("stored", stored.all)
        };
        loop {
            let batch = input.next(|payload| self.about.message(payload));
            let (lines, messages): (Vec<u64>, Vec<Message>) = batch.messages.into_iter().unzip();
            let numbered = messages.into_iter().zip(&mut nth);
            let messages = Vec::from_iter(numbered.map(|(of, nth)| self.in_groups(of, nth)));
            let mut failed: Option<(u64, Error)> = None;
            for (line, result) in
                lines.iter().zip(with_note(queue, as_json, queue.publish_all(messages)).await)
            {
                match result {
                    Ok(published) => {
                        stored.all += 1;
                        stored.repeats += u64::from(published.duplicate);
                        if as_json {
                            let mut told = told(&published);
                            told["line"] = (*line).into();
                            output::line(told)?;
                        }
                    }
                    Err(error) => {
                        failed.get_or_insert((*line, error));
                    }
                }
            }
            if let Some((line, error)) = failed {
                let failure = Failure::from(error).with("line", line);
                let place = format!("standard input, line {line}: ");
                return Err(with_stored(failure.within(place), stored));
            }
            match batch.end {
                None => {}
                Some(Ok(())) if as_json => return Ok(()),
                Some(Ok(())) => {
                    return output::line(stored.said(&format!(" in {}", self.queue)));
                }
                Some(Err(failure)) => return Err(with_stored(failure, stored)),
            }
        }
    }
}

/// Members of a wrong id would pass for repeats. A token that may only publish cannot look.
async fn require_group(queue: &Queue, id: u64) -> Result<(), Failure> {
    match queue.message(id).await {
        Ok(found) if found.message.header("plimsoll-group").is_none() => Err(Failure::usage(
            format!("--member-of: message {id} is not the last step of a group"),
        )),
        Err(error) if error.code() == Some("MESSAGE_NOT_FOUND") => {
            Err(Failure::from(error).within(format!("group {id} has ended, or never existed: ")))
        }
        _ => Ok(()),
    }
}

/// How many lines the broker has confirmed.
#[derive(Clone, Copy, Default)]
struct Stored {
    all: u64,
    repeats: u64,
}

impl Stored {
    fn said(self, place: &str) -> String {
        let new = format!("{} stored{place}", are(self.all - self.repeats));
        match self.repeats {
            0 => new,
            repeats => format!(
                "{new}; {} had the key of a message that was stored before",
                count(repeats, "line")
            ),
        }
    }
}

fn are(messages: u64) -> String {
    format!("{} {}", count(messages, "message"), if messages == 1 { "is" } else { "are" })
}

fn told(published: &Published) -> serde_json::Value {
    json!({ "id": published.id.to_string(), "duplicate": published.duplicate })
}

fn payload_max(text: &str) -> Result<usize, String> {
    let size = text.parse().map(Size).or_else(|_| text.parse::<Size>());
    let bytes = size.map_err(|error| error.to_string())?.0;
    Ok(usize::try_from(bytes).unwrap_or(usize::MAX).min(LARGE_PAYLOAD_MAX))
}

fn all_input(payload_max: usize) -> Result<Vec<u8>, Failure> {
    let mut payload = Vec::new();
    // Not all of it: it may have no end.
    let most = payload_max as u64 + 1;
    let read = std::io::stdin().lock().take(most).read_to_end(&mut payload);
    read.map_err(|error| Failure::io("read", "standard input", &error))?;
    if payload.len() > payload_max {
        let why = format!("not stored: the payload has more than {payload_max} bytes{LARGER}");
        return Err(Failure::usage(why));
    }
    Ok(payload)
}

#[cfg(test)]
mod tests {
    use super::pair;

    #[test]
    fn spaces_around_the_sign_are_no_part_of_a_header() {
        for (text, name, value) in [
            ("type=order", "type", "order"),
            ("type = order", "type", "order"),
            ("type= order ", "type", " order "),
            ("query=a=b", "query", "a=b"),
        ] {
            assert_eq!(pair(text), Ok((name.to_owned(), value.to_owned())), "{text}");
        }
        assert!(pair("type: order").is_err());
    }
}
