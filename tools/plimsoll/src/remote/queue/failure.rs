//! Errors of the client that some commands tell in their own way.

use crate::output::failure::{Exit, Failure};
use plimsoll_client::Error;

/// The error of a command that reads or removes something, where a new queue would not help.
pub(crate) fn removing(error: Error) -> Failure {
    if error.code() != Some("QUEUE_NOT_FOUND") {
        return error.into();
    }
    let failure = Failure::new(Exit::Io, format!("{error}; `plimsoll queue list` shows all"));
    failure.with("reason", error.reason()).with_some("code", error.code())
}
