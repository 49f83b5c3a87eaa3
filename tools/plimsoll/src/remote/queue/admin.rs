//! `plimsoll queue pause`, `resume`, `purge`, `reconcile` and `delete`.

use super::dead::elsewhere;
use super::failure::removing;
use crate::balance;
use crate::output;
use crate::output::confirm;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::{count, thousands};
use clap::Args;
use plimsoll_client::{Client, Counts, QueueSummary};
use serde_json::json;

const UNKNOWN: &str = "an unknown number of messages";

/// Stop delivery from a queue; publishes and acknowledgements go on
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue pause jobs")]
pub(crate) struct Pause {
    /// The queue
    queue: String,
}

impl Pause {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let changed = client.queue(&self.queue).pause().await?;
        if as_json {
            return output::line(json!({ "paused": true, "changed": changed }));
        }
        let was = if changed { "paused" } else { "paused already" };
        output::line(format_args!("{} is {was}", self.queue))
    }
}

/// Resume delivery from a paused queue
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue resume jobs")]
pub(crate) struct Resume {
    /// The queue
    queue: String,
}

impl Resume {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let changed = client.queue(&self.queue).resume().await?;
        if as_json {
            return output::line(json!({ "paused": false, "changed": changed }));
        }
        let did = if changed { "delivers again" } else { "was not paused" };
        output::line(format_args!("{} {did}", self.queue))
    }
}

/// Delete the ready and delayed messages of a queue; messages in flight stay
///
/// Of a topic it deletes the messages that no subscription holds back. Asks first on a terminal; elsewhere it needs --yes.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue purge jobs --yes
  plimsoll queue purge jobs --only-dead --yes")]
pub(crate) struct Purge {
    /// The queue
    queue: String,
    /// Delete dead messages too
    #[arg(long)]
    dead: bool,
    /// Delete the dead messages, and no others
    #[arg(long, conflicts_with = "dead")]
    only_dead: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

impl Purge {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        confirm::check(self.yes, format_args!("purging {}", self.queue))?;
        let queue = client.queue(&self.queue);
        if !self.yes {
            let before = queue.show().await?.summary;
            let at_most = if before.topic.is_some() { "at most " } else { "" };
            let messages = held(&before, |of| {
                let others = if self.only_dead { 0 } else { of.ready + of.delayed };
                others + if self.dead || self.only_dead { of.dead } else { 0 }
            });
            if !confirm::ask(format_args!("Delete {at_most}{messages} of {}?", self.queue))? {
                return Err(Failure::usage(format!("{} was not purged", self.queue)));
            }
        }
        let purged = match self.only_dead {
            true => queue.purge_dead().await?,
            false => queue.purge(self.dead).await?,
        };
        if as_json {
            return output::line(json!(purged));
        }
        let gone = count(purged.purged, "message");
        let left = thousands(purged.in_flight);
        output::line(format_args!("deleted {gone} of {}; {left} in flight", self.queue))?;
        if self.only_dead && purged.purged == 0 { elsewhere(&queue).await } else { Ok(()) }
    }
}

/// Deliver the missing messages of a queue again, or release them
///
/// A message is missing if the queue neither holds it nor has a record of why it left. `plimsoll queue show` counts such messages, and
/// the broker keeps their files until this command, a purge or a deletion. Asks first on a terminal; elsewhere it needs --yes.
#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("action").required(true), after_help = "\
Examples:
  plimsoll queue reconcile jobs --redeliver
  plimsoll queue reconcile jobs --release --yes")]
pub(crate) struct Reconcile {
    /// The queue
    queue: String,
    /// Deliver the messages of the kept files again; acknowledged and cancelled messages among them come again too
    #[arg(long, group = "action")]
    redeliver: bool,
    /// Give the missing messages up for good, and free their files
    #[arg(long, group = "action")]
    release: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

impl Reconcile {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        confirm::check(self.yes, format_args!("reconciling {}", self.queue))?;
        let queue = client.queue(&self.queue);
        let view = queue.show().await?;
        let Some(missing) = view.balance.map(|before| before.missing.unsigned_abs()) else {
            let why = view.summary.trouble.as_deref().unwrap_or("the broker is too old");
            let sentence =
                format!("the balance of {} is unknown, so nothing was done: {why}", self.queue);
            return Err(Failure::new(Exit::Io, sentence));
        };
        let messages = count(missing, "missing message");
        // A missing message may be gone from its file, so a redelivery cannot promise it.
        let (verb, done) = match self.release {
            true => ("Give up", "released"),
            false => ("Redeliver", "delivering again what the files still have for"),
        };
        let asks = !self.yes && missing != 0;
        if asks && !confirm::ask(format_args!("{verb} {messages} of {}?", self.queue))? {
            return Err(Failure::usage(format!("{} was not changed", self.queue)));
        }
        let after = json!(match self.release {
            true => queue.release_missing().await?,
            false => queue.redeliver_missing().await?,
        });
        if as_json {
            return output::line(after);
        }
        output::line(format_args!("{done} {messages} of {}: {}", self.queue, balance::line(&after)))
    }
}

/// Delete a queue with all its messages
///
/// Asks first on a terminal; elsewhere it needs --yes.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll queue delete jobs --yes")]
pub(crate) struct Delete {
    /// The queue
    queue: String,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

impl Delete {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        confirm::check(self.yes, format_args!("deleting {}", self.queue))?;
        let queue = client.queue(&self.queue);
        let before = queue.show().await.map(|view| view.summary);
        // Whatever is wrong with looking at it, it can be deleted.
        let is_known = before.as_ref().is_ok_and(|queue| queue.trouble.is_none());
        if !self.yes {
            let held = held(&before.map_err(removing)?, all);
            if !confirm::ask(format_args!("Delete {} with {held}?", self.queue))? {
                return Err(Failure::usage(format!("{} was not deleted", self.queue)));
            }
        }
        let messages = Some(queue.delete().await.map_err(removing)?).filter(|_| is_known);
        if as_json {
            return output::line(json!({ "deleted": self.queue, "messages": messages }));
        }
        let messages = messages.map_or_else(|| UNKNOWN.to_owned(), |of| count(all(&of), "message"));
        output::line(format_args!("deleted {} with {messages}", self.queue))
    }
}

fn all(of: &Counts) -> u64 {
    of.ready + of.in_flight + of.delayed + of.dead
}

/// The number of messages that `which` counts, if the broker knows it.
fn held(queue: &QueueSummary, which: impl Fn(&Counts) -> u64) -> String {
    let mut messages = queue.messages;
    messages.ready += queue.topic.map_or(0, |topic| topic.messages);
    match queue.trouble {
        Some(_) => UNKNOWN.to_owned(),
        None => count(which(&messages), "message"),
    }
}
