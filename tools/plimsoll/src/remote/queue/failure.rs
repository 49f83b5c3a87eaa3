//! Errors of the client that some commands tell in their own way.

use crate::output::failure::{Exit, Failure};
use plimsoll_client::{Error, Queue};

/// The error of a request that this option needs: an older broker refuses the whole request for a field that it does not know.
pub(super) async fn needs(
    queue: &Queue,
    option: &str,
    [schema, field]: [&str; 2],
    error: Error,
) -> Failure {
    let is_old = error.code() == Some("INVALID_REQUEST")
        && queue.known_fields(schema).await.is_some_and(|known| known.get(field).is_none());
    match is_old {
        true => {
            Failure::new(Exit::Io, format!("the broker is too old for {option}; nothing was done"))
        }
        false => error.into(),
    }
}

/// The error of a command that removes something, where a new queue would not help.
pub(super) fn removing(error: Error) -> Failure {
    if error.code() != Some("QUEUE_NOT_FOUND") {
        return error.into();
    }
    let failure = Failure::new(Exit::Io, format!("{error}; `plimsoll queue list` shows all"));
    failure.with("reason", error.reason()).with_some("code", error.code())
}
