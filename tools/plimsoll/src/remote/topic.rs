//! `plimsoll topic`: declaring topics and subscriptions, reading a topic, and replays.

use crate::output::failure::{Exit, Failure};
use crate::output::numbers::{count, whole};
use crate::output::{self, duration};
use crate::remote::{self, queue::Declare};
use crate::signals;
use clap::{Args, Subcommand};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll_broker_core::api::{LOG_PAGE_MAX, Position, TopicSettings};
use plimsoll_client::{Advice, Client, Error, Stored};
use serde_json::json;
use std::io::{self, Write};
use std::time::Duration;
use tokio::sync::watch;

/// How long one read waits for a message.
const WAIT: Duration = Duration::from_secs(20);
/// The time between two tries to reach the broker.
const PAUSE: Duration = Duration::from_secs(2);

/// Declare topics and their subscriptions, read a topic, and replay a subscription
///
/// A topic stores each message once, and each of its subscriptions gets all of them. `plimsoll queue` publishes to a topic, receives from
/// a subscription, and shows, purges and deletes both. docs/guides/topics.md describes them.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  plimsoll topic declare orders
  plimsoll topic subscribe orders billing
  plimsoll queue publish orders 'hello'
  plimsoll queue receive billing
  plimsoll queue show orders")]
pub(crate) enum Command {
    /// Declare a topic, or change its settings
    ///
    /// It keeps messages for retention_ms (7 days) and up to retention_bytes; 0 is no limit. When disk space is low, a large topic refuses
    /// publishes, or with when_disk_low=shrink deletes its oldest messages. Retention waits for subscriptions, except for those with
    /// when_behind=skip. If you leave out one of these three settings, an existing topic keeps its value.
    #[command(after_help = "\
Examples:
  plimsoll topic declare orders
  plimsoll topic declare clicks retention_ms=3600000 when_disk_low=shrink
  plimsoll topic declare orders --change retention_bytes=10000000000")]
    Declare(Declare),
    /// Declare a subscription to a topic, or change its settings
    ///
    /// A subscription is a queue that gets every message of the topic, and has a queue's settings for delivery. A new one starts at the
    /// oldest message, unless `start` is `latest`, an id, an RFC 3339 time, or an age such as 2h. With when_behind=skip, the topic does not
    /// keep messages for it beyond the retention.
    #[command(after_help = "\
Examples:
  plimsoll topic subscribe orders billing max_attempts=10
  plimsoll topic subscribe orders chart start=latest when_behind=skip
  plimsoll topic subscribe orders billing --change lease_ms=60000")]
    Subscribe {
        /// The topic
        topic: String,
        #[command(flatten)]
        declare: Declare,
    },
    Tail(Tail),
    Replay(Replay),
}

pub(crate) type Topic = remote::Group<Command>;

impl Topic {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        remote::run(self.remote.client(), async |client| match &self.command {
            Command::Declare(declare) => {
                let named = declare.nested("topic", &json!(TopicSettings::default()))?;
                declare.send(client, &named, as_json).await
            }
            Command::Subscribe { topic, declare } => {
                subscribe(client, topic, declare, as_json).await
            }
            Command::Tail(tail) => tail.run(client, as_json).await,
            Command::Replay(replay) => replay.run(client, as_json).await,
        })
    }
}

async fn subscribe(
    client: &Client,
    topic: &str,
    declare: &Declare,
    as_json: bool,
) -> Result<(), Failure> {
    let mut named = declare.nested("subscription", &json!({ "start": "", "when_behind": "" }))?;
    let own = &mut named["subscription"];
    own["topic"] = topic.into();
    if let Some(start) = own.get_mut("start") {
        let wrong = |why: &str| Failure::usage(format!("start: {why}")).with("field", "start");
        if declare.change {
            return Err(wrong("it cannot be changed; use `plimsoll topic replay` to go back"));
        }
        let text = start.as_str().map_or_else(|| start.to_string(), str::to_owned);
        *start = position(&text).map_err(|why| wrong(&why))?.into();
    }
    declare.send(client, &named, as_json).await
}

/// A position as the broker takes it. An age becomes a time.
fn position(text: &str) -> Result<String, String> {
    let by_age = |_: String| {
        let age_ms = duration::parse(text)?.as_millis().try_into().unwrap_or(u64::MAX);
        Ok::<_, String>(Position::Time(SystemClock.unix_millis().saturating_sub(age_ms)))
    };
    text.parse::<Position>().or_else(by_age).map(|position| position.to_string()).map_err(|_| {
        "expected earliest, latest, an id, a time such as 2031-01-01T12:00:00Z, or an age such as 2h"
            .to_owned()
    })
}

/// A broker that starts again is worth waiting for.
fn may_end(error: &Error) -> bool {
    error.advice() != Advice::Fix || error.code() == Some("QUEUE_NOT_SERVED")
}

/// Says where to go on, if messages are deleted.
fn failure(error: Error) -> Failure {
    match error.first_id() {
        Some(id) => Failure::from(error)
            .and(format_args!("; --from {id} begins there"))
            .with("first_id", id.to_string()),
        None if error.code() == Some("QUEUE_NOT_FOUND") => remote::queue::removing(error),
        None => error.into(),
    }
}

/// Print the messages of a topic as they come, without a subscription
///
/// Prints each payload and a newline; with --json the whole message. It goes on until SIGINT or SIGTERM, also if the broker restarts, and
/// neither leaves out nor repeats a message. If the next message is deleted, it fails and names the first id that is left.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll topic tail orders
  plimsoll topic tail orders --from 2h --json
  plimsoll topic tail orders --from earliest --no-follow > orders.txt")]
pub(crate) struct Tail {
    /// The topic
    topic: String,
    /// `earliest`, `latest`, an id, an RFC 3339 time, or an age such as 2h
    #[arg(long, value_name = "POSITION", default_value = "latest", value_parser = position)]
    from: String,
    /// End after so many messages
    #[arg(long, value_name = "N", value_parser = whole::<usize>)]
    count: Option<usize>,
    /// End when there are no more messages
    #[arg(long)]
    no_follow: bool,
}

impl Tail {
    async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let signal = signals::interrupt_notice()?;
        tokio::select! {
            () = signal.notified() => Ok(()),
            ended = self.follow(client, as_json) => ended,
        }
    }

    async fn follow(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let (topic, mut from) = (client.topic(&self.topic), self.from.clone());
        // The first read does not wait, so that `latest` is an id before a connection can break.
        let (mut left, mut wait) = (self.count.unwrap_or(usize::MAX), Duration::ZERO);
        while left > 0 {
            let page = match topic.read(&*from, left.min(LOG_PAGE_MAX), wait).await {
                Err(error) if !wait.is_zero() && may_end(&error) => {
                    output::note(format_args!("{}: {error}; trying again", self.topic));
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
                page => page.map_err(failure)?,
            };
            print(&page.messages, as_json).map_err(|error| Failure::output(&error))?;
            (from, left) = (page.next.to_string(), left.saturating_sub(page.messages.len()));
            if !self.no_follow {
                wait = WAIT;
            } else if page.messages.is_empty() {
                break;
            }
        }
        Ok(())
    }
}

fn print(messages: &[Stored], as_json: bool) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for message in messages {
        if as_json {
            serde_json::to_writer(&mut out, message)?;
        } else {
            out.write_all(&message.payload)?;
        }
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Deliver all messages of a subscription from a position on again, dead ones too
///
/// Pauses the subscription, waits until no message is in flight, replays, and resumes it. It also resumes after an error, the timeout,
/// SIGINT or SIGTERM; a second signal ends it without that. A subscription that was paused before stays paused.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll topic replay billing --from 24h
  plimsoll topic replay billing --from 2031-01-01T12:00:00Z
  plimsoll topic replay billing --from earliest --timeout 1h")]
pub(crate) struct Replay {
    /// The subscription
    subscription: String,
    /// `earliest`, an id, an RFC 3339 time, or an age such as 2h
    #[arg(long, value_name = "POSITION", value_parser = position)]
    from: String,
    /// How long to wait for the messages in flight
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration::parse)]
    timeout: Duration,
}

impl Replay {
    async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let (tell, signal) = watch::channel(None);
        signals::on_interrupt(move |number| _ = tell.send(Some(number)))?;
        let (mut watched, timeout) = (signal.clone(), self.timeout);
        let stop = async move { _ = tokio::time::timeout(timeout, watched.changed()).await };
        let (name, queue) = (&self.subscription, client.queue(&self.subscription));
        let note = async {
            tokio::time::sleep(PAUSE).await;
            output::note(
                "waiting for messages in flight, or for the broker; --timeout says for how long",
            );
            std::future::pending().await
        };
        let replayed = tokio::select! {
            replayed = queue.replay_until(&*self.from, stop) => replayed,
            never = note, if !as_json => never,
        };
        let replayed = replayed.map_err(|error| match (error.advice(), *signal.borrow()) {
            (Advice::Retry, Some(number)) => {
                Failure::new(Exit::Signal(number), format!("interrupted; {name} was not replayed"))
            }
            (Advice::Retry, None) if error.code() == Some("SUBSCRIPTION_ACTIVE") => {
                failure(error).within(format_args!("{name} was not replayed within --timeout: "))
            }
            _ => failure(error),
        })?;
        if as_json {
            return output::line(json!({ "replayed": replayed }));
        }
        let is_paused = queue.show().await.is_ok_and(|view| view.summary.paused);
        let paused = if is_paused { "; it stays paused" } else { "" };
        output::line(format_args!("{name} gets {} again{paused}", count(replayed, "message")))
    }
}
