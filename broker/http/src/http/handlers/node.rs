//! The node: what it is, how it is, its limits.

use super::{Call, Given, field, limit, whole};
use crate::http::answer::Answer;
use crate::http::condition::if_match;
use crate::http::error::Problem;
use crate::http::node_view::NodeResponse;
use crate::http::wire::{AttentionResponse, AuditResponse, SettingsResponse};
use crate::service::limits_tag;
use http::header::ETAG;
use plimsoll::Limits;

pub(super) const INDEX: &str = "\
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

pub(super) async fn metrics(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let text = call.caller.metrics(fields.first().map(|(_, prefix)| prefix.as_str())).await?;
    Ok(Answer::typed("text/plain; version=0.0.4; charset=utf-8", text))
}

pub(super) async fn show(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &NodeResponse::of(call.front, call.caller.node().await?).await))
}

pub(super) fn history(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let (caller, after) = (call.caller, whole(fields, "after")?);
    let history = if super::survey::is_day(fields)? {
        caller.node_day(after)
    } else {
        caller.node_history(after)
    };
    Ok(Answer::json(200, &history?))
}

pub(super) async fn attention(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &AttentionResponse { items: call.caller.attention().await? }))
}

pub(super) fn settings(call: &Call<'_>) -> Given {
    Ok(Answer::json(200, &SettingsResponse { settings: call.caller.settings()? }))
}

pub(super) fn audit(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let (after, limit) = (whole(fields, "after")?, limit(fields)?);
    let mut entries = match field(fields, "order") {
        None | Some("oldest") => call.caller.audit(after.unwrap_or(0), limit + 1)?,
        Some("newest") => {
            let all = call.caller.audit(0, usize::MAX)?.into_iter().rev();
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
pub(super) fn flag(fields: &[(&str, String)], name: &str) -> Result<bool, Problem> {
    field(fields, name).map_or(Ok(false), |text| {
        text.parse()
            .map_err(|_| Problem::invalid(format!("{name} is {text:?}; expected true or false")))
    })
}

fn tagged(limits: &Limits) -> Answer {
    Answer::json(200, limits).with(ETAG, &format!("\"{}\"", limits_tag(limits)))
}

pub(super) fn limits(call: &Call<'_>) -> Given {
    Ok(tagged(&call.caller.limits()?))
}

pub(super) async fn set_limits(mut call: Call<'_>, fields: &[(&str, String)]) -> Given {
    let (keep, wanted) = (flag(fields, "keep")?, if_match(&call.parts.headers)?);
    Ok(tagged(&call.caller.change_limits(call.json().await?, keep, wanted).await?))
}
