//! The runner of `on_enqueue` scripts: this program, which a broker starts under another name.

mod limits;
mod luau;

use plimsoll_broker_core::script::{self, protocol};
use std::error::Error;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

const NAME: &str = "plimsoll-script-runner";

/// Serves a broker to its end, if this process is a runner. Otherwise it lets brokers start runners.
pub(crate) fn run_or_enable() -> Option<ExitCode> {
    if std::env::args_os().next().is_some_and(|name| name == NAME) {
        return Some(run().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS));
    }
    script::enable(|| {
        // This link still leads to the running program after an upgrade has replaced its file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME);
        command
    });
    None
}

fn run() -> Result<(), Box<dyn Error>> {
    let luau = luau::Luau::new(limits::Watchdog::new()?)?;
    limits::confine()?;
    Ok(protocol::serve(luau, io::stdin().lock(), io::stdout().lock())?)
}
