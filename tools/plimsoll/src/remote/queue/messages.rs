//! Messages as people read them: `plimsoll queue peek`, `message` and `cancel`.

use super::list::printable;
use super::search;
use crate::output::failure::Failure;
use crate::output::numbers::{size, whole};
use crate::output::table::{Cell, Lean};
use crate::output::{self, BOLD, styled};
use crate::storage::bytes_json::stamp;
use clap::Args;
use plimsoll_broker_core::api::job_name;
use plimsoll_client::{Client, Found, Origin, Stored, Trace};
use serde_json::{Value, json};

/// The number of characters of a payload, or of an error, that are shown.
const SHOWN: usize = 60;

/// Show the messages that are delivered next, without receiving them
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue peek jobs --count 10")]
pub(crate) struct Peek {
    /// The queue
    queue: String,
    /// How many messages, 1 to 32
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = whole::<usize>)]
    count: usize,
}

impl Peek {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let messages = client.queue(&self.queue).peek(self.count).await?;
        if as_json {
            return messages.iter().try_for_each(|message| output::line(json!(message)));
        }
        print(&messages)
    }
}

/// A message's id.
pub(super) fn id(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "a message's id is a number, such as 17".to_owned())
}

/// Show one message by its id, in any state, without receiving it
///
/// For a waiting message, the command says why the message waits. For a finished message, it shows the outcome and the result. It also
/// shows the stack trace of the last failure. Outcomes, results and traces appear only while the broker keeps them.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue message jobs 17")]
pub(crate) struct Message {
    /// The queue
    queue: String,
    /// The message
    #[arg(value_parser = id)]
    id: u64,
}

impl Message {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        // A failure comes again with the message.
        let trace = queue.trace(self.id).await.ok().flatten();
        let job = if as_json { Vec::new() } else { search::about(&queue, self.id).await };
        let found = match queue.message(self.id).await {
            Err(error) if error.code() == Some("MESSAGE_NOT_FOUND") => {
                return match queue.outcome(self.id).await {
                    Ok(outcome) if outcome["how"].is_string() => {
                        finished(outcome, &job, trace, as_json)
                    }
                    // Nothing is known of it.
                    Err(other) if other.status() != Some(404) => Err(other.into()),
                    _ => Err(error.into()),
                };
            }
            found => found?,
        };
        if as_json {
            return output::line(with_trace(json!(found), trace));
        }
        let id = styled(BOLD, found.message.id);
        let is_retrying = found.state == "delayed" && found.first_delivered_ms.is_some();
        let state = if is_retrying { "retrying" } else { &found.state };
        output::line(format_args!("{id}  {}", printable(state)))?;
        job.iter().chain(&about(&found)).try_for_each(output::line)?;
        match std::str::from_utf8(&found.message.payload) {
            Ok(text) => text.lines().map(printable).try_for_each(output::line)?,
            Err(_) => output::line("(bytes; --json shows them as base64)")?,
        }
        print_trace(trace)
    }
}

fn with_trace(mut message: Value, trace: Option<Trace>) -> Value {
    if let Some(trace) = trace {
        message["trace"] = json!(trace);
    }
    message
}

fn print_trace(trace: Option<Trace>) -> Result<(), Failure> {
    let Some(Trace { trace, attempt, .. }) = trace else { return Ok(()) };
    output::line(format_args!("\n{}", styled(BOLD, format_args!("trace of attempt {attempt}"))))?;
    trace.lines().try_for_each(|line| output::line(printable(&line.replace('\t', "    "))))
}

fn finished(
    outcome: Value,
    job: &[String],
    trace: Option<Trace>,
    as_json: bool,
) -> Result<(), Failure> {
    if as_json {
        return output::line(with_trace(outcome, trace));
    }
    let text = |name: &str| outcome[name].as_str().map(printable);
    let [id, how] = ["id", "how"].map(|name| text(name).unwrap_or_default());
    output::line(format_args!("{}  {how}", styled(BOLD, id)))?;
    let lines = labelled([
        ("finished", outcome["at_ms"].as_u64().map(stamp)),
        ("consumer", text("consumer")),
        ("reason", text("reason")),
        ("attempts", Some(outcome["attempts"].to_string())),
        ("error", text("error")),
        ("result", outcome.get("result").map(|result| printable(&result.to_string()))),
    ]);
    job.iter().chain(&lines).try_for_each(output::line)?;
    print_trace(trace)
}

/// Cancel a message: it is never delivered again
///
/// For example a delayed message that is no longer wanted. To publish it again within five minutes, use another idempotency key: with the
/// same key, the broker treats the message as a duplicate and does not store it.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue cancel jobs 17")]
pub(crate) struct Cancel {
    /// The queue
    queue: String,
    /// The message
    #[arg(value_parser = id)]
    id: u64,
    /// Cancel the message even if it is in flight; its consumer is told to stop, but may still finish the work
    #[arg(long)]
    running: bool,
    /// Like --running, and if the message has finished, delete its outcome, its result and its stack trace
    #[arg(long)]
    finished: bool,
}

impl Cancel {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        let was = if self.finished {
            queue.delete_message(self.id).await?
        } else if self.running {
            queue.cancel_running(self.id).await?
        } else {
            queue.cancel(self.id).await?
        };
        if as_json {
            return output::line(json!({ "id": self.id.to_string(), "was": was }));
        }
        let running = "running, and its consumer may still finish it";
        let (id, was) = (self.id, printable(if was == "in_flight" { running } else { &was }));
        let done = if was == "finished" { "deleted" } else { "cancelled" };
        output::line(format_args!("message {id} of {} is {done}; it was {was}", self.queue))
    }
}

/// What is known about a message beside its payload.
fn about(found: &Found) -> Vec<String> {
    let message = &found.message;
    let text = |text: &Option<String>| text.as_deref().map(printable);
    let time = |millis: Option<u64>| millis.map(stamp);
    let until = if found.state == "in_flight" { "lease ends" } else { "ready at" };
    let headers = message.headers.iter().map(|(name, value)| format!("{name}={value}"));
    let headers = printable(&headers.collect::<Vec<_>>().join(" "));
    let origin = message.dead_letter.as_ref().map(|from| {
        format!("in {}, as message {}: {}", printable(&from.queue), from.id, died(from))
    });
    labelled([
        ("published", Some(stamp(message.published_ms))),
        (until, time(found.until_ms)),
        ("consumer", text(&found.consumer)),
        ("cancelled", found.cancelling.then(|| "yes; its consumer has not stopped yet".into())),
        ("progress", found.progress.as_ref().map(|value| printable(&value.to_string()))),
        ("died", time(found.died_ms)),
        ("reason", text(&found.reason)),
        ("died", origin),
        ("attempts", Some(found.attempts.to_string())),
        ("delivered", time(found.first_delivered_ms)),
        ("error", text(&found.error)),
        ("expires", time(message.expires_ms)),
        ("priority", message.priority.map(|priority| priority.to_string())),
        ("fairness", text(&message.fairness_key)),
        ("type", text(&message.content_type)),
        ("correlation", text(&message.correlation_id)),
        ("headers", Some(headers).filter(|headers| !headers.is_empty())),
        ("size", Some(size(message.payload.len() as u64))),
    ])
}

pub(super) fn labelled<const N: usize>(lines: [(&str, Option<String>); N]) -> Vec<String> {
    let known = lines.into_iter().filter_map(|(name, value)| value.map(|value| (name, value)));
    known.map(|(name, value)| format!("  {name:<11} {value}")).collect()
}

/// Why a message died in another queue.
fn died(from: &Origin) -> String {
    let error = from.error.as_deref().map(|error| format!(", {}", printable(error)));
    format!("{}{}", printable(&from.reason), error.unwrap_or_default())
}

/// A table of messages; with what is known of their death, if some died in another queue.
pub(super) fn print(messages: &[Stored]) -> Result<(), Failure> {
    let mut columns = vec![
        ("ID", Lean::Right),
        ("PUBLISHED", Lean::Left),
        ("SIZE", Lean::Right),
        ("TYPE", Lean::Left),
    ];
    let has_letters = messages.iter().any(|message| message.dead_letter.is_some());
    if has_letters {
        columns.extend([("DIED IN", Lean::Left), ("WHY", Lean::Left)]);
    }
    columns.push(("PAYLOAD", Lean::Left));
    let headers = Vec::from_iter(messages.iter().map(|message| message.headers.clone().into()));
    let rows = messages.iter().map(|message| row(message, has_letters));
    search::print_jobs(&columns, headers.iter().map(job_name).zip(rows))
}

fn row(message: &Stored, has_letters: bool) -> Vec<Cell> {
    let mut row = vec![
        Cell::new(message.id.to_string()),
        Cell::new(stamp(message.published_ms)),
        Cell::new(size(message.payload.len() as u64)),
        Cell::new(message.content_type.as_deref().map_or("-".into(), printable)),
    ];
    if has_letters {
        let from = message.dead_letter.as_ref();
        row.push(Cell::new(from.map_or("-".into(), |from| printable(&from.queue))));
        row.push(Cell::new(from.map_or("-".into(), |from| cut(&died(from)))));
    }
    row.push(Cell::new(shown(&message.payload)));
    row
}

/// The beginning of a payload in one line, or `(bytes)` if it is not text.
fn shown(payload: &[u8]) -> String {
    std::str::from_utf8(payload).map_or_else(|_| "(bytes)".to_owned(), cut)
}

pub(super) fn cut(text: &str) -> String {
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => printable(&text[..end]) + "…",
        None => printable(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_one_short_line_that_moves_no_cursor() {
        assert_eq!(shown(b"a\n\x1b[2Jb"), "a\u{fffd}\u{fffd}[2Jb");
        assert_eq!(shown("é".repeat(61).as_bytes()), "é".repeat(60) + "…");
        assert_eq!(shown(&[0xff]), "(bytes)");
    }
}
