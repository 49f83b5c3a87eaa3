//! Reads and writes a binary connection.

use super::layout::{Head, Outbox, part_head};
use crate::http::body::too_slow;
use crate::http::error::Problem;
use crate::http::link::Io;
use crate::http::options::Timers;
use bytes::{Buf, Bytes, BytesMut};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// So many bytes are read before the budget is asked.
const BUFFER: usize = 4 << 10;

pub(super) struct Wire {
    pub(super) io: Box<dyn Io>,
    pub(super) read: BytesMut,
}

impl Wire {
    /// Safe to cancel.
    pub(super) async fn head(&mut self) -> io::Result<Head> {
        let Self { io, read } = self;
        loop {
            if let Some(head) = Head::take(read) {
                return Ok(head);
            }
            read.reserve(BUFFER - read.len());
            if io.read_buf(read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    pub(super) async fn body(&mut self, len: usize, timers: &Timers) -> Result<Bytes, Problem> {
        if self.read.len() >= len {
            return Ok(self.read.split_to(len).freeze());
        }
        Box::pin(timeout(timers.body, self.long_body(len, timers))).await.map_err(|_| too_slow())?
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

    /// Sends a part of a response without a number.
    pub(super) async fn send(&mut self, status: u16, body: &[u8]) -> io::Result<()> {
        self.io.write_all_buf(&mut Buf::chain(&part_head(status, 0, body)[..], body)).await?;
        self.io.flush().await
    }

    /// Safe to cancel.
    pub(super) async fn write(&mut self, out: &mut Outbox) -> io::Result<()> {
        self.io.write_all_buf(out).await?;
        self.io.flush().await?;
        out.is_due = false;
        Ok(())
    }

    /// Waits for the next head if it `reads`, and writes meanwhile. None when what was due is written. Safe to cancel.
    pub(super) async fn next(&mut self, out: &mut Outbox, reads: bool) -> io::Result<Option<Head>> {
        poll_fn(|context| {
            if out.is_due && pin!(self.write(out)).poll(context)?.is_ready() {
                return Poll::Ready(Ok(None));
            }
            if reads { pin!(self.head()).poll(context).map_ok(Some) } else { Poll::Pending }
        })
        .await
    }
}
