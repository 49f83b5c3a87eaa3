//! What users and operators do to a world, and what they are told.

use crate::chain;
use crate::world::{CALM, ROOMY, World};
use plimsoll_cluster::disk::Disk;
use plimsoll_cluster::id::{GroupId, LogId, NodeId, Position, ShardId};
use plimsoll_cluster::member::{CatchUp, Class, Event, Refusal, Request, RequestError, View};
use plimsoll_cluster::meta::{Command, Role};
use plimsoll_cluster::{Member, TICK};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Users {
    last_id: u64,
    /// What each machine has proposed in each shard, and not heard of.
    proposed: BTreeMap<(usize, ShardId), VecDeque<(Position, u64)>>,
    requests: BTreeMap<(usize, Request), Command>,
    /// When each shard has last confirmed an entry.
    pub(crate) confirmed_at: BTreeMap<ShardId, Duration>,
    pub(crate) last_decision: Option<Result<u64, RequestError>>,
}

impl Users {
    pub(crate) fn forget(&mut self, host: usize) {
        self.proposed.retain(|(at, _), _| *at != host);
        self.requests.retain(|(at, _), _| *at != host);
    }
}

impl World {
    pub(crate) fn member(&self, host: usize) -> &Member<chain::Chain> {
        self.hosts[host].member.as_ref().expect("the machine is down")
    }

    /// The machines that run, and have joined.
    pub(crate) fn running(&self) -> impl Iterator<Item = usize> + use<> {
        let runs =
            |at: &usize| self.hosts[*at].member.is_some() && self.hosts[*at].paused <= self.now;
        (0..self.hosts.len()).filter(runs).collect::<Vec<_>>().into_iter()
    }

    pub(crate) fn host_of(&self, node: NodeId) -> usize {
        self.hosts.iter().position(|host| host.id() == Some(node)).expect("no machine is that node")
    }

    /// The machines that think they lead a shard.
    pub(crate) fn leaders(&self, shard: ShardId) -> Vec<usize> {
        let leads = |at: &usize| {
            self.member(*at).admit(shard, Class::Acknowledge, 1) != Err(Refusal::NotLeader)
        };
        self.running().filter(leads).collect()
    }

    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.oracle.meta().iter().flat_map(|meta| meta.shards.keys().copied()).collect()
    }

    /// Proposes at every machine that thinks it leads. Gives the answer of the last one.
    pub(crate) fn propose(
        &mut self,
        shard: ShardId,
        class: Class,
        more: usize,
    ) -> Result<(), Refusal> {
        let mut answer = Err(Refusal::NotLeader);
        for at in self.leaders(shard) {
            self.users.last_id += 1;
            let (id, member) = (self.users.last_id, self.hosts[at].member.as_mut().unwrap());
            chain::DATA.with_borrow_mut(|data| {
                data.published.extend((class == Class::Publish).then_some(id))
            });
            answer = member.propose(shard, class, chain::entry(shard, id, more)).map(|position| {
                self.users.proposed.entry((at, shard)).or_default().push_back((position, id));
            });
            self.turn_soon(at);
        }
        answer
    }

    pub(crate) fn request(&mut self, at: usize, command: Command) {
        self.say(at, format_args!("is asked for {command:?}"));
        let clock = self.clock(at);
        let request = self.hosts[at].member.as_mut().unwrap().request(clock, command.clone());
        self.users.requests.insert((at, request.expect("a request is not taken")), command);
        self.turn_soon(at);
    }

    /// Changes a value as this machine knows it.
    pub(crate) fn put(&mut self, at: usize, name: &str) {
        self.users.last_id += 1;
        let expected = self.member(at).meta().values.get(name).map(|value| value.revision);
        let value = Some(chain::entry(ShardId(u32::MAX), self.users.last_id, 0));
        self.request(at, Command::Put { name: name.to_owned(), expected, value });
    }

    /// Waits for the result of the last request.
    pub(crate) fn decision(&mut self) -> Result<u64, RequestError> {
        self.wait("a request has no result", Duration::from_millis(5_200), |world| {
            world.users.requests.is_empty()
        });
        self.users.last_decision.take().unwrap()
    }

    pub(crate) fn wait(&mut self, complaint: &str, most: Duration, holds: impl Fn(&Self) -> bool) {
        let until = self.now + most;
        while !holds(self) {
            assert!(self.now < until, "{complaint}");
            self.run_for(TICK / 2);
        }
    }

    pub(crate) fn take_event(&mut self, at: usize, event: Event) {
        self.say(at, format_args!("{event:?}"));
        let Some(member) = &self.hosts[at].member else { return };
        match event {
            Event::Leads { .. } => {}
            Event::Committed { shard, to } => {
                let proposed = self.users.proposed.entry((at, shard)).or_default();
                while let Some((position, id)) =
                    proposed.pop_front_if(|(of, _)| of.index <= to.index)
                {
                    assert_eq!(position.term, to.term, "a proposal has outlived its term");
                    let is_alone = || voters(&member.view(), shard) == Some(1);
                    self.oracle.confirmed(shard, position, id, is_alone);
                    self.users.confirmed_at.insert(shard, self.now);
                }
            }
            Event::Deposed { shard, .. } => _ = self.users.proposed.remove(&(at, shard)),
            Event::Decided(request, result) => {
                let command =
                    self.users.requests.remove(&(at, request)).expect("a request ends twice");
                if let Command::Put { name, value: Some(value), .. } = command {
                    match &result {
                        Ok(revision) => {
                            let shown = member.meta().values.get(&name).map(|value| value.revision);
                            assert!(
                                shown >= Some(*revision),
                                "a node does not show what it has confirmed"
                            );
                        }
                        Err(RequestError::Unknown) => {}
                        Err(_) => self.oracle.not_put(chain::name_of(&value).unwrap().1),
                    }
                }
                self.users.last_decision = Some(result);
            }
            Event::Failed { log, why } => {
                let is_of_disk =
                    ["Input/output error", "No space"].iter().any(|of| why.contains(of));
                let drive = &self.hosts[at].drive;
                // A repair waits for room, and tries again.
                let is_loss = drive.is_harmed
                    && ["has lost entries", "the disk is full"].iter().any(|of| why.contains(of));
                // A start may pass an old placement, and make a deleted copy again. That must not count as what it was.
                let is_made_again = why.contains("has lost entries")
                    && drive.retired.borrow().contains(&log.to_string());
                assert!(
                    drive.has_failed && is_of_disk || is_loss || is_made_again,
                    "{log} fails: {why}"
                );
            }
            Event::BeyondRepair(why) => panic!("no fault harms a log and its note: {why}"),
            Event::Left => self.lose(at),
        }
    }

    /// Why the cluster is not at rest, with every copy where it should be and in one state.
    fn unrest(&self) -> Option<&'static str> {
        let Some(meta) = self.oracle.meta() else { return Some("there is no cluster") };
        let present = meta.nodes.iter().filter(|(_, node)| node.role != Role::Left);
        let hosts: Vec<_> = self.hosts.iter().filter(|host| !host.is_gone).collect();
        let members: Vec<_> = hosts.iter().filter_map(|host| host.member.as_deref()).collect();
        if present.clone().any(|(_, node)| node.role == Role::Leaving) {
            return Some("a node does not leave");
        }
        if members.len() != hosts.len() || members.len() != present.count() {
            return Some("a node does not join, or does not hear that it has left");
        }
        if members.iter().any(|member| member.meta() != meta) || !self.users.requests.is_empty() {
            return Some("a node does not catch up in the meta group");
        }
        let copies = members.len().min(3);
        if meta.shards.values().any(|of| of.reached != of.epoch || of.copies.len() != copies) {
            return Some("a shard does not get its copies");
        }
        // If all nodes but two share a zone and those two do not, only three voters survive the loss of any zone.
        let is_alone =
            |zone: &str| zone.is_empty() || hosts.iter().filter(|of| of.zone == zone).count() == 1;
        let shared = Vec::from_iter(hosts.iter().map(|of| &of.zone).filter(|of| !is_alone(of)));
        let is_lopsided =
            shared.len() + 2 == hosts.len() && shared.iter().all(|of| *of == shared[0]);
        let voters = ((members.len() - 1) | 1).min(if is_lopsided { 3 } else { 5 });
        for (host, member) in hosts.iter().zip(&members) {
            let view = member.view();
            let of_meta = view.copies.values().next().and_then(|copy| copy.applied.as_ref());
            if of_meta.is_none_or(|(_, of)| {
                (of.voters.len(), of.all().count()) != (voters, members.len())
            }) {
                return Some("the meta group does not get its members");
            }
            if view.groups.len() != meta.shards.len() + 1 {
                return Some("a node sees no leader of a group");
            }
            if view.copies.values().any(|copy| copy.trouble.is_some()) {
                return Some("a copy is not repaired");
            }
            let logs = host.drive.list().unwrap_or_default();
            let held =
                BTreeSet::from_iter(logs.iter().filter_map(|log| LogId::owning(log, member.id())))
                    .len();
            let own = meta
                .shards
                .iter()
                .filter(|(_, of)| of.copies.iter().any(|of| of.node == member.id()));
            if held != own.clone().count() {
                return Some("a copy is not made, or not deleted");
            }
            for (shard, placement) in own {
                let members = applied(&view, *shard).map(|(_, members)| &members.voters);
                let state = member.machine(*shard).map(|chain| chain.hash);
                if members != Some(&placement.copies) || state != Some(self.oracle.state_of(*shard))
                {
                    return Some("a copy does not catch up");
                }
            }
        }
        None
    }

    /// Waits until the cluster is at rest, and each shard has confirmed another publish.
    pub(crate) fn settle(&mut self) {
        self.settle_with(|_| false);
    }

    /// The same. When the time is up, `help` may do what only an operator can. If it says that it has, the time begins again.
    pub(crate) fn settle_with(&mut self, help: fn(&mut Self) -> bool) {
        let (begun, until) = (self.now, self.now + Duration::from_secs(60));
        loop {
            let is_open =
                |shard: &ShardId| self.users.confirmed_at.get(shard).is_none_or(|at| *at <= begun);
            let open: Vec<_> = self.shards().into_iter().filter(is_open).collect();
            open.iter().for_each(|shard| _ = self.propose(*shard, Class::Publish, 0));
            self.run_for(2 * TICK);
            let unrest = self.unrest().or((!open.is_empty()).then_some("a shard takes no publish"));
            let is_done =
                |at| self.member(at).catch_up().values().all(|state| *state == CatchUp::Done);
            let is_behind = || !self.running().into_iter().all(is_done);
            let unrest =
                unrest.or_else(|| is_behind().then_some("a node never says that it has caught up"));
            let Some(unrest) = unrest else { break };
            if self.now >= until {
                if help(self) {
                    return self.settle();
                }
                for at in self.running() {
                    self.say(
                        at,
                        format_args!("{:?}\n{:?}", self.member(at).meta(), self.member(at).view()),
                    );
                }
                panic!("{unrest}");
            }
        }
        self.oracle.end();
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        (self.weather, self.lagging) = (CALM, None);
        self.cut.clear();
        for at in 0..self.hosts.len() {
            let host = &mut self.hosts[at];
            (host.label, host.hangs, host.slowness) = (ROOMY, Duration::ZERO, Duration::ZERO);
            host.drive.set_full(false);
            self.start(at);
        }
    }

    /// Cuts a machine off: what it sends, what it is sent, or both.
    pub(crate) fn isolate(&mut self, at: usize, outgoing: bool, incoming: bool) {
        for other in 0..self.hosts.len() {
            self.cut.extend(outgoing.then_some((at, other)));
            self.cut.extend(incoming.then_some((other, at)));
        }
    }
}

type Applied = (Position, plimsoll_cluster::members::Members);

pub(crate) fn applied(view: &View, shard: ShardId) -> Option<&Applied> {
    let (_, copy) = view.copies.iter().rfind(|(log, _)| log.group == GroupId::Shard(shard))?;
    copy.applied.as_ref()
}

/// The fewest voters that a copy's next commit may have needed: a change may have come into force since.
fn voters(view: &View, shard: ShardId) -> Option<usize> {
    let (_, members) = applied(view, shard)?;
    Some(if members.outgoing.is_empty() { members.voters.len() } else { members.outgoing.len() })
}
