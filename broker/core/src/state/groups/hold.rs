//! A job's members that have a delay stay delayed until their whole tree is stored. So a retry can replace an incomplete group
//! without running a member twice. Nothing is written: after a start the delays end again, and the members are held again.

use super::Groups;
use crate::api::Seq;
use crate::event::Place;
use crate::state::Queue;
use std::cell::OnceCell;
use std::collections::BTreeSet;

impl Groups {
    fn outermost(&self, mut id: Seq) -> Seq {
        let outer = |id| Some(self.member_at(self.all.get(&id)?.place()?)?.1.group);
        while let Some(next) = outer(id).filter(|next| *next < id) {
            id = next;
        }
        id
    }

    /// The outermost groups that lack members, or have an inner group that does.
    pub(super) fn incomplete_trees(&self) -> BTreeSet<Seq> {
        let lacking = self.all.iter().filter(|(_, group)| group.lacks_members());
        lacking.map(|(id, _)| self.outermost(*id)).collect()
    }

    fn is_holding(&self, id: Seq, incomplete: &OnceCell<BTreeSet<Seq>>) -> bool {
        self.all.get(&id).is_some_and(|group| group.is_open && group.of.origin != 0)
            && incomplete.get_or_init(|| self.incomplete_trees()).contains(&id)
    }

    /// A message's delay has ended. Says whether it is held. `incomplete` saves work between calls.
    pub(in crate::state) fn hold(
        &mut self,
        place: Place,
        incomplete: &OnceCell<BTreeSet<Seq>>,
    ) -> bool {
        let outermost = self.member_at(place).map(|(_, run, _)| self.outermost(run.group));
        let holder = outermost.filter(|id| self.is_holding(*id, incomplete));
        self.holding.extend(holder);
        holder.is_some()
    }
}

impl Queue {
    /// If a group has ceased to hold its members, all held ones are looked at again. Says whether that is so.
    pub(crate) fn release_members(&mut self) -> bool {
        let (Some(groups), incomplete) = (&mut self.groups, OnceCell::new()) else { return false };
        let has_ceased = groups.holding.iter().any(|id| !groups.is_holding(*id, &incomplete));
        if has_ceased {
            groups.holding.clear();
            self.end_holds();
        }
        has_ceased
    }
}
