//! `plimsoll schedule`: the schedules of a running broker.

use crate::output::failure::Failure;
use crate::output::numbers::within;
use crate::output::table::{self, Cell, Lean};
use crate::output::{self, BOLD, duration, styled};
use crate::remote;
use crate::remote::queue::{pair, printable};
use clap::{ArgGroup, Args, Subcommand};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use plimsoll_broker_core::api::SCHEDULED_MESSAGE_MAX;
use plimsoll_client::{Client, Message, Missed, Published, Schedule, ScheduleView};
use serde_json::json;
use std::io::Read;
use std::time::Duration;

/// Publish messages by a cron expression or at an interval
///
/// The broker publishes one message for each due time. docs/guides/schedules.md has the rules.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  plimsoll schedule set reports nightly sales --cron '30 2 * * *' --time-zone Europe/Berlin
  plimsoll schedule list")]
pub(crate) enum Command {
    Set(Box<Set>),
    /// List the schedules of all queues, or of one
    #[command(after_help = "Example:\n  plimsoll schedule list reports")]
    List {
        /// The queue
        queue: Option<String>,
    },
    /// Show a schedule and its next due times
    #[command(after_help = "Example:\n  plimsoll schedule show reports nightly --next 10")]
    Show {
        #[command(flatten)]
        named: Named,
        /// How many due times, at most 100
        #[arg(long, value_name = "N", default_value_t = 5, value_parser = within(0_usize, 100))]
        next: usize,
    },
    /// Pause a schedule
    #[command(after_help = "Example:\n  plimsoll schedule pause reports nightly")]
    Pause(Named),
    /// Resume a schedule from its next due time, after a pause or after the clock was set back
    #[command(after_help = "Example:\n  plimsoll schedule resume reports nightly")]
    Resume(Named),
    /// Publish a schedule's message now
    #[command(after_help = "Example:\n  plimsoll schedule run reports nightly")]
    Run(Named),
    /// Delete a schedule; its messages stay
    #[command(after_help = "Example:\n  plimsoll schedule delete reports nightly")]
    Delete(Named),
}

#[derive(Args, Debug)]
pub(crate) struct Named {
    /// The queue
    queue: String,
    /// The schedule
    name: String,
}

/// Create or replace a schedule
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("times").required(true))]
#[command(
    after_help = "Example:\n  plimsoll schedule set reports poll --every 5min --skip-if-unfinished"
)]
pub(crate) struct Set {
    #[command(flatten)]
    named: Named,
    /// The payload, empty by default; `-` reads it from standard input
    payload: Option<String>,
    /// Minute, hour, day of the month, month and day of the week; an optional sixth field in front gives the seconds
    #[arg(long, value_name = "EXPRESSION", group = "times")]
    cron: Option<String>,
    /// The zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    time_zone: Option<String>,
    /// An interval, from a second to 365 days; for months use --cron
    #[arg(long, value_name = "TIME", group = "times", value_parser = duration::interval)]
    every: Option<Duration>,
    /// Which missed due times to publish; a due time is missed if it is more than a minute late
    #[arg(long, value_parser = ["latest", "all", "skip"], default_value = "latest")]
    missed: String,
    /// Skip a due time while the last message is ready, delayed or in flight
    #[arg(long)]
    skip_if_unfinished: bool,
    /// A header of the message; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// The media type of the payload
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// An id that is given back with the message
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// 0 to 9; higher goes first [default: 4]
    #[arg(long, value_name = "N", value_parser = within(0_u8, 9))]
    priority: Option<u8>,
    /// Time to live: after this, a message is not delivered any more
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    ttl: Option<Duration>,
    /// Messages with different keys take turns
    #[arg(long, value_name = "KEY")]
    fairness_key: Option<String>,
}

/// `-` stands for standard input.
fn payload(given: &str) -> Result<Vec<u8>, Failure> {
    if given != "-" {
        return Ok(given.into());
    }
    let mut payload = Vec::new();
    let read = std::io::stdin().take(SCHEDULED_MESSAGE_MAX as u64 + 1).read_to_end(&mut payload);
    if read.map_err(|error| Failure::io("read", "standard input", &error))? > SCHEDULED_MESSAGE_MAX
    {
        let why = format!("a schedule's message has at most {SCHEDULED_MESSAGE_MAX} bytes");
        return Err(Failure::usage(why));
    }
    Ok(payload)
}

/// A field such as `*/90` for the minutes, which means every 60.
fn overlong_step(cron: &str) -> Option<&str> {
    let step = |field: &str| field.split_once('/')?.1.parse::<u32>().ok();
    let mut fields = cron.split_whitespace().rev().zip([7, 12, 31, 24, 60, 60]);
    fields.find(|(field, span)| step(field) > Some(*span)).map(|(field, _)| field)
}

impl Set {
    async fn run(&self, client: &Client) -> Result<ScheduleView, Failure> {
        if let Some(step) = self.cron.as_deref().and_then(overlong_step) {
            return Err(Failure::usage(format!(
                "--cron: the step of {step:?} is larger than the range of its field, so the runs would not be that far apart; use --every"
            )));
        }
        let mut names = std::collections::BTreeSet::new();
        if let Some((name, _)) = self.header.iter().find(|(name, _)| !names.insert(name)) {
            return Err(Failure::usage(format!("--header: {name:?} comes twice")));
        }
        let mut schedule = self.every.map(Schedule::every).unwrap_or_default();
        (schedule.cron, schedule.time_zone) = (self.cron.clone(), self.time_zone.clone());
        schedule.missed = serde_json::from_value(json!(self.missed)).unwrap_or_default();
        schedule.skip_if_unfinished = self.skip_if_unfinished;
        let mut message = Message::new(payload(self.payload.as_deref().unwrap_or_default())?);
        message = self.header.iter().fold(message, |of, (name, value)| of.header(name, value));
        message = self.content_type.iter().fold(message, Message::content_type);
        message = self.correlation_id.iter().fold(message, Message::correlation_id);
        message = self.fairness_key.iter().fold(message, Message::fairness_key);
        message = self.priority.into_iter().fold(message, Message::priority);
        message = self.ttl.into_iter().fold(message, Message::ttl);
        let Named { queue, name } = &self.named;
        Ok(client.queue(queue).set_schedule(name, &schedule, message).await?)
    }
}

pub(crate) type Schedules = remote::Group<Command>;

impl Schedules {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let one = |view: ScheduleView| (json!(view), show(&view));
        let (value, lines) = remote::run(self.remote.client(), async |client| {
            Ok(match &self.command {
                Command::Set(set) => one(set.run(client).await?),
                Command::List { queue } => {
                    let all = match queue {
                        Some(queue) => client.queue(queue).schedules().await?,
                        None => client.schedules().await?,
                    };
                    (json!({ "schedules": all }), list(&all))
                }
                Command::Show { named, next } => {
                    one(client.queue(&named.queue).schedule(&named.name, *next).await?)
                }
                Command::Pause(of) => one(client.queue(&of.queue).pause_schedule(&of.name).await?),
                Command::Resume(of) => {
                    one(client.queue(&of.queue).resume_schedule(&of.name).await?)
                }
                Command::Run(of) => {
                    let Published { id, duplicate, .. } =
                        client.queue(&of.queue).run_schedule(&of.name).await?;
                    let said = match duplicate {
                        true => format!(
                            "nothing was published: message {id} has the same unique key, and has not finished"
                        ),
                        false => format!("published message {id}"),
                    };
                    (json!({ "id": id.to_string(), "duplicate": duplicate }), vec![said])
                }
                Command::Delete(of) => {
                    let view = client.queue(&of.queue).delete_schedule(&of.name).await?;
                    (json!(view), vec![format!("deleted schedule {:?}", view.name)])
                }
            })
        })?;
        if as_json { output::line(value) } else { lines.iter().try_for_each(output::line) }
    }
}

/// A time in the schedule's own zone.
fn moment(of: &ScheduleView, ms: u64) -> String {
    let zone = of.schedule.time_zone.as_deref().and_then(|name| TimeZone::get(name).ok());
    let moment = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let zoned = moment.map(|at| at.to_zoned_datetime(zone.unwrap_or(TimeZone::UTC)));
    zoned.map_or_else(|| ms.to_string(), |at| at.strftime("%a %Y-%m-%d %H:%M:%S %Z").to_string())
}

fn times(Schedule { cron, time_zone, every_ms, .. }: &Schedule) -> String {
    let every = humantime::format_duration(Duration::from_millis(every_ms.unwrap_or(0)));
    let zone = time_zone.as_deref().unwrap_or("UTC");
    printable(
        &cron.as_ref().map_or_else(|| format!("every {every}"), |cron| format!("{cron} in {zone}")),
    )
}

fn list(all: &[ScheduleView]) -> Vec<String> {
    let row = |of: &ScheduleView| {
        let next = match (&of.error, of.next_ms.first()) {
            (Some(why), _) => format!("waits: {}", printable(why)),
            (None, Some(at)) => moment(of, *at),
            (None, None) => "paused".to_owned(),
        };
        [printable(&of.queue), printable(&of.name), times(&of.schedule), next]
            .map(Cell::new)
            .to_vec()
    };
    let columns = ["QUEUE", "NAME", "TIMES", "NEXT"].map(|name| (name, Lean::Left));
    table::lines(&columns, &Vec::from_iter(all.iter().map(row)))
}

fn show(of: &ScheduleView) -> Vec<String> {
    let paused = if of.paused { ", paused" } else { "" };
    let mut lines =
        vec![format!("{}  {}{paused}", styled(BOLD, printable(&of.name)), times(&of.schedule))];
    let mut add = |name: &str, text: &str| lines.push(format!("  {name:<9}{}", printable(text)));
    add("queue", &of.queue);
    of.message.iter().for_each(|message| add("message", &message.to_string()));
    let missed = match of.schedule.missed {
        Missed::All => "all are published",
        Missed::Skip => "none is published",
        _ => "the latest is published",
    };
    add("missed", missed);
    if of.schedule.skip_if_unfinished {
        add("skips", "while its last message is unfinished");
    }
    if let Some(last) = &of.last {
        let state = if last.unfinished { "unfinished" } else { "finished" };
        add("last", &format!("{}, message {}, {state}", moment(of, last.published_ms), last.id));
    }
    of.skipped_ms.iter().for_each(|at| add("skipped", &moment(of, *at)));
    of.error.iter().for_each(|why| add("waits", why));
    for (nth, at) in of.next_ms.iter().enumerate() {
        add(if nth == 0 { "next" } else { "" }, &moment(of, *at));
    }
    lines
}
