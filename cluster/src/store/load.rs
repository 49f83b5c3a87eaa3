//! Reads a group's log once, and finds where its entries are. It keeps none of their data.

use super::item::{Assembler, COVERS_ALL, Item, LOST, Whole, damaged};
use super::{Ballot, Place, Store, Writer};
use crate::id::Position;
use crate::planted::{self, Fault};
use crate::wire::{Snapshot, Unreadable};
use std::collections::VecDeque;

/// No log gets so far, and sums of such numbers do not overflow.
pub(crate) const INDEX_MAX: u64 = 1 << 62;

#[derive(Debug)]
pub(crate) struct Loader {
    next: u64,
    assembler: Assembler,
    ballot: Ballot,
    commit: u64,
    snapshot: Option<Snapshot>,
    /// The index of the first of `places`.
    first: u64,
    places: VecDeque<Place>,
    /// The indexes of changes of members.
    changes: Vec<u64>,
    /// It has begun again behind a lost record.
    pub(crate) has_lost: bool,
    /// Nothing has shown yet that this was not the last entry.
    may_lack_entry: bool,
}

impl Loader {
    pub(crate) fn new(head: u64) -> Self {
        Self {
            next: head,
            assembler: Assembler::default(),
            ballot: Ballot::default(),
            commit: 0,
            snapshot: None,
            first: 0,
            places: VecDeque::new(),
            changes: Vec::new(),
            has_lost: false,
            may_lack_entry: false,
        }
    }

    pub(crate) fn push(&mut self, offset: u64, head: &[u8], body: &[u8]) -> Result<(), Unreadable> {
        // A repair leaves a gap. What this copy has confirmed may have been in it.
        if offset != self.next {
            return Err(damaged(self.next, "records are missing"));
        }
        self.next += 1;
        if head == LOST {
            *self = Self { has_lost: true, may_lack_entry: true, ..Self::new(self.next) };
            return Ok(());
        }
        let Some(Whole { offset, item, data }) = self.assembler.push(offset, head, body)? else {
            return Ok(());
        };
        self.may_lack_entry &= match &item {
            Item::State { .. } => data != COVERS_ALL,
            Item::Entry { .. } => false,
            Item::Snapshot { is_received, .. } => !is_received,
        };
        match item {
            Item::State { ballot, commit } => {
                (self.ballot, self.commit) = (ballot, self.commit.max(commit));
            }
            Item::Entry { at, .. } | Item::Snapshot { at, .. }
                if !(1..INDEX_MAX).contains(&at.index) =>
            {
                return Err(damaged(offset, "an index is out of range"));
            }
            Item::Entry { at, commit, is_change } => {
                self.put(at, offset, data.len())?;
                self.changes.truncate(self.changes.partition_point(|index| *index < at.index));
                self.changes.extend(is_change.then_some(at.index));
                self.commit = self.commit.max(commit);
            }
            Item::Snapshot { at, members, is_received } => {
                if is_received {
                    self.places.clear();
                    self.changes.clear();
                }
                self.commit = self.commit.max(at.index);
                self.snapshot = Some(Snapshot { at, members, state: data.into() });
            }
        }
        Ok(())
    }

    fn put(&mut self, at: Position, offset: u64, len: usize) -> Result<(), Unreadable> {
        // The log may begin with entries that are void: files are freed whole.
        if self.places.is_empty() || at.index < self.first {
            self.first = at.index;
        }
        let kept = usize::try_from(at.index - self.first).unwrap_or(usize::MAX);
        if kept > self.places.len() {
            return Err(damaged(offset, "entries are missing"));
        }
        let place = Place::new(at.term, offset, len, self.places.range(..kept).next_back());
        if planted::is(Fault::LaterEntriesNotVoid) && kept < self.places.len() {
            self.places[kept] = place;
            return Ok(());
        }
        self.places.truncate(kept);
        self.places.push_back(place);
        Ok(())
    }

    pub(crate) fn finish(mut self, end: u64) -> Result<Store, Unreadable> {
        let base = self.snapshot.as_ref().map(|snapshot| snapshot.at);
        let mut before = base.unwrap_or_default();
        let last = match self.places.len() as u64 {
            0 => before.index,
            count => self.first + count - 1,
        };
        let has_gap = !self.places.is_empty() && (base.is_none() || self.first > before.index + 1);
        let may_lack = self.may_lack_entry || (self.has_lost && self.ballot.term == 0);
        if self.next != end || has_gap || may_lack || self.commit > last {
            return Err(damaged(end, "entries are missing"));
        }
        if self.places.iter().zip(self.places.iter().skip(1)).any(|(a, b)| a.term > b.term) {
            return Err(damaged(end, "an entry has a lower term than the one before it"));
        }
        // Such a copy would count votes by members that are two changes old, and could lead beside another one.
        if self.changes.iter().filter(|index| **index > self.commit).count() > 1 {
            return Err(damaged(end, "more than one membership change is uncommitted"));
        }
        // Entries before the snapshot stay for followers that are behind. The first one gives its term.
        if self.first <= before.index
            && let Some(place) = self.places.pop_front()
        {
            before = Position { index: self.first, term: place.term };
        }
        Ok(Store {
            ballot: self.ballot,
            commit: self.commit,
            snapshot: self.snapshot,
            before,
            places: self.places,
            cache: VecDeque::new(),
            cache_bytes: 0,
            kept: Vec::new(),
            writer: Writer::new(end),
        })
    }
}
