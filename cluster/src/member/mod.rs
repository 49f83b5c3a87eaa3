//! One node's part in all groups of a cluster.
//!
//! The driver calls [`Member::tick`], [`Member::receive`], [`Member::done`] and what its users ask for, as often as it likes. Then it
//! calls [`Member::turn`], sends the frames, runs the jobs, and acts on the events. All of a turn shares frames and syncs.

mod catch_up;
mod peers;
mod requests;
mod steer;
mod view;

#[doc(hidden)]
pub use catch_up::CatchUp;
pub(crate) use requests::Agreed;
pub use requests::{Request, RequestError};
pub use view::{CopyView, GroupView, NodeView, View};

use crate::buffers::Buffers;
use crate::disk::{Done, Job, Outcome, Work};
use crate::group::Machine;
use crate::health::Health;
use crate::id::{CopyId, GroupId, Key, LogId, NodeId, Position, ShardId};
use crate::identity::Seat;
use crate::levels::{Label, Limited};
use crate::meta::{About, Meta, Role};
use crate::planted::{self, Fault};
use crate::slot::{Asked, Context, LATELY, Slot};
use crate::store::weight;
use crate::tuning::{TICK, Tuning};
use crate::wire::{ENTRY_MAX, Frame};
use bytes::Bytes;
use peers::Peers;
use requests::Requests;
use std::collections::BTreeMap;
use std::time::Duration;

/// What a member starts with.
#[derive(Clone, Debug)]
pub struct Start {
    /// The key of its [identity](crate::identity::Identity).
    pub key: Key,
    /// Its seat.
    pub seat: Seat,
    /// Its address and zone. The cluster learns of a change.
    pub about: About,
    /// Addresses of some members. It needs them until it has the list of nodes.
    pub contacts: Vec<String>,
    /// The names of all logs on its disk.
    pub logs: Vec<String>,
    /// Random, and another one at each start. Election timeouts and the numbers of requests follow from it.
    pub seed: u64,
    /// Times and sizes.
    pub tuning: Tuning,
}

/// What the driver must know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Event {
    /// This node leads a shard, and its machine has all that was ever committed.
    Leads { shard: ShardId, term: u64 },
    /// All that was proposed in this term, up to this index, is durable on a majority.
    Committed { shard: ShardId, to: Position },
    /// It leads no more. What it has proposed in this term, and was not reported as committed, may or may not take effect.
    Deposed { shard: ShardId, term: u64 },
    /// A request has ended. If it took effect, this node's [`Member::meta`] has it, at this revision.
    Decided(Request, Result<u64, RequestError>),
    /// A copy has stopped. It is opened again in a second, or repaired if it has lost entries.
    Failed { log: LogId, why: String },
    /// This node can never take part again, for this reason.
    BeyondRepair(String),
    /// This node has left the cluster, and does nothing any more.
    Left,
}

/// What a turn asks of the driver.
#[derive(Debug, Default)]
pub struct Turn {
    /// Frames, each with an address. One that cannot be sent is dropped.
    pub frames: Vec<(String, Frame)>,
    /// Disk work.
    pub jobs: Vec<Job>,
    /// What has happened.
    pub events: Vec<Event>,
}

/// What is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// New data, which pressure refuses.
    Publish,
    /// What lets space be freed. It passes at every level.
    Acknowledge,
}

/// Why nothing was proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another node leads the shard, or none.
    #[error("this node does not lead the shard")]
    NotLeader,
    /// It is new, a handover is under way, or much is not committed yet. That ends within seconds.
    #[error("the shard is busy")]
    Busy,
    /// Copies are short of space or memory.
    #[error(transparent)]
    Limited(#[from] Limited),
    /// It is empty or too large.
    #[error("an entry must have 1 to {ENTRY_MAX} bytes, and this one has {0}")]
    Size(usize),
}

/// Makes the machine of a copy.
struct Maker<M>(Box<dyn Fn(ShardId, CopyId) -> M + Send>);

impl<M> std::fmt::Debug for Maker<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Maker")
    }
}

/// One node's part in a cluster. `M` is the state of a shard. Times are of a clock that runs on while the machine sleeps.
#[derive(Debug)]
pub struct Member<M> {
    key: Key,
    seat: Seat,
    about: About,
    contacts: Vec<String>,
    context: Context,
    started: Duration,
    next_tick: Duration,
    ticks: u64,
    meta: Slot<Agreed>,
    shards: BTreeMap<LogId, Slot<M>>,
    maker: Maker<M>,
    /// The revision of the meta group that `shards` follows.
    followed: Option<u64>,
    /// Its label as it is, with the room for all shards.
    label: Label,
    goals: BTreeMap<LogId, catch_up::Goal>,
    peers: Peers,
    health: Health,
    requests: Requests,
    asked: Asked,
    /// To which nodes it has handed shards lately, and when.
    handed: BTreeMap<GroupId, (NodeId, Duration)>,
    /// It is about to stop.
    resigns: bool,
    has_left: bool,
}

impl<M: Machine> Member<M> {
    /// It opens its logs in the first turns. `make` gives the machine of each copy.
    #[must_use]
    pub fn new(
        start: Start,
        now: Duration,
        make: impl Fn(ShardId, CopyId) -> M + Send + 'static,
    ) -> Self {
        let Start { key, seat, about, contacts, logs, seed, tuning } = start;
        let meta = LogId { group: GroupId::Meta, copy: CopyId::of_meta(seat.node) };
        // They run at once, even if the meta group has no majority or is behind.
        let logs = logs.iter().filter_map(|name| LogId::owning(name, seat.node));
        let slot = |log: LogId| match log.group {
            GroupId::Shard(shard) => Some((log, Slot::new(log, make(shard, log.copy)))),
            GroupId::Meta => None,
        };
        Self {
            key,
            seat,
            about,
            contacts,
            context: Context {
                now,
                label: Label::default(),
                seed,
                tuning,
                buffers: Buffers::default(),
            },
            started: now,
            next_tick: now,
            ticks: 0,
            meta: Slot::new(meta, Agreed::new(seat.node)),
            shards: logs.filter_map(slot).collect(),
            maker: Maker(Box::new(make)),
            followed: None,
            label: Label::default(),
            goals: BTreeMap::new(),
            peers: Peers::default(),
            health: Health::default(),
            requests: Requests::new(seed),
            asked: Asked::default(),
            handed: BTreeMap::new(),
            resigns: false,
            has_left: false,
        }
    }

    /// Its number.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.seat.node
    }

    /// What the cluster has agreed on, as far as this node knows. After a restart it may know less for a moment.
    #[must_use]
    pub const fn meta(&self) -> &Meta {
        &self.meta.machine.meta
    }

    /// The state of this node's copy of a shard. It may lag behind what is committed, also on the leader: a copy applies only what its own
    /// disk has.
    #[must_use]
    pub fn machine(&self, shard: ShardId) -> Option<&M> {
        self.slot(shard).map(|slot| &slot.machine)
    }

    /// A node may still hold an earlier copy of a shard beside the latest.
    fn slot(&self, shard: ShardId) -> Option<&Slot<M>> {
        let log =
            |since| LogId { group: GroupId::Shard(shard), copy: CopyId { node: self.id(), since } };
        self.shards.range(log(0)..=log(u32::MAX)).next_back().map(|(_, slot)| slot)
    }

    /// The term in which this node leads a shard, from [`Event::Leads`] on.
    #[must_use]
    pub fn term(&self, shard: ShardId) -> Option<u64> {
        let (_, lead) = self.slot(shard)?.leading()?;
        lead.told.map(|_| lead.term)
    }

    /// Hands over what it leads from the next tick on, so that its end costs no election. Says whether it still leads a group that has
    /// another voter.
    pub fn resign(&mut self) -> bool {
        self.resigns = true;
        self.leads().any(|led| led.copies.iter().filter(|of| of.is_voter).count() > 1)
    }

    /// When [`Member::tick`] has something to do next.
    #[must_use]
    pub const fn next_tick(&self) -> Duration {
        self.next_tick
    }

    /// Lets time pass, and takes this node's present label.
    pub fn tick(&mut self, now: Duration, label: Label) {
        self.label = label;
        self.set_time(now);
        while self.next_tick <= now && !self.has_left {
            // Ticks that a pause has swallowed stay lost. Else the node would depose leaders before it reads their heartbeats.
            let is_late = self.next_tick + TICK <= now && !planted::is(Fault::TicksMadeUpFor);
            self.next_tick = if is_late { now } else { self.next_tick } + TICK;
            self.ticks += 1;
            self.meta.tick(&self.context, &mut self.asked);
            self.shards.values_mut().for_each(|slot| slot.tick(&self.context, &mut self.asked));
            self.steer();
            self.update_goals();
            if self.ticks.is_multiple_of(2) {
                self.beat();
            }
        }
    }

    fn set_time(&mut self, now: Duration) {
        self.context.now = self.context.now.max(now);
        let room = self.label.room / self.shards.len().max(1) as u64;
        self.context.label = Label { room, ..self.label };
    }

    /// Takes what became of a job.
    pub fn done(&mut self, now: Duration, Done { log, outcome }: Done) {
        self.set_time(now);
        if let Outcome::Written(result) = &outcome {
            self.health.end_write(log, self.context.now, result.is_ok());
        }
        if log == self.meta.log {
            self.meta.done(outcome, &self.context, &mut self.asked);
        } else if let Some(slot) = self.shards.get_mut(&log) {
            slot.done(outcome, &self.context, &mut self.asked);
        }
    }

    /// Sets its sizes, before its first turn.
    pub(crate) fn within(mut self, buffers: Buffers) -> Self {
        (self.context.tuning, self.context.buffers) = (buffers.bound(self.context.tuning), buffers);
        self
    }

    /// Whether a shard takes an entry of so many bytes. A number from 0 to 1,000 says how far a copy is between soft and hard: the
    /// caller delays the publish by that share of its longest delay.
    ///
    /// # Errors
    /// What [`Member::propose`] would say.
    pub fn admit(&self, shard: ShardId, class: Class, len: usize) -> Result<Option<u16>, Refusal> {
        if !(1..=ENTRY_MAX).contains(&len) {
            return Err(Refusal::Size(len));
        }
        let leading = self.slot(shard).and_then(Slot::leading).filter(|_| !self.has_left);
        let (group, lead) =
            leading.filter(|(_, of)| of.told.is_some()).ok_or(Refusal::NotLeader)?;
        // Acks have as much again, so that publishes cannot keep them out.
        let max = self.context.tuning.pending_bytes * if class == Class::Publish { 1 } else { 2 };
        // A shard may be begun again elsewhere until the meta group knows that it runs.
        let has_begun = group.members().all().nth(1).is_some()
            || self.meta().shards.get(&shard).is_some_and(|placement| {
                placement.reached > 0 && group.members().all().all(|me| !placement.has_retired(me))
            });
        if !has_begun || group.is_handing_over() || group.pending_bytes() >= max {
            return Err(Refusal::Busy);
        }
        match class {
            Class::Acknowledge => Ok(None),
            Class::Publish if !lead.copies.are_heard(group.members()) => Err(Refusal::Busy),
            Class::Publish if group.is_too_large() => Err(Limited::State.into()),
            Class::Publish => {
                let slowed = lead.copies.admit(group.members(), len as u64)?;
                // A silent copy still seems to have room, while a full one stands in for it.
                let full = self.full_follower(shard).filter(|_| {
                    !planted::is(Fault::InSyncLevelIgnored) && !planted::is(Fault::RoomIgnored)
                });
                full.map_or(Ok(slowed), |node| Err(Limited::Disk(node).into()))
            }
        }
    }

    /// A follower whose reserve pays for what this node proposes to a shard.
    pub(crate) fn full_follower(&self, shard: ShardId) -> Option<NodeId> {
        let (group, lead) = self.slot(shard)?.leading()?;
        lead.copies.full_follower(group.members(), self.context.now.saturating_sub(LATELY))
    }

    /// Appends an entry to a shard that this node leads. [`Event::Committed`] or [`Event::Deposed`] follows.
    ///
    /// # Errors
    /// Nothing was done.
    pub fn propose(
        &mut self,
        shard: ShardId,
        class: Class,
        data: Bytes,
    ) -> Result<Position, Refusal> {
        self.admit(shard, class, data.len())?;
        let log = self.slot(shard).map(|slot| slot.log);
        let leading = log.and_then(|log| self.shards.get_mut(&log)?.leading_mut());
        let (group, lead) = leading.ok_or(Refusal::NotLeader)?;
        lead.copies.debit(weight(&data));
        Ok(group.propose(data))
    }

    /// Does what follows from the calls since the last turn.
    pub fn turn(&mut self, now: Duration) -> Turn {
        self.set_time(now);
        if !self.has_left {
            self.send_requests();
            let has_led = self.meta.leading().is_some();
            self.meta.advance(&self.context, &mut self.asked);
            // Before the last leader's next beat. A node that sees no leader in between stops serving, and gives up its shards.
            if !has_led && self.meta.leading().is_some() {
                self.beat();
            }
            self.decide_requests();
            self.follow_meta();
        }
        if self.has_left {
            self.shards.values_mut().for_each(|slot| slot.stop(&mut self.asked));
            self.end_requests();
        } else {
            self.shards.values_mut().for_each(|slot| slot.advance(&self.context, &mut self.asked));
            self.shards.retain(|_, slot| !slot.is_deleted());
        }
        let frames = self.frames();
        let Asked { jobs, events, .. } = std::mem::take(&mut self.asked);
        for job in jobs.iter().filter(|job| matches!(job.work, Work::Write { .. })) {
            self.health.begin_write(job.log, self.context.now);
        }
        Turn { frames, jobs, events }
    }

    /// Makes the copies that were placed here, and deletes those that were retired. A copy that the meta group does not name stays:
    /// this node may only be behind.
    fn follow_meta(&mut self) {
        let (meta, me) = (&self.meta.machine.meta, self.seat.node);
        // Else a crash or a repair could bring back a state in which a deleted copy is the first of a new shard.
        let is_durable =
            self.meta.group().is_some_and(|of| of.is_applied_durable() && of.is_repaired());
        if !is_durable || self.followed.replace(meta.revision) == Some(meta.revision) {
            return;
        }
        for (shard, placement) in &meta.shards {
            for copy in placement.holders().filter(|copy| copy.node == me) {
                let log = LogId { group: GroupId::Shard(*shard), copy };
                let new = || Slot::new(log, self.maker.0(*shard, copy));
                let slot = self.shards.entry(log).or_insert_with(new);
                slot.set_may_found(placement.reached == 0);
            }
        }
        for (log, slot) in &mut self.shards {
            let GroupId::Shard(shard) = log.group else { continue };
            let placement = meta.shards.get(&shard);
            let is_unlisted = placement.is_none_or(|of| of.holders().all(|copy| copy != log.copy));
            if placement.is_some_and(|placement| placement.has_retired(log.copy))
                || (is_unlisted && planted::is(Fault::UnlistedCopyDeleted))
            {
                slot.retire();
            }
        }
        if meta.role(me) == Some(Role::Left) {
            self.leave();
        }
    }

    fn leave(&mut self) {
        if !std::mem::replace(&mut self.has_left, true) {
            self.asked.events.push(Event::Left);
        }
    }
}
