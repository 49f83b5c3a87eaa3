//! How a copy on a full disk catches up: by a snapshot, and as a [witness](crate::witness) if it must.

use super::{Group, Machine, convert};
use crate::id::Position;
use crate::planted::{self, Fault};
use crate::wire::{Body, Message, Snapshot};
use crate::witness::{Shortfall, Taking, Witnesses};
use raft::{ProgressState, StateRole};

impl Group {
    /// What a leader sends in place of a message, if the receiver lacks more committed entries than it has room for.
    pub(crate) fn fit(&mut self, message: Message, room: u64) -> Option<Message> {
        let (Body::Append { after, .. }, Some(latest)) = (&message.body, self.store().snapshot())
        else {
            return Some(message);
        };
        let lacking = self.store().bytes_between(after.index, self.applied.at.index);
        if lacking <= room.max(latest.state.len() as u64)
            || self.is_too_large
            || !self.witnesses.are_supported
        {
            return Some(message);
        }
        let is_useful = latest.at.index > after.index && latest.members.contains(message.to);
        let latest = latest.clone();
        let progress = self.raw.raft.mut_prs().get_mut(convert::id(message.to));
        let progress = progress.filter(|of| of.state != ProgressState::Snapshot)?;
        if is_useful {
            progress.become_snapshot(latest.at.index);
            return Some(Message { body: Body::Snapshot(latest), ..message });
        }
        self.raw.store().wants_snapshot.set(true);
        self.pause(message.to);
        None
    }

    /// How this copy can take a snapshot that is beyond its log. None if that has to wait.
    pub(super) fn taking(
        &mut self,
        snapshot: &Snapshot,
        machine: &mut dyn Machine,
    ) -> Option<Taking> {
        if machine.prepare(&snapshot.state) || planted::is(Fault::SnapshotTakenWithoutData) {
            return Some(Taking::FreesEntries);
        }
        let (members, applied) = (self.members(), self.applied.at.index);
        // A new voter must have all data, because the one that it replaces is deleted.
        let is_old_voter =
            if members.is_joint() { &members.outgoing } else { &members.voters }.contains(&self.me);
        if !is_old_voter
            || !self.may_campaign()
            || applied < self.committed()
            || planted::is(Fault::FullCopyWaitsForData)
        {
            return None;
        }
        let taking = match machine.shortfall()? {
            Shortfall::Unwritten => return Some(Taking::KeepsEntries),
            _ if !self.witnesses.are_supported => return None,
            Shortfall::Missing => self.witnesses.allow(self.me, applied)?,
        };
        let is_listed =
            self.witnesses.all.get(&self.me).is_some_and(|at| at.index >= snapshot.at.index);
        self.unlisted = (!is_listed).then_some(snapshot.at);
        is_listed.then_some(taking)
    }

    /// Takes what the meta group knows. Gives the snapshot with which this copy should be listed there, if it should.
    pub(crate) fn follow_witnesses(
        &mut self,
        witnesses: Witnesses,
        machine: &dyn Machine,
    ) -> Option<Position> {
        // Data that a witness lacks may be in entries that this copy does not know to be committed. A witness that leads has freed
        // those entries, and could not tell it.
        let raft = &mut self.raw.raft;
        for at in witnesses.all.values() {
            if raft.state == StateRole::Follower && raft.raft_log.match_term(at.index, at.term) {
                raft.raft_log.commit_to(at.index);
            }
        }
        let listed = witnesses.all.get(&self.me).copied();
        self.witnesses = witnesses;
        // Until it is past that snapshot, it may still take it.
        let is_witness = |at: &Position| {
            self.applied.at.index < at.index || !self.is_applied_durable() || machine.lacks_data()
        };
        listed.filter(is_witness).into_iter().chain(self.unlisted.take()).max_by_key(|at| at.index)
    }

    pub(crate) const fn witnesses(&self) -> &Witnesses {
        &self.witnesses
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::{Replay, found};
    use crate::id::{CopyId, GroupId, LogId, NodeId};
    use crate::member::Agreed;
    use crate::store::Loader;
    use crate::wire::Entry;

    #[test]
    fn a_copy_commits_its_entries_up_to_the_snapshot_of_a_witness() {
        let [me, witness] = [1, 2].map(|node| CopyId::of_meta(NodeId(node)));
        let (mut store, mut machine) = (Loader::new(0).finish(0).unwrap(), Agreed::new(me.node));
        found(&mut store, me, machine.snapshot());
        for index in 2..=4 {
            store.put(
                Entry { at: Position { index, term: 1 }, is_change: false, data: "".into() },
                1,
            );
        }
        let (log, replay) =
            (LogId { group: GroupId::Meta, copy: me }, Replay::new(store, &mut machine).unwrap());
        let mut group = Group::new(log, replay, 0, crate::Tuning::default()).unwrap();
        for (index, term, committed) in [(3, 2, 1), (5, 1, 1), (3, 1, 3)] {
            let all = [(witness, Position { index, term })].into();
            assert_eq!(
                group.follow_witnesses(Witnesses { all, ..Witnesses::default() }, &machine),
                None
            );
            assert_eq!(group.committed(), committed);
        }
    }
}
