//! Which message of a queue has which unique key. Pure.
//!
//! Nothing tells it when a message ends: it asks the queue's state when a key is looked up, and about a few others with each new key.

use crate::api::{Band, KeyPart, NewMessage, Seq, TENANT_HEADER};
use crate::event::Place;
use crate::state::{Phase, Queue};
use crate::throttle::key_of;
use plimsoll::Offset;
use siphasher::sip128::{Hasher128, SipHasher24};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;

/// So many keys are checked for each new one. A free key goes at its second check.
const CHECKED: usize = 8;

/// 128 bits of a hash that is keyed with the broker's secret, so that different keys never meet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::owner::publish) struct Key(u64, u64);

impl Key {
    /// None if the message lacks a part, or is a dead letter: no failure is a repeat of another.
    pub(super) fn of(secret: &[u8; 16], parts: &[KeyPart], message: &NewMessage) -> Option<Self> {
        let mut hasher = SipHasher24::new_with_key(secret);
        let values = key_of(message, parts)
            .filter(|all| !all.is_empty() && message.dead_letter.is_none())?;
        let tenant = message.tenant.as_deref().or_else(|| message.headers.get(TENANT_HEADER));
        for value in values.into_iter().chain(tenant) {
            hasher.write(value.as_bytes());
            // UTF-8 never has this byte.
            hasher.write(&[0xff]);
        }
        let hash = hasher.finish128();
        Some(Self(hash.h1, hash.h2))
    }
}

/// A stored message that has a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub(super) seq: Seq,
    pub(super) band: Band,
    pub(super) offset: Offset,
    pub(super) bytes: u32,
    /// When it expires, in boot time.
    pub(super) until_ms: u64,
}

impl Holder {
    pub(super) const fn place(&self) -> Place {
        Place { band: self.band, offset: self.offset }
    }
}

#[derive(Clone, Copy, Debug)]
enum Entry {
    Held(Holder),
    /// Its message has ended. A crash can undo that until so many events are durable.
    Ended(u64),
}

/// What has a key now.
#[derive(Clone, Copy, Debug)]
pub(super) enum Look {
    Free,
    /// It is free once the events so far are durable.
    Ending,
    /// A message with it is being stored.
    Claimed,
    Held(Holder),
}

/// A queue's state, and how many events of its shard are written and durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now<'a> {
    pub(super) state: &'a Queue,
    pub(super) pushed: u64,
    pub(super) durable: u64,
}

#[derive(Debug, Default)]
pub(super) struct Keys {
    all: BTreeMap<Key, Entry>,
    /// Each with the message that it replaces.
    claimed: BTreeMap<Key, Option<Holder>>,
    /// Messages that were in flight when a debounce gave their keys to newer ones.
    running: BTreeMap<Key, Holder>,
    /// Dead messages that no longer have their keys in `all`. A redrive needs them.
    dead: BTreeMap<Place, (Key, Holder)>,
    /// The next key that is checked.
    next: Key,
}

fn is_dead(state: &Queue, place: Place) -> bool {
    state.last_attempt(place).2
}

impl Keys {
    pub(super) fn look(&mut self, key: Key, now: Now<'_>) -> Look {
        if self.claimed.contains_key(&key) {
            return Look::Claimed;
        }
        match self.all.get(&key).copied() {
            None => Look::Free,
            Some(Entry::Ended(events)) if events > now.durable => Look::Ending,
            Some(Entry::Ended(_)) => {
                self.all.remove(&key);
                Look::Free
            }
            Some(Entry::Held(holder)) if now.state.phase(holder.place()) != Phase::Over => {
                Look::Held(holder)
            }
            Some(Entry::Held(holder)) => {
                self.note_if_dead(key, holder, now.state);
                let before = self.running.remove(&key);
                self.all.insert(key, before.map_or(Entry::Ended(now.pushed), Entry::Held));
                self.look(key, now)
            }
        }
    }

    fn note_if_dead(&mut self, key: Key, holder: Holder, state: &Queue) {
        if is_dead(state, holder.place()) {
            self.dead.insert(holder.place(), (key, holder));
        }
        if self.dead.len() > 2 * state.dead_entries() {
            self.dead.retain(|place, _| is_dead(state, *place));
        }
    }

    /// A message with this key is being stored. Gives the one that it replaces.
    pub(super) fn claim(&mut self, key: Key, now: Now<'_>) -> Option<Holder> {
        let old = if let Look::Held(old) = self.look(key, now) { Some(old) } else { None };
        self.claimed.insert(key, old);
        for _ in 0..CHECKED.min(self.all.len()) {
            let mut next = self.all.range(self.next..).chain(&self.all).map(|(key, _)| *key);
            let Some(key) = next.next() else { break };
            self.next = next.next().unwrap_or_default();
            self.look(key, now);
        }
        old
    }

    /// The message that a claim is to replace, if it still waits.
    pub(super) fn replaced_by(&self, key: Key, now: Now<'_>) -> Option<Holder> {
        let old =
            self.claimed.get(&key)?.filter(|of| now.state.phase(of.place()) != Phase::Over)?;
        now.state.leaving(old.seq, old.place(), old.bytes).map(|_| old)
    }

    /// Ends a claim. Gives the message that was to be replaced.
    pub(super) fn release(&mut self, key: Key) -> Option<Holder> {
        self.claimed.remove(&key).flatten()
    }

    /// Takes note of a stored message. If another unfinished one has its key, the older of them is given, and must go.
    /// A debounce lets it run to its end.
    pub(super) fn add(&mut self, key: Key, new: Holder, now: Now<'_>) -> Option<Holder> {
        let other = self.look(key, now);
        if now.state.phase(new.place()) == Phase::Over {
            self.note_if_dead(key, new, now.state);
            if matches!(other, Look::Free) && now.pushed > now.durable {
                self.all.insert(key, Entry::Ended(now.pushed));
            }
            return None;
        }
        let (stays, goes) = match other {
            Look::Held(other) if other.seq > new.seq => (other, Some(new)),
            Look::Held(other) if other.seq < new.seq => (new, Some(other)),
            _ => (new, None),
        };
        self.all.insert(key, Entry::Held(stays));
        let goes = goes?;
        if now.state.settings().debounces() && now.state.phase(goes.place()) == Phase::InFlight {
            return self.running.insert(key, goes).filter(|other| other.seq != goes.seq);
        }
        Some(goes)
    }

    /// Gives the messages that have come back from their workers while a newer one waits. They must go.
    pub(super) fn take_superseded(&mut self, state: &Queue) -> Vec<Holder> {
        let is_over = |of: &Holder| state.phase(of.place()) == Phase::Over;
        let ended = self.running.extract_if(.., |_, of| state.phase(of.place()) != Phase::InFlight);
        let mut superseded = Vec::new();
        for (key, old) in Vec::from_iter(ended) {
            match self.all.get(&key).copied() {
                _ if is_over(&old) => self.note_if_dead(key, old, state),
                Some(Entry::Held(new)) if !is_over(&new) => superseded.push(old),
                // The newer one was cancelled or has expired, so this one is retried.
                entry => {
                    if let Some(Entry::Held(new)) = entry {
                        self.note_if_dead(key, new, state);
                    }
                    self.all.insert(key, Entry::Held(old));
                }
            }
        }
        superseded
    }

    /// Those of these dead messages that may live again: their keys are free, and no earlier one of them has the same.
    pub(super) fn revive(
        &mut self,
        dead: impl Iterator<Item = (Seq, Place)>,
        now: Now<'_>,
    ) -> BTreeSet<Seq> {
        let mut chosen = BTreeSet::new();
        for (seq, place) in dead {
            if let Some((key, holder)) = self.dead.get(&place).copied() {
                let is_chosen =
                    |entry: &Entry| matches!(entry, Entry::Held(of) if chosen.contains(&of.seq));
                // The event of the redrive comes behind those that free the key, so it need not wait for them.
                if self.all.get(&key).is_some_and(is_chosen)
                    || matches!(self.look(key, now), Look::Claimed | Look::Held(_))
                {
                    continue;
                }
                self.dead.remove(&place);
                self.all.insert(key, Entry::Held(holder));
            }
            chosen.insert(seq);
        }
        chosen
    }

    /// Frees the memory of a queue that holds no message.
    pub(super) fn shrink(&mut self, now: Now<'_>) {
        let counts = now.state.counts();
        if counts.stored() == 0 && now.pushed <= now.durable {
            for (key, entry) in std::mem::take(&mut self.all) {
                if let (Entry::Held(holder), 1..) = (entry, counts.dead) {
                    self.note_if_dead(key, holder, now.state);
                }
            }
        }
    }
}
