//! Whether a large message can be stored.

use super::{Broker, BrokerOptions};
use crate::api::{Fault, LARGE_PAYLOAD_MAX, NewMessage, PAYLOAD_CEILING, PAYLOAD_MAX};
use crate::message::long_envelope;
use crate::owner::{LargeMessages, VolumeSize, check_room, check_size};
use crate::share::MemoryAccount;
use crate::task::{Boxed, boxed, on_other_thread};
use plimsoll::{Level, LimitReason, Limited, Node, WriteClass};
use std::sync::Arc;
use std::time::Duration;

/// What a record needs beside its payload, and a file beside its records.
const HEADERS_ROOM: u64 = 22 << 10;
const FILE_HEADER: u64 = 8 << 10;

/// The largest payload that is stored in its message's record. It is what earlier versions take with this setting.
pub(super) const fn inline_max(payload_max: usize) -> usize {
    if payload_max <= PAYLOAD_CEILING { payload_max } else { PAYLOAD_MAX }
}

/// What the smallest of these disks and its files allow.
pub(super) fn limits(
    nodes: &[Node],
    options: &BrokerOptions,
    memory: &Arc<MemoryAccount>,
) -> LargeMessages {
    let disks = nodes.iter().flat_map(|node| node.pressure().disks).filter(|disk| disk.total > 0);
    let disk = disks.map(|disk| disk.total).min();
    // By the storage format, the largest file has a 64th of its disk, rounded down to a power of two.
    let file = disk.map_or(u64::MAX, |total| 1 << (total / 64).max(64 << 10).ilog2());
    let file = file.min(options.node.segment_size);
    let room = file.saturating_sub(FILE_HEADER).min(options.node.record_max);
    let room = usize::try_from(room.saturating_sub(HEADERS_ROOM)).unwrap_or(usize::MAX);
    let volume = VolumeSize::new(disk.unwrap_or(0), file);
    LargeMessages::new(inline_max(options.payload_max).min(room), volume, memory)
}

impl Broker {
    /// Whether a payload of this length is stored in parts.
    pub(crate) fn is_large(&self, len: u64) -> bool {
        len > self.inner.owners.large.inline_max() as u64
    }

    pub(super) fn is_large_message(&self, message: &NewMessage) -> bool {
        self.is_large(message.payload.len() as u64) || long_envelope(message).is_some()
    }

    /// Refuses a large payload before it is read. The queue's shard checks its own disk again. `is_stored_here` is false if this node
    /// only forwards it.
    pub(crate) fn check_large(
        &self,
        len: u64,
        passes_hard: bool,
        is_stored_here: bool,
    ) -> Result<(), Fault> {
        self.check_storable(len)?;
        self.on_any_disk(|node| match node.pressure().memory.level {
            level @ (Level::Hard | Level::Reserve) => {
                let (wait, why) =
                    (Duration::from_secs(1), "memory is too short for a large message");
                Err(Limited::new(LimitReason::Memory, WriteClass::Publish, level, wait, why).into())
            }
            _ if is_stored_here => check_room(node, len, passes_hard),
            _ => Ok(()),
        })
    }

    /// The same, however empty the disk may become.
    pub(super) fn check_storable(&self, len: u64) -> Result<(), Fault> {
        if len > LARGE_PAYLOAD_MAX as u64 {
            return Err(Fault::PayloadTooLarge { len, max: LARGE_PAYLOAD_MAX as u64 });
        }
        self.on_any_disk(|node| check_size(node, len))
    }

    fn on_any_disk(&self, check: impl Fn(&Node) -> Result<(), Fault>) -> Result<(), Fault> {
        self.nodes().iter().map(check).reduce(Result::or).unwrap_or(Ok(()))
    }

    /// The hashes of a publish with a large message. They would hold up this thread for many milliseconds.
    pub(super) fn hash_large(&self, messages: &[NewMessage]) -> Boxed<'static, Vec<u64>> {
        let (digests, messages) = (self.inner.digests, messages.to_vec());
        let hash = move |message: &NewMessage| {
            message.key.as_ref().map_or(0, |_| digests.content(message))
        };
        boxed(on_other_thread(move || messages.iter().map(hash).collect()))
    }
}
