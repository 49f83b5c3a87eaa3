//! Backups, and the steps of a restore.

use super::{Call, Given, field, flag, number, whole};
use crate::api::LARGE_PAYLOAD_MAX;
use crate::http::answer::Answer;
use crate::http::body::{LINES_MAX, Takes};
use crate::http::error::Problem;
use crate::http::large::Sender;
use crate::http::wire::{AbortedResponse, CheckedResponse, FinishedRestoreResponse};
use crate::service::{Hold, Purpose, RestoreNeeds, RestorePart};
use bytes::Bytes;
use http_body::Body;
use plimsoll_broker_core::backup::MEDIA_TYPE;
use serde_json::json;

pub(in crate::http) async fn save(call: &Call<'_>) -> Given {
    let (prefix, skips) =
        (field(call.fields, "queue").unwrap_or_default(), flag(call.fields, "skip_damaged")?);
    let answer = Answer::typed(MEDIA_TYPE, Vec::new());
    if call.parts.method == http::Method::HEAD {
        return Ok(answer);
    }
    let mut backup = call.caller.backup(prefix, skips).await?;
    let (answer, sequel) = answer.continued(call.peer);
    tokio::spawn(async move {
        while sequel.taken().await
            && let Some(bytes) = backup.next().await
        {
            sequel.send(bytes.into()).await;
        }
    });
    Ok(answer)
}

/// One of them may be a large message.
async fn read_records(call: &mut Call<'_>) -> Result<(Bytes, Hold), Problem> {
    if call.body.size_hint().lower() <= LINES_MAX as u64 {
        return call.read(Takes::Lines).await;
    }
    let (front, caller) = (&**call.front, call.caller);
    let sender = Sender {
        front,
        caller,
        queue: None,
        purpose: Purpose::Publish,
        party: caller.party(None),
        budget: (front.service.budget(), caller.sharer()),
        multiplexed: (call.parts.version >= http::Version::HTTP_2).then_some(&**call.peer),
    };
    // No encoding doubles a payload here.
    let read = Box::pin(sender.read(call.body, Takes::LongLines(LARGE_PAYLOAD_MAX / 2))).await?;
    Ok(caller.check_login().map(|()| read)?)
}

fn count(call: &Call<'_>, name: &str) -> Result<u64, Problem> {
    whole(call.fields, name).map(Option::unwrap_or_default)
}

async fn read_part(call: &mut Call<'_>) -> Result<(RestorePart, Hold), Problem> {
    let backup = field(call.fields, "backup").filter(|name| (1..=512).contains(&name.len()));
    let backup = backup.ok_or_else(|| Problem::invalid("backup must have 1 to 512 bytes"))?;
    let (first, shift_ms) = (count(call, "first")?, count(call, "shift_ms")?);
    let resume = flag(call.fields, "resume")?;
    call.check_body()?;
    let (records, hold) = read_records(call).await?;
    Ok((RestorePart { backup: backup.to_owned(), first, shift_ms, resume, records }, hold))
}

pub(in crate::http) async fn check_restore(call: &mut Call<'_>) -> Given {
    let (part, _hold) = read_part(call).await?;
    let needs = RestoreNeeds {
        queues: count(call, "queues")?,
        bytes: count(call, "bytes")?,
        largest: count(call, "largest")?,
    };
    Ok(Answer::json(
        200,
        &CheckedResponse { stored: call.caller.check_restore(part, needs).await? },
    ))
}

pub(in crate::http) async fn restore(call: &mut Call<'_>) -> Given {
    let (part, _hold) = read_part(call).await?;
    let shard =
        field(call.fields, "shard").map(|text| number("shard", text, 0, 255)).transpose()?;
    call.caller.restore(part, shard.and_then(|shard| shard.try_into().ok())).await?;
    Ok(Answer::json(200, &json!({})))
}

pub(in crate::http) async fn finish_restore(call: &mut Call<'_>) -> Given {
    let (part, _hold) = read_part(call).await?;
    Ok(Answer::json(
        200,
        &FinishedRestoreResponse { admin: call.caller.finish_restore(part).await? },
    ))
}

pub(in crate::http) async fn abort(call: &Call<'_>) -> Given {
    let deleted =
        call.caller.abort_restore(field(call.fields, "queue").unwrap_or_default()).await?;
    Ok(Answer::json(200, &AbortedResponse { deleted }))
}
