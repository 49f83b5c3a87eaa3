//! The dedup log, which keeps idempotency keys when their messages are freed.

use super::{Done, Reclaimer, Sink};
use crate::api::{Band, QueueId};
use crate::dedup::{self, CarriedEntry, ENTRY_LEN};
use crate::event::Stamp;
use crate::logs::Log;
use crate::owner::shard::{Shard, append_copy};
use crate::reserve::{Account, Class};
use plimsoll::{NewRecord, Offset};
use std::collections::VecDeque;
use std::time::Duration;

/// How long dedup entries that could not be written are not tried again.
const CARRY_AGAIN: Duration = Duration::from_secs(5);
/// How often old dedup entries are looked for.
const OLD_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct DedupLog {
    /// When old dedup entries are looked for.
    old_at: Duration,
    /// The dedup log is being freed.
    frees: bool,
    /// It was freed on a full disk, without a copy of the long entries.
    lacks_long: bool,
    /// Where the dedup log ended, and when: the last window's, one every few seconds.
    ends: VecDeque<(Duration, Offset)>,
    /// Keys are saved when publishes have stored so many bytes. The first time is at once: what the last owner has not saved must not
    /// add up over many failovers.
    pub(super) save_at: u64,
    pub(super) saves: bool,
}

impl DedupLog {
    pub(super) const fn reset(&mut self) {
        self.frees = false;
    }
}

/// Dedup entries that were written to the dedup log, or not.
#[derive(Debug)]
pub(crate) struct Carried {
    queue: QueueId,
    band: Band,
    entries: Vec<CarriedEntry>,
    result: Result<(), String>,
}

impl Reclaimer {
    pub(super) fn dedup_carried(&mut self, shard: &mut Shard<impl Sink>, carried: Carried) {
        let Carried { queue, band, entries, result } = carried;
        match result {
            Ok(()) => shard.dedup.carried(&entries),
            Err(error) => {
                tracing::warn!(%queue, error, "idempotency keys cannot be written, so the file of their messages cannot be freed");
                // A disk that takes nothing is not asked forty times a second.
                self.truncation.pause(queue, band, shard.time.elapsed() + CARRY_AGAIN);
            }
        }
        self.truncated(shard, queue, band);
    }

    /// Dedup entries that are too old go, from memory and from their log: what was in it a window ago. By boot time, as a wall clock
    /// that is set forward would free dedup entries that are still needed.
    pub(super) fn expire_dedup(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        let keys = &mut self.keys;
        if keys.frees || now < keys.old_at {
            return;
        }
        keys.old_at = now + OLD_EVERY;
        shard.dedup.expire(shard.time.boot_ms());
        keys.ends.push_back((now, shard.dedup_log.durable()));
        let window = Duration::from_millis(shard.layout.key_window_ms);
        let mut to = None;
        while keys.ends.front().is_some_and(|(then, _)| now.saturating_sub(*then) > window) {
            to = keys.ends.pop_front().map(|(_, end)| end);
        }
        if let Some(to) = to {
            self.free_dedup(shard, to);
        }
    }

    /// Frees the files before `to`, after a copy of the long entries. A full disk gets its files even if that does not fit,
    /// unless held keys would be lost.
    fn free_dedup(&mut self, shard: &mut Shard<impl Sink>, to: Offset) {
        let (log, account) = (shard.dedup_log.clone(), shard.shared.account.clone());
        let files = log.segments();
        let freed: u64 =
            files.windows(2).filter(|two| two[1].base <= to).map(|two| two[0].capacity).sum();
        let copied = (shard.dedup.long_len() * ENTRY_LEN) as u64;
        let (is_full, lacked) = (shard.funds.is_any_disk_full(), self.keys.lacks_long);
        // Or it would copy its own copy in every window.
        let is_due = files.len() > 1 && freed >= 2 * copied || lacked && !is_full;
        if !is_due {
            return;
        }
        let at = shard.time.stamp();
        let fits = copied == 0 || shard.funds.balance.allows(Class::Copy, copied, log.room());
        let entries = fits.then(|| shard.dedup.carry_long(at.boot_ms));
        let may_drop = is_full && !shard.dedup.has_carried_held();
        self.keys.frees = true;
        let work = shard.block(move || {
            let is_copied = entries.is_some_and(|all| write(&account, &log, &at, &all).is_ok());
            if (is_copied || may_drop)
                && let Err(error) = log.truncate_before(to)
            {
                tracing::warn!(%error, "old idempotency keys cannot be deleted");
            }
            !is_copied && (is_full || lacked)
        });
        shard.spawn(async move { Done::DedupFreed(work.await.unwrap_or(lacked)) });
    }

    pub(super) fn dedup_freed(&mut self, lacks_long: bool) {
        (self.keys.frees, self.keys.lacks_long) = (false, lacks_long);
    }
}

/// Blocks.
fn write(account: &Account, log: &Log, at: &Stamp, entries: &[CarriedEntry]) -> Result<(), String> {
    dedup::records(at, entries)
        .try_for_each(|record| append_copy(account, log, &[NewRecord::new(&record)]).map(drop))
}

/// Writes dedup entries to the dedup log; the truncation follows in a later turn.
pub(super) fn carry(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    band: Band,
    entries: Vec<CarriedEntry>,
) {
    let (log, account) = (shard.dedup_log.clone(), shard.shared.account.clone());
    let at = shard.time.stamp();
    let work = shard.block(move || {
        let result = write(&account, &log, &at, &entries);
        (entries, result)
    });
    shard.spawn(async move {
        let (entries, result) =
            work.await.unwrap_or_else(|| (Vec::new(), Err("no thread".to_owned())));
        Done::DedupCarried(Box::new(Carried { queue, band, entries, result }))
    });
}
