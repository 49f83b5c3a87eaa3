//! Queues: declared, shown, emptied, paused, deleted.

use super::{Call, Given, field, limit};
use crate::api::{Declared, QueueSettings};
use crate::http::answer::Answer;
use crate::http::condition::if_match;
use crate::http::error::Problem;
use crate::http::wire::{
    ConsumersResponse, DeclaredResponse, DeletedResponse, ExplainedResponse, PurgeOnly,
    PurgeRequest, QueueResponse, QueuesResponse, ReconcileRequest, request,
};
use crate::name::QueueName;
use crate::service::{Purge, QueueReport};
use http::HeaderName;
use http::header::ETAG;
use serde_json::{Map, Value};

/// The shard of a queue that is shown.
const SHARD: HeaderName = HeaderName::from_static("plimsoll-shard");

fn etag(revision: u64) -> String {
    format!("\"{revision}\"")
}

pub(in crate::http) async fn list(call: &Call<'_>) -> Given {
    if super::survey::is_asked_for(call.fields) {
        return super::survey::list(call).await;
    }
    let limit = limit(call.fields)?;
    let found = call.caller.queues(field(call.fields, "after"), limit + 1).await?;
    let next = (found.len() > limit).then(|| found[limit - 1].name.as_str().to_owned());
    let queues = found.iter().take(limit).map(Into::into).collect();
    Ok(Answer::json(200, &QueuesResponse { queues, next, total: None }))
}

pub(in crate::http) async fn declare(call: &mut Call<'_>) -> Given {
    let (wanted, body) = (if_match(&call.parts.headers)?, call.bytes().await?);
    let (settings, name) = (request::read_or_default(&body)?, call.queue()?);
    let named: Map<String, Value> = request::read_or_default(&body).unwrap_or_default();
    let inner = named.iter().flat_map(|(name, value)| {
        value
            .as_object()
            .into_iter()
            .flat_map(Map::keys)
            .map(move |inner| format!("{name}/{inner}"))
    });
    let named = named.keys().cloned().chain(inner).collect();
    Ok(declared(name, call.caller.declare(name, settings, named, wanted).await?))
}

/// A merge patch of the settings.
pub(in crate::http) async fn change(call: &mut Call<'_>) -> Given {
    let (wanted, patch) = (if_match(&call.parts.headers)?, call.json().await?);
    let name = call.queue()?;
    Ok(declared(name, call.caller.change(name, patch, wanted).await?))
}

fn declared(name: &QueueName, (settings, declared): (QueueSettings, Declared)) -> Answer {
    let status = if declared == Declared::Created { 201 } else { 200 };
    let give = DeclaredResponse::new(name.as_str(), settings, declared);
    Answer::json(status, &give).with(ETAG, &etag(give.revision))
}

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    let QueueReport { view, totals, throttles, shard, balance } =
        call.caller.show(call.queue()?).await?;
    let dead_letters_from = call.caller.sending_letters_to(&view.summary.name);
    let shown = QueueResponse {
        dead_letters_from,
        ..QueueResponse::new(&view, totals, balance, throttles)
    };
    let mut answer = Answer::json(200, &shown);
    answer.headers.extend(shard.map(|shard| (SHARD, u16::from(shard).into())));
    Ok(answer.with(ETAG, &etag(view.summary.revision)))
}

pub(in crate::http) async fn delete(call: &Call<'_>) -> Given {
    let (name, wanted) = (call.queue()?, if_match(&call.parts.headers)?);
    let (deleted, is_known) = match super::flag(call.fields, "if_empty")? {
        true => call.caller.delete_if_empty(name, wanted, crate::api::Ignored::Nothing).await?,
        false => call.caller.delete(name, wanted).await?,
    };
    Ok(Answer::json(200, &DeletedResponse::new(&deleted, is_known)))
}

pub(in crate::http) async fn purge(call: &mut Call<'_>) -> Given {
    let ask: PurgeRequest = call.json_or_default().await?;
    let which = match (ask.only, ask.filter) {
        (Some(PurgeOnly::Dead), filter) => Purge::Dead(filter.map(TryInto::try_into).transpose()?),
        (None, Some(_)) => return Err(Problem::invalid("filter needs \"only\": \"dead\"")),
        (None, None) if ask.dead => Purge::WaitingAndDead,
        (None, None) => Purge::Waiting,
    };
    Ok(Answer::json(200, &call.caller.purge(call.queue()?, which).await?))
}

pub(in crate::http) async fn reconcile(call: &mut Call<'_>) -> Given {
    let ReconcileRequest { action } = call.json().await?;
    Ok(Answer::json(200, &call.caller.reconcile(call.queue()?, action).await?))
}

pub(in crate::http) async fn pause(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.pause(call.queue()?, true).await?))
}

pub(in crate::http) async fn resume(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &call.caller.pause(call.queue()?, false).await?))
}

pub(in crate::http) async fn explain(call: &Call<'_>) -> Given {
    let explained = call.caller.explain(call.queue()?).await?;
    Ok(Answer::json(200, &ExplainedResponse::from(&explained)))
}

pub(in crate::http) async fn consumers(call: &Call<'_>) -> Given {
    let consumers = call.caller.consumers(call.queue()?).await?;
    let consumers = consumers.iter().map(Into::into).collect();
    Ok(Answer::json(200, &ConsumersResponse { consumers }))
}
