//! Who belongs to a group, and the steps from one set of members to another. Pure.

use crate::id::CopyId;
use crate::planted::{self, Fault};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The epoch of the placement that they follow. A leader that knows only an older one changes nothing.
    pub epoch: u32,
    /// Those that vote.
    pub voters: BTreeSet<CopyId>,
    /// Those that get the log and do not vote, or will not after a joint change.
    pub learners: BTreeSet<CopyId>,
    /// The voters before a joint change that is under way. Until it ends, everything needs a majority of these too.
    pub outgoing: BTreeSet<CopyId>,
}

impl Members {
    pub(crate) fn alone(copy: CopyId) -> Self {
        Self { epoch: copy.since, voters: [copy].into(), ..Self::default() }
    }

    /// Each member once.
    pub fn all(&self) -> impl Iterator<Item = CopyId> {
        let voting = self.voters.union(&self.outgoing);
        voting.chain(self.learners.difference(&self.outgoing)).copied()
    }

    /// Whether its vote counts.
    #[must_use]
    pub(crate) fn votes(&self, copy: CopyId) -> bool {
        self.voters.contains(&copy) || self.outgoing.contains(&copy)
    }

    /// Whether it belongs to the group.
    #[must_use]
    pub fn contains(&self, copy: CopyId) -> bool {
        self.votes(copy) || self.learners.contains(&copy)
    }

    pub(crate) fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether those for which `counts` holds can commit without the others.
    pub(crate) fn has_majority(&self, counts: impl Fn(CopyId) -> bool) -> bool {
        let has =
            |of: &BTreeSet<CopyId>| 2 * of.iter().filter(|of| counts(**of)).count() > of.len();
        has(&self.voters) && (!self.is_joint() || has(&self.outgoing))
    }

    /// The next change on the way to `target`, if one can be made. New members catch up as learners. Then all voters come and go in
    /// one joint change, so there are never fewer copies in between.
    pub(crate) fn toward(&self, target: &Self, keeps_up: impl Fn(CopyId) -> bool) -> Option<Self> {
        if self.is_joint() {
            return Some(Self { outgoing: BTreeSet::new(), ..self.clone() });
        }
        if target.epoch < self.epoch && !planted::is(Fault::OldPlacementFollowed) {
            return None;
        }
        let learners = target.all().filter(|copy| !self.voters.contains(copy)).collect();
        if learners != self.learners || target.epoch != self.epoch {
            return Some(Self { epoch: target.epoch, learners, ..self.clone() });
        }
        let is_ready = target.voters.difference(&self.voters).all(|copy| keeps_up(*copy))
            && target.has_majority(keeps_up);
        (is_ready && target.voters != self.voters)
            .then(|| Self { outgoing: self.voters.clone(), ..target.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    fn copies(nodes: &[u32]) -> BTreeSet<CopyId> {
        nodes.iter().map(|node| CopyId::of_meta(NodeId(*node))).collect()
    }

    fn members(epoch: u32, [voters, learners, outgoing]: [&[u32]; 3]) -> Members {
        let [voters, learners, outgoing] = [voters, learners, outgoing].map(copies);
        Members { epoch, voters, learners, outgoing }
    }

    #[test]
    fn c7_a_move_never_has_fewer_copies() {
        let (start, target) =
            (members(1, [&[1, 2, 3], &[], &[]]), members(2, [&[2, 3, 4], &[], &[]]));
        let steps: Vec<_> = std::iter::successors(start.toward(&target, |_| true), |at| {
            at.toward(&target, |_| true)
        })
        .collect();
        let learning = members(2, [&[1, 2, 3], &[4], &[]]);
        let joint = members(2, [&[2, 3, 4], &[], &[1, 2, 3]]);
        assert_eq!(steps, [learning.clone(), joint, target.clone()]);
        assert_eq!(learning.toward(&target, |copy| copy.node.0 != 4), None, "4 is behind");
        assert_eq!(learning.toward(&target, |copy| [1, 4].contains(&copy.node.0)), None);
        assert_eq!(target.toward(&start, |_| true), None, "the placement is older");
    }

    #[test]
    fn a_joint_change_needs_both_majorities() {
        let joint = members(1, [&[3, 4, 5], &[], &[1, 2, 3]]);
        let with = |nodes: &[u32]| joint.has_majority(|copy| nodes.contains(&copy.node.0));
        assert_eq!([with(&[3, 4, 5]), with(&[1, 2, 3]), with(&[2, 3, 4])], [false, false, true]);
    }
}
