//! The `plimsoll` command. One file for each subcommand; the engine does the work.
#![allow(
    clippy::disallowed_methods,
    reason = "not the engine: a tool reads clocks and ordinary files itself"
)]

mod args;
mod output;
mod remote;
mod serve;
mod signals;
mod storage;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(feature = "scripts", target_os = "linux"))]
    if let Some(code) = serve::scripts::run_or_enable() {
        return code;
    }
    let cli = match args::Cli::read() {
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
