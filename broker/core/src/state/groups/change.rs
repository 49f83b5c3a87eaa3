//! What event logs, snapshots and backups store of groups. `docs/internals/groups.md` has the bytes.

use super::admit::UNKNOWN;
use super::{Follower, Group, Groups, Mark, Run, shared_name};
use crate::api::group::{DEADLINE_MS, Definition, Keep, Role, SIZE_MAX};
use crate::api::{QueueId, Seq};
use crate::event::wire::{Reader, put_count, put_fixed, put_number, put_step};
use crate::event::{BadEvent, DeliveredItem, Place, codec};
use crate::state::{Phase, Queue, Shard};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll::Offset;
use std::collections::BTreeSet;

/// Of an entry, and of a snapshot's item.
pub(crate) const KIND: u64 = 0x22;
/// So many marks, or runs, fit into a small part of a snapshot.
const ITEM_MARKS: usize = 8_000;
const ITEM_RUNS: usize = 128;
/// Each ack may look through its run.
const RUN_MAX: usize = 256;
/// Marks from this index, which no member has, say that the follower is away. Unlike a new kind, 0.3.0 can read and ignore them.
const AWAY: usize = SIZE_MAX;

#[derive(Clone, Debug)]
pub(crate) enum Change {
    Follower(Seq, Definition, Follower),
    Members(Vec<(Place, Run)>),
    /// From this index on, four in a byte.
    Marks(Seq, usize, Vec<u8>),
    /// It was replaced, or its parent was cancelled, and its follower has yet to go.
    Orphan(Seq),
    /// Another job has published its follower too, with this definition.
    Shared(Seq, Definition),
}

/// A stored follower or member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Joiner {
    pub(crate) item: DeliveredItem,
    pub(crate) role: Role,
}

fn at_most(from: &mut Reader<'_>, max: usize) -> Result<usize, BadEvent> {
    Some(from.small()? as usize).filter(|of| *of <= max).ok_or_else(|| from.bad("it is too large"))
}

fn read_follower(from: &mut Reader<'_>) -> Result<(Seq, Definition, Follower), BadEvent> {
    let (id, name, tenant) = (Seq(from.number()?), [from.fixed()?, from.fixed()?], from.number()?);
    let (size, check) = (at_most(from, SIZE_MAX)?, from.small()?);
    let keep = match (at_most(from, 2)?, from.number()?) {
        (0, _) => Keep::No,
        (1, seq) => Keep::Parent(Seq(seq)),
        (_, end_ms) => Keep::Until(end_ms),
    };
    let follower = match at_most(from, 3)? {
        0 => Follower::At(
            Place { band: codec::band(from)?, offset: Offset(from.number()?) },
            from.small()?,
        ),
        1 => Follower::Unplaced,
        2 => Follower::Cancelled,
        _ => Follower::Gone,
    };
    let origin = if from.left() > 0 { from.fixed()? } else { 0 };
    let of = Definition { name, tenant, origin, size, check, keep };
    from.end().map(|()| (id, of, follower))
}

fn read(from: &mut Reader<'_>) -> Result<Change, BadEvent> {
    match at_most(from, 4)? {
        0 => read_follower(from).map(|(id, of, follower)| Change::Follower(id, of, follower)),
        1 => {
            let (mut runs, mut offset, mut group) = (Vec::new(), 0, 0);
            while from.left() > 0 {
                let band = codec::band(from)?;
                (offset, group) = (from.step(offset)?, from.step(group)?);
                offset.checked_add(RUN_MAX as u64).ok_or_else(|| from.bad("no offset"))?;
                let (index, count) = (at_most(from, SIZE_MAX)?, at_most(from, RUN_MAX)?);
                runs.push((
                    Place { band, offset: Offset(offset) },
                    Run { group: Seq(group), index, count },
                ));
            }
            Ok(Change::Members(runs))
        }
        2 => Ok(Change::Marks(
            Seq(from.number()?),
            at_most(from, SIZE_MAX)?,
            from.take(from.left())?.to_vec(),
        )),
        3 => Ok(Change::Orphan(Seq(from.number()?))),
        _ => read_follower(from).map(|(id, of, _)| Change::Shared(id, of)),
    }
}

impl Change {
    /// None for another kind, or what a later version has written.
    pub(crate) fn decode(kind: u64, bytes: &[u8]) -> Option<Self> {
        (kind == KIND).then(|| read(&mut Reader::new(bytes)))?.ok()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Follower(id, of, follower) => {
                out.push(0);
                put_number(&mut out, id.0);
                of.name.iter().for_each(|half| put_fixed(&mut out, *half));
                let keep = match of.keep {
                    Keep::No => [0, 0],
                    Keep::Parent(seq) => [1, seq.0],
                    Keep::Until(end_ms) => [2, end_ms],
                };
                let follower = match *follower {
                    Follower::At(at, bytes) => {
                        vec![0, at.band.get().into(), at.offset.0, bytes.into()]
                    }
                    Follower::Unplaced | Follower::Away => vec![1],
                    Follower::Cancelled => vec![2],
                    Follower::Gone => vec![3],
                };
                let numbers = [of.tenant, of.size as u64, of.check.into()].into_iter();
                numbers.chain(keep).chain(follower).for_each(|number| put_number(&mut out, number));
                if of.origin != 0 {
                    put_fixed(&mut out, of.origin);
                }
            }
            Self::Members(runs) => {
                out.push(1);
                let mut before = (0, 0);
                for (first, run) in runs {
                    first.band.put(&mut out);
                    put_step(&mut out, before.0, first.offset.0);
                    put_step(&mut out, before.1, run.group.0);
                    put_count(&mut out, run.index);
                    put_count(&mut out, run.count);
                    before = (first.offset.0, run.group.0);
                }
            }
            Self::Marks(id, from, packed) => {
                out.push(2);
                put_number(&mut out, id.0);
                put_count(&mut out, *from);
                out.extend(packed);
            }
            Self::Orphan(id) => {
                out.push(3);
                put_number(&mut out, id.0);
            }
            Self::Shared(id, of) => {
                out = Self::Follower(*id, *of, Follower::Gone).encode();
                out[0] = 4;
            }
        }
        out
    }

    /// Reads one of [`Queue::saved_groups`], with its time `shift_ms` later.
    pub(crate) fn restored(text: &str, shift_ms: u64) -> Option<Self> {
        let mut change = Self::decode(KIND, &STANDARD.decode(text).ok()?)?;
        match &mut change {
            Self::Members(_) | Self::Follower(.., Follower::At(..)) => return None,
            Self::Marks(.., packed) if packed.len() > ITEM_MARKS / 4 => return None,
            Self::Follower(_, Definition { keep: Keep::Until(end_ms), .. }, _)
            | Self::Shared(_, Definition { keep: Keep::Until(end_ms), .. }) => {
                *end_ms = end_ms.saturating_add(shift_ms);
            }
            _ => {}
        }
        Some(change)
    }
}

fn marks(id: Seq, group: &Group, stored_as: Mark) -> impl Iterator<Item = Change> {
    let code = move |of: &Mark| (if *of == Mark::Stored { stored_as } else { *of }) as u8;
    let pack = move |four: &[Mark]| four.iter().rfold(0, |byte, of| byte << 2 | code(of));
    let is_cut_short = group.follower == Follower::Gone && group.lacks_members();
    let all: &[Mark] = if is_cut_short { &[Mark::Absent] } else { &group.marks };
    let items = all.chunks(ITEM_MARKS).enumerate();
    items.map(move |(nth, some)| {
        Change::Marks(id, nth * ITEM_MARKS, some.chunks(4).map(pack).collect())
    })
}

fn members(runs: &[(Place, Run)]) -> Vec<Change> {
    runs.chunks(ITEM_RUNS).map(|some| Change::Members(some.to_vec())).collect()
}

impl Groups {
    fn apply(&mut self, queue: &Queue, change: &Change) {
        match *change {
            Change::Follower(id, of, follower) => match self.all.get(&id) {
                Some(old) if old.follower == Follower::Unplaced => {
                    self.set_follower(queue, id, follower)
                }
                Some(_) => {}
                None => {
                    let size = if follower == Follower::Gone { 0 } else { of.size };
                    let (marks, counts, runs) =
                        (vec![Mark::Absent; size], [size, 0, 0, 0], BTreeSet::new());
                    let (is_open, is_mended, has_new_failure) = (false, false, false);
                    let mut group = Group {
                        of,
                        follower,
                        is_open,
                        is_mended,
                        has_new_failure,
                        marks,
                        counts,
                        runs,
                    };
                    self.take_over(queue, id, &mut group);
                    self.put(queue, id, group);
                }
            },
            Change::Members(ref runs) => {
                for &(first, run) in runs {
                    let fits = |of: &&mut Group| run.index + run.count <= of.marks.len();
                    let Some(group) = self.all.get_mut(&run.group).filter(fits) else { continue };
                    group.runs.insert(first);
                    self.runs.insert(first, run);
                    for (index, place) in run.members(first) {
                        let is_over = queue.phase(place) == Phase::Over;
                        self.set(
                            run.group,
                            index,
                            if is_over { Mark::Failed } else { Mark::Stored },
                        );
                    }
                }
            }
            Change::Marks(id, AWAY, _) => self.set_follower(queue, id, Follower::Away),
            Change::Marks(id, from, ref packed) => {
                if let Some(gone) = self.all.get_mut(&id).filter(|of| of.follower == Follower::Gone)
                {
                    gone.counts[Mark::Absent as usize] = 1;
                }
                let all = [Mark::Absent, Mark::Stored, Mark::Acked, Mark::Failed];
                let codes = packed.iter().flat_map(|byte| [0, 2, 4, 6].map(|at| byte >> at & 3));
                (from..)
                    .zip(codes)
                    .for_each(|(index, code)| self.set(id, index, all[usize::from(code)]));
            }
            Change::Orphan(id) => _ = self.orphans.insert(id),
            Change::Shared(id, of) => {
                self.shared.insert(shared_name(&of), (id, of));
                self.ending.push((UNKNOWN, shared_name(&of), None));
            }
        }
    }

    /// In a snapshot they follow the queue's messages.
    pub(in crate::state) fn snapshot(&self) -> impl Iterator<Item = Change> {
        let runs = Vec::from_iter(self.runs.iter().map(|(first, run)| (*first, *run)));
        let followers =
            self.all.iter().map(|(id, one)| Change::Follower(*id, one.of, one.follower));
        let away = self.all.iter().filter(|(_, group)| group.follower == Follower::Away);
        self.orphans_and_shared(|of| of)
            .chain(followers)
            .chain(away.map(|(id, _)| Change::Marks(*id, AWAY, Vec::new())))
            .chain(members(&runs))
            .chain(self.all.iter().flat_map(|(id, of)| marks(*id, of, Mark::Stored)))
    }

    /// They come first, as a shared name keeps a group that has ended.
    fn orphans_and_shared(
        &self,
        saved: impl Fn(Definition) -> Definition,
    ) -> impl Iterator<Item = Change> {
        let shared = self.shared.values().map(move |(id, of)| Change::Shared(*id, saved(*of)));
        self.orphans.iter().copied().map(Change::Orphan).chain(shared)
    }
}

impl Shard {
    pub(crate) fn change_groups(&mut self, id: QueueId, change: &Change) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.change_groups(change);
        }
    }
}

impl Queue {
    pub(in crate::state) fn change_groups(&mut self, change: &Change) {
        self.groups.get_or_insert_default();
        self.with_groups(|groups, queue| groups.apply(queue, change));
    }

    pub(super) fn group(&self, id: Seq) -> Option<&Group> {
        self.groups.as_ref()?.all.get(&id)
    }

    /// Cancels the group that a new follower replaces. That waits until the follower is stored, or a crash could leave neither.
    pub(crate) fn plan_replacing(&self, Joiner { item, role }: &Joiner) -> Option<Change> {
        let new = role.follower.filter(|_| role.replaces)?;
        let old = *self.groups.as_ref()?.names.get(&new.name)?;
        (old < item.id.seq && self.group(old)?.is_open).then_some(Change::Orphan(old))
    }

    /// What is not known yet of a follower.
    pub(crate) fn plan_follower(&self, Joiner { item, role }: &Joiner) -> Option<Change> {
        let (of, id, place) = (role.follower?, item.id.seq, item.id.place);
        let is_news = match self.group(id) {
            Some(group) => group.follower == Follower::Unplaced && !self.is_finished(place),
            None => self.phase(place) != Phase::Over && self.is_as_published(place),
        };
        is_news.then_some(Change::Follower(id, of, Follower::At(place, item.bytes)))
    }

    /// The same of members. Leaves the unfinished ones in the list whose groups are not known.
    pub(crate) fn plan_members(&self, all: &mut Vec<Joiner>) -> Vec<Change> {
        let mut runs = Vec::<(Place, Run)>::new();
        all.retain(|Joiner { item, role }| {
            let (Some((id, index)), place) = (role.member, item.id.place) else { return false };
            let id = self.current_group(id);
            let (Some(groups), Some(group)) = (&self.groups, self.group(id)) else {
                return !self.is_finished(place);
            };
            match group.marks.get(index) {
                Some(Mark::Absent) => {}
                Some(Mark::Failed)
                    if !self.is_finished(place) && groups.member_at(place).is_none() => {}
                _ => return false,
            }
            let goes_on = |(first, run): &&mut (Place, Run)| {
                let next = Place { offset: first.offset.plus(run.count as u64), ..*first };
                (next, run.group, run.index + run.count) == (place, id, index)
                    && run.count < RUN_MAX
            };
            match runs.last_mut().filter(goes_on) {
                Some((_, run)) => run.count += 1,
                None => runs.push((place, Run { group: id, index, count: 1 })),
            }
            false
        });
        members(&runs)
    }

    /// Its groups for a backup, where places mean nothing. An unfinished member counts as failed until the restore has found it.
    pub(crate) fn saved_groups(&self, wall_ms: u64) -> Vec<String> {
        let saved = |of: Definition| match of.keep {
            // A restored parent has no entry by which it could be found.
            Keep::Parent(seq) if self.find(seq).is_some() => {
                Definition { keep: Keep::Until(wall_ms + DEADLINE_MS), ..of }
            }
            _ => of,
        };
        let all = self.groups.iter().flat_map(|of| &of.all).flat_map(|(id, group)| {
            let follower = if let Follower::At(..) = group.follower {
                Follower::Unplaced
            } else {
                group.follower
            };
            let first = Change::Follower(*id, saved(group.of), follower);
            std::iter::once(first).chain(marks(*id, group, Mark::Failed))
        });
        let all = self.groups.iter().flat_map(|of| of.orphans_and_shared(saved)).chain(all);
        all.map(|change| STANDARD.encode(change.encode())).collect()
    }
}
