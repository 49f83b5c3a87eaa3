//! Puts a group's log together from copies that may each lack any of their records. Pure.

use super::item::{Assembler, Item, LOST, Whole};
use crate::id::Position;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
struct Entry {
    term: u64,
    /// Empty for a change of members.
    data: Bytes,
    /// No record is missing that could have voided it.
    is_sure: bool,
}

/// What is left of one copy.
#[derive(Debug, Default)]
pub(crate) struct Remains {
    /// The offset after its last record.
    pub(crate) end: u64,
    /// It has had later records.
    pub(crate) is_cut: bool,
    assembler: Assembler,
    commit: u64,
    snapshot: Option<(Position, Bytes)>,
    entries: BTreeMap<u64, Entry>,
}

impl Remains {
    pub(crate) fn push(&mut self, offset: u64, head: &[u8], body: &[u8]) {
        if std::mem::replace(&mut self.end, offset + 1) != offset || head == LOST {
            self.assembler = Assembler::default();
            self.entries.range_mut(self.commit + 1..).for_each(|(_, of)| of.is_sure = false);
        }
        let Ok(Some(Whole { item, data, .. })) = self.assembler.push(offset, head, body) else {
            return;
        };
        let commit = match item {
            Item::State { commit, .. } => commit,
            Item::Entry { at, commit, is_change } => {
                let data = if is_change { Bytes::new() } else { data.into() };
                self.entries.split_off(&at.index);
                self.entries.insert(at.index, Entry { term: at.term, data, is_sure: true });
                commit
            }
            Item::Snapshot { at, is_received, .. } => {
                if is_received {
                    self.entries.split_off(&(self.commit + 1));
                }
                self.snapshot = Some((at, data.into()));
                at.index
            }
        };
        self.commit = self.commit.max(commit);
    }

    /// Term and index.
    fn last(&self) -> Option<(u64, u64)> {
        let entry = self.entries.last_key_value().map(|(index, of)| (of.term, *index));
        entry.max(self.snapshot.as_ref().map(|(at, _)| (at.term, at.index)))
    }
}

/// All that the copies have together.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    /// Which of them is the newest, and its last entry.
    pub(crate) newest: Option<(usize, Position)>,
    /// The state in the last snapshot.
    pub(crate) snapshot: Option<Bytes>,
    /// The data of entries up to that snapshot, and after it. A leader may have confirmed those that are not known to be committed.
    pub(crate) before: Vec<Bytes>,
    pub(crate) after: Vec<Bytes>,
    /// Neither the snapshot nor an entry after it is missing.
    pub(crate) is_whole: bool,
}

pub(crate) fn merge(copies: &[Remains]) -> Merged {
    let lasts = copies.iter().enumerate().rev().filter_map(|(nth, of)| Some((of.last()?, nth)));
    let Some(((term, index), newest)) =
        lasts.max_by_key(|(last, nth)| (*last, !copies[*nth].is_cut))
    else {
        return Merged::default();
    };
    let snapshot = copies.iter().filter_map(|of| of.snapshot.clone()).max_by_key(|of| of.0.index);
    let base = snapshot.as_ref().map(|(at, _)| *at).unwrap_or_default();
    let indexes = copies.iter().flat_map(|of| of.entries.range(..=index).map(|(index, _)| *index));
    let (mut before, mut after, mut next_term) = (Vec::new(), Vec::new(), term);
    for at in BTreeSet::from_iter(indexes).into_iter().rev() {
        let is_after = at > base.index;
        next_term = if is_after { next_term } else { next_term.min(base.term) };
        let offers = copies.iter().enumerate().filter_map(|(nth, copy)| {
            let entry = copy.entries.get(&at).filter(|of| of.term <= next_term)?;
            // The leader that wrote the next entry has voided none of its own.
            let is_right =
                entry.term == next_term || entry.is_sure && (at <= copy.commit || nth == newest);
            (is_right || is_after && entry.term >= base.term).then_some((is_right, entry))
        });
        if let Some((_, entry)) = offers.max_by_key(|(is_right, of)| (*is_right, of.term)) {
            next_term = entry.term;
            if is_after { &mut after } else { &mut before }.push(entry.data.clone());
        }
    }
    before.reverse();
    after.reverse();
    let known = copies.iter().map(|of| of.commit).fold(index, u64::max);
    let is_whole =
        snapshot.is_some() && !copies[newest].is_cut && base.index + after.len() as u64 == known;
    let (newest, snapshot) = (Some((newest, Position { index, term })), snapshot.map(|of| of.1));
    Merged { newest, snapshot, before, after, is_whole }
}
