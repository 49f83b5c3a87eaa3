//! The figures of all queues, shared by all who look at about the same time.

use super::{Broker, owners};
use crate::activity::{Figures, Histogram, Series};
use crate::api::Fault;
use crate::feed::Feed;
use crate::name::QueueName;
use crate::owner::Command;
use crate::task::{Boxed, boxed, spawn_blocking};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::timeout;

/// A survey is reused for this long per queue, because its cost grows with the number of queues.
const KEPT_FOR_A_QUEUE: Duration = Duration::from_micros(500);
/// How long owners are waited for. A disk that hangs leaves its queues with the figures that they had.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// What all shards report.
#[derive(Debug)]
pub(super) struct Activity {
    pub(super) feed: Arc<Feed>,
    pub(super) in_flight: Arc<AtomicU64>,
    /// How long publishes took to be confirmed.
    pub(super) confirms: Histogram,
    pub(super) waits: Arc<Histogram>,
    /// With the time until which it is used.
    pub(super) last_survey: tokio::sync::Mutex<(Arc<[Figures]>, Duration)>,
    /// By data directory.
    pub(super) meters: Vec<super::usage::Meter>,
}

/// Ten minutes or a day of a queue.
#[derive(Debug, Serialize, Deserialize)]
pub struct QueueHistory {
    /// The queue now.
    pub figures: Figures,
    /// The time between two points.
    pub step_ms: u64,
    /// When each point of the series ended, Unix milliseconds.
    pub at_ms: Vec<u64>,
    /// The points.
    pub series: Series,
}

impl Broker {
    /// All queues, by name.
    pub(crate) fn survey(&self) -> Boxed<'_, Arc<[Figures]>> {
        boxed(async move {
            let inner = &self.inner;
            let asked = inner.time.elapsed();
            let mut last = inner.activity.last_survey.lock().await;
            if asked < last.1 {
                return Arc::clone(&last.0);
            }
            let surveys = inner.owners.all.iter().map(|owner| owners::ask(owner, Command::survey));
            let _ = timeout(WAIT_MAX, join_all(surveys)).await;
            let (registry, time) = (Arc::clone(&inner.registry), inner.time.clone());
            // Many queues take milliseconds: not on a thread that carries publishes.
            let all = spawn_blocking(move || registry.figures(&time).into());
            let all: Arc<[Figures]> = all.await.unwrap_or_default();
            // A few queues are always fresh, so that a caller sees what it has just done.
            let counted = u32::try_from(all.len().saturating_sub(100)).unwrap_or(u32::MAX);
            *last = (Arc::clone(&all), inner.time.elapsed() + KEPT_FOR_A_QUEUE * counted);
            all
        })
    }

    /// The last day or the last ten minutes, and when the history began in Unix milliseconds.
    ///
    /// # Errors
    /// No such queue.
    pub(crate) async fn history(
        &self,
        name: &QueueName,
        is_day: bool,
    ) -> Result<(QueueHistory, u64), Fault> {
        let (registry, time) = (&self.inner.registry, &self.inner.time);
        let listed = registry.find(name)?;
        self.survey().await;
        let (now, wall_ms, step) = (time.elapsed(), time.wall_ms(), registry.step());
        let series_step = if is_day { registry.day_step() } else { step };
        let (series, began) = listed.series(now.as_secs(), series_step, is_day);
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let on_the_wall =
            |second: &u64| wall_ms.saturating_sub(now_ms.saturating_sub(second * 1_000));
        let history = QueueHistory {
            figures: listed.figures(name, (now.as_secs(), step, wall_ms)),
            step_ms: series_step * 1_000,
            at_ms: series.seconds.iter().map(on_the_wall).collect(),
            series,
        };
        Ok((history, began.as_ref().map_or(wall_ms, on_the_wall)))
    }
}
