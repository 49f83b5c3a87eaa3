//! T1: no window has more deliveries than its limit, whatever happens to the broker.

use super::calls::{Queue, throttle};
use super::faults::{Fault, Surroundings};
use super::stamps::{Stamp, fullest};
use crate::report::Report;
use crate::server::Server;
use anyhow::ensure;
use hyper::Method;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Each queue has the kind of delivery that it is named for. They share all buckets.
const QUEUES: [&str; 2] = ["committed", "fast"];
/// Messages of a key in each queue. They follow one another, so that every key meets its limits.
const RUN: u64 = 5;
const FAULTS: [Fault; 7] = [
    Fault::Clock(400),
    Fault::Kill,
    Fault::SlowSync,
    Fault::Clock(-400),
    Fault::FullDisk,
    Fault::Kill,
    Fault::SlowSync,
];

/// Checks throttles by the clients' stamps, over kills, a full disk, slow syncs and a set clock
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Keys, each with 10 messages; a key may have 2 in a window, and 5 in four windows
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// The limit of all keys together, in one window
    #[arg(long, default_value_t = 5_000)]
    pub total: u64,
    /// Milliseconds of a window
    #[arg(long, default_value_t = 1_000)]
    pub window: u64,
    /// The most milliseconds between two faults
    #[arg(long, default_value_t = 6_000)]
    pub calm: u64,
    /// Of chance
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

impl Args {
    /// A short run.
    #[must_use]
    pub fn short() -> Self {
        Self { keys: 160, total: 200, window: 300, calm: 100, seed: 1 }
    }

    fn of_key(&self) -> [(u64, u64); 2] {
        [(2, self.window), (5, 4 * self.window)]
    }
}

/// What the workers saw.
#[derive(Default)]
struct Seen {
    stamps: HashMap<String, Vec<Stamp>>,
    messages: HashSet<(&'static str, String)>,
    /// The years on the broker's clock.
    years: BTreeSet<u64>,
    last: Duration,
}

/// Runs it.
///
/// # Errors
/// The broker does not start, or stops delivering.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let messages = args.keys * RUN * 2;
    let mut around = match Surroundings::new((96 << 20) + messages * 400) {
        Ok(around) => around,
        Err(why) => {
            *report = Report::skipped("windows", why);
            return Ok(());
        }
    };
    let mut server = around.start().await?;
    let (seen, mut chance) = (Arc::<Mutex<Seen>>::default(), fastrand::Rng::with_seed(args.seed));
    fill(args, &server).await?;
    let (begun, mut workers, mut faults) = (Instant::now(), JoinSet::new(), 0);
    for name in QUEUES.repeat(6) {
        workers.spawn(work(
            Queue::new(&server, name),
            name,
            3 * args.window,
            begun,
            Arc::clone(&seen),
        ));
    }
    for fault in FAULTS.into_iter().cycle() {
        sleep(Duration::from_millis(chance.u64(..=args.calm))).await;
        let Some(count) = progress(&seen, messages, begun).await? else { break };
        report.progress(format_args!("{:.1?}: {count} messages, {fault:?}", begun.elapsed()));
        let time = Duration::from_millis(chance.u64(args.window / 4..=args.window * 3 / 2));
        around.cause(fault, time, &mut server, begun).await?;
        faults += 1;
    }
    workers.shutdown().await;
    report.line("faults", format_args!("{faults} in {:.0?}", begun.elapsed()));
    judge(args, &mut *seen.lock().await, &around.hangs, report);
    server.kill9().await
}

/// The throttles are declared only here, so a restart that forgot them would break T1.
async fn fill(args: &Args, server: &Server) -> anyhow::Result<()> {
    let set = [
        throttle("key", Some("key"), &args.of_key()),
        throttle("total", None, &[(args.total, args.window)]),
    ];
    for name in QUEUES {
        let header = |number| format!(r#""headers":{{"key":"{}"}}"#, number / RUN);
        let mut queue = Queue::filled(server, name, args.keys * RUN, header).await?;
        queue.ask::<Value>(Method::PATCH, "", &json!({ "delivery": name })).await?;
        queue.declare(&set).await?;
    }
    Ok(())
}

/// Waits for the next delivery. Gives the number of messages seen so far, or none once that is all of them.
async fn progress(
    seen: &Mutex<Seen>,
    messages: u64,
    begun: Instant,
) -> anyhow::Result<Option<u64>> {
    let from = begun.elapsed();
    loop {
        sleep(Duration::from_millis(5)).await;
        let seen = seen.lock().await;
        let count = seen.messages.len() as u64;
        if count == messages || seen.last > from {
            return Ok((count < messages).then_some(count));
        }
        ensure!(
            (begun.elapsed() - from).as_secs() < 60,
            "T8: nothing came for a minute after {count} of {messages} messages"
        );
    }
}

async fn work(
    mut queue: Queue,
    name: &'static str,
    lease_ms: u64,
    begun: Instant,
    seen: Arc<Mutex<Seen>>,
) {
    // A short wait keeps the two moments of a stamp close together.
    let ask = json!({ "max": 32, "wait_ms": 10, "lease_ms": lease_ms });
    loop {
        let earliest = begun.elapsed();
        let Ok(received) = queue.receive(&ask).await else {
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        let stamp = Stamp { earliest, latest: begun.elapsed() };
        let mut seen = seen.lock().await;
        for delivery in &received.messages {
            let key = delivery.headers.get("key").cloned().unwrap_or_default();
            seen.stamps.entry(key).or_default().push(stamp);
            seen.messages.insert((name, delivery.id.clone()));
            seen.years.insert(delivery.first_delivered_ms / 31_536_000_000);
            seen.last = stamp.latest;
        }
        drop(seen);
        // Retries count too. If this fails, the lease ends.
        let verb = if fastrand::u8(..50) == 0 { "nack" } else { "ack" };
        let _ = queue.settle(verb, &received.messages).await;
    }
}

fn judge(args: &Args, seen: &mut Seen, hangs: &[Range<Duration>], report: &mut Report) {
    seen.stamps.values_mut().flatten().for_each(|stamp| *stamp = stamp.after(hangs));
    let all: Vec<_> = seen.stamps.values().flatten().copied().collect();
    report.line("deliveries", format_args!("{} of {} keys", all.len(), seen.stamps.len()));
    report.expect(
        all.iter().all(|of| of.earliest <= of.latest),
        "a throttled delivery did not wait for the disk",
    );
    report.expect(seen.years.len() > 1, "the broker's clock was not set");
    let widths: Duration = all.iter().map(|of| of.latest.saturating_sub(of.earliest)).sum();
    report.line(
        "mean width of a stamp",
        format_args!("{:.1?}", widths.div_f64(all.len().max(1) as f64)),
    );
    for limit in args.of_key() {
        check(&seen.stamps, limit, report);
    }
    check(&[("total".to_owned(), all)].into(), (args.total, args.window), report);
}

fn check(buckets: &HashMap<String, Vec<Stamp>>, (count, per_ms): (u64, u64), report: &mut Report) {
    let (limit, mut most, mut full) = (format!("{count} per {per_ms} ms"), 0, 0);
    for (key, stamps) in buckets {
        let (inside, end) = fullest(stamps, Duration::from_millis(per_ms));
        report.expect(
            inside <= count,
            format!("T1: {limit}: bucket {key} had {inside} in the window up to {end:?}"),
        );
        most = most.max(inside);
        full += u64::from(inside == count);
    }
    report.line(&limit, format_args!("at most {most}; buckets that reached the limit: {full}"));
}
