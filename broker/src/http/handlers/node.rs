//! The node: what it is, how it is, its limits.

use super::{Call, number};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::condition::IfMatch;
use crate::http::error::{Code, Problem};
use crate::http::front::Front;
use crate::http::node_view::NodeResponse;
use crate::http::wire::{AttentionResponse, AuditResponse, SettingsResponse};
use crate::http::{limits, metrics};
use serde_json::Value;
use std::sync::Arc;

/// The most entries of one page of the audit log, and how many there are if nothing is said.
const AUDIT_MAX: usize = 1_000;
const AUDIT_DEFAULT: usize = 100;

const INDEX: &str = "\
Plimsoll: durable work queues.

  /api/v1/queue      queues
  /api/v1/node       levels, space, memory, counters
  /api/v1/attention  what an operator should know now
  /api/v1/audit      what was done to queues
  /metrics           numbers for Prometheus
  /healthz, /readyz  for probes
  /openapi.json      all routes, with their fields and errors
";

pub(super) fn index() -> Answer {
    Answer::text(200, INDEX)
}

pub(super) fn health() -> Answer {
    Answer::text(200, "ok\n")
}

pub(super) fn metrics<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Answer {
    let prefix = fields.first().map(|(_, prefix)| prefix.as_str());
    let text = metrics::text(call.front, &call.pass.grant, prefix);
    Answer::typed("text/plain; version=0.0.4; charset=utf-8", text)
}

pub(super) async fn show<B: Backend>(front: &Front<B>) -> Answer {
    let meter = Arc::clone(&front.meter);
    // The kernel counts descriptors one by one: not on a thread that carries publishes.
    let usage = tokio::task::spawn_blocking(move || meter.read()).await;
    Answer::json(200, &NodeResponse::of(front, usage.unwrap_or_default()))
}

pub(super) fn attention<B: Backend>(call: &Call<'_, B>) -> Answer {
    let certificates = call.front.common.certificates().flat_map(|of| of.attention());
    Answer::json(200, &AttentionResponse { items: call.scope().attention(certificates) })
}

pub(super) fn settings<B: Backend>(front: &Front<B>) -> Answer {
    let mut settings = front.common.settings.clone();
    for changed in front.backend.changed_limits() {
        match settings.iter_mut().find(|setting| setting.name == changed.name) {
            Some(setting) => *setting = changed,
            None => settings.push(changed),
        }
    }
    Answer::json(200, &SettingsResponse { settings })
}

pub(super) fn audit<B: Backend>(
    call: &Call<'_, B>,
    fields: &[(&str, String)],
) -> Result<Answer, Problem> {
    let field = |name| fields.iter().find(|(had, _)| *had == name).map(|(_, value)| value.as_str());
    let after = field("after").map(|text| number("after", text, 0, usize::MAX)).transpose()?;
    let limit = field("limit").map(|text| number("limit", text, 1, AUDIT_MAX)).transpose()?;
    let limit = limit.unwrap_or(AUDIT_DEFAULT);
    let mut entries = call.scope().audit(after.unwrap_or(0) as u64, limit + 1);
    let more = entries.len() > limit;
    entries.truncate(limit);
    let next = entries.last().filter(|_| more).map(|entry| entry.id);
    Ok(Answer::json(200, &AuditResponse { entries, next }))
}

pub(super) async fn set_limits<B: Backend>(
    mut call: Call<'_, B>,
    fields: &[(&str, String)],
) -> Result<Answer, Problem> {
    let keep = fields.first().map_or(Ok(false), |(_, text)| {
        text.parse()
            .map_err(|_| Problem::invalid(format!("keep is {text:?}; expected true or false")))
    })?;
    let wanted = IfMatch::of(&call.parts.headers)?;
    let patch: Value = call.json().await?;
    let _one_at_a_time = call.front.limits.lock().await;
    let backend = call.front.backend.clone();
    limits::check_match(&backend, wanted.as_ref())?;
    if keep {
        return Ok(limits::answer(&backend.keep_limits(patch).await?));
    }
    // Locks of the pool, under which others call the disk: not on a thread of the runtime.
    let changed =
        tokio::task::spawn_blocking(move || Ok(limits::answer(&backend.change_limits(&patch)?)));
    changed.await.unwrap_or_else(|_| {
        Err(Problem::new(Code::Internal, "internal error; the limits may have been changed"))
    })
}
