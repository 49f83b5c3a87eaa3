//! Many messages through queues with every rule that there is, while the broker is killed every few seconds: Q1 to Q8, and order.

use super::consumer::{self, consumer};
use super::load::Load;
use super::operator::operator;
use super::profile::Profile;
use super::publisher::{self, publisher};
use crate::check::Breach;
use crate::client::Wire;
use crate::report::Report;
use crate::server::{Server, Setup};
use crate::stats::Times;
use anyhow::Context;
use clap::ValueEnum;
use fastrand::Rng;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Publishes, receives and acknowledges many messages while the broker is killed again and again
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Messages in all
    #[arg(long, default_value_t = 1_000_000)]
    pub messages: u64,
    /// Publishers, each with one connection
    #[arg(long, default_value_t = 8)]
    pub publishers: u64,
    /// Consumers, each with one connection; each queue has at least one
    #[arg(long, default_value_t = 28)]
    pub consumers: u64,
    /// What its queues are for; all that there are by default, and one may come several times
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = all())]
    pub profiles: Vec<Profile>,
    /// Milliseconds between two kills, give or take half; 0 for none
    #[arg(long, default_value_t = 4_000)]
    pub kill_every: u64,
    /// The most messages of a queue with a limit
    #[arg(long, default_value_t = 2_000)]
    pub depth: u64,
    /// The most lines of a publish of many
    #[arg(long, default_value_t = 64)]
    pub lines: usize,
    /// The most bytes of a payload
    #[arg(long, default_value_t = 1_024)]
    pub size: usize,
    /// Seconds that it publishes at most: what is not published then is left out
    #[arg(long, default_value_t = 3_600)]
    pub publish: u64,
    /// Seconds that it may take
    #[arg(long, default_value_t = 3_600)]
    pub within: u64,
    /// Open no streams, so that no delivery out of turn is excused
    #[arg(long)]
    pub no_streams: bool,
    /// Of chance
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Where the data goes; a temporary directory by default
    #[arg(long)]
    pub data: Option<PathBuf>,
}

fn all() -> Vec<Profile> {
    Profile::value_variants().to_vec()
}

impl Args {
    /// A short run.
    #[must_use]
    pub fn short() -> Self {
        Self {
            messages: 10_000,
            publishers: 4,
            consumers: 4,
            profiles: all(),
            kill_every: 1_500,
            depth: 300,
            lines: 32,
            size: 1_024,
            publish: 15,
            within: 120,
            no_streams: false,
            seed: 1,
            data: None,
        }
    }
}

/// Settings of a queue of the load.
fn settings(args: &Args, load: &Load, queue: u8) -> Value {
    // The dead-letter queue is the first.
    load.profile(queue).settings(args.depth, Some(load.queue(0)))
}

/// The load, its queues declared and their rules known; and the first queue that is published to.
async fn declared(
    args: &Args,
    server: &Server,
    run: u64,
    each: u64,
) -> anyhow::Result<(Arc<Load>, u8)> {
    let dead = args.profiles.iter().any(|profile| profile.buries()).then_some(Profile::Dead);
    let profiles: Vec<_> = dead.into_iter().chain(args.profiles.iter().copied()).collect();
    let named = |(number, profile): (usize, &Profile)| format!("million-{number}-{profile:?}");
    let names = profiles.iter().enumerate().map(named).collect();
    let load = Load::with(server.addr(), run, names, profiles, args.publishers, each);
    let mut client = server.client(Wire::H1);
    for (queue, name) in (0..).zip(&load.queues) {
        let rules = load.profile(queue).rules(args.depth, dead.map(|_| 0));
        load.check().hold(queue, rules);
        client.declare(name, &settings(args, &load, queue)).await.done().context("declare")?;
    }
    Ok((load, u8::from(dead.is_some())))
}

/// Runs it.
///
/// # Errors
/// The broker cannot be started, or does not answer.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let data = args.data.clone().unwrap_or_else(|| home.path().to_owned());
    let mut server = Server::started(Setup::new(&data)).await?;
    let mut chance = Rng::with_seed(args.seed);
    let each = args.messages.div_ceil(args.publishers.max(1));
    let (load, first) = declared(args, &server, chance.u64(..0xffff_ffff), each).await?;
    let queues = u8::try_from(load.queues.len())?;
    let begun = Instant::now();
    let mut consumers = JoinSet::new();
    for index in 0..args.consumers.max(queues.into()) {
        let queue = u8::try_from(index % u64::from(queues))?;
        let plan = consumer::Plan {
            queue,
            wire: [Wire::H1, Wire::H2, Wire::Binary][(index % 3) as usize],
            name: (index % 4 > 0).then(|| format!("consumer-{index}")),
            mischief: true,
            lease_ms: (1_000, 3_000),
            streamed: if args.no_streams { 0 } else { 40 },
            gathered: 40,
            max: 32,
            pause: load.profile(queue).pause(),
            seed: chance.u64(..),
        };
        consumers.spawn(consumer(Arc::clone(&load), plan));
    }
    let mut publishers = JoinSet::new();
    for index in 0..args.publishers {
        let plan = publisher::Plan {
            index,
            count: each,
            wire: [Wire::H2, Wire::H1, Wire::Binary][(index % 3) as usize],
            queues: (first..queues).collect(),
            sizes: 32..=args.size,
            keyed: 70,
            batched: 30,
            lines: args.lines,
            gathered: 25,
            heed: Duration::from_millis(50),
            pause: Duration::ZERO,
            seed: chance.u64(..),
        };
        publishers.spawn(publisher(Arc::clone(&load), plan));
    }
    let mut operators = JoinSet::new();
    for queue in first..queues {
        let settings = settings(args, &load, queue);
        operators.spawn(operator(Arc::clone(&load), queue, settings, chance.u64(..)));
    }
    let mut starts = Times::default();
    let mut kills = 0_u64;
    let mut published = None;
    // Kills go on while there is much to consume; the last messages are left in peace.
    let few = args.messages / 50;
    while !publishers.is_empty() || load.left() > few {
        let pause = match args.kill_every {
            0 => Duration::from_secs(1),
            every => Duration::from_millis(chance.u64(every / 2..=every * 3 / 2)),
        };
        let until = Instant::now() + pause;
        let before = (load.standing().0.confirmed, load.left());
        while Instant::now() < until {
            tokio::select! {
                () = sleep(until.saturating_duration_since(Instant::now())) => {}
                Some(done) = publishers.join_next() => { done.context("a publisher")?; }
            }
        }
        if publishers.is_empty() && published.is_none() {
            published = Some(begun.elapsed());
            load.publishers_end();
        }
        let mut start = Duration::ZERO;
        // Each start gives a lease its whole length again. So if only abandoned leases are left, further kills would keep them for ever.
        let has_advanced = before != (load.standing().0.confirmed, load.left());
        if args.kill_every > 0 && has_advanced {
            start = load.restart(&mut server).await?;
            starts.add(start);
            kills += 1;
        }
        if begun.elapsed() > Duration::from_secs(args.publish) {
            load.publishers_end();
        }
        let (seen, _, breaches) = load.standing();
        report.progress(format!(
            "{} confirmed, {} to be finished, {kills} kills, started in {} ms, {breaches} broken",
            seen.confirmed,
            load.left(),
            start.as_millis()
        ));
        if begun.elapsed() > Duration::from_secs(args.within) {
            load.check().found(Breach::Lost, format!("not done within {} s", args.within));
            break;
        }
    }
    load.drained(Duration::from_secs(60)).await.or_else(|left| {
        load.check().found(Breach::Lost, left);
        anyhow::Ok(())
    })?;
    // A last start, so that what is left is left on disk.
    starts.add(load.restart(&mut server).await?);
    load.settle(Duration::from_secs(20)).await?;
    let took = begun.elapsed();
    load.stop();
    while let Some(done) = consumers.join_next().await {
        done.context("a consumer")?;
    }
    while let Some(done) = operators.join_next().await {
        done.context("an operator")?;
    }
    if let Some(wrong) = server.end_clean().await? {
        report.broken(wrong);
    }
    let confirmed = load.check().seen().confirmed;
    report.line(
        "took",
        format!(
            "{:.1} s, {:.1} s of them with publishers",
            took.as_secs_f64(),
            published.unwrap_or(took).as_secs_f64()
        ),
    );
    report.line("messages a second", confirmed * 1000 / u64::try_from(took.as_millis())?.max(1));
    report.line("kills", format!("{}, start after one: {starts}", kills + 1));
    report.line("publish requests", &load.took().publish);
    report.line("ack requests", &load.took().ack);
    load.ways().tell(!args.no_streams, report);
    load.check().tell(report);
    if report.breaches() > 0 {
        server.errors().iter().for_each(|error| report.line("the broker said", error));
    }
    Ok(())
}
