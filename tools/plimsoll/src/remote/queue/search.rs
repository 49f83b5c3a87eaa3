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
use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

/// Marks a cursor among the messages that have the text only inside something longer.
const INSIDE: &str = "inside:";
/// The most ids of a request.
const IDS_MAX: usize = 100;
/// Names are read from the disk, and a slow one must not hold up the rest of an answer.
const LOOK_UP_MAX: Duration = Duration::from_secs(3);

/// List messages by state, or search them and the kept outcomes
///
/// A message must match all conditions that you give. The command reads the queue in steps, until it has found enough messages or reaches
/// the end. Messages that have the text as a whole value or word come first. Messages that have the text inside a longer word, such as a
/// trace id, follow.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue search jobs 'order 4711'
  plimsoll queue search jobs --job charge_card --state retrying
  plimsoll queue search jobs --header customer=acme")]
pub(crate) struct Search {
    /// The queue
    queue: String,
    /// A part of the payload, the correlation id, a header's value or the result; case matters
    text: Option<String>,
    /// Only messages in this state
    #[arg(long, value_parser = ["ready", "delayed", "retrying", "in_flight", "dead", "finished"])]
    state: Option<String>,
    /// The whole name of a job
    #[arg(long, value_name = "NAME")]
    job: Option<String>,
    /// The whole correlation id
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// A header, and its whole value; NAME:VALUE works too
    #[arg(long, value_name = "NAME[=VALUE]")]
    header: Option<String>,
    /// Go on where an earlier search has stopped
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// How many messages, 1 to 1,000
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = within(1_u16, 1_000))]
    count: u16,
}

impl Search {
    /// Takes steps from `all.next` on, until there are enough messages.
    async fn gather(&self, queue: &Queue, query: Query, all: &mut SearchPage) -> Result<(), Error> {
        let most = usize::from(self.count);
        while let Some(next) = all.next.as_ref().filter(|_| all.messages.len() < most) {
            let step =
                queue.search(&query.clone().after(next).limit(most - all.messages.len())).await?;
            all.messages.extend(step.messages);
            all.scanned += step.scanned;
            all.unreadable += step.unreadable;
            (all.next, all.more_inside) = (step.next, all.more_inside.max(step.more_inside));
        }
        Ok(())
    }

    /// Whole values first. The queue is read again only if that may find more.
    async fn find(&self, queue: &Queue) -> Result<SearchPage, Error> {
        let given = |text: &Option<String>| text.clone().unwrap_or_default();
        let query = Query::new().text(given(&self.text)).state(given(&self.state));
        let query = query.correlation_id(given(&self.correlation_id)).header(given(&self.header));
        let query = self.job.iter().fold(query, Query::job);
        let (after, mut all) = (given(&self.after), SearchPage::default());
        all.next = Some(after.strip_prefix(INSIDE).unwrap_or(&after).to_owned());
        if !after.starts_with(INSIDE) {
            self.gather(queue, query.clone().whole(true), &mut all).await?;
            let may_have_more = all.more_inside.take() == Some(true) || self.after.is_some();
            if all.next.is_some() || self.text.is_none() || !may_have_more {
                return Ok(all);
            }
            all.next = Some(String::new());
        }
        // The same messages are not counted twice.
        let first = (take(&mut all.scanned), take(&mut all.unreadable));
        self.gather(queue, query.whole(false), &mut all).await?;
        (all.scanned, all.unreadable) = (all.scanned.max(first.0), all.unreadable.max(first.1));
        (all.next, all.more_inside) = (all.next.map(|next| format!("{INSIDE}{next}")), None);
        Ok(all)
    }

    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        let all = self.find(&queue).await?;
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
        let matched = of.matched.as_deref().map(|text| format!("  ({})", printable(text)));
        let state = if of.cancelling { "cancelling" } else { of.how.as_ref().unwrap_or(&of.state) };
        let with_progress = of.progress.as_ref().map(|value| format!("{state} {value}"));
        vec![
            Cell::new(of.id.to_string()),
            cell(Some(with_progress.as_deref().unwrap_or(state))),
            Cell::new(thousands(of.attempts.into())),
            cell(of.until_ms.map(stamp).as_deref()),
            cell(of.error.as_deref()),
            // Whole, as it is what shows the text that was found.
            Cell::new(
                of.preview.as_deref().map_or("-".into(), printable) + &matched.unwrap_or_default(),
            ),
        ]
    };
    print_jobs(&columns, messages.iter().map(|of| (of.job.as_deref(), row(of))))
}

/// A table of messages. If some are jobs, their names follow the first column.
pub(super) fn print_jobs<'a>(
    columns: &[(&str, Lean)],
    rows: impl Iterator<Item = (Option<&'a str>, Vec<Cell>)>,
) -> Result<(), Failure> {
    let (mut columns, mut rows) = (columns.to_vec(), rows.collect::<Vec<_>>());
    if rows.iter().any(|(job, _)| job.is_some()) {
        columns.insert(1, ("JOB", Lean::Left));
        for (job, row) in &mut rows {
            row.insert(1, cell(*job));
        }
    }
    table::print(&columns, rows.into_iter().map(|(_, row)| row))
}

/// What a search knows of these messages. It only adds to an answer, which stands without it if the broker or the token cannot do this.
pub(super) async fn look_up(queue: &Queue, ids: &[u64]) -> BTreeMap<u64, FoundMessage> {
    let mut all = BTreeMap::new();
    for query in ids.chunks(IDS_MAX).map(|ids| Query::new().ids(ids)) {
        let Ok(Ok(found)) = tokio::time::timeout(LOOK_UP_MAX, queue.search(&query)).await else {
            break;
        };
        all.extend(found.messages.into_iter().map(|of| (of.id, of)));
    }
    all
}

/// The lines of `plimsoll queue message` that say which job it is, and why it waits.
pub(super) async fn about(queue: &Queue, id: u64) -> Vec<String> {
    let Some(found) = look_up(queue, &[id]).await.remove(&id) else { return Vec::new() };
    let job = found.job.map(|name| ("job", name));
    let payload = found.how.and(found.preview).map(|start| ("payload", start));
    let waits = found.waits.into_iter().map(|of| ("waits", of.detail));
    let lines = job.into_iter().chain(payload).chain(waits);
    lines.flat_map(|(label, text)| messages::labelled([(label, Some(printable(&text)))])).collect()
}

/// Deliver a delayed or retrying message now, without waiting for its time
///
/// The message still waits for a paused queue, for throttles, and for earlier messages with the same ordering key.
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
        let was = client.queue(&self.queue).run_now(self.id).await?;
        if as_json {
            return output::line(json!({ "id": self.id.to_string(), "was": was }));
        }
        let said = match was.as_str() {
            "delayed" | "retrying" => format!("is ready; it was {was}"),
            "dead" => "is dead, and stays dead; `plimsoll queue redrive` brings it back".to_owned(),
            _ => format!("is {} already", printable(&was).replace('_', " ")),
        };
        output::line(format_args!("message {} of {} {said}", self.id, printable(&self.queue)))
    }
}

/// `plimsoll queue dead --groups`.
pub(super) async fn dead_groups(queue: &Queue, as_json: bool) -> Result<(), Failure> {
    let all = queue.dead_groups().await?;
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
