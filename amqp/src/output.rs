//! The bytes on their way to a client. All its channels append here, and one loop writes.

use crate::lock;
use crate::wire::{self, Kind};
use std::io;
use std::mem::take;
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Frames begin a new chunk after so many bytes, because one that grows is copied.
const CHUNK: usize = 64 << 10;

#[derive(Debug, Default)]
struct Buffer {
    /// Chunks that come before `bytes`.
    full: Vec<Vec<u8>>,
    bytes: Vec<u8>,
    /// All bytes that were ever appended.
    total: u64,
    is_closed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    buffer: Mutex<Buffer>,
    filled: Notify,
    /// All bytes that the socket has taken.
    written: watch::Sender<u64>,
}

impl Output {
    /// Appends frames, unless the connection is closed. Returns where they end.
    pub(crate) fn send(&self, write: impl FnOnce(&mut Vec<u8>)) -> Option<u64> {
        self.append(write, false)
    }

    /// Appends the last frames.
    pub(crate) fn close(&self, write: impl FnOnce(&mut Vec<u8>)) {
        self.append(write, true);
        self.written.send_modify(|_| ());
    }

    fn append(&self, write: impl FnOnce(&mut Vec<u8>), is_last: bool) -> Option<u64> {
        let mut buffer = lock(&self.buffer);
        if buffer.is_closed {
            return None;
        }
        if buffer.bytes.len() >= CHUNK {
            let chunk = take(&mut buffer.bytes);
            buffer.full.push(chunk);
        }
        let before = buffer.bytes.len();
        write(&mut buffer.bytes);
        buffer.total += (buffer.bytes.len() - before) as u64;
        buffer.is_closed = is_last;
        self.filled.notify_one();
        Some(buffer.total)
    }

    /// Whether it takes frames, and at most so many bytes wait.
    pub(crate) fn is_below(&self, bytes: u64) -> bool {
        let buffer = lock(&self.buffer);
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
        while !self.is_below(bytes) && !lock(&self.buffer).is_closed {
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

    /// Writes until it is closed. Sends a heartbeat after so long without a frame.
    pub(crate) async fn run(
        &self,
        mut to: impl AsyncWrite + Unpin,
        quiet: Duration,
    ) -> io::Result<()> {
        loop {
            if timeout(quiet, self.filled.notified()).await.is_err() {
                self.send(|out| drop(wire::frame(out, Kind::Heartbeat, 0)));
            }
            let (full, bytes, end, is_closed) = {
                let mut buffer = lock(&self.buffer);
                (take(&mut buffer.full), take(&mut buffer.bytes), buffer.total, buffer.is_closed)
            };
            for chunk in full.into_iter().chain([bytes]) {
                to.write_all(&chunk).await?;
            }
            to.flush().await?;
            self.written.send_replace(end);
            if is_closed {
                return Ok(());
            }
        }
    }
}
