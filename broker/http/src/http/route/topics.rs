//! The rows of the table for topics.

use super::Route;
use super::parts::*;
use crate::api::{FaultKind, Replayed};
use crate::http::error::Code;
use crate::http::wire::{LogResponse, ReplayRequest};

pub(super) const LOG: Route = get(
    "/api/v1/queue/{queue}/log",
    endpoint!(ReadLog, Consume, topics::read_log, Page),
    "Reads the messages of a topic in order, without a subscription.",
    &[ok("The messages, about 1 MiB at most.", json(schema!(LogResponse)))],
)
.query(&[
    field("from", "`earliest` (the default), `latest`, an id or an RFC 3339 time."),
    number("max", "The most messages, 1 to 1000; 100 by default."),
    number("wait_ms", "How long to wait for the first message; 0 by default."),
])
.errors(&[Code::Fault(FaultKind::MessagesDeleted)]);

pub(super) const REPLAY: Route = post(
    "/api/v1/queue/{queue}/replay",
    endpoint!(Replay, ManageQueue, topics::replay),
    "Makes all messages from a position on new for a paused subscription, dead ones too. It needs the right `consume` too.",
    &[ok("The subscription stays paused.", json(schema!(Replayed)))],
)
.body(&[json(schema!(ReplayRequest))])
.errors(&[
    Code::Fault(FaultKind::SubscriptionActive),
    Code::Fault(FaultKind::MessagesDeleted),
    Code::Fault(FaultKind::Unknown),
]);
