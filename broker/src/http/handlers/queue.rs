//! Queues: declared, shown, emptied, paused, deleted.

use super::{Call, field, limit};
use crate::access::Right;
use crate::api::{Declared, Fault, QueueSettings, QueueView};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::condition::IfMatch;
use crate::http::error::{Code, Problem};
use crate::http::scope::Scope;
use crate::http::settings;
use crate::http::wire::{
    ConsumersResponse, DeclaredResponse, DeletedResponse, ExplainedResponse, PurgeOnly,
    PurgeRequest, QueueResponse, QueuesResponse, request,
};
use crate::json;
use crate::name::QueueName;
use http::header::ETAG;
use serde_json::Value;

type Given = Result<Answer, Problem>;

const LIST_MAX: usize = 1_000;
/// How often a change is tried that others come before.
const TRIES: usize = 10;

fn etag(revision: u64) -> String {
    format!("\"{revision}\"")
}

pub(super) async fn list<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let limit = limit(fields)?;
    let mut queues = call.scope().list(field(fields, "after"), limit + 1);
    let more = queues.len() > limit;
    queues.truncate(limit);
    if let Some(relay) = call.relay() {
        let all = relay.survey().await;
        for queue in &mut queues {
            if let Ok(at) = all.binary_search_by(|of| of.summary.name.cmp(&queue.name)) {
                *queue = call.scope().figures(all[at].clone()).summary;
            }
        }
    }
    let last = queues.last().filter(|_| more);
    let next = last.map(|queue| queue.name.as_str().to_owned());
    Ok(Answer::json(
        200,
        &QueuesResponse { queues: queues.iter().map(Into::into).collect(), next, total: None },
    ))
}

pub(super) async fn declare<B: Backend>(mut call: Call<'_, B>) -> Given {
    let wanted = IfMatch::of(&call.parts.headers)?;
    let body = call.bytes().await?;
    let asked: QueueSettings = request::read_or_default(&body)?;
    asked.check().map_err(|error| Problem::invalid(error.to_string()))?;
    let kept = settings::left_out(&body);
    let scope = &call.scope();
    let name = call.queue()?;
    scope.check_target(&asked)?;
    if !scope.grant.has(Right::Declare) {
        if let Some(view) = there(scope, name).await?
            && settings::keeping(&asked, &view.settings, &kept)? == view.settings
        {
            let revision = held(wanted.as_ref().unwrap_or(&IfMatch::Any), name, Some(&view))?;
            return Ok(answered(name, view.settings, Declared::Same(revision)));
        }
        let why =
            "the queue is missing or has other settings, and the token lacks the right declare";
        return Err(Problem::new(Code::Forbidden, why));
    }
    let single = wanted.as_ref().and_then(IfMatch::single);
    for _ in 0..TRIES {
        // One revision is checked by the broker itself, with the change.
        let view = match (&wanted, single) {
            (None, _) | (Some(_), Some(_)) if kept.is_empty() => None,
            _ => there(scope, name).await?,
        };
        let at = match (&wanted, single, &view) {
            (None, _, _) => None,
            (Some(_), Some(single), _) => Some(single),
            (Some(wanted), None, view) => Some(held(wanted, name, view.as_ref())?),
        };
        let settings = match &view {
            Some(view) => settings::keeping(&asked, &view.settings, &kept)?,
            None => asked.clone(),
        };
        match scope.declare(name, settings.clone(), at).await {
            Ok(declared) => return Ok(answered(name, settings, declared)),
            Err(Fault::OtherRevision { .. }) if single.is_none() => {}
            Err(Fault::OtherSettings { queue, revision }) => {
                let changed = view.is_some_and(|view| view.summary.revision != revision);
                if !changed {
                    let fault = Fault::OtherSettings { queue, revision };
                    return Err(conflict(scope, name, &settings, fault).await);
                }
            }
            Err(fault) => return Err(fault.into()),
        }
    }
    Err(restless())
}

/// A merge patch of the settings.
pub(super) async fn change<B: Backend>(mut call: Call<'_, B>) -> Given {
    let wanted = IfMatch::of(&call.parts.headers)?;
    let patch: Value = call.json().await?;
    let scope = &call.scope();
    let name = call.queue()?;
    for _ in 0..TRIES {
        let view = scope.show(name).await?;
        let at = held(wanted.as_ref().unwrap_or(&IfMatch::Any), name, Some(&view))?;
        let settings = settings::patched(&view.settings, &patch)?;
        scope.check_target(&settings)?;
        match scope.declare(name, settings.clone(), Some(at)).await {
            Ok(declared) => return Ok(answered(name, settings, declared)),
            Err(Fault::OtherRevision { .. }) => {}
            Err(fault) => return Err(fault.into()),
        }
    }
    Err(restless())
}

fn answered(name: &QueueName, settings: QueueSettings, declared: Declared) -> Answer {
    let status = if declared == Declared::Created { 201 } else { 200 };
    let give = DeclaredResponse::new(name.as_str(), settings, declared);
    Answer::json(status, &give).with(ETAG, &etag(give.revision))
}

/// The queue, if there is one.
async fn there<B: Backend>(
    scope: &Scope<'_, B>,
    name: &QueueName,
) -> Result<Option<QueueView>, Problem> {
    match scope.show(name).await {
        Ok(view) => Ok(Some(view)),
        Err(Fault::NoQueue(_)) => Ok(None),
        Err(fault) => Err(fault.into()),
    }
}

/// The revision that a queue has, if it is one of those that are wanted.
pub(super) fn held(
    wanted: &IfMatch,
    name: &QueueName,
    view: Option<&QueueView>,
) -> Result<u64, Problem> {
    let revision = view.map(|view| view.summary.revision);
    let held = revision.filter(|revision| wanted.holds(&revision.to_string()));
    held.ok_or_else(|| {
        let revision = revision.unwrap_or_default();
        Fault::OtherRevision { queue: name.clone(), revision }.into()
    })
}

/// Says which settings differ.
async fn conflict<B: Backend>(
    scope: &Scope<'_, B>,
    name: &QueueName,
    asked: &QueueSettings,
    fault: Fault,
) -> Problem {
    let mut problem = Problem::from(fault);
    // Without them it is still a conflict.
    let Ok(view) = scope.show(name).await else { return problem };
    let (said, values) = settings::told(&settings::differences(asked, &view.settings));
    if !said.is_empty() {
        problem.message = format!("{}: {said}", problem.message).into();
        if let Some(Value::Object(details)) = problem.details.as_deref_mut() {
            details.insert("differs".to_owned(), values);
        }
    }
    problem
}

/// Says which queue was probably meant by a name that none has. Of very many it looks at some only.
pub(super) fn with_near<B: Backend>(scope: &Scope<'_, B>, mut problem: Problem) -> Problem {
    let Some(Value::Object(details)) = problem.details.as_deref_mut() else { return problem };
    let Some(name) = details.get("queue").and_then(Value::as_str) else { return problem };
    let first = name.chars().next().map(String::from);
    // Those that begin alike, and in any case the first ones.
    let mut queues = scope.list(first.as_deref(), LIST_MAX);
    queues.extend(scope.list(None, LIST_MAX));
    let near = json::nearest(name, queues.iter().map(|queue| queue.name.as_str()));
    if let Some(near) = near {
        problem.message = format!("{}; did you mean {near:?}?", problem.message).into();
        details.insert("near".to_owned(), near.into());
    }
    problem
}

fn restless() -> Problem {
    Fault::Unavailable("the queue's settings keep changing; try again".into()).into()
}

pub(super) async fn show<B: Backend>(call: &Call<'_, B>) -> Given {
    let (backend, name) = (&call.front.backend, call.queue()?);
    let view = call.scope().show(name).await?;
    let totals = backend.broker()?.totals_of(name)?;
    let throttles = backend.broker()?.queue_throttles(name).await?;
    let give = QueueResponse::new(&view, totals, throttles);
    Ok(Answer::json(200, &give).with(ETAG, &etag(view.summary.revision)))
}

pub(super) async fn delete<B: Backend>(call: &Call<'_, B>) -> Given {
    let backend = &call.front.backend;
    let name = call.queue()?;
    let wanted = IfMatch::of(&call.parts.headers)?;
    // Asked before: a queue that is gone has no trouble.
    let known = backend.troubled().iter().all(|(troubled, _, _)| troubled != name);
    let single = wanted.as_ref().and_then(IfMatch::single);
    for _ in 0..TRIES {
        let at = match (&wanted, single) {
            (None, _) => None,
            (Some(_), Some(single)) => Some(single),
            (Some(wanted), None) => Some(held(wanted, name, Some(&backend.show(name).await?))?),
        };
        match backend.delete(name, at).await {
            Err(Fault::OtherRevision { .. }) if single.is_none() => {}
            deleted => return Ok(Answer::json(200, &DeletedResponse::new(&deleted?, known))),
        }
    }
    Err(restless())
}

pub(super) async fn purge<B: Backend>(mut call: Call<'_, B>) -> Given {
    let ask: PurgeRequest = call.json_or_default().await?;
    let (backend, name) = (&call.front.backend, call.queue()?);
    let purged = match (ask.only, ask.filter) {
        (Some(PurgeOnly::Dead), Some(filter)) => {
            backend.broker()?.purge_dead_where(name, &filter.try_into()?).await?
        }
        (Some(PurgeOnly::Dead), None) => backend.purge_dead(name).await?,
        (None, Some(_)) => return Err(Problem::invalid("filter needs \"only\": \"dead\"")),
        (None, None) => backend.purge(name, ask.dead).await?,
    };
    Ok(Answer::json(200, &purged))
}

pub(super) async fn pause<B: Backend>(call: &Call<'_, B>, paused: bool) -> Given {
    Ok(Answer::json(200, &call.front.backend.pause(call.queue()?, paused).await?))
}

pub(super) async fn explain<B: Backend>(call: &Call<'_, B>) -> Given {
    let explained = call.scope().explain(call.queue()?).await?;
    Ok(Answer::json(200, &ExplainedResponse::from(&explained)))
}

pub(super) async fn consumers<B: Backend>(call: &Call<'_, B>) -> Given {
    let consumers = call.front.backend.consumers(call.queue()?).await?;
    let consumers = consumers.iter().map(Into::into).collect();
    Ok(Answer::json(200, &ConsumersResponse { consumers }))
}
