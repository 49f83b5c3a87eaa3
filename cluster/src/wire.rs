//! What nodes send each other. No byte of it reaches the parser of `protobuf`.

use crate::health::Report;
use crate::id::{CopyId, GroupId, Key, NodeId, Position};
use crate::levels::{Label, Standing};
use crate::members::Members;
use crate::meta::{About, Command, Refused, size_of_records};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The first byte of a frame.
const VERSION: u8 = 1;
/// The most bytes of one entry.
pub const ENTRY_MAX: usize = 16 << 20;
/// The most bytes of a group's state, as a snapshot has it.
pub const SNAPSHOT_MAX: usize = 64 << 20;
/// The most bytes of a frame.
pub const FRAME_MAX: usize = SNAPSHOT_MAX + (4 << 20);

/// Why bytes are not what they should be; a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(pub(crate) String);

pub(crate) fn encode(value: &impl Serialize, out: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, out).expect("all types here have a known length")
}

pub(crate) fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, Unreadable> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(Unreadable(format!("{what} is damaged, or was written by a newer version"))),
    }
}

/// What is sent at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Frame {
    /// An empty node asks to join. It asks again until it is answered.
    Join(Key, About),
    /// The node with this key has joined that cluster under this number.
    Welcome(Key, Key, NodeId),
    /// The node with this key cannot join.
    Unwelcome(Key, Refused),
    /// From one member to another.
    Member(Envelope),
}

impl Frame {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let parts = if let Self::Member(envelope) = self { &envelope.parts[..] } else { &[] };
        let mut out = Vec::with_capacity(64 + parts.iter().map(Part::size).sum::<usize>());
        out.push(VERSION);
        encode(self, out)
    }

    /// Reads a frame.
    ///
    /// # Errors
    /// It is too long, of another version, or no frame.
    pub fn decode(bytes: &[u8]) -> Result<Self, Unreadable> {
        let said = match bytes {
            _ if bytes.len() > FRAME_MAX => format!("a frame has more than {FRAME_MAX} bytes"),
            [VERSION, rest @ ..] => return decode("a frame", rest),
            [other, ..] => format!("a frame has version {other}, and this node reads {VERSION}"),
            [] => "a frame is empty".to_owned(),
        };
        Err(Unreadable(said))
    }
}

/// All that one member has for another at one moment, of all groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The cluster.
    pub cluster: Key,
    /// The sender.
    pub from: NodeId,
    /// Who is meant. Another node may have its address by now.
    pub to: NodeId,
    /// The sender's disk and memory.
    pub label: Label,
    /// The content.
    pub parts: Vec<Part>,
}

/// One thing in an [`Envelope`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// The sender is alive.
    Beat(Beat),
    /// From copy to copy.
    Raft(GroupId, Message),
    /// A numbered command for the meta group's leader. A transport must not send it twice.
    Request(u64, Command),
    /// That request was not proposed.
    Declined(u64),
    /// The receiver has left the cluster.
    HasLeft,
}

/// What a node says of itself, five times a second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// Where it listens. A new node must answer before it has the list of nodes.
    pub address: String,
    /// For how long it has run. Zero while it is slow or was lately, so that no leaders spread to it.
    pub uptime: Duration,
    /// The groups that it leads.
    pub leads: Vec<Led>,
    /// The groups whose machines on this node [could not serve](crate::Machine::is_unfit).
    pub unfit: Vec<GroupId>,
}

/// A group as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Led {
    /// The group.
    pub group: GroupId,
    /// The leader's term, and the index up to which all is committed.
    pub committed: Position,
    /// How each copy is doing.
    pub copies: Vec<Standing>,
}

/// An entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Where it stands.
    pub at: Position,
    /// Its data is the group's next [`Members`].
    pub is_change: bool,
    /// Empty if it only carries a term or a commit index.
    pub data: Bytes,
}

/// What stands for all entries up to a position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The last of them.
    pub at: Position,
    /// The members there.
    pub members: Members,
    /// The [machine's](crate::Machine) state there.
    pub state: Bytes,
}

/// A message of Raft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender.
    pub from: CopyId,
    /// The receiver.
    pub to: CopyId,
    /// The sender's term. In a pre-vote it is the term that is asked for.
    pub term: u64,
    /// What it says.
    pub body: Body,
}

/// What a [`Message`] says. `commit` is what its sender knows to be committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Body {
    /// These entries follow the one at `after`.
    Append { after: Position, commit: u64, entries: Vec<Entry> },
    /// All up to `index` is durable.
    Appended { index: u64, commit: u64 },
    /// The entry at `index` is missing or differs. The logs may agree at `hint`.
    Rejected { index: u64, hint: Position, commit: u64 },
    /// The leader is there.
    Heartbeat { commit: u64 },
    /// So is the follower.
    Heard { commit: u64 },
    /// In the place of entries that were freed.
    Snapshot(Snapshot),
    /// A candidate whose log ends at `last` asks for a vote, or whether it would get one.
    Ask { is_pre_vote: bool, last: Position, commit: Position, is_handover: bool },
    /// The answer to that.
    Vote { is_pre_vote: bool, is_granted: bool, commit: Position },
    /// The leader hands over to the receiver.
    TakeOver,
}

/// A [`Report`] travels between copies of the meta group with this epoch. There are none, so earlier versions drop it. A new kind of
/// part would need a new format, which prevents a rollback.
pub(crate) const REPORTER: u32 = u32::MAX;

impl Message {
    /// Later versions may add fields at its end.
    pub(crate) fn report(&self) -> Option<Report> {
        let Body::Append { entries, .. } = &self.body else { return None };
        postcard::from_bytes(&entries.first()?.data).ok()
    }
}

impl Part {
    pub(crate) fn of_report(from: NodeId, to: NodeId, report: &Report) -> Self {
        let [from, to] = [from, to].map(|node| CopyId { node, since: REPORTER });
        let (at, data) = (Position::default(), encode(report, Vec::with_capacity(48)).into());
        let body = Body::Append {
            after: at,
            commit: 0,
            entries: vec![Entry { at, is_change: false, data }],
        };
        Self::Raft(GroupId::Meta, Message { from, to, term: 0, body })
    }

    pub(crate) const fn is_snapshot(&self) -> bool {
        matches!(self, Self::Raft(_, Message { body: Body::Snapshot(_), .. }))
    }

    /// About how many bytes it takes.
    pub(crate) fn size(&self) -> usize {
        64 + match self {
            Self::Raft(_, Message { body: Body::Append { entries, .. }, .. }) => {
                entries.iter().map(|entry| 24 + entry.data.len()).sum()
            }
            Self::Raft(_, Message { body: Body::Snapshot(snapshot), .. }) => snapshot.state.len(),
            Self::Request(_, Command::Put { value: Some(value), .. }) => value.len(),
            Self::Request(_, Command::Append { records, .. }) => size_of_records(records),
            _ => 0,
        }
    }
}
