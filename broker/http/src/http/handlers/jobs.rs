//! Job names and workers.

use super::{Call, Given, field};
use crate::api::Span;
use crate::http::answer::Answer;
use crate::http::error::Problem;

fn span(fields: &[(&str, String)]) -> Result<Span, Problem> {
    let Some(name) = field(fields, "span") else { return Ok(Span::default()) };
    Span::named(name)
        .ok_or_else(|| Problem::invalid(format!("span is {name:?}; expected 10m, 1h or 24h")))
}

pub(super) async fn list(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    call.held(Answer::json(200, &call.caller.jobs(field(fields, "queue"), span(fields)?).await?))
        .await
}

pub(super) async fn history(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let (queue, job) = (field(fields, "queue"), field(fields, "job"));
    if queue.is_some() != job.is_some() {
        return Err(Problem::invalid("give both queue and job, or neither"));
    }
    Ok(Answer::json(200, &call.caller.job_history(queue.zip(job), span(fields)?).await?))
}

pub(super) async fn workers(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    call.held(Answer::json(200, &call.caller.workers(field(fields, "queue")).await?)).await
}
