//! The bytes on their way to a client. All its channels append here, and one loop writes.

use crate::wire::{self, Kind};
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use plimsoll_broker_core::api::PAYLOAD_CEILING;
use plimsoll_broker_core::service::{Reservation, Upload};
use plimsoll_broker_core::share::{Charge, MemoryAccount, Use};
use std::io;
use std::mem::take;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// Frames begin a new chunk after so many bytes, because one that grows is copied.
const CHUNK: usize = 64 << 10;
/// What a large body counts as: enough to stop further deliveries, but not the reading of acks.
const LARGE: u64 = 2 << 20;
/// A client that has not read a large body after so many ticks loses its connection, if others need the memory.
const TICKS_MAX: u32 = 30;

/// Gives memory for a body that its client is slow to read.
type Reserve<'a> = &'a (dyn Fn(u64) -> Option<Reservation> + Sync);

/// A channel, and the most bytes of a frame.
type Framing = (u16, usize);

#[derive(Debug)]
enum Chunk {
    Frames(Vec<u8>),
    /// A large body, which is cut into frames as the socket takes them.
    Body(Framing, Bytes),
}

#[derive(Debug)]
struct Buffer {
    /// For the frames that are not written yet.
    memory: Charge,
    /// Chunks that come before `bytes`.
    full: Vec<Chunk>,
    bytes: Vec<u8>,
    /// All bytes that were ever appended.
    total: u64,
    is_closed: bool,
}

#[derive(Debug)]
pub(crate) struct Output {
    buffer: Mutex<Buffer>,
    filled: Notify,
    /// All bytes that the socket has taken.
    written: watch::Sender<u64>,
}

impl Output {
    pub(crate) fn new(account: &Arc<MemoryAccount>) -> Self {
        let buffer = Buffer {
            memory: account.charge(Use::Deliveries, 0),
            full: Vec::new(),
            bytes: Vec::new(),
            total: 0,
            is_closed: false,
        };
        Self { buffer: buffer.into(), filled: Notify::new(), written: watch::Sender::default() }
    }

    /// Appends frames, unless the connection is closed. Returns where they end.
    pub(crate) fn send(&self, write: impl FnOnce(&mut Vec<u8>)) -> Option<u64> {
        self.append(write, None, false)
    }

    /// The same, with a body after those frames.
    pub(crate) fn send_content(
        &self,
        to: Framing,
        body: &Bytes,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Option<u64> {
        if body.len() > PAYLOAD_CEILING {
            return self.append(write, Some(Chunk::Body(to, body.clone())), false);
        }
        self.send(|out| {
            write(out);
            wire::put_body(out, to.0, body, to.1);
        })
    }

    /// Appends the last frames.
    pub(crate) fn close(&self, write: impl FnOnce(&mut Vec<u8>)) {
        self.append(write, None, true);
        self.written.send_modify(|_| ());
    }

    fn append(
        &self,
        write: impl FnOnce(&mut Vec<u8>),
        body: Option<Chunk>,
        is_last: bool,
    ) -> Option<u64> {
        let mut buffer = self.buffer.lock();
        if buffer.is_closed {
            return None;
        }
        if buffer.bytes.len() >= CHUNK {
            let chunk = take(&mut buffer.bytes);
            buffer.full.push(Chunk::Frames(chunk));
        }
        let before = buffer.bytes.len();
        write(&mut buffer.bytes);
        let (added, unwritten) = ((buffer.bytes.len() - before) as u64, buffer.memory.bytes());
        buffer.total += added;
        buffer.memory.set(unwritten + added);
        if let Some(body) = body {
            let frames = Chunk::Frames(take(&mut buffer.bytes));
            buffer.full.extend([frames, body]);
            buffer.total += LARGE;
        }
        buffer.is_closed = is_last;
        self.filled.notify_one();
        Some(buffer.total)
    }

    /// Whether it takes frames, and at most so many bytes wait.
    pub(crate) fn is_below(&self, bytes: u64) -> bool {
        let buffer = self.buffer.lock();
        !buffer.is_closed && buffer.total - *self.written.borrow() <= bytes
    }

    /// Never ends once it is closed.
    pub(crate) async fn below(&self, bytes: u64) {
        let mut written = self.written.subscribe();
        while !self.is_below(bytes) {
            let _ = written.changed().await;
        }
    }

    /// Waits until at most so many bytes wait, or it is closed.
    pub(crate) async fn drained(&self, bytes: u64) {
        let mut written = self.written.subscribe();
        while !self.is_below(bytes) && !self.buffer.lock().is_closed {
            let _ = written.changed().await;
        }
    }

    pub(crate) fn has_reached(&self, end: u64) -> bool {
        *self.written.borrow() >= end
    }

    /// Waits until the socket has taken all up to here.
    pub(crate) async fn reached(&self, end: u64) {
        let _ = self.written.subscribe().wait_for(|written| *written >= end).await;
    }

    async fn write(&self, to: &mut (impl AsyncWrite + Unpin), frames: &[u8]) -> io::Result<()> {
        let mut written = pin!(to.write_all(frames));
        let mut result = written.as_mut().now_or_never();
        while result.is_none() {
            result = Box::pin(timeout(TICKS_MAX * Upload::TICK, &mut written)).await.ok();
            if result.is_none() && self.buffer.lock().memory.account().has_too_many_unread() {
                let why =
                    "the client has not read its messages for 30 s, and others need their memory";
                return Err(io::Error::new(io::ErrorKind::OutOfMemory, why));
            }
        }
        let memory = &mut self.buffer.lock().memory;
        memory.set(memory.bytes() - frames.len() as u64);
        result.unwrap_or(Ok(()))
    }

    /// Writes until it is closed. Sends a heartbeat after so long without a frame.
    pub(crate) async fn run(
        &self,
        mut to: impl AsyncWrite + Unpin,
        quiet: Duration,
        reserve: Reserve<'_>,
    ) -> io::Result<()> {
        loop {
            if timeout(quiet, self.filled.notified()).await.is_err() {
                self.send(|out| drop(wire::frame(out, Kind::Heartbeat, 0)));
            }
            let (full, bytes, end, is_closed) = {
                let mut buffer = self.buffer.lock();
                (take(&mut buffer.full), take(&mut buffer.bytes), buffer.total, buffer.is_closed)
            };
            for chunk in full.into_iter().chain([Chunk::Frames(bytes)]) {
                match chunk {
                    Chunk::Frames(frames) => self.write(&mut to, &frames).await?,
                    Chunk::Body(framing, body) => {
                        Box::pin(write_large(&mut to, framing, body, reserve)).await?
                    }
                }
            }
            to.flush().await?;
            self.written.send_replace(end);
            if is_closed {
                return Ok(());
            }
        }
    }
}

/// The body holds memory that other deliveries are read into. So if its client is slow, the rest is copied to that of responses.
async fn write_large(
    to: &mut (impl AsyncWrite + Unpin),
    (channel, frame_max): Framing,
    mut body: Bytes,
    reserve: Reserve<'_>,
) -> io::Result<()> {
    let (mut frames, mut memory, mut ticks) = (Vec::new(), None, 0);
    let (step, mut tick) = (CHUNK.next_multiple_of(frame_max - wire::OVERHEAD), Instant::now());
    while !body.is_empty() {
        frames.clear();
        wire::put_body(&mut frames, channel, &body.split_to(step.min(body.len())), frame_max);
        let mut written = pin!(to.write_all(&frames));
        while timeout_at(tick + Upload::TICK, &mut written).await.ok().transpose()?.is_none() {
            (tick, ticks) = (Instant::now(), ticks + 1);
            if memory.is_none() {
                memory =
                    reserve(body.len() as u64).inspect(|_| body = Bytes::copy_from_slice(&body));
            }
            if ticks >= TICKS_MAX && memory.as_ref().is_none_or(Reservation::is_wanted) {
                let why =
                    "the client has not read a large message for 30 s, and others need its memory";
                return Err(io::Error::new(io::ErrorKind::OutOfMemory, why));
            }
        }
    }
    Ok(())
}
