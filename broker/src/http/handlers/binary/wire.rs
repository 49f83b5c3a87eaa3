//! The bytes of a binary connection.

use crate::http::body::too_slow;
use crate::http::error::Problem;
use crate::http::link::Io;
use crate::http::options::Timers;
use bytes::buf::Chain;
use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, Cursor, IoSlice};
use std::pin::pin;
use std::task::Poll;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// The kinds of requests.
pub(super) const PUBLISH: u16 = 1;
pub(super) const ACK: u16 = 2;
pub(super) const STREAM: u16 = 3;
pub(super) const CANCEL: u16 = 4;
/// The status of a response's last part, and of the parts before it.
pub(super) const LAST: u16 = 200;
pub(super) const PARTIAL: u16 = 206;
/// The bytes before a body.
const HEAD: usize = 8;
/// So many bytes are read before the budget is asked.
const BUFFER: usize = 4 << 10;

/// What stands before the body of a request.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: u16,
    /// 0 if the request has none.
    pub(super) number: u16,
    pub(super) len: usize,
}

/// Parts of responses that are still to be written.
#[derive(Default)]
pub(super) struct Outbox {
    parts: VecDeque<Chain<Cursor<[u8; HEAD]>, Bytes>>,
    bytes: usize,
    /// Also while they are written but not flushed.
    pub(super) is_due: bool,
}

impl Outbox {
    pub(super) fn push(&mut self, status: u16, number: u16, body: Bytes) {
        (self.bytes, self.is_due) = (self.bytes + HEAD + body.len(), true);
        self.parts.push_back(Buf::chain(Cursor::new(part_head(status, number, &body)), body));
    }
}

impl Buf for Outbox {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], Buf::chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let parts = self.parts.iter().take(slices.len() / 2);
        parts.fold(0, |count, part| count + part.chunks_vectored(&mut slices[count..]))
    }

    fn advance(&mut self, mut len: usize) {
        self.bytes -= len;
        while let Some(part) = self.parts.pop_front_if(|part| part.remaining() <= len) {
            len -= part.remaining();
        }
        self.parts.front_mut().into_iter().for_each(|part| part.advance(len));
    }
}

fn part_head(status: u16, number: u16, body: &[u8]) -> [u8; HEAD] {
    // No part comes near 4 GiB.
    (u64::from(status) | u64::from(number) << 16 | (body.len() as u64) << 32).to_le_bytes()
}

pub(super) struct Wire {
    pub(super) io: Box<dyn Io>,
    pub(super) read: BytesMut,
}

impl Wire {
    /// Safe to cancel.
    pub(super) async fn head(&mut self) -> io::Result<Head> {
        let Self { io, read } = self;
        while read.len() < HEAD {
            read.reserve(BUFFER - read.len());
            if io.read_buf(read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let (kind, number) = (read.get_u16_le(), read.get_u16_le());
        Ok(Head { kind, number, len: read.get_u32_le() as usize })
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
