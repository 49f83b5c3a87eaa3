//! The broker's speed beside that of its peers, all durable, in one run. See `README.md`.
#![allow(clippy::disallowed_methods, reason = "not the engine: measures it from outside")]

mod calls;
mod disks;
mod judge;
mod leaders;
mod ledger;
mod options;
mod pace;
mod picture;
mod prove;
mod results;
mod rows;
mod run;
mod server;
mod systems;
mod table;
mod turn;
mod usage;

#[path = "../../compare/src/jobs.rs"]
mod jobs;
#[path = "../../compare/src/machine.rs"]
mod machine;
#[path = "../../compare/src/payloads.rs"]
mod payloads;
#[allow(dead_code, reason = "the engine's comparison uses more of it")]
#[path = "../../compare/src/process.rs"]
mod process;
#[path = "../../compare/src/quiet.rs"]
mod quiet;
#[path = "../../compare/src/stats.rs"]
mod stats;
#[path = "../../compare/src/volume.rs"]
mod volume;

use anyhow::{Context, Result};
use clap::Parser;
use options::Options;
use results::Results;
use std::io::Write;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

async fn measure_or_load(options: &Options) -> Result<Vec<Results>> {
    if options.load.is_empty() {
        return Ok(vec![run::all(options).await?]);
    }
    options.load.iter().map(|path| Results::load(path)).collect()
}

/// A signal drops the run, which stops its servers and removes their directories.
async fn until_signal(options: &Options) -> Result<u8> {
    let mut hangup = signal(SignalKind::hangup())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let runs = tokio::select! {
        biased;
        _ = hangup.recv() => return Ok(129),
        _ = interrupt.recv() => return Ok(130),
        _ = terminate.recv() => return Ok(143),
        runs = measure_or_load(options) => runs?,
    };
    let tables: Vec<_> = runs.iter().map(table::markdown).collect();
    std::io::stdout().write_all(tables.join("\n").as_bytes())?;
    if let Some(path) = &options.plot {
        std::fs::write(path, picture::svg(&runs))
            .with_context(|| format!("--plot {}", path.display()))?;
    }
    Ok(u8::from(runs.iter().any(|run| !run.failures.is_empty())))
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    process::raise_descriptors();
    ExitCode::from(until_signal(&options).await.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        2
    }))
}
