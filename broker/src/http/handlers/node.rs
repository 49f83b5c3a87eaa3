//! The node: what it is, how it is, its limits.

use super::{Call, field, limit, whole};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::condition::IfMatch;
use crate::http::error::{Code, Problem};
use crate::http::front::Front;
use crate::http::node_view::NodeResponse;
use crate::http::wire::{AttentionResponse, AuditResponse, SettingsResponse};
use crate::http::{limits, metrics};
use serde_json::Value;

const INDEX: &str = "\
Plimsoll: durable work queues.

  /api/v1/queue      queues
  /api/v1/node       levels, space, memory, counters
  /api/v1/attention  what an operator should know now
  /api/v1/audit      what was done to queues
  /api/v1/events     what happens, as it happens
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

pub(super) async fn metrics<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Answer {
    let prefix = fields.first().map(|(_, prefix)| prefix.as_str());
    let text = metrics::text(call.front, &call.pass.grant, prefix).await;
    Answer::typed("text/plain; version=0.0.4; charset=utf-8", text)
}

pub(super) async fn show<B: Backend>(front: &Front<B>) -> Answer {
    Answer::json(200, &NodeResponse::of(front, front.usage().await))
}

pub(super) fn history<B: Backend>(
    call: &Call<'_, B>,
    fields: &[(&str, String)],
) -> Result<Answer, Problem> {
    Ok(Answer::json(200, &call.front.history.after(whole(fields, "after")?)))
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
    let (after, limit) = (whole(fields, "after")?, limit(fields)?);
    let mut entries = match field(fields, "order") {
        None | Some("oldest") => call.scope().audit(after.unwrap_or(0), limit + 1),
        Some("newest") => {
            let all = call.scope().audit(0, usize::MAX).into_iter().rev();
            all.filter(|entry| after.is_none_or(|after| entry.id < after)).take(limit + 1).collect()
        }
        Some(other) => {
            return Err(Problem::invalid(format!("order is {other:?}; expected oldest or newest")));
        }
    };
    let more = entries.len() > limit;
    entries.truncate(limit);
    let next = entries.last().filter(|_| more).map(|entry| entry.id);
    Ok(Answer::json(200, &AuditResponse { entries, next }))
}

/// Whether a change is to outlast restarts.
pub(super) fn keep(fields: &[(&str, String)]) -> Result<bool, Problem> {
    field(fields, "keep").map_or(Ok(false), |text| {
        text.parse()
            .map_err(|_| Problem::invalid(format!("keep is {text:?}; expected true or false")))
    })
}

pub(super) async fn set_limits<B: Backend>(
    mut call: Call<'_, B>,
    fields: &[(&str, String)],
) -> Result<Answer, Problem> {
    let keep = keep(fields)?;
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
