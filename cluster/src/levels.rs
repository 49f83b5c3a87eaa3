//! Pressure across copies: which of them are in sync, and whether a shard takes a publish. Pure.
//!
//! Only a shard's leader looks, and only at that shard's copies. So a full disk limits no other shard.

use crate::id::{CopyId, NodeId};
use crate::members::Members;
use crate::planted::{self, Fault};
use crate::tuning::Tuning;
use plimsoll::Pressure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A copy at reserve is sent a snapshot if it lacks more bytes of entries than this.
const LAG_AT_RESERVE: u64 = 128 << 10;

/// The engine's [`plimsoll::Level`], as it travels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// Enough is free.
    #[default]
    Ok,
    /// Publishes are slowed: 0 at the start of this level, 1,000 at its end.
    Soft(u16),
    /// Publishes are refused.
    Hard,
    /// A copy that is out of sync stops catching up.
    Reserve,
}

/// How much room a node has. Everything that it sends carries one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// The worst of its disks and its memory.
    pub level: Level,
    /// Memory has that level, and no disk.
    pub is_memory: bool,
    /// For how long it has been hard or worse. So a new leader does not wait for it all over again.
    pub hard_for: Duration,
    /// Bytes that may be published to it. A member divides them among its shards before it sends them.
    pub room: u64,
}

impl From<&Pressure> for Label {
    fn from(pressure: &Pressure) -> Self {
        let label = |level, permille, hard_for, is_memory| {
            let level = match level {
                plimsoll::Level::Ok => Level::Ok,
                plimsoll::Level::Soft => Level::Soft(permille),
                plimsoll::Level::Hard => Level::Hard,
                plimsoll::Level::Reserve => Level::Reserve,
            };
            Self { level, is_memory, hard_for, room: 0 }
        };
        let (disks, memory) = (pressure.disks.iter(), &pressure.memory);
        let memory = label(memory.level, memory.permille, memory.hard_for, true);
        let all = disks.clone().map(|disk| label(disk.level, disk.permille, disk.hard_for, false));
        let worst = all.fold(memory, |a, b| if b.level >= a.level { b } else { a });
        // What lies below hard is for acks.
        let room = disks.map(|disk| disk.free.saturating_sub(disk.thresholds.hard)).min();
        Self { room: room.filter(|_| worst.level < Level::Hard).unwrap_or(0), ..worst }
    }
}

/// What is wrong with a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trouble {
    /// Its node is at hard or worse.
    Full,
    /// It does not answer.
    Silent,
    /// It lacks entries that were committed a while ago.
    Behind,
}

/// How a copy is doing, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The copy.
    pub copy: CopyId,
    /// Whether it votes.
    pub is_voter: bool,
    /// Its log is durable up to this index.
    pub matched: u64,
    /// What is wrong with it at present.
    pub trouble: Option<Trouble>,
    /// Its level limits the shard. This follows `trouble` with a delay.
    pub is_in_sync: bool,
}

/// Why a publish is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limited {
    /// A copy in sync has a full disk.
    #[error("the disk of {0} is full")]
    Disk(NodeId),
    /// A copy in sync is short of memory.
    #[error("{0} is short of memory")]
    Memory(NodeId),
    /// No majority of the copies has room for it.
    #[error("too little disk space for this write on the shard's owner or on most of its copies")]
    Room,
    /// The shard's state is larger than a snapshot may be.
    #[error("the shard's state exceeds the size limit of a snapshot")]
    State,
}

#[derive(Clone, Copy, Debug)]
struct Watched {
    standing: Standing,
    /// It keeps its last value while the copy is silent. Its room is less what was proposed since.
    label: Label,
    heard_at: Option<Duration>,
    /// What was committed when the copy last had reached its goal, and when that was.
    goal: (u64, Duration),
    /// It has all that was committed at this time. Before it reaches its first goal, that is only assumed.
    complete_at: Duration,
    /// Since when it has had trouble, or none.
    since: Duration,
}

/// A leader's view of its copies, its own included.
#[derive(Debug)]
pub(crate) struct Copies {
    all: BTreeMap<CopyId, Watched>,
    me: CopyId,
    tuning: Tuning,
}

impl Copies {
    pub(crate) const fn new(me: CopyId, tuning: Tuning) -> Self {
        Self { all: BTreeMap::new(), me, tuning }
    }

    /// A copy has answered. `pending` bytes are on their way to it.
    pub(crate) fn heard(&mut self, copy: CopyId, now: Duration, label: Label, pending: u64) {
        let Some(watched) = self.all.get_mut(&copy) else { return };
        watched.heard_at = Some(now);
        watched.label = Label { room: label.room.saturating_sub(pending), ..label };
    }

    /// Looks at all members.
    pub(crate) fn update(
        &mut self,
        now: Duration,
        members: &Members,
        committed: u64,
        matched: impl Fn(CopyId) -> u64,
    ) {
        let Tuning { stale_after, sync_after, .. } = self.tuning;
        self.all.retain(|copy, _| members.contains(*copy));
        for copy in members.all() {
            let (is_voter, matched) = (members.votes(copy), matched(copy));
            let Watched { standing, label, heard_at, goal, complete_at, since } =
                self.all.entry(copy).or_insert(Watched {
                    standing: Standing { copy, is_voter, matched, trouble: None, is_in_sync: true },
                    label: Label::default(),
                    heard_at: None,
                    goal: (committed, now),
                    complete_at: now,
                    since: now,
                });
            if matched >= goal.0 {
                *complete_at = if matched >= committed { now } else { goal.1 };
                *goal = (committed, now);
            }
            let is_stale = |time: Duration| now.saturating_sub(time) > stale_after;
            let trouble = [
                (label.level >= Level::Hard, Trouble::Full),
                (
                    heard_at.map_or(standing.trouble.is_some() || is_stale(*since), is_stale),
                    Trouble::Silent,
                ),
                (is_stale(*complete_at), Trouble::Behind),
            ];
            let trouble = trouble.into_iter().find_map(|(has, trouble)| has.then_some(trouble));
            if trouble.is_some() != standing.trouble.is_some() {
                *since = now;
            }
            let is_in_sync = match now.saturating_sub(*since).max(label.hard_for) >= sync_after {
                true => trouble.is_none(),
                false => standing.is_in_sync,
            };
            *standing = Standing { copy, is_voter, matched, trouble, is_in_sync };
        }
    }

    pub(crate) fn standings(&self) -> impl Iterator<Item = Standing> {
        self.all.values().map(|watched| watched.standing)
    }

    /// Whether a copy has answered since that time, and is not behind.
    pub(crate) fn keeps_up(&self, copy: CopyId, since: Duration) -> bool {
        self.all.get(&copy).is_some_and(|watched| {
            watched.heard_at >= Some(since)
                && watched.complete_at >= since
                && watched.standing.matched > 0
        })
    }

    /// Whether a publish is taken, and from 0 to 1,000 how much it is slowed.
    ///
    /// # Errors
    /// It is refused.
    pub(crate) fn admit(&self, members: &Members, bytes: u64) -> Result<Option<u16>, Limited> {
        let counts = |watched: &&Watched| {
            let Standing { copy, is_voter, is_in_sync, .. } = watched.standing;
            let is_in_sync = is_in_sync || planted::is(Fault::OutOfSyncLevelCounted);
            copy == self.me || (is_voter && is_in_sync && !planted::is(Fault::InSyncLevelIgnored))
        };
        let worst = self.all.values().filter(counts).max_by_key(|watched| watched.label.level);
        let Some(Watched { label, standing, .. }) = worst else { return Err(Limited::Room) };
        // A copy never refuses what its leader proposes, so the leader must know that it fits.
        let has_room = |copy| self.all.get(&copy).is_some_and(|of| of.label.room >= bytes);
        let fits = (has_room(self.me) && members.has_majority(has_room))
            || planted::is(Fault::RoomIgnored);
        match label.level {
            Level::Hard | Level::Reserve if label.is_memory => {
                Err(Limited::Memory(standing.copy.node))
            }
            Level::Hard | Level::Reserve => Err(Limited::Disk(standing.copy.node)),
            _ if !fits => Err(Limited::Room),
            Level::Soft(permille) => Ok(Some(permille)),
            Level::Ok => Ok(None),
        }
    }

    /// Whether a majority has told its label. Until then no publish can be judged.
    pub(crate) fn are_heard(&self, members: &Members) -> bool {
        members.has_majority(|copy| self.all.get(&copy).is_some_and(|of| of.heard_at.is_some()))
    }

    pub(crate) fn debit(&mut self, bytes: u64) {
        self.all.values_mut().for_each(|of| of.label.room = of.label.room.saturating_sub(bytes));
    }

    /// The most bytes of committed entries that a copy is sent to catch up.
    pub(crate) fn lag_max(&self, copy: CopyId, beyond_room: u64) -> u64 {
        match self.all.get(&copy).filter(|of| of.heard_at.is_some()).map(|of| of.label) {
            Some(label) if label.level == Level::Reserve => LAG_AT_RESERVE,
            Some(label) => label.room.saturating_add(beyond_room),
            None => u64::MAX,
        }
    }

    /// A voting follower that is sent entries although its disk is at reserve.
    pub(crate) fn full_follower(&self, members: &Members, since: Duration) -> Option<NodeId> {
        let is_full = |of: &&Watched| {
            of.label.level == Level::Reserve && !of.label.is_memory && of.standing.is_voter
        };
        let mut full = self.all.values().filter(is_full).map(|of| of.standing.copy);
        full.find(|copy| *copy != self.me && !self.is_held_back(*copy, members, since))
            .map(|copy| copy.node)
    }

    /// Whether a copy is sent no entries: it is at reserve, and out of sync or a learner. That ends as soon as acks need it for their
    /// majority, because only acks free space.
    pub(crate) fn is_held_back(&self, copy: CopyId, members: &Members, since: Duration) -> bool {
        let is_spared = |copy| {
            copy != self.me
                && self.all.get(&copy).is_some_and(|Watched { label, standing, .. }| {
                    label.level == Level::Reserve && !(standing.is_in_sync && standing.is_voter)
                })
        };
        is_spared(copy)
            && members.has_majority(|other| !is_spared(other) && self.keeps_up(other, since))
            && !planted::is(Fault::CatchingUpAtReserve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_reaches_an_old_goal_is_still_behind() {
        let (me, second) = (CopyId::of_meta(NodeId(1)), Duration::from_secs(1));
        let (mut copies, members) = (Copies::new(me, Tuning::default()), Members::alone(me));
        let mut look = |seconds, committed, matched| {
            copies.heard(me, seconds * second, Label::default(), 0);
            copies.update(seconds * second, &members, committed, |_| matched);
            let trouble = copies.standings().next().unwrap().trouble;
            (copies.keeps_up(me, seconds * second - second), trouble)
        };
        look(1, 100, 1);
        assert_eq!(look(60, 900, 100), (false, Some(Trouble::Behind)));
        assert_eq!(look(61, 910, 900), (true, None));
    }
}
