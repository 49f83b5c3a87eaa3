//! Binary connections: publishes and acks for many queues, without the cost of an HTTP request for each.
//! `docs/reference/http/publish.md` describes the bytes.

use super::gathered::{self, Asker, Lines};
use super::{Call, Given, publish};
use crate::failpoints::is_planted;
use crate::http::answer::Answer;
use crate::http::body::{JSON_MAX, Takes, too_slow};
use crate::http::coalesce::Coalescing;
use crate::http::error::{Code, Problem};
use crate::http::front::Front;
use crate::http::link::Io;
use crate::http::options::Timers;
use crate::http::watch::{Peer, Verdict};
use crate::http::wire::{Encoding, request};
use crate::service::{Body, Caller, Hold, Operation};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::StreamExt;
use http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use http::request::Parts;
use http::{Method, Request, Uri};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::upgrade::downcast;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// The value of `Upgrade`.
const PROTOCOL: &str = "plimsoll";
/// The kinds of requests.
const PUBLISH: u32 = 1;
const ACK: u32 = 2;
/// The status of a response's last part, and of the parts before it.
const LAST: u16 = 200;
const PARTIAL: u16 = 206;
/// The bytes before a body: its kind or status, and its length.
const HEAD: usize = 8;
/// So many bytes are read before the budget is asked.
const BUFFER: usize = 4 << 10;

pub(super) fn open(call: &Call<'_>) -> Given {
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
    let (caller, id) = (call.caller.clone(), call.id.to_owned());
    call.link.upgrade.set(async move {
        let Ok(Ok(upgraded)) = timeout(front.common.timers.linger, upgrade).await else { return };
        let Ok(parts) = downcast::<TokioIo<Coalescing>>(upgraded) else { return };
        let wire = Wire { io: parts.io.inner().take(), read: parts.read_buf[..].into() };
        let routes = ["/api/v1/messages", "/api/v1/ack"].map(post);
        Session { front, peer, caller, id, routes }.run(wire).await;
    });
    let mut answer = Answer::text(101, "").with(CONNECTION, "Upgrade").with(UPGRADE, PROTOCOL);
    answer.headers.remove(CONTENT_TYPE);
    Ok(answer)
}

fn post(path: &'static str) -> Parts {
    let (mut parts, ()) = Request::new(()).into_parts();
    (parts.method, parts.uri) = (Method::POST, Uri::from_static(path));
    parts
}

struct Session {
    front: Arc<Front>,
    peer: Arc<Peer>,
    /// Each request checks that its login is still valid.
    caller: Caller,
    /// The id of the request that has opened it.
    id: String,
    /// The HTTP requests that a publish and an ack stand for.
    routes: [Parts; 2],
}

impl Session {
    async fn run(&self, mut wire: Wire) {
        let timers = &self.front.common.timers;
        let watch = async {
            while self.peer.verdict(timers) == Verdict::Keep {
                sleep(timers.tick()).await;
            }
        };
        tokio::select! {
            biased;
            Err(error) = self.serve(&mut wire) => tracing::debug!(%error, "a binary connection ended"),
            () = watch => {}
        }
    }

    async fn serve(&self, wire: &mut Wire) -> io::Result<std::convert::Infallible> {
        let mut stopped = pin!(self.front.common.stopped());
        loop {
            let (kind, len) = tokio::select! {
                biased;
                head = wire.head() => head?,
                () = &mut stopped => return Err(io::Error::other("the server stops")),
            };
            let _running = self.peer.request(false);
            let Lines { mut body, late, .. } = match self.answer(wire, kind, len).await {
                Ok(lines) => lines,
                Err(problem) => {
                    let status = problem.status().as_u16();
                    wire.send(status, &Answer::json(status, &problem.body(&self.id)).body).await?;
                    // Its body may be unread.
                    self.peer.linger();
                    return Err(io::Error::other(problem.message.to_string()));
                }
            };
            if let Some(mut late) = late.filter(|_| !is_planted("late_lines_dropped")) {
                wire.send(PARTIAL, &std::mem::take(&mut body)).await?;
                while let Some(more) = late.next().await {
                    wire.send(PARTIAL, &more).await?;
                }
            }
            wire.send(LAST, &body).await?;
            if self.front.common.is_stopping() {
                return Err(io::Error::other("the server stops"));
            }
        }
    }

    async fn answer(&self, wire: &mut Wire, kind: u32, len: usize) -> Result<Lines, Problem> {
        let (front, caller) = (&self.front, &self.caller);
        let asker =
            |route: usize| Asker { front, caller, parts: &self.routes[route], id: &self.id };
        if !matches!(kind, PUBLISH | ACK) {
            let said =
                format!("there is no request of kind {kind}; 1 publishes, and 2 acknowledges");
            return Err(Problem::invalid(said));
        } else if len > JSON_MAX {
            let said = format!("the body has {len} bytes, at most {JSON_MAX} are allowed");
            return Err(Problem::new(Code::BodyTooLarge, said));
        } else if kind == ACK {
            caller.check_serving(Operation::Consume).await?;
            let acks = request::read(&self.read(wire, Takes::Json, len).await?.0)?;
            return gathered::ack_in(asker(1), acks).await;
        }
        let bill = Arc::new(caller.bill());
        let published = async {
            caller.check_serving(Operation::Publish).await?;
            publish::check_connection(front, &self.peer)?;
            let body = Body { len: Some(len as u64), message: None, may_wait: true };
            let admitted = caller.admit(&bill, None, body).await?;
            let read = publish::admitted(admitted, self.read(wire, Takes::Lines, len).await)?;
            gathered::publish_to(asker(0), &bill, Encoding::Frames, read).await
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
        let covered = self.front.service.budget().cover(takes.part(), &mut hold, takes.weight(len));
        covered.await.map_err(|error| self.caller.conceal(error))?;
        if wire.read.len() >= len {
            return Ok((wire.read.split_to(len).freeze(), hold));
        }
        let timers = &self.front.common.timers;
        let body = Box::pin(timeout(timers.body, wire.long_body(len, timers))).await;
        Ok((body.map_err(|_| too_slow())??, hold))
    }
}

struct Wire {
    io: Box<dyn Io>,
    read: BytesMut,
}

impl Wire {
    /// The kind and the length of the next request. Safe to cancel.
    async fn head(&mut self) -> io::Result<(u32, usize)> {
        while self.read.len() < HEAD {
            self.read.reserve(BUFFER - self.read.len());
            if self.io.read_buf(&mut self.read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok((self.read.get_u32_le(), self.read.get_u32_le() as usize))
    }

    /// A body that is longer than what has been read.
    async fn long_body(&mut self, len: usize, timers: &Timers) -> Result<Bytes, Problem> {
        let mut body = Vec::with_capacity(len);
        body.extend_from_slice(&self.read.split());
        let mut rest = (&mut self.io).take((len - body.len()) as u64);
        while body.len() < len {
            let read = timeout(timers.body_idle, rest.read_buf(&mut body)).await;
            if !matches!(read.map_err(|_| too_slow())?, Ok(1..)) {
                return Err(Problem::invalid("the body ended early"));
            }
        }
        Ok(body.into())
    }

    async fn send(&mut self, status: u16, body: &[u8]) -> io::Result<()> {
        let head = [status.into(), u32::try_from(body.len()).map_err(io::Error::other)?];
        let head = head.map(u32::to_le_bytes);
        self.io.write_all_buf(&mut Buf::chain(head.as_flattened(), body)).await?;
        self.io.flush().await
    }
}
