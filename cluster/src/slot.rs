//! The life of one copy: its log is opened and replayed, its group runs, and after a failure all that begins again.
//!
//! A copy whose log has lost entries has forgotten promises. It takes no part until a leader of a later term than all of its own is
//! heard, and then begins with an empty log. See [`Store::covers_loss`](crate::store::Store::covers_loss).

use crate::buffers::Buffers;
use crate::disk::{Job, Loss, Outcome, Unopened, Work};
use crate::group::{self, Group, Machine, Replay};
use crate::id::{CopyId, GroupId, LogId, Position};
use crate::levels::{Copies, Label, Level};
use crate::member::Event;
use crate::meta::{Command, Meta};
use crate::planted::{self, Fault};
use crate::tuning::Tuning;
use crate::wire::{Body, Message};
use crate::witness::Witnesses;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// How long a copy waits after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// A copy keeps up if it has answered, and has had all that was committed, within this time. That is three heartbeats.
pub(crate) const LATELY: Duration = Duration::from_millis(600);

/// What copies ask of their member.
#[derive(Debug, Default)]
pub(crate) struct Asked {
    pub(crate) messages: Vec<(GroupId, Message)>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) events: Vec<Event>,
}

/// What a copy knows of its member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    pub(crate) now: Duration,
    pub(crate) label: Label,
    pub(crate) seed: u64,
    pub(crate) tuning: Tuning,
    pub(crate) buffers: Buffers,
}

/// A leader's term.
#[derive(Debug)]
pub(crate) struct Lead {
    pub(crate) term: u64,
    pub(crate) copies: Copies,
    /// The commit index that was last reported. None until it serves.
    pub(crate) told: Option<u64>,
    /// No handover begins before this time.
    pub(crate) calm_until: Duration,
}

#[derive(Debug)]
enum Stage {
    /// It is opened or deleted from this time on, once its jobs have ended.
    Closed(Duration),
    /// A job opens or deletes it.
    Busy,
    /// Its log has lost entries, and it was in no term after this one. The files stay until a leader can replace them.
    Lost(u64),
    Replaying(Box<Replay>),
    Running(Box<Group>),
    Deleted,
}

#[derive(Debug)]
pub(crate) struct Slot<M> {
    pub(crate) log: LogId,
    pub(crate) machine: M,
    pub(crate) lead: Option<Lead>,
    /// It is the first copy of a new shard.
    may_found: bool,
    stage: Stage,
    jobs: usize,
    is_retired: bool,
    /// Something has happened since it last advanced.
    is_touched: bool,
    /// Why it is not running.
    failure: Option<String>,
    /// What is done to its log before that is opened.
    loss: Option<Loss>,
}

impl<M: Machine> Slot<M> {
    pub(crate) const fn new(log: LogId, machine: M) -> Self {
        Self {
            log,
            machine,
            lead: None,
            may_found: false,
            stage: Stage::Closed(Duration::ZERO),
            jobs: 0,
            is_retired: false,
            is_touched: true,
            failure: None,
            loss: None,
        }
    }

    pub(crate) fn group(&self) -> Option<&Group> {
        if let Stage::Running(group) = &self.stage { Some(group) } else { None }
    }

    /// Its group, if that leads.
    pub(crate) fn leading(&self) -> Option<(&Group, &Lead)> {
        let both = self.group().zip(self.lead.as_ref());
        both.filter(|(group, lead)| group.is_leader() && group.term() == lead.term)
    }

    pub(crate) fn leading_mut(&mut self) -> Option<(&mut Group, &mut Lead)> {
        self.leading()?;
        let Stage::Running(group) = &mut self.stage else { return None };
        self.is_touched = true;
        Some((group, self.lead.as_mut()?))
    }

    pub(crate) fn trouble(&self) -> Option<String> {
        self.group().map_or_else(|| self.failure.clone(), Group::trouble)
    }

    pub(crate) const fn is_deleted(&self) -> bool {
        matches!(self.stage, Stage::Deleted)
    }

    /// Says whether it is the first copy of a shard that has not begun yet.
    pub(crate) fn set_may_found(&mut self, may_found: bool) {
        // After a restart an empty log may have been opened before that was known.
        let is_empty = self.group().is_some_and(|group| group.store().snapshot().is_none());
        if may_found && !self.may_found && (is_empty || matches!(self.stage, Stage::Replaying(_))) {
            (self.stage, self.is_touched) = (Stage::Closed(Duration::ZERO), true);
        }
        self.may_found = may_found;
    }

    /// Ends it for good, and leaves its log.
    pub(crate) fn stop(&mut self, asked: &mut Asked) {
        self.stage = Stage::Closed(Duration::MAX);
        self.end_lead(asked);
    }

    fn end_lead(&mut self, asked: &mut Asked) {
        if let (Some(Lead { term, told: Some(_), .. }), GroupId::Shard(shard)) =
            (self.lead.take(), self.log.group)
        {
            self.machine.set_lead(None);
            asked.events.push(Event::Deposed { shard, term });
        }
    }

    /// Ends it, and has its log deleted.
    pub(crate) fn retire(&mut self) {
        if !std::mem::replace(&mut self.is_retired, true) {
            (self.stage, self.is_touched) = (Stage::Closed(Duration::ZERO), true);
        }
    }

    /// Runs `work`. After an error or a panic, memory may be ahead of the log: it is dropped, and the log is opened again.
    fn guard(
        &mut self,
        now: Duration,
        asked: &mut Asked,
        work: impl FnOnce(&mut Self, &mut Asked) -> Result<(), String>,
    ) {
        self.is_touched = true;
        let result = catch_unwind(AssertUnwindSafe(|| work(self, asked))).unwrap_or_else(|panic| {
            let said = panic.downcast_ref::<String>().map(String::as_str);
            let said = said.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(format!("internal error: {}", said.unwrap_or("a panic")))
        });
        if let Err(why) = result {
            asked.events.push(Event::Failed { log: self.log, why: why.clone() });
            (self.stage, self.failure) = (Stage::Closed(now + RETRY), Some(why));
        }
    }

    pub(crate) fn tick(&mut self, context: &Context, asked: &mut Asked) {
        self.guard(context.now, asked, |slot, _| {
            if let Stage::Running(group) = &mut slot.stage {
                group.tick();
                group.step_offered(&mut slot.machine);
            }
            slot.watch(context);
            Ok(())
        });
    }

    /// A leader looks at its copies.
    fn watch(&mut self, context: &Context) {
        let me = self.log.copy;
        let Some((group, Lead { copies, .. })) = self.leading_mut() else { return };
        copies.update(context.now, group.members(), group.committed(), |copy| group.matched(copy));
        copies.heard(me, context.now, context.label, group.pending_bytes());
    }

    /// Never in the meta group: from there a full node learns that it may delete a copy.
    fn is_held_back(&self, copy: CopyId, now: Duration) -> bool {
        let may_be = self.log.group != GroupId::Meta || planted::is(Fault::MetaGroupHeldBack);
        let leading = self.leading().filter(|_| may_be);
        leading.is_some_and(|(group, lead)| {
            lead.copies.is_held_back(copy, group.members(), now.saturating_sub(LATELY))
        })
    }

    /// Takes a message, whose sender's node has this label.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        message: Message,
        label: Label,
        asked: &mut Asked,
    ) {
        self.guard(now, asked, |slot, asked| {
            if let Stage::Lost(term) = slot.stage {
                slot.await_leader(term, &message, asked);
                return Ok(());
            }
            let is_held_back = slot.is_held_back(message.from, now);
            if let Some((group, Lead { copies, term, .. })) = slot.leading_mut()
                && message.term == *term
            {
                copies.heard(message.from, now, label, group.pending_bytes());
                if is_held_back {
                    // Its answer would make `raft` send more.
                    group.pause(message.from);
                    return Ok(());
                }
            }
            if let Stage::Running(group) = &mut slot.stage {
                group.step(message, &mut slot.machine);
                if let Some(term) = group.lost_in() {
                    (slot.stage, slot.loss) = (Stage::Closed(now), Some(Loss::Note(term)));
                }
            }
            Ok(())
        });
    }

    /// A leader of an earlier term may count on what this copy has lost. An answer from a later term makes the others elect again.
    fn await_leader(&mut self, term: u64, message: &Message, asked: &mut Asked) {
        if !matches!(message.body, Body::Heartbeat { .. }) {
            return;
        }
        if message.term > term {
            (self.stage, self.loss) = (Stage::Closed(Duration::ZERO), Some(Loss::Delete(term)));
        } else {
            let (from, to, body) =
                (self.log.copy, message.from, Body::Appended { index: 0, commit: 0 });
            let answer = Message { from, to, term: term.saturating_add(1), body };
            asked.messages.push((self.log.group, answer));
        }
    }

    pub(crate) fn done(&mut self, outcome: Outcome, context: &Context, asked: &mut Asked) {
        self.jobs = self.jobs.saturating_sub(1);
        self.guard(context.now, asked, |slot, asked| {
            match (&mut slot.stage, outcome) {
                (Stage::Busy, Outcome::Opened(Err(Unopened::Disk(why)))) => return Err(why.to_string()),
                (Stage::Busy, Outcome::Opened(Err(Unopened::Lost(term, why)))) => {
                    let why = format!(
                        "this copy has lost entries, and waits until the other copies elect a leader without its vote: {why}"
                    );
                    asked.events.push(Event::Failed { log: slot.log, why: why.clone() });
                    (slot.stage, slot.failure, slot.loss) = (Stage::Lost(term), Some(why), None);
                }
                (Stage::Busy, Outcome::Opened(Err(Unopened::BeyondRepair(why)))) => {
                    let why = format!(
                        "{why}; {} is lost too, so nothing tells how this node has voted: replace this node with an empty one",
                        slot.log.ends()
                    );
                    asked.events.push(Event::BeyondRepair(why.clone()));
                    (slot.stage, slot.failure) = (Stage::Closed(Duration::MAX), Some(why));
                }
                (Stage::Busy, Outcome::Opened(Ok(store))) => {
                    let mut store = *store;
                    slot.loss = None;
                    if slot.may_found && store.snapshot().is_none() && store.covers_loss(0) {
                        group::found(&mut store, slot.log.copy, slot.machine.first_state());
                    }
                    slot.stage = Stage::Replaying(Replay::new(store, &mut slot.machine)?.into());
                }
                (Stage::Busy, Outcome::Deleted(result)) => {
                    result.map_err(|why| why.to_string())?;
                    slot.stage = Stage::Deleted;
                }
                (Stage::Replaying(replay), Outcome::Read { records, .. }) => {
                    replay.take(records, &mut slot.machine)?;
                }
                (Stage::Running(group), Outcome::Read { index, records }) => {
                    group.fetched(index, records, context.buffers.read_ahead)?;
                }
                (Stage::Running(group), outcome) => group.done(outcome)?,
                // The job is from before a failure.
                _ => {}
            }
            Ok(())
        });
    }

    /// Does what follows from all that has happened.
    pub(crate) fn advance(&mut self, context: &Context, asked: &mut Asked) {
        if self.is_touched {
            self.guard(context.now, asked, |slot, asked| slot.proceed(context, asked));
            self.report(context, asked);
            self.is_touched = false;
        }
    }

    fn start(&mut self, work: Work, asked: &mut Asked) {
        self.jobs += 1;
        asked.jobs.push(Job { log: self.log, work });
    }

    fn proceed(&mut self, context: &Context, asked: &mut Asked) -> Result<(), String> {
        match std::mem::replace(&mut self.stage, Stage::Busy) {
            // Its log goes last: while that is there, a start knows what else to delete.
            Stage::Closed(from)
                if self.jobs == 0
                    && from <= context.now
                    && (!self.is_retired || self.machine.retire()) =>
            {
                self.start(
                    if self.is_retired { Work::Delete } else { Work::Open(self.loss) },
                    asked,
                );
            }
            Stage::Replaying(replay) if self.jobs == 0 => match replay.work() {
                Some(work) => {
                    self.start(work, asked);
                    self.stage = Stage::Replaying(replay);
                }
                None => {
                    let group = Group::new(self.log, *replay, context.seed, context.tuning)?;
                    self.stage = Stage::Running(group.into());
                }
            },
            other => self.stage = other,
        }
        let Stage::Running(group) = &mut self.stage else { return Ok(()) };
        let output = group.advance(&mut self.machine, context.label.level > Level::Ok)?;
        output.work.into_iter().for_each(|work| self.start(work, asked));
        let id = self.log.group;
        let messages = output.messages.into_iter().filter_map(|message| self.fit(message, context));
        asked.messages.extend(messages.map(|message| (id, message)));
        Ok(())
    }

    /// What the receiver of a message has room for.
    fn fit(&mut self, message: Message, context: &Context) -> Option<Message> {
        if !matches!(message.body, Body::Append { .. } | Body::Snapshot(_)) {
            return Some(message);
        }
        if self.is_held_back(message.to, context.now) {
            return None;
        }
        let Some((group, lead)) = self.leading_mut() else { return Some(message) };
        let room = lead.copies.lag_max(message.to, context.buffers.lag_beyond_room);
        group.fit(message, room)
    }

    /// Gives the command that lists this copy as a witness, or ends that, if one is due.
    pub(crate) fn follow_witnesses(&mut self, meta: &Meta) -> Option<Command> {
        let Stage::Running(group) = &mut self.stage else { return None };
        let GroupId::Shard(shard) = self.log.group else { return None };
        let unknown = |_| Witnesses { are_unknown: true, ..Witnesses::default() };
        let at = group
            .follow_witnesses(Witnesses::of(meta, shard).unwrap_or_else(unknown), &self.machine);
        Witnesses::change(meta, shard, self.log.copy, at)
    }

    /// Notes who leads, and tells the driver what it must know of a shard.
    fn report(&mut self, context: &Context, asked: &mut Asked) {
        let shard = if let GroupId::Shard(shard) = self.log.group { Some(shard) } else { None };
        if self.leading().is_none() {
            self.end_lead(asked);
            let Some(group) = self.group().filter(|group| group.is_leader()) else { return };
            let (term, copies) = (group.term(), Copies::new(self.log.copy, context.tuning));
            self.lead = Some(Lead { term, copies, told: None, calm_until: context.now });
            self.watch(context);
        }
        let Some((group, lead)) = self.leading_mut().filter(|(group, _)| group.serves()) else {
            return;
        };
        let (term, index) = (lead.term, group.confirmed());
        let event = |shard| match lead.told.replace(index) {
            None => Some(Event::Leads { shard, term }),
            Some(told) if told < index => {
                Some(Event::Committed { shard, to: Position { index, term } })
            }
            Some(_) => None,
        };
        let event = shard.and_then(event);
        if let Some(Event::Leads { .. }) = event {
            self.machine.set_lead(Some(term));
        }
        asked.events.extend(event);
    }
}
