//! Finding messages, and why they fail.

use super::{Call, Given, field, limit, rates};
use crate::api::{Fit, FoundState, Search, Seq};
use crate::http::answer::Answer;
use crate::http::error::Problem;

pub(in crate::http) async fn search(call: &Call<'_>) -> Given {
    // An empty field of a form asks for nothing.
    let text = |name| field(call.fields, name).filter(|text| !text.is_empty());
    let state = |name| {
        let all = "ready, delayed, retrying, in_flight, dead or finished";
        FoundState::named(name)
            .ok_or_else(|| Problem::invalid(format!("state is {name:?}; expected {all}")))
    };
    let header = |pair: &str| match pair.split_once([':', '=']) {
        Some((name, value)) => (name.trim().to_owned(), Some(value.trim_start().to_owned())),
        None => (pair.to_owned(), None),
    };
    let fit = |name| match name {
        "whole" => Ok(Fit::Whole),
        "inside" => Ok(Fit::Inside),
        _ => Err(Problem::invalid(format!("match is {name:?}; expected whole or inside"))),
    };
    let ids = text("ids").into_iter().flat_map(|all| all.split(','));
    let ids: Result<_, _> = ids.map(|id| id.trim().parse().map(Seq)).collect();
    let is_newest_first = match text("order") {
        None | Some("oldest") => false,
        Some("newest") => true,
        Some(other) => {
            return Err(Problem::invalid(format!("order is {other:?}; expected oldest or newest")));
        }
    };
    let group = text("group").map(|id| id.parse().map(Seq)).transpose();
    let query = Search {
        is_newest_first,
        group: group.map_err(|_| Problem::invalid("group: expected the id of a message"))?,
        state: text("state").map(state).transpose()?,
        correlation_id: text("correlation_id").map(str::to_owned),
        header: text("header").map(header),
        text: text("text").map(str::to_owned),
        after: text("after").map(str::to_owned),
        limit: limit(call.fields)?,
        typed_header: text("header").map(str::to_owned),
        job: text("job").map(str::to_owned),
        fit: text("match").map(fit).transpose()?,
        ids: ids.map_err(|_| Problem::invalid("ids: expected numbers with commas between them"))?,
    };
    let found = call.caller.search(call.queue()?, query).await?;
    rates::page(call, found, |found| Answer::json(200, &found)).await
}

pub(in crate::http) async fn run_now(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.run_now(call.queue()?, call.message()?).await?))
}

pub(in crate::http) async fn trace(call: &Call<'_>) -> Given {
    call.held(Answer::json(200, &call.caller.trace(call.queue()?, call.message()?).await?)).await
}

pub(in crate::http) async fn dead_groups(call: &Call<'_>) -> Given {
    let groups = call.caller.dead_groups(call.queue()?).await?;
    rates::page(call, groups, |groups| Answer::json(200, &groups)).await
}
