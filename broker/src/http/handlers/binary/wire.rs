//! The bytes of a binary connection.

use crate::http::body::too_slow;
use crate::http::error::Problem;
use crate::http::link::Io;
use crate::http::options::Timers;
use bytes::{Buf, Bytes, BytesMut};
use std::io::{self, IoSlice};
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

/// A part of a response.
pub(super) struct Part {
    head: [u8; HEAD],
    body: Bytes,
}

impl Part {
    pub(super) fn new(status: u16, number: u16, body: Bytes) -> Self {
        Self { head: part_head(status, number, &body), body }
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

    /// Sends parts, if possible with one system call.
    pub(super) async fn write(&mut self, parts: &[Part]) -> io::Result<()> {
        let mut slices = Vec::with_capacity(2 * parts.len());
        slices.extend(parts.iter().flat_map(|of| [IoSlice::new(&of.head), IoSlice::new(&of.body)]));
        let mut left = &mut slices[..];
        while !left.is_empty() {
            match self.io.write_vectored(left).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                len => IoSlice::advance_slices(&mut left, len),
            }
        }
        self.io.flush().await
    }
}
