//! What consumers are told of their receipts.

use super::known::{FINISHED, LEAVING, MOVED, PERHAPS};
use super::rules::ROUND_MS;
use super::{Breach, Checker, GRACE_MS, Rules};
use crate::client::Settled;

/// What was asked to become of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Done.
    Ack,
    /// Again.
    Nack,
    /// Again, after so many milliseconds.
    NackAfter(u64),
    /// Never.
    Reject,
    /// Longer, by so many milliseconds.
    Extend(u64),
}

/// A definite answer for one receipt.
#[derive(Clone, Copy, Debug)]
pub struct Told {
    /// The message.
    pub slot: u64,
    /// Its attempts in the delivery that the receipt names.
    pub attempts: u32,
    /// What was asked.
    pub verb: Verb,
    /// The answer.
    pub answer: Settled,
    /// The definite answer that the same question had before.
    pub before: Option<Settled>,
    /// The same question was sent before and had no answer.
    pub cut: bool,
    /// When it was sent.
    pub sent_ms: u64,
    /// When the answer came.
    pub at_ms: u64,
}

impl Checker {
    /// Whether a message is finished, and this was its last delivery: then that delivery's receipt finished it.
    #[must_use]
    pub fn finished_by(&mut self, slot: u64, attempts: u32) -> bool {
        let known = *self.known(slot);
        known.is(FINISHED) && u32::from(known.attempts) == attempts
    }

    /// A receipt of this queue has its answer.
    pub fn settled(&mut self, told: Told) {
        let place = match told.answer {
            Settled::Done => 0,
            Settled::Already => 1,
            Settled::Late => 2,
            Settled::Gone => 3,
            // Of the queue that had this name before.
            Settled::Foreign if self.rules_for(told.slot, told.attempts).reborn => return,
            Settled::Foreign => {
                return self.wrong(told, "is a receipt of this queue");
            }
        };
        self.seen.answers[place] += 1;
        match told.verb {
            Verb::Reject if self.rules_for(told.slot, told.attempts).keeps_dead() => {
                self.rejected(told);
            }
            Verb::Ack | Verb::Reject => self.finishing(told),
            Verb::Nack | Verb::NackAfter(_) => self.nacked(told),
            Verb::Extend(lease_ms) => self.extended(told, lease_ms),
        }
    }

    /// A receipt of nobody, or of another queue, has its answer.
    pub fn foreign(&mut self, answer: Settled) {
        if answer != Settled::Foreign {
            self.breach(Breach::Settle, format!("a foreign receipt is answered {answer:?}"));
        }
    }

    /// The rules of the queue that a delivery came from.
    pub(super) fn rules_for(&mut self, slot: u64, attempts: u32) -> Rules {
        let known = *self.known(slot);
        let rules = self.rules(known.queue);
        match rules.dead_to.filter(|_| known.is(MOVED) && attempts > u32::from(known.before)) {
            Some(to) => self.rules(to),
            None => rules,
        }
    }

    /// A consumer is about to ask for the end of a message: from now on it may be gone.
    pub fn leaving(&mut self, slot: u64, attempts: u32) {
        if u32::from(self.known(slot).attempts) == attempts {
            self.set(slot, LEAVING, 0);
        }
    }

    pub(super) fn wrong(&mut self, told: Told, why: &str) {
        let Told { slot, attempts, verb, answer, before, cut, .. } = told;
        self.breach(
            Breach::Settle,
            format!("message {slot}, attempt {attempts}: {verb:?} is answered {answer:?} (before {before:?}, cut {cut}), and {why}"),
        );
    }

    fn finishing(&mut self, told: Told) {
        let Told { slot, attempts, .. } = told;
        let success = matches!(told.before, Some(Settled::Done | Settled::Late | Settled::Already));
        let known = *self.known(slot);
        match told.answer {
            Settled::Done | Settled::Late => {
                if success {
                    self.wrong(told, "it was done before: repeats change nothing");
                } else if known.is(FINISHED) {
                    self.wrong(told, "the message was finished before");
                } else if u32::from(known.attempts) > attempts {
                    self.wrong(told, "the message was delivered again since");
                }
                self.check_lateness(told);
                self.finished_now(told);
            }
            Settled::Already => {
                if !success && !told.cut {
                    self.wrong(told, "nobody asked before");
                }
                if !known.is(FINISHED) {
                    self.finished_now(told);
                }
            }
            Settled::Gone => {
                if success {
                    self.wrong(told, "it was done before");
                } else {
                    self.check_gone(told);
                }
                if told.cut && !known.is(FINISHED) && u32::from(known.attempts) == attempts {
                    self.set(slot, PERHAPS, 0);
                }
            }
            Settled::Foreign => {}
        }
    }

    fn finished_now(&mut self, told: Told) {
        self.leases.remove(&told.slot);
        self.set(told.slot, FINISHED, PERHAPS);
        self.known(told.slot).seen_ms = u32::try_from(told.at_ms).unwrap_or(u32::MAX);
    }

    /// `late` and `done` are told apart by the lease.
    fn check_lateness(&mut self, told: Told) {
        let Some(lease) = self.lease_of(told.slot, told.attempts) else { return };
        if lease.released {
            return;
        }
        if told.answer == Settled::Late && told.at_ms < lease.surely_ms {
            self.wrong(told, "its lease runs");
        }
        // In a cluster, a lease starts anew with each failover.
        let is_over = told.sent_ms > lease.perhaps_ms.saturating_add(GRACE_MS) && !self.is_cluster;
        if told.answer == Settled::Done && is_over {
            self.wrong(told, "its lease was over");
        }
    }

    /// `gone` needs a lease that may be over, or a delivery that came after.
    pub(super) fn check_gone(&mut self, told: Told) {
        let Some(lease) = self.lease_of(told.slot, told.attempts) else { return };
        // A queue that is deleted takes all its receipts with it.
        let reborn = self.rules_for(told.slot, told.attempts).reborn;
        if !reborn
            && !lease.released
            && !told.cut
            && told.before.is_none()
            && told.at_ms < lease.surely_ms
        {
            self.wrong(told, "its lease runs");
        }
    }

    /// Before when a message that was given back is not delivered again.
    fn due_ms(&mut self, told: Told) -> u64 {
        let before = u32::from(self.known(told.slot).before);
        let rules = self.rules_for(told.slot, told.attempts);
        let deliveries = told.attempts.saturating_sub(before);
        if told.cut {
            // An earlier request may have done it.
            return 0;
        }
        let wait_ms = match told.verb {
            // It is dead, and does not wait.
            _ if deliveries >= rules.max_attempts => 0,
            Verb::NackAfter(delay_ms) => delay_ms,
            _ => rules.backoff_ms(deliveries),
        };
        told.sent_ms + wait_ms.saturating_sub(ROUND_MS)
    }

    fn nacked(&mut self, told: Told) {
        let success = matches!(told.before, Some(Settled::Done | Settled::Late | Settled::Already));
        let deliveries = told.attempts.saturating_sub(self.known(told.slot).before.into());
        let last = deliveries >= self.rules_for(told.slot, told.attempts).max_attempts;
        match told.answer {
            Settled::Done | Settled::Late if success => {
                self.wrong(told, "it was done before: repeats change nothing");
            }
            Settled::Done | Settled::Late
                if u32::from(self.known(told.slot).attempts) > told.attempts =>
            {
                // The next delivery may have come before this answer did: it follows from it.
                let due_ms = self.due_ms(told);
                let known = *self.known(told.slot);
                let same_life = told.attempts > u32::from(known.before);
                if same_life && u64::from(known.seen_ms) < due_ms {
                    let seen_ms = known.seen_ms;
                    self.breach(
                        Breach::Early,
                        format!(
                            "message {} came at {seen_ms} ms, and waits until {due_ms} ms",
                            told.slot
                        ),
                    );
                }
            }
            Settled::Done | Settled::Late => {
                let due_ms = self.due_ms(told);
                let lease = self.leases.get_mut(&told.slot);
                if let Some(lease) = lease.filter(|lease| lease.attempts == told.attempts) {
                    lease.due_ms = due_ms;
                }
            }
            // Its last attempt may have ended by itself: that is the same.
            Settled::Already if !success && !told.cut && !last => {
                self.wrong(told, "nobody asked before");
            }
            _ => {}
        }
    }

    fn extended(&mut self, told: Told, lease_ms: u64) {
        match told.answer {
            Settled::Done => {
                let finished = self.finished(told.slot);
                if finished {
                    self.wrong(told, "the message was finished before");
                }
                if u32::from(self.known(told.slot).attempts) > told.attempts {
                    self.wrong(told, "the message was delivered again since");
                }
                let lease = self.leases.get_mut(&told.slot);
                if let Some(lease) = lease.filter(|lease| lease.attempts == told.attempts) {
                    lease.surely_ms = told.sent_ms + lease_ms;
                    lease.perhaps_ms = told.at_ms + lease_ms;
                }
            }
            Settled::Gone => self.check_gone(told),
            _ => self.wrong(told, "that is no answer to it"),
        }
    }
}
