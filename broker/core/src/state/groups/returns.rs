//! A group outlasts its follower's stay in a dead-letter queue, so that a redrive from there can complete it. The follower comes back
//! with a new id, as that of a new group. The new group is named after the old one, and takes over its members.

use super::{Follower, Group, Groups, Mark};
use crate::api::Seq;
use crate::api::group::returned_name;
use crate::state::Queue;

impl Group {
    /// Its follower has seen members that were not acknowledged, and all of those exist.
    pub(super) const fn can_be_mended(&self) -> bool {
        !self.lacks_members() && (self.is_mended || self.count(Mark::Acked) < self.of.size)
    }

    fn returned_from(&self) -> Option<Seq> {
        Some(Seq(self.of.name[1])).filter(|old| returned_name(*old) == self.of.name)
    }
}

impl Groups {
    /// Gives a new group the members of the group that it is named after. If that is forgotten, they count as failed.
    pub(super) fn take_over(&mut self, queue: &Queue, id: Seq, new: &mut Group) {
        let Some(old_id) = new.returned_from() else { return };
        new.marks.fill(Mark::Failed);
        new.counts = [0, 0, 0, new.marks.len()];
        if self.all.get(&old_id).is_some_and(|old| old.follower == Follower::Away)
            && let Some(mut old) = self.take(old_id)
        {
            (new.marks, new.counts) = (std::mem::take(&mut old.marks), old.counts);
            new.runs = std::mem::take(&mut old.runs);
            for first in &new.runs {
                self.runs.entry(*first).and_modify(|run| run.group = id);
            }
            self.put(queue, old_id, Group { follower: Follower::Gone, ..old });
        }
    }
}

impl Queue {
    /// The id that a group has now. Its members keep the first one.
    pub(super) fn current_group(&self, id: Seq) -> Seq {
        *self.groups.as_ref().and_then(|groups| groups.names.get(&returned_name(id))).unwrap_or(&id)
    }

    pub(crate) fn misses_member(&self, (id, index): (Seq, usize)) -> bool {
        let group = self.group(self.current_group(id));
        group.is_some_and(|group| group.marks.get(index) == Some(&Mark::Failed))
    }

    /// The size of a group whose follower is in a dead-letter queue.
    pub(crate) fn size_if_away(&self, id: Seq) -> Option<usize> {
        self.group(id).filter(|group| group.follower == Follower::Away).map(|group| group.of.size)
    }

    /// A follower that has come back before its members stays here when it dies. Only here can the last ack redrive it.
    /// If a member fails again, the follower goes with it.
    pub(in crate::state) fn stays_for_members(&self, id: Seq) -> bool {
        self.group(id).is_some_and(|group| {
            group.returned_from().is_some() && group.can_be_mended() && !group.has_new_failure
        })
    }
}
