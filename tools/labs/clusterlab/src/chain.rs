//! The state of a shard in the lab: a hash over all its entries, in order. Each step of every copy is shown to the oracle.

use bytes::Bytes;
use plimsoll_cluster::Machine;
use plimsoll_cluster::id::{CopyId, NodeId, Position, ShardId};
use plimsoll_cluster::wire::SNAPSHOT_MAX;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

const MARK: &[u8] = b"lab";

/// An entry that a copy has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) shard: ShardId,
    pub(crate) at: Position,
    pub(crate) id: u64,
    pub(crate) before: u64,
    pub(crate) after: u64,
}

thread_local! {
    /// Members make their machines by themselves, so these cannot be handed the oracle.
    pub(crate) static STEPS: RefCell<Vec<Step>> = const { RefCell::new(Vec::new()) };
    /// The states whose data each copy has on its disk. That outlasts a crash.
    pub(crate) static SAVED: RefCell<BTreeSet<(Option<Place>, u64)>> = const { RefCell::new(BTreeSet::new()) };
    pub(crate) static DATA: RefCell<Data> = RefCell::default();
    /// All states are larger than a snapshot may be.
    pub(crate) static IS_HUGE: Cell<bool> = const { Cell::new(false) };
}

type Place = (ShardId, CopyId);

/// Only publishes have data, and a node at reserve cannot save that.
#[derive(Debug, Default)]
pub(crate) struct Data {
    pub(crate) published: BTreeSet<u64>,
    pub(crate) refusing: BTreeSet<NodeId>,
    applied: BTreeSet<u64>,
    /// For a copy's state that is not saved: the entries whose data it lacks.
    lacking: BTreeMap<(Option<Place>, u64), Vec<u64>>,
}

/// Like a mirror, it has data beside its snapshots. Saving or fetching that takes until it is asked a second time.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    pub(crate) hash: u64,
    /// None on real disks, where it has no such data.
    place: Option<Place>,
    /// The last snapshot, and whether it is being saved.
    saving: Cell<(u64, bool)>,
    fetching: Option<u64>,
    /// The index and id of each publish that is not saved, and how many of them the last snapshot has.
    unsaved: RefCell<Vec<(u64, u64)>>,
    unsaved_in_snapshot: Cell<usize>,
}

impl Chain {
    pub(crate) fn new(shard: ShardId, copy: CopyId) -> Self {
        Self { place: Some((shard, copy)), ..Self::default() }
    }

    fn has(&self, hash: u64) -> bool {
        self.place.is_none()
            || hash == 0
            || SAVED.with_borrow(|saved| saved.contains(&(self.place, hash)))
    }

    fn save(&self, hash: u64) {
        SAVED.with_borrow_mut(|saved| saved.insert((self.place, hash)));
    }

    fn is_refused(&self) -> bool {
        let refuses =
            |(_, copy): Place| DATA.with_borrow(|data| data.refusing.contains(&copy.node));
        !self.unsaved.borrow().is_empty() && self.place.is_some_and(refuses)
    }

    fn state(&self) -> Bytes {
        // Some take several records.
        self.hash.to_le_bytes().repeat(if self.hash >> 59 == 7 { 9_000 } else { 1 }).into()
    }
}

fn hash_of(state: &Bytes) -> u64 {
    state.first_chunk().map_or(0, |hash| u64::from_le_bytes(*hash))
}

/// An entry with this id, and so many bytes more.
pub(crate) fn entry(shard: ShardId, id: u64, more: usize) -> Bytes {
    let mut bytes = [MARK, &shard.0.to_le_bytes(), &id.to_le_bytes()].concat();
    bytes.reserve(more);
    for at in (0..more).step_by(251) {
        bytes.resize(bytes.len() + (more - at).min(251), (at / 251 + id as usize) as u8);
    }
    bytes.into()
}

/// The shard and id of the entry that these bytes begin.
pub(crate) fn name_of(bytes: &[u8]) -> Option<(ShardId, u64)> {
    let (shard, rest) = bytes.strip_prefix(MARK)?.split_first_chunk()?;
    Some((ShardId(u32::from_le_bytes(*shard)), u64::from_le_bytes(*rest.first_chunk()?)))
}

pub(crate) fn hash(start: u64, bytes: &[u8]) -> u64 {
    // Of a long entry, samples from each of its records.
    let some = bytes.iter().take(64).chain(bytes.iter().step_by(997));
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01B3);
    some.fold(start.rotate_left(23) ^ bytes.len() as u64, mix)
}

impl Machine for Chain {
    fn restore(&mut self, _: Position, state: &Bytes) -> Result<(), String> {
        self.hash = hash_of(state);
        self.unsaved_in_snapshot.take();
        let lacking = DATA.with_borrow(|data| data.lacking.get(&(self.place, self.hash)).cloned());
        let lacking = lacking.filter(|_| !self.has(self.hash));
        self.unsaved = RefCell::new(lacking.iter().flatten().map(|id| (0, *id)).collect());
        match state.is_empty() || *state == self.state() {
            true if self.has(self.hash) || lacking.is_some() => Ok(()),
            true => Err("a snapshot without its data".into()),
            false => Err("a wrong snapshot".into()),
        }
    }

    fn recover(&mut self, kept: &[Bytes]) {
        let kept: BTreeSet<_> = kept.iter().filter_map(|data| Some(name_of(data)?.1)).collect();
        assert!(DATA.with_borrow(|data| kept.is_subset(&data.applied)), "a void entry is kept");
        let is_whole = self.unsaved.borrow().iter().all(|(_, id)| kept.contains(id));
        assert!(is_whole, "an entry is freed whose data is not saved");
    }

    fn needs_entries(&self) -> Option<u64> {
        let unsaved = Some(self.unsaved.borrow()).filter(|_| self.is_refused())?;
        let ids = unsaved.iter().take(self.unsaved_in_snapshot.get()).map(|(_, id)| *id).collect();
        DATA.with_borrow_mut(|data| data.lacking.insert((self.place, self.saving.get().0), ids));
        unsaved.last().map(|(index, _)| *index)
    }

    fn apply(&mut self, at: Position, data: &Bytes) -> Result<(), String> {
        let (shard, id) = name_of(data).ok_or("an entry that nobody proposed")?;
        let (before, after) = (self.hash, hash(self.hash, data));
        self.hash = after;
        if self.place.is_some() {
            DATA.with_borrow_mut(|data| {
                data.applied.insert(id);
                self.unsaved
                    .get_mut()
                    .extend(data.published.contains(&id).then_some((at.index, id)));
            });
        }
        STEPS.with_borrow_mut(|steps| steps.push(Step { shard, at, id, before, after }));
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        self.saving.set((self.hash, false));
        self.unsaved_in_snapshot.set(self.unsaved.borrow().len());
        if IS_HUGE.get() { vec![0; SNAPSHOT_MAX + 1].into() } else { self.state() }
    }

    fn is_saved(&self) -> bool {
        let (hash, is_done) = self.saving.get();
        self.saving.set((hash, true));
        if is_done && !self.is_refused() {
            self.save(hash);
        }
        // It may have been saved before a crash, and its entries applied again since.
        if self.has(hash) {
            self.unsaved.borrow_mut().drain(..self.unsaved_in_snapshot.take());
        }
        self.has(hash)
    }

    fn prepare(&mut self, state: &Bytes) -> bool {
        let hash = hash_of(state);
        if self.fetching.replace(hash) == Some(hash) {
            self.save(hash);
        }
        self.has(hash)
    }
}
