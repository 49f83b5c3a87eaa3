//! Queues: declared, shown, emptied, paused, deleted.

use super::{Call, Given, field, limit};
use crate::api::{Declared, QueueConfig};
use crate::http::answer::Answer;
use crate::http::condition::if_match;
use crate::http::error::Problem;
use crate::http::wire::{
    ConsumersResponse, DeclaredResponse, DeletedResponse, ExplainedResponse, PurgeOnly,
    PurgeRequest, QueueResponse, QueuesResponse, ReconcileRequest, request,
};
use crate::name::QueueName;
use crate::service::{Purge, QueueReport};
use http::header::ETAG;
use http::{HeaderName, Version};
use serde_json::{Map, Value};
use std::sync::atomic::Ordering;

/// The shard of a queue that is shown.
const SHARD: HeaderName = HeaderName::from_static("plimsoll-shard");

fn etag(revision: u64) -> String {
    format!("\"{revision}\"")
}

pub(super) async fn list(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let limit = limit(fields)?;
    if is_earlier_definitions(call) {
        call.peer.is_earlier_command.store(true, Ordering::Relaxed);
    }
    let found = call.caller.queues(field(fields, "after"), limit + 1).await?;
    let next = (found.len() > limit).then(|| found[limit - 1].name.as_str().to_owned());
    let queues = found.iter().take(limit).map(Into::into).collect();
    Ok(Answer::json(200, &QueuesResponse { queues, next, total: None }))
}

pub(super) async fn declare(mut call: Call<'_>) -> Given {
    let (wanted, body) = (if_match(&call.parts.headers)?, call.bytes().await?);
    let (settings, name) = (request::read_or_default(&body)?, call.queue()?);
    let named: Map<String, Value> = request::read_or_default(&body).unwrap_or_default();
    let named = named.into_iter().map(|(name, _)| name).collect();
    Ok(declared(name, call.caller.declare_config(name, settings, named, wanted).await?))
}

/// A merge patch of the settings.
pub(super) async fn change(mut call: Call<'_>) -> Given {
    let (wanted, patch) = (if_match(&call.parts.headers)?, call.json().await?);
    let name = call.queue()?;
    Ok(declared(name, call.caller.change_config(name, patch, wanted).await?))
}

fn declared(name: &QueueName, (settings, declared): (QueueConfig, Declared)) -> Answer {
    let status = if declared == Declared::Created { 201 } else { 200 };
    let give = DeclaredResponse::new(name.as_str(), settings, declared);
    Answer::json(status, &give).with(ETAG, &etag(give.revision))
}

/// Whether this is the very request with which `plimsoll definitions` of 0.2.0 lists the queues, before it reads each on the same
/// connection. That command names no version. Later ones pass on settings that they do not know, so add no other such guess.
fn is_earlier_definitions(call: &Call<'_>) -> bool {
    call.parts.uri.path_and_query().is_some_and(|asked| asked == "/api/v1/queue?limit=1000")
        && is_bare(call)
}

/// A proxy may put the requests of several clients on one connection, so each request must look like that command's.
fn is_bare(call: &Call<'_>) -> bool {
    let is_its_own = |name: &HeaderName| matches!(name.as_str(), "authorization" | "intended-path");
    call.parts.version == Version::HTTP_2 && call.parts.headers.keys().all(is_its_own)
}

/// That command exports all settings that it is shown, but applies only a file whose settings it knows. Lengths are shown where its
/// release had them, so that a queue made from the file has a limit too.
fn to_earlier_settings(settings: &mut QueueConfig) {
    let extra = std::mem::take(&mut settings.extra);
    if settings.max_messages == 0 {
        settings.max_messages = extra.max_ready.map_or(0, |max| max.max(1));
    }
    if settings.max_bytes == 0 {
        settings.max_bytes = extra.max_ready_bytes;
    }
}

pub(super) async fn show(call: &Call<'_>) -> Given {
    let QueueReport { view, totals, throttles, shard, extra, balance, .. } =
        call.caller.report(call.queue()?).await?;
    let mut shown = QueueResponse::new(&view, extra, totals, balance, throttles);
    if call.peer.is_earlier_command.load(Ordering::Relaxed) && is_bare(call) {
        to_earlier_settings(&mut shown.settings);
    }
    let mut answer = Answer::json(200, &shown);
    answer.headers.extend(shard.map(|shard| (SHARD, u16::from(shard).into())));
    Ok(answer.with(ETAG, &etag(view.summary.revision)))
}

pub(super) async fn delete(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let (name, wanted) = (call.queue()?, if_match(&call.parts.headers)?);
    let (deleted, is_known) = match super::flag(fields, "if_empty")? {
        true => call.caller.delete_if_empty(name, wanted, crate::api::Ignored::Nothing).await?,
        false => call.caller.delete(name, wanted).await?,
    };
    Ok(Answer::json(200, &DeletedResponse::new(&deleted, is_known)))
}

pub(super) async fn purge(mut call: Call<'_>) -> Given {
    let ask: PurgeRequest = call.json_or_default().await?;
    let which = match (ask.only, ask.filter) {
        (Some(PurgeOnly::Dead), filter) => Purge::Dead(filter.map(TryInto::try_into).transpose()?),
        (None, Some(_)) => return Err(Problem::invalid("filter needs \"only\": \"dead\"")),
        (None, None) if ask.dead => Purge::WaitingAndDead,
        (None, None) => Purge::Waiting,
    };
    Ok(Answer::json(200, &call.caller.purge(call.queue()?, which).await?))
}

pub(super) async fn reconcile(mut call: Call<'_>) -> Given {
    let ReconcileRequest { action } = call.json().await?;
    Ok(Answer::json(200, &call.caller.reconcile(call.queue()?, action).await?))
}

pub(super) async fn pause(call: &Call<'_>, paused: bool) -> Given {
    Ok(Answer::json(200, &call.caller.pause(call.queue()?, paused).await?))
}

pub(super) async fn explain(call: &Call<'_>) -> Given {
    let explained = call.caller.explain(call.queue()?).await?;
    Ok(Answer::json(200, &ExplainedResponse::from(&explained)))
}

pub(super) async fn consumers(call: &Call<'_>) -> Given {
    let consumers = call.caller.consumers(call.queue()?).await?;
    let consumers = consumers.iter().map(Into::into).collect();
    Ok(Answer::json(200, &ConsumersResponse { consumers }))
}
