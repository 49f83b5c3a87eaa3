//! The records of a log on their way to the disk. One write is under way at a time, and the next takes all that came meanwhile.

use super::item::PIECE;
use crate::disk::{DiskFault, Record, Work};
use crate::planted::{self, Fault};
use std::collections::VecDeque;

/// The most bytes of a write. The engine takes 2 MiB.
const BATCH: usize = 1 << 20;
/// About what the engine adds to a record.
const OVERHEAD: usize = 40;

#[derive(Debug)]
pub(crate) struct Writer {
    durable: u64,
    /// The records from `durable` on.
    staged: VecDeque<Record>,
    /// How many of them are being written.
    writing: usize,
    /// The last write found no room. The next one waits for a tick, and is small: the engine needs all its files beforehand.
    no_room: Option<String>,
    may_write: bool,
    /// Ticks since a write ended, while there is something to write.
    stalled: u32,
    /// When all before the first offset is durable, all before the second is freed.
    to_free: VecDeque<(u64, u64)>,
}

impl Writer {
    pub(super) const fn new(durable: u64) -> Self {
        Self {
            durable,
            staged: VecDeque::new(),
            writing: 0,
            no_room: None,
            may_write: true,
            stalled: 0,
            to_free: VecDeque::new(),
        }
    }

    pub(crate) const fn durable(&self) -> u64 {
        self.durable
    }

    /// The offset of the next record.
    pub(crate) fn end(&self) -> u64 {
        self.durable + self.staged.len() as u64
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.staged.is_empty()
    }

    pub(crate) const fn stalled_ticks(&self) -> u32 {
        self.stalled
    }

    pub(crate) fn no_room(&self) -> Option<&str> {
        self.no_room.as_deref()
    }

    pub(super) fn stage(&mut self, records: impl Iterator<Item = Record>) {
        self.staged.extend(records);
    }

    /// Frees all before an offset, once all that is staged is durable.
    pub(super) fn free_then(&mut self, before: u64) {
        let after = if planted::is(Fault::FreedBeforeSnapshotIsDurable) { 0 } else { self.end() };
        self.to_free.push_back((after, before));
    }

    pub(crate) fn tick(&mut self) {
        self.may_write = true;
        self.stalled = self.stalled.saturating_add(u32::from(!self.is_idle()));
    }

    /// The next thing for the disk to do.
    pub(crate) fn work(&mut self) -> Option<Work> {
        if let Some((_, before)) = self.to_free.pop_front_if(|(after, _)| *after <= self.durable) {
            return Some(Work::Free { before });
        }
        if self.writing > 0 || !self.may_write || self.is_idle() {
            return None;
        }
        let (max, mut bytes) = (if self.no_room.is_some() { PIECE } else { BATCH }, 0);
        let fitting = self.staged.iter().take_while(|record| {
            bytes += OVERHEAD + record.head.len() + record.body.len();
            bytes <= max
        });
        self.writing = fitting.count().max(1);
        let records = self.staged.range(..self.writing).cloned().collect();
        Some(Work::Write { first: self.durable, records })
    }

    /// # Errors
    /// The write failed, and what the log holds is not known.
    pub(crate) fn written(&mut self, result: Result<(), DiskFault>) -> Result<(), String> {
        let count = std::mem::take(&mut self.writing);
        match result {
            Ok(()) => {
                self.staged.drain(..count);
                self.durable += count as u64;
                (self.no_room, self.stalled) = (None, 0);
            }
            Err(DiskFault::NoRoom(why)) => (self.no_room, self.may_write) = (Some(why), false),
            Err(DiskFault::Failed(why)) => return Err(why),
        }
        Ok(())
    }
}
