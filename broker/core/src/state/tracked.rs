//! A message below its band's cursor that still matters.

use super::expiry::UNKNOWN;
use super::{Frame, HANDOFF_MS};
use crate::api::Seq;
use crate::boot::elapsed_ms;
use crate::event::{DeadReason, Stamp, unpack_delay};
use crate::name::ConsumerName;

/// Where it stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Leased until its deadline.
    Leased,
    /// Its lease has ended, and it was the last attempt: its owner was told, and will say that it is dead.
    Exhausted,
    /// Its lease has ended; ready again.
    Late,
    /// Its consumer gave it back; ready again.
    Returned,
    /// The same, but it is not ready before its time.
    Delayed,
    /// Its first delivery reached nobody; ready, as if never delivered.
    Untouched,
    /// Dead.
    Dead(DeadReason),
    /// It was ready or delayed, and a copy of it is on its way to another queue.
    Leaving,
}

impl State {
    /// It is in flight: to a consumer, or to another queue.
    pub(super) const fn in_flight(self) -> bool {
        matches!(self, Self::Leased | Self::Exhausted | Self::Leaving)
    }

    /// Its last delivery was not ended by a word of its consumer. No event tells these three apart: after a restart all are
    /// leased, so what an event does must not depend on which of them it is.
    pub(super) const fn held(self) -> bool {
        matches!(self, Self::Leased | Self::Exhausted | Self::Late)
    }
}

/// A message that is leased, ready again or dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tracked {
    pub(super) seq: Seq,
    /// When it was first delivered, by the wall clock.
    pub(super) first_ms: u64,
    /// When its lease was given, in this boot's time; while delayed since when, and of a dead message when it died, in Unix
    /// milliseconds.
    pub(super) at_ms: u64,
    /// When its lease ends, `u64::MAX` while that is not known, or its delay. Counts only while leased or delayed.
    pub(super) until_ms: u64,
    /// When it expires, in the boot clock's milliseconds, as far as is known.
    pub(super) expires_ms: u64,
    pub(super) consumer: Option<ConsumerName>,
    /// Its size.
    pub(super) bytes: u32,
    /// How often it was delivered. Deliveries are told apart by it, so it begins anew with nothing.
    pub(super) attempts: u32,
    /// How many of them do not count: they were excused, or came before a redrive.
    pub(super) spent: u32,
    /// It was redriven: who did that wants it, however old it is.
    pub(super) redriven: bool,
    /// How long its lease, or its delay, runs in full. A delay is [packed](crate::event::pack_delay).
    pub(super) lease_ms: u32,
    /// What its consumer last said went wrong, as [`Errors`](super::errors::Errors) count; 0 for nothing.
    pub(super) error: u32,
    pub(super) state: State,
    /// The delivery before the last was given back: what an undone delivery goes back to.
    pub(super) returned_before: bool,
    /// How many of its leases have run out in a row. In memory only.
    pub(super) lapses: u8,
}

impl Tracked {
    /// One that was never delivered.
    pub(super) const fn new(seq: Seq, bytes: u32, state: State) -> Self {
        Self {
            seq,
            first_ms: 0,
            at_ms: 0,
            until_ms: 0,
            expires_ms: UNKNOWN,
            consumer: None,
            bytes,
            attempts: 0,
            spent: 0,
            redriven: false,
            lease_ms: 0,
            error: 0,
            state,
            returned_before: false,
            lapses: 0,
        }
    }

    /// As the smallest snapshot has it. The delay of a first delivery stays.
    pub(super) fn without_details(&self) -> Self {
        let is_retry = self.state == State::Delayed && self.attempts > 0;
        let ready = if self.counted() == 0 { State::Untouched } else { State::Returned };
        Self {
            first_ms: 0,
            consumer: None,
            state: if is_retry { ready } else { self.state },
            ..*self
        }
    }

    /// It may be what crashes its workers.
    pub(super) const fn is_suspect(&self) -> bool {
        self.lapses >= 2
    }

    /// How many deliveries count.
    pub(super) fn counted(&self) -> u32 {
        self.attempts.saturating_sub(self.spent)
    }

    /// When it was first delivered, if it was.
    pub(super) fn first(&self) -> Option<u64> {
        (self.counted() > 0).then_some(self.first_ms)
    }

    /// Leases it as an event says.
    pub(super) fn lease(&mut self, at: &Stamp, lease_ms: u64, frame: &Frame) {
        self.lease_ms = u32::try_from(lease_ms).unwrap_or(u32::MAX);
        self.state = State::Leased;
        // A boot id that cannot be read is no boot; boot time that went back is another one's, as a container's may be.
        if at.boot == frame.boot && at.boot != crate::boot::UNKNOWN && at.boot_ms <= frame.now_ms {
            self.lease_since(at.boot_ms, frame);
        } else {
            self.lease_again(frame);
        }
    }

    /// Leases it since a time of this boot.
    pub(super) fn lease_since(&mut self, at_ms: u64, frame: &Frame) {
        // A stamp from the future would keep it from being delivered for as long.
        self.at_ms = at_ms.min(frame.now_ms);
        self.until_ms = self.at_ms.saturating_add(u64::from(self.lease_ms) + HANDOFF_MS);
    }

    /// Leases it in full, from now: how long the machine was off is not known.
    pub(super) fn lease_again(&mut self, frame: &Frame) {
        self.at_ms = frame.now_ms;
        self.until_ms = frame.now_ms.saturating_add(u64::from(self.lease_ms));
    }

    /// It is dead since then.
    pub(super) fn die(&mut self, reason: DeadReason, at_ms: u64) {
        (self.state, self.at_ms, self.lapses) = (State::Dead(reason), at_ms, 0);
    }

    /// Keeps it from being ready for so long after its return, as an event says or a snapshot: by boot time in the same boot,
    /// else by the wall clock, and never for longer than in full.
    pub(super) fn delay(&mut self, at: &Stamp, delay_ms: u32, frame: &Frame) {
        let full = unpack_delay(delay_ms);
        let left = full - elapsed_ms(at, &frame.stamp(), full);
        (self.state, self.lease_ms, self.lapses) = (State::Delayed, delay_ms, 0);
        (self.at_ms, self.until_ms) = (at.wall_ms, frame.now_ms.saturating_add(left));
    }

    /// Takes its last delivery back.
    pub(super) fn undo(&mut self) {
        self.attempts = self.attempts.saturating_sub(1);
        self.state = match (self.counted(), self.returned_before) {
            (0, _) => State::Untouched,
            (_, true) => State::Returned,
            (_, false) => State::Late,
        };
        self.returned_before = false;
    }
}
