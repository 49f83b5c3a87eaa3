//! The command `clusterlab`: 0 where all held, 1 where something did not, 2 for wrong use.
//! `README.md` says what it tries.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    reason = "a lab: a broken promise is a panic, and it measures by the system's clock"
)]

mod chain;
mod chance;
mod disks;
mod oracle;
mod random;
mod scenes;
mod stale_name;
mod users;
mod world;

use clap::Parser;
use disks::Disks;
use plimsoll_cluster::planted::{self, Fault};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Simulates clusters of Plimsoll, breaks them, and says whether their promises held.
#[derive(Parser)]
#[command(name = "clusterlab", version, max_term_width = 100)]
enum Command {
    /// Random runs with crashes, partitions, full disks and changes of members.
    Runs {
        /// The seed of the first run.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Stop after so many runs.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        runs: Option<u64>,
        /// Stop after so many seconds; 60 if no --runs are given.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: Option<u64>,
        /// What the nodes write to.
        #[arg(long, value_enum, default_value_t = Disks::Memory)]
        disks: Disks,
        /// Print all that happens.
        #[arg(long)]
        verbose: bool,
    },
    /// Scripted failures, and for how long each stops a shard.
    Scenes {
        /// How often each is played, with another seed.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        seeds: u64,
    },
    /// Switches each known mistake on, and says what catches it.
    Mutants {
        /// The most random runs for one mistake.
        #[arg(long, default_value_t = 20_000)]
        runs: u64,
    },
}

/// What `work` gives, or the sentence of its panic.
fn attempt<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let said = panic.downcast_ref::<&str>().map(|said| (*said).to_owned());
        said.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
    })
}

fn runs(seeds: impl Iterator<Item = u64>, disks: Disks, is_verbose: bool) -> bool {
    const NAMES: [&str; 7] = [
        "runs",
        "simulated seconds",
        "confirmed entries",
        "crashes",
        "terms",
        "placements",
        "snapshots sent",
    ];
    let (mut sums, mut broken) = ([0; 7], 0);
    for seed in seeds {
        let run = attempt(|| {
            let world = random::run(seed, disks, is_verbose);
            let is_repeated = seed % 100 == 1 && !is_verbose;
            assert!(
                !is_repeated || random::run(seed, disks, false).trace == world.trace,
                "a seed gives two runs"
            );
            let placements = world.oracle.meta().into_iter().flat_map(|meta| meta.shards.values());
            let placements = placements.map(|placement| u64::from(placement.epoch)).sum();
            let (oracle, seconds) = (&world.oracle, world.now.as_secs());
            [
                1,
                seconds,
                oracle.confirmations(),
                world.crashes,
                oracle.terms(),
                placements,
                world.snapshots_sent,
            ]
        });
        match run {
            Ok(figures) => sums.iter_mut().zip(figures).for_each(|(sum, figure)| *sum += figure),
            Err(why) => {
                println!("seed {seed}: {why}");
                (broken, sums[0]) = (broken + 1, sums[0] + 1);
            }
        }
    }
    NAMES.iter().zip(sums).for_each(|(name, sum)| println!("{sum:>12}  {name}"));
    println!("{broken:>12}  violations");
    if broken > 0 {
        println!("To see one of them, add --seed SEED --runs 1 --verbose.");
    }
    broken == 0
}

fn scenes(seeds: u64) -> bool {
    println!("{:<30}longest time without a confirmation: median, and most", "scene");
    let results = scenes::ALL.iter().map(|(name, scene)| {
        let play = |seed| attempt(|| scene(seed)).map_err(|why| format!("seed {seed}: {why}"));
        let times: Result<Vec<_>, _> =
            (1..=seeds).filter_map(|seed| play(seed).transpose()).collect();
        let said = times.map(|mut times| {
            times.sort();
            let both = times.get(times.len() / 2).zip(times.last());
            both.map_or("held".to_owned(), |(median, most)| {
                format!("{:.2} s, {:.2} s", median.as_secs_f64(), most.as_secs_f64())
            })
        });
        println!("{name:<30}{}", said.clone().unwrap_or_else(|why| format!("BROKEN with {why}")));
        said.is_ok()
    });
    results.filter(|held| !held).count() == 0
}

/// What catches a mistake first, and what that says.
fn catch(fault: Fault, runs: u64) -> Option<String> {
    planted::set(Some(fault));
    let by_scene = |(name, scene): &(&str, scenes::Scene)| {
        attempt(|| scene(1)).err().map(|why| format!("when {name}: {why}"))
    };
    let by_run = |seed| {
        attempt(|| random::run(seed, Disks::Memory, false))
            .err()
            .map(|why| format!("seed {seed}: {why}"))
    };
    // All scenes take as long as a hundred runs.
    let first = runs.min(15);
    let caught = (1..=first).find_map(by_run).or_else(|| scenes::ALL.iter().find_map(by_scene));
    let caught = caught.or_else(|| (first + 1..=runs).find_map(by_run));
    planted::set(None);
    caught
}

fn mutants(runs: u64) -> bool {
    let results = Fault::ALL.iter().map(|fault| {
        let caught = catch(*fault, runs);
        let said = caught.as_deref().and_then(|said| said.lines().next());
        println!("{:<36}{}", format!("{fault:?}"), said.unwrap_or("NOT CAUGHT"));
        caught.is_some()
    });
    results.filter(|is_caught| !is_caught).count() == 0
}

fn main() -> ExitCode {
    let command = Command::parse();
    // Each panic is told as a finding.
    std::panic::set_hook(Box::new(|_| {}));
    let has_held = match command {
        Command::Runs { seed, runs: count, seconds, disks, verbose } => {
            let time = seconds.or(count.is_none().then_some(60)).map(Duration::from_secs);
            let (begun, seeds) =
                (Instant::now(), (0..count.unwrap_or(u64::MAX)).map(|nth| seed.wrapping_add(nth)));
            runs(
                seeds.take_while(|_| time.is_none_or(|time| begun.elapsed() < time)),
                disks,
                verbose,
            )
        }
        Command::Scenes { seeds } => scenes(seeds),
        Command::Mutants { .. } if !planted::ARE_BUILT => {
            eprintln!("clusterlab: this build has no planted faults; build it with --profile lab");
            return ExitCode::from(2);
        }
        Command::Mutants { runs } => mutants(runs),
    };
    ExitCode::from(u8::from(!has_held))
}
