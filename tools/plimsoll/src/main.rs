//! The `plimsoll` command. One file for each subcommand; the engine does the work.
#![allow(
    clippy::disallowed_methods,
    reason = "not the engine: a tool reads clocks and ordinary files itself"
)]

mod args;
mod balance;
mod heap;
mod manual;
mod remote;
mod serve;
mod signals;
mod storage;

use plimsoll_log::output;
use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(feature = "scripts", target_os = "linux"))]
    if let Some(code) = serve::scripts::run_or_enable() {
        return code;
    }
    match args::Cli::read() {
        Ok(cli) => plimsoll_log::args::run(cli.json, || cli.run()),
        Err(error) => plimsoll_log::args::refuse(&error),
    }
}
