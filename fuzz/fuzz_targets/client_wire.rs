//! What the client reads by itself: responses of HTTP/1.1, binary ones, and frames. The result does not depend on how the bytes arrive.
//! The broker's side of a binary connection, against the client's. And the headers that a pacer reads: none of them holds it for more than a day.

#![no_main]
#![allow(dead_code, reason = "the client uses the rest of these files")]

#[path = "../../clients/rust/src/transport/frames.rs"]
mod frames;
#[path = "../../clients/rust/src/transport/http1.rs"]
mod http1;
#[path = "../../broker/http/src/http/handlers/binary/layout.rs"]
mod layout;

/// Stands in for the client's module.
mod answer {
    #[derive(Debug)]
    pub(crate) struct Head(pub(crate) u16);

    impl Head {
        pub(crate) fn new<'a>(status: u16, _: impl Fn(&str) -> Option<&'a str>) -> Self {
            Self(status)
        }
    }
}

use bytes::{Buf, BytesMut};
use http1::{Left, take_head};
use libfuzzer_sys::fuzz_target;
use plimsoll_client::Pacer;
use std::io::IoSlice;
use std::time::Duration;

/// Status, body and whether it is whole, of bytes that arrive in pieces.
fn response(bytes: &[u8], piece: usize) -> Option<(u16, BytesMut, bool)> {
    let (mut read, mut body, mut response) = (BytesMut::new(), BytesMut::new(), None);
    for piece in bytes.chunks(piece) {
        read.extend_from_slice(piece);
        if response.is_none() {
            response = take_head(&mut read).ok()?;
        }
        if let Some(response) = &mut response {
            response.left.take(&mut read, &mut body).ok()?;
        }
    }
    response.map(|response| (response.head.0, body, response.left == Left::NOTHING))
}

/// The same on a binary connection, after a first part that is empty.
fn parts(bytes: &[u8], piece: usize) -> Option<(BytesMut, Left)> {
    let (mut read, mut body, mut left) = (BytesMut::new(), BytesMut::new(), Left::Part(0));
    for piece in bytes.chunks(piece) {
        read.extend_from_slice(piece);
        left.take(&mut read, &mut body).ok()?;
    }
    Some((body, left))
}

/// Reads requests as the broker does, and writes each back as a part, with writes that take `piece` bytes at most.
fn echo(bytes: &[u8], piece: usize) -> Vec<u8> {
    let (mut read, mut head, mut out) = (BytesMut::new(), None, layout::Outbox::default());
    for piece in bytes.chunks(piece) {
        read.extend_from_slice(piece);
        loop {
            head = head.or_else(|| layout::Head::take(&mut read));
            let Some(whole) = head.take_if(|head| head.len <= read.len()) else { break };
            out.push(whole.kind, whole.number, read.split_to(whole.len).freeze());
        }
    }
    let mut written = Vec::new();
    while out.has_remaining() {
        let (before, mut slices) = (written.len(), [IoSlice::new(&[]); 5]);
        let count = out.chunks_vectored(&mut slices);
        assert_eq!(out.chunk(), &*slices[0]);
        written.extend(slices[..count].iter().flat_map(|slice| slice.iter()).take(piece));
        out.advance(written.len() - before);
    }
    written
}

/// Each line is a header whose first byte picks its name. An empty line ends a response.
fn pace(status: u16, bytes: &[u8]) {
    const NAMES: [&str; 7] = [
        "Date",
        "Retry-After",
        "X-RateLimit-Remaining",
        "X-RateLimit-Reset",
        "X-RateLimit-Reset-After",
        "RateLimit",
        "RateLimit-Policy",
    ];
    let pacer = Pacer::new(1, Duration::ZERO);
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
    for response in lines.split(|line| line.is_empty()) {
        let name = |line: &[u8]| NAMES[usize::from(line[0]) % NAMES.len()];
        pacer.observe(status, response.iter().map(|line| (name(line), &line[1..])));
        if let Err(held) = pacer.try_ready() {
            assert!(held.wait <= Duration::from_secs(24 * 3600), "{held}");
        }
    }
}

fuzz_target!(|input: (u8, &[u8])| {
    let (piece, bytes) = (usize::from(input.0) + 1, input.1);
    for front in [
        "",
        "HTTP/1.1 200 \r\ncontent-length: ",
        "HTTP/1.1 200 \r\ntransfer-encoding: chunked\r\n\r\n",
    ] {
        let bytes = [front.as_bytes(), bytes].concat();
        assert_eq!(response(&bytes, piece), response(&bytes, usize::MAX));
    }
    assert_eq!(parts(bytes, piece), parts(bytes, usize::MAX));
    let (mut read, mut again) = (BytesMut::from(bytes), Vec::new());
    while let Some((status, number, body)) = http1::take_numbered(&mut read) {
        again.extend([status, number].map(u16::to_le_bytes).concat());
        again.extend([&(body.len() as u32).to_le_bytes()[..], &body].concat());
    }
    assert_eq!([&again[..], &read[..]].concat(), bytes);
    assert_eq!(echo(bytes, piece), again);
    pace(200, bytes);
    pace(429, bytes);
    let (mut read, mut again) = (BytesMut::from(bytes), Vec::new());
    while let Some((json, payload)) = frames::take(&mut read) {
        frames::put(&mut again, &[&json], &payload);
    }
    assert_eq!([&again[..], &read[..]].concat(), bytes);
});
