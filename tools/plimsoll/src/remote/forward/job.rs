//! One delivery: how it is settled, and its line of output.

use super::breaker::MOMENT;
use super::verdict::Verdict;
use crate::output;
use crate::remote::queue::printable;
use plimsoll_client::{Delivery, Error, Nack, Settled};
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) delivery: Delivery,
    pub(super) status: Option<u16>,
    pub(super) error: Option<String>,
    /// How long its call took.
    pub(super) took: Duration,
}

/// What became of a delivery.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    id: String,
    attempt: u32,
    pub(super) result: Verdict,
    status: Option<u16>,
    error: Option<String>,
    hold_ms: Option<u64>,
    /// Why the broker has not confirmed the result.
    #[serde(skip)]
    unsettled: Option<Error>,
}

impl Job {
    pub(super) const fn new(delivery: Delivery) -> Self {
        Self { delivery, status: None, error: None, took: Duration::ZERO }
    }

    /// `back_off` replaces the queue's delay after a failure.
    pub(super) async fn settle(self, verdict: Verdict, back_off: Option<Duration>) -> Report {
        let (report, delivery) = self.end(verdict, MOMENT);
        let error = report.error.as_deref().unwrap_or_default();
        let settled = match (verdict, back_off) {
            (Verdict::Done, _) => delivery.ack().await,
            (Verdict::Held, _) => delivery.nack().hold(MOMENT).await,
            (Verdict::Failed, Some(delay)) => delivery.nack().error(error).delay(delay).await,
            (Verdict::Failed, None) => delivery.nack().error(error).await,
            (Verdict::Rejected, _) => delivery.reject().error(error).await,
        };
        report.after(settled)
    }

    /// Lets others pass it for so long.
    pub(super) async fn postpone(self, time: Duration) -> Report {
        let (report, delivery) = self.end(Verdict::Held, time);
        let settled = delivery.postpone(time, report.error.as_deref().unwrap_or_default()).await;
        report.after(settled)
    }

    /// Holds its key or the whole queue. `explain` shows the error.
    pub(super) async fn wait(self, time: Duration, hold: fn(Nack, Duration) -> Nack) -> Report {
        let (report, delivery) = self.end(Verdict::Held, time);
        let nack = delivery.nack().error(report.error.as_deref().unwrap_or_default());
        report.after(hold(nack, time).await)
    }

    fn end(self, result: Verdict, hold: Duration) -> (Report, Delivery) {
        let Self { delivery, status, error, .. } = self;
        let hold_ms = u64::try_from(hold.as_nanos().div_ceil(1_000_000))
            .ok()
            .filter(|_| result == Verdict::Held);
        let (id, attempt) = (delivery.id.to_string(), delivery.attempts);
        (Report { id, attempt, result, status, error, hold_ms, unsettled: None }, delivery)
    }
}

impl Report {
    pub(super) const fn is_settled(&self) -> bool {
        self.unsettled.is_none()
    }

    fn after(self, settled: Result<Settled, Error>) -> Self {
        Self { unsettled: settled.err(), ..self }
    }

    pub(super) fn print(&self, log: &output::Log, as_json: bool) {
        let Self { id, attempt, .. } = self;
        if let Some(error) = &self.unsettled {
            output::note(format_args!("message {id} may be posted again: {error}"));
        }
        let why = printable(self.error.as_deref().unwrap_or("not sent"));
        log.line(match self.result {
            _ if as_json => json!(self).to_string(),
            Verdict::Done => format!("{id} done"),
            Verdict::Held => format!("{id} held for {} ms: {why}", self.hold_ms.unwrap_or(0)),
            Verdict::Failed => format!("{id} failed in attempt {attempt}: {why}"),
            Verdict::Rejected => format!("{id} rejected: {why}"),
        });
    }
}
