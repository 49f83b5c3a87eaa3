//! Deliveries over one open response.

use super::messages::asked;
use super::{Call, Given};
use crate::api::NoMessages;
use crate::http::answer::{Answer, Sequel};
use crate::http::error::Problem;
use crate::http::front::Front;
use crate::http::large;
use crate::http::wire::{
    Encoding, EndStreamRequest, EndedResponse, ReceiveRequest, StreamNotice, StreamRequest,
};
use crate::service::{Caller, End, Error, Sink, Subscribe, Subscription};
use http::header::ACCEPT;
use plimsoll_broker_core::broker::Received;
use plimsoll_broker_core::share::Charge;
use std::sync::Arc;

/// Writes a subscription to its response.
struct Stream {
    front: Arc<Front>,
    caller: Caller,
    party: String,
    encoding: Encoding,
    sequel: Sequel,
    _memory: Charge,
}

pub(in crate::http) async fn open(call: &mut Call<'_>) -> Given {
    let StreamRequest { credit, lease_ms, consumer, session, throttles } =
        call.json_or_default().await?;
    let ask = ReceiveRequest { lease_ms, consumer, session, throttles, ..Default::default() };
    let (ask, declaration) = asked(ask)?;
    let (name, credit) = (call.id.to_owned(), credit.unwrap_or(1));
    let request = Subscribe { name, credit, lease: ask.lease, consumer: ask.consumer, declaration };
    let memory = call.admit_consumer()?;
    // Before the response begins, so that a queue that cannot deliver gets its usual status.
    let subscription = call.caller.subscribe(call.queue()?, request).await?;
    let accept = call.parts.headers.get_all(ACCEPT).iter().filter_map(|of| of.to_str().ok());
    let encoding = Encoding::accepted(accept);
    let opening = encoding.notice(&StreamNotice::Open { stream: call.id });
    let (answer, sequel) = Answer::typed(encoding.media_type(), opening).continued(call.peer);
    let (front, party) = (Arc::clone(call.front), call.caller.party(call.queue.as_ref()));
    let stream =
        Stream { front, caller: call.caller.clone(), party, encoding, sequel, _memory: memory };
    tokio::spawn(stream.run(subscription, call.id.to_owned()));
    Ok(answer)
}

pub(in crate::http) async fn end(call: &mut Call<'_>) -> Given {
    let EndStreamRequest { stream, keep } = call.json().await?;
    let ended = call.caller.end_subscription(call.queue()?, stream, keep).await?;
    Ok(Answer::json(200, &EndedResponse { ended }))
}

impl Stream {
    async fn run(self, subscription: Subscription, request: String) {
        let (end, problem) = match subscription.run(&self).await {
            None => return,
            Some(End::Requested) => ("requested", None),
            Some(End::LeaseEnded) => ("lease_ended", None),
            Some(End::Failed(error)) => ("error", Some(Problem::from(error))),
        };
        let status = problem.as_ref().map(|problem| problem.code.status());
        let problem = problem.map(|problem| Box::new(problem.body(&request)));
        self.sequel.send(self.encoding.notice(&StreamNotice::End { end, status, problem })).await;
    }
}

impl Sink for Stream {
    async fn ready(&self) {
        self.sequel.taken().await;
    }

    async fn send(&self, Received { messages, why, hand_off, .. }: Received) -> Result<(), Error> {
        if messages.is_empty() {
            let reason = why.unwrap_or(NoMessages::Empty);
            self.sequel.send(self.encoding.notice(&StreamNotice::Quiet { reason })).await;
            return Ok(());
        }
        let (encoding, len) =
            (self.encoding, large::bytes_in(messages.iter().map(|of| &of.message)));
        let encode = move || encoding.messages(&{ messages });
        let (body, hold) = if len == 0 {
            let body = encode();
            let hold = self.caller.hold_response(body.0.len()).await?;
            (body, hold)
        } else {
            Box::pin(large::encode((&self.front, &self.party), len, encode)).await?
        };
        self.sequel.hand_over(body, Box::new(hand_off), hold).await;
        Ok(())
    }

    async fn flush(&self) -> bool {
        self.sequel.send(Vec::new()).await;
        self.sequel.taken().await
    }

    async fn closed(&self) {
        self.sequel.closed().await;
    }
}
