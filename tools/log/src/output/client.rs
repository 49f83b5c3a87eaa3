//! Errors of the broker's client as `plimsoll` tells them.

use crate::output::failure::{Exit, Failure};
use plimsoll_client::{Advice, Error};

/// Follows the refusal of a payload that was not sent.
pub const LARGER: &str =
    "; --payload-max allows more, up to the queue's max_payload_bytes or else broker.payload_max";

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match (error.advice(), error.status()) {
            (Advice::Wait, _) => Exit::Limited,
            _ if error.code() == Some("RECEIPT_FOREIGN") => Exit::Usage,
            // Users can correct their input, but cannot know what is missing or in use by now.
            _ if matches!(error.code(), Some("MESSAGE_IN_FLIGHT" | "GONE")) => Exit::Io,
            (Advice::Fix, None | Some(400 | 409 | 412 | 413)) => Exit::Usage,
            _ => Exit::Io,
        };
        let failure = Self::new(exit, error.to_string()).with("reason", error.reason());
        let failure = match error.code() {
            Some("QUEUE_NOT_FOUND") => failure.and("; `plimsoll queue declare` makes one"),
            Some("UNAUTHORIZED") => failure.and("; set PLIMSOLL_TOKEN or --token"),
            Some("MESSAGE_NOT_FOUND") => {
                failure.and("; messages that are done, cancelled, purged or moved are gone")
            }
            Some("MESSAGE_IN_FLIGHT") => {
                failure.and("; `plimsoll queue message` says when its lease ends, and --running cancels it anyway")
            }
            None if error.is_payload_too_large() => failure.and(LARGER),
            None if error.advice() == Advice::Retry => {
                failure.and("; `plimsoll serve` runs one, and --url says where it is")
            }
            _ => failure,
        };
        let hint = error.refusal().map(|refusal| refusal.retry_after.as_millis());
        let hint = hint.map(|ms| u64::try_from(ms).unwrap_or(u64::MAX));
        failure.with_some("code", error.code()).with_some("retry_after_ms", hint)
    }
}
