//! Publishes and acks for many queues in one request. Each queue gets a line, and none waits long for another.

use super::{Call, Given, publish};
use crate::api::{NewMessage, Settle, Settlement, Verb};
use crate::failpoints::is_planted;
use crate::http::answer::Answer;
use crate::http::error::Problem;
use crate::http::front::Front;
use crate::http::watch::Peer;
use crate::http::wire::{AcksRequest, Encoding, LINES, QueueLine, messages_by_queue, stored_line};
use crate::service::{Bill, Caller, Hold, Operation};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, FuturesUnordered};
use http::header::CONTENT_TYPE;
use plimsoll::Limited;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long the lines of some queues wait for those of the others, so that one write carries all.
const TOGETHER: Duration = Duration::from_millis(20);
/// The most lines of a later write.
const LATE_AT_ONCE: usize = 64;
/// Similar names are suggested in requests for at most so many queues.
const NEAR_MAX: usize = 4;

/// What a request for many queues needs of its connection.
#[derive(Clone, Copy)]
pub(super) struct Asker<'a> {
    pub(super) front: &'a Arc<Front>,
    pub(super) caller: &'a Caller,
    pub(super) id: &'a str,
}

impl Asker<'_> {
    /// The caller for one of so many queues.
    fn caller_among(self, queues: usize) -> Caller {
        let caller = self.caller.clone();
        if queues > NEAR_MAX { caller.without_suggestions() } else { caller }
    }
}

/// A response.
pub(super) struct Lines {
    /// The lines that were there in time.
    pub(super) body: Vec<u8>,
    /// The others, as they come.
    pub(super) late: Option<BoxStream<'static, Vec<u8>>>,
    pub(super) are_all_refused: bool,
}

impl Lines {
    fn answer(self, peer: &Arc<Peer>) -> Answer {
        let answer = Answer::typed(LINES, self.body);
        let Some(mut late) = self.late else { return answer };
        let (answer, sequel) = answer.continued(peer);
        tokio::spawn(async move {
            while let Some(body) = late.next().await {
                sequel.send(body).await;
            }
        });
        answer
    }
}

pub(super) async fn publish(call: &mut Call<'_>, bill: &Arc<Bill>) -> Given {
    call.caller.check_serving(Operation::Publish).await?;
    publish::check_taken(call)?;
    publish::check_no_single(call)?;
    let encoding = Encoding::of(call.header(CONTENT_TYPE.as_str())?);
    let read = publish::read(call, bill, None, None).await?;
    let lines = publish_to(call.asker(), bill, encoding, read).await?;
    if lines.are_all_refused {
        publish::pause(call.peer, publish::HINT).await;
    }
    Ok(lines.answer(call.peer))
}

pub(super) async fn publish_to(
    asker: Asker<'_>,
    bill: &Arc<Bill>,
    encoding: Encoding,
    (body, mut hold): (Bytes, Hold),
) -> Result<Lines, Problem> {
    let bounds = asker.front.service.bounds();
    let read = move |body: &[u8], caller: &Caller| {
        messages_by_queue(body, encoding, bounds, |queue, len| caller.payload_max(Some(queue), len))
    };
    let queues = publish::parse((asker.front, asker.caller), (body, &hold), read).await?;
    let (id, count): (Arc<str>, _) = (asker.id.into(), queues.len());
    // What is left of the hold goes with the iterator, before anything is waited for.
    let lines = queues.into_iter().map(move |(name, messages)| {
        // A queue whose disk hangs keeps only its own part of the budget.
        let size = |message: &NewMessage| message.size() + size_of::<NewMessage>() as u64;
        let (hold, bill) = (hold.split(messages.iter().map(size).sum()), Arc::clone(bill));
        let (caller, id) = (asker.caller_among(count), Arc::clone(&id));
        async move {
            let line = match caller.publish(&bill, &name, messages, hold).await {
                Ok(results)
                    if caller.forwarded_to().is_none() && results.iter().all(Result::is_ok) =>
                {
                    return (200, stored_line(&name, &results));
                }
                Ok(results) => {
                    let (status, response) = publish::results(&results, &id);
                    let mut line = QueueLine::new(&name, status, response.results);
                    line.problem = response.problem;
                    line
                }
                Err(error) => QueueLine::failed(&name, &error.into(), &id),
            };
            line.encode(caller.forwarded_to())
        }
    });
    Ok(respond(lines).await)
}

pub(in crate::http) async fn ack(call: &mut Call<'_>) -> Given {
    call.caller.check_serving(Operation::Consume).await?;
    let acks = call.json().await?;
    Ok(ack_in(call.asker(), acks).await?.answer(call.peer))
}

pub(super) async fn ack_in(asker: Asker<'_>, acks: AcksRequest) -> Result<Lines, Problem> {
    let queues = acks.by_queue()?;
    let (id, count): (Arc<str>, _) = (asker.id.into(), queues.len());
    let lines = queues.into_iter().map(|(name, receipts)| {
        let (caller, id) = (asker.caller_among(count), Arc::clone(&id));
        async move {
            let line = match caller.settle(&name, Settle::new(Verb::Ack, receipts)).await {
                Ok(Settlement { mut results, .. }) => {
                    if is_planted("neighbours_result") {
                        results.rotate_left(1);
                    }
                    QueueLine::new(&name, 200, results)
                }
                Err(error) => QueueLine::failed(&name, &error.into(), &id),
            };
            line.encode(caller.forwarded_to())
        }
    });
    Ok(respond(lines).await)
}

/// Waits a short while for the status and the line of each queue.
async fn respond(
    mut lines: impl ExactSizeIterator<Item: Future<Output = (u16, Vec<u8>)> + Send + 'static>,
) -> Lines {
    if lines.len() == 1
        && let Some(alone) = lines.next()
    {
        drop(lines);
        let (status, body) = alone.await;
        return Lines { body, late: None, are_all_refused: status == Limited::STATUS };
    }
    let (mut body, mut are_all_refused) = (Vec::with_capacity(128 * lines.len()), true);
    let mut lines = FuturesUnordered::from_iter(lines);
    let all = async {
        while let Some((status, line)) = lines.next().await {
            are_all_refused &= status == Limited::STATUS;
            body.extend_from_slice(&line);
        }
    };
    if timeout(TOGETHER, all).await.is_ok() {
        return Lines { body, late: None, are_all_refused };
    }
    let late = lines.map(|(_, line)| line).ready_chunks(LATE_AT_ONCE).map(|some| some.concat());
    Lines { body, late: Some(late.boxed()), are_all_refused: false }
}
