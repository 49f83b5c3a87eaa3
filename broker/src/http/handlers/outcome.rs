//! What became of messages.

use super::messages::room;
use super::{Call, field, limit, whole};
use crate::api::bounds;
use crate::broker::Standing;
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::rights;
use crate::http::wire::{FinishedResponse, OutcomeResponse};
use std::time::Duration;

type Given = Result<Answer, Problem>;

pub(super) async fn show<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let (front, name, seq) = (call.front, call.queue()?, call.message()?);
    let wait = Duration::from_millis(whole(fields, "wait_ms")?.unwrap_or(0));
    let wait = bounds::duration("wait_ms", wait, Duration::ZERO, front.backend.bounds().wait_max)?;
    let standing = tokio::select! {
        biased;
        () = call.pass.ended() => return Err(Problem::pass_ended()),
        standing = front.backend.broker()?.standing(name, seq, wait) => standing?,
        () = front.common.stopped() => return Err(Problem::stopping()),
    };
    let status = if matches!(standing, Standing::Open { .. }) { 202 } else { 200 };
    let answer = Answer::json(status, &OutcomeResponse::new(name, seq, standing));
    let hold = room(front, answer.body.len()).await?;
    Ok(Answer { hold, ..answer })
}

pub(super) fn list<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let (grant, asked, limit) = (&call.pass.grant, field(fields, "queue"), limit(fields)?);
    asked.iter().try_for_each(|name| rights::check_queue(grant, name))?;
    let is_wanted = |name: &str| asked.map_or_else(|| grant.covers(name), |asked| name == asked);
    let before = whole(fields, "after")?.unwrap_or(u64::MAX);
    let found = call.front.backend.broker()?.outcomes().recent(before, limit + 1, &is_wanted);
    let next = (found.len() > limit).then(|| found[limit - 1].0);
    let finished =
        found.iter().take(limit).map(|(_, name, of)| OutcomeResponse::finished(name, of));
    Ok(Answer::json(200, &FinishedResponse { finished: finished.collect(), next }))
}
