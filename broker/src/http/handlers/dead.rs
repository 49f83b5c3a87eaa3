//! Dead messages: looked at, and made ready again.

use super::messages::room;
use super::{Call, field, number, whole};
use crate::api::{Fault, RECEIVE_MAX, Seq};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::rights;
use crate::http::wire::{DeadMessagesResponse, DeadResponse, FilterRequest, RedriveRequest};
use crate::name::QueueName;

type Given = Result<Answer, Problem>;

const LIST_MAX: usize = 1_000;
const LIST_DEFAULT: usize = 100;

/// `after`, and how many are asked for by that name.
fn page(
    fields: &[(&str, String)],
    name: &'static str,
    default: usize,
    max: usize,
) -> Result<(Option<Seq>, usize), Problem> {
    let after = field(fields, "after").map(|text| {
        let seq =
            text.parse().map_err(|_| format!("after is {text:?}; expected the id of a message"));
        seq.map_err(Problem::invalid)
    });
    let max = field(fields, name).map(|text| number(name, text, 1, max)).transpose()?;
    Ok((after.transpose()?, max.unwrap_or(default)))
}

pub(super) async fn list<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let (after, limit) = page(fields, "limit", LIST_DEFAULT, LIST_MAX)?;
    // An empty field of a form asks for nothing.
    let text = |name| field(fields, name).filter(|text| !text.is_empty()).map(str::to_owned);
    let filter = FilterRequest {
        error: text("error"),
        reason: text("reason"),
        since_ms: whole(fields, "since_ms")?,
        until_ms: whole(fields, "until_ms")?,
    };
    let (backend, name) = (&call.front.backend, call.queue()?);
    if filter == FilterRequest::default() {
        return Ok(Answer::json(
            200,
            &DeadResponse::new(backend.dead(name, after, limit).await?, None),
        ));
    }
    let (page, matching) =
        backend.broker()?.dead_where(name, &filter.try_into()?, after, limit).await?;
    Ok(Answer::json(200, &DeadResponse::new(page, Some(matching))))
}

pub(super) async fn peek<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let (after, max) = page(fields, "max", 1, RECEIVE_MAX)?;
    let shown = call.front.backend.peek_dead(call.queue()?, after, max).await?;
    let answer = Answer::json(200, &DeadMessagesResponse::from(&shown));
    drop(shown);
    let hold = room(call.front, answer.body.len()).await?;
    Ok(Answer { hold, ..answer })
}

pub(super) async fn redrive<B: Backend>(mut call: Call<'_, B>) -> Given {
    let RedriveRequest { ids, all, filter, to } = call.json().await?;
    let to = to.as_deref().map(QueueName::new).transpose().map_err(Fault::Name)?;
    let grant = &call.pass.grant;
    to.iter().try_for_each(|to| rights::check_queue(grant, to.as_str()))?;
    let ids = match (ids, all, filter) {
        (Some(ids), false, None) => Some(ids),
        (None, true, None) => None,
        (None, false, Some(filter)) => {
            let (broker, filter) = (call.front.backend.broker()?, filter.try_into()?);
            let moved = broker.redrive_where(call.queue()?, &filter, to, &grant.prefix).await?;
            return Ok(Answer::json(200, &moved));
        }
        _ => return Err(Problem::invalid("expected either ids or all (true), or a filter")),
    };
    let number = |id: &String| {
        let seq = id.parse::<Seq>();
        seq.map_err(|_| {
            Problem::invalid(format!("ids has {id:?}, which is not the id of a message"))
        })
    };
    let ids = ids.map(|ids| ids.iter().map(number).collect::<Result<_, _>>()).transpose()?;
    Ok(Answer::json(200, &call.front.backend.redrive(call.queue()?, ids, to, &grant.prefix).await?))
}
