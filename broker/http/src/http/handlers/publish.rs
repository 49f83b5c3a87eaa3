//! Publishes, of one and of many.

use super::{Call, Given, gathered};
use crate::api::{
    Attributes, Band, DELAY_MAX, Fault, FaultKind, HEADERS_MAX, KEY_MAX, NewMessage,
    PAYLOAD_CEILING, TTL_MAX_MS,
};
use crate::http::answer::Answer;
use crate::http::body::Takes;
use crate::http::error::{Code, Problem};
use crate::http::front::{Front, with_hints};
use crate::http::large::{Sender, apart};
use crate::http::path;
use crate::http::rates::tell;
use crate::http::watch::Peer;
use crate::http::wire::{LinesResponse, StoredResponse, headers_from_json, lines, message, millis};
use crate::name::QueueName;
use crate::service::{self, Admitted, Bill, Caller, Error, Hold, PublishResult, Purpose};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{StatusCode, Version};
use http_body::Body;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// What a refusal tells to wait where it does not say more exactly.
pub(super) const HINT: Duration = Duration::from_secs(1);

pub(in crate::http) async fn publish(call: &mut Call<'_>) -> Given {
    let (peer, front, bill) = (call.peer, call.front, call.caller.bill());
    let (mut given, budget) = if call.queue.is_some() {
        (to_one_queue(call, &bill).await, bill.budget())
    } else {
        let bill = Arc::new(bill);
        (gathered::publish(call, &bill).await, bill.local_budget())
    };
    tell(budget, peer, front.common.rate_headers, &mut given);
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

pub(in crate::http) async fn hold_keys(call: &mut Call<'_>) -> Given {
    let request = call.json().await?;
    Ok(Answer::json(200, &call.caller.hold_keys(call.queue()?, request).await?))
}

/// Holds a refusal back if its client did not wait as it was told.
pub(super) async fn pause(peer: &Peer, hint: Duration) {
    let wait = peer.refused(hint);
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
}

/// Whether this connection takes a publish with such a body now.
pub(super) fn check_taken(call: &Call<'_>) -> Result<(), Problem> {
    check_connection(call.front, call.peer)?;
    call.check_body()
}

pub(super) fn check_connection(front: &Front, peer: &Peer) -> Result<(), Problem> {
    if peer.kept && front.common.connections.are_many() {
        let message = "too many connections are open: this one takes everything except publishes";
        return Err(Problem::new(Code::Connections, message));
    }
    // A node that stops can still forward what has reached it.
    if front.common.is_stopping() && front.service.node_number().is_none() {
        return Err(Error::stopping().into());
    }
    Ok(())
}

/// Reads the body of a publish, unless it is refused by its length. With `message` the body is that one's payload, and else lines.
pub(super) async fn read(
    call: &mut Call<'_>,
    bill: &Bill,
    queue: Option<&QueueName>,
    message: Option<&NewMessage>,
) -> Result<(Bytes, Hold), Problem> {
    let (front, caller, len) = (call.front, call.caller, call.body.size_hint().exact());
    let limit = || {
        let max = caller
            .payload_max(queue, len.and_then(|len| len.try_into().ok()).unwrap_or(usize::MAX));
        if message.is_some() { Takes::Payload(max) } else { Takes::lines(max) }
    };
    let mut takes = limit();
    if takes.check(len).is_err() {
        // Another node may only just have raised the limit.
        front.service.catch_up().await.map_err(|error| caller.conceal(error))?;
        takes = limit();
        takes.check(len)?;
    }
    // On HTTP/2 an unread body would hold up the acks on its connection.
    let (is_alone, is_large) = (call.parts.version < Version::HTTP_2, takes.is_large(len));
    let body = service::Body { len, message, may_wait: is_alone && !is_large };
    let admitted = caller.admit(bill, queue, body).await?;
    if !is_large {
        return self::admitted(admitted, call.read(takes).await);
    }
    let (purpose, party) = (Purpose::Publish, caller.party(queue));
    let (budget, multiplexed) =
        ((front.service.budget(), caller.sharer()), (!is_alone).then_some(&**call.peer));
    let sender = Sender { front, caller, queue, purpose, party, budget, multiplexed };
    self::admitted(admitted, Box::pin(sender.read(call.body, takes)).await)
}

/// Parses a body of lines: a long one on another thread, and once more if another node may only just have raised a limit.
pub(super) async fn parse<T: Send + 'static>(
    (front, caller): (&Front, &Caller),
    (body, hold): (Bytes, &Hold),
    parse: impl Fn(&[u8], &Caller) -> Result<T, Problem> + Clone + Send + 'static,
) -> Result<T, Problem> {
    let mut is_current = false;
    loop {
        let parsed = if body.len() > PAYLOAD_CEILING {
            let (parse, body, caller) =
                (parse.clone(), hold.share_with(body.clone()), caller.clone());
            Box::pin(apart(move || parse(&body, &caller))).await?
        } else {
            parse(&body, caller)
        };
        let is_too_large = |of: &Problem| of.code == Code::Fault(FaultKind::PayloadTooLarge);
        if is_current
            || !parsed.as_ref().is_err_and(is_too_large)
            || front.service.node_number().is_none()
        {
            return parsed;
        }
        front.service.catch_up().await.map_err(|error| caller.conceal(error))?;
        is_current = true;
    }
}

/// Tells the service what has become of a body that it has let in.
pub(super) fn admitted(
    admitted: Admitted<'_>,
    read: Result<(Bytes, Hold), Problem>,
) -> Result<(Bytes, Hold), Problem> {
    let (body, mut hold) = read.inspect_err(|problem| {
        if let Some(refusal) = problem.refusal {
            admitted.refused(refusal, &problem.message);
        }
    })?;
    admitted.finish(&mut hold, body.len());
    Ok((body, hold))
}

async fn to_one_queue(call: &mut Call<'_>, bill: &Bill) -> Given {
    check_taken(call)?;
    let queue =
        call.queue.take().ok_or_else(|| Problem::new(Code::NotFound, "the path names no queue"))?;
    let job = match call.header("job-receipt")? {
        Some(receipt) => {
            let source = call.header("job-queue")?.map(path::queue_name).transpose()?;
            let source = source.unwrap_or_else(|| queue.clone());
            let serves = serves_queue(call.header("job-serves-queue")?)?
                || source == queue
                || call.caller.is_subscribed(&source, &queue);
            Box::pin(call.caller.with_receipt(source, receipt, serves)).await.map(Box::new)
        }
        None => None,
    };
    let caller = call.caller;
    let call = &mut Call {
        caller: job.as_deref().unwrap_or(caller),
        body: call.body,
        queue: None,
        throttle: None,
        ..*call
    };
    let given = match call.header(CONTENT_TYPE.as_str())?.is_some_and(is_lines) {
        true => many(call, bill, &queue).await,
        false => one(call, bill, &queue).await,
    };
    if let Some(job) = job {
        caller.set_forwarded_to(job.forwarded_to());
    }
    given
}

fn serves_queue(header: Option<&str>) -> Result<bool, Problem> {
    let text = header.unwrap_or("false");
    text.parse().map_err(|_| {
        Problem::invalid(format!("Job-Serves-Queue is {text:?}; expected true or false"))
    })
}

/// Whether a body of this type is lines of JSON. It has no registered name, and goes by several.
fn is_lines(media: &str) -> bool {
    let essence = media.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let Some(("application" | "text", name)) = essence.split_once('/') else { return false };
    let name = name.strip_prefix("x-").unwrap_or(name);
    matches!(name, "ndjson" | "jsonl" | "jsonlines" | "json-lines")
}

/// A message without its payload, from the headers.
fn message(call: &Call<'_>) -> Result<NewMessage, Problem> {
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

async fn one(call: &mut Call<'_>, bill: &Bill, queue: &QueueName) -> Given {
    let mut message = message(call)?;
    let (payload, hold) = read(call, bill, Some(queue), Some(&message)).await?;
    message.payload = payload;
    let result = call.caller.publish(bill, queue, vec![message], hold).await?.pop();
    let missing = || {
        Problem::new(Code::Internal, "the broker did not respond; the message may have been stored")
    };
    let stored = result.ok_or_else(missing)??;
    let status = if stored.duplicate { 200 } else { 201 };
    Ok(Answer::json(status, &StoredResponse::from(&stored)))
}

/// Refuses the headers of a single message in a publish of many.
pub(super) fn check_no_single(call: &Call<'_>) -> Result<(), Problem> {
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
            let said = format!(
                "{name} is for a single message; with NDJSON, set it as a field of each line"
            );
            return Err(Problem::invalid(said));
        }
    }
    Ok(())
}

async fn many(call: &mut Call<'_>, bill: &Bill, queue: &QueueName) -> Given {
    check_no_single(call)?;
    let (body, hold) = read(call, bill, Some(queue), None).await?;
    let (bounds, name) = (call.front.service.bounds(), queue.clone());
    let read = move |body: &[u8], caller: &Caller| {
        let payload_max = caller.payload_max(Some(&name), body.len());
        lines(body, service::Bounds { payload_max, ..bounds })
    };
    let messages = parse((call.front, call.caller), (body, &hold), read).await?;
    Ok(summary(&call.caller.publish(bill, queue, messages, hold).await?, call.id))
}

fn errors(all: &[PublishResult]) -> impl Iterator<Item = &Error> {
    all.iter().filter_map(|result| result.as_ref().err())
}

/// The status is the one that all lines share, 200 where all are stored, else 207.
pub(super) fn results(all: &[PublishResult], id: &str) -> (u16, LinesResponse) {
    let shown = |error: &Error| Problem::from(error.clone());
    let results = all.iter().map(|one| one.as_ref().map_err(shown).into()).collect();
    let status = |error: &Error| Code::from(error.kind).status();
    let (status, problem) = match errors(all).next().map(shown) {
        None => (200, None),
        Some(first)
            if !all
                .iter()
                .all(|one| one.as_ref().is_err_and(|of| status(of) == first.code.status())) =>
        {
            (207, None)
        }
        // The first one says why; the others were refused with it.
        Some(first) => (first.code.status(), Some(first.body(id))),
    };
    (status, LinesResponse { results, problem })
}

/// The results, with the longest of their hints.
fn summary(all: &[PublishResult], id: &str) -> Answer {
    let (status, response) = results(all, id);
    let answer = Answer::json(status, &response);
    match errors(all).max_by_key(|error| error.refusal.map(|refusal| refusal.retry_after)) {
        Some(longest) => with_hints(answer, &longest.clone().into()),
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

    fn stored(seq: u64) -> PublishResult {
        Ok(Published { seq: Seq(seq), bytes: 1, duplicate: false })
    }

    fn refused(millis: u64) -> PublishResult {
        let (class, level) = (WriteClass::Publish, Level::Hard);
        let hint = Duration::from_millis(millis);
        Err(Fault::from(Limited::new(LimitReason::Disk, class, level, hint, "it is full")).into())
    }

    fn answered(answers: &[PublishResult]) -> (u16, Option<String>, Value) {
        let answer = summary(answers, "r1");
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
        let unknown = || Err(Fault::Unknown("the disk failed".into()).into());
        assert_eq!(answered(&[unknown(), unknown()]).0, 504);
        assert_eq!(answered(&[unknown(), refused(1)]).0, 207);
    }
}
