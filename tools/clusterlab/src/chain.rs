//! The state of a shard in the lab: a hash over all its entries, in order. Each step of every copy is shown to the oracle.

use bytes::Bytes;
use plimsoll_cluster::Machine;
use plimsoll_cluster::id::{Position, ShardId};
use plimsoll_cluster::wire::SNAPSHOT_MAX;
use std::cell::{Cell, RefCell};

const MARK: &[u8] = b"lab";

/// An entry that a copy has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) shard: ShardId,
    pub(crate) at: Position,
    pub(crate) id: u64,
    pub(crate) before: u64,
    pub(crate) after: u64,
}

thread_local! {
    /// Members make their machines by themselves, so these cannot be handed the oracle.
    pub(crate) static STEPS: RefCell<Vec<Step>> = const { RefCell::new(Vec::new()) };
    /// All states are larger than a snapshot may be.
    pub(crate) static IS_HUGE: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug, Default)]
pub(crate) struct Chain(pub(crate) u64);

/// An entry with this id, and so many bytes more.
pub(crate) fn entry(shard: ShardId, id: u64, more: usize) -> Bytes {
    let mut bytes = [MARK, &shard.0.to_le_bytes(), &id.to_le_bytes()].concat();
    bytes.extend((0..more).map(|at| (at / 251 + id as usize) as u8));
    bytes.into()
}

/// The shard and id of the entry that these bytes begin.
pub(crate) fn name_of(bytes: &[u8]) -> Option<(ShardId, u64)> {
    let (shard, rest) = bytes.strip_prefix(MARK)?.split_first_chunk()?;
    Some((ShardId(u32::from_le_bytes(*shard)), u64::from_le_bytes(*rest.first_chunk()?)))
}

pub(crate) fn hash(start: u64, bytes: &[u8]) -> u64 {
    // Of a long entry, samples from each of its records.
    let some = bytes.iter().take(64).chain(bytes.iter().step_by(997));
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01B3);
    some.fold(start.rotate_left(23) ^ bytes.len() as u64, mix)
}

impl Machine for Chain {
    fn restore(&mut self, _: Position, state: &Bytes) -> Result<(), String> {
        self.0 = state.first_chunk().map_or(0, |hash| u64::from_le_bytes(*hash));
        if state.is_empty() || *state == self.snapshot() {
            Ok(())
        } else {
            Err("a wrong snapshot".into())
        }
    }

    fn apply(&mut self, at: Position, data: &Bytes) -> Result<(), String> {
        let (shard, id) = name_of(data).ok_or("an entry that nobody proposed")?;
        let (before, after) = (self.0, hash(self.0, data));
        self.0 = after;
        STEPS.with_borrow_mut(|steps| steps.push(Step { shard, at, id, before, after }));
        Ok(())
    }

    /// Some take several records.
    fn snapshot(&self) -> Bytes {
        if IS_HUGE.get() {
            return vec![0; SNAPSHOT_MAX + 1].into();
        }
        self.0.to_le_bytes().repeat(if self.0 >> 59 == 7 { 9_000 } else { 1 }).into()
    }
}
