//! One message that nobody finishes, at the head of a queue with many times the disk's size going through behind it.

use super::fill::mount;
use crate::client::{Answer, Client, Message, Publish, Receive, Wire, settings};
use crate::place::room;
use crate::report::Report;
use crate::server::{Server, Setup};
use crate::stats::Mib;
use anyhow::{Context, bail};
use bytes::Bytes;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Sends many times the disk's size through a queue whose first message stays in flight, with kills
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// MiB of the disk
    #[arg(long, default_value_t = 256)]
    pub mib: u64,
    /// Its file system: ext4, xfs, btrfs, tmpfs
    #[arg(long, default_value = "ext4")]
    pub on: String,
    /// MiB that go through
    #[arg(long, default_value_t = 10_240)]
    pub through: u64,
    /// Kills on the way
    #[arg(long, default_value_t = 8)]
    pub kills: u64,
}

impl Args {
    /// A short run.
    #[must_use]
    pub fn short() -> Self {
        Self { mib: 64, on: "ext4".into(), through: 256, kills: 2 }
    }
}

const QUEUE: &str = "stuck";
const PAYLOAD: usize = 200_000;
/// Messages between two looks: far less than the disk.
const BATCH: usize = 16;

/// Runs it.
///
/// # Errors
/// The broker does not start or answer. A mount that cannot be made is a report that says so.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let mount = match mount(&args.on, args.mib) {
        Ok(mount) => mount,
        Err(why) => {
            *report = Report::skipped("stuck", format!("no {} here: {why}", args.on));
            return Ok(());
        }
    };
    let data = mount.path().join("data");
    let mut server = Server::started(Setup::new(&data)).await?;
    let mut client = server.client(Wire::H2);
    client.declare(QUEUE, &settings()).await.done()?;
    let held = hold_one(&mut client).await?;
    let rounds = (args.through << 20).div_ceil((PAYLOAD * BATCH) as u64);
    let every = rounds / (args.kills + 1) + 1;
    let (mut refused, mut least) = (0, u64::MAX);
    let begun = Instant::now();
    for round in 1..=rounds {
        refused += through(&mut client, round).await?;
        least = least.min(room(&data)?.available);
        if round % every == 0 {
            server.restart().await?;
            client = server.client(Wire::H2);
        }
    }
    report.line("through the queue", Mib(rounds * (PAYLOAD * BATCH) as u64));
    report.line("in", format!("{:.1} s", begun.elapsed().as_secs_f64()));
    report.line("least available", format!("{} of {}", Mib(least), Mib(room(&data)?.total)));
    report.line("publishes that had to wait for space", refused);
    still_held(&mut client, &held, report).await?;
    if let Some(wrong) = server.end_clean().await? {
        report.broken(wrong);
    }
    Ok(())
}

async fn hold_one(client: &mut Client) -> anyhow::Result<Message> {
    let message = Publish { payload: Bytes::from_static(b"held"), ..Publish::default() };
    client.publish(QUEUE, &message).await.done()?;
    let ask = Receive { lease: Some(Duration::from_secs(12 * 3_600)), ..Receive::now(1) };
    let (mut messages, _) = client.receive(QUEUE, &ask).await.done()?;
    messages.pop().context("nothing came")
}

/// Publishes a batch, and takes it out again; how often it was refused meanwhile.
async fn through(client: &mut Client, round: u64) -> anyhow::Result<u64> {
    let mut refused = 0;
    for at in 0..BATCH {
        let mut payload = format!("{round} {at} ").into_bytes();
        payload.resize(PAYLOAD, b'.');
        let message = Publish { payload: payload.into(), ..Publish::default() };
        let begun = Instant::now();
        loop {
            match client.publish(QUEUE, &message).await {
                Answer::Done(_) => break,
                Answer::Limited(refusal) if begun.elapsed() < Duration::from_secs(30) => {
                    refused += 1;
                    sleep(refusal.retry_after).await;
                }
                other => bail!("round {round}: space does not come back: {other:?}"),
            }
        }
    }
    let mut left = BATCH;
    while left > 0 {
        let ask = Receive { wait: Duration::from_secs(10), ..Receive::now(left) };
        let (messages, reason) = client.receive(QUEUE, &ask).await.done()?;
        if messages.is_empty() {
            bail!("round {round}: {left} messages do not come: {reason:?}");
        }
        left -= messages.len();
        let receipts: Vec<_> = messages.into_iter().map(|message| message.receipt).collect();
        client.settle(QUEUE, "ack", &receipts).await.done()?;
    }
    Ok(refused)
}

/// The first message is what it was: leased, and when it is given back, the first again.
async fn still_held(
    client: &mut Client,
    held: &Message,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (early, _) = client.receive(QUEUE, &Receive::now(1)).await.done()?;
    report.expect(early.is_empty(), format!("Q5: the lease did not hold: {early:?}"));
    let behind = Publish { payload: Bytes::from_static(b"behind"), ..Publish::default() };
    client.publish(QUEUE, &behind).await.done()?;
    client.settle(QUEUE, "nack", std::slice::from_ref(&held.receipt)).await.done()?;
    let ask = Receive { wait: Duration::from_secs(10), ..Receive::now(1) };
    let (again, reason) = client.receive(QUEUE, &ask).await.done()?;
    let same = |one: &Message| {
        (one.id, &one.payload, one.attempts) == (held.id, &held.payload, held.attempts + 1)
    };
    let what = format!("Q1: given back, it is not the first again: {again:?}, {reason:?}");
    report.expect(again.first().is_some_and(same), what);
    Ok(())
}
