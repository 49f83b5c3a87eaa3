//! The `plimsoll` command. One file for each subcommand; the engine does the work.
#![allow(
    clippy::disallowed_methods,
    reason = "not the engine: a tool reads clocks and ordinary files itself"
)]

mod append;
mod args;
mod bench;
mod bytes_json;
mod cluster;
mod confirm;
mod cost;
mod delete;
mod descriptors;
mod duration;
mod encoding;
mod failure;
mod greet;
mod holder;
mod inspect;
mod lines;
mod logging;
mod logs;
mod manual;
mod numbers;
mod output;
mod pool;
mod pressure;
mod queue;
mod read;
mod ready;
mod remote;
mod repair;
mod screen;
#[cfg(feature = "scripts")]
mod scripts;
mod serve;
mod settings;
mod signals;
mod store;
mod table;
mod throttle;
mod token;
mod top;
mod truncate;
mod verify;
mod view;

use clap::Parser;
use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(feature = "scripts")]
    if let Some(code) = scripts::run_or_enable() {
        return code;
    }
    let cli = match args::Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return args::refuse(&error),
    };
    let code = match signals::survive_file_size_limit().and_then(|()| cli.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(cli.json),
    };
    output::finish_errors();
    code
}
