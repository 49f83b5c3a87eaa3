//! The bytes of requests and responses. Pure.

use bytes::buf::Chain;
use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::{Cursor, IoSlice};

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

/// What stands before the body of a request.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: u16,
    /// 0 if the request has none.
    pub(super) number: u16,
    pub(super) len: usize,
}

impl Head {
    /// None, and nothing is taken, until all of it has come.
    pub(super) fn take(read: &mut BytesMut) -> Option<Self> {
        (read.len() >= HEAD).then(|| Self {
            kind: read.get_u16_le(),
            number: read.get_u16_le(),
            len: read.get_u32_le() as usize,
        })
    }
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

pub(super) fn part_head(status: u16, number: u16, body: &[u8]) -> [u8; HEAD] {
    // No part comes near 4 GiB.
    (u64::from(status) | u64::from(number) << 16 | (body.len() as u64) << 32).to_le_bytes()
}
