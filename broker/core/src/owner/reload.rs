//! Loads the shard again after its event log has failed, and resets each part.

use super::load::{LoadError, LoadedShard};
use super::shard::Mode;
use super::{Owner, deliver};
use std::time::Duration;

impl Owner {
    /// Loads the shard again when all that was under way is answered.
    pub(super) fn reload_when_idle(&mut self, now: Duration) {
        let Self { shard, loader, publishes, deliveries, .. } = self;
        if loader.is_reload_due(shard, now) {
            shard.mode = Mode::Loading;
            publishes.count_all_landed(shard, deliveries);
            loader.reload(shard);
        }
    }

    /// Goes on from what was loaded, or tries again.
    pub(super) fn loaded(&mut self, result: Result<LoadedShard, LoadError>) {
        let Self {
            shard, loader, observer, reclaimer, dead_letters, publishes, deliveries, ..
        } = self;
        let loaded = match result {
            Ok(loaded) => loaded,
            Err(error) => {
                tracing::error!(shard = %shard.layout, %error, "the shard cannot be loaded");
                observer
                    .report_all_trouble(shard, &format!("its events cannot be loaded: {error}"));
                shard.mode = Mode::Draining;
                return;
            }
        };
        publishes.reset();
        deliveries.reset();
        dead_letters.reset();
        observer.reset();
        reclaimer.reset();
        let contents = loader.reset(shard, loaded);
        let least_bytes = contents.least_bytes;
        let lost = shard.reset(contents);
        shard.measured(least_bytes);
        deliver::keep_sets(shard, &lost);
        publishes.resume(shard, deliveries);
        self.timetables.load(shard);
        observer.report_troubles(shard, shard.time.elapsed());
        loader.open_closed(shard);
        tracing::info!(shard = %shard.layout, "the shard was loaded again");
    }
}
