//! What consumers get.

use super::known::{
    AGAIN, CONFIRMED, DEAD, DELIVERED, FINISHED, LEAVING, MOVED, PERHAPS, REDRIVEN, REFUSED, SENT,
    UNKNOWN, kept,
};
use super::{Asked, Breach, Checker, Got, Queue};

impl Checker {
    /// Learns the number of a message: one message, one number, and one number, one message.
    pub(super) fn learn(&mut self, slot: u64, id: u64, how: &str) {
        let known = *self.known(slot);
        if !self.rules(known.queue).reborn {
            self.known(slot).id = self.learn_in(known.queue, known.id, slot, id, how);
        }
    }

    /// The same where it was moved to.
    fn learn_moved(&mut self, queue: u8, slot: u64, id: u64) {
        let moved = self.known(slot).moved;
        self.known(slot).moved = self.learn_in(queue, moved, slot, id, "as a dead letter");
    }

    fn learn_in(&mut self, queue: u8, before: u32, slot: u64, id: u64, how: &str) -> u32 {
        match before.checked_sub(1) {
            Some(known) if before != kept(id) => {
                self.breach(
                    Breach::Twice,
                    format!("message {slot} has the numbers {known} and {id} ({how})"),
                );
                before
            }
            Some(_) => before,
            None => {
                if !self.queues[usize::from(queue)].ids.take(id) {
                    self.breach(
                        Breach::Twice,
                        format!("number {id} is that of two messages, one of them {slot} ({how})"),
                    );
                }
                kept(id)
            }
        }
    }

    /// Messages are asked for. To be called before the request is sent.
    #[must_use]
    pub fn asking(&self, queue: u8, now_ms: u64) -> Asked {
        let Queue { first, passed, dropped_ms, .. } = self.queues[usize::from(queue)];
        Asked { queue, ms: now_ms, first, passed, dropped_ms }
    }

    /// A message has come. Those of one answer in its order, with the same `asked`. Gives the delivery's number over all
    /// lives of the message, by which all other calls name it; none if nothing is to be done with it.
    pub fn delivered(&mut self, asked: &mut Asked, got: Got) -> Option<u32> {
        self.seen.delivered += 1;
        let Got { slot, id, attempts, letter, .. } = got;
        let slot = slot.filter(|slot| *slot < self.known.len() as u64);
        let Some(slot) = slot else {
            self.breach(Breach::Invented, format!("number {id} is no message of this run"));
            return None;
        };
        let known = *self.known(slot);
        let own = known.queue == asked.queue;
        let moved = self.rules(known.queue).dead_to == Some(asked.queue);
        if !known.is(SENT) || known.band != got.band || !(own || moved) || own == letter.is_some() {
            self.breach(
                Breach::Invented,
                format!(
                    "message {slot} comes from queue {} with priority {}, as {letter:?}",
                    asked.queue, got.band
                ),
            );
            return None;
        }
        if known.is(REFUSED) {
            self.breach(
                Breach::RefusedAppears,
                format!("message {slot} was refused, and is delivered"),
            );
        }
        if own && known.is(MOVED | REDRIVEN) && !self.is_another_life(asked, slot) {
            return None;
        }
        if let Some(letter) = letter.filter(|_| !known.is(MOVED)) {
            self.arrived(asked, slot, got, letter);
        }
        if own {
            self.learn(slot, id, "at a delivery");
        } else {
            self.learn_moved(asked.queue, slot, id);
        }
        if attempts > self.rules(asked.queue).max_attempts {
            self.breach(Breach::Attempts, format!("message {slot} comes with attempts {attempts}"));
        }
        let first = attempts == 1 && !(own && known.is(AGAIN));
        self.check_time(asked, slot, got, first);
        self.check_order(asked, slot, got, first);
        self.passed(asked, got);
        let attempts = attempts + u32::from(self.known(slot).before);
        let got = Got { attempts, ..got };
        self.check_attempts(asked, slot, got);
        self.check_lease(asked, slot, got);
        if !known.is(DELIVERED) && known.is(UNKNOWN) && !known.is(CONFIRMED) {
            self.seen.unknown_stored += 1;
        }
        self.seen.again += u64::from(attempts > 1);
        // Whatever was perhaps acknowledged was not.
        let latest = u32::from(self.known(slot).attempts) == attempts;
        self.set(slot, DELIVERED, if latest { PERHAPS | LEAVING } else { PERHAPS });
        Some(attempts)
    }

    /// A message that had died comes from its own queue: redriven, or read late by a slow client, or both at once.
    fn is_another_life(&mut self, asked: &Asked, slot: u64) -> bool {
        let known = *self.known(slot);
        if asked.ms <= u64::from(known.seen_ms) {
            self.seen.read_late += 1;
            return false;
        }
        if known.is(MOVED) {
            self.breach(Breach::Risen, format!("message {slot} was moved, and is delivered"));
            return false;
        }
        self.known(slot).before = known.attempts;
        self.set(slot, 0, REDRIVEN);
        true
    }

    fn check_attempts(&mut self, asked: &Asked, slot: u64, got: Got) {
        let attempts = u16::try_from(got.attempts).unwrap_or(u16::MAX);
        let known = *self.known(slot);
        let (before, seen) = (known.attempts, u64::from(known.seen_ms));
        if known.is(FINISHED | DEAD) {
            // A client that reads slowly may show a delivery from before; not one that it asked for later.
            if attempts > before || asked.ms > seen {
                self.breach(Breach::Risen, format!("message {slot} (number {}) is finished, and delivered (attempt {attempts})", got.id));
            } else {
                self.seen.read_late += 1;
            }
            return;
        }
        if attempts == 0 || attempts == before || (attempts < before && asked.ms > seen) {
            self.breach(
                Breach::Attempts,
                format!(
                    "message {slot} (number {}) comes with attempts {attempts} after {before}",
                    got.id
                ),
            );
        } else if attempts < before {
            self.seen.read_late += 1;
        }
        if attempts > before {
            let known = self.known(slot);
            known.attempts = attempts;
            known.seen_ms = u32::try_from(got.at_ms).unwrap_or(u32::MAX);
        }
    }

    /// A first delivery comes after all those that had come when it was asked for.
    fn check_order(&mut self, asked: &mut Asked, slot: u64, got: Got, first: bool) {
        let rules = self.rules(asked.queue);
        if !first || rules.reborn || rules.loose {
            return;
        }
        let (id, band) = (got.id + 1, got.place());
        if id <= asked.first[band] {
            self.out_of_turn(
                asked.queue,
                slot,
                Breach::Order,
                format!(
                    "message {slot} (number {}) comes for the first time after number {}",
                    got.id,
                    asked.first[band] - 1
                ),
            );
        }
        asked.first[band] = asked.first[band].max(id);
        let first = &mut self.queues[usize::from(asked.queue)].first[band];
        *first = (*first).max(id);
    }
}
