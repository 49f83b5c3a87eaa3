//! The command `brokersim`: 0 where all held, 1 where something did not, 2 for wrong use, 77 where this machine cannot.
//! `README.md` says what it tries.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    reason = "a lab: a broken promise is a panic, and its clocks and threads are simulated below std"
)]

/// Prints a line of a run's schedule, with its time.
macro_rules! say {
    ($($text:tt)*) => {
        println!("{:8.3} {}", $crate::os::when_and_where().0.as_secs_f64(), format_args!($($text)*))
    };
}

mod bounds;
mod clients;
mod cluster;
mod disk;
mod mutants;
mod node;
mod os;
mod plan;
mod run;
mod scenes;
mod search;
mod wait;

use clap::{Parser, value_parser};
use std::process::ExitCode;
use std::time::Duration;

/// Simulates whole brokers, alone or in clusters, breaks them, and says whether their promises held.
#[derive(Parser)]
#[command(name = "brokersim", version, max_term_width = 100)]
enum Command {
    /// Runs with one seed after the other
    Runs {
        /// The seed of the first run
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Stop after so many runs
        #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
        runs: u64,
        /// Begin no run after so many seconds
        #[arg(long, value_parser = value_parser!(u64).range(1..))]
        seconds: Option<u64>,
        #[command(flatten)]
        plan: plan::Plan,
        /// Runs at a time; each takes one processor
        #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
        jobs: u16,
    },
    /// One run, with its faults
    Run(run::Args),
    /// Switches each known mistake on, and checks that a run finds it
    Mutants {
        /// Only these
        #[arg(value_parser = mutants::names())]
        only: Vec<String>,
        /// The first seed to try if the stored one does not find a mistake
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// The most such seeds for one mistake
        #[arg(long, default_value_t = 200)]
        runs: u64,
        /// Searches at a time
        #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
        jobs: u16,
    },
}

fn main() -> ExitCode {
    let command = Command::parse();
    if !os::IS_SUPPORTED {
        eprintln!("brokersim: it needs glibc on x86-64 or AArch64");
        return ExitCode::from(77);
    }
    let has_held = match command {
        Command::Mutants { .. } | Command::Run(run::Args { mutant: Some(_), .. })
            if !plimsoll_cluster::planted::ARE_BUILT =>
        {
            eprintln!("brokersim: this build has no planted faults; build it with --profile lab");
            return ExitCode::from(2);
        }
        Command::Run(run::Args { plan, .. }) | Command::Runs { plan, .. }
            if !plan.is_possible() =>
        {
            eprintln!(
                "brokersim: a scene or fault needs a cluster, or needs --single; see README.md"
            );
            return ExitCode::from(2);
        }
        Command::Run(args) => run::run(&args),
        Command::Runs { seed, runs, seconds, plan, jobs } => {
            let time = seconds.map_or(Duration::MAX, Duration::from_secs);
            search::runs(seed..seed.saturating_add(runs), time, &plan.flags(), jobs)
        }
        Command::Mutants { only, seed, runs, jobs } => {
            search::mutants(&only, &(seed..seed.saturating_add(runs)), jobs)
        }
    };
    ExitCode::from(u8::from(!has_held))
}
