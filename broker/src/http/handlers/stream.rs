//! Deliveries over one open response.

use super::Call;
use super::messages::{asked, room};
use super::throttle::within;
use crate::access::Pass;
use crate::api::{CREDIT_MAX, Declaration, Fault, NoMessages, RECEIVE_MAX, Receive};
use crate::broker::Credit;
use crate::http::answer::{Answer, Sequel};
use crate::http::backend::{Backend, Got};
use crate::http::error::Problem;
use crate::http::front::Front;
use crate::http::scope::conceal;
use crate::http::streams::Listed;
use crate::http::wire::{
    Encoding, EndStreamRequest, EndedResponse, ReceiveRequest, StreamNotice, StreamRequest,
};
use crate::name::QueueName;
use http::header::ACCEPT;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// After so long without a message a stream says why. That also keeps proxies from closing it as idle.
const QUIET: Duration = Duration::from_secs(10);

/// What a stream's task works with.
struct Stream<B> {
    front: Arc<Front<B>>,
    queue: QueueName,
    ask: Receive,
    declaration: Option<Arc<Declaration>>,
    credit: Arc<Credit>,
    encoding: Encoding,
    sequel: Sequel,
    /// How many messages were given to the connection.
    sent: AtomicU64,
}

pub(super) async fn open<B: Backend>(mut call: Call<'_, B>) -> Result<Answer, Problem> {
    let StreamRequest { credit, lease_ms, consumer, session, throttles } =
        call.json_or_default().await?;
    let credit = credit.unwrap_or(1);
    if !(1..=CREDIT_MAX).contains(&credit) {
        return Err(Problem::invalid(format!("credit is {credit}; 1 to {CREDIT_MAX} are allowed")));
    }
    let max = Some(RECEIVE_MAX);
    let ask = ReceiveRequest { max, lease_ms, consumer, session, throttles, ..Default::default() };
    let (ask, declaration) = asked(&call, ask)?;
    let accept = call.parts.headers.get_all(ACCEPT).iter().filter_map(|of| of.to_str().ok());
    let encoding = Encoding::accepted(accept);
    let (front, queue, credit) = (Arc::clone(call.front), call.queue()?, Credit::new(credit));
    // Before the response begins, so that a queue that cannot deliver gets its usual status.
    let first =
        front.backend.receive(queue, ask.clone(), Some(Arc::clone(&credit)), declaration.clone());
    let first = first.await.map_err(|fault| within(&call.pass.grant.prefix, fault))?;
    let listed = front.streams.list(queue.clone(), call.id.to_owned());
    let opening = encoding.notice(&StreamNotice::Open { stream: call.id });
    let (answer, sequel) = Answer::typed(encoding.media_type(), opening).continued(call.peer);
    let ask = Receive { wait: QUIET, ..ask };
    let stream = Stream {
        front,
        queue: queue.clone(),
        ask,
        declaration,
        credit,
        encoding,
        sequel,
        sent: 0.into(),
    };
    tokio::spawn(stream.run(first, listed, Arc::clone(call.pass), call.id.to_owned()));
    Ok(answer)
}

pub(super) async fn end<B: Backend>(mut call: Call<'_, B>) -> Result<Answer, Problem> {
    let EndStreamRequest { stream, keep } = call.json().await?;
    let ended = call.front.streams.end(call.queue()?.clone(), stream, keep);
    Ok(Answer::json(200, &EndedResponse { ended }))
}

impl<B: Backend> Stream<B> {
    /// Delivers until the stream ends. Deliveries that were not sent by then are undone.
    async fn run(self, first: Got, mut listed: Listed, pass: Arc<Pass>, request: String) {
        let (end, problem) = tokio::select! {
            biased;
            () = self.sequel.closed() => return,
            keep = &mut listed.end => match self.take_back(keep.ok().flatten()).await {
                Ok(()) => ("requested", None),
                Err(fault) => ("error", Some(fault.into())),
            },
            () = self.front.common.stopped() => ("error", Some(Problem::stopping())),
            () = pass.ended() => ("error", Some(Problem::pass_ended())),
            Err(problem) = self.deliver(first, &pass.grant.prefix) => ("error", Some(problem)),
            () = self.credit.lost() => match self.front.backend.show(&self.queue).await {
                Ok(_) => ("lease_ended", None),
                // Leases also end when their queue is deleted.
                Err(fault) => ("error", Some(fault.into())),
            },
        };
        drop(listed);
        let status = problem.as_ref().map(|problem| problem.code.status());
        let problem = problem.map(|problem| Box::new(conceal(&pass.grant, problem).body(&request)));
        self.sequel.send(self.encoding.notice(&StreamNotice::End { end, status, problem })).await;
    }

    /// Takes back the messages after the first `keep`.
    async fn take_back(&self, keep: Option<u64>) -> Result<(), Fault> {
        let Some(keep) = keep else { return Ok(()) };
        // A part that the connection drops undoes its deliveries by itself. A second undo could hit another consumer's.
        self.sequel.send(Vec::new()).await;
        if !self.sequel.taken().await {
            return Ok(());
        }
        let later = keep..self.sent.load(Ordering::Relaxed);
        self.front.backend.take_back(&self.queue, Arc::clone(&self.credit), later).await
    }

    async fn deliver(&self, first: Got, prefix: &str) -> Result<Infallible, Problem> {
        self.send(first).await?;
        loop {
            // Nothing more is leased to a client that does not read.
            self.sequel.taken().await;
            let credit = Some(Arc::clone(&self.credit));
            let got = self.front.backend.receive(
                &self.queue,
                self.ask.clone(),
                credit,
                self.declaration.clone(),
            );
            self.send(got.await.map_err(|fault| within(prefix, fault))?).await?;
        }
    }

    async fn send(&self, got: Got) -> Result<(), Problem> {
        let Got { messages, why, hand_off, .. } = got;
        if messages.is_empty() {
            let reason = why.unwrap_or(NoMessages::Empty);
            self.sequel.send(self.encoding.notice(&StreamNotice::Quiet { reason })).await;
            return Ok(());
        }
        let (body, count) = (self.encoding.messages(&messages), messages.len() as u64);
        drop(messages);
        let hold = room(&self.front, body.0.len()).await?;
        self.sequel.hand_over(body, hand_off, hold).await;
        self.sent.fetch_add(count, Ordering::Relaxed);
        Ok(())
    }
}
