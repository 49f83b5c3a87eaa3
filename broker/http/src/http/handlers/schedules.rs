//! Schedules.

use super::{Call, Given, field, limit, number};
use crate::api::ScheduleOutcome;
use crate::http::answer::Answer;
use crate::http::error::{Code, Problem};
use crate::http::path;
use crate::name::QueueName;
use serde::Serialize;

pub(in crate::http) async fn list(call: &Call<'_>) -> Given {
    let queues = (call.queue.as_ref(), field(call.fields, "queue").unwrap_or_default());
    let page =
        call.caller.schedules(queues, field(call.fields, "after"), limit(call.fields)?).await?;
    Ok(Answer::json(200, &page))
}

fn name(call: &Call<'_>) -> Result<QueueName, Problem> {
    Ok(path::name("schedule", call.schedule.unwrap_or_default())?)
}

/// Responds with what was found of the schedule that the path names.
fn found(call: &Call<'_>, status: u16, found: Option<impl Serialize>) -> Given {
    let Some(found) = found else {
        let said = format!(
            "queue {:?} has no schedule {:?}",
            call.queue()?.as_str(),
            name(call)?.as_str()
        );
        return Err(Problem::new(Code::NoSchedule, said));
    };
    Ok(Answer::json(status, &found))
}

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    let next = field(call.fields, "next").map_or(Ok(5), |text| number("next", text, 0, 100))?;
    found(call, 200, call.caller.schedule(call.queue()?, name(call)?, next).await?)
}

pub(in crate::http) async fn set(call: &mut Call<'_>) -> Given {
    let (name, definition) = (name(call)?, call.json().await?);
    let (view, is_new) = call.caller.set_schedule(call.queue()?, name, definition).await?;
    Ok(Answer::json(if is_new { 201 } else { 200 }, &view))
}

pub(in crate::http) async fn delete(call: &Call<'_>) -> Given {
    found(call, 200, call.caller.delete_schedule(call.queue()?, name(call)?).await?)
}

pub(in crate::http) async fn pause(call: &Call<'_>) -> Given {
    found(call, 200, call.caller.pause_schedule(call.queue()?, name(call)?, true).await?)
}

pub(in crate::http) async fn resume(call: &Call<'_>) -> Given {
    found(call, 200, call.caller.pause_schedule(call.queue()?, name(call)?, false).await?)
}

pub(in crate::http) async fn run(call: &Call<'_>) -> Given {
    let ran = call.caller.run_schedule(call.queue()?, name(call)?).await?;
    found(call, 201, ran.map(|(id, duplicate)| ScheduleOutcome { id: id.to_string(), duplicate }))
}
