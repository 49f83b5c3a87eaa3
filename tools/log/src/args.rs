//! How both programs end.

use crate::output::failure::{Exit, Failure};
use crate::{output, signals};
use serde_json::json;
use std::process::ExitCode;

/// Runs a subcommand, and reports its failure.
pub fn run(as_json: bool, subcommand: impl FnOnce() -> Result<(), Failure>) -> ExitCode {
    let code = match signals::survive_file_size_limit().and_then(|()| subcommand()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(as_json),
    };
    output::finish_errors();
    code
}

/// Hides what stands between the scheme and the host, in each argument that is a URL with a login.
fn without_passwords(text: String) -> String {
    std::env::args_os().fold(text, |text, argument| {
        let argument = argument.to_string_lossy();
        let login = argument.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
        login.map_or_else(|| text.clone(), |(login, _)| text.replace(&format!("{login}@"), "***@"))
    })
}

/// Ends for a command line that does not parse, or that asks for help or the version.
pub fn refuse(error: &clap::Error) -> ExitCode {
    let text = without_passwords(error.to_string());
    if text == error.to_string() {
        // Help goes to standard output, and its reader may have gone away.
        let _ = error.print();
    } else {
        output::plain_error_line(text.trim_end());
    }
    if !error.use_stderr() {
        return ExitCode::SUCCESS;
    }
    if std::env::args_os().any(|arg| arg == "--json") {
        let first = text.lines().next().unwrap_or_default();
        let message = first.strip_prefix("error: ").unwrap_or(first);
        let object = json!({"error": "ERR_USAGE", "exit": Exit::Usage.code(), "message": message});
        output::plain_error_line(object);
    }
    ExitCode::from(Exit::Usage.code())
}
