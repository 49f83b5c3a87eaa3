//! Reading a [`Log`](super::Log). The calls are those of [`plimsoll::Reader`].

use plimsoll::error::ReadError;
use plimsoll::{NewRecord, Offset, Record};
use plimsoll_cluster::mirror;
use std::ops::ControlFlow;

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each read of a single node")]
pub(crate) enum Reader {
    Local(plimsoll::Reader),
    Replicated(mirror::Reader),
}

impl Reader {
    pub(crate) fn position(&self) -> Offset {
        match self {
            Self::Local(reader) => reader.position(),
            Self::Replicated(reader) => reader.position(),
        }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Record>, ReadError> {
        self.next_with(|offset, millis, NewRecord { headers, payload }| Record {
            offset,
            millis,
            headers: headers.to_vec(),
            payload: payload.to_vec(),
        })
    }

    /// `take` gets offset, time and content.
    pub(crate) fn next_with<T>(
        &mut self,
        take: impl FnOnce(Offset, u64, NewRecord<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        match self {
            Self::Local(reader) => reader.next_with(|found| {
                let record = NewRecord { headers: found.headers, payload: found.payload };
                take(found.offset, found.header.millis, record)
            }),
            Self::Replicated(reader) => reader.next_with(take),
        }
    }

    pub(crate) fn scan<B>(
        &mut self,
        mut take: impl FnMut(Offset, NewRecord<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, ReadError> {
        self.scan_with_time(|offset, _, record| take(offset, record))
    }

    pub(crate) fn scan_with_time<B>(
        &mut self,
        mut take: impl FnMut(Offset, u64, NewRecord<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, ReadError> {
        match self {
            Self::Local(reader) => reader.scan(|found| {
                let record = NewRecord { headers: found.headers, payload: found.payload };
                take(found.offset, found.header.millis, record)
            }),
            Self::Replicated(reader) => loop {
                match reader.next_with(&mut take)? {
                    Some(ControlFlow::Continue(())) => {}
                    last => return Ok(last.and_then(ControlFlow::break_value)),
                }
            },
        }
    }
}
