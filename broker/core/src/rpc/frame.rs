//! Frames, and what both ends of a connection do with them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::sleep;

/// The most bytes of a packet. The figures of all queues of a cluster take a fifth of that.
pub(crate) const PACKET_MAX: usize = 64 << 20;
const PARTS_MAX: usize = 1 << 16;
/// The kind and the id.
const HEADER: usize = 9;
/// A read takes so much, and a write gathers frames until it has so much.
pub(super) const CHUNK: usize = 64 << 10;
/// Only a large message has a longer payload, so no earlier version gets one.
pub(super) const LARGE: usize = 1 << 20;

/// Each end sends something at least this often.
const PING: Duration = Duration::from_secs(1);
/// After so many silent intervals a connection gets no new calls. TCP may stay silent for minutes after a partition has ended.
const SUSPECT_AFTER: u32 = 3;
/// After so many it is closed.
const DEAD_AFTER: u32 = 10;

/// The content of a call or a reply: parts that are read in the order in which they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Packet(VecDeque<Bytes>);

impl Packet {
    pub(crate) fn of(value: &impl Serialize) -> Self {
        let mut packet = Self::default();
        packet.push_json(value);
        packet
    }

    /// The same, and the value's payloads stay counted as long as the packet waits for its connection.
    pub(crate) fn keeping(value: impl Serialize + Send + 'static) -> Self {
        let mut text = Vec::new();
        crate::json::put(&mut text, &value);
        Self([crate::task::guarded_bytes(text, value)].into())
    }

    pub(crate) fn push(&mut self, part: impl Into<Bytes>) {
        self.0.push_back(part.into());
    }

    pub(crate) fn push_json(&mut self, value: &impl Serialize) {
        let mut text = Vec::with_capacity(256);
        crate::json::put(&mut text, value);
        self.push(text);
    }

    pub(crate) fn peek(&self) -> Option<&[u8]> {
        self.0.front().map(|part| &part[..])
    }

    pub(crate) fn take(&mut self) -> io::Result<Bytes> {
        self.0.pop_front().ok_or_else(|| invalid("a part is missing"))
    }

    pub(crate) fn take_json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        Ok(serde_json::from_slice(&self.take()?)?)
    }

    pub(super) fn has_large_part(&self) -> bool {
        self.0.iter().any(|part| part.len() > LARGE)
    }

    /// The last of several parts.
    pub(super) fn payload_mut(&mut self) -> Option<&mut Bytes> {
        if self.0.len() > 1 { self.0.back_mut() } else { None }
    }

    pub(crate) fn size(&self) -> usize {
        self.0.iter().map(|part| 4 + part.len()).sum()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    /// From both ends: a sign of life.
    Ping,
    Call,
    /// The caller has left.
    Cancel,
    /// The caller has room for one more item.
    More,
    /// A reply after which more follow.
    Item,
    /// The last reply.
    Last,
    /// Instead of a reply: nothing was done, for the reason in its only part.
    Refused,
    /// Instead of a reply: the call has ended without one.
    Aborted,
    /// Some of the last part of the next reply, which is then empty there.
    Piece,
    /// The caller has dropped what it got in pieces.
    Dropped,
}

impl Kind {
    const ALL: [Self; 10] = [
        Self::Ping,
        Self::Call,
        Self::Cancel,
        Self::More,
        Self::Item,
        Self::Last,
        Self::Refused,
        Self::Aborted,
        Self::Piece,
        Self::Dropped,
    ];
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) kind: Kind,
    /// Of the call.
    pub(super) id: u64,
    pub(super) packet: Packet,
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

impl Frame {
    pub(super) fn empty(kind: Kind, id: u64) -> Self {
        Self { kind, id, packet: Packet::default() }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32_le(length(HEADER + self.packet.size()));
        out.put_u8(self.kind as u8);
        out.put_u64_le(self.id);
        for part in &self.packet.0 {
            out.put_u32_le(length(part.len()));
            out.put_slice(part);
        }
    }

    /// The first frame with its size. None while it is not complete.
    pub(super) fn decode(mut bytes: &[u8]) -> io::Result<Option<(Self, usize)>> {
        let Ok(len) = bytes.try_get_u32_le().map(|len| len as usize) else { return Ok(None) };
        if !(HEADER..=HEADER + PACKET_MAX).contains(&len) {
            return Err(invalid("a frame has a length that is not allowed"));
        }
        let Some(mut rest) = bytes.get(..len) else { return Ok(None) };
        let kind = Kind::ALL.get(usize::from(rest.get_u8()));
        let kind = *kind.ok_or_else(|| invalid("a frame is of an unknown kind"))?;
        let mut frame = Self::empty(kind, rest.get_u64_le());
        while !rest.is_empty() {
            let part = rest.try_get_u32_le().ok().and_then(|len| rest.split_off(..len as usize));
            let part = part.filter(|_| frame.packet.0.len() < PARTS_MAX);
            // A copy, so that a payload that stays in memory does not keep its whole frame there.
            frame.packet.push(Bytes::copy_from_slice(
                part.ok_or_else(|| invalid("the parts of a frame do not fit it"))?,
            ));
        }
        Ok(Some((frame, 4 + len)))
    }
}

/// Reads any bytes as frames, for fuzzing. Each must be written again as it was.
pub(crate) fn parse_frames(mut bytes: &[u8]) -> Vec<Packet> {
    let mut packets = Vec::new();
    while let Ok(Some((frame, len))) = Frame::decode(bytes) {
        let mut again = Vec::new();
        frame.encode(&mut again);
        assert_eq!(Some(&again[..]), bytes.split_off(..len));
        packets.push(frame.packet);
    }
    packets
}

/// For how many intervals the other end was not heard. It counts and reads no clock, so a pause of this process is no silence.
#[derive(Debug, Default)]
pub(super) struct Silence(AtomicU32);

impl Silence {
    pub(super) fn is_suspect(&self) -> bool {
        self.0.load(Relaxed) >= SUSPECT_AFTER
    }

    /// Sends signs of life, until the other end has been silent for too long.
    pub(super) async fn watch(&self, ping: impl Fn()) -> io::Error {
        loop {
            sleep(PING).await;
            if self.0.fetch_add(1, Relaxed) >= DEAD_AFTER {
                return io::Error::new(io::ErrorKind::TimedOut, "it does not answer");
            }
            ping();
        }
    }
}

/// Reads frames until the connection fails.
pub(super) async fn read(
    mut from: impl AsyncRead + Unpin,
    silence: &Silence,
    mut take: impl FnMut(Frame),
) -> io::Result<std::convert::Infallible> {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(CHUNK);
        if from.read_buf(&mut buffer).await? == 0 {
            return Err(io::Error::other("it has closed the connection"));
        }
        silence.0.store(0, Relaxed);
        while let Some((frame, len)) = Frame::decode(&buffer)? {
            buffer.advance(len);
            if len > 4 * CHUNK {
                // Gives the memory of a large frame back.
                buffer = BytesMut::from(&buffer[..]);
            }
            take(frame);
        }
    }
}

/// Writes encoded frames, and empties the buffer.
pub(super) async fn write(
    to: &mut (impl AsyncWrite + Unpin),
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    to.write_all(buffer).await?;
    buffer.clear();
    buffer.shrink_to(4 * CHUNK);
    to.flush().await
}
