//! Messages: received, settled, looked at.

use super::{Call, Given, number, rates};
use crate::api::{
    Declaration, Fault, FaultKind, MessageState, PAYLOAD_MAX, RECEIVE_MAX, Receive, Running,
    SETTLE_MAX, Settle, Settled, Settlement, StoredMessage, Verb, WHOLE_BYTES_HEADER,
};
use crate::http::answer::Answer;
use crate::http::error::{Code, Problem};
use crate::http::large::bytes_in;
use crate::http::pages::FromPage;
use crate::http::wire::{
    CancelledResponse, ExtendRequest, MessageOut, MessagesResponse, NackRequest,
    OneMessageResponse, ReceiveRequest, ReceivedResponse, RejectRequest, ResultResponse,
    ResultsResponse, SettleRequest, millis, received,
};
use crate::name::ConsumerName;
use plimsoll_broker_core::broker::Received;
use plimsoll_broker_core::service::ErrorKind;
use serde_json::{json, value::RawValue};
use std::time::Duration;

/// A page shows only the start of a payload, so it gets no more. Returns the whole length of one that is cut.
fn cut_for_page(call: &Call<'_>, message: &mut StoredMessage) -> Option<usize> {
    call.parts.extensions.get::<FromPage>()?;
    let payload = Some(&mut message.content.payload).filter(|of| of.len() >= PAYLOAD_MAX)?;
    let whole = message.content.headers.remove(|name| name == WHOLE_BYTES_HEADER);
    let len = whole.and_then(|of| of.parse().ok()).unwrap_or(payload.len());
    // Between two characters, if it is text.
    let end = (PAYLOAD_MAX - 4..PAYLOAD_MAX).find(|at| payload[*at] & 0xc0 != 0x80);
    payload.truncate(end.unwrap_or(PAYLOAD_MAX));
    Some(len)
}

pub(in crate::http) async fn peek(call: &Call<'_>) -> Given {
    let max =
        call.fields.first().map(|(name, text)| number(name, text, 1, RECEIVE_MAX)).transpose()?;
    let mut found = call.caller.peek(call.queue()?, max.unwrap_or(1)).await?;
    let lengths =
        Vec::from_iter(found.result.iter_mut().flatten().map(|of| cut_for_page(call, of)));
    let encode = |messages: Vec<StoredMessage>| {
        let shown = messages
            .iter()
            .zip(lengths)
            .map(|(of, whole_bytes)| MessageOut { whole_bytes, ..of.into() });
        Answer::json(200, &MessagesResponse { messages: shown.collect() })
    };
    rates::page_with_payloads(call, found, |all| bytes_in(all.iter()), encode).await
}

pub(in crate::http) async fn show(call: &Call<'_>) -> Given {
    let mut view = call.caller.message(call.queue()?, call.message()?).await?;
    let whole_bytes = cut_for_page(call, &mut view.message);
    let running = match view.state {
        MessageState::InFlight { .. } => {
            call.caller.running(call.queue()?, call.message()?).await?
        }
        _ => Running::default(),
    };
    call.encoded(bytes_in([&view.message]), move || {
        let mut response = OneMessageResponse { running, ..OneMessageResponse::from(&view) };
        response.message.whole_bytes = whole_bytes;
        Answer::json(200, &response)
    })
    .await
}

pub(in crate::http) async fn cancel(call: &Call<'_>) -> Given {
    let (name, seq) = (call.queue()?, call.message()?);
    let takes_finished = super::flag(call.fields, "finished")?;
    let cancelled = match super::flag(call.fields, "running")? {
        false => call.caller.cancel(name, seq).await,
        true => call.caller.cancel_running(name, seq).await,
    };
    let cancelled = match cancelled {
        Err(error) if takes_finished && error.kind == ErrorKind::Fault(FaultKind::NoMessage) => {
            call.caller.delete_finished(name, seq).await?;
            let (id, was) = (seq.to_string(), "finished".into());
            return Ok(Answer::json(200, &CancelledResponse { id, was }));
        }
        other => other?,
    };
    let status = if matches!(cancelled.was, MessageState::InFlight { .. }) { 202 } else { 200 };
    Ok(Answer::json(status, &CancelledResponse::from(&cancelled)))
}

/// What a receive asks for, and what it declares. The broker checks the bounds.
pub(super) fn asked(request: ReceiveRequest) -> Result<(Receive, Option<Declaration>), Fault> {
    let ReceiveRequest { max, wait_ms, lease_ms, consumer, concurrency, session, throttles } =
        request;
    let consumer = consumer.as_deref().map(ConsumerName::new).transpose()?;
    let declare = |set| Declaration::new(session.as_deref(), consumer.as_ref(), set);
    let declaration = throttles.map(declare).transpose()?;
    let (wait, lease) = (Duration::from_millis(wait_ms), lease_ms.map(Duration::from_millis));
    Ok((Receive { max: max.unwrap_or(1), wait, lease, consumer, concurrency }, declaration))
}

pub(in crate::http) async fn receive(call: &mut Call<'_>) -> Given {
    let (ask, declaration) = asked(call.json_or_default().await?)?;
    // A connection of HTTP/1 has paid for its one request.
    let waits_beside_others = call.parts.version >= http::Version::HTTP_2 && !ask.wait.is_zero();
    let _memory = waits_beside_others.then(|| call.admit_consumer()).transpose()?;
    let Received { messages, why, ends_in, hand_off } =
        call.caller.receive(call.queue()?, ask, declaration).await?;
    let large = bytes_in(messages.iter().map(|of| &of.message));
    let encode = move || {
        if messages.is_empty() {
            let ends_in_ms = ends_in.map(millis);
            Answer::json(200, &ReceivedResponse { messages: Vec::new(), reason: why, ends_in_ms })
        } else {
            Answer::typed("application/json", received(&messages))
        }
    };
    // Without memory for it the handoff goes, and the messages to somebody else.
    let answer = call.encoded(large, encode).await?;
    Ok(Answer { hand_off: Some(Box::new(hand_off)), ..answer })
}

/// Receipts of one request, and whether it is a single one.
fn receipts(
    many: Option<Vec<String>>,
    one: Option<String>,
) -> Result<(Vec<String>, bool), Problem> {
    match (many, one) {
        (Some(many), None) if (1..=SETTLE_MAX).contains(&many.len()) => Ok((many, false)),
        (Some(many), None) => {
            let len = many.len();
            Err(Problem::invalid(format!("{len} receipts; 1 to {SETTLE_MAX} are allowed")))
        }
        (None, Some(one)) => Ok((vec![one], true)),
        _ => Err(Problem::invalid("expected either receipts or receipt")),
    }
}

pub(in crate::http) async fn ack(call: &mut Call<'_>) -> Given {
    let SettleRequest { receipts: many, receipt: one, result } = call.json().await?;
    let (receipts, single) = receipts(many, one)?;
    if result.is_some() && !single {
        return Err(Problem::invalid("result needs receipt, not receipts"));
    }
    let result = result.map(|result| result.get().to_owned());
    settle(call, Settle { result, ..Settle::new(Verb::Ack, receipts) }, single).await
}

pub(in crate::http) async fn reject(call: &mut Call<'_>) -> Given {
    let RejectRequest { receipts: many, receipt: one, error, trace } = call.json().await?;
    let (receipts, single) = receipts(many, one)?;
    settle(call, Settle { error, trace, ..Settle::new(Verb::Reject, receipts) }, single).await
}

pub(in crate::http) async fn nack(call: &mut Call<'_>) -> Given {
    let NackRequest { receipts: many, receipt: one, error, trace, delay_ms, hold_ms, hold, alone } =
        call.json().await?;
    let (receipts, single) = receipts(many, one)?;
    let nack = match (hold_ms.map(Duration::from_millis), hold, delay_ms.map(Duration::from_millis))
    {
        (None, ..) if alone => return Err(Problem::invalid("alone needs hold_ms")),
        (None, Some(_), _) => return Err(Problem::invalid("hold needs hold_ms")),
        (Some(_), _, Some(_)) => {
            return Err(Problem::invalid("expected either hold_ms or delay_ms"));
        }
        (None, None, delay) => Settle::new(delay.map_or(Verb::Nack, Verb::NackAfter), receipts),
        (Some(time), scope, None) => {
            Settle::holding(receipts, (!alone).then(|| scope.unwrap_or_default()), time)
        }
    };
    settle(call, Settle { error, trace, ..nack }, single).await
}

pub(in crate::http) async fn extend(call: &mut Call<'_>) -> Given {
    let ExtendRequest { receipts: many, receipt: one, lease_ms, progress } = call.json().await?;
    let (lease, (receipts, single)) = (lease_ms.map(Duration::from_millis), receipts(many, one)?);
    let progress = match progress {
        None if lease.is_none() => return Err(Problem::invalid("expected lease_ms or progress")),
        None => Vec::new(),
        Some(value) if single => vec![Some(value.get().to_owned())],
        Some(list) => progress_of_each(&list, receipts.len())?,
    };
    let (name, begun) = (call.queue()?, tokio::time::Instant::now());
    let renewal = Settle { verb: lease.map(Verb::Extend), receipts, ..Settle::default() };
    let mut settlement = call.caller.settle(name, Settle { progress, ..renewal.clone() }).await?;
    // After a pause of a node the new lease may be over too. Its worker must not hear `done` while another one has the message.
    if lease.is_some_and(|lease| begun.elapsed() >= lease) {
        settlement = call.caller.settle(name, renewal).await?;
    }
    answered(settlement, single, false)
}

fn progress_of_each(list: &RawValue, count: usize) -> Result<Vec<Option<String>>, Problem> {
    match serde_json::from_str::<Vec<Option<&RawValue>>>(list.get()) {
        Ok(values) if values.len() == count => {
            Ok(values.into_iter().map(|of| Some(of?.get().to_owned())).collect())
        }
        _ => Err(Problem::invalid("progress: expected a list with a value for each receipt")),
    }
}

async fn settle(call: &Call<'_>, request: Settle, single: bool) -> Given {
    let has_result = request.result.is_some();
    answered(call.caller.settle(call.queue()?, request).await?, single, has_result)
}

fn answered(settlement: Settlement, single: bool, has_result: bool) -> Given {
    let Settlement { results, is_result_kept, cancelled } = settlement;
    let result_kept = has_result.then_some(is_result_kept);
    match results.first() {
        _ if single && !cancelled.is_empty() => {
            let details = Some(Box::new(json!({ "cancelled": true })));
            Err(Problem { details, ..Problem::new(Code::Gone, "the message is cancelled") })
        }
        Some(Settled::Gone) if single => Err(Problem::new(
            Code::Gone,
            "the message was delivered again since then, or is finished in another way",
        )),
        Some(Settled::Foreign) if single => {
            Err(Problem::new(Code::ReceiptForeign, "this receipt does not belong to this queue"))
        }
        Some(result) if single => {
            Ok(Answer::json(200, &ResultResponse { result: *result, result_kept }))
        }
        _ => Ok(Answer::json(200, &ResultsResponse { results, cancelled })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_come_in_one_way_and_are_bounded() {
        let some = |len| Some(vec![String::new(); len]);
        let one = || Some(String::new());
        assert_eq!(receipts(some(1_000), None).unwrap().0.len(), 1_000);
        assert!(receipts(None, one()).unwrap().1);
        for (many, one) in [(some(0), None), (some(1_001), None), (None, None), (some(1), one())] {
            assert_eq!(receipts(many, one).unwrap_err().code.status(), 400);
        }
    }
}
