//! Finds the committed entries in all parts of a log, for a machine that could not write their data.

use super::item::{Assembler, Item, Whole};
use crate::wire::Unreadable;
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Kept {
    assembler: Assembler,
    commit: u64,
    /// Their data, by index.
    entries: BTreeMap<u64, Bytes>,
}

impl Kept {
    pub(crate) fn push(&mut self, offset: u64, head: &[u8], body: &[u8]) -> Result<(), Unreadable> {
        let Some(Whole { item, data, .. }) = self.assembler.push(offset, head, body)? else {
            return Ok(());
        };
        match item {
            Item::State { commit, .. } => self.commit = self.commit.max(commit),
            Item::Entry { at, commit, is_change } => {
                self.entries.split_off(&at.index);
                self.entries
                    .extend((!is_change && !data.is_empty()).then(|| (at.index, data.into())));
                self.commit = self.commit.max(commit);
            }
            Item::Snapshot { is_received: true, .. } => self.skip(),
            Item::Snapshot { .. } => {}
        }
        Ok(())
    }

    /// Records were freed here, or a snapshot was received. That may have voided entries that were not committed.
    pub(crate) fn skip(&mut self) {
        self.entries.split_off(&self.commit.saturating_add(1));
        self.assembler = Assembler::default();
    }

    /// The data of the entries up to an index, which is committed.
    pub(super) fn up_to(mut self, index: u64) -> Vec<Bytes> {
        self.entries.split_off(&(index + 1));
        self.entries.into_values().collect()
    }
}
