//! `plimsoll queue receive` and `ack`.

use crate::output::duration;
use crate::output::failure::Failure;
use crate::output::numbers::{count, whole};
use crate::{output, signals};
use clap::Args;
use plimsoll_client::{Advice, Client, Delivery, Queue, Settled};
use serde_json::json;
use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;
use tokio::task::JoinSet;

/// The most messages of one receive, and how long one can wait.
const BATCH_MAX: usize = 32;
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The time between two tries to reach the broker.
const PAUSE: Duration = Duration::from_secs(2);
/// The letters of a receipt.
const RECEIPT_LEN: usize = 50;
/// No argument of a process can contain it.
const ESCAPE: char = '\0';

/// Receive messages and acknowledge them
///
/// Prints each payload and a newline; with --json the whole message. Printed messages are acknowledged, which removes them from the queue.
/// With --keep the messages are only leased for that time. Acknowledge them with `plimsoll queue ack` and the receipts that --json shows,
/// or the broker delivers them again.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll queue receive jobs --count 10
  plimsoll queue receive jobs --follow > jobs.txt
  plimsoll queue receive jobs --wait 20s --keep 5m --json")]
pub(crate) struct Receive {
    /// The queue
    queue: String,
    /// How many messages at most
    #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "follow", value_parser = whole::<usize>)]
    count: usize,
    /// How long to wait for a message
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    wait: Duration,
    /// Go on until SIGINT or SIGTERM, also if the broker restarts
    #[arg(long, short, conflicts_with = "wait")]
    follow: bool,
    /// Do not acknowledge them: lease them for this long, 100ms to 12h
    #[arg(long, value_name = "TIME", value_parser = duration::within("100ms", "12h"))]
    keep: Option<Duration>,
}

impl Receive {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let signal = signals::interrupt_notice()?;
        let queue = client.queue(&self.queue);
        let mut left = if self.follow { usize::MAX } else { self.count };
        let mut ends = tokio::time::Instant::now() + self.wait;
        while left > 0 {
            let wait = if self.follow { WAIT_MAX } else { ends - tokio::time::Instant::now() };
            let mut ask = plimsoll_client::Receive::default();
            ask = ask.max(left.min(BATCH_MAX)).wait(wait.min(WAIT_MAX));
            if let Some(keep) = self.keep {
                ask = ask.lease(keep);
            }
            let received = tokio::select! {
                // What is under way when the signal comes is not leased.
                () = signal.notified() => return Ok(()),
                received = queue.receive(&ask) => received,
            };
            let received = match received {
                // A broker that starts again is worth waiting for.
                Err(error) if self.follow && error.advice() != Advice::Fix => {
                    output::note(format_args!("{}: {error}; trying again", self.queue));
                    tokio::select! {
                        () = signal.notified() => return Ok(()),
                        () = tokio::time::sleep(PAUSE) => continue,
                    }
                }
                received => received?,
            };
            if received.deliveries.is_empty() && wait <= WAIT_MAX && !self.follow {
                if left == self.count {
                    let why = received.reason.as_deref().unwrap_or("nothing came");
                    output::note(format_args!("{}: no message: {why}", self.queue));
                }
                return Ok(());
            }
            left = left.saturating_sub(received.deliveries.len());
            if !received.deliveries.is_empty() {
                // What is there goes with the first ones; nobody waits for more.
                ends = tokio::time::Instant::now();
            }
            self.take(&queue, received.deliveries, as_json).await?;
        }
        Ok(())
    }

    /// Prints messages and then acknowledges them. If they cannot be printed, they are given back at once.
    async fn take(
        &self,
        queue: &Queue,
        deliveries: Vec<Delivery>,
        as_json: bool,
    ) -> Result<(), Failure> {
        let printed = print(&deliveries, as_json);
        let is_printed = printed.is_ok();
        if self.keep.is_some() && is_printed {
            return Ok(());
        }
        if is_printed {
            let acked = queue.ack_all(deliveries).await;
            return acked.into_iter().try_for_each(|acked| Ok(acked.map(drop)?));
        }
        let nack = |delivery: Delivery| delivery.nack().delay(Duration::ZERO).into_future();
        let mut nacking: JoinSet<_> = deliveries.into_iter().map(nack).collect();
        while let Some(nacked) = nacking.join_next().await {
            nacked.map_err(|error| Failure::io("wait for", "a nack", &error.into()))??;
        }
        printed.map_err(|error| Failure::output(&error))
    }
}

fn print(deliveries: &[Delivery], as_json: bool) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for delivery in deliveries {
        if as_json {
            serde_json::to_writer(&mut out, delivery)?;
        } else {
            out.write_all(&delivery.payload)?;
        }
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Acknowledge messages that were received with --keep
///
/// If a receipt is wrong or too late, the command reports that receipt, still acknowledges the other messages, and then fails.
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  plimsoll queue ack jobs AQAAAAAAAAAEAAAAAAAAAAABAAAAgn7Ylcuvr9vG30R40ZZSqA"
)]
pub(crate) struct Ack {
    /// The queue
    #[arg(value_parser = unescape_receipt)]
    queue: String,
    /// Their receipts
    #[arg(required = true, value_name = "RECEIPT", value_parser = unescape_receipt)]
    receipts: Vec<String>,
}

/// Keeps a receipt that begins with a hyphen from being taken for an option. With `allow_hyphen_values`, the options after it would
/// be taken for receipts.
pub(crate) fn escape_receipt(argument: OsString) -> OsString {
    let is_letter = |of: u8| of.is_ascii_alphanumeric() || b"-_".contains(&of);
    let is_receipt = |text: &&str| text.len() == RECEIPT_LEN && text.bytes().all(is_letter);
    match argument.to_str().filter(is_receipt) {
        Some(text) if text.starts_with('-') => format!("{ESCAPE}{text}").into(),
        _ => argument,
    }
}

fn unescape_receipt(text: &str) -> Result<String, Infallible> {
    Ok(text.trim_start_matches(ESCAPE).to_owned())
}

impl Ack {
    pub(super) async fn run(&self, client: &Client, as_json: bool) -> Result<(), Failure> {
        let queue = client.queue(&self.queue);
        let (mut done, mut refused) = (0, Vec::new());
        for receipt in &self.receipts {
            let named = |error| {
                Failure::from(error)
                    .within(format_args!("receipt {receipt:?}: "))
                    .with("receipt", &**receipt)
            };
            let settled = match queue.ack(receipt).await {
                Ok(settled) => settled,
                Err(error) if matches!(error.code(), Some("RECEIPT_FOREIGN" | "GONE")) => {
                    refused.push(named(error));
                    continue;
                }
                // The next ones would fail alike.
                Err(error) => {
                    refused.push(named(error));
                    break;
                }
            };
            done += 1;
            if as_json {
                output::line(json!({ "receipt": receipt, "result": settled }))?;
            } else if settled == Settled::Already {
                output::note(format_args!("{receipt} was acknowledged before"));
            }
        }
        if !as_json && done > 0 {
            output::line(format_args!("{} of {} done", count(done, "message"), self.queue))?;
        }
        let last = refused.pop();
        refused.iter().for_each(|failure| _ = failure.report(as_json));
        last.map_or(Ok(()), Err)
    }
}
