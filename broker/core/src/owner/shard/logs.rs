//! A queue's logs as all parts write to them: appends beside publishes, and what follows when a log fails.

use super::lane_log::LaneLog;
use super::queue::{Failed, Lane, LaneState};
use super::{Shard, Sink};
use crate::api::{Band, Fault, QueueId};
use crate::logs::Log;
use crate::reserve::{Account, Class};
use plimsoll::error::{AppendError, Stopped};
use plimsoll::permit::Decision;
use plimsoll::{LimitReason, Limited, NewRecord, Offset, WriteClass};
use std::collections::btree_map::Entry;
use std::time::Duration;

/// How long a log that has failed is told of if nobody tries it again.
pub(super) const FAILED_KEPT: Duration = Duration::from_secs(60);

impl<D: Sink> Shard<D> {
    /// Has the log of a band made, unless the queue has one.
    pub(crate) fn create_log(&mut self, queue: QueueId, band: Band) {
        let Some(runtime) = self.queues.get_mut(&queue) else { return };
        if let Entry::Vacant(vacant) = runtime.lanes.entry(band) {
            vacant.insert(Lane::new(LaneState::Opening, 0));
            self.unopened.push((queue, band));
        }
    }

    /// Opens a log again that failed. One that is damaged stays as it is, readable up to there, until the next start.
    pub(crate) fn reopen(&mut self, queue: QueueId, band: Band, why: &Stopped) {
        if !matches!(why, Stopped::Failed(_) | Stopped::ReadOnly(_)) {
            return;
        }
        if !self.store.is_deposed() {
            tracing::warn!(%queue, %why, "a log was opened again");
        }
        self.log_failed(queue, band, why.to_string());
        if let Some(lane) = self.lane(queue, band) {
            // What it had confirmed is on the disk; its offsets go on. What is under way is still to be heard of.
            lane.log = LaneState::Opening;
            lane.ahead.clear();
            self.unopened.push((queue, band));
        }
    }

    /// Takes note of why a log takes no publishes, until it takes one again. It need not have stopped: where there is no file to go on
    /// in, it is tried again with each publish.
    pub(crate) fn log_failed(&mut self, queue: QueueId, band: Band, why: String) {
        let until = self.time.elapsed() + FAILED_KEPT;
        let confirmed = self.state.queue(queue).and_then(|state| state.band(band));
        let confirmed = confirmed.map_or(Offset(0), |range| range.end());
        if let Some(runtime) = self.queues.get_mut(&queue) {
            let log = runtime.lanes.get(&band).and_then(Lane::open);
            let end = log.map_or(confirmed, LaneLog::durable);
            runtime.failed = Some(Failed { why, band, end, until });
        }
        self.touch(queue);
    }
}

/// What a publisher is told whose append was not staged.
pub(crate) fn append_fault(error: AppendError) -> Fault {
    match error {
        AppendError::Limited(limited) => limited.into(),
        // The engine holds the device at hard from now on.
        AppendError::Disk(error) if error.is_no_space() => no_space(&error.to_string()),
        AppendError::Memory(bytes) => {
            lacking(LimitReason::Memory, &format!("there is no memory for {bytes} bytes"))
        }
        error => Fault::Unavailable(error.to_string().into()),
    }
}

pub(crate) fn no_space(why: &str) -> Fault {
    lacking(LimitReason::Disk, why)
}

fn lacking(reason: LimitReason, why: &str) -> Fault {
    let wait = Duration::from_secs(1);
    Fault::Limited(Limited::new(reason, WriteClass::Publish, plimsoll::Level::Hard, wait, why))
}

/// All bytes that were ever published to a band and confirmed.
pub(crate) fn confirmed_bytes(queue: &crate::state::Queue, band: Band) -> u64 {
    queue.band(band).map_or(0, crate::state::BandState::total)
}

/// The same as [`append`] for copies that can wait, if the reserve can pay for them.
pub(crate) fn append_copy(
    account: &Account,
    log: &Log,
    records: &[NewRecord<'_>],
) -> Result<Offset, String> {
    let bytes = size(records);
    if !account.balance().allows(Class::Copy, bytes, log.room())
        || log.has_full_follower() && account.admit_for_follower(Class::Copy, bytes).is_err()
    {
        return Err("the disk is full, and the reserve has no room for copies".to_owned());
    }
    append(log, records)
}

fn size(records: &[NewRecord<'_>]) -> u64 {
    records.iter().map(|record| (record.headers.len() + record.payload.len()) as u64).sum()
}

/// Appends records together, and waits for the disk; gives the offset of the first. Blocks.
pub(crate) fn append(log: &Log, records: &[NewRecord<'_>]) -> Result<Offset, String> {
    loop {
        let permit = match log.admit(WriteClass::Recovery, size(records)) {
            Decision::Admit(permit) | Decision::Delay { permit, .. } => permit,
            Decision::Refuse(limited) => return Err(limited.to_string()),
        };
        match log.append(permit, records) {
            Ok(ticket) => {
                return ticket.wait().map(|done| done.first).map_err(|error| error.to_string());
            }
            Err(AppendError::Permit(_)) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}
