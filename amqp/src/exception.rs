//! Why a channel or a connection is closed, with the protocol's codes.

use crate::wire::{self, Id, Malformed};
use plimsoll_broker_core::api::FaultKind;
use plimsoll_broker_core::name::BadName;
use plimsoll_broker_core::service::{Error, ErrorKind, RoutingRefusal};
use std::fmt::Display;

/// A reply code, and its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(u16, &'static str);

/// The protocol lets the client try again later.
pub(crate) const NO_ROOM: Code = Code(311, "CONTENT_TOO_LARGE");
pub(crate) const FORCED: Code = Code(320, "CONNECTION_FORCED");
pub(crate) const ACCESS_REFUSED: Code = Code(403, "ACCESS_REFUSED");
pub(crate) const NOT_FOUND: Code = Code(404, "NOT_FOUND");
pub(crate) const LOCKED: Code = Code(405, "RESOURCE_LOCKED");
pub(crate) const PRECONDITION: Code = Code(406, "PRECONDITION_FAILED");
pub(crate) const FRAME_ERROR: Code = Code(501, "FRAME_ERROR");
pub(crate) const SYNTAX_ERROR: Code = Code(502, "SYNTAX_ERROR");
pub(crate) const COMMAND_INVALID: Code = Code(503, "COMMAND_INVALID");
pub(crate) const CHANNEL_ERROR: Code = Code(504, "CHANNEL_ERROR");
pub(crate) const UNEXPECTED_FRAME: Code = Code(505, "UNEXPECTED_FRAME");
pub(crate) const RESOURCE_ERROR: Code = Code(506, "RESOURCE_ERROR");
pub(crate) const NOT_ALLOWED: Code = Code(530, "NOT_ALLOWED");
pub(crate) const NOT_IMPLEMENTED: Code = Code(540, "NOT_IMPLEMENTED");
pub(crate) const INTERNAL_ERROR: Code = Code(541, "INTERNAL_ERROR");

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exception {
    pub(crate) code: Code,
    pub(crate) text: String,
    /// The same request may succeed later.
    pub(crate) is_passing: bool,
}

impl Code {
    pub(crate) fn because(self, why: impl Display) -> Exception {
        Exception { code: self, text: format!("{} - {why}", self.1), is_passing: false }
    }
}

impl Exception {
    pub(crate) const fn ends_connection(&self) -> bool {
        !matches!(self.code.0, 311 | 403..=406)
    }

    /// Writes the close of a channel, or of the connection for channel 0. `cause` is the method that failed.
    pub(crate) fn write(&self, out: &mut Vec<u8>, channel: u16, cause: Id) {
        let id = if channel == 0 { wire::CONNECTION_CLOSE } else { wire::CHANNEL_CLOSE };
        wire::method(out, channel, id).u16(self.code.0).short(&self.text).u16(cause.0).u16(cause.1);
    }
}

pub(crate) fn is_no_queue(error: &Error) -> bool {
    error.kind == ErrorKind::Fault(FaultKind::NoQueue)
}

pub(crate) fn is_disk_full(error: &Error) -> bool {
    error.refusal.is_some_and(|of| of.reason == "disk")
}

/// Whether the same request may succeed later.
pub(crate) fn is_passing(error: &Error) -> bool {
    use FaultKind::{Unavailable, Unknown};
    error.refusal.is_some()
        || matches!(error.kind, ErrorKind::Fault(Unavailable | Unknown) | ErrorKind::Internal)
}

impl From<Error> for Exception {
    fn from(error: Error) -> Self {
        let code = match error.kind {
            ErrorKind::Unauthorized => FORCED,
            ErrorKind::Forbidden => ACCESS_REFUSED,
            _ if error.is_orderly => FORCED,
            _ if is_no_queue(&error) => NOT_FOUND,
            // Clients connect again after this one.
            _ if is_passing(&error) => INTERNAL_ERROR,
            _ => PRECONDITION,
        };
        Self { is_passing: is_passing(&error), ..code.because(error) }
    }
}

impl From<RoutingRefusal> for Exception {
    fn from(refusal: RoutingRefusal) -> Self {
        match refusal {
            RoutingRefusal::NoExchange(name) => no_exchange(name.as_str()),
            RoutingRefusal::Other(error) => error.into(),
        }
    }
}

pub(crate) fn no_exchange(name: &str) -> Exception {
    NOT_FOUND.because(format_args!("there is no exchange {name:?}"))
}

impl From<BadName> for Exception {
    fn from(BadName { name, reason, .. }: BadName) -> Self {
        PRECONDITION.because(format_args!("{name:?} cannot be a name: {reason}"))
    }
}

impl From<Malformed> for Exception {
    fn from(Malformed(why): Malformed) -> Self {
        SYNTAX_ERROR.because(why)
    }
}
