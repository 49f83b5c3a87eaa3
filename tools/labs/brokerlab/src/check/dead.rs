//! Messages that died: they arrive in another queue, or are redriven; once, with a true reason.

use super::known::{AGAIN, DEAD, FINISHED, LEAVING, MOVED, PERHAPS, REDRIVEN, REJECTING};
use super::rules::ROUND_MS;
use super::{Asked, Breach, Checker, Got, Told};
use crate::client::{Died, Settled};

/// How long nobody must have seen a dead message before it is redriven: what a slow client reads then is not taken for a
/// delivery from before.
const QUIET_MS: u64 = 1_500;

/// Where a message says that it died.
#[derive(Clone, Copy, Debug)]
pub struct Letter {
    /// The queue; none if it is none of this run.
    pub queue: Option<u8>,
    /// Its number there.
    pub id: u64,
    /// Why.
    pub reason: Died,
    /// How often it was delivered there.
    pub attempts: u32,
}

impl Checker {
    /// A dead letter comes for the first time from the queue that it was moved to. From now on that one's rules hold.
    pub(super) fn arrived(&mut self, asked: &Asked, slot: u64, got: Got, letter: Letter) {
        let known = *self.known(slot);
        let rules = self.rules(known.queue);
        let seen = u32::from(known.attempts - known.before);
        let over_ms = u64::from(known.sent_ms) + known.ttl_ms();
        let is_early = got.at_ms + ROUND_MS < over_ms && !self.excused.contains(&Breach::Expired);
        let wrong = match letter.reason {
            _ if letter.queue != Some(known.queue) => Some("it was in another queue"),
            _ if known.is(FINISHED) => Some("it was acknowledged"),
            _ if letter.attempts < seen => Some("it was delivered more often"),
            Died::Rejected if !known.is(REJECTING) => Some("nobody rejected it"),
            Died::Attempts if letter.attempts != rules.max_attempts => Some("it may have others"),
            Died::Dropped if !rules.drops => Some("its queue drops nothing"),
            Died::Expired if known.ttl == 0 || is_early => Some("it lives"),
            Died::Unreadable => Some("nothing was damaged"),
            _ => None,
        };
        if let Some(wrong) = wrong {
            self.breach(Breach::Dead, format!("message {slot} comes as {letter:?}, and {wrong}"));
        }
        self.learn(slot, letter.id, "where it died");
        if letter.reason == Died::Dropped {
            let of = &mut self.queues[usize::from(known.queue)];
            of.dropped_ms = of.dropped_ms.max(u64::from(known.sent_ms));
        } else if let Some(lease) = self.leases.get_mut(&slot) {
            // What waits for its retry is not dropped, but it may expire.
            lease.due_ms = 0;
        }
        let known = self.known(slot);
        known.before = known.attempts;
        self.set(slot, MOVED, DEAD | PERHAPS | LEAVING);
        let place = match letter.reason {
            Died::Rejected => 0,
            Died::Attempts | Died::Unreadable => 1,
            Died::Expired => 2,
            Died::Dropped => 3,
        };
        self.seen.moved[place] += 1;
        debug_assert_ne!(asked.queue, self.known(slot).queue, "it arrives elsewhere");
    }

    /// A queue lists a message as dead. Whether it may be redriven now.
    pub fn listed(&mut self, queue: u8, slot: Option<u64>, id: u64) -> bool {
        let slot = slot.filter(|slot| *slot < self.known.len() as u64);
        let Some(slot) = slot.filter(|slot| self.known(*slot).queue == queue) else {
            self.breach(
                Breach::Invented,
                format!("number {id} of queue {queue} is dead, and no message of it"),
            );
            return false;
        };
        if self.finished(slot) {
            self.breach(Breach::Risen, format!("message {slot} is finished, and dead"));
        }
        self.learn(slot, id, "as dead");
        u64::from(self.known(slot).seen_ms) + QUIET_MS < self.now_ms
    }

    /// A dead message is about to be redriven: it comes again, as if for the first time.
    pub fn redriving(&mut self, slot: u64) {
        // What its last delivery was told does not hold for the next one.
        self.leases.remove(&slot);
        self.set(slot, REDRIVEN | AGAIN, DEAD | LEAVING);
        self.seen.redriven += 1;
    }

    /// A consumer is about to reject a message.
    pub fn rejecting(&mut self, slot: u64, attempts: u32) {
        self.set(slot, REJECTING, 0);
        if self.rules_for(slot, attempts).keeps_dead() {
            self.releasing(slot, attempts);
        }
    }

    /// A rejection in a queue whose dead messages come again in some way.
    pub(super) fn rejected(&mut self, told: Told) {
        let Told { slot, attempts, answer, cut, .. } = told;
        let known = *self.known(slot);
        // It may have been moved or redriven, and read again, before this answer was.
        let current = attempts > u32::from(known.before) && !known.is(REDRIVEN);
        match answer {
            Settled::Done | Settled::Late => {
                if known.is(FINISHED | DEAD) && current {
                    self.wrong(told, "the message was finished before");
                } else if u32::from(known.attempts) > attempts && current {
                    self.wrong(told, "the message was delivered again since");
                }
            }
            Settled::Already if !cut => self.wrong(told, "nobody asked before"),
            Settled::Gone => return self.check_gone(told),
            Settled::Already | Settled::Foreign => {}
        }
        if current && u32::from(known.attempts) == attempts {
            self.set(slot, DEAD, 0);
        }
    }
}
