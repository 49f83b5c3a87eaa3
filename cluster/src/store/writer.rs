//! The records of a log on their way to the disk. One write is under way at a time, and the next takes all that came meanwhile.
//!
//! A log cannot show that its end is gone, so a second one notes its [`Ends`]. A record in a new file or of a new term counts as durable
//! only when that is noted. Other records are noted within a second.

use super::item::PIECE;
use crate::disk::{DiskFault, Outcome, Record, Work};
use crate::planted::{self, Fault};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The most bytes of a write. The engine takes 2 MiB.
const BATCH: usize = 1 << 20;
/// About what the engine adds to a record.
const OVERHEAD: usize = 40;
/// Ticks between two notes that nothing waits for.
const NOTE_TICKS: u32 = 10;

/// What is known of a log without reading it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ends {
    /// It has had all records before this offset.
    pub(crate) end: u64,
    /// Its copy has promised nothing in a later term.
    pub(crate) term: u64,
    /// It has lost the entries and votes of the terms up to this one; 0 if it never did.
    pub(crate) lost_through: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Writer {
    written: u64,
    /// As far as it is written, and noted where it must be.
    durable: u64,
    /// The records from `written` on.
    staged: VecDeque<Record>,
    /// How many of them are being written.
    writing: usize,
    /// The last write found no room. The next one waits for a tick, and is small: the engine needs all its files beforehand.
    no_room: Option<String>,
    waits: bool,
    /// Ticks since more became durable, while something is not.
    stalled: u32,
    /// When all before the first offset is durable, all before the second is freed in the parts from the third on.
    to_free: VecDeque<(u64, u64, u64)>,
    is_freeing: bool,
    /// Of the log's parts.
    bases: Vec<u64>,
    /// The first offset in the newest file.
    newest_file: u64,
    /// The highest term that is staged, and the offset from which on records wait for its note.
    term: (u64, Option<u64>),
    noted: Ends,
    is_noting: bool,
    ticks_since_note: u32,
}

impl Writer {
    pub(super) fn new(end: u64) -> Self {
        Self { written: end, durable: end, bases: vec![0], ..Self::default() }
    }

    /// Takes what was found beside the records. A crash may have come before their note.
    pub(super) fn resume(&mut self, bases: Vec<u64>, newest_file: u64, noted: Ends, term: u64) {
        (self.bases, self.newest_file, self.noted) = (bases, newest_file, noted);
        (self.durable, self.term) = (0, (term.max(noted.term), Some(0)));
        self.settle();
    }

    pub(crate) const fn durable(&self) -> u64 {
        self.durable
    }

    /// The offset of the next record.
    pub(crate) fn end(&self) -> u64 {
        self.written + self.staged.len() as u64
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.durable == self.end()
    }

    pub(crate) const fn stalled_ticks(&self) -> u32 {
        self.stalled
    }

    pub(crate) fn no_room(&self) -> Option<&str> {
        self.no_room.as_deref()
    }

    /// See [`Ends::lost_through`].
    pub(crate) const fn lost_through(&self) -> u64 {
        self.noted.lost_through
    }

    /// The base of the part that has an offset.
    pub(super) fn base_of(&self, offset: u64) -> u64 {
        self.bases.iter().copied().rfind(|base| *base <= offset).unwrap_or(0)
    }

    pub(super) fn stage(&mut self, records: impl Iterator<Item = Record>) {
        self.staged.extend(records);
    }

    /// The next records are of this term.
    pub(super) fn enter(&mut self, term: u64) {
        if term > self.term.0 {
            self.term = (term, self.term.1.or(Some(self.end())));
        }
    }

    /// The next records go to a new engine log. The engine frees a log from its start, so only then can they be freed while earlier
    /// ones stay.
    pub(super) fn begin_part(&mut self) {
        if self.base_of(self.end()) != self.end() {
            self.bases.push(self.end());
        }
    }

    /// Frees all before an offset, once all that is staged is durable. With `keeps_earlier` it leaves all parts but the last.
    pub(super) fn free_then(&mut self, before: u64, keeps_earlier: bool) {
        let after = if planted::is(Fault::FreedBeforeSnapshotIsDurable) { 0 } else { self.end() };
        let keeps_earlier = keeps_earlier && !planted::is(Fault::KeptEntriesFreed);
        let from = if keeps_earlier { self.base_of(self.end()) } else { 0 };
        self.to_free.push_back((after, before, from));
    }

    pub(crate) fn tick(&mut self) {
        self.waits = false;
        self.stalled = self.stalled.saturating_add(u32::from(!self.is_idle()));
        self.ticks_since_note = self.ticks_since_note.saturating_add(1);
    }

    /// The next thing for the disk to do.
    pub(crate) fn work(&mut self) -> Option<Work> {
        self.free().or_else(|| self.note()).or_else(|| self.write())
    }

    fn free(&mut self) -> Option<Work> {
        let is_due = |(after, ..): &mut (u64, u64, u64)| *after <= self.durable && !self.is_freeing;
        let (_, before, from) = self.to_free.pop_front_if(is_due)?;
        let bases = self.bases.iter().copied().filter(|base| *base >= from).collect();
        let stays = self.base_of(before);
        self.bases.retain(|base| !(from..stays).contains(base));
        self.is_freeing = true;
        Some(Work::Free { bases, before })
    }

    fn note(&mut self) -> Option<Work> {
        let ends = Ends { end: self.written, term: self.term.0, ..self.noted };
        let is_awaited = self.durable < self.written || ends.term > self.noted.term;
        let is_due = is_awaited || self.ticks_since_note >= NOTE_TICKS;
        if !is_due || ends == self.noted || self.is_noting || self.waits {
            return None;
        }
        (self.is_noting, self.ticks_since_note) = (true, 0);
        Some(Work::Note(ends))
    }

    fn write(&mut self) -> Option<Work> {
        if self.writing > 0 || self.waits || self.staged.is_empty() {
            return None;
        }
        let (max, mut bytes) = (if self.no_room.is_some() { PIECE } else { BATCH }, 0);
        let (first, base) = (self.written, self.base_of(self.written));
        let fitting = self.staged.iter().zip(first..).take_while(|(record, offset)| {
            bytes += OVERHEAD + record.head.len() + record.body.len();
            bytes <= max && self.base_of(*offset) == base
        });
        self.writing = fitting.count().max(1);
        let records = self.staged.range(..self.writing).cloned().collect();
        Some(Work::Write { base, first, records })
    }

    /// Takes what became of its work.
    ///
    /// # Errors
    /// A write failed, and what the log holds is not known.
    pub(crate) fn done(&mut self, outcome: Outcome) -> Result<(), String> {
        let result = match outcome {
            Outcome::Written(result) => {
                let count = std::mem::take(&mut self.writing);
                result.map(|newest_file| {
                    self.staged.drain(..count);
                    (self.written, self.newest_file) = (self.written + count as u64, newest_file);
                })
            }
            Outcome::Noted(result) => {
                self.is_noting = false;
                result.map(|ends| self.noted = ends)
            }
            _ => {
                self.is_freeing = false;
                return Ok(());
            }
        };
        match result {
            Ok(()) => self.settle(),
            Err(DiskFault::NoRoom(why)) => (self.no_room, self.waits) = (Some(why), true),
            Err(DiskFault::Failed(why)) => return Err(why),
        }
        Ok(())
    }

    fn settle(&mut self) {
        self.term.1.take_if(|_| self.term.0 <= self.noted.term);
        let is_noted = self.newest_file < self.noted.end || planted::is(Fault::NewFileNotNoted);
        let safe = if is_noted { self.written } else { self.written.min(self.noted.end) };
        let safe = safe.min(self.term.1.unwrap_or(u64::MAX));
        if safe > self.durable || self.is_idle() {
            (self.durable, self.no_room, self.stalled) = (safe.max(self.durable), None, 0);
        }
    }
}
