//! Takes a response of HTTP/1.1 (RFC 9112) or of a binary connection apart, without I/O.
//! `httparse` reads the head and the sizes of chunks.

use super::answer::Head;
use bytes::{Buf, Bytes, BytesMut};
use httparse::Status;

/// What is left of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Left {
    Bytes(u64),
    ChunkSize,
    Chunk(u64),
    ChunkEnd,
    Trailers,
    /// It ends with its connection.
    All,
    /// The rest of a binary part that is not the last, and then the head of the next one.
    Part(u64),
}

/// The status of a binary part that is not the last.
pub(super) const PARTIAL: u16 = 206;

/// Takes the head of a binary part, if all of it is there: the status of its response, and what follows.
pub(super) fn take_part(read: &mut BytesMut) -> Option<(u16, Left)> {
    let (status, len) = (read.len() >= 8).then(|| (read.get_u32_le(), read.get_u32_le().into()))?;
    Some(match u16::try_from(status).unwrap_or(u16::MAX) {
        PARTIAL => (200, Left::Part(len)),
        status => (status, Left::Bytes(len)),
    })
}

/// Takes a binary part, if all of it is there: its status, the number of its request, and its body.
pub(super) fn take_numbered(read: &mut BytesMut) -> Option<(u16, u16, Bytes)> {
    let mut rest = &read[..];
    let (status, number) = (rest.try_get_u16_le().ok()?, rest.try_get_u16_le().ok()?);
    let len = usize::try_from(rest.try_get_u32_le().ok()?).ok().filter(|len| *len <= rest.len())?;
    read.advance(8);
    Some((status, number, read.split_to(len).freeze()))
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) head: Head,
    pub(super) left: Left,
    /// The connection takes no further request.
    pub(super) closes: bool,
}

/// Takes the head of a response, if all of it is there.
pub(super) fn take_head(read: &mut BytesMut) -> Result<Option<Response>, String> {
    loop {
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut parsed = httparse::Response::new(&mut headers);
        let Status::Complete(len) = parsed.parse(read).map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let header = |name: &str| {
            let found = parsed.headers.iter().find(|of| of.name.eq_ignore_ascii_case(name))?;
            std::str::from_utf8(found.value).ok()
        };
        let status = parsed.code.unwrap_or_default();
        // RFC 9112, 6.3.
        let left = match (header("transfer-encoding"), header("content-length")) {
            _ if matches!(status, 101 | 204 | 304) => Left::Bytes(0),
            (Some(coding), _) if coding.eq_ignore_ascii_case("chunked") => Left::ChunkSize,
            (None, Some(len)) => Left::Bytes(len.parse().map_err(|_| "invalid Content-Length")?),
            _ => Left::All,
        };
        let closes = parsed.version != Some(1)
            || header("connection").is_some_and(|of| !of.eq_ignore_ascii_case("keep-alive"));
        let head = Head::new(status, header);
        read.advance(len);
        if status >= 200 || status == 101 {
            return Ok(Some(Response { head, left, closes }));
        }
    }
}

impl Left {
    pub(super) const NOTHING: Self = Self::Bytes(0);

    /// Moves as much of the body from `read` to `body` as is there.
    pub(super) fn take(&mut self, read: &mut BytesMut, body: &mut BytesMut) -> Result<(), String> {
        let mut pass = |read: &mut BytesMut, most: u64| {
            let len = read.len().min(usize::try_from(most).unwrap_or(usize::MAX));
            body.extend_from_slice(&read[..len]);
            read.advance(len);
            most - len as u64
        };
        while !read.is_empty() && *self != Self::NOTHING {
            *self = match *self {
                Self::Bytes(left) => Self::Bytes(pass(read, left)),
                Self::All => {
                    pass(read, u64::MAX);
                    Self::All
                }
                Self::Part(0) => match take_part(read) {
                    None => break,
                    Some((200, left)) => left,
                    Some((status, _)) => {
                        return Err(format!("a later part has the status {status}"));
                    }
                },
                Self::Part(left) => Self::Part(pass(read, left)),
                Self::Chunk(0) => Self::ChunkEnd,
                Self::Chunk(left) => Self::Chunk(pass(read, left)),
                Self::ChunkSize => {
                    let parsed =
                        httparse::parse_chunk_size(read).map_err(|error| error.to_string());
                    let Status::Complete((len, size)) = parsed? else { break };
                    read.advance(len);
                    if size == 0 { Self::Trailers } else { Self::Chunk(size) }
                }
                Self::ChunkEnd | Self::Trailers => {
                    let Some(end) = memchr::memchr(b'\n', read) else { break };
                    match (*self, read.split_to(end + 1) == b"\r\n"[..]) {
                        (Self::ChunkEnd, true) => Self::ChunkSize,
                        (Self::ChunkEnd, false) => return Err("a chunk is too long".to_owned()),
                        (_, true) => Self::NOTHING,
                        (_, false) => Self::Trailers,
                    }
                }
            };
        }
        Ok(())
    }
}
