//! `plimsoll queue dead` and `redrive`.

use super::list::printable;
use super::messages;
use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::{count, size, thousands, whole};
use crate::output::table::{Cell, Lean};
use crate::storage::bytes_json::stamp;
use clap::Args;
use plimsoll_client::{Client, Dead as Letter, DeadPage, Queue, Stay};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;

/// The most ids of a request.
const IDS_MAX: usize = 1_000;

/// List the dead messages of a queue, and why each is dead
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue dead jobs
  plimsoll queue dead jobs --groups
  plimsoll queue dead jobs --payloads --count 5")]
pub(crate) struct Dead {
    /// The queue
    queue: String,
    /// Begin after this message
    #[arg(long, value_name = "ID", value_parser = messages::id)]
    after: Option<u64>,
    /// How many messages, 1 to 1,000; with --payloads 1 to 32
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = whole::<usize>)]
    count: usize,
    /// Show the messages themselves
    #[arg(long)]
    payloads: bool,
    /// Count them by error
    #[arg(long, conflicts_with_all = ["after", "count", "payloads"])]
    groups: bool,
}

impl Dead {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        if self.groups {
            return super::search::dead_groups(&queue, as_json).await;
        }
        if self.payloads {
            let messages = queue.peek_dead(self.after, self.count).await?;
            if as_json {
                return messages.iter().try_for_each(|message| output::line(json!(message)));
            }
            return messages::print(&messages);
        }
        let page = queue.dead(self.after, self.count).await?;
        if as_json {
            return output::line(json!(page));
        }
        print(&queue, &page).await?;
        if page.total == 0 { elsewhere(&queue).await } else { Ok(()) }
    }
}

/// Where the dead messages of a queue are if it has none: most who look for them know only one of both queues.
pub(super) async fn elsewhere(queue: &Queue) -> Result<(), Failure> {
    let name = printable(queue.name());
    // Only a hint: if it cannot be had, the answer stands without it.
    if let Ok(view) = queue.show().await
        && let Some(letters) = view.settings.dead_letter_queue.as_deref().map(printable)
    {
        let way = match view.settings.subscription {
            Some(_) => "only a replay".to_owned(),
            None => format!("`plimsoll queue redrive {letters} --all`"),
        };
        output::note(format_args!(
            "dead messages of {name} move to {letters}; {way} brings them back"
        ));
        return Ok(());
    }
    let first = queue.peek(1).await.unwrap_or_default();
    if first.iter().any(|message| message.dead_letter.is_some()) {
        output::note(format_args!(
            "{name} holds messages that died in other queues; `plimsoll queue peek {name}` shows them"
        ));
    }
    Ok(())
}

async fn print(queue: &Queue, page: &DeadPage) -> Result<(), Failure> {
    let ids: Vec<_> =
        page.dead.iter().filter(|of| of.reason != "damaged").map(|of| of.id).collect();
    let found = super::search::look_up(queue, &ids).await;
    let columns = [
        ("ID", Lean::Right),
        ("DIED", Lean::Left),
        ("REASON", Lean::Left),
        ("ATTEMPTS", Lean::Right),
        ("SIZE", Lean::Right),
        ("ERROR", Lean::Left),
    ];
    let row = |letter: &Letter| {
        vec![
            Cell::new(letter.id.to_string()),
            Cell::new(stamp(letter.died_ms)),
            Cell::new(printable(&letter.reason)),
            Cell::new(thousands(letter.attempts.into())),
            Cell::new(size(letter.bytes)),
            Cell::new(letter.error.as_deref().map_or("-".into(), printable)),
        ]
    };
    let job = |letter: &Letter| found.get(&letter.id)?.job.as_deref();
    super::search::print_jobs(&columns, page.dead.iter().map(|of| (job(of), row(of))))?;
    let more = page.next.map(|next| format!("; --after {next} shows more"));
    let total = count(page.total, "dead message");
    output::line(format_args!("{total} in all{}", more.unwrap_or_default()))
}

/// Deliver dead messages again
///
/// Makes dead messages ready again; their attempts start anew. If a queue has a dead-letter queue, its dead messages are there. Name the
/// dead-letter queue, and the messages go back to the queue that they died in.
///
/// Exit code 3 if some of them could not move, for example to a queue that is full, or because their unique key is taken.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue redrive jobs 17 18
  plimsoll queue redrive jobs --all
  plimsoll queue redrive failed-jobs --all --to jobs-v2")]
pub(crate) struct Redrive {
    /// The queue
    queue: String,
    /// The messages; or give --all
    #[arg(value_name = "ID", conflicts_with = "all", value_parser = messages::id)]
    ids: Vec<u64>,
    /// All of them
    #[arg(long)]
    all: bool,
    /// Move them to this queue, and not to the one that they died in
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,
}

impl Redrive {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        let mut sum = Sum::default();
        if self.ids.is_empty() && !self.all {
            return Err(Failure::usage("say which messages, by their ids, or give --all"));
        }
        if self.all {
            self.redrive(&queue, None, &mut sum).await?;
        }
        for ids in self.ids.chunks(IDS_MAX) {
            self.redrive(&queue, Some(ids), &mut sum).await?;
        }
        if as_json {
            output::line(json!(sum))?;
            return sum.failure().map_or(Ok(()), Err);
        }
        let still = match sum.dead {
            0 => String::new(),
            1 => "; 1 is still dead".to_owned(),
            dead => format!("; {} are still dead", thousands(dead)),
        };
        let done = match &self.to {
            Some(to) if *to != self.queue => format!("moved to {}", printable(to)),
            _ => "made ready again".to_owned(),
        };
        output::line(format_args!("{} {done}{still}", count(sum.redriven, "message")))?;
        if let Some(failure) = sum.failure() {
            return Err(failure);
        }
        let ids: BTreeSet<u64> = self.ids.iter().copied().collect();
        let others = (ids.len() as u64).saturating_sub(sum.redriven);
        if others > 0 {
            let others = count(others, "message");
            output::note(format_args!("{others} not found among the dead of {}", self.queue));
        }
        if sum.redriven + sum.dead == 0 {
            elsewhere(&queue).await?;
        }
        Ok(())
    }

    /// Redrives these messages, or all, in as many requests as the broker needs.
    async fn redrive(
        &self,
        queue: &Queue,
        ids: Option<&[u64]>,
        sum: &mut Sum,
    ) -> Result<(), Failure> {
        loop {
            let moved = queue.redrive_to(ids, self.to.as_deref()).await?;
            // Without progress another request would change nothing.
            let goes_on = moved.more && moved.redriven > 0;
            sum.redriven += moved.redriven;
            sum.dead = moved.dead;
            if !goes_on {
                sum.more |= moved.more;
                sum.stay.extend(moved.stay);
                return Ok(());
            }
        }
    }
}

/// The results of all requests of a redrive.
#[derive(Default, Serialize)]
struct Sum {
    redriven: u64,
    dead: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stay: Vec<Stay>,
    /// The broker stopped before it had looked at all.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

impl Sum {
    /// What was asked for and not done.
    fn failure(&self) -> Option<Failure> {
        let why = |stay: &Stay| {
            let messages = count(stay.messages, "message");
            format!("{messages} could not move: {}", printable(&stay.why))
        };
        let mut all: Vec<String> = self.stay.iter().map(why).collect();
        if self.more {
            all.push("the broker ran out of time; the same command moves the rest".to_owned());
        }
        (!all.is_empty()).then(|| Failure::new(Exit::Io, all.join("; ")))
    }
}
