//! Topics: their logs, and replays.

use super::{Call, Given, field, number, rates, whole};
use crate::api::{LOG_PAGE_MAX, LogPage, Position};
use crate::http::answer::Answer;
use crate::http::error::Problem;
use crate::http::wire::{LogResponse, ReplayRequest};
use std::time::Duration;

pub(in crate::http) async fn read_log(call: &Call<'_>) -> Given {
    let from = field(call.fields, "from").map_or(Ok(Position::Earliest), str::parse);
    let from = from.map_err(|why| Problem::invalid(format!("from: {why}")))?;
    let max =
        field(call.fields, "max").map_or(Ok(100), |text| number("max", text, 1, LOG_PAGE_MAX))?;
    let wait = Duration::from_millis(whole(call.fields, "wait_ms")?.unwrap_or(0));
    let _waiting = (!wait.is_zero()).then(|| call.admit_consumer()).transpose()?;
    let found = call.caller.read_log(call.queue()?, from, wait, max).await?;
    let encode = |LogPage { messages, next }| {
        let messages = messages.iter().map(Into::into).collect();
        Answer::json(200, &LogResponse { messages, next: next.to_string() })
    };
    rates::page_with_payloads(call, found, |_| 0, encode).await
}

pub(in crate::http) async fn replay(call: &mut Call<'_>) -> Given {
    let ReplayRequest { from } = call.json().await?;
    Ok(Answer::json(200, &call.caller.replay(call.queue()?, from).await?))
}
