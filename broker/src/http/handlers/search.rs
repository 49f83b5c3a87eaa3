//! Finding messages, and why they fail.

use super::{Call, Given, field, limit, rates};
use crate::api::{FoundState, Search};
use crate::http::answer::Answer;
use crate::http::error::Problem;

pub(super) async fn search(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    // An empty field of a form asks for nothing.
    let text = |name| field(fields, name).filter(|text| !text.is_empty());
    let state = |name| {
        let all = "ready, delayed, retrying, in_flight, dead or finished";
        FoundState::named(name)
            .ok_or_else(|| Problem::invalid(format!("state is {name:?}; expected {all}")))
    };
    let header = |pair: &str| match pair.split_once(':') {
        Some((name, value)) => (name.to_owned(), Some(value.trim_start().to_owned())),
        None => (pair.to_owned(), None),
    };
    let search = Search {
        state: text("state").map(state).transpose()?,
        correlation_id: text("correlation_id").map(str::to_owned),
        header: text("header").map(header),
        text: text("text").map(str::to_owned),
        after: text("after").map(str::to_owned),
        limit: limit(fields)?,
    };
    let found = call.caller.search(call.queue()?, search).await?;
    rates::page(call, found, |found| Answer::json(200, &found)).await
}

pub(super) async fn run_now(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.run_now(call.queue()?, call.message()?).await?))
}

pub(super) async fn trace(call: &Call<'_>) -> Given {
    call.held(Answer::json(200, &call.caller.trace(call.queue()?, call.message()?).await?)).await
}

pub(super) async fn dead_groups(call: &Call<'_>) -> Given {
    let groups = call.caller.dead_groups(call.queue()?).await?;
    rates::page(call, groups, |groups| Answer::json(200, &groups)).await
}
