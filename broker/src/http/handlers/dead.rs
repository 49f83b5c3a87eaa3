//! Dead messages: looked at, and made ready again.

use super::messages::room;
use super::{Call, number};
use crate::api::{Fault, RECEIVE_MAX, Seq};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::error::Problem;
use crate::http::rights;
use crate::http::wire::{DeadMessagesResponse, DeadResponse, RedriveRequest};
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
    let field = |name| fields.iter().find(|(had, _)| *had == name).map(|(_, value)| value.as_str());
    let after = field("after").map(|text| {
        let seq =
            text.parse().map_err(|_| format!("after is {text:?}; expected the id of a message"));
        seq.map_err(Problem::invalid)
    });
    let max = field(name).map(|text| number(name, text, 1, max)).transpose()?;
    Ok((after.transpose()?, max.unwrap_or(default)))
}

pub(super) async fn list<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let (after, limit) = page(fields, "limit", LIST_DEFAULT, LIST_MAX)?;
    let page = call.front.backend.dead(call.queue()?, after, limit).await?;
    Ok(Answer::json(200, &DeadResponse::from(page)))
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
    let RedriveRequest { ids, all, to } = call.json().await?;
    let to = to.as_deref().map(QueueName::new).transpose().map_err(Fault::Name)?;
    let grant = &call.pass.grant;
    to.iter().try_for_each(|to| rights::check_queue(grant, to.as_str()))?;
    let ids = match (ids, all) {
        (Some(ids), false) => Some(ids),
        (None, true) => None,
        _ => return Err(Problem::invalid("expected either ids or all (true)")),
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
