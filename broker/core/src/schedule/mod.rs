//! Which message of a queue goes next, if others may have to wait: for a bucket, for others with their ordering or concurrency key, or for their key's turn.
//!
//! It does no I/O. It says what it needs to have read, and is told what was found. Nothing of it is stored: after a start it is built
//! again as receivers ask. Messages that have left in another way stay in it until they come first.

mod budget;
mod front;
mod groups;
mod index;
mod lines;
mod position;
mod runs;
mod slots;
mod startable;
mod sweep;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use budget::Budget;
pub(crate) use front::{Found, Look};
pub(crate) use groups::Expiry;
pub(crate) use index::Held;

use crate::api::{Band, NewMessage, QueueId, THROTTLES_MAX, Turn};
use crate::bounds;
use crate::event::Place;
use crate::state::{Changes, Phase, Queue, Ready};
use crate::task::drop_large;
use crate::throttle::{Buckets, Denied, Grantor, Label, Mixed, Refusal, Rules, Tokens, Wanted};
use front::Front;
use groups::Groups;
use index::{Candidate, Index, NEVER, Obstacle};
use lines::{Stage, Tier};
use slots::Slots;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

/// Between two breaks, a schedule passes over at most so many classes, and wakes as many lines by their timers. One look adds
/// at most as many classes.
const STEPS_MAX: usize = 1_024;
/// The line in which suspects wait while a receiver may have none.
const SUSPECTS: u64 = 1;
/// The line in which messages without an entry wait while there is no memory for one.
const MEMORY: u64 = 2;

/// A message that has left the index for a receiver. It ends by [`Schedule::confirm`], [`Schedule::put_back`] or
/// [`Schedule::discard`].
#[derive(Debug)]
pub(crate) struct Pick {
    candidate: Candidate,
    /// None until its buckets are known.
    tokens: Option<Tokens>,
}

impl Pick {
    pub(crate) const fn place(&self) -> Place {
        self.candidate.place
    }
}

/// Single messages whose labels are needed: the first ones of a tier.
#[derive(Debug)]
pub(crate) struct Unread {
    tier: Tier,
    pub(crate) places: Vec<Place>,
}

#[derive(Debug)]
pub(crate) struct Schedule {
    queue: QueueId,
    rules: Arc<Rules>,
    grantor: Arc<Grantor>,
    budget: Budget,
    pub(crate) index: Index,
    groups: Groups,
    slots: Slots,
    fronts: BTreeMap<Band, Front>,
    /// Changes that are not followed yet. Any of them may hold back another message, so nothing is picked meanwhile.
    changed: VecDeque<Place>,
    /// Messages that came back or are due. Their records must be read before they join the index.
    unread: BTreeMap<Tier, VecDeque<Place>>,
    picked: HashSet<Place, Mixed>,
    /// How many messages the receivers can take; 0 unless the queue has shared throttles.
    pub(crate) receivable: u32,
    /// The classes that were passed over since the last break.
    passed: usize,
    /// So many more suspects may be picked.
    suspects_left: usize,
    allows_fresh: bool,
}

impl Drop for Schedule {
    fn drop(&mut self) {
        drop_large(
            self.index.len(),
            (std::mem::take(&mut self.index), std::mem::take(&mut self.groups)),
        );
    }
}

/// A message may have an entry though it was never delivered: it was read ahead, or moved to the side log. That is no retry.
const fn stage_of(ready: &Ready) -> Stage {
    match (ready.id.attempt, ready.id.place.band.turn()) {
        (1, Turn::Due) => Stage::Due,
        (1, _) => Stage::New,
        _ => Stage::Again,
    }
}

impl Schedule {
    pub(crate) fn new(
        queue: QueueId,
        state: &mut Queue,
        rules: Arc<Rules>,
        grantor: Arc<Grantor>,
        budget: Budget,
    ) -> Self {
        state.watch(rules.is_ordered() || rules.per_key > 0);
        Self {
            queue,
            rules,
            grantor,
            budget,
            index: Index::default(),
            groups: Groups::default(),
            slots: Slots::default(),
            fronts: BTreeMap::new(),
            changed: VecDeque::new(),
            unread: BTreeMap::new(),
            picked: HashSet::default(),
            receivable: 0,
            passed: 0,
            suspects_left: usize::MAX,
            allows_fresh: true,
        }
    }

    fn account(&mut self) {
        self.budget.set(self.index.bytes() + self.groups.bytes() + self.slots.bytes());
    }

    /// These buckets may have room earlier than was said; `any` if all may.
    pub(crate) fn wake(&mut self, buckets: &[u64], any: bool) {
        buckets.iter().for_each(|hash| self.index.wake(*hash));
        self.index.wake_buckets(any);
    }

    /// After so many more suspects, other messages pass them.
    pub(crate) fn allow_suspects(&mut self, count: usize) {
        if std::mem::replace(&mut self.suspects_left, count) == 0 && count > 0 {
            self.index.wake(SUSPECTS);
        }
    }

    /// While this is off, messages that have their entries pass those that have none.
    pub(crate) fn allow_fresh(&mut self, is_allowed: bool) {
        if !std::mem::replace(&mut self.allows_fresh, is_allowed) && is_allowed {
            self.index.wake(MEMORY);
        }
    }

    /// Other tasks should run, and then it is to [resume](Self::resume). It says so early, so that small jobs are never cut short.
    pub(crate) fn wants_break(&self) -> bool {
        self.passed.max(self.index.woken) >= STEPS_MAX / 2 || !self.changed.is_empty()
    }

    /// Until then it may miss messages that can go.
    pub(crate) fn is_behind(&self) -> bool {
        self.passed.max(self.index.woken) >= STEPS_MAX || !self.changed.is_empty()
    }

    pub(crate) const fn resume(&mut self) {
        (self.passed, self.index.woken) = (0, 0);
    }

    /// Takes note of what has happened to the queue's messages.
    pub(crate) fn follow(&mut self, state: &mut Queue) {
        let Changes { mut entries, due, .. } = state.take_changes();
        entries.sort_unstable();
        entries.dedup();
        entries.retain(|place| !self.picked.contains(place));
        if entries.len() > bounds::changes_at_once() || !self.changed.is_empty() {
            self.changed.extend(entries);
            entries =
                self.changed.drain(..self.changed.len().min(bounds::changes_at_once())).collect();
            if self.changed.is_empty() {
                self.changed.shrink_to_fit();
            }
        }
        for place in entries {
            let phase = state.phase(place);
            let group = self.groups.group_of(place);
            self.update_group(place, group, phase);
            let slot = self.slots.key_of(place);
            slot.inspect(|key| self.update_slot(place, *key, phase));
            let tier = match phase {
                Phase::Over | Phase::Fresh => continue,
                // It went out before this schedule was made, and may count for any key.
                Phase::InFlight if self.rules.per_key > 0 && slot.is_none() => Tier::FIRST,
                // Any message may belong to the same group.
                _ if self.rules.is_ordered() && group.is_none() => Tier::FIRST,
                Phase::Ready(ready) if !self.index.has_single(place) => {
                    Tier::new(place.band, stage_of(&ready))
                }
                _ => continue,
            };
            self.unread.entry(tier).or_default().push_back(place);
        }
        for place in due {
            self.unread.entry(Tier::new(place.band, Stage::Due)).or_default().push_back(place);
        }
        self.account();
    }

    /// In an ordered queue, messages without the key are members of group 0, which holds nothing back.
    fn update_group(&mut self, place: Place, group: Option<u64>, phase: Phase) {
        let Some(group) = group.filter(|_| self.rules.is_ordered()) else { return };
        if phase == Phase::Over {
            self.groups.remove(place).into_iter().flatten().for_each(|line| self.index.wake(line));
        } else {
            self.index.wake(self.groups.set(place, group, phase == Phase::InFlight));
        }
    }

    fn update_slot(&mut self, place: Place, key: u64, phase: Phase) {
        if phase == Phase::InFlight && self.rules.per_key > 0 {
            self.slots.take(place, key);
        } else if let Some(line) = self.slots.free(place) {
            self.index.wake(line);
        }
    }

    pub(crate) fn unread(&self, max: usize) -> Option<Unread> {
        let (tier, places) = self.unread.first_key_value()?;
        Some(Unread { tier: *tier, places: places.iter().take(max).copied().collect() })
    }

    /// Takes the labels of the first of these messages. A message that is lost has none.
    pub(crate) fn read(&mut self, state: &Queue, unread: &Unread, labels: &[Option<Label>]) {
        for (&place, label) in unread.places.iter().zip(labels) {
            self.unread.get_mut(&unread.tier).and_then(VecDeque::pop_front);
            let Some(label) = label.filter(|_| !self.picked.contains(&place)) else { continue };
            let phase = state.phase(place);
            if phase == Phase::Fresh {
                self.index.add(&Candidate { place, stage: Stage::Due, label, is_single: false });
                continue;
            }
            self.update_group(place, Some(label.group), phase);
            self.update_slot(place, label.slot, phase);
            if let Phase::Ready(ready) = phase {
                self.index.add(&Candidate {
                    place,
                    stage: stage_of(&ready),
                    label,
                    is_single: true,
                });
            }
        }
        self.unread.retain(|_, places| !places.is_empty());
    }

    fn is_stale(&self, state: &Queue, one: &Candidate) -> bool {
        let is_ready = match state.phase(one.place) {
            Phase::Fresh => true,
            Phase::Ready(_) => one.is_single,
            _ => false,
        };
        !is_ready || self.picked.contains(&one.place)
    }

    fn obstacle(&self, one: &Candidate, now: u64) -> Option<Obstacle> {
        let slot = || self.slots.obstacle(one.label.slot, self.rules.per_key);
        self.groups.obstacle(one).or_else(slot).or_else(|| {
            let Refusal { bucket, until, is_asked, is_cut_off } =
                self.grantor.refusal(self.queue, self.rules.draws(&one.label.buckets), now)?;
            Some(Obstacle {
                line: bucket.hash,
                throttle: bucket.throttle,
                until: Some(if is_cut_off { NEVER } else { until }),
                is_asked,
            })
        })
    }

    /// Parks classes until the first one can go.
    fn next_indexed(&mut self, state: &Queue, now: u64) -> Option<Candidate> {
        let mut woken = (None, 0);
        while self.passed < STEPS_MAX && self.changed.is_empty() {
            let one = self.index.first(now)?;
            if self.is_stale(state, &one) {
                self.index.pop(false);
            } else if self.suspects_left == 0 && state.is_suspect(one.place) {
                self.index.park(Obstacle {
                    line: SUSPECTS,
                    throttle: 0,
                    until: None,
                    is_asked: false,
                });
            } else if !self.allows_fresh && state.phase(one.place) == Phase::Fresh {
                self.index.park(Obstacle {
                    line: MEMORY,
                    throttle: 0,
                    until: None,
                    is_asked: false,
                });
            } else if let Some(obstacle) = self.obstacle(&one, now) {
                self.park(&one, obstacle);
            } else {
                // An earlier class may wait at the same bucket again, if only this one has a lease.
                woken = (Some(one.place), if woken.0 == Some(one.place) { woken.1 + 1 } else { 0 });
                if woken.1 >= THROTTLES_MAX || !self.index.wake_earlier(&one) {
                    return Some(one);
                }
            }
            self.passed += 1;
        }
        None
    }

    fn park(&mut self, first: &Candidate, obstacle: Obstacle) {
        if obstacle.throttle == 0 || first.is_single || first.knows_buckets() {
            return self.index.park(obstacle);
        }
        // It waits for the bucket as a member of its group. If it leaves meanwhile, the group goes on.
        self.index.pop(false);
        self.update_group(first.place, Some(first.label.group), Phase::Fresh);
        self.index.add(&Candidate { is_single: true, ..*first });
    }

    /// Passes over swept messages until the first one can go.
    fn next_swept(&mut self, state: &Queue, now: u64) -> Option<Candidate> {
        if self.is_behind() || !self.allows_fresh {
            return None;
        }
        loop {
            let mut sweeps = self.fronts.values().rev().filter_map(|front| front.sweep.as_ref());
            let (sweep, one) = sweeps.find_map(|sweep| Some((sweep, *sweep.found.front()?)))?;
            let is_stale = self.is_stale(state, &one);
            if !is_stale && !sweep.has_passed(&one) && !self.index.has_class(&one) {
                match self.obstacle(&one, now) {
                    None => return Some(one),
                    // Its lease would be returned before the next pass.
                    Some(obstacle) if obstacle.is_asked => return None,
                    Some(_) => {}
                }
            }
            let sweep = self.fronts.get_mut(&one.place.band)?.sweep.as_mut()?;
            sweep.found.pop_front();
            if !is_stale {
                sweep.pass_over(&one);
            }
        }
    }

    /// Whether a message that was looked at can go. Takes no token.
    pub(crate) fn has_next(&mut self, state: &Queue, now: u64) -> bool {
        self.next_indexed(state, now).or_else(|| self.next_swept(state, now)).is_some()
    }

    /// All ready messages are in the index.
    pub(crate) fn is_whole(&self, state: &Queue) -> bool {
        !self.is_behind() && self.unread.is_empty() && self.unseen(state).next().is_none()
    }

    /// The next message, with its tokens. If the queue `can_read`, no message passes one of an earlier tier that is not read yet.
    pub(crate) fn pick(&mut self, state: &Queue, can_read: bool, now: u64) -> Option<Pick> {
        if self.receivable > 0
            && self.grantor.ledger().cut_off(self.queue, &self.rules, now).is_some()
        {
            return None;
        }
        // Otherwise every class would be moved to that bucket's line, and back.
        while self.grantor.all_refused(self.queue, self.rules.common(), now).is_none() {
            let indexed = self.next_indexed(state, now);
            let candidate = indexed.or_else(|| self.next_swept(state, now))?;
            if self.unread.contains_key(&Tier::FIRST)
                || (can_read && self.must_wait(state, candidate.tier()))
            {
                return None;
            }
            let Candidate { place, label, .. } = candidate;
            let request = || self.request(state, &candidate, &label.buckets, now);
            let tokens = match candidate.knows_buckets().then(request).transpose() {
                Ok(tokens) => tokens,
                // Another shard has been quicker, or the lender is asked now.
                Err(Denied::Refused) => continue,
                Err(Denied::Busy) => return None,
            };
            match self.fronts.get_mut(&place.band).and_then(|front| front.sweep.as_mut()) {
                Some(sweep) if indexed.is_none() => drop(sweep.found.pop_front()),
                _ => self.index.pop(true),
            }
            self.picked.insert(place);
            if state.is_suspect(place) {
                self.suspects_left = self.suspects_left.saturating_sub(1);
            }
            self.update_group(place, Some(label.group), Phase::InFlight);
            self.update_slot(place, label.slot, Phase::InFlight);
            return Some(Pick { candidate, tokens });
        }
        None
    }

    fn request(
        &self,
        state: &Queue,
        one: &Candidate,
        buckets: &Buckets,
        now: u64,
    ) -> Result<Tokens, Denied> {
        let draws = self.rules.draws(buckets);
        let messages = match self.receivable {
            0 => 0,
            _ if draws.clone().eq(self.rules.common()) => state.counts().ready,
            _ => self.index.class_len(one),
        };
        let messages = u32::try_from(messages).unwrap_or(u32::MAX);
        self.grantor.request(
            self.queue,
            draws,
            Wanted { messages, receivable: self.receivable },
            now,
        )
    }

    /// Gives the tokens for the delivery of a pick whose record was read. If a bucket has no room, the message waits again.
    pub(crate) fn confirm(
        &mut self,
        state: &Queue,
        mut pick: Pick,
        message: &NewMessage,
        now: u64,
    ) -> Option<Tokens> {
        let tokens = pick.tokens.take().or_else(|| {
            let buckets = self.rules.label(message).buckets;
            self.request(state, &pick.candidate, &buckets, now).ok()
        });
        match tokens {
            Some(_) => drop(self.picked.remove(&pick.place())),
            None => self.put_back(state, pick, Some(message)),
        }
        tokens
    }

    /// Nobody takes a pick now. Its tokens are given back, and it keeps its place.
    pub(crate) fn put_back(&mut self, state: &Queue, pick: Pick, message: Option<&NewMessage>) {
        let mut one = pick.candidate;
        self.discard(state, pick);
        if let Some(message) = message {
            one.label = self.rules.label(message);
        }
        self.index.add(&Candidate { is_single: true, ..one });
    }

    /// A message that was put back has a time to live.
    pub(crate) fn expires(&mut self, place: Place, expiry: Expiry) {
        self.groups.expires(place, expiry);
    }

    /// Messages that were never delivered, hold their groups up, and have expired.
    pub(crate) fn expired(
        &mut self,
        state: &Queue,
        now_ms: u64,
        max: usize,
    ) -> Vec<(Place, Expiry)> {
        let due = std::iter::from_fn(|| self.groups.next_expired(now_ms));
        let waits = |place| state.phase(place) == Phase::Fresh && !self.picked.contains(&place);
        due.filter(|(place, _)| waits(*place)).take(max).collect()
    }

    /// The message of a pick is not ready any more.
    pub(crate) fn discard(&mut self, state: &Queue, pick: Pick) {
        let Candidate { place, label, .. } = pick.candidate;
        self.picked.remove(&place);
        self.update_group(place, Some(label.group), state.phase(place));
        self.update_slot(place, label.slot, state.phase(place));
    }
}
