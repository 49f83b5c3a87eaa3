//! Whether a follower or a member is new.

use super::{Change, Group, Groups, Mark, is_kept, shared_name};
use crate::api::group::{Definition, Keep, Name, Role};
use crate::api::{Fault, Seq};
use crate::state::Queue;
use std::collections::{BTreeMap, BTreeSet};

/// The id in the answer to a repeat whose first message is not known any more.
pub(super) const UNKNOWN: Seq = Seq(0);

#[derive(Debug)]
pub(crate) enum Verdict {
    Store,
    Repeat(Seq),
    Refuse(Fault),
    /// The same is being stored.
    Claimed,
    /// Its group has ended or was shared, by an event that is not durable yet.
    Ending,
}

/// A message without which a group or a parent gets no further. Each kind may exceed a limit by one step more than the kind before,
/// so that it has room when those that wait for it have used up theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// A parent's only open follower.
    Follower,
    /// The same, and that parent is in a group.
    NestedFollower,
    /// A group's only unfinished member, which is a follower too.
    MemberFollower,
    /// The same, but it waits for nothing.
    Member,
}

impl Awaited {
    /// By how many bytes a limit may be exceeded before a message of this size.
    pub(crate) const fn margin(self, size: u64) -> u64 {
        let steps = (self as u64 + 1) << 20;
        if matches!(self, Self::Member) { steps } else { steps.saturating_sub(size) }
    }
}

/// Followers and members that are being stored.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    pub(super) followers: BTreeMap<Name, Definition>,
    members: BTreeSet<(Seq, usize)>,
}

impl Claims {
    pub(crate) fn has(&self, role: &Role) -> bool {
        role.follower.is_some_and(|of| self.followers.contains_key(&of.name))
            || role.member.is_some_and(|of| self.members.contains(&of))
    }

    pub(crate) fn add(&mut self, role: &Role) {
        self.followers.extend(role.follower.map(|of| (of.name, of)));
        self.members.extend(role.member);
    }

    pub(crate) fn remove(&mut self, role: &Role) {
        role.follower.iter().for_each(|of| _ = self.followers.remove(&of.name));
        role.member.iter().for_each(|of| _ = self.members.remove(of));
    }

    pub(super) fn has_members_of(&self, id: Seq) -> bool {
        self.members.range((id, 0)..=(id, usize::MAX)).next().is_some()
    }
}

fn invalid(why: String) -> Verdict {
    Verdict::Refuse(Fault::Invalid(why.into()))
}

impl Groups {
    /// The groups that the same job has published.
    fn siblings(&self, new: &Definition) -> impl Iterator<Item = (&Seq, &Group)> {
        let job = |of: &Definition| (of.tenant, of.origin, (of.origin == 0).then_some(of.keep));
        let all = (new.origin != 0 || matches!(new.keep, Keep::Parent(_))).then_some(&self.all);
        all.into_iter().flatten().filter(move |(_, old)| job(&old.of) == job(new))
    }

    /// The groups that may have taken its name. One that has ended keeps it only from its own origin: another job brings new work.
    fn same_name(&self, new: &Definition) -> impl Iterator<Item = (&Seq, &Group)> {
        let own = self.siblings(new).filter(|(_, old)| old.of.name == new.name);
        let latest = self.names.get(&new.name).and_then(|id| self.all.get_key_value(id));
        own.chain(latest.filter(|(_, old)| old.is_open || old.of.origin == 0))
    }

    /// A parent whose names change would store its members again in each try.
    fn has_begun(&self, new: &Definition) -> bool {
        let is_renamed = |old: &Group| {
            old.of.name != new.name && (old.of.size, old.of.check) == (new.size, new.check)
        };
        new.check != 0 && self.siblings(new).map(|of| of.1).any(is_renamed)
    }

    /// A parent whose members change too would begin another group in each try, and complete none. One group of another size may
    /// just come later in this try.
    fn leaves_unfinished(&self, new: &Definition, concurrent: usize) -> bool {
        let is_unfinished = |old: &&Group| old.is_open && old.lacks_members();
        let unfinished = || self.siblings(new).map(|of| of.1).filter(is_unfinished);
        unfinished().filter(|old| old.of.size == new.size).count() > concurrent
            || unfinished().skip(1).count() > concurrent
    }

    fn is_ending(&self, role: &Role) -> bool {
        let (id, name) = (role.member.map(|of| of.0), role.follower.map(|of| of.name));
        let names = [name, role.follower.as_ref().map(shared_name)];
        self.ending.iter().any(|of| Some(of.0) == id || names.contains(&Some(of.1)))
    }

    /// The group that a follower repeats or conflicts with, and the definition that keeps its name.
    fn holder(&self, new: &Definition, queue: &Queue, wall_ms: u64) -> Option<(Seq, Definition)> {
        let shared = self.shared.get(&shared_name(new)).filter(|of| is_kept(&of.1, queue, wall_ms));
        shared.copied().or_else(|| {
            let (id, old) = self.same_name(new).find(|of| of.1.keeps_name(queue, wall_ms))?;
            Some((*id, old.of))
        })
    }
}

impl Queue {
    pub(crate) fn group_claims(&mut self) -> &mut Claims {
        &mut self.groups.get_or_insert_default().claims
    }

    /// So many events of the shard are written, and so many durable.
    pub(crate) fn note_durable(&mut self, pushed: u64, durable: u64) {
        if let Some(groups) = &mut self.groups {
            groups.ending.retain_mut(|of| *of.2.get_or_insert(pushed) > durable);
        }
    }

    pub(crate) fn group_verdict(&self, role: &Role, tenant: u64, wall_ms: u64) -> Verdict {
        match &self.groups {
            Some(groups) if groups.claims.has(role) => return Verdict::Claimed,
            Some(groups) if groups.is_ending(role) => return Verdict::Ending,
            _ => {}
        }
        let as_member = role.member.map(|(id, index)| self.member_verdict(id, index, tenant));
        let named = role.follower.and_then(|new| {
            let (id, old) = self.groups.as_ref()?.holder(&new, self, wall_ms)?;
            Some((id, (old.size, old.check) == (new.size, new.check)))
        });
        let has_begun = |new| self.groups.as_ref().is_some_and(|of| of.has_begun(&new));
        let leaves = |(new, concurrent)| {
            self.groups.as_ref().is_some_and(|of| of.leaves_unfinished(&new, concurrent))
        };
        match (named, as_member) {
            (None, None) if role.follower.is_some_and(has_begun) => {
                let why = "its parent has a group of another name for these members; each try must have the same name and last step";
                invalid(why.to_owned())
            }
            (None, None) if role.follower.zip(role.concurrent).is_some_and(leaves) => {
                let why = "its parent must first complete the group of an earlier try; make the same groups in each try, with the same names and in the same order";
                invalid(why.to_owned())
            }
            (None, verdict) => verdict.unwrap_or(Verdict::Store),
            (Some((id, false)), _) => Verdict::Refuse(Fault::OtherGroup(id)),
            // As a repeat, it would leave its index open.
            (Some((id, _)), Some(Verdict::Store)) => {
                invalid(format!("group {id} has this name, and is not this member"))
            }
            (Some((id, _)), _) => Verdict::Repeat(id),
        }
    }

    /// What must be durable before this repeat is confirmed, if the group is another job's.
    pub(crate) fn plan_sharing(&self, role: &Role, wall_ms: u64) -> Option<Change> {
        let new = role.follower.filter(|of| of.origin != 0 && is_kept(of, self, wall_ms))?;
        let (id, old) = self.groups.as_ref()?.holder(&new, self, wall_ms)?;
        (old.origin != new.origin).then_some(Change::Shared(id, new))
    }

    pub(crate) fn awaited(&self, role: &Role) -> Option<Awaited> {
        let groups = self.groups.as_ref();
        match (role.member, role.follower.map(|of| of.keep)) {
            (Some((id, _)), keep) => {
                let is_only =
                    self.group(id)?.count(Mark::Stored) == 0 && !groups?.claims.has_members_of(id);
                is_only.then_some(keep.map_or(Awaited::Member, |_| Awaited::MemberFollower))
            }
            (None, Some(keep @ Keep::Parent(seq))) => {
                let place = self.find(seq).filter(|_| !self.is_waiting_follower(seq))?;
                let is_only = groups.is_none_or(|of| {
                    of.all.values().all(|one| !one.is_open || one.of.keep != keep)
                        && of.claims.followers.values().all(|one| one.keep != keep)
                });
                let is_nested =
                    self.is_follower(seq) || groups.is_some_and(|of| of.member_at(place).is_some());
                is_only.then_some(if is_nested {
                    Awaited::NestedFollower
                } else {
                    Awaited::Follower
                })
            }
            _ => None,
        }
    }

    fn member_verdict(&self, id: Seq, index: usize, tenant: u64) -> Verdict {
        let group = match self.group(id).filter(|of| of.is_open && !of.is_abandoned()) {
            Some(group) if group.of.tenant == tenant => group,
            None if self.group(id).is_some_and(|one| {
                one.of.tenant == tenant && (one.lacks_members() || one.is_abandoned())
            }) =>
            {
                return invalid(format!("group {id} has ended before all its members were stored"));
            }
            None if id == UNKNOWN || id < self.next_seq() => {
                return Verdict::Refuse(Fault::GroupEnded(id));
            }
            _ => return invalid(format!("this publisher has no group {id} in the queue")),
        };
        match group.marks.get(index) {
            None => invalid(format!(
                "the index is {index}, and group {id} has the size {}",
                group.of.size
            )),
            Some(Mark::Absent) => Verdict::Store,
            Some(_) => Verdict::Repeat(UNKNOWN),
        }
    }
}
