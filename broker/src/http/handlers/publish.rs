//! Publishes, of one and of many.

use super::{Call, gathered, rates};
use crate::access::{Grant, Pass};
use crate::api::{
    Attributes, Band, DELAY_MAX, Fault, HEADERS_MAX, KEY_MAX, NewMessage, PublishAnswer, TTL_MAX_MS,
};
use crate::door::{Hold, SMALL};
use crate::http::answer::Answer;
use crate::http::backend::Backend;
use crate::http::body::Takes;
use crate::http::error::{Code, Problem};
use crate::http::front::{Front, with_hints};
use crate::http::rates::tell;
use crate::http::scope::conceal;
use crate::http::watch::Peer;
use crate::http::wire::{LinesResponse, StoredResponse, headers_from_json, lines, message, millis};
use crate::name::QueueName;
use crate::rates::{Payer, Surface, Usage};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{StatusCode, Version};
use http_body::Body;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

type Given = Result<Answer, Problem>;

/// What a refusal tells to wait where it does not say more exactly.
pub(super) const HINT: Duration = Duration::from_secs(1);
/// What a body of unknown length counts as while it waits for its queue.
const UNKNOWN_LEN: u64 = 64 << 10;

pub(super) async fn publish<B: Backend>(call: Call<'_, B>) -> Given {
    let (peer, front, payer) = (call.peer, call.front, rates::payer(&call));
    let shared;
    let (mut given, payer) = if call.queue.is_some() {
        (to_one_queue(call, payer.as_ref()).await, payer.as_ref())
    } else {
        shared = payer.map(Arc::new);
        let given = gathered::publish(call, shared.as_ref()).await;
        (given, shared.as_deref().filter(|payer| !payer.is_charged_elsewhere()))
    };
    if let Some(payer) = payer {
        tell(payer, peer, front.common.rate_headers, &mut given);
    }
    // Lines that were looked at one by one were counted so.
    if let Err(problem) = &given {
        front.refused.count(problem);
    }
    let hint = match &given {
        Err(Problem { refusal: Some(refusal), .. }) => Some(refusal.retry_after),
        Ok(answer) if answer.status == StatusCode::TOO_MANY_REQUESTS => Some(HINT),
        _ => None,
    };
    if let Some(hint) = hint {
        pause(peer, hint).await;
    }
    given
}

/// Holds a refusal back if its client did not wait as it was told.
pub(super) async fn pause(peer: &Peer, hint: Duration) {
    let wait = peer.refused(hint);
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
}

/// Whether this connection takes a publish with such a body now.
pub(in crate::http) fn check_taken<B: Backend>(call: &Call<'_, B>) -> Result<(), Problem> {
    if call.peer.kept && call.front.common.are_many() {
        let message = "too many connections are open: this one takes everything except publishes";
        return Err(Problem::new(Code::Connections, message));
    }
    if call.front.common.is_stopping() {
        return Err(Problem::stopping());
    }
    call.check_body()
}

/// Reads the body of a publish, unless the `estimate` from its length is refused. The messages pay for themselves once they are parsed.
pub(super) async fn read<B: Backend>(
    call: &mut Call<'_, B>,
    payer: Option<&Payer>,
    takes: Takes,
    estimate: impl FnOnce(u64) -> Usage,
) -> Result<(Bytes, Hold), Problem> {
    let len = call.body.size_hint().exact();
    takes.check(len)?;
    // One small message has come with its head, so an early refusal would save nothing.
    let is_small = takes != Takes::Lines && len.is_some_and(|len| len <= SMALL);
    let payer = payer.filter(|_| !is_small);
    let reserved = payer.map(|payer| payer.reserve(Surface::Body, estimate(len.unwrap_or(0))));
    let _reserved = reserved.transpose()?;
    let (front, mut ticket) = (call.front, None);
    // On HTTP/2 an unread body would hold up the acks on its connection.
    if let Some(queue) = call.queue.as_ref().filter(|_| call.parts.version < Version::HTTP_2)
        && let Some(turn) = front.intake.line_up(queue.as_str(), len.unwrap_or(UNKNOWN_LEN))
    {
        let turn = timeout(front.common.timers.room, turn).await.ok().and_then(Result::ok);
        ticket = Some(turn.ok_or_else(Problem::queue_behind)?);
    }
    let (body, mut hold) = call.read(takes).await?;
    let count = |queue: &QueueName| front.intake.count(queue.as_str(), body.len() as u64);
    hold.attach(call.queue.as_ref().and_then(count));
    drop(ticket);
    Ok((body, hold))
}

async fn to_one_queue<B: Backend>(call: Call<'_, B>, payer: Option<&Payer>) -> Given {
    check_taken(&call)?;
    let media = call.header(CONTENT_TYPE.as_str())?;
    if media.is_some_and(is_lines) { many(call, payer).await } else { one(call, payer).await }
}

/// What the body of a publish to one queue may be.
pub(in crate::http) fn takes<B: Backend>(call: &Call<'_, B>) -> Result<Takes, Problem> {
    let is_many = call.header(CONTENT_TYPE.as_str())?.is_some_and(is_lines);
    Ok(if is_many { Takes::Lines } else { Takes::Payload(call.front.backend.bounds().payload_max) })
}

/// Whether a body of this type is lines of JSON. It has no registered name, and goes by several.
fn is_lines(media: &str) -> bool {
    let essence = media.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let Some(("application" | "text", name)) = essence.split_once('/') else { return false };
    let name = name.strip_prefix("x-").unwrap_or(name);
    matches!(name, "ndjson" | "jsonl" | "jsonlines" | "json-lines")
}

/// A message without its payload, from the headers.
fn message<B: Backend>(call: &Call<'_, B>) -> Result<NewMessage, Problem> {
    let text =
        |name| -> Result<Option<String>, Problem> { Ok(call.header(name)?.map(str::to_owned)) };
    let key = call.header("idempotency-key")?.map(message::key_of);
    if let Some(key) = &key {
        message::check_key(key).map_err(Problem::invalid)?;
    }
    let number = |name, allowed: RangeInclusive<u64>| {
        let Some(text) = call.header(name)? else { return Ok(None) };
        let (min, max) = (allowed.start(), allowed.end());
        // No sign, and no more digits than the largest has.
        let digits =
            text.len() <= max.to_string().len() && text.bytes().all(|b| b.is_ascii_digit());
        let asked = text.parse().ok().filter(|asked| digits && allowed.contains(asked));
        let wrong = || format!("{name} is {text:?}; {min} to {max} are allowed");
        asked.map(Some).ok_or_else(|| Problem::invalid(wrong()))
    };
    let priority = number("plimsoll-priority", 0..=9)?;
    let headers = call.header("plimsoll-headers")?.map(|text| headers_from_json(text.as_bytes()));
    let message = NewMessage {
        payload: Bytes::new(),
        headers: headers.transpose()?.unwrap_or_default(),
        content_type: text(CONTENT_TYPE.as_str())?,
        correlation_id: text("plimsoll-correlation-id")?,
        key,
        priority: priority
            .and_then(|priority| Band::new(u8::try_from(priority).ok()?))
            .unwrap_or_default(),
        dead_letter: None,
        moved_from: None,
        attributes: Attributes::NONE,
        tenant: None,
        ttl_ms: number("plimsoll-ttl-ms", 1..=TTL_MAX_MS)?,
        fairness_key: text("plimsoll-fairness-key")?,
        delay_ms: number("plimsoll-delay-ms", 0..=millis(DELAY_MAX))?.unwrap_or_default(),
    };
    if message.fairness_key.as_ref().is_some_and(|key| !(1..=KEY_MAX).contains(&key.len())) {
        return Err(Problem::invalid(format!("Plimsoll-Fairness-Key: 1 to {KEY_MAX} bytes")));
    }
    let (len, max) = (message.headers_size() as u64, HEADERS_MAX as u64);
    if len > max {
        return Err(Fault::HeadersTooLarge { len, max }.into());
    }
    Ok(message)
}

async fn one<B: Backend>(mut call: Call<'_, B>, payer: Option<&Payer>) -> Given {
    let mut message = message(&call)?;
    let takes = Takes::Payload(call.front.backend.bounds().payload_max);
    let estimate = |len| {
        let usage = Usage::message(len + message.size());
        if message.key.is_some() { usage.perhaps_repeated() } else { usage }
    };
    let (payload, hold) = read(&mut call, payer, takes, estimate).await?;
    message.payload = payload;
    let name = call.queue.as_ref().ok_or_else(no_queue)?;
    let answers = submit(call.front, call.pass, payer, name, vec![message], hold).await?;
    let stored = answers.into_iter().next().ok_or_else(no_answer)??;
    let status = if stored.duplicate { 200 } else { 201 };
    Ok(Answer::json(status, &StoredResponse::from(&stored)))
}

fn no_queue() -> Problem {
    Problem::new(Code::NotFound, "the path names no queue")
}

fn no_answer() -> Problem {
    Problem::new(Code::Internal, "the broker did not respond; the message may have been stored")
}

/// Refuses the headers of a single message in a publish of many.
pub(super) fn check_no_single<B: Backend>(call: &Call<'_, B>) -> Result<(), Problem> {
    // Passed over in silence, a client would repeat what it holds for safe to repeat.
    for name in [
        "idempotency-key",
        "plimsoll-headers",
        "plimsoll-correlation-id",
        "plimsoll-priority",
        "plimsoll-ttl-ms",
        "plimsoll-delay-ms",
        "plimsoll-fairness-key",
    ] {
        if call.header(name)?.is_some() {
            let said =
                format!("{name} is for a single message; with lines it is a field of each line");
            return Err(Problem::invalid(said));
        }
    }
    Ok(())
}

async fn many<B: Backend>(mut call: Call<'_, B>, payer: Option<&Payer>) -> Given {
    check_no_single(&call)?;
    let (body, hold) = read(&mut call, payer, Takes::Lines, Usage::lines).await?;
    let messages = lines(&body, call.front.backend.bounds())?;
    drop(body);
    let name = call.queue.as_ref().ok_or_else(no_queue)?;
    let answers = store(call.front, call.pass, payer, name, messages, hold).await?;
    Ok(summary(&answers, &call.pass.grant, call.id))
}

/// Publishes as many messages as their payer can pay for, and refuses the rest. If the client leaves meanwhile, they stay paid.
async fn submit<B: Backend>(
    front: &Front<B>,
    pass: &Pass,
    payer: Option<&Payer>,
    name: &QueueName,
    mut messages: Vec<NewMessage>,
    hold: Hold,
) -> Result<Vec<PublishAnswer>, Fault> {
    messages.iter_mut().for_each(|message| message.tenant.clone_from(&pass.tenant));
    let Some(payer) = payer else { return front.backend.publish(name, messages, hold).await };
    let mut wanted: Vec<_> = messages.iter().map(|of| Usage::message(of.size())).collect();
    // A quota's hint outlasts a key. Who sends a stored message again must hear that it is stored.
    if messages.iter().any(|message| message.key.is_some()) && payer.is_over_quota(&wanted) {
        let repeats = front.backend.broker()?.repeats(name, &messages).await?;
        let repeats = wanted.iter_mut().zip(repeats).filter(|(_, is_repeat)| *is_repeat);
        repeats.for_each(|(usage, _)| *usage = Usage::REPEAT);
    }
    let taken = payer.take(Surface::Publish, &wanted)?;
    let admitted = &wanted[..wanted.len() - taken.refused.len()];
    messages.truncate(admitted.len());
    let answers = match admitted {
        [] => Ok(Vec::new()),
        _ => front.backend.publish(name, messages, hold).await,
    };
    payer.settle(&taken, admitted, &answers);
    let mut answers = answers?;
    match answers.last().cloned() {
        // The rest comes after a refusal that has cost nothing, so its own hints are wrong.
        Some(refusal @ Err(Fault::Full(_) | Fault::Limited(_))) if !taken.refused.is_empty() => {
            payer.forget_refusal();
            answers.resize(wanted.len(), refusal);
        }
        _ => answers.extend(taken.refused.into_iter().map(Err)),
    }
    Ok(answers)
}

/// Publishes the lines for one queue, and counts those that are refused.
pub(super) async fn store<B: Backend>(
    front: &Front<B>,
    pass: &Pass,
    payer: Option<&Payer>,
    name: &QueueName,
    messages: Vec<NewMessage>,
    hold: Hold,
) -> Result<Vec<PublishAnswer>, Problem> {
    let count = messages.len();
    let answers = submit(front, pass, payer, name, messages, hold).await?;
    if answers.len() != count {
        return Err(no_answer());
    }
    faults(&answers).for_each(|fault| front.refused.count(&fault.into()));
    Ok(answers)
}

fn faults(answers: &[PublishAnswer]) -> impl Iterator<Item = &Fault> {
    answers.iter().filter_map(|answer| answer.as_ref().err())
}

/// The status is the one that all lines share, 200 where all are stored, else 207.
pub(super) fn results(answers: &[PublishAnswer], grant: &Grant, id: &str) -> (u16, LinesResponse) {
    let shown = |fault: &Fault| conceal(grant, fault.into());
    let results = answers.iter().map(|answer| answer.as_ref().map_err(shown).into()).collect();
    let status = |fault: &Fault| Code::Fault(fault.kind()).status();
    let alike = |first| faults(answers).filter(|fault| status(fault) == status(first)).count();
    let (status, problem) = match faults(answers).next() {
        None => (200, None),
        Some(first) if alike(first) < answers.len() => (207, None),
        // The first one says why; the others were refused with it.
        Some(first) => (status(first), Some(shown(first).body(id))),
    };
    (status, LinesResponse { results, problem })
}

/// The results, with the longest of their hints.
fn summary(answers: &[PublishAnswer], grant: &Grant, id: &str) -> Answer {
    let (status, response) = results(answers, grant, id);
    let answer = Answer::json(status, &response);
    let problems = faults(answers).map(Problem::from);
    match problems.max_by_key(|problem| problem.refusal.map(|refusal| refusal.retry_after)) {
        Some(longest) => with_hints(answer, &longest),
        None => answer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Published, Seq};
    use http::header::RETRY_AFTER;
    use plimsoll::{Level, LimitReason, Limited, WriteClass};
    use serde_json::Value;

    fn stored(seq: u64) -> PublishAnswer {
        Ok(Published { seq: Seq(seq), bytes: 1, duplicate: false })
    }

    fn refused(millis: u64) -> PublishAnswer {
        let (class, level) = (WriteClass::Publish, Level::Hard);
        let hint = Duration::from_millis(millis);
        Err(Limited::new(LimitReason::Disk, class, level, hint, "it is full").into())
    }

    fn answered(answers: &[PublishAnswer]) -> (u16, Option<String>, Value) {
        let answer = summary(answers, &Grant::default(), "r1");
        let hint = answer.headers.get(RETRY_AFTER).map(|hint| hint.to_str().unwrap().to_owned());
        (answer.status.as_u16(), hint, serde_json::from_slice(&answer.body).unwrap())
    }

    #[test]
    fn lines_of_json_go_by_several_names() {
        for media in [
            "application/x-ndjson",
            "Application/NDJSON; charset=utf-8",
            "application/jsonl;",
            " application/x-jsonlines ",
            "application/json-lines",
            "text/x-ndjson",
            "text/jsonl",
        ] {
            assert!(is_lines(media), "{media}");
        }
        for media in ["", "ndjson", "application/json", "image/ndjson", "application/x-x-ndjson"] {
            assert!(!is_lines(media), "{media}");
        }
    }

    #[test]
    fn lines_are_answered_one_by_one_and_together() {
        let (status, hint, body) = answered(&[stored(1), stored(2)]);
        assert_eq!((status, hint), (200, None));
        let first = serde_json::json!({ "status": 201, "id": "1", "bytes": 1, "duplicate": false });
        assert_eq!(body["results"][0], first);
        let (status, hint, body) = answered(&[stored(1), refused(1_500), refused(2_500)]);
        assert_eq!((status, hint.as_deref()), (207, Some("3")));
        let line = &body["results"][1];
        assert_eq!((&line["status"], &line["code"]), (&429.into(), &"ERR_LIMITED".into()));
        assert_eq!((&line["error"], &line["reason"]), (&"ERR_LIMITED".into(), &"disk".into()));
        assert_eq!(line["retry_after_ms"], 1_500);
        let (status, hint, body) = answered(&[refused(200), refused(10)]);
        assert_eq!((status, hint.as_deref()), (429, Some("1")));
        assert_eq!((&body["reason"], &body["results"][1]["status"]), (&"disk".into(), &429.into()));
        let unknown = || Err(Fault::Unknown("the disk failed".into()));
        assert_eq!(answered(&[unknown(), unknown()]).0, 504);
        assert_eq!(answered(&[unknown(), refused(1)]).0, 207);
    }
}
