//! What throttles cost, in the broker's processor time and memory (T6, T7, T19).

use super::calls::{Queue, throttle};
use crate::group::Group;
use crate::report::Report;
use crate::server::{Server, Setup, binary};
use crate::stats::Mib;
use anyhow::{Context, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use serde_json::json;
use std::path::{Path, PathBuf};

const NEVER_FULL: [(u64, u64); 1] = [(1_000_000_000, 1_000)];
const DAY_MS: u64 = 86_400_000;
const ROUNDS: u64 = 41;
const ROUND_MESSAGES: u64 = 6_400;
/// The backlog that the large one is compared with.
const SMALL: u64 = 10_000;

/// Measures what throttles cost, beside plain receives in the same run
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Messages of the backlog, 100 for each key; a multiple of 10,000
    #[arg(long, default_value_t = 10_000_000)]
    pub messages: u64,
    /// MiB of the broker's control group
    #[arg(long, default_value_t = 256)]
    pub mib: u64,
    /// A plimsoll without throttles, to compare plain queues with
    #[arg(long, value_name = "PROGRAM")]
    pub before: Option<PathBuf>,
}

/// What a backlog cost for each message, in microseconds or bytes.
struct Backlog {
    indexed: u64,
    look: f64,
    bytes: f64,
    /// For each bucket.
    bucket_bytes: f64,
    delivery: f64,
}

/// Runs it.
///
/// # Errors
/// There is no control group, or the broker does not start or answer.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    ensure!(
        args.messages > 0 && args.messages.is_multiple_of(SMALL),
        "--messages must be a multiple of {SMALL}"
    );
    let plain = flowing(args, report).await?;
    let group = Group::new("lab-throttles", args.mib << 20).map_err(anyhow::Error::msg)?;
    let home = tempfile::tempdir()?;
    let setup = Setup { group: Some(group.dir().to_owned()), ..Setup::new(home.path()) };
    let mut server = Server::started(setup).await?;
    let mut small = Vec::new();
    for round in 0..ROUNDS {
        let name = format!("small-{round}");
        small.push(backlog(&server, &name, SMALL).await?.delivery);
        Queue::new(&server, &name)
            .ask::<serde_json::Value>(hyper::Method::DELETE, "", &json!({}))
            .await?;
    }
    server.restart().await?;
    let large = backlog(&server, "large", args.messages).await?;
    report.line("peak memory", Mib(server.memory("VmHWM").unwrap_or_default()));
    server.end().await?;
    report.line("messages in the index", large.indexed);
    report.line("buckets", format_args!("{:.0} B each", large.bucket_bytes));
    report.line("index", format_args!("{:.1} B a message (target: 8)", large.bytes));
    report.expect(large.bytes <= 8.0, "the memory misses its target");
    report.line("99% held", format_args!("{:.2} us a delivery", large.delivery));
    target(report, "99% held / plain", plain / large.delivery, 0.2);
    target(report, "99% held / the same of 10,000", median(small) / large.delivery, 0.8);
    report.line("look-through", format_args!("{:.2} us a message", large.look));
    target(
        report,
        "look-through / plimsoll verify",
        scan(home.path()).await? / args.messages as f64 / large.look,
        0.2,
    );
    Ok(())
}

fn target(report: &mut Report, what: &str, ratio: f64, least: f64) {
    report.line(what, format_args!("{ratio:.2} (target: {least})"));
    report.expect(ratio >= least, format!("{what} misses its target"));
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

fn micros(server: &Server) -> anyhow::Result<f64> {
    Ok(server.processor_time()?.as_secs_f64() * 1e6)
}

/// Receives and acknowledges messages, 32 at a time. Gives the microseconds for each.
async fn drain(server: &Server, queue: &mut Queue, count: u64) -> anyhow::Result<f64> {
    let (from, mut left) = (micros(server)?, count);
    while left > 0 {
        left -= queue.take(left.min(32)).await?.len() as u64;
    }
    Ok((micros(server)? - from) / count as f64)
}

/// Compares queues in which nothing waits, in alternating rounds. Gives the cost of a plain delivery.
async fn flowing(args: &Args, report: &mut Report) -> anyhow::Result<f64> {
    let home = tempfile::tempdir()?;
    let mut rivals = Vec::new();
    for program in [None, None].into_iter().chain(args.before.clone().map(Some)) {
        let data = home.path().join(rivals.len().to_string());
        let server = Server::started(Setup { program, ..Setup::new(&data) }).await?;
        let queue = Queue::filled(&server, "jobs", ROUNDS * ROUND_MESSAGES, |number| {
            header("free", number % 1_000)
        })
        .await?;
        rivals.push((server, queue, Vec::new()));
    }
    rivals[1].1.declare(&[throttle("api", None, &NEVER_FULL)]).await?;
    for _ in 0..ROUNDS {
        for (server, queue, costs) in &mut rivals {
            costs.push(drain(server, queue, ROUND_MESSAGES).await?);
        }
    }
    let speed = |of: usize, to: usize| {
        median(rivals[of].2.iter().zip(&rivals[to].2).map(|(of, to)| to / of).collect())
    };
    let plain = median(rivals[0].2.clone());
    report.line("plain", format_args!("{plain:.2} us a delivery"));
    target(report, "never full / plain", speed(1, 0), 0.9);
    if args.before.is_some() {
        target(report, "plain / before", speed(0, 2), 0.99);
    }
    Ok(plain)
}

fn header(name: &str, key: u64) -> String {
    format!(r#""headers":{{"{name}":"{key}"}}"#)
}

/// The keys' messages alternate. 99% of the keys may have one delivery a day, which another queue uses up. The others are held until
/// the broker has read the whole backlog, so their messages come out of its index.
async fn backlog(server: &Server, name: &str, messages: u64) -> anyhow::Result<Backlog> {
    let keys = messages / 100;
    let fields = |number| header(if number % 100 == 0 { "free" } else { "full" }, number % keys);
    let mut queue = Queue::filled(server, name, messages, fields).await?;
    let memory = || server.memory("RssAnon").context("the broker has ended");
    let full = format!("{name}-full");
    let throttles =
        [throttle(name, Some("free"), &NEVER_FULL), throttle(&full, Some("full"), &[(1, DAY_MS)])];
    let mut other = Queue::filled(server, &full, keys, fields).await?;
    let without_buckets = memory()?;
    other.declare(&throttles).await?;
    drain(server, &mut other, keys).await?;
    other.ask::<serde_json::Value>(hyper::Method::DELETE, "", &json!({})).await?;
    let before = memory()?;
    let bucket_bytes = before.saturating_sub(without_buckets) as f64 / keys as f64;
    queue.declare(&throttles).await?;
    for key in (0..keys).step_by(100) {
        queue.hold(name, key, DAY_MS).await?;
    }
    let (indexed, look) = look_through(server, &mut queue, 50 + messages / 10_000).await?;
    let bytes = memory()?.saturating_sub(before) as f64 / indexed as f64;
    for key in (0..keys).step_by(100) {
        queue.hold(name, key, 0).await?;
    }
    // Only whole receives, so that a small backlog has no more requests for each message.
    let delivery = drain(server, &mut queue, keys / 32 * 32).await?;
    Ok(Backlog { indexed, look, bytes, bucket_bytes, delivery })
}

/// Waits until the index has all messages, or stops growing. Gives their number, and the microseconds for each.
async fn look_through(
    server: &Server,
    queue: &mut Queue,
    wait_ms: u64,
) -> anyhow::Result<(u64, f64)> {
    let (from, mut found, mut unchanged) = (micros(server)?, (0, 0.0), 0);
    while unchanged < 10 {
        let received = queue.receive(&json!({ "wait_ms": wait_ms })).await?;
        ensure!(received.messages.is_empty(), "T1: a full bucket delivered");
        let view = queue.view().await?;
        let indexed =
            view["messages"]["throttled"].as_u64().context("no count of throttled messages")?;
        unchanged += 1;
        if indexed > found.0 {
            (found, unchanged) = ((indexed, (micros(server)? - from) / indexed as f64), 0);
        }
        if view["throttled_whole"] == true {
            break;
        }
    }
    Ok(found)
}

/// The microseconds that it takes to read and check every record.
async fn scan(data: &Path) -> anyhow::Result<f64> {
    let used = || {
        getrusage(UsageWho::RUSAGE_CHILDREN)
            .map(|of| (of.user_time() + of.system_time()).num_microseconds())
    };
    let from = used()?;
    let verified = tokio::process::Command::new(binary()?).arg("verify").arg(data).output().await?;
    ensure!(verified.status.success(), "plimsoll verify failed: {verified:?}");
    Ok((used()? - from) as f64)
}
