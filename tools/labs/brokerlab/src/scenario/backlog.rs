//! A large backlog in little memory: half of it ready, the rest delayed or dead.

use crate::client::{Client, Receive, Wire};
use crate::group::Group;
use crate::report::Report;
use crate::server::{Server, Setup};
use crate::stats::{Mib, Millis};
use anyhow::{Context, bail, ensure};
use hyper::Method;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Lines of one publish.
const LINES: u64 = 1_000;
const PUBLISHERS: u64 = 4;

/// Fills queues with small messages, half of them delayed or dead, in a small control group; kills the broker, and serves them
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Messages in all
    #[arg(long, default_value_t = 10_000_000)]
    pub messages: u64,
    /// Bytes of a payload
    #[arg(long, default_value_t = 100)]
    pub size: usize,
    /// Of them, dead ones
    #[arg(long, default_value_t = 80_000)]
    pub dead: u64,
    /// Queues
    #[arg(long, default_value_t = 8)]
    pub queues: u64,
    /// MiB of the control group
    #[arg(long, default_value_t = 256)]
    pub mib: u64,
    /// Where the data goes; a temporary directory by default
    #[arg(long)]
    pub data: Option<PathBuf>,
}

impl Args {
    /// A short run.
    #[must_use]
    pub fn short() -> Self {
        Self { messages: 100_000, size: 100, dead: 2_000, queues: 2, mib: 256, data: None }
    }
}

/// Runs it.
///
/// # Errors
/// The broker does not start or answer. What this machine cannot make is a report that says so.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let group = match Group::new("lab-backlog", args.mib << 20) {
        Ok(group) => group,
        Err(why) => {
            *report = Report::skipped("backlog", why);
            return Ok(());
        }
    };
    let home = tempfile::tempdir()?;
    let data = args.data.clone().unwrap_or_else(|| home.path().to_owned());
    let setup = Setup { group: Some(group.dir().to_owned()), ..Setup::new(&data) };
    let mut server = Server::started(setup).await?;
    let empty = server.memory("RssAnon").unwrap_or(0);
    let each = args.messages / args.queues.max(1);
    let dead = args.dead / args.queues.max(1);
    let settings = json!({
        "max_queue_depth": 0, "max_delayed": 0, "max_dead": 0, "max_attempts": 1,
    });
    let mut client = server.client(Wire::H1);
    client.conn.patience = Duration::from_secs(60);
    let begun = Instant::now();
    for queue in 0..args.queues {
        let name = format!("backlog-{queue}");
        client.declare(&name, &settings).await.done()?;
        fill(&server, &name, dead, 0, args.size).await?;
        reject(&mut client, &name, dead).await?;
        fill(&server, &name, each / 2, 0, args.size).await?;
        fill(&server, &name, each - each / 2 - dead, 6 * 3_600_000, args.size).await?;
        report.progress(format!("{} of {} messages", (queue + 1) * each, args.messages));
    }
    let took = begun.elapsed().as_secs_f64();
    report.line("stored", format!("{} messages in {took:.0} s", each * args.queues));
    let told = |when: &str, server: &Server, report: &mut Report| {
        let now = server.memory("RssAnon").unwrap_or(0);
        let high = server.memory("VmHWM").unwrap_or(0);
        let per = now.saturating_sub(empty) as f64 / args.messages as f64;
        let said = format!("{}, {per:.1} bytes a message; {} at most", Mib(now), Mib(high));
        report.line(&format!("memory {when}"), said);
    };
    told("when it is stored", &server, report);
    server.kill9().await?;
    report.line("start after SIGKILL", Millis(server.start().await?));
    told("after the start", &server, report);
    let mut client = server.client(Wire::H1);
    client.conn.patience = Duration::from_secs(60);
    for queue in 0..args.queues {
        let name = format!("backlog-{queue}");
        let shown = client.show(&name).await.done()?;
        let counts = &shown["messages"];
        let want = json!({
            "ready": each / 2, "in_flight": 0, "delayed": each - each / 2 - dead, "redelivered": 0, "dead": dead,
        });
        report.expect(*counts == want, format!("{name} has {counts}, not {want}"));
        let (got, _) = client.receive(&name, &Receive::now(32)).await.done()?;
        report.expect(!got.is_empty(), format!("{name} gives nothing"));
        let receipts: Vec<_> = got.into_iter().map(|message| message.receipt).collect();
        client.settle(&name, "ack", &receipts).await.done()?;
    }
    told("after some were served", &server, report);
    let killed = group.killed();
    report.expect(killed == 0, format!("the kernel killed {killed} for want of memory"));
    if let Some(wrong) = server.end_clean().await? {
        report.broken(wrong);
    }
    Ok(())
}

/// Publishes so many messages with such a delay.
async fn fill(
    server: &Server,
    queue: &str,
    count: u64,
    delay_ms: u64,
    size: usize,
) -> anyhow::Result<()> {
    let mut all = JoinSet::new();
    for publisher in 0..PUBLISHERS {
        let mut client = server.client(Wire::H1);
        client.conn.patience = Duration::from_secs(60);
        let path = format!("/api/v1/queue/{queue}/messages");
        let share = count / PUBLISHERS + u64::from(publisher < count % PUBLISHERS);
        all.spawn(async move {
            let mut left = share;
            while left > 0 {
                let lines = left.min(LINES);
                // Each waits another time, so that they are not in order.
                let line = |at: u64| {
                    let delay_ms = delay_ms + if delay_ms > 0 { at * 7_919 % 3_600_000 } else { 0 };
                    let payload = "b".repeat(size);
                    format!("{{\"payload\":\"{payload}\",\"delay_ms\":{delay_ms}}}\n")
                };
                let body: String = (left - lines..left).map(line).collect();
                let kind = [("content-type", "application/x-ndjson")];
                let reply = client.raw(Method::POST, &path, &kind, body.into()).await;
                let reply = reply.map_err(|fail| anyhow::anyhow!("a publish: {fail:?}"))?;
                match reply.status {
                    200 => left -= lines,
                    // None was stored: the disk, or memory, is short for a moment.
                    429 => tokio::time::sleep(Duration::from_millis(200)).await,
                    status => bail!("a publish of many: {status}"),
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = all.join_next().await {
        done.context("a publisher")??;
    }
    Ok(())
}

async fn reject(client: &mut Client, queue: &str, mut left: u64) -> anyhow::Result<()> {
    while left > 0 {
        let (got, why) = client.receive(queue, &Receive::now(32)).await.done()?;
        ensure!(!got.is_empty(), "{left} of {queue} do not come: {why:?}");
        let receipts: Vec<_> = got.into_iter().map(|message| message.receipt).collect();
        client.settle(queue, "reject", &receipts).await.done()?;
        left -= receipts.len() as u64;
    }
    Ok(())
}
