//! The rows of the table for finding messages.

use super::Route;
use super::parts::*;
use crate::api::{DeadGroups, FaultKind, Found, RunNow, Trace};
use crate::http::error::Code;

pub(super) const SEARCH: Route = get(
    "/api/v1/queue/{queue}/search",
    endpoint!(Search, ListDead, search::search, Page),
    "Lists or searches messages in every state, and kept outcomes, one bounded step at a time. \
     All given fields must hold.",
    &[ok("What this step has found.", json(schema!(Found)))],
)
.query(&[
    field("state", "`ready`, `delayed`, `retrying`, `in_flight`, `dead` or `finished`."),
    field(
        "text",
        "A part of the payload, the correlation id, a header's value or the result. Case matters.",
    ),
    field("match", "`whole` for messages with `text` as a whole value or word, `inside` for the others that have it."),
    field("job", "The whole name of a job."),
    field("group", "Only the members of the group whose follower has this id."),
    field("order", "`oldest` or, with `state=finished`, `newest`: the highest id first."),
    field("ids", "Up to 100 ids, with commas between them. Only `state` can narrow them."),
    field("correlation_id", "The whole correlation id."),
    field("header", "`NAME`, or `NAME=VALUE` or `NAME:VALUE` with the whole value."),
    field("after", "The `next` of the step before."),
    LIMIT,
]);

pub(super) const RUN: Route = post(
    "/api/v1/queue/{queue}/messages/{id}/run",
    endpoint!(RunNow, Manage, search::run_now),
    "Makes a delayed or retrying message ready now. Any other message stays as it is.",
    &[ok("Where the message stood.", json(schema!(RunNow)))],
)
.errors(&[Code::Fault(FaultKind::Unknown)]);

pub(super) const TRACE: Route = get(
    "/api/v1/queue/{queue}/messages/{id}/trace",
    endpoint!(Trace, Consume, search::trace),
    "Shows the stack trace of a message's last failure that had one.",
    &[ok("The trace, or nulls.", json(schema!(Trace)))],
);

pub(super) const DEAD_GROUPS: Route = get(
    "/api/v1/queue/{queue}/dead/groups",
    endpoint!(DeadGroups, ListDead, search::dead_groups, Page),
    "Counts dead messages by error, and in a dead-letter queue the first 10,000 letters.",
    &[ok("Groups.", json(schema!(DeadGroups)))],
);
