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

pub(in crate::http) async fn list(call: &Call<'_>) -> Given {
    call.held(Answer::json(
        200,
        &call.caller.jobs(field(call.fields, "queue"), span(call.fields)?).await?,
    ))
    .await
}

pub(in crate::http) async fn history(call: &Call<'_>) -> Given {
    let (queue, job) = (field(call.fields, "queue"), field(call.fields, "job"));
    if queue.is_some() != job.is_some() {
        return Err(Problem::invalid("give both queue and job, or neither"));
    }
    Ok(Answer::json(200, &call.caller.job_history(queue.zip(job), span(call.fields)?).await?))
}

pub(in crate::http) async fn workers(call: &Call<'_>) -> Given {
    call.held(Answer::json(200, &call.caller.workers(field(call.fields, "queue")).await?)).await
}
