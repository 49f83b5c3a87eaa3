//! A Raft log on a log of the engine, which is never cut at its end: a later entry with the same index voids the earlier one.
//!
//! A crash may leave any prefix of a write. So term and vote come before the entries, and each entry carries what was committed
//! before it. With the whole commit index first, an entry that the lost ones would have voided counts as committed. With all of it
//! last, a copy can hold two changes of members and not know that the first one holds.

mod item;
mod kept;
mod load;
pub(crate) mod salvage;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use item::{Ballot, LOST};
pub(crate) use kept::Kept;
pub(crate) use load::{INDEX_MAX, Loader};
pub(crate) use writer::{Ends, Writer};

use crate::disk::{Record, Work};
use crate::id::Position;
use crate::planted::{self, Fault};
use crate::wire::{Entry, Snapshot, Unreadable};
use bytes::Bytes;
use item::{Assembler, COVERS_ALL, Item, Whole};
use std::collections::VecDeque;

/// All that memory keeps of an entry for long.
#[derive(Clone, Copy, Debug)]
struct Place {
    term: u64,
    offset: u64,
    /// The bytes of its data, and their sum over the entries before it, from any start.
    len: u64,
    sum: u64,
}

impl Place {
    fn new(term: u64, offset: u64, len: usize, last: Option<&Self>) -> Self {
        Self { term, offset, len: len as u64, sum: last.map_or(0, |last| last.sum + last.len) }
    }
}

/// It shows what is staged, whether that is durable yet or not.
#[derive(Debug)]
pub(crate) struct Store {
    ballot: Ballot,
    commit: u64,
    /// None until a new copy has got its first one.
    snapshot: Option<Snapshot>,
    /// The entry before the first of `places`.
    before: Position,
    places: VecDeque<Place>,
    /// The newest entries, and all that are not applied.
    cache: VecDeque<Entry>,
    cache_bytes: u64,
    /// See [`Machine::recover`](crate::Machine::recover). It is taken right after the log is opened.
    pub(crate) kept: Vec<Bytes>,
    pub(crate) writer: Writer,
}

/// What an entry counts as, in memory and on the disk.
pub(crate) fn weight(data: &Bytes) -> u64 {
    64 + data.len() as u64
}

fn nth(index: u64, first: u64) -> Option<usize> {
    usize::try_from(index.checked_sub(first)?).ok()
}

impl Store {
    pub(crate) fn keeping(self, kept: Kept) -> Self {
        Self { kept: kept.up_to(self.snapshot.as_ref().map_or(0, |of| of.at.index)), ..self }
    }

    /// Takes the bases of its parts, the first offset in its newest file, and its last note.
    pub(crate) fn resume(&mut self, bases: Vec<u64>, newest_file: u64, noted: Ends) {
        self.writer.resume(bases, newest_file, noted, self.ballot.term);
        // It follows no leader that may count on what it has forgotten, and never votes twice in a term.
        if noted.lost_through >= self.ballot.term.max(1) {
            self.set_ballot(Ballot { term: noted.lost_through + 1, vote: None });
        }
    }

    /// Whether a log that ends in this term has all that this copy may have confirmed and lost. A leader of a later term than those
    /// was elected without it, so it had every committed entry.
    pub(crate) fn covers_loss(&self, term: u64) -> bool {
        let lost = self.writer.lost_through();
        lost == 0 || term > lost || planted::is(Fault::RepairedCopyVotesAtOnce)
    }

    pub(crate) const fn ballot(&self) -> Ballot {
        self.ballot
    }

    pub(crate) const fn commit(&self) -> u64 {
        self.commit
    }

    pub(crate) const fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    pub(crate) const fn cache_bytes(&self) -> u64 {
        self.cache_bytes
    }

    pub(crate) const fn first_index(&self) -> u64 {
        self.before.index + 1
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.before.index + self.places.len() as u64
    }

    fn place(&self, index: u64) -> Option<Place> {
        self.places.get(nth(index, self.first_index())?).copied()
    }

    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        let before = (index == self.before.index).then_some(self.before.term);
        before.or_else(|| self.place(index).map(|place| place.term))
    }

    /// What the entries after one index weigh, up to another. 0 unless the log has them all.
    pub(crate) fn bytes_between(&self, after: u64, to: u64) -> u64 {
        let ends = self.place(after + 1).zip(self.place(to)).filter(|_| after < to);
        ends.map_or(0, |(first, last)| {
            (last.sum + last.len).saturating_sub(first.sum) + (to - after) * weight(&Bytes::new())
        })
    }

    /// The last index that can be freed if the newest entries with so many bytes are to stay.
    pub(crate) fn index_before(&self, bytes: u64) -> u64 {
        let cut = self.places.back().map_or(0, |last| (last.sum + last.len).saturating_sub(bytes));
        self.before.index + self.places.partition_point(|place| place.sum + place.len < cut) as u64
    }

    /// The entries from `index` on, if they are in memory.
    pub(crate) fn cached(&self, index: u64) -> Option<impl Iterator<Item = &Entry>> {
        let from = nth(index, self.cache.front()?.at.index)?;
        Some(self.cache.range(from.min(self.cache.len())..))
    }

    fn stage_state(&mut self, data: &Bytes) {
        let ballot = match planted::is(Fault::VoteNotWritten) {
            true => Ballot { vote: None, ..self.ballot },
            false => self.ballot,
        };
        self.writer.stage(Item::State { ballot, commit: self.commit }.records(data));
    }

    pub(crate) fn set_ballot(&mut self, ballot: Ballot) {
        self.ballot = ballot;
        self.writer.enter(ballot.term);
        self.stage_state(&Bytes::new());
    }

    /// All entries up to `commit` must be staged.
    pub(crate) fn set_commit(&mut self, commit: u64) {
        if commit > self.commit {
            self.commit = commit;
            self.stage_state(&Bytes::new());
        }
    }

    /// Stages an entry in the place of that with its index, and of all behind it.
    pub(crate) fn put(&mut self, entry: Entry, commit: u64) {
        let Entry { at, is_change, .. } = entry;
        if planted::is(Fault::CommitBeforeEntries) {
            self.set_commit(commit);
        } else if !planted::is(Fault::CommitAfterEntries) {
            self.commit = self.commit.max(commit.min(at.index - 1));
        }
        self.places.truncate(nth(at.index, self.first_index()).unwrap_or(0));
        self.places.push_back(Place::new(
            at.term,
            self.writer.end(),
            entry.data.len(),
            self.places.back(),
        ));
        let commit = self.commit.min(at.index - 1);
        self.writer.stage(Item::Entry { at, commit, is_change }.records(&entry.data));
        while let Some(void) = self.cache.pop_back_if(|last| last.at.index >= at.index) {
            self.cache_bytes -= weight(&void.data);
        }
        self.keep(entry);
    }

    /// Keeps the next entry in memory.
    pub(crate) fn keep(&mut self, entry: Entry) {
        self.cache_bytes += weight(&entry.data);
        self.cache.push_back(entry);
    }

    /// Forgets the data of entries up to `applied`, which are durable, until at most `max` bytes are left.
    pub(crate) fn evict(&mut self, applied: u64, max: u64) {
        while self.cache_bytes > max
            && let Some(entry) = self.cache.pop_front_if(|first| first.at.index <= applied)
        {
            self.cache_bytes -= weight(&entry.data);
        }
    }

    /// Takes a snapshot from the leader in the place of all entries. `keeps_earlier` is as for [`Self::compact`].
    pub(crate) fn install(&mut self, snapshot: Snapshot, keeps_earlier: bool) {
        self.places.clear();
        self.evict(u64::MAX, 0);
        self.before = snapshot.at;
        let needed = self.stage_snapshot(snapshot, true);
        self.writer.free_then(needed, keeps_earlier);
    }

    /// Ends the part that has the entries up to `applied`, so that they can stay while later ones are freed.
    pub(crate) fn keep_apart(&mut self, applied: u64) {
        self.set_commit(applied);
        self.writer.begin_part();
    }

    /// Takes a snapshot of what this copy has applied, and frees the entries up to `free_to`. With `keeps_earlier`, those that were
    /// [kept apart](Self::keep_apart) stay on the disk.
    pub(crate) fn compact(&mut self, snapshot: Snapshot, free_to: u64, keeps_earlier: bool) {
        while self.before.index < free_to.min(snapshot.at.index)
            && let Some(place) = self.places.pop_front()
        {
            self.before = Position { index: self.before.index + 1, term: place.term };
        }
        self.evict(self.before.index, 0);
        let needed = self.stage_snapshot(snapshot, false);
        self.writer.free_then(needed, keeps_earlier);
    }

    /// Gives the first offset that is still needed.
    fn stage_snapshot(&mut self, snapshot: Snapshot, is_received: bool) -> u64 {
        let first = self.places.front().filter(|_| !planted::is(Fault::SnapshotFreesLaterEntries));
        let needed = first.map_or(self.writer.end(), |place| place.offset);
        let (at, members) = (snapshot.at, snapshot.members.clone());
        self.writer.stage(Item::Snapshot { at, members, is_received }.records(&snapshot.state));
        self.commit = self.commit.max(at.index);
        // The last one may be among what is freed.
        let covers_all = !is_received && self.last_index() <= at.index;
        self.stage_state(&Bytes::from_static(if covers_all { &COVERS_ALL } else { &[] }));
        self.snapshot = Some(snapshot);
        needed
    }

    /// What reads the entry at `index`, and some behind it.
    pub(crate) fn read(&self, index: u64) -> Option<Work> {
        let end = self.place(index + 1).map_or(self.writer.end(), |next| next.offset);
        let start = self.place(index)?.offset;
        Some(Work::Read { base: self.writer.base_of(start), index, offsets: start..end })
    }

    /// The entries from `index` on that are among these records.
    pub(crate) fn pick(
        &self,
        index: u64,
        records: &[(u64, Record)],
    ) -> Result<Vec<Entry>, Unreadable> {
        let (mut assembler, mut entries) = (Assembler::default(), Vec::new());
        for (offset, record) in records {
            let whole = assembler.push(*offset, &record.head, &record.body)?;
            if let Some(Whole { offset, item: Item::Entry { at, is_change, .. }, data }) = whole
                && at.index == index + entries.len() as u64
                && let Some(place) = self.place(at.index)
                && (place.offset == offset || planted::is(Fault::VoidEntryRead))
            {
                entries.push(Entry { at, is_change, data: data.into() });
            }
        }
        Ok(entries)
    }
}
