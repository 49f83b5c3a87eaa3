//! Runs a member's disk jobs on the engine.
//!
//! A small write to an open log is staged without a thread of its own, so an event loop can sync it itself. That saves each copy of a lone
//! publish two wake-ups.

use crate::disk::{self, DiskFault, Done, Job, Outcome, Work};
use crate::id::LogId;
use plimsoll::permit::Decision;
use plimsoll::{Log, Node, Offset, Ticket, WriteClass};
use std::collections::BTreeMap;
use tokio::task::{JoinError, JoinSet};

/// A larger write is a sign of load, and then the event loop has better things to do than to wait for the disk.
const STAGED_MAX: u64 = 2 << 10;

/// What became of a job. After a write it has the part of the log with its base, for the next one.
type Ended = (Done, Option<(u64, Log)>);

pub(super) struct Jobs {
    pub(super) engine: Node,
    running: JoinSet<Ended>,
    /// Logs that have taken their last write, and have none under way.
    open: BTreeMap<LogId, (u64, Log)>,
}

/// Never blocks. None if nothing was written.
fn stage(log: &Log, first: u64, records: &[disk::Record]) -> Option<Ticket> {
    let records: Vec<_> = records.iter().map(disk::Record::as_new).collect();
    let bytes = records.iter().map(|of| (of.headers.len() + of.payload.len()) as u64).sum();
    if bytes > STAGED_MAX {
        return None;
    }
    let Decision::Admit(permit) = log.admit(WriteClass::Acknowledge, bytes) else { return None };
    log.try_append_at(Offset(first), &permit, &records).ok()
}

impl Jobs {
    pub(super) fn new(engine: Node) -> Self {
        Self { engine, running: JoinSet::new(), open: BTreeMap::new() }
    }

    pub(super) fn start(&mut self, job: Job) {
        let id = job.log;
        let keeps_log = matches!(job.work, Work::Read { .. } | Work::Free { .. } | Work::Note(_));
        let open = if keeps_log { None } else { self.open.remove(&id) };
        let mut part = 0;
        if let Work::Write { base, first, records } = &job.work {
            part = *base;
            if let Some((_, log)) = open.filter(|(of, _)| *of == part)
                && let Some(ticket) = stage(&log, first - part, records)
            {
                self.running.spawn(async move {
                    let result = ticket.await.map_err(|why| DiskFault::Failed(why.to_string()));
                    let result = result.map(|_| part + disk::newest_file(&log));
                    let log = result.is_ok().then_some((part, log));
                    (Done { log: id, outcome: Outcome::Written(result) }, log)
                });
                return;
            }
        }
        let engine = self.engine.clone();
        self.running.spawn_blocking(move || {
            let done = job.run(&engine);
            let has_written = matches!(done.outcome, Outcome::Written(Ok(_)));
            let log = has_written.then(|| disk::whole(&engine, &id.part(part)).ok());
            (done, log.flatten().map(|log| (part, log)))
        });
    }

    fn take(&mut self, ended: Result<Ended, JoinError>) -> Result<Done, JoinError> {
        let (done, log) = ended?;
        self.open.extend(log.map(|log| (done.log, log)));
        Ok(done)
    }

    /// None at once if no job runs. It can be cancelled.
    pub(super) async fn next(&mut self) -> Option<Result<Done, JoinError>> {
        self.running.join_next().await.map(|ended| self.take(ended))
    }

    pub(super) fn try_next(&mut self) -> Option<Result<Done, JoinError>> {
        self.running.try_join_next().map(|ended| self.take(ended))
    }

    /// Waits for all jobs, and gives the engine up.
    pub(super) async fn close(mut self) {
        while self.next().await.is_some() {}
        // The last handle of the engine waits for its threads.
        let _ = tokio::task::spawn_blocking(move || drop(self)).await;
    }
}
