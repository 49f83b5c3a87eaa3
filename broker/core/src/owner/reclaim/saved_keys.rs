//! Keeps a failover short. A start reads all messages of the key window for their idempotency keys, which may be gigabytes. So an owner
//! in a cluster saves the keys to the dedup log as it goes, and its successor reads only the messages behind them.

use super::{Done, Reclaimer, Sink};
use crate::bounds;
use crate::dedup::{self, CarriedEntry, saved};
use crate::logs::Log;
use crate::owner::publish::Publishes;
use crate::owner::shard::{Shard, append_copy};
use plimsoll::{NewRecord, Offset};

/// Records of one append.
const BATCH: usize = 16;

impl Reclaimer {
    pub(super) fn save_keys(&mut self, shard: &mut Shard<impl Sink>, publishes: &Publishes) {
        let keys = &mut self.keys;
        let is_due =
            publishes.stored_bytes() >= keys.save_at && !keys.saves && !shard.dedup.lacks_some;
        // It frees nothing, so it is not worth reserved files.
        if !is_due
            || shard.funds.balance.is_disk_full()
            || !matches!(shard.dedup_log, Log::Replicated(..))
        {
            return;
        }
        keys.save_at = publishes.stored_bytes() + bounds::save_keys_bytes();
        let (at, mut entries, mut ends) = (shard.time.stamp(), Vec::new(), Vec::new());
        for (queue, runtime) in &shard.queues {
            for (band, log) in runtime.own_logs() {
                // The log may be further, with messages whose keys are only claimed.
                let end = shard.state.queue(*queue).and_then(|state| Some(state.band(band)?.end()));
                // So are those of messages that were leased on their way to the disk.
                let end =
                    end.map(|end| Offset(end.0.saturating_sub(runtime.leased_staged.messages)));
                let Some(end) = end.filter(|end| *end > log.head()) else { continue };
                entries.extend(shard.dedup.carry(*queue, band, end, at.boot_ms));
                ends.push(((*queue, band), end));
            }
        }
        ends.sort_unstable();
        keys.saves = true;
        let (log, account) = (shard.dedup_log.clone(), shard.shared.account.clone());
        let work = shard.block(move || {
            let mut records = dedup::encode(&at, &entries);
            records.extend(saved::encode(&ends));
            let write = |some: &[Vec<u8>]| {
                append_copy(
                    &account,
                    &log,
                    &Vec::from_iter(some.iter().map(|of| NewRecord::new(of))),
                )
                .map(drop)
            };
            // After a failure the next owner reads more.
            records.chunks(BATCH).try_for_each(write).map_or(Vec::new(), |()| entries)
        });
        shard.spawn(async move { Done::KeysSaved(work.await.unwrap_or_default()) });
    }

    pub(super) fn keys_saved(&mut self, shard: &mut Shard<impl Sink>, entries: &[CarriedEntry]) {
        self.keys.saves = false;
        shard.dedup.carried(entries);
    }
}
