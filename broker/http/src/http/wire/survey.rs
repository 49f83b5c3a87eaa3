//! Queues at a glance, and over time.

use super::SummaryResponse;
use super::response::WaitsResponse;
use crate::api::QueueTotals;
use crate::service::{Concern, Figures, QueueHistory, Series};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A queue at a glance.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Figures"))]
pub struct FiguresResponse {
    /// Its problems, the worst first.
    pub concerns: Vec<Concern>,
    /// The reasons for these, as `explain` gives them.
    // A leader of an earlier version gives none.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(!default))]
    pub reasons: Vec<WaitsResponse>,
    /// The age of the oldest ready message, from its publish or the end of its delay. Null if there is none, or it is not known.
    pub oldest_ready_ms: Option<u64>,
    /// Consumers that wait, hold messages, or have asked in the last 30 s.
    pub consumers: u64,
    /// Bytes of its files, or of its messages if the token may not see the node.
    pub bytes_on_disk: u64,
    /// The data directory that has them.
    pub data_dir: u16,
    /// Over the last ten seconds, as are the other rates.
    pub published_per_second: f64,
    pub delivered_per_second: f64,
    pub acked_per_second: f64,
    pub totals: QueueTotals,
}

impl From<Figures> for SummaryResponse {
    fn from(of: Figures) -> Self {
        let [published_per_second, delivered_per_second, acked_per_second, _] = of.rates;
        let mut summary = Self::from(&of.summary);
        summary.figures = Some(FiguresResponse {
            concerns: of.concerns(),
            reasons: of
                .explained
                .problems()
                .map(|(concern, waits)| (Some(concern), waits).into())
                .collect(),
            oldest_ready_ms: of.oldest_ready_ms,
            consumers: of.consumers,
            bytes_on_disk: of.bytes_on_disk,
            data_dir: of.data_dir,
            published_per_second,
            delivered_per_second,
            acked_per_second,
            totals: of.totals,
        });
        summary
    }
}

/// The last ten minutes or the last day of a queue, as columns of equal length.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueHistory"))]
pub struct QueueHistoryResponse {
    pub queue: SummaryResponse,
    /// The time between two points: 2 s or 5 minutes, and more with many queues.
    pub step_ms: u64,
    /// When each point ended, Unix milliseconds.
    pub at_ms: Vec<u64>,
    /// Per second, as are the next three.
    pub published: Vec<f64>,
    pub delivered: Vec<f64>,
    pub acked: Vec<f64>,
    pub dead: Vec<f64>,
    /// Messages that were ready.
    pub ready: Vec<u64>,
    /// When the history began, Unix milliseconds: with the queue, a restart or a failover.
    pub since_ms: Option<u64>,
}

impl QueueHistoryResponse {
    pub(in crate::http) fn new(of: QueueHistory, after: Option<u64>) -> Self {
        let QueueHistory { figures, step_ms, mut at_ms, series } = of;
        let Series { rates, mut ready, .. } = series;
        // The time of a point varies by a millisecond from one request to the next.
        let is_old = |at: &u64| after.is_some_and(|after| at.saturating_sub(step_ms / 2) <= after);
        let from = at_ms.partition_point(is_old);
        let [published, delivered, acked, dead] = rates.map(|mut column| column.split_off(from));
        let (at_ms, ready) = (at_ms.split_off(from), ready.split_off(from));
        Self {
            queue: figures.into(),
            step_ms,
            at_ms,
            published,
            delivered,
            acked,
            dead,
            ready,
            since_ms: None,
        }
    }
}
