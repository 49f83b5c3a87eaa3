//! A binary connection that the streams of many queues share with their acks. Each request has a number, and so has each part of its
//! response. A task owns the connection, and closes it when the last response is dropped.

use super::address::PING;
use super::answer::Head;
use super::http1::{PARTIAL, take_numbered};
use super::tls::Stream;
use super::{ANSWER_MAX, Ask, Lane, frames};
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::runtime::{Handle, Id};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};

/// The kinds of requests.
const ACK: u16 = 2;
const STREAM: u16 = 3;
const CANCEL: u16 = 4;
/// An idle stream gets a line about every 10 s. So a dead connection is noticed without pings, and as soon as with them.
const SILENT: Duration = PING.saturating_mul(2);

/// A status and a body.
type Part = (u16, Bytes);

#[derive(Debug)]
pub(super) struct Numbered {
    /// The response that has made it a binary connection.
    upgraded: Head,
    /// The most requests at once.
    places: usize,
    /// Its task runs there, which may be idle while another runtime sends.
    runtime: Id,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// What is to be written.
    out: BytesMut,
    /// Where the parts of each response go. Unbounded, because a stream's credit bounds them.
    running: BTreeMap<u16, mpsc::UnboundedSender<Part>>,
    last: u16,
    /// It takes no more requests: it has failed, or a request was given up, perhaps because the connection is dead.
    is_retired: bool,
    failure: Option<String>,
    task: Option<Waker>,
}

impl State {
    fn send(&mut self, kind: u16, number: u16, body: &[u8]) {
        let head = u64::from(kind) | u64::from(number) << 16 | (body.len() as u64) << 32;
        self.out.extend_from_slice(&head.to_le_bytes());
        self.out.extend_from_slice(body);
        self.task.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for Numbered {
    fn drop(&mut self) {
        self.state.lock().task.take().into_iter().for_each(Waker::wake);
    }
}

impl Numbered {
    pub(super) fn start(stream: Box<dyn Stream>, upgraded: Head, places: usize) -> Arc<Self> {
        let runtime = Handle::current().id();
        let this = Arc::new(Self { upgraded, places, runtime, state: Mutex::default() });
        let (of, silent) = (Arc::downgrade(&this), Box::pin(sleep(SILENT)));
        let mut task = Task { of, stream, read: BytesMut::new(), heard: Instant::now(), silent };
        tokio::spawn(async move {
            let ended = poll_fn(|context| task.poll(context)).await;
            if let (Err(error), Some(of)) = (ended, task.of.upgrade()) {
                of.state.lock().failure = Some(error.to_string());
            }
        });
        this
    }

    /// Sends an ack for many queues, or opens a stream. None if it has no room for that.
    pub(super) fn send(self: &Arc<Self>, lane: Lane, body: &[u8]) -> Option<Response> {
        // Streams leave places for their acks.
        let (kind, places) = match lane {
            Lane::Stream => (STREAM, self.places - self.places / 4),
            _ => (ACK, self.places),
        };
        let mut state = self.state.lock();
        if state.is_retired
            || state.running.len() >= places
            || Handle::current().id() != self.runtime
        {
            return None;
        }
        // Numbers go round, so late parts of a cancelled request find no other one.
        let numbers = (state.last..=u16::MAX).skip(1).chain(1..=state.last);
        let number = { numbers }.find(|number| !state.running.contains_key(number))?;
        let (sender, parts) = mpsc::unbounded_channel();
        state.last = number;
        state.running.insert(number, sender);
        state.send(kind, number, body);
        Some(Response { over: Arc::clone(self), number, parts, first: None, is_at_end: false })
    }
}

/// The body that opens a stream: that of the HTTP route, and the queue from its path.
pub(super) fn stream_request(ask: &Ask) -> Option<Vec<u8>> {
    let mut fields: serde_json::Map<_, _> = serde_json::from_slice(&ask.body).ok()?;
    fields.insert("queue".to_owned(), super::url::queue_of(&ask.path)?.into());
    serde_json::to_vec(&fields).ok()
}

struct Task {
    of: Weak<Numbered>,
    stream: Box<dyn Stream>,
    read: BytesMut,
    heard: Instant,
    /// Set again only when it is over, which is cheaper than at each read.
    silent: Pin<Box<Sleep>>,
}

/// Also when its runtime ends.
impl Drop for Task {
    fn drop(&mut self) {
        if let Some(of) = self.of.upgrade() {
            let mut state = of.state.lock();
            state.is_retired = true;
            state.running.clear();
        }
    }
}

impl Task {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(of) = self.of.upgrade() else { return Poll::Ready(Ok(())) };
        self.write(&of, context)?;
        loop {
            self.read.reserve(32 << 10);
            match pin!(self.stream.read_buf(&mut self.read)).poll(context)? {
                Poll::Ready(0) => {
                    return Poll::Ready(Err(io::Error::other("the connection was closed")));
                }
                Poll::Ready(_) => self.heard = Instant::now(),
                Poll::Pending => return self.poll_silence(context).map(Err),
            }
            self.pass_on(&of)?;
        }
    }

    fn poll_silence(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            std::task::ready!(self.silent.as_mut().poll(context));
            let end = self.heard + SILENT;
            if end <= self.silent.deadline() {
                let said = format!("the connection was silent for {SILENT:?}");
                return Poll::Ready(io::Error::other(said));
            }
            self.silent.as_mut().reset(end);
        }
    }

    fn write(&mut self, of: &Numbered, context: &mut Context<'_>) -> io::Result<()> {
        let mut state = of.state.lock();
        state.task = Some(context.waker().clone());
        // Not under the lock, so that callers can go on.
        let mut out = std::mem::take(&mut state.out);
        drop(state);
        while !out.is_empty() {
            match Pin::new(&mut *self.stream).poll_write(context, &out)? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(len) => out.advance(len),
                Poll::Pending => {
                    let mut state = of.state.lock();
                    out.extend_from_slice(&state.out);
                    state.out = out;
                    return Ok(());
                }
            }
        }
        // If it is pending, the task is woken and flushes again.
        let _ = Pin::new(&mut *self.stream).poll_flush(context)?;
        Ok(())
    }

    fn pass_on(&mut self, of: &Numbered) -> io::Result<()> {
        let mut state = of.state.lock();
        while let Some((status, number, body)) = take_numbered(&mut self.read) {
            if number == 0 {
                return Err(io::Error::other(super::Reply::of_line(status, body).error()));
            }
            if let Some(parts) = state.running.get(&number) {
                let _ = parts.send((status, body));
            }
            if status != PARTIAL {
                state.running.remove(&number);
            }
        }
        match self.read.len() > ANSWER_MAX {
            true => Err(io::Error::other(format!("a part is longer than {ANSWER_MAX} bytes"))),
            false => Ok(()),
        }
    }
}

/// The response to one request. To drop it before its end cancels a stream.
#[derive(Debug)]
pub(super) struct Response {
    over: Arc<Numbered>,
    number: u16,
    parts: mpsc::UnboundedReceiver<Part>,
    /// The part that told the status, until it is read.
    first: Option<Part>,
    is_at_end: bool,
}

impl Response {
    pub(super) async fn head(&mut self, lane: Lane) -> io::Result<Head> {
        let first = self.next().await?;
        let status = self.first.insert(first).0;
        let mut head = self.over.upgraded.binary(if status == PARTIAL { 200 } else { status });
        if lane == Lane::Stream {
            head.kind = Some(frames::MEDIA_TYPE);
        }
        Ok(head)
    }

    async fn next(&mut self) -> io::Result<Part> {
        self.parts.recv().await.ok_or_else(|| {
            let failure = self.over.state.lock().failure.clone();
            io::Error::other(failure.unwrap_or_else(|| "its runtime has ended".to_owned()))
        })
    }

    /// Appends more of the body; `true` if that was its end. Safe to cancel.
    pub(super) async fn fill(&mut self, body: &mut BytesMut) -> io::Result<bool> {
        let (status, bytes) = match self.first.take() {
            Some(first) => first,
            None => self.next().await?,
        };
        body.extend_from_slice(&bytes);
        self.is_at_end = status != PARTIAL;
        Ok(self.is_at_end)
    }
}

impl Drop for Response {
    fn drop(&mut self) {
        if self.is_at_end {
            return;
        }
        let mut state = self.over.state.lock();
        // After its last part, the number may be another request's.
        if !self.parts.is_closed() && state.running.remove(&self.number).is_some() {
            state.is_retired = true;
            state.send(CANCEL, self.number, &[]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    #[allow(clippy::disallowed_methods, reason = "not the engine: it waits for a real socket")]
    async fn a_silent_connection_is_given_up_as_soon_as_a_ping_would_notice_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut broker = listener.accept().await.unwrap().0;
        broker.set_nodelay(true).unwrap();
        tokio::time::pause();
        let over = Numbered::start(Box::new(stream), Head::new(101, |_| None), 128);
        let mut response = over.send(Lane::Stream, b"{}").unwrap();
        // A slow part is no silence.
        for byte in [206, 0, 1, 0, 1, 0, 0, 0, b'x'] {
            tokio::time::sleep(PING).await;
            broker.write_u8(byte).await.unwrap();
            // The paused clock does not wait for the socket.
            tokio::task::spawn_blocking(|| std::thread::sleep(PING / 2_000)).await.unwrap();
        }
        assert_eq!(response.next().await.unwrap(), (PARTIAL, "x".into()));
        let ended = tokio::time::timeout(PING * 5 / 2, response.next()).await.unwrap();
        assert_eq!(ended.unwrap_err().to_string(), "the connection was silent for 20s");
        assert!(over.send(Lane::Stream, b"{}").is_none());
    }
}
