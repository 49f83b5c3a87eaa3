//! Groups: a *follower* waits until all of its *members* are done.
//!
//! A [`Change`] says where they are. From then on the ordinary events count them, so no end of a message is ever stored without its count.

mod admit;
mod bounds;
mod change;
mod hold;
mod returns;
mod show;

pub(crate) use admit::{Claims, Verdict};
pub(crate) use bounds::Room;
pub(crate) use change::{Change, Joiner, KIND};

use super::tracked::{State, Tracked};
use super::{Phase, Queue};
use crate::api::Seq;
use crate::api::group::{Definition, Keep, Name};
use crate::event::{DeliveredItem, DeliveryId, End, Event, Place};
use std::collections::{BTreeMap, BTreeSet};

/// Where one index of a group stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    Absent,
    Stored,
    Acked,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Follower {
    /// With its size.
    At(Place, u32),
    /// After a restore, until its record is read.
    Unplaced,
    /// Its waiting members have yet to go.
    Cancelled,
    /// It has moved to another queue, and a redrive may bring it back.
    Away,
    /// Only the name is kept.
    Gone,
}

/// Members whose offsets and indexes are both consecutive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    group: Seq,
    index: usize,
    count: usize,
}

impl Run {
    fn members(self, first: Place) -> impl Iterator<Item = (usize, Place)> {
        let place = move |nth| Place { offset: first.offset.plus(nth as u64), ..first };
        (0..self.count).map(move |nth| (self.index + nth, place(nth)))
    }
}

#[derive(Debug)]
struct Group {
    of: Definition,
    follower: Follower,
    /// Its follower is neither finished nor dead.
    is_open: bool,
    /// Its last member was acknowledged while its follower was dead, or in flight with earlier counts.
    is_mended: bool,
    /// A member has failed since this follower was stored. Snapshots lack this.
    has_new_failure: bool,
    marks: Vec<Mark>,
    /// How many have each mark.
    counts: [usize; 4],
    /// Where its runs begin.
    runs: BTreeSet<Place>,
}

impl Group {
    const fn place(&self) -> Option<Place> {
        if let Follower::At(place, _) = self.follower { Some(place) } else { None }
    }

    const fn count(&self, mark: Mark) -> usize {
        self.counts[mark as usize]
    }

    const fn undone(&self) -> usize {
        self.count(Mark::Absent) + self.count(Mark::Stored)
    }

    /// Still known when its marks are gone.
    const fn lacks_members(&self) -> bool {
        self.count(Mark::Absent) > 0
    }

    /// Its absent members were counted as failed, and it has given up its name.
    const fn is_abandoned(&self) -> bool {
        self.of.name[0] == 0
    }

    fn keeps_name(&self, queue: &Queue, wall_ms: u64) -> bool {
        self.is_open || is_kept(&self.of, queue, wall_ms)
    }
}

fn is_kept(of: &Definition, queue: &Queue, wall_ms: u64) -> bool {
    match of.keep {
        Keep::No => false,
        Keep::Parent(seq) => queue.find(seq).is_some(),
        Keep::Until(end_ms) => wall_ms < end_ms,
    }
}

/// The key of a name as one job uses it.
const fn shared_name(of: &Definition) -> Name {
    [of.name[0], of.name[1] ^ of.origin]
}

/// Those of one queue, each by the id of its follower.
#[derive(Debug, Default)]
pub(super) struct Groups {
    all: BTreeMap<Seq, Group>,
    names: BTreeMap<Name, Seq>,
    /// By [`shared_name`]: another's group that a job was given as a duplicate. Its retry gets the same, even after that has ended.
    shared: BTreeMap<Name, (Seq, Definition)>,
    runs: BTreeMap<Place, Run>,
    /// Their followers may be due.
    complete: BTreeSet<Seq>,
    cancelled: BTreeSet<Seq>,
    /// Followers that are to be cancelled, because their parents were, or because they are replaced.
    orphans: BTreeSet<Seq>,
    /// Outermost groups with members that are held past their delays.
    holding: BTreeSet<Seq>,
    /// No message has left without an event since all were last looked at.
    pub(super) is_checked: bool,
    /// Ends of groups and shared names that a crash may undo, until so many events are durable.
    ending: Vec<(Seq, Name, Option<u64>)>,
    claims: Claims,
    sums: bounds::Sums,
}

impl Groups {
    /// Takes a group in, and forgets what it no longer needs.
    fn put(&mut self, queue: &Queue, id: Seq, mut group: Group) {
        let is_open = match group.follower {
            Follower::At(place, _) => queue.phase(place) != Phase::Over,
            other => other == Follower::Unplaced,
        };
        if std::mem::replace(&mut group.is_open, is_open) && !is_open {
            self.ending.push((id, group.of.name, None));
        }
        let is_needed = || group.keeps_name(queue, 0) || self.shared.values().any(|of| of.0 == id);
        match group.follower {
            Follower::Gone if !is_needed() => return self.drop_members(&mut group),
            Follower::Gone => self.drop_members(&mut group),
            Follower::Cancelled => _ = self.cancelled.insert(id),
            _ => self.complete.extend((group.undone() == 0).then_some(id)),
        }
        self.names.entry(group.of.name).and_modify(|of| *of = id.max(*of)).or_insert(id);
        self.sums.change(&group, usize::saturating_add);
        self.all.insert(id, group);
    }

    fn take(&mut self, id: Seq) -> Option<Group> {
        let group = self.all.remove(&id)?;
        self.sums.change(&group, usize::saturating_sub);
        self.cancelled.remove(&id);
        if self.names.get(&group.of.name) == Some(&id) {
            self.names.remove(&group.of.name);
        }
        Some(group)
    }

    fn drop_members(&mut self, group: &mut Group) {
        group.marks = Vec::new();
        for first in std::mem::take(&mut group.runs) {
            self.runs.remove(&first);
        }
    }

    fn set_follower(&mut self, queue: &Queue, id: Seq, follower: Follower) {
        if let Some(group) = self.take(id) {
            self.put(queue, id, Group { follower, ..group });
        }
    }

    /// A message has changed that may be a follower.
    fn check_follower(&mut self, queue: &Queue, id: Seq, if_finished: Follower) {
        let Some(group) = self.all.get(&id) else { return };
        let Some(place) = group.place() else { return };
        let follower = match if_finished {
            _ if !queue.is_finished(place) => group.follower,
            Follower::Away if !group.can_be_mended() => Follower::Gone,
            other => other,
        };
        self.set_follower(queue, id, follower);
    }

    /// Where the run of a member begins, that run, and its index.
    fn member_at(&self, place: Place) -> Option<(Place, Run, usize)> {
        let (first, run) =
            self.runs.range(..=place).next_back().filter(|of| of.0.band == place.band)?;
        let nth = usize::try_from(place.offset.0 - first.offset.0).ok()?;
        (nth < run.count).then(|| (*first, *run, run.index + nth))
    }

    fn set(&mut self, id: Seq, index: usize, mark: Mark) {
        let Some(group) = self.all.get_mut(&id).filter(|of| index < of.marks.len()) else { return };
        group.counts[std::mem::replace(&mut group.marks[index], mark) as usize] -= 1;
        group.counts[mark as usize] += 1;
        self.complete.extend((group.undone() == 0).then_some(id));
    }

    /// Gives the member at this place a mark, if there is one, and returns its group.
    fn mark(&mut self, place: Place, mark: Mark) -> Option<Seq> {
        let (first, run, index) = self.member_at(place)?;
        let group = self.all.get(&run.group)?;
        // A redrive does not reopen a complete group: its follower may be running.
        if *group.marks.get(index)? == Mark::Acked || mark == Mark::Stored && group.undone() == 0 {
            return None;
        }
        self.set(run.group, index, mark);
        let group = self.all.get_mut(&run.group)?;
        let is_cancelled = group.follower == Follower::Cancelled;
        let is_final = |of: &Mark| *of == Mark::Acked || is_cancelled && *of == Mark::Failed;
        if group.marks.get(run.index..run.index + run.count)?.iter().rev().all(is_final) {
            group.runs.remove(&first);
            self.runs.remove(&first);
        }
        Some(run.group)
    }

    fn fail_where(&mut self, has_failed: impl Fn(Place) -> bool) {
        let members = || {
            self.runs.iter().flat_map(|(first, run)| {
                run.members(*first).map(|(index, place)| ((run.group, index), place))
            })
        };
        let is_stored = |(id, index): (Seq, usize)| {
            self.all.get(&id).is_some_and(|group| group.marks.get(index) == Some(&Mark::Stored))
        };
        let mut failed = BTreeMap::new();
        failed.extend(members().filter(|(member, place)| is_stored(*member) && has_failed(*place)));
        // A member that has come back from a dead-letter queue has two places.
        for (member, place) in members() {
            if failed.contains_key(&member) && !has_failed(place) {
                failed.remove(&member);
            }
        }
        for place in failed.into_values() {
            self.mark(place, Mark::Failed);
        }
    }

    fn end_where(&mut self, queue: &Queue, is_gone: impl Fn(Follower) -> bool) {
        let gone = self.all.iter().filter(|(_, of)| is_gone(of.follower));
        for id in Vec::from_iter(gone.map(|(id, _)| *id)) {
            self.set_follower(queue, id, Follower::Gone);
        }
    }

    /// For messages that have left without being named.
    fn check_all(&mut self, queue: &Queue) {
        self.end_where(
            queue,
            |of| matches!(of, Follower::At(place, _) if queue.is_finished(place)),
        );
        self.fail_where(|place| queue.phase(place) == Phase::Over);
    }

    fn keeps(&mut self) -> impl Iterator<Item = &mut Keep> {
        let own = self.all.values_mut().map(|one| &mut one.of.keep);
        own.chain(self.shared.values_mut().map(|one| &mut one.1.keep))
    }

    fn keep_for_moved(&mut self, items: &[DeliveryId]) {
        let moved = BTreeSet::from_iter(items.iter().map(|of| of.seq));
        for keep in self.keeps() {
            if matches!(keep, Keep::Parent(seq) if moved.contains(seq)) {
                *keep = Keep::MOVED;
            }
        }
    }

    /// These messages are gone without an ack, so the members that they have not published count as failed. Gives their followers
    /// that waited for such members, directly or through inner groups.
    fn abandon(&mut self, queue: &Queue, parents: &BTreeSet<Seq>) -> BTreeSet<Seq> {
        let (mut roots, mut lacking) = (BTreeMap::new(), Vec::new());
        let has_left = |keep: &Keep| matches!(keep, Keep::Parent(seq) if parents.contains(seq));
        let is_gone = |keep: &Keep| {
            has_left(keep) || matches!(keep, Keep::Parent(seq) if queue.find(*seq).is_none())
        };
        let mut sharers = BTreeMap::<Seq, Vec<Keep>>::new();
        for (id, of) in self.shared.values() {
            sharers.entry(*id).or_default().push(of.keep);
        }
        // An outer group comes before its inner ones.
        for (id, group) in &self.all {
            let Follower::At(place, _) = group.follower else { continue };
            let root = match group.of.keep {
                Keep::Parent(_) => {
                    // Any job that shares it can still complete it.
                    let jobs = || sharers.get(id).into_iter().flatten().chain([&group.of.keep]);
                    (jobs().any(has_left) && jobs().all(is_gone)).then_some(*id)
                }
                _ => self.member_at(place).and_then(|of| roots.get(&of.1.group).copied()),
            };
            if let Some(root) = root.filter(|_| queue.awaits_members(place)) {
                roots.insert(*id, root);
                lacking.extend(group.lacks_members().then_some((*id, root)));
            }
        }
        for (id, _) in &lacking {
            let marks = self.all[id].marks.clone().into_iter().enumerate();
            marks
                .filter(|of| of.1 == Mark::Absent)
                .for_each(|of| self.set(*id, of.0, Mark::Failed));
        }
        // As a duplicate, a later job with that name would take the failed members for stored.
        for id in lacking.iter().flat_map(|of| [of.0, of.1]) {
            if let Some(mut group) = self.take(id) {
                group.of.name = [0, id.0];
                self.put(queue, id, group);
            }
        }
        lacking.into_iter().map(|of| of.1).collect()
    }

    fn count(&mut self, queue: &Queue, event: &Event) {
        if let Event::Moved { items, .. } = event {
            self.keep_for_moved(items);
        }
        let (mark, if_finished) = match event {
            Event::Ended { end: End::Acked, .. } => (Mark::Acked, Follower::Gone),
            Event::Redriven { .. } => (Mark::Stored, Follower::Gone),
            Event::Withdrawn { to: None, .. } => (Mark::Failed, Follower::Cancelled),
            Event::Moved { .. } => (Mark::Failed, Follower::Away),
            Event::Purged { .. } => return self.check_all(queue),
            _ => (Mark::Failed, Follower::Gone),
        };
        let mut gone = BTreeSet::new();
        let one = |id: &DeliveryId| {
            let has_happened = match mark {
                Mark::Acked => queue.is_finished(id.place),
                _ => (queue.phase(id.place) == Phase::Over) == (mark == Mark::Failed),
            };
            if has_happened {
                if let Some(group) = self.mark(id.place, mark).and_then(|id| self.all.get_mut(&id))
                {
                    group.has_new_failure |= mark == Mark::Failed;
                    let has_counts =
                        |place| matches!(queue.phase(place), Phase::InFlight | Phase::Over);
                    group.is_mended = group.count(Mark::Acked) == group.of.size
                        && group.place().is_some_and(has_counts);
                }
                if let (Mark::Stored, Some(own)) = (mark, self.all.get_mut(&id.seq)) {
                    own.is_mended = false;
                }
                self.check_follower(queue, id.seq, if_finished);
                if mark == Mark::Failed && id.attempt > 0 && queue.is_finished(id.place) {
                    gone.insert(id.seq);
                }
            }
        };
        match event {
            Event::Ended { items, .. }
            | Event::Redriven { items, .. }
            | Event::Moved { items, .. } => {
                items.iter().for_each(one);
            }
            Event::Removed { items, .. } | Event::Withdrawn { items, .. } => {
                items.iter().map(|of| &of.id).for_each(one);
            }
            _ => {}
        }
        if !gone.is_empty() {
            let orphans = self.abandon(queue, &gone);
            if if_finished == Follower::Cancelled {
                self.orphans.extend(orphans);
            }
        }
    }

    /// Up to `max` orphans, or members of a cancelled group, that wait. A group that has none left is forgotten.
    fn next_cancelled(&mut self, queue: &Queue, max: usize) -> Option<Vec<Place>> {
        let waits_at = |id: &Seq| {
            let place = self.all.get(id)?.place()?;
            queue.leaving(*id, place, 0).map(|_| place)
        };
        self.orphans.retain(|id| waits_at(id).is_some());
        if !self.orphans.is_empty() {
            return Some(self.orphans.iter().filter_map(waits_at).take(max).collect());
        }
        for id in self.cancelled.clone() {
            let group = self.all.get(&id)?;
            let runs = group.runs.iter().filter_map(|at| Some(self.runs.get(at)?.members(*at)));
            let waiting = runs.flatten().filter(|(index, place)| {
                group.marks.get(*index) == Some(&Mark::Stored)
                    && queue.leaving(id, *place, 0).is_some()
            });
            let places = Vec::from_iter(waiting.map(|of| of.1).take(max));
            if !places.is_empty() {
                return Some(places);
            } else if !self.claims.has_members_of(id) {
                self.set_follower(queue, id, Follower::Gone);
            }
        }
        None
    }
}

impl Queue {
    fn with_groups<T>(&mut self, change: impl FnOnce(&mut Groups, &Self) -> T) -> Option<T> {
        let mut groups = self.groups.take()?;
        let result = change(&mut groups, self);
        self.groups = Some(groups);
        Some(result)
    }

    /// The followers and parents of its groups.
    pub(super) fn needed_by_groups(&self) -> BTreeSet<Seq> {
        let Some(groups) = &self.groups else { return BTreeSet::new() };
        let own = groups.all.values().map(|group| group.of.keep);
        let keeps = own.chain(groups.shared.values().map(|(_, definition)| definition.keep));
        let parents =
            keeps.filter_map(|keep| if let Keep::Parent(seq) = keep { Some(seq) } else { None });
        parents.chain(groups.all.keys().copied()).collect()
    }

    /// Follows an event that was just applied.
    pub(super) fn count_members(&mut self, event: &Event) {
        self.with_groups(|groups, queue| groups.count(queue, event));
    }

    /// Records that cannot be read were passed over.
    pub(super) fn note_skipped(&mut self) {
        if let Some(groups) = &mut self.groups {
            groups.is_checked = false;
        }
    }

    /// A log has lost its records from here on, and others will stand there.
    pub(super) fn forget_members_from(&mut self, from: Place) {
        let is_lost = |place: Place| place.band == from.band && place >= from;
        self.with_groups(|groups, queue| {
            groups.end_where(queue, |of| matches!(of, Follower::At(place, _) if is_lost(place)));
            groups.fail_where(|place| is_lost(place) || queue.phase(place) == Phase::Over);
            groups.all.values_mut().for_each(|of| of.runs.retain(|first| !is_lost(*first)));
            groups.runs.retain(|first, run| {
                run.count = run.members(*first).filter(|of| !is_lost(of.1)).count();
                run.count > 0
            });
        });
    }

    /// Up to `max` waiting messages whose follower or parent is cancelled.
    pub(crate) fn members_to_cancel(&mut self, max: usize) -> Option<Vec<Place>> {
        self.with_groups(|groups, queue| groups.next_cancelled(queue, max))?
    }

    /// One of those cannot be read.
    pub(crate) fn give_up_member(&mut self, place: Place) {
        self.with_groups(|groups, _| {
            groups.orphans.retain(|id| groups.all.get(id).and_then(Group::place) != Some(place));
            groups.mark(place, Mark::Failed)
        });
    }

    /// The follower is in the delay of its publish, or has not been read since.
    fn awaits_members(&self, place: Place) -> bool {
        let is_delayed = |of: &Tracked| of.state == State::Delayed && of.attempts == 0;
        self.tracked.get(&place).map_or_else(|| !self.was_taken(place), is_delayed)
    }

    /// Makes the followers of finished groups ready, and says whether there were any. In memory only, as at the end of any delay. All
    /// stored messages must have joined their groups. Also returns the dead followers that are to be redriven.
    pub(crate) fn release_followers(&mut self) -> (bool, BTreeSet<Seq>) {
        let mut mended = BTreeSet::new();
        let complete = self.with_groups(|groups, queue| {
            if !std::mem::replace(&mut groups.is_checked, true) {
                groups.end_where(queue, |of| of == Follower::Unplaced);
                groups.check_all(queue);
                if planted!("complete_groups_not_released") {
                    groups.complete.clear();
                }
            }
            let ids = std::mem::take(&mut groups.complete).into_iter();
            Vec::from_iter(ids.filter_map(|id| {
                let group = groups.all.get(&id).filter(|group| group.undone() == 0)?;
                mended.extend((group.is_mended && !group.is_open).then_some(id));
                Some((id, group.follower))
            }))
        });
        let mut has_any = false;
        for (seq, follower) in complete.unwrap_or_default() {
            let Follower::At(place, bytes) = follower else { continue };
            if self.take_fresh(&DeliveredItem { id: DeliveryId { seq, place, attempt: 0 }, bytes })
            {
                self.insert(place, Tracked::new(seq, bytes, State::Untouched));
                has_any = true;
            } else if self.awaits_members(place) {
                self.update(place, |of| of.state = State::Untouched);
                has_any = true;
            }
        }
        if has_any {
            self.tidy_due();
        }
        (has_any, mended)
    }
}
