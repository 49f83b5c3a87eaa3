//! Commands for the meta group. Any node takes them, and passes each to the leader once. It learns the result when it applies the
//! entry itself, so it always shows what it has confirmed.

use super::{Event, Member};
use crate::group::Machine;
use crate::id::{NodeId, Position, ShardId};
use crate::meta::{Command, Meta, Refused};
use crate::place;
use crate::tuning::TICK;
use crate::wire::{self, Part};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a request waits for a leader and its result.
const WAIT: Duration = Duration::from_secs(5);
/// How long a leader that was replaced has to decline a request.
const WAIT_FOR_DECLINE: Duration = Duration::from_secs(1);
/// The most requests that wait.
const WAITING_MAX: usize = 1_024;
/// The number of commands whose result nobody waits for.
const CHORE: u64 = 0;

/// Names a command until [`Event::Decided`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request(u64);

/// Why a request is not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// It was not done.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// It was not done. It may be tried again.
    #[error("the cluster has no leader to accept the request; a majority of its nodes must be up")]
    Unavailable,
    /// It may or may not take effect.
    #[error("the cluster did not confirm the request; it may still take effect")]
    Unknown,
}

/// An entry of the meta group.
#[derive(Serialize, Deserialize)]
struct Proposal {
    from: NodeId,
    number: u64,
    command: Command,
}

/// The meta group's machine.
#[derive(Debug)]
pub(crate) struct Agreed {
    pub(crate) meta: Meta,
    me: NodeId,
    /// The results of this node's requests.
    results: Vec<(u64, Result<u64, Refused>)>,
}

impl Agreed {
    pub(crate) fn new(me: NodeId) -> Self {
        Self { meta: Meta::default(), me, results: Vec::new() }
    }
}

impl Machine for Agreed {
    fn restore(&mut self, _: Position, state: &Bytes) -> Result<(), String> {
        self.meta = wire::decode("the cluster's state", state).map_err(|why| why.0)?;
        Ok(())
    }

    fn apply(&mut self, _: Position, data: &Bytes) -> Result<(), String> {
        let Proposal { from, number, command } =
            wire::decode("a command", data).map_err(|why| why.0)?;
        let result = self.meta.apply(command);
        self.results.extend((from == self.me).then_some((number, result)));
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        wire::encode(&self.meta, Vec::new()).into()
    }
}

#[derive(Debug)]
struct Waiting {
    command: Command,
    until: Duration,
    /// When it may be sent. None once a leader may have it.
    due: Option<Duration>,
    /// The term and the time of its last sending.
    sent: (u64, Duration),
}

impl Waiting {
    /// Had its leader committed it, it would have been applied before any entry of a later term.
    fn is_lost(&self, applied_term: u64, now: Duration) -> bool {
        let (term, at) = self.sent;
        self.due.is_none() && applied_term > term && now >= at + WAIT_FOR_DECLINE
    }
}

#[derive(Debug)]
pub(super) struct Requests {
    last: u64,
    waiting: BTreeMap<u64, Waiting>,
}

impl Requests {
    /// Numbers begin at random, so that no result from before a restart is taken for a new request's.
    pub(super) const fn new(seed: u64) -> Self {
        Self { last: seed >> 1, waiting: BTreeMap::new() }
    }

    pub(super) fn declined(&mut self, number: u64, now: Duration) {
        self.waiting.entry(number).and_modify(|waiting| waiting.due = Some(now + TICK));
    }
}

impl<M: Machine> Member<M> {
    /// Asks the cluster for a change. [`Event::Decided`] follows within five seconds.
    ///
    /// # Errors
    /// It is too large, or too many wait. Nothing was done.
    pub fn request(&mut self, now: Duration, command: Command) -> Result<Request, RequestError> {
        command.check()?;
        let Requests { last, waiting } = &mut self.requests;
        if waiting.len() >= WAITING_MAX {
            return Err(RequestError::Unavailable);
        }
        *last += 1;
        waiting
            .insert(*last, Waiting { command, until: now + WAIT, due: Some(now), sent: (0, now) });
        Ok(Request(*last))
    }

    /// The commands for an operator's move, to be requested in this order.
    ///
    /// # Errors
    /// It does not fit what this node knows.
    #[doc(hidden)]
    pub fn plan_move(
        &self,
        shard: ShardId,
        from: NodeId,
        to: NodeId,
    ) -> Result<Vec<Command>, Refused> {
        place::manual_move(self.meta(), shard, (from, to), self.level_of(from).is_some())
    }

    /// A command that its sender repeats for as long as it is needed.
    pub(super) fn chore(&mut self, command: Command) {
        self.pass_on(CHORE, command);
    }

    /// Whether there was a leader to pass it to.
    fn pass_on(&mut self, number: u64, command: Command) -> bool {
        match self.meta.group().and_then(|group| group.leader()) {
            None => return false,
            Some(leader) if leader.node == self.id() => {
                self.take_request(leader.node, number, command)
            }
            Some(leader) => self.peers.send(leader.node, Part::Request(number, command)),
        }
        true
    }

    pub(super) fn take_request(&mut self, from: NodeId, number: u64, command: Command) {
        if let Some((group, _)) = self.meta.leading_mut()
            && !group.is_handing_over()
            && group.pending_bytes() < self.context.tuning.pending_bytes
            && command.check().is_ok()
        {
            group.propose(wire::encode(&Proposal { from, number, command }, Vec::new()).into());
        } else if from == self.id() {
            self.requests.declined(number, self.context.now);
        } else {
            self.peers.send(from, Part::Declined(number));
        }
    }

    pub(super) fn send_requests(&mut self) {
        let (now, term) = (self.context.now, self.meta.group().map_or(0, |group| group.term()));
        let is_due = |waiting: &Waiting| waiting.due.is_some_and(|due| due <= now);
        let all = self.requests.waiting.iter().filter(|(_, waiting)| is_due(waiting));
        for number in all.map(|(number, _)| *number).collect::<Vec<_>>() {
            let Some(waiting) = self.requests.waiting.get_mut(&number) else { continue };
            (waiting.due, waiting.sent) = (None, (term, now));
            let command = waiting.command.clone();
            if !self.pass_on(number, command) {
                self.requests.declined(number, now);
            }
        }
    }

    pub(super) fn decide_requests(&mut self) {
        for (number, result) in self.meta.machine.results.drain(..) {
            if self.requests.waiting.remove(&number).is_some() {
                self.asked.events.push(Event::Decided(Request(number), result.map_err(Into::into)));
            }
        }
        self.give_up(self.context.now);
    }

    pub(super) fn end_requests(&mut self) {
        self.give_up(Duration::MAX);
    }

    fn give_up(&mut self, now: Duration) {
        let term = self.meta.group().map_or(0, |group| group.applied().term);
        let is_over = |of: &Waiting| of.until <= now || of.is_lost(term, now);
        for (number, waiting) in self.requests.waiting.extract_if(.., |_, of| is_over(of)) {
            let error = if waiting.due.is_some() {
                RequestError::Unavailable
            } else {
                RequestError::Unknown
            };
            self.asked.events.push(Event::Decided(Request(number), Err(error)));
        }
    }
}
