//! A large backlog beside many busy queues, which share the logs of their shards.

use crate::client::{Client, Publish, Receive, Wire, number, settings};
use crate::place::usage;
use crate::report::Report;
use crate::server::{Server, Setup};
use crate::stats::{Mib, Millis};
use anyhow::ensure;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const BACKLOG: &str = "backlog";
/// Small enough for the journal.
const SIZE: usize = 16 << 10;
const PUBLISHERS: u64 = 64;
/// Twice the journal's budget, and a file at each end.
const JOURNAL_MAX: u64 = (2 * 32 + 2 * 8) << 20;
/// What may stay when all is acknowledged: the last file of each shard and of the backlog, each with the next one.
const LEFT_MAX: u64 = (16 * 8 + 2 * 64) << 20;

/// Builds a backlog beside busy queues, kills the broker, and empties the backlog
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// MiB of the backlog
    #[arg(long, default_value_t = 10_240)]
    pub mib: u64,
    /// Busy queues
    #[arg(long, default_value_t = 100)]
    pub queues: usize,
}

impl Args {
    /// A short run.
    #[must_use]
    pub const fn short() -> Self {
        Self { mib: 24, queues: 32 }
    }
}

fn payload(number: u64, size: usize) -> Bytes {
    crate::content::payload(0, number, size)
}

/// Publishes, receives and acknowledges until it is told to stop. Says how many messages went through.
async fn keep_busy(
    mut client: Client,
    queue: String,
    stop: Arc<AtomicBool>,
) -> anyhow::Result<u64> {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let message = Publish { payload: payload(count, 1 << 10), ..Publish::default() };
        client.publish(&queue, &message).await.done()?;
        let (got, _) = client.receive(&queue, &Receive::now(2)).await.done()?;
        ensure!(got.len() == 1 && got[0].payload == message.payload, "{queue} gave {got:?}");
        client.settle(&queue, "ack", &[got[0].receipt.clone()]).await.done()?;
        count += 1;
    }
    Ok(count)
}

/// Publishes the messages of these numbers.
async fn publish(mut client: Client, numbers: impl Iterator<Item = u64>) -> anyhow::Result<()> {
    for number in numbers {
        let message = Publish { payload: payload(number, SIZE), ..Publish::default() };
        client.publish(BACKLOG, &message).await.done()?;
    }
    Ok(())
}

/// Receives and acknowledges the backlog: each of `count` messages must come once, whole, and in order.
async fn drain(mut client: Client, count: u64) -> anyhow::Result<()> {
    let mut next: Vec<u64> = (0..PUBLISHERS).collect();
    loop {
        let (got, _) = client.receive(BACKLOG, &Receive::now(32)).await.done()?;
        if got.is_empty() {
            ensure!(next.iter().all(|next| *next >= count), "messages are missing: {next:?}");
            return Ok(());
        }
        for one in &got {
            let number = crate::content::slot_of(0, &one.payload);
            let number = number.ok_or_else(|| anyhow::anyhow!("a payload has changed"))?;
            let next = &mut next[usize::try_from(number % PUBLISHERS)?];
            ensure!(one.payload == payload(*next, SIZE), "message {number} came for {next}");
            *next += PUBLISHERS;
        }
        let receipts: Vec<_> = got.into_iter().map(|one| one.receipt).collect();
        client.settle(BACKLOG, "ack", &receipts).await.done()?;
    }
}

/// Runs it.
///
/// # Errors
/// The broker does not start or answer, or a message is wrong.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let size = |logs: &str| usage(&home.path().join("logs/broker").join(logs)).0;
    let journal = || usage(&home.path().join("journal")).0;
    let mut server = Server::started(Setup::new(home.path())).await?;
    let (mut client, stop) = (server.client(Wire::H1), Arc::new(AtomicBool::new(false)));
    client.declare(BACKLOG, &settings()).await.done()?;
    let (mut busy, mut publishers) = (JoinSet::new(), JoinSet::new());
    for queue in (0..args.queues).map(|queue| format!("busy-{queue}")) {
        client.declare(&queue, &settings()).await.done()?;
        busy.spawn(keep_busy(server.client(Wire::H1), queue, Arc::clone(&stop)));
    }
    let (count, begun) = ((args.mib << 20) / SIZE as u64, Instant::now());
    for first in 0..PUBLISHERS {
        publishers.spawn(publish(
            server.client(Wire::H1),
            (first..count).step_by(usize::try_from(PUBLISHERS)?),
        ));
    }
    let mut most = 0;
    while !publishers.is_empty() {
        if let Ok(Some(done)) =
            tokio::time::timeout(Duration::from_millis(100), publishers.join_next()).await
        {
            done??;
        }
        most = most.max(journal());
    }
    stop.store(true, Ordering::Relaxed);
    let through = busy.join_all().await.into_iter().sum::<anyhow::Result<u64>>()?;
    report.line(
        "published",
        format!("{count} to the backlog and {through} beside it, in {:.1?}", begun.elapsed()),
    );
    report.line("most memory", Mib(server.memory("VmHWM").unwrap_or(0)));
    report.line("journal", format!("{} at most, {} at the kill", Mib(most), Mib(journal())));
    report.expect(most <= JOURNAL_MAX, "the journal is not bounded");
    report.line("start after a kill", Millis(server.restart().await?));
    let mut client = server.client(Wire::H1);
    for queue in (0..args.queues).map(|queue| format!("busy-{queue}")) {
        let ready = number(&client.show(&queue).await.done()?, "ready");
        report.expect(ready == Some(0), format!("{ready:?} messages came back in {queue}"));
    }
    drain(client, count).await?;
    let (left, drained) = (|| size("events") + size("queue/0000000000000001"), Instant::now());
    while left() > LEFT_MAX && drained.elapsed() < Duration::from_secs(30) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    report.line("left of backlog and shards' logs", Mib(left()));
    report.expect(left() <= LEFT_MAX, "the space does not come back");
    server.end_clean().await?.into_iter().for_each(|wrong| report.broken(wrong));
    Ok(())
}
