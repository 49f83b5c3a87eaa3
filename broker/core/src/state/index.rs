//! Orders and sums over a queue's entries, so that no question walks through all of them.

use super::expiry::NEVER;
use super::lease_ranges::Leases;
use super::pacing::Changes;
use super::tracked::{State, Tracked};
use crate::api::Seq;
use crate::event::{DeadReason, Place};
use crate::name::ConsumerName;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    /// Leases by when they end; those whose end is not known are not in it.
    pub(super) leases: Leases,
    /// What is ready for another delivery.
    pub(super) redeliveries: BTreeSet<Place>,
    /// What of that, and of what is delayed, expires, by when.
    pub(super) mortal: BTreeSet<(u64, Place)>,
    /// What is ready again later, by when.
    pub(super) delayed: BTreeSet<(u64, Place)>,
    /// What is dead, by number.
    pub(super) dead: BTreeSet<(Seq, Place)>,
    /// The same by when it died.
    pub(super) died: BTreeSet<(u64, Place)>,
    /// Those of them that are damaged.
    pub(super) damaged: BTreeSet<(Seq, Place)>,
    /// How many each named consumer has in flight; each has some.
    holders: BTreeMap<ConsumerName, u64>,
    /// How many those without a name have.
    unnamed: u64,
    pub(super) in_flight: u64,
    /// Bytes of what is in flight or delayed.
    pub(super) held_bytes: u64,
    /// Of what is ready again, what was delivered before.
    pub(super) redelivered: u64,
    /// Of what is delayed, what was delivered before.
    pub(super) retries: u64,
    pub(super) suspects: u64,
    /// Bytes of all entries, and of the dead ones.
    pub(super) bytes: u64,
    pub(super) dead_bytes: u64,
    /// Only while a scheduler follows them.
    pub(super) changes: Option<Box<Changes>>,
}

impl Index {
    pub(super) fn holders(&self) -> usize {
        self.holders.len() + usize::from(self.unnamed > 0)
    }

    /// The name as the others in flight share it, so that each costs a pointer.
    pub(super) fn share(&self, name: &ConsumerName) -> ConsumerName {
        self.holders.get_key_value(name).map_or(name, |(name, _)| name).clone()
    }

    pub(super) fn held_by(&self, consumer: Option<&ConsumerName>) -> u64 {
        consumer.map_or(self.unnamed, |name| self.holders.get(name).copied().unwrap_or(0))
    }

    /// Tells a scheduler that a message has changed.
    pub(super) fn note(&mut self, place: Place, is_ready: bool) {
        if let Some(changes) = self.changes.as_mut().filter(|of| is_ready || of.notes_all) {
            changes.entries.push(place);
        }
    }

    /// Takes an entry in, as it is now.
    pub(super) fn link(&mut self, place: Place, tracked: &Tracked) {
        self.bytes += u64::from(tracked.bytes);
        self.suspects += u64::from(tracked.is_suspect());
        if tracked.state.in_flight() {
            self.in_flight += 1;
            self.held_bytes += u64::from(tracked.bytes);
            match &tracked.consumer {
                None => self.unnamed += 1,
                Some(name) => *self.holders.entry(name.clone()).or_insert(0) += 1,
            }
        }
        match tracked.state {
            State::Leased if tracked.until_ms < u64::MAX => {
                self.leases.insert((tracked.until_ms, place));
            }
            State::Leased | State::Exhausted | State::Leaving => {}
            State::Delayed => {
                self.held_bytes += u64::from(tracked.bytes);
                self.retries += u64::from(tracked.attempts > 0);
                self.delayed.insert((tracked.until_ms, place));
                self.link_mortal(place, tracked);
            }
            State::Late | State::Returned | State::Untouched => {
                self.redeliveries.insert(place);
                self.note(place, true);
                self.link_mortal(place, tracked);
                self.redelivered += u64::from(tracked.state != State::Untouched);
            }
            State::Dead(reason) => {
                self.damaged
                    .extend((reason == DeadReason::Unreadable).then_some((tracked.seq, place)));
                self.dead.insert((tracked.seq, place));
                self.died.insert((tracked.at_ms, place));
                self.dead_bytes += u64::from(tracked.bytes);
            }
        }
    }

    /// A leased entry has changed in nothing else than its times. Its lease was to end at `before`.
    pub(super) fn move_lease(&mut self, place: Place, before: u64, after: u64) {
        self.note(place, false);
        if before < u64::MAX {
            self.leases.remove((before, place));
        }
        if after < u64::MAX {
            self.leases.insert((after, place));
        }
    }

    fn link_mortal(&mut self, place: Place, tracked: &Tracked) {
        if tracked.expires_ms < NEVER && !tracked.redriven {
            self.mortal.insert((tracked.expires_ms, place));
        }
    }

    /// Lets go of an entry, as it was linked.
    pub(super) fn unlink(&mut self, place: Place, tracked: &Tracked) {
        self.note(place, false);
        self.bytes -= u64::from(tracked.bytes);
        self.suspects -= u64::from(tracked.is_suspect());
        if tracked.state.in_flight() {
            self.in_flight -= 1;
            self.held_bytes -= u64::from(tracked.bytes);
            match &tracked.consumer {
                None => self.unnamed -= 1,
                Some(name) => self.release(name),
            }
        }
        match tracked.state {
            State::Leased => {
                self.leases.remove((tracked.until_ms, place));
            }
            State::Exhausted | State::Leaving => {}
            State::Delayed => {
                self.held_bytes -= u64::from(tracked.bytes);
                self.retries -= u64::from(tracked.attempts > 0);
                self.delayed.remove(&(tracked.until_ms, place));
                self.mortal.remove(&(tracked.expires_ms, place));
            }
            State::Late | State::Returned | State::Untouched => {
                self.redeliveries.remove(&place);
                self.mortal.remove(&(tracked.expires_ms, place));
                self.redelivered -= u64::from(tracked.state != State::Untouched);
            }
            State::Dead(_) => {
                self.dead.remove(&(tracked.seq, place));
                self.damaged.remove(&(tracked.seq, place));
                self.died.remove(&(tracked.at_ms, place));
                self.dead_bytes -= u64::from(tracked.bytes);
            }
        }
    }

    fn release(&mut self, name: &ConsumerName) {
        if let Some(count) = self.holders.get_mut(name) {
            *count -= 1;
            if *count == 0 {
                self.holders.remove(name);
            }
        }
    }
}
