//! Records that are truncated while only the journal has them are never written to their log's files.
//!
//! The journal then says where the log begins, and the log gives up all its files. It keeps its newest record, so that it has an entry
//! to write out, and with that a file for its next offset.

use super::journal::NewEntry;
use super::state::{State, Status};
use super::{Log, Shared};
use crate::format::journal::Kind;
use crate::planted::{self, Fault};
use crate::types::{Level, Offset, SizeClass, WriteClass};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};

impl Log {
    /// Whether [`Log::truncate_before`] would now drop records that are about to be written from the journal to the log's files.
    /// An owner that truncates only whole files saves that write by asking this too.
    #[must_use]
    pub fn saves_write_by_truncating(&self, offset: Offset) -> bool {
        self.shared.skips_to(&self.shared.peek(), offset).is_some()
    }
}

impl State {
    /// Whether only the journal knows where the log begins.
    pub(super) fn begins_in_journal(&self) -> bool {
        self.durable > Offset::ZERO && self.segments.iter().all(|file| !file.is_committed())
    }

    /// Whether files must go before the next one is begun, which would not continue them.
    pub(super) fn has_skipped_files(&self) -> bool {
        self.segments.is_empty() && !self.retired.is_empty()
    }

    /// Whether nothing is on its way to the log's files.
    fn are_files_at_rest(&self) -> bool {
        let is_open = matches!(self.status, Status::Open) && self.closing.is_none();
        is_open && !self.is_paused && !self.leader && self.chunks.is_empty()
    }
}

impl Shared {
    /// Where the log should begin, if truncating it before `offset` saves enough.
    fn skips_to(&self, state: &State, offset: Offset) -> Option<Offset> {
        let (journal, journaled) = (self.journal.as_ref()?, &state.journaled);
        let head = offset.min(Offset(journaled.confirmed.0.checked_sub(1)?));
        // A log of acks needs the room in its file on a full disk.
        let may_skip = head > state.next
            && state.are_files_at_rest()
            && !journaled.is_skipping
            && !self.takes_acks(state);
        let oldest = journaled.oldest().filter(|_| may_skip)?;
        // Each skip costs a commit of the journal, so it waits until writing out is near.
        let behind = journal.log.peek().entries.end.bytes.saturating_sub(oldest.bytes);
        if behind < journal.budget / 3 && journaled.bytes < journal.write_out_from(state) / 2 {
            return None;
        }
        let kept = journaled.records.from(head).map(|(_, record)| record.len()).sum::<u64>();
        // Giving up a file and beginning another costs several syncs.
        let least = if state.segments.is_empty() { 0 } else { self.sizes.tiny / 4 };
        let is_worth_it = journaled.bytes - kept >= kept.max(least);
        let has_room = kept <= self.sizes.room(SizeClass::Tiny)
            && journal.has_room_for_a_file()
            && journal.has_room.load(Relaxed)
            && self.level() == Level::Ok;
        (is_worth_it && has_room).then_some(head)
    }

    /// Drops the records before `offset` that only the journal has, if that is worth it. Blocks on a commit of the journal.
    /// Gives the files and the bytes that this frees.
    pub(super) fn skip(&self, offset: Offset) -> Option<(u64, u64)> {
        let (journal, mut state) = (self.journal.as_ref()?, self.lock());
        let (head, epoch) = (self.skips_to(&state, offset)?, Arc::clone(&state.epoch));
        let (tag, mut log) = (state.journaled.records.tag, journal.log.lock());
        let mut entries = NewEntry::marks(Kind::Head, &self.name, tag, head);
        let staged = journal.stage(&mut log, &mut entries, WriteClass::Publish, None).ok()?.ok()?;
        // Under the log's lock, so that a later cut makes these entries void too.
        state.journaled.records.newest = Some(log.entries.end.number - 1);
        state.journaled.is_skipping = true;
        drop((log, state));
        let is_durable =
            planted::is(Fault::SkippedBeforeHeadIsDurable) || staged.wait_durable().is_ok();
        let mut state = self.lock();
        state.journaled.is_skipping = false;
        let is_unchanged = Arc::ptr_eq(&epoch, &state.epoch) && head > state.next;
        (is_durable && is_unchanged && state.are_files_at_rest())
            .then(|| self.begin_at(&mut state, head))
    }

    /// Lets the log begin at a record of the journal. Gives the files and the bytes that this frees.
    pub(super) fn begin_at(&self, state: &mut State, head: Offset) -> (u64, u64) {
        (state.active, state.main_slot) = (None, None);
        let files = state.segments.len() as u64;
        let bytes = (0..files).map(|_| self.retire_oldest(state)).sum();
        (state.next, state.durable) = (head, head);
        (state.millis, state.durable_millis) = (0, 0);
        self.durable_seen.store(head.0, Release);
        let journaled = &mut state.journaled;
        journaled.written_up_to(head);
        (journaled.records.head, journaled.since) = (Some(head), self.clock.elapsed());
        journaled.without_file =
            self.journal.as_ref().map(|journal| Arc::clone(&journal.without_file));
        (files, bytes)
    }
}
