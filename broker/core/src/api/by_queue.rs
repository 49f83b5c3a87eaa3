//! A map for what each message looks up many times.

use super::QueueId;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// Its order depends only on what was put in and taken out, so simulations repeat.
pub(crate) type ByQueue<T> = HashMap<QueueId, T, BuildHasherDefault<IdHasher>>;

/// Clients do not choose the ids of queues, so a multiplication is enough.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u32(&mut self, id: u32) {
        self.write_u64(id.into());
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        // The ids of one shard have the same low bits, and so have their products.
        self.0.rotate_left(26)
    }
}
