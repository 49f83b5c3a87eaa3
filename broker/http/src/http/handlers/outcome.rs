//! What became of messages.

use super::{Call, Given, field, limit, whole};
use crate::http::answer::Answer;
use crate::http::wire::{FinishedResponse, OutcomeResponse};
use crate::service::Standing;
use std::time::Duration;

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    let (name, seq) = (call.queue()?, call.message()?);
    let wait = Duration::from_millis(whole(call.fields, "wait_ms")?.unwrap_or(0));
    let standing = call.caller.outcome(name, seq, wait).await?;
    let status = if matches!(standing, Standing::Open { .. }) { 202 } else { 200 };
    let mut response = OutcomeResponse::new(name, seq, standing);
    if response.state.as_deref() == Some("in_flight") {
        response.running = call.caller.running(name, seq).await?;
    }
    // The first attempt cannot have failed while it runs.
    let running = u32::from(response.state.as_deref() == Some("in_flight"));
    if status == 202 && response.attempts > running {
        response.error = call.caller.last_error(name, seq).await?;
    }
    call.held(Answer::json(status, &response)).await
}

pub(in crate::http) async fn list(call: &Call<'_>) -> Given {
    let (limit, before) = (limit(call.fields)?, whole(call.fields, "after")?.unwrap_or(u64::MAX));
    let found = call.caller.finished(field(call.fields, "queue"), before, limit + 1).await?;
    let next = (found.len() > limit).then(|| found[limit - 1].0);
    let finished =
        found.iter().take(limit).map(|(_, name, of)| OutcomeResponse::finished(name, of));
    Ok(Answer::json(200, &FinishedResponse { finished: finished.collect(), next }))
}
