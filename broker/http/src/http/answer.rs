//! Answers: status, headers and a body that is given to the connection in small pieces.

use super::socket;
use super::watch::{Peer, Running};
use crate::service::Hold;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body::{Body, Frame, SizeHint};
use serde::Serialize;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// At most so much at once: what the connection has taken and not sent is bounded by it.
const PIECE: usize = 16 << 10;

/// Deliveries on their way; see [`Handoff`](plimsoll_broker_core::broker::Handoff).
pub(super) trait PendingHandoff: Send {
    /// They are with their receiver.
    fn done(&mut self);

    /// So many of them are, from the first on.
    fn done_first(&mut self, count: usize);

    /// Whether more of them may go out now.
    fn poll_allowed(&mut self, _: &mut Context<'_>) -> Poll<bool> {
        Poll::Ready(true)
    }
}

impl PendingHandoff for plimsoll_broker_core::broker::Handoff {
    fn done(&mut self) {
        Self::done(self);
    }

    fn done_first(&mut self, count: usize) {
        Self::done_first(self, count);
    }

    fn poll_allowed(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        Self::poll_allowed(self, cx)
    }
}

/// What a handler gives.
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// Undone if the client does not take the whole body.
    pub(super) hand_off: Option<Box<dyn PendingHandoff>>,
    /// What the body takes of the budget, until it is taken.
    pub(super) hold: Hold,
    /// The parts that follow `body`, if it is not all.
    pub(super) rest: Option<mpsc::Receiver<Part>>,
}

impl Answer {
    fn new(status: u16, content_type: &'static str, body: Bytes) -> Self {
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let content_type = HeaderValue::from_static(content_type);
        // With room for those that every answer gets, and for those of a budget.
        let mut headers = HeaderMap::with_capacity(12);
        headers.insert(CONTENT_TYPE, content_type);
        Self { status, headers, body, hand_off: None, hold: Hold::default(), rest: None }
    }

    /// JSON, with a line's end for terminals.
    pub(super) fn json(status: u16, value: &impl Serialize) -> Self {
        let mut body = Vec::with_capacity(128);
        crate::json::put_line(&mut body, value);
        Self::new(status, "application/json", body.into())
    }

    /// Text.
    pub(super) fn text(status: u16, text: impl Into<Bytes>) -> Self {
        Self::new(status, "text/plain; charset=utf-8", text.into())
    }

    /// Of a type of its own.
    pub(super) fn typed(content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self::new(200, content_type, body.into())
    }

    /// The body goes on until the sequel is dropped.
    pub(super) fn continued(self, peer: &Arc<Peer>) -> (Self, Sequel) {
        let (parts, rest) = mpsc::channel(1);
        (Self { rest: Some(rest), ..self }, Sequel { parts, peer: Arc::clone(peer) })
    }

    /// With a header; one that cannot be sent is left out.
    pub(super) fn with(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.insert(name, value);
        }
        self
    }
}

/// Sends further parts of an answer. A client that does not take one loses its connection, as with any answer.
pub(super) struct Sequel {
    parts: mpsc::Sender<Part>,
    peer: Arc<Peer>,
}

impl Sequel {
    pub(super) async fn send(&self, body: Vec<u8>) {
        let _ = self.parts.send(Part::new(body.into(), None, Hold::default(), &self.peer)).await;
    }

    /// Sends a part with messages, which end at `ends`. Each is handed over with its own last byte, since a client may act on it before
    /// it reads the next. If the client leaves, the other deliveries are undone.
    pub(super) async fn hand_over(
        &self,
        (body, ends): (Vec<u8>, Vec<usize>),
        hand_off: Box<dyn PendingHandoff>,
        hold: Hold,
    ) {
        let mut part = Part::new(body.into(), Some(hand_off), hold, &self.peer);
        part.ends = ends;
        let _ = self.parts.send(part).await;
    }

    /// Waits until the connection has begun to take the last part; `false` if the client has left.
    pub(super) async fn taken(&self) -> bool {
        self.parts.reserve().await.is_ok()
    }

    /// Waits until the client has left.
    pub(super) async fn closed(&self) {
        self.parts.closed().await;
    }
}

/// The body of an answer, as the connection takes it.
pub(super) struct AnswerBody {
    part: Part,
    /// Its request counts as running while parts may follow.
    rest: Option<(mpsc::Receiver<Part>, Running)>,
    socket: Option<Arc<TcpStream>>,
}

impl AnswerBody {
    pub(super) fn new(part: Part, rest: Option<mpsc::Receiver<Part>>, running: Running) -> Self {
        Self { part, rest: rest.map(|rest| (rest, running)), socket: None }
    }

    /// Says where it goes. Fails if messages would go to a client that has left.
    pub(super) fn goes_to(&mut self, socket: Arc<TcpStream>) -> io::Result<()> {
        self.socket = Some(socket);
        self.check_client()
    }

    fn check_client(&self) -> io::Result<()> {
        let (Some(socket), Some((peer, _))) = (&self.socket, &self.part.watched) else {
            return Ok(());
        };
        match self.part.hand_off.is_some() && peer.has_left(|| socket::has_left(socket)) {
            true => Err(io::ErrorKind::ConnectionAborted.into()),
            false => Ok(()),
        }
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        while self.part.left.is_empty() {
            let Some((rest, _)) = &mut self.rest else { return Poll::Ready(None) };
            match ready!(rest.poll_recv(cx)) {
                Some(part) => self.part = part,
                None => self.rest = None,
            }
            self.check_client()?;
        }
        if let Some(hand_off) = &mut self.part.hand_off
            && !ready!(hand_off.poll_allowed(cx))
        {
            return Poll::Ready(Some(Err(io::Error::other(
                "the deliveries were not passed on in time",
            ))));
        }
        Poll::Ready(Some(Ok(Frame::data(self.part.take_piece()))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_none() && self.part.left.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.part.left.len() as u64;
        if self.rest.is_none() { SizeHint::with_exact(left) } else { SizeHint::default() }
    }
}

/// Bytes of an answer that are there at once; of most answers all.
pub(super) struct Part {
    left: Bytes,
    /// Where the messages of a stream's part end. The last end is its length.
    ends: Vec<usize>,
    hand_off: Option<Box<dyn PendingHandoff>>,
    hold: Hold,
    /// Watched while it is not taken to its end.
    watched: Option<(Arc<Peer>, u64)>,
}

impl Part {
    pub(super) fn new(
        body: Bytes,
        hand_off: Option<Box<dyn PendingHandoff>>,
        hold: Hold,
        peer: &Arc<Peer>,
    ) -> Self {
        let mut this = Self { left: body, ends: Vec::new(), hand_off, hold, watched: None };
        if this.left.is_empty() {
            this.end();
        } else {
            this.watched = Some((Arc::clone(peer), peer.answer_begins()));
        }
        this
    }

    fn take_piece(&mut self) -> Bytes {
        let piece = self.left.split_to(self.left.len().min(PIECE));
        if self.left.is_empty() {
            self.end();
        } else {
            self.goes_on();
        }
        piece
    }

    /// The connection has taken a piece, and more is left.
    fn goes_on(&mut self) {
        if let Some((peer, answer)) = &self.watched {
            peer.answer_goes_on(*answer);
        }
        if let (Some(hand_off), Some(len)) = (&mut self.hand_off, self.ends.last()) {
            hand_off.done_first(self.ends.partition_point(|end| end + self.left.len() <= *len));
        }
    }

    /// The connection has it all.
    fn end(&mut self) {
        if let Some(mut hand_off) = self.hand_off.take() {
            hand_off.done();
        }
        self.hold = Hold::default();
        self.unwatch();
    }

    fn unwatch(&mut self) {
        if let Some((peer, answer)) = self.watched.take() {
            peer.answer_ends(answer);
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // Not taken: the handoff goes without being done.
        self.unwatch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[derive(Default)]
    struct Counted(Arc<AtomicU32>);

    impl PendingHandoff for Counted {
        fn done(&mut self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }

        fn done_first(&mut self, _: usize) {
            unreachable!("only a stream is read message by message");
        }
    }

    #[tokio::test]
    async fn deliveries_are_handed_off_with_the_last_byte_and_not_before() {
        let (peer, done) = (Arc::new(Peer::new(false)), Arc::new(AtomicU32::new(0)));
        let count = || done.load(Ordering::Relaxed);
        let body = |len| {
            let hand_off = Box::new(Counted(Arc::clone(&done)));
            let part = Part::new(Bytes::from(vec![0; len]), Some(hand_off), Hold::default(), &peer);
            AnswerBody::new(part, None, peer.request(false))
        };
        drop(body(5));
        let mut cut = body(PIECE * 2 + 1);
        for _ in 0..2 {
            assert_eq!(cut.frame().await.unwrap().unwrap().data_ref().unwrap().len(), PIECE);
        }
        drop(cut);
        assert_eq!(count(), 0);
        let mut whole = body(PIECE + 1);
        whole.frame().await.unwrap().unwrap();
        assert_eq!(count(), 0);
        whole.frame().await.unwrap().unwrap();
        assert_eq!(count(), 1);
        assert!(whole.frame().await.is_none() && whole.is_end_stream());
        assert_eq!(body(5).collect().await.unwrap().to_bytes().len(), 5);
        assert_eq!(count(), 2);
    }
}
