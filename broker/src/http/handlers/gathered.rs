//! Publishes and acks for many queues in one request. Each queue gets a line, and none waits long for another.

use super::{Call, publish, queue};
use crate::api::{FaultKind, NewMessage, Verb};
use crate::http::answer::{Answer, Sequel};
use crate::http::backend::Backend;
use crate::http::body::Takes;
use crate::http::error::{Code, Problem};
use crate::http::relay::Passed;
use crate::http::rights;
use crate::http::scope::{Scope, conceal};
use crate::http::watch::Peer;
use crate::http::wire::{AcksRequest, Encoding, LINES, QueueLine, frames_of, messages_by_queue};
use crate::name::QueueName;
use crate::rates::{Payer, Usage};
use crate::{frames, json};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http::header::CONTENT_TYPE;
use plimsoll::Limited;
use serde::Serialize;
use serde_json::json;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long the lines of some queues wait for those of the others, so that one write carries all.
const TOGETHER: Duration = Duration::from_millis(20);
/// Similar names are suggested in requests for at most so many queues: each search compares up to 2,000 names.
const NEAR_MAX: usize = 4;

/// A queue's line, from this node or from its owner.
#[allow(clippy::large_enum_variant, reason = "the large one is the usual one")]
enum Line<T> {
    Own(QueueLine<T>),
    Passed(Passed),
}

impl<T: Serialize> Line<T> {
    fn of(passed: Result<Passed, Problem>, queue: &QueueName, id: &str) -> Self {
        passed
            .map_or_else(|problem| Self::Own(QueueLine::failed(queue, &problem, id)), Self::Passed)
    }

    const fn status(&self) -> u16 {
        match self {
            Self::Own(line) => line.status,
            Self::Passed(passed) => passed.status,
        }
    }

    fn put(&self, body: &mut Vec<u8>) {
        match self {
            Self::Own(line) => json::put_line(body, line),
            Self::Passed(passed) => body.extend_from_slice(&passed.line),
        }
    }
}

pub(super) async fn publish<B: Backend>(
    mut call: Call<'_, B>,
    payer: Option<&Arc<Payer>>,
) -> Result<Answer, Problem> {
    publish::check_taken(&call)?;
    publish::check_no_single(&call)?;
    let encoding = Encoding::of(call.header(CONTENT_TYPE.as_str())?);
    let read = publish::read(&mut call, payer.map(Arc::as_ref), Takes::Lines, Usage::lines);
    let (body, mut hold) = read.await?;
    let queues = messages_by_queue(&body, encoding, call.front.backend.bounds())?;
    drop(body);
    let (id, count): (Arc<str>, _) = (call.id.into(), queues.len());
    let via = call.front.relay.as_ref().map(|relay| relay.for_lines(&call));
    let lines = queues.into_iter().map(|(name, messages)| {
        // A queue whose disk hangs keeps only its own part of the budget.
        let size = |message: &NewMessage| message.size() + size_of::<NewMessage>() as u64;
        let (hold, payer) = (hold.split(messages.iter().map(size).sum()), payer.cloned());
        let (front, pass, id) = (Arc::clone(call.front), Arc::clone(call.pass), Arc::clone(&id));
        let via = via.clone();
        async move {
            if let Err(problem) = rights::check_queue(&pass.grant, name.as_str()) {
                return Line::Own(QueueLine::failed(&name, &problem, &id));
            }
            let body = || {
                payer.iter().for_each(|payer| payer.pass_on());
                frames_of(&name, &messages)
            };
            if let Some(via) = via
                && let Some(passed) = Box::pin(via.line(&name, frames::MEDIA_TYPE, body)).await
            {
                return Line::of(passed, &name, &id);
            }
            Line::Own(
                match publish::store(&front, &pass, payer.as_deref(), &name, messages, hold).await {
                    Ok(answers) => {
                        let (status, response) = publish::results(&answers, &pass.grant, &id);
                        let mut line = QueueLine::new(&name, status, response.results);
                        line.problem = response.problem;
                        line
                    }
                    Err(problem) => QueueLine::failed(
                        &name,
                        &explained(&front.scope(&pass), problem, count),
                        &id,
                    ),
                },
            )
        }
    });
    let lines = lines.map(Box::pin).collect();
    drop(hold);
    let (answer, all_refused) = respond(call.peer, lines).await;
    if all_refused {
        publish::pause(call.peer, publish::HINT).await;
    }
    Ok(answer)
}

pub(super) async fn ack<B: Backend>(mut call: Call<'_, B>) -> Result<Answer, Problem> {
    let queues = call.json::<AcksRequest>().await?.by_queue()?;
    let (id, count): (Arc<str>, _) = (call.id.into(), queues.len());
    let via = call.front.relay.as_ref().map(|relay| relay.for_lines(&call));
    let lines = queues.into_iter().map(|(name, receipts)| {
        let (front, pass, id) = (Arc::clone(call.front), Arc::clone(call.pass), Arc::clone(&id));
        let via = via.clone();
        async move {
            if let Err(problem) = rights::check_queue(&pass.grant, name.as_str()) {
                return Line::Own(QueueLine::failed(&name, &problem, &id));
            }
            let body = || {
                json!({ "queues": [{ "queue": name.as_str(), "receipts": receipts }] })
                    .to_string()
                    .into_bytes()
            };
            if let Some(via) = via
                && let Some(passed) = Box::pin(via.line(&name, "application/json", body)).await
            {
                return Line::of(passed, &name, &id);
            }
            Line::Own(match front.backend.settle(&name, Verb::Ack, receipts, None).await {
                Ok(mut results) => {
                    if planted!("neighbours_result") {
                        results.rotate_left(1);
                    }
                    QueueLine::new(&name, 200, results)
                }
                Err(fault) => QueueLine::failed(
                    &name,
                    &explained(&front.scope(&pass), fault.into(), count),
                    &id,
                ),
            })
        }
    });
    Ok(respond(call.peer, lines.map(Box::pin).collect()).await.0)
}

fn explained<B: Backend>(scope: &Scope<'_, B>, problem: Problem, queues: usize) -> Problem {
    match problem.code == Code::Fault(FaultKind::NoQueue) && queues <= NEAR_MAX {
        true => queue::with_near(scope, problem),
        false => conceal(scope.grant, problem),
    }
}

/// Responds with the lines that are there in time; the others follow as they come. Also says whether every queue has refused.
async fn respond<T: Serialize + Send + 'static>(
    peer: &Arc<Peer>,
    mut lines: Vec<Pin<Box<impl Future<Output = Line<T>> + Send + 'static>>>,
) -> (Answer, bool) {
    let (mut body, mut all_refused) = (Vec::with_capacity(256), true);
    let mut put = |line: Line<T>| {
        all_refused &= line.status() == Limited::STATUS;
        line.put(&mut body);
    };
    if let [alone] = &mut lines[..] {
        put(alone.await);
        return (Answer::typed(LINES, body), all_refused);
    }
    let mut lines = FuturesUnordered::from_iter(lines);
    let all = async {
        while let Some(line) = lines.next().await {
            put(line);
        }
    };
    if timeout(TOGETHER, all).await.is_err() {
        let (answer, sequel) = Answer::typed(LINES, body).continued(peer);
        tokio::spawn(send_late(lines, sequel));
        return (answer, false);
    }
    (Answer::typed(LINES, body), all_refused)
}

async fn send_late<T: Serialize>(
    mut lines: FuturesUnordered<impl Future<Output = Line<T>>>,
    sequel: Sequel,
) {
    while let Some(first) = lines.next().await {
        let mut body = Vec::new();
        first.put(&mut body);
        while let Some(Some(line)) = lines.next().now_or_never() {
            line.put(&mut body);
        }
        sequel.send(body).await;
    }
}
