//! Binary connections: publishes, acks and streams of many queues, without the cost of an HTTP request for each.
//! `docs/reference/http/binary.md` describes the bytes.

mod layout;
mod numbered;
mod wire;

use super::gathered::{self, Asker, Lines};
use super::{Call, Given, publish};
use crate::failpoints::is_planted;
use crate::http::answer::Answer;
use crate::http::body::Takes;
use crate::http::coalesce::Coalescing;
use crate::http::error::Problem;
use crate::http::front::{Front, failed};
use crate::http::link::Way;
use crate::http::watch::{Peer, Verdict};
use crate::http::wire::{Encoding, request};
use crate::service::{Body, Caller, Hold, Operation};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use http::{HeaderMap, HeaderName, Method};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::upgrade::downcast;
use layout::{ACK, Head, LAST, PARTIAL, PUBLISH};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use tokio::time::{sleep, timeout};
use wire::Wire;

/// The value of `Upgrade`.
const PROTOCOL: &str = "plimsoll";
/// The header that says how many requests with a number can run at once.
const NUMBERED: HeaderName = HeaderName::from_static("plimsoll-numbered-requests");

pub(in crate::http) async fn open(call: &Call<'_>) -> Given {
    let to = call.parts.headers.get(UPGRADE);
    let is_asked_for = call.parts.method == Method::GET
        && to.is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(PROTOCOL.as_bytes()));
    let Some(upgrade) = call.parts.extensions.get::<OnUpgrade>().filter(|_| is_asked_for).cloned()
    else {
        let said =
            "this route needs HTTP/1.1, with the headers Connection: upgrade and Upgrade: plimsoll";
        return Err(Problem::invalid(said));
    };
    let (front, peer) = (Arc::clone(call.front), Arc::clone(call.peer));
    let (caller, id, headers) =
        (call.caller.clone(), call.id.to_owned(), call.parts.headers.clone());
    call.link.upgrade.set(|way| async move {
        let Ok(Ok(upgraded)) = timeout(front.common.timers.linger, upgrade).await else { return };
        let Ok(parts) = downcast::<TokioIo<Coalescing>>(upgraded) else { return };
        let wire = Wire { io: parts.io.inner().take(), read: parts.read_buf[..].into() };
        Session { front, peer, way, caller, id, headers }.run(wire).await;
    });
    let mut answer = Answer::text(101, "").with(CONNECTION, "Upgrade").with(UPGRADE, PROTOCOL);
    answer.headers.remove(CONTENT_TYPE);
    answer.headers.insert(NUMBERED, numbered::RUNNING_MAX.into());
    Ok(answer)
}

fn check_len(len: usize) -> Result<(), Problem> {
    Takes::Json.check(Some(len as u64)).map(drop)
}

/// Polls a future only when it was woken itself, and not each time that its task is.
fn seldom(future: impl Future<Output = ()>) -> impl Future {
    FuturesUnordered::from_iter([future]).into_future()
}

fn stops() -> io::Error {
    io::Error::other("the server stops")
}

struct Session {
    front: Arc<Front>,
    peer: Arc<Peer>,
    way: Way,
    /// Each request checks that its login is still valid.
    caller: Caller,
    /// The id and the headers of the request that has opened it.
    id: String,
    headers: HeaderMap,
}

impl Session {
    async fn run(&self, mut wire: Wire) {
        let timers = &self.front.common.timers;
        let watch = async {
            while self.peer.verdict(timers) == Verdict::Keep {
                sleep(self.peer.next_check(timers)).await;
            }
        };
        tokio::select! {
            biased;
            Err(error) = self.serve(&mut wire) => tracing::debug!(%error, "a binary connection ended"),
            _ = seldom(watch) => {}
        }
    }

    async fn serve(&self, wire: &mut Wire) -> io::Result<()> {
        let mut stopped = pin!(seldom(self.front.common.stopped()));
        loop {
            let head = tokio::select! {
                biased;
                head = wire.head() => head?,
                _ = &mut stopped => return Err(stops()),
            };
            if head.number != 0 {
                return Box::pin(self.serve_numbered(wire, head)).await;
            }
            let _running = self.peer.request(false);
            let Lines { mut body, late, .. } = match self.answer(wire, head).await {
                Ok(lines) => lines,
                Err(problem) => return Err(self.refuse(wire, &problem).await),
            };
            if let Some(mut late) = late.filter(|_| !is_planted("late_lines_dropped")) {
                wire.send(PARTIAL, &std::mem::take(&mut body)).await?;
                while let Some(more) = late.next().await {
                    wire.send(PARTIAL, &more).await?;
                }
            }
            wire.send(LAST, &body).await?;
            if self.front.common.is_stopping() {
                return Err(stops());
            }
        }
    }

    /// Says why the connection ends.
    async fn refuse(&self, wire: &mut Wire, problem: &Problem) -> io::Error {
        let Answer { status, body, .. } = failed(problem, &self.id);
        // The request's body may be unread.
        self.peer.linger();
        let sent = wire.send(status.as_u16(), &body).await;
        sent.err().unwrap_or_else(|| io::Error::other(problem.message.to_string()))
    }

    fn asker(&self) -> Asker<'_> {
        Asker { front: &self.front, caller: &self.caller, id: &self.id }
    }

    async fn answer(
        &self,
        wire: &mut Wire,
        Head { kind, len, .. }: Head,
    ) -> Result<Lines, Problem> {
        let (front, caller) = (&self.front, &self.caller);
        if !matches!(kind, PUBLISH | ACK) {
            let said = format!(
                "there is no request of kind {kind} without a number; 1 publishes, and 2 acknowledges"
            );
            return Err(Problem::invalid(said));
        }
        check_len(len)?;
        if kind == ACK {
            caller.check_serving(Operation::Consume).await?;
            let acks = request::read(&self.read(wire, Takes::Json, len).await?.0)?;
            return gathered::ack_in(self.asker(), acks).await;
        }
        let bill = Arc::new(caller.bill());
        let published = async {
            caller.check_serving(Operation::Publish).await?;
            publish::check_connection(front, &self.peer)?;
            let body = Body { len: Some(len as u64), message: None, may_wait: true };
            let admitted = caller.admit(&bill, None, body).await?;
            let read = publish::admitted(admitted, self.read(wire, Takes::Lines, len).await)?;
            gathered::publish_to(self.asker(), &bill, Encoding::Frames, read).await
        };
        let published: Result<Lines, Problem> = published.await;
        let hint = match &published {
            Ok(lines) => lines.are_all_refused.then_some(publish::HINT),
            Err(problem) => problem.refusal.map(|refusal| refusal.retry_after),
        };
        if let Some(hint) = hint {
            Box::pin(publish::pause(&self.peer, hint)).await;
        }
        published
    }

    async fn read(
        &self,
        wire: &mut Wire,
        takes: Takes,
        len: usize,
    ) -> Result<(Bytes, Hold), Problem> {
        let mut hold = Hold::default();
        let (budget, tenant) = (self.front.service.budget(), self.caller.sharer());
        let covered = budget.cover_for(tenant, takes.part(), &mut hold, takes.weight(len));
        covered.await.map_err(|error| self.caller.conceal(error))?;
        Ok((wire.body(len, &self.front.common.timers).await?, hold))
    }
}
