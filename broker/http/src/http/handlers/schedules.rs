//! Schedules.

use super::{Call, Given, field, limit, number};
use crate::http::answer::Answer;
use crate::http::error::{Code, Problem};
use crate::http::path;
use crate::http::route::Endpoint;

pub(super) async fn list(call: &Call<'_>, fields: &[(&str, String)]) -> Given {
    let queues = (call.queue.as_ref(), field(fields, "queue").unwrap_or_default());
    let page = call.caller.schedules(queues, field(fields, "after"), limit(fields)?).await?;
    Ok(Answer::json(200, &page))
}

/// All routes that name one schedule.
pub(super) async fn one(mut call: Call<'_>, fields: &[(&str, String)]) -> Given {
    let name = path::name("schedule", call.schedule.unwrap_or_default())?;
    let (caller, queue) = (call.caller, &call.queue()?.clone());
    let missing = format!("queue {:?} has no schedule {:?}", queue.as_str(), name.as_str());
    let missing = || Problem::new(Code::NoSchedule, missing);
    caller.check_schedules().await?;
    let view = match call.route.endpoint {
        Endpoint::SetSchedule => {
            let (view, is_new) = caller.set_schedule(queue, name, call.json().await?).await?;
            return Ok(Answer::json(if is_new { 201 } else { 200 }, &view));
        }
        Endpoint::RunSchedule => {
            let ran = caller.run_schedule_now(queue, name).await?.ok_or_else(missing)?;
            return Ok(Answer::json(201, &ran));
        }
        Endpoint::DeleteSchedule => caller.delete_schedule(queue, name).await?,
        Endpoint::PauseSchedule => caller.pause_schedule(queue, name, true).await?,
        Endpoint::ResumeSchedule => caller.pause_schedule(queue, name, false).await?,
        _ => {
            let next = field(fields, "next").map_or(Ok(5), |text| number("next", text, 0, 100))?;
            caller.schedule(queue, name, next).await?
        }
    };
    Ok(Answer::json(200, &view.ok_or_else(missing)?))
}
