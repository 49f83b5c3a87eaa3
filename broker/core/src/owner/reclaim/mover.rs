//! Moves the messages that an earlier version has left in the shard's log to their queues' logs, so that the shard's log can be freed.
//!
//! No entry says that a message was moved: the end of its queue's log does. So a crash at any step leaves each message in one log or in
//! both, under the same offset.

use super::{Done, Reclaimer, Sink};
use crate::api::Fault;
use crate::bounds;
use crate::owner::deliver::Deliveries;
use crate::owner::publish::Publishes;
use crate::owner::shard::{LaneId, LaneLog, Mode, Shard, append_fault};
use crate::reserve::{Account, Class};
use plimsoll::permit::Decision;
use plimsoll::{Offset, WriteClass};
use std::sync::Arc;
use std::time::Duration;

/// How long a band is left alone after a failure.
const RETRY: Duration = Duration::from_secs(1);

impl Reclaimer {
    /// Moves some messages of one band: of one that a publish waits for, or else of the one that keeps most of the shard's log.
    pub(crate) fn move_messages(&mut self, shard: &mut Shard<impl Sink>) {
        if self.is_moving || shard.mode != Mode::Running || shard.stopping.is_some() {
            return;
        }
        let due = shard.unmoved.bands.iter().filter_map(|(&id, band)| {
            let log = shard.queues.get(&id.0)?.lanes.get(&id.1)?.open()?;
            let is_due = band.retry_at.is_none_or(|at| at <= shard.time.elapsed());
            is_due.then(|| ((!band.is_wanted, band.unmoved.lock().oldest()), id, log))
        });
        let Some((_, id, log)) = due.min_by_key(|(order, ..)| *order) else { return };
        let (log, account) = (log.clone(), Arc::clone(&shard.shared.account));
        let floor = shard.state.queue(id.0).map_or(Offset::ZERO, |queue| queue.floor(id.1));
        let work = shard.block(move || copy(&log, floor, &account));
        self.is_moving = true;
        shard.spawn(async move { Done::Moved(id, work.await.unwrap_or(Ok(()))) });
    }

    pub(super) fn moved(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        (queue, band): LaneId,
        result: Result<(), Fault>,
    ) {
        self.is_moving = false;
        let Some(source) = shard.unmoved.bands.get_mut(&(queue, band)) else { return };
        let retry_at = result.is_err().then(|| shard.time.elapsed() + RETRY);
        let is_first = std::mem::replace(&mut source.retry_at, retry_at).is_none();
        let Some(log) = shard.lane(queue, band).and_then(|lane| lane.open().cloned()) else {
            return;
        };
        log.unmoved.lock().forget_before(log.own.durable());
        shard.unmoved.forget_if_moved((queue, band));
        shard.dirty.insert(queue);
        let Err(fault) = result else { return publishes.advance_waiting(shard, deliveries, queue) };
        // They are still delivered. Their queue takes no more, as if its log had refused a publish.
        if is_first {
            tracing::warn!(log = %log.name(), %fault, "messages cannot be moved to their queue's log; retrying");
        }
        publishes.refuse_waiting(queue, &fault);
        if let Fault::Unavailable(why) = &fault {
            shard.log_failed(queue, band, why.to_string());
        }
        if let Some(why) = log.own.stopped() {
            shard.reopen(queue, band, &why);
        }
    }
}

/// Appends the next unmoved messages to their own log. Blocks.
///
/// On a full disk that takes what the reserve has for copies. Messages before `floor` may take more, as both their logs are then freed.
fn copy(log: &LaneLog, floor: Offset, account: &Account) -> Result<(), Fault> {
    let (balance, room) = (account.balance(), log.own.room());
    let most = if balance.is_disk_full() { balance.file_size() / 4 } else { bounds::move_bytes() };
    let unreadable =
        |error| Fault::Unavailable(format!("a message cannot be read: {error}").into());
    let mut reader = log.read_from(log.own.durable()).map_err(unreadable)?;
    let (mut records, mut bytes) = (Vec::new(), 0);
    while bytes < most
        && let Some(record) = reader.next().map_err(unreadable)?
    {
        bytes += (record.headers.len() + record.payload.len()) as u64;
        records.push(record);
    }
    if bytes > room && reader.position() > floor {
        balance.admit(Class::Copy, bytes, room)?;
    }
    match log.own.admit(WriteClass::Recovery, bytes) {
        Decision::Admit(permit) | Decision::Delay { permit, .. } => {
            let ticket = log.own.append_copies(permit, &records).map_err(append_fault)?;
            ticket.wait().map(drop).map_err(|error| Fault::Unavailable(error.to_string().into()))
        }
        Decision::Refuse(limited) => Err(limited.into()),
    }
}
