//! Throttles: declared, held, looked at.

use super::{Call, Given, number};
use crate::api::Declaration;
use crate::http::answer::Answer;
use crate::http::error::Problem;
use crate::http::wire::{
    ActiveThrottlesResponse, HoldRequest, ThrottlesRequest, ThrottlesResponse,
};
use std::time::Duration;

const TOP_DEFAULT: usize = 10;
const TOP_MAX: usize = 100;

pub(in crate::http) async fn declare(call: &mut Call<'_>) -> Given {
    let ThrottlesRequest { session, throttles, lapse_ms } = call.json().await?;
    if session.is_none() && throttles.is_empty() {
        return Err(Problem::invalid(
            "an empty list of throttles ends a session, so the field session is needed",
        ));
    }
    let mut declaration = Declaration::new(session.as_deref(), None, throttles)?;
    if let Some(lapse_ms) = lapse_ms {
        declaration = declaration.lapsing_after(Duration::from_millis(lapse_ms))?;
    }
    let throttles = call.caller.declare_throttles(call.queue()?, declaration).await?;
    Ok(Answer::json(200, &ActiveThrottlesResponse { throttles }))
}

pub(in crate::http) async fn list(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &ThrottlesResponse { throttles: call.caller.throttles().await? }))
}

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    let top = call
        .fields
        .first()
        .map_or(Ok(TOP_DEFAULT), |(name, text)| number(name, text, 0, TOP_MAX))?;
    Ok(Answer::json(200, &call.caller.throttle(call.throttle()?, top).await?))
}

pub(in crate::http) async fn bucket(call: &Call<'_>) -> Given {
    let key = call.fields.iter().map(|(_, value)| value.clone()).collect();
    Ok(Answer::json(200, &call.caller.bucket(call.throttle()?, key).await?))
}

pub(in crate::http) async fn hold(call: &mut Call<'_>) -> Given {
    let HoldRequest { key, for_ms } = call.json().await?;
    let held = call.caller.hold_bucket(call.throttle()?, key, Duration::from_millis(for_ms));
    Ok(Answer::json(200, &held.await?))
}
