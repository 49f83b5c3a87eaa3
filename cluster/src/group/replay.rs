//! Brings a machine to the state that a log has committed, a read at a time, before its group runs.

use super::Machine;
use crate::disk::{DiskFault, Record, Work};
use crate::id::Position;
use crate::members::Members;
use crate::store::{Store, weight};
use crate::wire::{self, Entry, Snapshot};

/// How far a machine is.
#[derive(Debug, Default)]
pub(super) struct Applied {
    pub(super) at: Position,
    /// Of the entries since the last snapshot.
    pub(super) bytes: u64,
}

impl Applied {
    fn restore(
        &mut self,
        snapshot: &Snapshot,
        machine: &mut dyn Machine,
    ) -> Result<Members, String> {
        machine.restore(snapshot.at, &snapshot.state)?;
        *self = Self { at: snapshot.at, bytes: 0 };
        Ok(snapshot.members.clone())
    }

    /// Gives the new members, if the entry is a change.
    pub(super) fn apply(
        &mut self,
        entry: &Entry,
        machine: &mut dyn Machine,
    ) -> Result<Option<Members>, String> {
        *self = Self { at: entry.at, bytes: self.bytes + weight(&entry.data) };
        if entry.is_change {
            return wire::decode("a membership change", &entry.data).map(Some).map_err(|why| why.0);
        }
        if !entry.data.is_empty() {
            machine.apply(entry.at, &entry.data)?;
        }
        Ok(None)
    }
}

#[derive(Debug)]
pub(crate) struct Replay {
    pub(super) store: Store,
    pub(super) members: Members,
    pub(super) applied: Applied,
    /// The next entry to read.
    next: u64,
}

impl Replay {
    pub(crate) fn new(mut store: Store, machine: &mut dyn Machine) -> Result<Self, String> {
        let mut applied = Applied::default();
        let members = store.snapshot().map(|snapshot| applied.restore(snapshot, machine));
        let members = members.transpose()?.unwrap_or_default();
        machine.recover(&std::mem::take(&mut store.kept));
        Ok(Self { next: applied.at.index + 1, store, members, applied })
    }

    /// None when it has ended.
    pub(crate) fn work(&self) -> Option<Work> {
        self.store.read(self.next)
    }

    pub(crate) fn take(
        &mut self,
        records: Result<Vec<(u64, Record)>, DiskFault>,
        machine: &mut dyn Machine,
    ) -> Result<(), String> {
        let records = records.map_err(|why| why.to_string())?;
        let entries = self.store.pick(self.next, &records).map_err(|why| why.0)?;
        if entries.is_empty() {
            return Err(format!("entry {} cannot be read", self.next));
        }
        for entry in entries {
            self.next += 1;
            if entry.at.index > self.store.commit() {
                self.store.keep(entry);
            } else if let Some(members) = self.applied.apply(&entry, machine)? {
                self.members = members;
            }
        }
        Ok(())
    }
}
