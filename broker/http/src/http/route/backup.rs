//! The rows of the table for backups.

use super::parts::*;
use super::{Content, Field, Route, RouteMethod};
use crate::api::FaultKind;
use crate::http::error::Code;
use crate::http::wire::{AbortedResponse, CheckedResponse, FinishedRestoreResponse};

const RECORDS: Content = Content { media: plimsoll_broker_core::backup::MEDIA_TYPE, schema: None };
const PREFIX: Field = field("queue", "Only the queues whose names begin like this.");
const NAME: Field =
    field("backup", "Names the restore, in 1 to 512 bytes. All its steps have the same name.");
const ERRORS: &[Code] = &[
    Code::Fault(FaultKind::NoQueue),
    Code::Fault(FaultKind::OtherSettings),
    Code::Fault(FaultKind::Limited),
    Code::Fault(FaultKind::Unavailable),
    Code::Fault(FaultKind::Unknown),
];

pub(super) const BACKUP: Route = get(
    "/api/v1/backup",
    endpoint!(Backup, Administer, backup::save),
    "Streams a backup. One runs at a time.",
    &[ok("The file. It is whole only if it passes `plimsoll backup verify`.", RECORDS)],
)
.query(&[
    PREFIX,
    field("skip_damaged", "With `true`, queues that cannot be read whole do not fail it."),
])
.errors(&[Code::Fault(FaultKind::Unavailable)]);

pub(super) const RESTORE: Route = post(
    "/api/v1/restore",
    endpoint!(Restore, Administer, backup::restore),
    "Stores records of one queue of a backup. It is safe to repeat.",
    &[ok("They are stored.", json(schema!(object)))],
)
.query(&[
    NAME,
    number("first", "How many messages of their lane come before these."),
    number("shift_ms", "What is added to all times."),
    field("resume", "With `true` a queue is paused only if it was."),
    number("shard", "The shard of a cluster that a new queue goes to."),
])
.body(&[RECORDS])
.errors(ERRORS);

pub(super) const CHECK: Route = Route {
    path: "/api/v1/restore/check",
    endpoint: endpoint!(CheckRestore, Administer, backup::check_restore),
    summary: "Checks that the queues among these records can be restored, and changes nothing.",
    query: &[
        NAME,
        number("queues", "How many queues the backup has."),
        number("bytes", "The bytes of its messages."),
        number("largest", "The bytes of its largest payload."),
    ],
    successes: &[ok("They can.", json(schema!(CheckedResponse)))],
    ..RESTORE
};

pub(super) const FINISH: Route = Route {
    path: "/api/v1/restore/finish",
    endpoint: endpoint!(FinishRestore, Administer, backup::finish_restore),
    summary: "Lets the queues of a restore be served. The body is the record `admin`, or empty.",
    query: &[NAME],
    successes: &[ok("They are served.", json(schema!(FinishedRestoreResponse)))],
    ..RESTORE
};

pub(super) const ABORT: Route = Route {
    method: RouteMethod::Delete,
    endpoint: endpoint!(AbortRestore, Administer, backup::abort),
    summary: "Deletes the queues that a restore has left unfinished.",
    query: &[PREFIX],
    body: &[],
    successes: &[ok("They are gone.", json(schema!(AbortedResponse)))],
    ..RESTORE
};
