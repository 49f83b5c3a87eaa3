//! Queues with their figures: sorted, filtered, and over time.

use super::{Call, Given, field, limit, whole};
use crate::http::answer::Answer;
use crate::http::error::Problem;
use crate::http::wire::{QueueHistoryResponse, QueuesResponse};
use crate::json;
use crate::service::{Order, Selection};

/// Whether a list needs a survey. A plain one by name reads only memory.
pub(super) fn is_asked_for(fields: &[(&str, String)]) -> bool {
    fields.iter().any(|(name, _)| !matches!(*name, "after" | "limit"))
}

fn order(text: &str) -> Result<Order, Problem> {
    let found = Order::ALL.iter().find(|(name, _)| *name == text).map(|(_, order)| *order);
    found.ok_or_else(|| {
        let hint = json::hint(text, &Order::ALL.map(|(name, _)| name));
        Problem::invalid(format!("sort is {text:?}; {hint}"))
    })
}

pub(super) async fn list(call: &Call<'_>) -> Given {
    if field(call.fields, "after").is_some() {
        return Err(Problem::invalid("a list that is sorted or filtered takes offset, not after"));
    }
    let (order, limit) =
        (field(call.fields, "sort").map_or(Ok(Order::Name), order)?, limit(call.fields)?);
    let offset = usize::try_from(whole(call.fields, "offset")?.unwrap_or(0)).unwrap_or(usize::MAX);
    let [prefix, part] =
        ["prefix", "q"].map(|of| field(call.fields, of).unwrap_or_default().to_owned());
    let (page, total) =
        call.caller.survey(Selection { prefix, part, order, offset, limit }).await?;
    let queues = page.into_iter().map(Into::into).collect();
    Ok(Answer::json(200, &QueuesResponse { queues, next: None, total: Some(total as u64) }))
}

pub(in crate::http) async fn history(call: &Call<'_>) -> Given {
    let after = whole(call.fields, "after")?;
    let (history, since_ms) =
        call.caller.queue_history(call.queue()?, is_day(call.fields)?).await?;
    Ok(Answer::json(
        200,
        &QueueHistoryResponse {
            since_ms: Some(since_ms),
            ..QueueHistoryResponse::new(history, after)
        },
    ))
}

pub(super) fn is_day(fields: &[(&str, String)]) -> Result<bool, Problem> {
    match field(fields, "span") {
        None | Some("10m") => Ok(false),
        Some("24h") => Ok(true),
        Some(other) => Err(Problem::invalid(format!("span is {other:?}; expected 10m or 24h"))),
    }
}
