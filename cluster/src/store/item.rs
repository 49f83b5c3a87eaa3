//! What a group's log holds, as records. An item with much data takes several, because a full disk has only small files.

use crate::disk::Record;
use crate::id::{CopyId, Position};
use crate::members::Members;
use crate::wire::{self, SNAPSHOT_MAX, Unreadable};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most data in one record. It fits the engine's smallest file.
pub(super) const PIECE: usize = 32 << 10;

/// The head of a record that stands for a damaged one. It is no [`Head`], so whoever needs that record fails.
pub(crate) const LOST: [u8; 1] = [2];

/// The data of a state behind a snapshot that covers all entries.
pub(super) const COVERS_ALL: [u8; 1] = [1];

/// What a copy must remember of elections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) term: u64,
    pub(crate) vote: Option<CopyId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item {
    State {
        ballot: Ballot,
        commit: u64,
    },
    /// It voids an entry with the same index, and all behind that. `commit` is below its own index.
    Entry {
        at: Position,
        commit: u64,
        is_change: bool,
    },
    /// One that was received voids all entries.
    Snapshot {
        at: Position,
        members: Members,
        is_received: bool,
    },
}

#[derive(Serialize, Deserialize)]
enum Head {
    /// With the length of all its data.
    First(Item, usize),
    More,
}

impl Item {
    pub(super) fn records(self, data: &Bytes) -> impl Iterator<Item = Record> {
        let mut first = Some(Head::First(self, data.len()));
        (0..data.len().max(1)).step_by(PIECE).map(move |from| Record {
            head: wire::encode(&first.take().unwrap_or(Head::More), Vec::with_capacity(24)),
            body: data.slice(from..data.len().min(from + PIECE)),
        })
    }
}

/// An item with its data, and the offset of its first record.
#[derive(Debug)]
pub(super) struct Whole {
    pub(super) offset: u64,
    pub(super) item: Item,
    pub(super) data: Vec<u8>,
}

/// Puts items together again. One that a crash has cut short counts for nothing, and neither does one whose start was freed.
#[derive(Debug, Default)]
pub(super) struct Assembler(Option<(Whole, usize)>);

impl Assembler {
    pub(super) fn push(
        &mut self,
        offset: u64,
        head: &[u8],
        body: &[u8],
    ) -> Result<Option<Whole>, Unreadable> {
        let head = wire::decode("a record", head);
        if let Head::First(item, len) = head.map_err(|why| damaged(offset, &why.0))? {
            self.0 = Some((Whole { offset, item, data: Vec::new() }, len));
        }
        let Some((whole, len)) = &mut self.0 else { return Ok(None) };
        if *len > SNAPSHOT_MAX || whole.data.len() + body.len() > *len {
            return Err(damaged(offset, "a record is too long"));
        }
        whole.data.extend_from_slice(body);
        Ok(self.0.take_if(|(whole, len)| whole.data.len() == *len).map(|(whole, _)| whole))
    }
}

pub(super) fn damaged(offset: u64, why: &str) -> Unreadable {
    Unreadable(format!("at offset {offset}: {why}"))
}
