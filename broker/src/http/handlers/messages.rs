//! Messages: received, settled, looked at.

use super::throttle::within;
use super::{Call, number};
use crate::api::{
    DELAY_MAX, Declaration, Fault, RECEIVE_MAX, Receive, SETTLE_MAX, Settled, Verb, bounds,
};
use crate::door::{BudgetPart, Hold};
use crate::http::answer::Answer;
use crate::http::backend::{Backend, Got};
use crate::http::error::{Code, Problem};
use crate::http::front::Front;
use crate::http::wire::{
    CancelledResponse, ExtendRequest, MessagesResponse, NackRequest, OneMessageResponse,
    ReceiveRequest, ReceivedResponse, RejectRequest, ResultResponse, ResultsResponse,
    SettleRequest, millis,
};
use crate::name::ConsumerName;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

type Given = Result<Answer, Problem>;

pub(super) async fn peek<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let max = fields.first().map(|(name, text)| number(name, text, 1, RECEIVE_MAX)).transpose()?;
    let messages = call.front.backend.peek(call.queue()?, max.unwrap_or(1)).await?;
    let give = MessagesResponse { messages: messages.iter().map(Into::into).collect() };
    let answer = Answer::json(200, &give);
    drop(messages);
    let hold = room(call.front, answer.body.len()).await?;
    Ok(Answer { hold, ..answer })
}

pub(super) async fn show<B: Backend>(call: &Call<'_, B>) -> Given {
    let view = call.front.backend.message(call.queue()?, call.message()?).await?;
    let answer = Answer::json(200, &OneMessageResponse::from(&view));
    drop(view);
    let hold = room(call.front, answer.body.len()).await?;
    Ok(Answer { hold, ..answer })
}

pub(super) async fn cancel<B: Backend>(call: &Call<'_, B>) -> Given {
    let cancelled = call.front.backend.cancel(call.queue()?, call.message()?).await?;
    Ok(Answer::json(200, &CancelledResponse::from(&cancelled)))
}

/// Memory for messages on their way to a client: those of clients that take nothing are bounded together, and each by the
/// time that it may take. Waits for them a little.
pub(super) async fn room<B: Backend>(front: &Front<B>, bytes: usize) -> Result<Hold, Problem> {
    // What it really takes: JSON makes up to two bytes of one.
    let bytes = bytes as u64;
    let mut hold = Hold::default();
    let covered = front.budget.cover(BudgetPart::Answers, &mut hold, bytes);
    match timeout(front.common.timers.room, covered).await {
        Ok(true) => Ok(hold),
        Ok(false) | Err(_) => {
            let said = "no memory for this response: other clients are not reading theirs";
            Err(Fault::Unavailable(said.into()).into())
        }
    }
}

/// The broker checks the bounds.
impl TryFrom<ReceiveRequest> for Receive {
    type Error = Problem;

    fn try_from(ask: ReceiveRequest) -> Result<Self, Problem> {
        let consumer = ask.consumer.as_deref().map(ConsumerName::new).transpose();
        let consumer = consumer.map_err(Fault::Name)?;
        let (max, wait) = (ask.max.unwrap_or(1), Duration::from_millis(ask.wait_ms));
        let lease = ask.lease_ms.map(Duration::from_millis);
        Ok(Self { max, wait, lease, consumer, concurrency: ask.concurrency })
    }
}

/// What a receive asks for, and what it declares.
pub(super) fn asked<B: Backend>(
    call: &Call<'_, B>,
    mut request: ReceiveRequest,
) -> Result<(Receive, Option<Arc<Declaration>>), Problem> {
    let (session, throttles) = (request.session.take(), request.throttles.take());
    let ask = Receive::try_from(request)?;
    let declared =
        throttles.map(|set| call.declaration(session.as_deref(), ask.consumer.as_ref(), set));
    Ok((ask, declared.transpose()?.map(Arc::new)))
}

pub(super) async fn receive<B: Backend>(mut call: Call<'_, B>) -> Given {
    let ask: ReceiveRequest = call.json_or_default().await?;
    let (ask, declaration) = asked(&call, ask)?;
    let front = call.front;
    let Got { messages, why, ends_in, hand_off } = tokio::select! {
        biased;
        () = call.pass.ended() => return Err(Problem::pass_ended()),
        got = front.backend.receive(call.queue()?, ask, None, declaration) => {
            got.map_err(|fault| within(&call.pass.grant.prefix, fault))?
        }
        // Who waits for messages would hold the end up.
        () = front.common.stopped() => return Err(Problem::stopping()),
    };
    let give = ReceivedResponse {
        messages: messages.iter().map(Into::into).collect(),
        reason: why,
        ends_in_ms: ends_in.map(millis),
    };
    let answer = Answer::json(200, &give);
    drop(messages);
    // If there is none the handoff goes, and the messages to somebody else.
    let hold = room(front, answer.body.len()).await?;
    Ok(Answer { hand_off: Some(hand_off), hold, ..answer })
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

pub(super) async fn ack<B: Backend>(mut call: Call<'_, B>) -> Given {
    let SettleRequest { receipts: many, receipt: one, result } = call.json().await?;
    let (mut receipts, single) = receipts(many, one)?;
    let Some(result) = result else {
        return settled(&call, Verb::Ack, (receipts, single), None).await;
    };
    let Some(receipt) = receipts.pop().filter(|_| single) else {
        return Err(Problem::invalid("result needs receipt, not receipts"));
    };
    let broker = call.front.backend.broker()?;
    let (results, kept) =
        Box::pin(broker.ack_with_result(call.queue()?, receipt, result.get())).await?;
    answered(results, single, Some(kept))
}

/// Given back, or rejected.
pub(super) async fn reject<B: Backend>(mut call: Call<'_, B>) -> Given {
    let RejectRequest { receipts: many, receipt: one, error } = call.json().await?;
    settled(&call, Verb::Reject, receipts(many, one)?, error.as_deref()).await
}

pub(super) async fn nack<B: Backend>(mut call: Call<'_, B>) -> Given {
    let NackRequest { receipts: many, receipt: one, error, delay_ms, hold_ms, hold } =
        call.json().await?;
    let receipts = receipts(many, one)?;
    match (hold_ms.map(Duration::from_millis), hold, delay_ms) {
        (None, None, _) => {}
        (None, Some(_), _) => return Err(Problem::invalid("hold needs hold_ms")),
        (Some(_), _, Some(_)) => {
            return Err(Problem::invalid("expected either hold_ms or delay_ms"));
        }
        (Some(time), scope, None) => {
            let (broker, (receipts, single)) = (call.front.backend.broker()?, receipts);
            let results =
                broker.nack_and_hold(call.queue()?, receipts, scope.unwrap_or_default(), time);
            return answered(results.await?, single, None);
        }
    }
    let delay = delay_ms.map(Duration::from_millis);
    let delay = delay.map(|asked| bounds::duration("delay_ms", asked, Duration::ZERO, DELAY_MAX));
    let verb = delay.transpose()?.map_or(Verb::Nack, Verb::NackAfter);
    settled(&call, verb, receipts, error.as_deref()).await
}

pub(super) async fn extend<B: Backend>(mut call: Call<'_, B>) -> Given {
    let ExtendRequest { receipts: many, receipt: one, lease_ms } = call.json().await?;
    settled(&call, Verb::Extend(Duration::from_millis(lease_ms)), receipts(many, one)?, None).await
}

async fn settled<B: Backend>(
    call: &Call<'_, B>,
    verb: Verb,
    (receipts, single): (Vec<String>, bool),
    error: Option<&str>,
) -> Given {
    answered(call.front.backend.settle(call.queue()?, verb, receipts, error).await?, single, None)
}

fn answered(results: Vec<Settled>, single: bool, result_kept: Option<bool>) -> Given {
    match results.first() {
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
        _ => Ok(Answer::json(200, &ResultsResponse { results })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::WAIT_MAX;
    use serde_json::{Value, json};

    fn ask(value: Value) -> Result<Receive, u16> {
        let ask: ReceiveRequest = serde_json::from_value(value).map_err(|_| 400u16)?;
        let ask = Receive::try_from(ask).map_err(|problem| problem.code.status())?;
        ask.check(bounds::Bounds::DEFAULT).map_err(|fault| Problem::from(fault).code.status())?;
        Ok(ask)
    }

    #[test]
    fn a_receive_is_held_to_its_bounds() {
        let plain = ask(json!({})).unwrap();
        assert_eq!((plain.max, plain.wait, plain.lease), (1, Duration::ZERO, None));
        let all = json!({
            "max": 32, "wait_ms": 60_000, "lease_ms": 100, "consumer": "a", "concurrency": 5,
        });
        let all = ask(all).unwrap();
        assert_eq!((all.max, all.wait, all.concurrency), (32, WAIT_MAX, Some(5)));
        for wrong in [
            json!({ "max": 0 }),
            json!({ "max": 33 }),
            json!({ "max": -1 }),
            json!({ "wait_ms": 60_001 }),
            json!({ "lease_ms": 99 }),
            json!({ "lease_ms": 43_200_001 }),
            json!({ "concurrency": 1 }),
            json!({ "consumer": "a", "concurrency": 0 }),
            json!({ "consumer": "" }),
            json!({ "wait": 1 }),
        ] {
            assert_eq!(ask(wrong.clone()).map(drop), Err(400), "{wrong}");
        }
    }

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
