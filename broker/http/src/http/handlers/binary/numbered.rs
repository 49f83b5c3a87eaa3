//! Requests with a number run side by side. So one connection carries the streams of many queues, and their acks.

use super::gathered::{self, Lines};
use super::layout::{ACK, CANCEL, Head, LAST, Outbox, PARTIAL, STREAM};
use super::wire::Wire;
use super::{Session, check_len, seldom, stops};
use crate::api::Fault;
use crate::failpoints::is_planted;
use crate::frames;
use crate::http::answer::AnswerBody;
use crate::http::body::{Sent, Takes};
use crate::http::error::Problem;
use crate::http::front::{failed, finished};
use crate::http::wire::request;
use crate::name::QueueName;
use crate::service::Operation;
use bytes::{Buf, Bytes};
use futures_util::stream::{self, AbortHandle, BoxStream, FuturesUnordered, SelectAll};
use futures_util::{FutureExt, Stream, StreamExt};
use http::header::{ACCEPT, CONNECTION, UPGRADE};
use http::{HeaderValue, Response};
use http_body_util::{BodyExt, Either, Full};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::pin::pin;

/// The most requests at once, as on HTTP/2.
pub(super) const RUNNING_MAX: usize = 128;
/// With so many bytes waiting to be written, streams wait.
const ENOUGH: usize = 48 << 10;
/// With so many, requests are no longer read. Until then acks count while their client is too busy to read.
const UNREAD_MAX: usize = 256 << 10;

/// The parts of a response, each with its status.
type Parts<'a> = BoxStream<'a, (u16, Bytes)>;

/// The requests that are not yet answered to their end.
#[derive(Default)]
struct Running<'a> {
    /// Only streams can be cancelled.
    by_number: BTreeMap<u16, Option<AbortHandle>>,
    parts: SelectAll<BoxStream<'a, (u16, (u16, Bytes))>>,
    out: Outbox,
}

impl<'a> Running<'a> {
    fn add(&mut self, number: u16, parts: impl Stream<Item = (u16, Bytes)> + Send + 'a) {
        self.parts.push(parts.map(move |part| (number, part)).boxed());
    }

    /// Deliveries that are not yet written are undone. A stream that has ended meanwhile is no error.
    fn cancel(&mut self, number: u16) {
        if let Some(Some(stream)) = self.by_number.get(&number) {
            if !is_planted("cancel_ignored") {
                stream.abort();
            }
            self.put(number, (LAST, Bytes::new()));
        }
    }

    /// Leaves only the acks running. Streams get no last part, which would hide the error that follows.
    fn drop_streams(&mut self) {
        self.by_number.retain(|_, stream| stream.as_ref().map(AbortHandle::abort).is_none());
    }

    fn put(&mut self, number: u16, (status, body): (u16, Bytes)) {
        if status != PARTIAL {
            self.by_number.remove(&number);
        }
        self.out.push(status, number, body);
    }

    fn put_lines(&mut self, number: u16, Lines { body, late, .. }: Lines) {
        self.put(number, (if late.is_some() { PARTIAL } else { LAST }, body.into()));
        late.into_iter().for_each(|late| self.add(number, with_end(late.map(Bytes::from))));
    }

    fn check(&self, Head { kind, number, len }: Head) -> Result<(), Problem> {
        Err(Problem::invalid(match kind {
            _ if number == 0 => {
                "after a request with a number, every request needs a number".to_owned()
            }
            CANCEL => return check_len(len),
            ACK | STREAM if self.by_number.contains_key(&number) => {
                format!("request {number} is still running")
            }
            ACK | STREAM if self.by_number.len() >= RUNNING_MAX => {
                format!("at most {RUNNING_MAX} requests can run at once")
            }
            ACK | STREAM => return check_len(len),
            _ => format!(
                "there is no request of kind {kind} with a number; 2 acknowledges, 3 opens a stream, and 4 cancels"
            ),
        }))
    }
}

impl Session {
    /// Serves the rest of the connection, from its first request with a number.
    pub(super) async fn serve_numbered(&self, wire: &mut Wire, first: Head) -> io::Result<()> {
        let (mut running, mut acks) = (Running::default(), FuturesUnordered::new());
        let (mut stopped, mut is_stopping) = (pin!(seldom(self.front.common.stopped())), false);
        let (mut head, mut refused) = (Some(first), None);
        loop {
            if let Some(head @ Head { kind, number, len }) = head.take() {
                let body = match running.check(head) {
                    Ok(()) => self.read(wire, Takes::Json, len).await,
                    Err(problem) => Err(problem),
                };
                match body {
                    Err(problem) => {
                        running.drop_streams();
                        (refused, is_stopping) = (Some(problem), true);
                    }
                    Ok(_) if kind == CANCEL => running.cancel(number),
                    Ok((body, _)) if kind == ACK => {
                        running.by_number.insert(number, None);
                        acks.push(self.ack(number, body));
                    }
                    Ok((body, _)) => {
                        let (parts, handle) = stream::abortable(self.stream(body).flatten_stream());
                        running.by_number.insert(number, Some(handle));
                        running.add(number, parts);
                    }
                }
            }
            // Whatever is ready shares one write.
            while let Some(Some(acked)) = acks.next().now_or_never() {
                self.put_acked(&mut running, acked);
            }
            while running.out.remaining() < ENOUGH
                && let Some(Some((number, part))) = running.parts.next().now_or_never()
            {
                running.put(number, part);
            }
            if running.out.is_due {
                wire.write(&mut running.out).now_or_never().transpose()?;
            }
            let unread = running.out.remaining();
            if is_stopping && running.by_number.is_empty() && !running.out.is_due {
                if let Some(problem) = &refused {
                    return Err(self.refuse(wire, problem).await);
                }
                self.peer.linger();
                return Err(stops());
            }
            // Requests first, so that busy streams do not keep their own acks waiting.
            tokio::select! {
                biased;
                _ = &mut stopped, if !is_stopping => is_stopping = true,
                read = wire.next(&mut running.out, !is_stopping && unread < UNREAD_MAX) => head = read?,
                Some(acked) = acks.next() => self.put_acked(&mut running, acked),
                Some((number, part)) = running.parts.next(), if unread < ENOUGH => running.put(number, part),
            }
        }
    }

    async fn ack(&self, number: u16, body: Bytes) -> (u16, Result<Lines, Problem>) {
        let _running = self.peer.request(false);
        let acked = async {
            self.caller.check_serving(Operation::Consume).await?;
            let acks = request::read(&{ body })?;
            gathered::ack_in(self.asker(), acks).await
        };
        (number, acked.await)
    }

    fn put_acked(&self, running: &mut Running<'_>, (number, acked): (u16, Result<Lines, Problem>)) {
        match acked {
            Ok(lines) => running.put_lines(number, lines),
            Err(problem) => {
                running.put(number, (problem.code.status(), failed(&problem, &self.id).body))
            }
        }
    }

    async fn stream(&self, body: Bytes) -> Parts<'_> {
        let (running, id) = (self.peer.request(false), self.front.common.request_id());
        let answer = Box::pin(self.open_stream(body, &id)).await;
        let answer = answer.unwrap_or_else(|problem| failed(&problem, &id));
        self.parts_of(finished(answer, &id, false, &self.peer, running)).await
    }

    /// As the HTTP request that it stands for. So all its checks apply.
    async fn open_stream(&self, body: Bytes, id: &str) -> super::Given {
        self.front.service.check_json(&body)?;
        let mut fields: Map<String, Value> = request::read(&{ body })?;
        let Some(Value::String(queue)) = fields.remove("queue") else {
            return Err(Problem::invalid("expected the name of a queue in the field queue"));
        };
        let queue = QueueName::new(&queue).map_err(Fault::from)?;
        let path = format!(
            "/api/v1/queue/{}/stream",
            utf8_percent_encode(queue.as_str(), NON_ALPHANUMERIC)
        );
        let (mut parts, ()) = http::Request::new(()).into_parts();
        parts.method = http::Method::POST;
        parts.uri = path.parse().map_err(|_| Problem::invalid("no such queue"))?;
        parts.headers = self.headers.clone();
        for name in [CONNECTION.as_str(), UPGRADE.as_str(), "intended-path"] {
            parts.headers.remove(name);
        }
        parts.headers.insert(ACCEPT, HeaderValue::from_static(frames::MEDIA_TYPE));
        let body = Full::new(Value::Object(fields).to_string().into());
        let (entry, link) = (&self.way.entry, &self.way.link);
        entry.work(&self.peer, link, &parts, &mut Sent::new(Either::Right(body)), id).await
    }

    async fn parts_of(&self, response: Response<AnswerBody>) -> Parts<'static> {
        let (status, mut body) = (response.status().as_u16(), response.into_body());
        if status != LAST {
            let whole = body.collect().await.map(|all| all.to_bytes()).unwrap_or_default();
            return stream::once(ready((status, whole))).boxed();
        }
        // This cannot fail yet: the first part has no deliveries.
        let _ = body.goes_to(self.way.socket.clone());
        with_end(body.into_data_stream().scan((), |(), piece| ready(piece.ok())))
    }
}

fn with_end(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Parts<'static> {
    pieces.map(|piece| (PARTIAL, piece)).chain(stream::once(ready((LAST, Bytes::new())))).boxed()
}
