//! What leaders do by themselves at each tick: change members, hand over, and place copies.

use super::Member;
use crate::group::{Group, HUNG_TICKS, Machine};
use crate::health::Slow;
use crate::id::{CopyId, GroupId, LogId, NodeId};
use crate::levels::{Level, Standing};
use crate::members::Members;
use crate::meta::{Command, Role};
use crate::place;
use crate::planted::{self, Fault};
use crate::slot::{LATELY, Lead, Slot};
use std::collections::BTreeSet;
use std::time::Duration;

/// After a handover that failed, a shard works for about a second before the next one.
const CALM: Duration = Duration::from_secs(2);
/// Chores that may get lost are repeated after so many ticks. Leaders are spread at the same pace.
const CHORE_TICKS: u64 = 10;
/// A leader whose disk has hung for so many ticks gives up without a successor.
const GIVE_UP_TICKS: u32 = HUNG_TICKS + 5;

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// Its disk hangs, or it is about to stop or to lose its vote. Any voter will do.
    Must,
    /// It is a witness. It needs a voter that is none.
    Witness,
    /// Its node is full, or its machine cannot serve. It needs a voter without trouble.
    Full,
    /// Its node is draining or leaving. It needs such a voter on an active node.
    Drains,
    /// It leads the meta group, which every node needs. It needs such a voter on a node that reaches more nodes.
    Reach,
    /// Its node is much slower than others. It needs such a voter on a node that is not.
    Slow(Slow),
    /// It leads more than its share. It needs such a voter on a warm node that leads two shards less than so many.
    Spread(usize),
}

/// What a leader does next.
#[derive(Debug, Default)]
struct Step {
    members: Option<Members>,
    successor: Option<CopyId>,
    /// Over a slow link, the successor may confirm the last entries only after one try has ended.
    tries_twice: bool,
    gives_up: bool,
}

fn take<M: Machine>(slot: &mut Slot<M>, step: Step, now: Duration) {
    let Some((group, lead)) = slot.leading_mut() else { return };
    if step.gives_up {
        group.step_down();
    } else if let Some(successor) = step.successor {
        group.hand_over(successor, step.tries_twice);
        lead.calm_until = now + if step.tries_twice { 2 * CALM } else { CALM };
    } else {
        group.change(step.members);
    }
}

impl<M: Machine> Member<M> {
    pub(super) fn steer(&mut self) {
        let (now, is_chore_time) = (self.context.now, self.ticks.is_multiple_of(CHORE_TICKS));
        if self.health.is_round_over(now) {
            self.health.end_round(now, &self.context.tuning);
            // All nodes write it, so there are times to compare.
            if self.health.needs_write() {
                self.chore(Command::Barrier);
            }
        }
        self.steer_meta();
        if self.ticks.is_multiple_of(2) {
            let meta = &self.meta.machine.meta;
            let due = Vec::from_iter(
                self.shards.values_mut().filter_map(|slot| slot.follow_witnesses(meta)),
            );
            due.into_iter().for_each(|command| self.chore(command));
        }
        self.handed.retain(|_, (_, at)| now < *at + CALM);
        let led = self.shards.values().filter(|slot| slot.leading().is_some());
        let led: Vec<LogId> = led.map(|slot| slot.log).collect();
        let mut spread = is_chore_time.then_some(Reason::Spread(led.len()));
        for log in led {
            let GroupId::Shard(shard) = log.group else { continue };
            let Some(leading @ (group, lead)) = self.shards.get(&log).and_then(Slot::leading)
            else {
                continue;
            };
            // The shard may have been begun again elsewhere. A copy runs on until it knows that durably, and must not join the new ones.
            let placement = self.meta().shards.get(&shard).filter(|of| !of.has_retired(log.copy));
            let target = placement.map(|placement| placement.target());
            let step = self.next_step(leading, log, target.as_ref(), spread);
            // Beside a witness, a former copy is needed until all others have the data.
            let witnesses = group.witnesses();
            let is_current = |copy| {
                witnesses.contains(copy) || lead.copies.keeps_up(copy, now.saturating_sub(LATELY))
            };
            let is_safe = !witnesses.are_unknown
                && (witnesses.all.is_empty() || group.members().all().all(is_current));
            let has_reached =
                group.is_settled() && is_safe && target.as_ref() == Some(group.members());
            let reached = placement.filter(|of| has_reached && of.reached != of.epoch);
            let reached = reached.filter(|of| {
                of.former.is_empty() || !self.needs_third_copy(group, log.group, group.members())
            });
            if let Some(epoch) = reached.map(|of| of.epoch).filter(|_| self.ticks.is_multiple_of(2))
            {
                self.chore(Command::Reached { shard, epoch });
            }
            spread = spread.filter(|_| step.successor.is_none());
            self.handed.extend(step.successor.map(|to| (log.group, (to.node, now))));
            self.shards.entry(log).and_modify(|slot| take(slot, step, now));
        }
        if is_chore_time
            && self.meta().nodes.get(&self.id()).is_some_and(|me| me.about != self.about)
        {
            self.chore(Command::Join(self.key, self.about.clone()));
        }
    }

    fn steer_meta(&mut self) {
        let Some(leading @ (group, lead)) = self.meta.leading() else { return };
        let (meta, me, now) = (self.meta(), self.id(), self.context.now);
        let keeps_up = |copy| lead.copies.keeps_up(copy, now.saturating_sub(LATELY));
        let target = place::meta_members(meta, group.members(), me, keeps_up);
        let step = self.next_step(leading, self.meta.log, Some(&target), None);
        let has_room = |node| self.level_of(node) == Some(Level::Ok);
        let is_out = |node: &NodeId| {
            meta.role(*node) == Some(Role::Leaving)
                && !group.members().votes(CopyId::of_meta(*node))
                && meta.shard_on(*node).is_none()
        };
        let left =
            || meta.nodes.keys().copied().find(is_out).map(|of| Command::SetRole(of, Role::Left));
        // Its plan must build on all that it has proposed.
        let is_free = group.is_settled() && group.applied().index == group.store().last_index();
        let plan = || place::next_placement(meta, has_room).or_else(left);
        if let Some(command) = (is_free
            || self.ticks.is_multiple_of(CHORE_TICKS) && group.is_settled())
        .then(plan)
        .flatten()
        {
            self.chore(command);
        }
        take(&mut self.meta, step, now);
    }

    /// Whether these members lack a second copy of some data. A witness's own frames may tell that before the meta group does.
    fn needs_third_copy(&self, group: &Group, id: GroupId, members: &Members) -> bool {
        let is_stuck =
            |node| self.level_of(node) >= Some(Level::Hard) && self.unfit(node).contains(&id);
        members.voters.len() < 3
            && members
                .voters
                .iter()
                .any(|copy| group.witnesses().contains(*copy) || is_stuck(copy.node))
    }

    /// The level of a node that is alive.
    pub(super) fn level_of(&self, node: NodeId) -> Option<Level> {
        let own = (node == self.id()).then_some(self.label);
        own.or_else(|| self.alive(node).map(|peer| peer.label)).map(|label| label.level)
    }

    fn next_step(
        &self,
        leading @ (group, lead): (&Group, &Lead),
        log: LogId,
        target: Option<&Members>,
        spread: Option<Reason>,
    ) -> Step {
        let (me, members, now) = (log.copy, group.members(), self.context.now);
        let is_unfit = self.shards.get(&log).is_some_and(|slot| slot.machine.is_unfit());
        // Followers get its heartbeats and entries as ever, so only the leader itself can notice.
        let stalled = group.store().writer.stalled_ticks();
        let stalled = if planted::is(Fault::HungLeaderStays) { 0 } else { stalled };
        let is_outgoing = !members.voters.contains(&me);
        let reason = if stalled >= HUNG_TICKS || is_outgoing || self.resigns {
            Some(Reason::Must)
        } else if group.witnesses().contains(me) {
            Some(Reason::Witness)
        } else if self.label.level >= Level::Hard || is_unfit {
            Some(Reason::Full)
        } else if self.meta().role(me.node).is_some_and(|role| role != Role::Active) {
            Some(Reason::Drains)
        } else if let Some(slow) = self.health.slow()
            && !planted::is(Fault::SlowLeaderStays)
        {
            Some(Reason::Slow(slow))
        } else {
            spread
        };
        let reach = (log.group == GroupId::Meta).then_some(Reason::Reach);
        let mut reasons = reason.into_iter().chain(reach).filter(|_| lead.calm_until <= now);
        let keeps_data = |target: &&Members| {
            members.is_joint()
                || target.voters.len() >= members.voters.len()
                || !self.needs_third_copy(group, log.group, target)
        };
        let keeps_up = |copy| lead.copies.keeps_up(copy, now.saturating_sub(LATELY));
        Step {
            // An outgoing leader leaves the end of a joint change to its successor, which saves an election.
            members: target
                .filter(|_| !is_outgoing)
                .filter(keeps_data)
                .and_then(|target| members.toward(target, keeps_up)),
            successor: reasons.find_map(|reason| self.successor(leading, log, target, reason)),
            tries_twice: self.health.slow() == Some(Slow::Responses),
            gives_up: stalled >= GIVE_UP_TICKS && !members.has_majority(|copy| copy == me),
        }
    }

    fn successor(
        &self,
        (group, lead): (&Group, &Lead),
        LogId { group: id, copy: me }: LogId,
        target: Option<&Members>,
        reason: Reason,
    ) -> Option<CopyId> {
        let since = self.context.now.saturating_sub(LATELY);
        let beat = |node| self.alive(node)?.beat.as_ref();
        // A beat does not show the handovers that are under way.
        let leads = |node| {
            let told = beat(node).into_iter().flat_map(|beat| &beat.leads).map(|of| of.group);
            let handed =
                self.handed.iter().filter(|(_, (to, _))| *to == node).map(|(group, _)| *group);
            told.chain(handed)
                .filter(|group| *group != GroupId::Meta)
                .collect::<BTreeSet<_>>()
                .len()
        };
        let is_well = |of: &Standing| {
            of.trouble.is_none() && beat(of.copy.node).is_none_or(|beat| !beat.unfit.contains(&id))
        };
        let is_witness = |of: &Standing| group.witnesses().contains(of.copy);
        let report = |of: &Standing| self.health.report_of(of.copy.node);
        let voters = lead.copies.standings().filter(|of| group.members().voters.contains(&of.copy));
        let able = voters.filter(|of| of.copy != me && lead.copies.keeps_up(of.copy, since));
        let fitting = able.filter(|of| {
            let (node, is_well) = (of.copy.node, is_well(of));
            let stays = self.meta().role(node) == Some(Role::Active)
                && target.is_none_or(|target| target.voters.contains(&of.copy));
            let is_warm =
                beat(node).is_some_and(|beat| beat.uptime >= self.context.tuning.warm_after);
            match reason {
                Reason::Must => true,
                Reason::Witness => !is_witness(of),
                Reason::Full => is_well,
                Reason::Drains => is_well && stays,
                Reason::Reach => {
                    is_well && stays && report(of).slow.is_none() && self.health.reaches_more(node)
                }
                Reason::Slow(slow) => {
                    // Followers write as much as their leader. But slow responses may come from leading, and would go round with it.
                    let may_relapse = slow == Slow::Responses && report(of).is_on_probation;
                    is_well && stays && !report(of).is_suspect && !may_relapse
                }
                Reason::Spread(own) => {
                    is_well && stays && of.is_in_sync && is_warm && leads(node) + 2 <= own
                }
            }
        });
        fitting
            .min_by_key(|of| {
                (is_witness(of), !is_well(of), report(of).is_suspect, leads(of.copy.node))
            })
            .map(|of| of.copy)
    }
}
