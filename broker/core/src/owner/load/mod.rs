//! Loading: a whole shard at a start or after its event log has failed, single logs when they are needed, and the high-water marks
//! by which a load notices missing files.

mod events;
mod gaps;
mod high_water;
mod memory;
mod open;
mod recover;
mod subscriptions;

pub(crate) use high_water::forget;
pub(super) use open::Opened;
pub(super) use recover::LoadError;
pub(crate) use recover::{Files, LoadedShard, load};
pub(super) use subscriptions::share_log;

use super::shard::{self, Contents, Mode, Shard};
use crate::api::{Band, QueueId};
use crate::logs::Store;
use high_water::{HighWaterMarks, Noted};
use open::OpenedLog;
use std::time::Duration;

/// What this part's work gives.
pub(super) enum Done {
    Opened(QueueId, Band, Box<Result<OpenedLog, LoadError>>),
    Loaded(Box<Result<LoadedShard, LoadError>>),
    Noted(Box<Noted>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: shard::Sink + From<Done> {}

impl<D: shard::Sink + From<Done>> Sink for D {}

#[derive(Debug)]
pub(super) struct Loader {
    high_water: HighWaterMarks,
    /// When the shard may be loaded again.
    reload_at: Duration,
}

impl Loader {
    /// Also gives the shard's store, and what its logs hold.
    pub(super) fn new(loaded: LoadedShard) -> (Self, Store, Contents) {
        let LoadedShard { contents, high_water, .. } = loaded;
        let store = high_water.files.store.clone();
        (Self { high_water, reload_at: Duration::ZERO }, store, contents)
    }

    /// Goes on from what was loaded again, and gives what is for the shard.
    pub(super) fn reset(&mut self, shard: &mut Shard<impl Sink>, loaded: LoadedShard) -> Contents {
        let Self { high_water, reload_at } = self;
        *high_water = loaded.high_water;
        // One that fails at once again is not loaded without a pause.
        *reload_at = shard.time.elapsed() + shard.next_pause();
        loaded.contents
    }

    /// The event log has failed, and all that was under way is answered.
    pub(super) fn is_reload_due(&self, shard: &Shard<impl Sink>, now: Duration) -> bool {
        let drained = shard.mode == Mode::Draining && shard.is_drained();
        drained && !shard.store.is_deposed() && now >= self.reload_at
    }

    /// Loads the shard again after its event log failed. What was under way is answered by now.
    pub(super) fn reload(&self, shard: &mut Shard<impl Sink>) {
        let (layout, time) = (shard.layout, shard.time.clone());
        let listed = shard.queues.values();
        let listed = listed.map(|runtime| (runtime.meta.clone(), runtime.newer.clone())).collect();
        let present = shard
            .queues
            .iter()
            .flat_map(|(id, runtime)| runtime.bands().map(|band| (*id, band)))
            .collect();
        let files = self.high_water.files.clone();
        let work = shard.block(move || load(&time, layout, listed, &present, files));
        shard.spawn(async move {
            let loaded = work.await;
            let loaded = match loaded {
                Some(Ok(loaded)) => Ok(loaded),
                failed => {
                    // The disk is given a moment.
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    failed.unwrap_or_else(|| {
                        Err(LoadError::Said("loading did not finish".to_owned()))
                    })
                }
            };
            Done::Loaded(Box::new(loaded))
        });
    }
}
