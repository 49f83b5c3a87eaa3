//! The metrics of `--metrics-listen`.

use super::verdict::Verdict;
use plimsoll_broker_core::service::MetricsText;

#[derive(Debug, Default)]
pub(super) struct Metrics {
    /// In the order of [`Verdict`].
    deliveries: [u64; 4],
}

impl Metrics {
    pub(super) const fn count(&mut self, verdict: Verdict) {
        self.deliveries[verdict as usize] += 1;
    }

    pub(super) fn text(&self, queue: &str, remaining: Option<u64>, failures: u32) -> String {
        let (mut text, queue) = (MetricsText(String::new(), "plimsoll_forward"), ("queue", queue));
        text.family("target_remaining", "gauge", "Calls left of the target's tightest budget.");
        remaining.inspect(|calls| text.sample("target_remaining", &[queue], calls));
        text.family("target_failures", "gauge", "Calls that have failed since the last success.");
        text.sample("target_failures", &[queue], failures);
        text.family("deliveries_total", "counter", "Deliveries by result.");
        for (result, count) in ["done", "held", "failed", "rejected"].iter().zip(self.deliveries) {
            text.sample("deliveries_total", &[queue, ("result", result)], count);
        }
        text.0
    }
}
