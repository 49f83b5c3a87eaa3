//! `plimsoll queue search` and `run`, and dead messages by error.

use super::list::printable;
use super::messages::{self, cut};
use crate::output;
use crate::output::failure::Failure;
use crate::output::numbers::{count, thousands, within};
use crate::output::table::{self, Cell, Lean};
use crate::storage::bytes_json::stamp;
use clap::Args;
use plimsoll_client::{Client, DeadGroup, Error, FoundMessage, Queue, Search as Query, SearchPage};
use serde_json::json;

/// List messages by state, or search them and the kept outcomes
///
/// All that is given must hold. It reads the queue in steps, until it has found enough or has seen all.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue search jobs 'order 4711'
  plimsoll queue search jobs --state retrying
  plimsoll queue search jobs --header customer:acme")]
pub(crate) struct Search {
    /// The queue
    queue: String,
    /// A part of the payload, the correlation id, a header's value or the result; case matters
    text: Option<String>,
    /// Where the messages stand
    #[arg(long, value_parser = ["ready", "delayed", "retrying", "in_flight", "dead", "finished"])]
    state: Option<String>,
    /// The whole correlation id
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// A header, and its whole value
    #[arg(long, value_name = "NAME[:VALUE]")]
    header: Option<String>,
    /// Go on where an earlier search has stopped
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// How many messages, 1 to 1,000
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = within(1_u16, 1_000))]
    count: u16,
}

impl Search {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let given = |text: &Option<String>| text.clone().unwrap_or_default();
        let query = Query::new().text(given(&self.text)).state(given(&self.state));
        let query = query.correlation_id(given(&self.correlation_id)).header(given(&self.header));
        let (queue, most) = (client.queue(&self.queue), usize::from(self.count));
        let mut all = SearchPage::default();
        all.next = Some(given(&self.after));
        while let Some(next) = all.next.take_if(|_| all.messages.len() < most) {
            let step = query.clone().after(next).limit(most - all.messages.len());
            let step = queue.search(&step).await.map_err(without)?;
            all.messages.extend(step.messages);
            all.scanned += step.scanned;
            all.unreadable += step.unreadable;
            all.next = step.next;
        }
        if as_json {
            return output::line(json!(all));
        }
        if !all.messages.is_empty() {
            print(&all.messages)?;
        }
        if all.unreadable > 0 {
            output::note(format_args!("{} cannot be read", count(all.unreadable, "message")));
        }
        if all.messages.is_empty()
            && let Ok(Some(letters)) = queue.show().await.map(|of| of.settings.dead_letter_queue)
        {
            output::note(format_args!(
                "dead messages move to {}: search there too",
                printable(&letters)
            ));
        }
        let more = all.next.map(|next| format!("; --after {} goes on", printable(&next)));
        let found = count(all.messages.len() as u64, "message");
        output::line(format_args!("{found} found{}", more.unwrap_or_default()))
    }
}

fn cell(text: Option<&str>) -> Cell {
    Cell::new(text.map_or("-".into(), cut))
}

fn print(messages: &[FoundMessage]) -> Result<(), Failure> {
    let columns = [
        ("ID", Lean::Right),
        ("STATE", Lean::Left),
        ("ATTEMPTS", Lean::Right),
        ("UNTIL", Lean::Left),
        ("ERROR", Lean::Left),
        ("PAYLOAD", Lean::Left),
    ];
    let row = |of: &FoundMessage| {
        vec![
            Cell::new(of.id.to_string()),
            cell(Some(of.how.as_ref().unwrap_or(&of.state))),
            Cell::new(thousands(of.attempts.into())),
            cell(of.until_ms.map(stamp).as_deref()),
            cell(of.error.as_deref()),
            // Whole, as it is what shows the text that was found.
            Cell::new(of.preview.as_deref().map_or("-".into(), printable)),
        ]
    };
    table::print(&columns, messages.iter().map(row))
}

/// Deliver a delayed or retrying message now, without waiting for its time
///
/// A pause, throttles and the order of its key still hold.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue run jobs 17")]
pub(crate) struct Run {
    /// The queue
    queue: String,
    /// The message
    #[arg(value_parser = messages::id)]
    id: u64,
}

impl Run {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let was = client.queue(&self.queue).run_now(self.id).await.map_err(without)?;
        if as_json {
            return output::line(json!({ "id": self.id.to_string(), "was": was }));
        }
        let said = match was.as_str() {
            "delayed" | "retrying" => format!("is ready; it was {was}"),
            "dead" => "is dead, and stays so; `plimsoll queue redrive` brings it back".to_owned(),
            _ => format!("is {} already", printable(&was).replace('_', " ")),
        };
        output::line(format_args!("message {} of {} {said}", self.id, printable(&self.queue)))
    }
}

/// `plimsoll queue dead --groups`.
pub(super) async fn dead_groups(queue: &Queue, as_json: bool) -> Result<(), Failure> {
    let all = queue.dead_groups().await.map_err(without)?;
    if as_json {
        return output::line(json!(all));
    }
    let columns = [
        ("COUNT", Lean::Right),
        ("LAST ID", Lean::Right),
        ("DIED IN", Lean::Left),
        ("REASON", Lean::Left),
        ("ERROR", Lean::Left),
    ];
    let row = |of: &DeadGroup| {
        vec![
            Cell::new(thousands(of.count)),
            Cell::new(of.id.to_string()),
            cell(Some(of.died_in.as_deref().unwrap_or(queue.name()))),
            cell(Some(&of.reason)),
            Cell::new(if of.group.is_empty() { "-".into() } else { printable(&of.group) }),
        ]
    };
    table::print(&columns, all.groups.iter().map(row))?;
    let more = if all.more { "counted; there are more" } else { "in all" };
    output::line(format_args!("{} {more}", count(all.total, "dead message")))?;
    if all.total == 0 { super::dead::elsewhere(queue).await } else { Ok(()) }
}

/// An older broker has no such route.
fn without(error: Error) -> Failure {
    let lacks = error.code() == Some("NOT_FOUND");
    Failure::from(error).and(if lacks { "; this broker is too old for this" } else { "" })
}
