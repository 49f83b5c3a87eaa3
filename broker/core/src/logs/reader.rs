//! Reading a [`Log`](super::Log). The calls are those of [`plimsoll::Reader`], but a reader repairs the damage that it meets, and passes
//! over lost records.

use super::damage::{Repairs, is_lost};
use plimsoll::error::ReadError;
use plimsoll::{NewRecord, Node, Offset, Record};
use plimsoll_cluster::mirror;
use std::ops::ControlFlow;

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each read of a single node")]
pub(crate) enum Reader {
    /// With the node that has the log's copy, if there is one.
    Local(plimsoll::Reader, plimsoll::Log, Option<Node>),
    /// A cluster repairs its logs from other replicas.
    Replicated(mirror::Reader),
}

impl Reader {
    pub(crate) fn local(
        log: &plimsoll::Log,
        from: Offset,
        node: Option<&Node>,
    ) -> Result<Self, ReadError> {
        Ok(Self::Local(log.read_from(from)?, log.clone(), node.cloned()))
    }

    pub(crate) fn position(&self) -> Offset {
        match self {
            Self::Local(reader, ..) => reader.position(),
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
        let (mut take, mut repairs) = (Some(take), Repairs::default());
        loop {
            let mut unless_lost = |offset, millis, record: NewRecord<'_>| {
                take.take_if(|_| !is_lost(record.headers)).map(|take| take(offset, millis, record))
            };
            let read = match self {
                Self::Local(reader, ..) => reader.next_with(|found| {
                    let record = NewRecord { headers: found.headers, payload: found.payload };
                    unless_lost(found.offset, found.header.millis, record)
                }),
                Self::Replicated(reader) => reader.next_with(unless_lost),
            };
            match (read, &mut *self) {
                (Ok(Some(None)), _) => {}
                (Err(ReadError::Damaged(damage)), Self::Local(reader, log, node)) => {
                    repairs.repair(log, damage, node.as_ref())?;
                    *reader = log.read_from(reader.position())?;
                }
                (read, _) => return read.map(Option::flatten),
            }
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
        loop {
            match self.next_with(&mut take)? {
                Some(ControlFlow::Continue(())) => {}
                last => return Ok(last.and_then(ControlFlow::break_value)),
            }
        }
    }
}
