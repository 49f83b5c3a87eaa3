//! Between our types and those of the crate `raft`.

use crate::id::{CopyId, NodeId, Position};
use crate::members::Members;
use crate::wire::{Body, Entry, Message, Snapshot};
use raft::eraftpb::{
    self as pb, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, EntryType,
    MessageType as Kind,
};
use std::collections::BTreeSet;

pub(super) const fn id(copy: CopyId) -> u64 {
    (copy.since as u64) << 32 | copy.node.0 as u64
}

#[allow(clippy::cast_possible_truncation, reason = "it takes the two halves apart")]
pub(super) fn copy(id: u64) -> Option<CopyId> {
    (id != raft::INVALID_ID).then_some(CopyId { node: NodeId(id as u32), since: (id >> 32) as u32 })
}

pub(super) fn to_entry(entry: &Entry) -> pb::Entry {
    // `raft` must know changes, since it does not campaign while one is committed and not applied. It never reads their data.
    let entry_type =
        if entry.is_change { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
    let Position { index, term } = entry.at;
    pb::Entry { entry_type, index, term, data: entry.data.clone(), ..Default::default() }
}

pub(super) fn from_entry(entry: pb::Entry) -> Entry {
    let at = Position { index: entry.index, term: entry.term };
    Entry { at, is_change: entry.entry_type != EntryType::EntryNormal, data: entry.data }
}

pub(super) fn conf_state(members: &Members) -> pb::ConfState {
    fn ids<'a>(copies: impl IntoIterator<Item = &'a CopyId>) -> Vec<u64> {
        copies.into_iter().copied().map(id).collect()
    }
    pb::ConfState {
        voters: ids(&members.voters),
        voters_outgoing: ids(&members.outgoing),
        learners: ids(members.learners.difference(&members.outgoing)),
        learners_next: ids(members.learners.intersection(&members.outgoing)),
        ..Default::default()
    }
}

/// What `raft` must apply to get from one set of members to the next.
pub(super) fn changes(from: &Members, to: &Members) -> Vec<ConfChangeV2> {
    if from.is_joint() {
        return vec![ConfChangeV2::default()];
    }
    let role = |of: &Members, copy| match (of.voters.contains(&copy), of.learners.contains(&copy)) {
        (true, _) => ConfChangeType::AddNode,
        (_, true) => ConfChangeType::AddLearnerNode,
        _ => ConfChangeType::RemoveNode,
    };
    let all: BTreeSet<_> = from.all().chain(to.all()).collect();
    let singles = all.into_iter().filter(|copy| role(from, *copy) != role(to, *copy)).map(|copy| {
        ConfChangeSingle { change_type: role(to, copy), node_id: id(copy), ..Default::default() }
    });
    let change = |transition, singles: Vec<_>| ConfChangeV2 {
        transition,
        changes: singles.into(),
        ..Default::default()
    };
    match to.is_joint() {
        true => vec![change(ConfChangeTransition::Explicit, singles.collect())],
        // Several at once would be a joint change.
        false => singles.map(|one| change(ConfChangeTransition::Auto, vec![one])).collect(),
    }
}

/// Without its state, which `raft` has no use for.
pub(super) fn to_snapshot(snapshot: &Snapshot) -> pb::Snapshot {
    let mut converted = pb::Snapshot::default();
    let about = converted.mut_metadata();
    (about.index, about.term) = (snapshot.at.index, snapshot.at.term);
    about.set_conf_state(conf_state(&snapshot.members));
    converted
}

pub(super) fn to_message(message: &Message) -> pb::Message {
    let (from, to, term) = (id(message.from), id(message.to), message.term);
    let mut m = pb::Message { from, to, term, ..Default::default() };
    m.msg_type = match &message.body {
        Body::Append { after, commit, entries } => {
            (m.index, m.log_term, m.commit) = (after.index, after.term, *commit);
            m.entries = entries.iter().map(to_entry).collect();
            Kind::MsgAppend
        }
        Body::Appended { index, commit } => {
            (m.index, m.commit) = (*index, *commit);
            Kind::MsgAppendResponse
        }
        Body::Rejected { index, hint, commit } => {
            (m.index, m.commit, m.reject) = (*index, *commit, true);
            (m.reject_hint, m.log_term) = (hint.index, hint.term);
            Kind::MsgAppendResponse
        }
        Body::Heartbeat { commit } => {
            m.commit = *commit;
            Kind::MsgHeartbeat
        }
        Body::Heard { commit } => {
            m.commit = *commit;
            Kind::MsgHeartbeatResponse
        }
        Body::Snapshot(snapshot) => {
            m.set_snapshot(to_snapshot(snapshot));
            Kind::MsgSnapshot
        }
        Body::Ask { is_pre_vote, last, commit, is_handover } => {
            (m.index, m.log_term) = (last.index, last.term);
            (m.commit, m.commit_term) = (commit.index, commit.term);
            m.context = if *is_handover { raft::CAMPAIGN_TRANSFER } else { &[] }.into();
            if *is_pre_vote { Kind::MsgRequestPreVote } else { Kind::MsgRequestVote }
        }
        Body::Vote { is_pre_vote, is_granted, commit } => {
            (m.commit, m.commit_term, m.reject) = (commit.index, commit.term, !is_granted);
            if *is_pre_vote {
                Kind::MsgRequestPreVoteResponse
            } else {
                Kind::MsgRequestVoteResponse
            }
        }
        Body::TakeOver => Kind::MsgTimeoutNow,
    };
    m
}

/// None for a snapshot that is not the `latest` any more, and for kinds that no group of ours sends.
pub(super) fn from_message(m: pb::Message, latest: Option<&Snapshot>) -> Option<Message> {
    let (index, commit) = (m.index, m.commit);
    let at = Position { index, term: m.log_term };
    let committed = Position { index: commit, term: m.commit_term };
    let body = match m.msg_type {
        Kind::MsgAppend => {
            let entries = m.entries.into_iter().map(from_entry).collect();
            Body::Append { after: at, commit, entries }
        }
        Kind::MsgAppendResponse if m.reject => {
            Body::Rejected { index, hint: Position { index: m.reject_hint, ..at }, commit }
        }
        Kind::MsgAppendResponse => Body::Appended { index, commit },
        Kind::MsgHeartbeat => Body::Heartbeat { commit },
        Kind::MsgHeartbeatResponse => Body::Heard { commit },
        Kind::MsgSnapshot => {
            let index = m.get_snapshot().get_metadata().index;
            Body::Snapshot(latest.filter(|latest| latest.at.index == index)?.clone())
        }
        Kind::MsgRequestVote | Kind::MsgRequestPreVote => Body::Ask {
            is_pre_vote: m.msg_type == Kind::MsgRequestPreVote,
            last: at,
            commit: committed,
            is_handover: m.context == raft::CAMPAIGN_TRANSFER,
        },
        Kind::MsgRequestVoteResponse | Kind::MsgRequestPreVoteResponse => Body::Vote {
            is_pre_vote: m.msg_type == Kind::MsgRequestPreVoteResponse,
            is_granted: !m.reject,
            commit: committed,
        },
        Kind::MsgTimeoutNow => Body::TakeOver,
        _ => return None,
    };
    Some(Message { from: copy(m.from)?, to: copy(m.to)?, term: m.term, body })
}
