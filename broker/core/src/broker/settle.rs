//! Ends or renews deliveries by their receipts.

use super::{Broker, dead};
use crate::api::{
    Fault, HOLD_MAX, Hold, RETRY_DELAY_MAX, SETTLE_MAX, Settle, Settled, Settlement, TRACE_MAX,
    Verb, bounds,
};
use crate::event::ERROR_MAX;
use crate::name::QueueName;
use crate::owner::{Command, Notes, Report};
use std::sync::Arc;
use std::time::Duration;

const GAP: &str = "\n[...]\n";

/// Python puts the cause at the end of a trace, and most others at the start. So a long one loses its middle.
fn shortened_trace(trace: &str) -> Arc<str> {
    if trace.len() <= TRACE_MAX {
        return trace.into();
    }
    let half = (TRACE_MAX - GAP.len()) / 2;
    let (start, end) =
        (trace.floor_char_boundary(half), trace.ceil_char_boundary(trace.len() - half));
    [&trace[..start], GAP, &trace[end..]].concat().into()
}

fn check_receipts(receipts: &[String]) -> Result<(), Fault> {
    if receipts.is_empty() || receipts.len() > SETTLE_MAX {
        let said = format!("{} receipts, 1 to {SETTLE_MAX} are allowed", receipts.len());
        return Err(Fault::Invalid(said.into()));
    }
    Ok(())
}

#[doc(hidden)]
impl Broker {
    /// Settles deliveries: one append, and a result for each receipt. Goes on when the caller leaves.
    ///
    /// # Errors
    /// No such queue, a number out of bounds, or of storage.
    pub async fn settle(&self, name: &QueueName, request: Settle) -> Result<Settlement, Fault> {
        check_receipts(&request.receipts)?;
        // The rare cases are boxed, so that a plain ack carries a small future.
        match request {
            Settle { hold: Some(hold), receipts, error, .. } => {
                Box::pin(self.hold(name, receipts, hold, error.unwrap_or_default())).await
            }
            Settle { result: Some(result), mut receipts, .. } => {
                Box::pin(self.ack_with_result(name, receipts.swap_remove(0), &result)).await
            }
            Settle { verb: Some(verb), receipts, error, trace, .. } if !request.renews() => {
                if let Verb::NackAfter(delay) = verb {
                    bounds::duration("delay_ms", delay, Duration::ZERO, RETRY_DELAY_MAX)?;
                }
                let error = error.as_deref().and_then(dead::shortened);
                let trace = trace.as_deref().filter(|trace| !trace.is_empty()).map(shortened_trace);
                let notes = Notes { error, trace, result: None };
                Ok(self.end_deliveries(name, verb, receipts, notes).await?.into())
            }
            renewal => Box::pin(self.renew(name, renewal)).await,
        }
    }

    pub(super) async fn end_deliveries(
        &self,
        name: &QueueName,
        verb: Verb,
        receipts: Vec<String>,
        notes: Notes,
    ) -> Result<Vec<Settled>, Fault> {
        let settle = |queue, answer| Command::Settle(queue, verb, receipts, notes, answer);
        self.checked(name, self.ask(name, settle).await?).await
    }

    async fn renew(&self, name: &QueueName, request: Settle) -> Result<Settlement, Fault> {
        let Settle { verb, receipts, progress, .. } = request;
        let mut settlement = Settlement::from(vec![Settled::Done; receipts.len()]);
        if let Some(verb @ Verb::Extend(lease)) = verb {
            bounds::lease(lease)?;
            settlement.results =
                self.end_deliveries(name, verb, receipts.clone(), Notes::default()).await?;
        }
        if verb.is_none() || !progress.is_empty() || settlement.results.contains(&Settled::Gone) {
            settlement.update(self.note_progress(name, receipts, progress).await?);
        }
        Ok(settlement)
    }

    /// Also says which deliveries are cancelled.
    pub(crate) async fn note_progress(
        &self,
        name: &QueueName,
        receipts: Vec<String>,
        mut progress: Vec<Option<String>>,
    ) -> Result<Vec<(Settled, bool)>, Fault> {
        check_receipts(&receipts)?;
        progress.resize(receipts.len(), None);
        let reports: Vec<Report> = receipts.into_iter().zip(progress).collect();
        let results =
            self.look(name, |queue, answer| Command::progress(queue, reports, answer)).await?;
        // Nothing was written, so a leader that was replaced would not have noticed.
        if results.iter().any(|(result, _)| *result != Settled::Done) {
            self.check_owned(name).await?;
        }
        Ok(results)
    }

    async fn hold(
        &self,
        name: &QueueName,
        receipts: Vec<String>,
        hold: Hold,
        mut error: String,
    ) -> Result<Settlement, Fault> {
        bounds::duration("hold_ms", hold.time, Duration::from_millis(1), HOLD_MAX)?;
        error.truncate(error.floor_char_boundary(ERROR_MAX));
        let nack = |queue, answer| Command::hold(queue, receipts, hold, error.clone(), answer);
        let results = self.checked(name, self.ask(name, nack).await?).await?;
        if !error.is_empty() && results.contains(&Settled::Done) {
            // The hold stands without it.
            let _ = self.note_hold(name, error, hold.time).await;
        }
        Ok(results.into())
    }

    /// Keeps the cause of a hold for `explain`.
    pub(crate) async fn note_hold(
        &self,
        name: &QueueName,
        mut error: String,
        time: Duration,
    ) -> Result<(), Fault> {
        error.truncate(error.floor_char_boundary(ERROR_MAX));
        self.ask(name, |queue, answer| Command::note_hold(queue, error, time.min(HOLD_MAX), answer))
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_trace_keeps_both_ends() {
        let trace = shortened_trace(&format!("first {} last", "é".repeat(TRACE_MAX)));
        assert!(trace.starts_with("first é") && trace.ends_with("é last") && trace.contains(GAP));
        assert!((TRACE_MAX - 4..=TRACE_MAX).contains(&trace.len()));
    }
}
