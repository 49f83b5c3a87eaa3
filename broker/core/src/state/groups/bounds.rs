//! How many groups a shard takes, and how much it remembers of those that have ended.

use super::{Follower, Group, Groups, is_kept};
use crate::api::group::{DEADLINE_MS, Definition, Keep};
use crate::api::{QueueId, Seq};
use crate::share::{self, Sharer, Tenancy};
use crate::state::{Queue, Shard};
use std::collections::{BTreeMap, BTreeSet};

/// Open groups, and their members.
const BOUNDS: [(&str, usize); 2] = [("groups", 10_000), ("group_members", 1_000_000)];
/// About what a snapshot has for a group beside its marks, and for a run.
const GROUP_BYTES: usize = 72;
const RUN_BYTES: usize = 8;
/// For kept names, and the counts of dead followers.
const ENDED_BYTES: usize = 10_000 * GROUP_BYTES;

#[derive(Debug, Default)]
pub(super) struct Sums {
    /// As [`BOUNDS`].
    open: [usize; 2],
    ended_bytes: usize,
}

const fn bytes(group: &Group) -> usize {
    GROUP_BYTES + group.marks.len() / 4
}

impl Sums {
    pub(super) fn change(&mut self, group: &Group, by: fn(usize, usize) -> usize) {
        if group.is_open {
            self.open = [by(self.open[0], 1), by(self.open[1], group.of.size)];
        } else {
            self.ended_bytes = by(self.ended_bytes, bytes(group));
        }
    }
}

/// What one tenant uses of each bound, and the most that it may.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room([(usize, usize); 2]);

impl Room {
    /// Takes a group, or says which bound stops it.
    pub(crate) fn take(&mut self, size: usize) -> Result<(), (&'static str, (usize, usize))> {
        let [groups, members] = self.0;
        let then = [(groups.0 + 1, groups.1), (members.0 + size, members.1)];
        if let Some(at) = then.iter().position(|(used, max)| used > max) {
            return Err((BOUNDS[at].0, self.0[at]));
        }
        self.0 = then;
        Ok(())
    }
}

fn sharer(tenancy: &Tenancy, queue: QueueId, tenant: u64) -> Sharer<u64> {
    tenancy.sharer(queue.0, (tenant != 0).then_some(tenant))
}

impl Groups {
    pub(in crate::state) fn snapshot_bytes(&self) -> u64 {
        let [groups, members] = self.sums.open;
        let items = self.runs.len() + self.orphans.len();
        (groups * GROUP_BYTES + members / 4 + self.ended_bytes() + items * RUN_BYTES) as u64
    }

    pub(in crate::state) const fn open_members(&self) -> usize {
        self.sums.open[1]
    }

    fn ended_bytes(&self) -> usize {
        self.sums.ended_bytes + self.shared.len() * GROUP_BYTES
    }

    fn forget(&mut self, id: Seq) {
        if let Some(mut group) = self.take(id) {
            self.drop_members(&mut group);
        }
    }
}

impl Queue {
    /// With those whose followers are being stored.
    pub(crate) fn open_groups(&self) -> usize {
        self.groups.as_ref().map_or(0, |of| of.sums.open[0] + of.claims.followers.len())
    }

    /// Forgets the names that are no longer kept.
    pub(crate) fn forget_names(&mut self, wall_ms: u64) {
        self.with_groups(|groups, queue| {
            for keep in groups.keeps().filter(|of| **of == Keep::MOVED) {
                *keep = Keep::Until(wall_ms.saturating_add(DEADLINE_MS));
            }
            groups.shared.retain(|_, of| is_kept(&of.1, queue, wall_ms));
            // A job that shares a group must learn that it has ended without all its members.
            let shared = BTreeSet::from_iter(groups.shared.values().map(|of| of.0));
            let is_needed = |id: &Seq, of: &Group| {
                of.follower != Follower::Gone
                    || of.keeps_name(queue, wall_ms)
                    || of.lacks_members() && shared.contains(id)
            };
            let over = groups.all.iter().filter(|of| !is_needed(of.0, of.1)).map(|of| *of.0);
            for id in Vec::from_iter(over) {
                groups.forget(id);
            }
        });
    }
}

impl Shard {
    fn groups(&self) -> impl Iterator<Item = (QueueId, &Groups)> {
        self.queues.iter().filter_map(|(id, of)| Some((*id, of.groups.as_deref()?)))
    }

    /// It may be too small while the shard is half empty, but then any one group fits.
    pub(crate) fn room_for_groups(
        &self,
        tenancy: &Tenancy,
        queue: QueueId,
        tenant: u64,
        nesting: usize,
    ) -> Room {
        let bounds = BOUNDS.map(|(_, max)| max + max / 10 * nesting);
        let add = |sum: [usize; 2], of: &Definition| [sum[0] + 1, sum[1] + of.size];
        let all = self.groups().fold([0; 2], |sum, (_, of)| {
            of.claims.followers.values().fold([0, 1].map(|at| sum[at] + of.sums.open[at]), add)
        });
        if tenant == 0 && !tenancy.is_used() {
            return Room([0, 1].map(|at| (all[at], bounds[at])));
        }
        let own = if all.iter().zip(BOUNDS).all(|(used, (_, max))| *used <= max / 2) {
            all
        } else {
            let who = sharer(tenancy, queue, tenant);
            let queues = self.groups().filter(|(id, _)| sharer(tenancy, *id, tenant) == who);
            let groups = queues.flat_map(|(_, of)| {
                let open = of.all.values().filter(|one| one.is_open);
                open.map(|one| &one.of).chain(of.claims.followers.values())
            });
            groups.filter(|of| of.tenant == tenant).fold([0; 2], add)
        };
        Room([0, 1].map(|at| {
            let more = share::room(own[at] as u64, bounds[at].saturating_sub(all[at]) as u64);
            (own[at], own[at] + usize::try_from(more).unwrap_or(0))
        }))
    }

    /// Forgets ended groups if there are too many. The tenants that have the most lose their oldest.
    pub(crate) fn trim_groups(&mut self, tenancy: &Tenancy, wall_ms: u64) {
        if self.groups().map(|(_, of)| of.ended_bytes()).sum::<usize>() <= ENDED_BYTES {
            return;
        }
        self.queues.values_mut().for_each(|of| of.forget_names(wall_ms));
        let mut shares = BTreeMap::<_, (usize, Vec<_>)>::new();
        for (queue, groups) in self.groups() {
            let ended = groups
                .all
                .iter()
                .filter(|(_, of)| !of.is_open && of.follower != Follower::Cancelled);
            let mut add = |newer, of: &Definition, is_gone, (id, shared), bytes| {
                let (used, all) = shares.entry(sharer(tenancy, queue, of.tenant)).or_default();
                let has_parent = matches!(of.keep, Keep::Parent(_)) && is_gone;
                *used += bytes;
                all.push((!has_parent, newer, queue, id, shared, bytes));
            };
            for (newer, (id, one)) in ended.rev().enumerate() {
                add(newer, &one.of, one.place().is_none(), (*id, None), bytes(one));
            }
            let mut shared = Vec::from_iter(&groups.shared);
            shared.sort_by_key(|(_, (id, of))| (*id, of.keep));
            for (newer, (name, (id, of))) in shared.into_iter().rev().enumerate() {
                add(newer, of, true, (*id, Some(*name)), GROUP_BYTES);
            }
        }
        let level = share::level(shares.values().map(|of| of.0), ENDED_BYTES / 10 * 9);
        for (mut used, mut all) in shares.into_values() {
            all.sort_unstable();
            while used > level
                && let Some((.., queue, id, shared, bytes)) = all.pop()
            {
                used -= bytes;
                if let Some(groups) = self.queues.get_mut(&queue).and_then(|of| of.groups.as_mut())
                {
                    match shared {
                        Some(name) => _ = groups.shared.remove(&name),
                        None => groups.forget(id),
                    }
                }
            }
        }
    }
}
