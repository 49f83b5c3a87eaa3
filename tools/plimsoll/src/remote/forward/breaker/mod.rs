//! Tells a failing target from a failing message, for the messages of one key. Pure: time is handed in.
//!
//! A failure counts against a message only if a later call succeeds, and the message then fails in the same way again. Until that
//! call the message is postponed in the broker, where no lease can run out. If a whole *round* of messages fails, the key is held.
//! Neither uses an attempt.

#[cfg(test)]
mod tests;

use super::verdict::{Outcome, Verdict};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest hold. It only saves the attempt.
pub(super) const MOMENT: Duration = Duration::from_millis(1);
/// So many failures in a row end the narrowest round.
const ROUND: u32 = 4;
/// Up to so many failures in a row hold nothing, if they are probably their messages' own.
const OWN_MAX: u32 = 1_024;
/// A target that comes back often fails again. So many such relapses do not count against a message.
const RELAPSES: u32 = 3;
/// Other workers may finish suspects. Among more than these, those that are so long overdue are forgotten.
const SUSPECTS_KEPT: usize = 4_096;
const OVERDUE: Duration = Duration::from_mins(10);
/// A pause that the API has not named doubles after so many refused messages.
const PER_DOUBLING: u32 = 8;
/// A shorter pause is ordinary, and worth neither a probe nor a change of order.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// Once a pause has helped, none up to this length is probed.
const TRUSTED_PAUSE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Call,
    /// With [`Verdict::Held`], it comes again at once.
    Settle(Verdict),
    /// It goes back, and its key waits so long for the target.
    Wait(Duration),
    /// It goes back for so long, and others pass it.
    Postpone(Duration),
}

/// The waits between rounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    spacing: Duration,
    first: Duration,
    pub(super) longest: Duration,
}

impl Timing {
    /// `spacing` is the mean time between deliveries under the slowest throttle. Probes must leave most of them to other messages.
    pub(super) fn new(spacing: Duration, longest: Option<Duration>) -> Self {
        let first = (spacing * 2).max(Duration::from_secs(1));
        Self { spacing, first, longest: longest.unwrap_or((first * 30).min(HOUR)) }
    }

    fn wait(self, round: u32) -> Duration {
        (self.first * (1 << round.min(12))).min(self.longest)
    }

    /// What a place in a row adds to a message's back-off. So the calls of an outage grow only with the logarithm of the row, and
    /// leave room for new messages. `spent` is the time that its calls have taken.
    fn for_place(self, place: u32, spent: Duration) -> Duration {
        let turn = self.wait(0).max(self.spacing * 2);
        (turn * ROUND * place.saturating_sub(ROUND - 1)).max(spent * (place + 1))
    }
}

/// The calls of all keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overall {
    /// When the last successful one began.
    pub(super) succeeded: Option<Instant>,
    /// Those that have failed since then, except for rate limits.
    pub(super) failures: u32,
}

/// A call that has ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) id: u64,
    /// Its message has used an attempt.
    pub(super) is_retried: bool,
    pub(super) error: Option<String>,
    pub(super) begun: Instant,
    pub(super) status: Option<u16>,
    pub(super) outcome: Outcome,
    /// What a rate limit asks for.
    pub(super) pause: Duration,
    /// The API has not named that time.
    pub(super) is_guess: bool,
    /// Only `Retry-After` has named it, which does not say who is to wait.
    pub(super) may_be_own: bool,
}

impl Ended {
    fn is_worth_probing(&self) -> bool {
        self.may_be_own && self.pause >= LONG_PAUSE
    }
}

/// A message whose last call has failed.
#[derive(Debug)]
struct Suspect {
    last: Ended,
    at: Instant,
    /// How often it was given back.
    waits: u32,
    /// How many messages had failed in a row before it.
    place: u32,
    /// Before then it is called only after another's success.
    due: Instant,
    /// The end of its postponement.
    expected: Option<Instant>,
    /// If it is not back by then, another worker has it.
    overdue: Instant,
    stage: Stage,
    /// It has held its key, and has not come back since.
    is_holding: bool,
    /// It has failed while a whole round did.
    saw_outage: bool,
    /// How often it has failed again after another's success.
    relapses: u32,
}

impl Suspect {
    const fn is_limited(&self) -> bool {
        matches!(self.last.outcome, Outcome::Limited(_))
    }

    fn is_proven(&self) -> bool {
        let may_be_target = (self.saw_outage || self.waits > 2)
            && self.last.outcome != Outcome::Failed(Verdict::Rejected)
            && self.last.outcome != Outcome::Limited(Verdict::Held);
        self.stage == Stage::Alone && (!may_be_target || self.relapses >= RELAPSES)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Unproven,
    /// When it comes again, another message goes first.
    Yields,
    /// Another message has succeeded since.
    Alone,
}

/// The signs of whether a rate limit is for all messages.
#[derive(Debug, Default)]
struct Limit {
    /// The messages that were first refused since the last success.
    refused: u32,
    /// The pauses since the last success.
    pauses: u32,
    /// A pause has helped lately, after refused probes or for a refused message. So the limit is taken to be for all.
    has_lifted: bool,
    /// When the last successful call began, unless its message had been refused.
    passed: Option<Instant>,
    /// The end of a long pause in which no probe has succeeded yet.
    probed_until: Option<Instant>,
    /// The message that is being tried in it, and since when.
    probe: Option<(u64, Instant)>,
    /// How often the wait for the next probe is doubled.
    doublings: u32,
}

impl Limit {
    fn succeed(&mut self, begun: Instant, was_refused: bool) {
        (self.refused, self.pauses) = (0, 0);
        self.has_lifted |= was_refused || self.doublings >= ROUND;
        // A limit that lets single calls through is still there.
        self.doublings /= 2;
        self.passed = (!was_refused).then_some(begun);
    }

    fn refuse(&mut self, is_first: bool, begins_pause: bool) {
        self.refused = self.refused.saturating_add(is_first.into());
        self.pauses = self.pauses.saturating_add(begins_pause.into());
        self.has_lifted &= self.pauses < 2;
    }
}

#[derive(Debug)]
pub(super) struct Breaker {
    timing: Timing,
    /// When the last successful call began.
    succeeded: Option<Instant>,
    /// The target may have begun to fail for all by then, so earlier successes prove nothing.
    doubted: Instant,
    limit: Limit,
    /// Until then no message that yields after a rate limit is tried again.
    repeat_at: Instant,
    running: u32,
    /// The messages that have failed since the last success.
    row: u32,
    /// The rounds that have failed in a row.
    round: u32,
    /// The failures of this round.
    streak: u32,
    /// A whole round has failed since the last success.
    is_down: bool,
    held_until: Instant,
    idle_since: Instant,
    /// How late the last postponed message came back.
    late: Duration,
    suspects: HashMap<u64, Suspect>,
    suspects_kept: usize,
    /// When a message last succeeded that had got this status, which would have rejected it.
    recovered: HashMap<Option<u16>, Instant>,
}

impl Breaker {
    pub(super) fn new(timing: Timing, now: Instant) -> Self {
        Self {
            timing,
            succeeded: None,
            doubted: now,
            limit: Limit::default(),
            repeat_at: now,
            running: 0,
            row: 0,
            round: 0,
            streak: 0,
            is_down: false,
            held_until: now,
            idle_since: now,
            late: Duration::ZERO,
            suspects: HashMap::new(),
            suspects_kept: SUSPECTS_KEPT,
            recovered: HashMap::new(),
        }
    }

    /// A delivery has come. `take_turn` fails with the wait that the rate headers ask for.
    pub(super) fn arrive(
        &mut self,
        id: u64,
        overall: Overall,
        now: Instant,
        take_turn: impl FnOnce() -> Result<(), Duration>,
    ) -> Step {
        if now < self.held_until {
            return Step::Wait(self.held_until - now);
        }
        if let Some(expected) = self.suspects.get_mut(&id).and_then(|of| of.expected.take()) {
            self.late = now - expected.max(self.held_until);
        }
        let probed_for = self.limit.probed_until.filter(|end| now < *end).map(|end| end - now);
        if let Some((_, begun)) = probed_for.and(self.limit.probe)
            && now < begun + self.timing.longest
        {
            return Step::Wait((now - begun).max(self.timing.wait(0) / 4));
        }
        let wait = match self.suspects.get(&id) {
            // The few probes are for messages that were not refused.
            Some(suspect) if probed_for.is_some() && suspect.last.is_worth_probing() => {
                probed_for.min(Some(self.time_to_pass()))
            }
            Some(suspect) if suspect.is_limited() => self.after_limit(id, now),
            _ => self.after_failure(id, overall, now),
        };
        if let Some(wait) = wait {
            return Step::Postpone(wait);
        }
        // It waits in the broker. Here it would go out in a burst that no throttle has counted.
        if let Err(wait) = take_turn() {
            return self.hold(wait, now);
        }
        self.running += 1;
        self.limit.probe = probed_for.map(|_| (id, now));
        Step::Call
    }

    /// The message is postponed for at least `time`. Returns for how long.
    pub(super) fn expect_back(&mut self, id: u64, mut time: Duration, now: Instant) -> Duration {
        // With deliveries this slow a suspect would always be ready, and go ahead of new messages.
        if self.late * 2 >= self.timing.longest {
            let turns: Duration = self.suspects.keys().take(8).map(|_| self.late * 2).sum();
            time = time.max(turns.min(LONG_PAUSE));
        }
        if let Some(suspect) = self.suspects.get_mut(&id) {
            (suspect.expected, suspect.overdue) = (Some(now + time), now + time * 4 + OVERDUE);
        }
        time
    }

    /// Enough for all refused messages to make way, which takes a delivery each.
    fn time_to_pass(&self) -> Duration {
        (self.timing.spacing.max(MOMENT * 5) * 2 * self.limit.refused).max(self.timing.longest)
    }

    /// Judges a suspect by the calls since its last. Returns how long others still go first.
    fn after_failure(&mut self, id: u64, overall: Overall, now: Instant) -> Option<Duration> {
        let suspect = self.suspects.get_mut(&id)?;
        // Another key says nothing about this key's account, but it does about a message's content.
        let is_content = suspect.last.outcome == Outcome::Failed(Verdict::Rejected);
        let success = if is_content { overall.succeeded } else { self.succeeded };
        let is_alone = success >= Some(suspect.at.max(self.doubted));
        suspect.stage = if is_alone { Stage::Alone } else { Stage::Unproven };
        // Other workers may have taken the first of the row.
        let is_probe = self.running == 0 && now >= self.idle_since + self.timing.longest;
        if success >= Some(suspect.at) || now >= suspect.due || is_probe {
            return None;
        }
        suspect.waits = suspect.waits.saturating_add(1);
        let (waits, left) = (suspect.waits, suspect.due - now);
        Some(self.next_look(waits).min(left))
    }

    /// A suspect comes back before it is due, to learn of a success. That must leave half of a throttle to new messages.
    fn next_look(&self, waits: u32) -> Duration {
        self.timing.wait(waits - 1).max(self.timing.spacing * 2 * self.row)
    }

    /// As [`Self::after_failure`], for a rate limit.
    fn after_limit(&mut self, id: u64, now: Instant) -> Option<Duration> {
        let suspect = self.suspects.get_mut(&id)?;
        let (at, turn) = (suspect.at, self.timing.wait(0));
        if self.limit.passed >= Some(at) {
            suspect.stage = Stage::Alone;
        }
        if suspect.stage != Stage::Yields {
            return None;
        }
        if std::mem::take(&mut suspect.is_holding) {
            // A slow broker may have used up the time to make way, and needs as long for each further step. Failing messages
            // go ahead of new ones, and take two steps each.
            let late = (now - self.held_until).min(LONG_PAUSE);
            let failing = self.suspects.values().filter(|of| !of.is_limited()).take(8);
            let passed = failing.fold(now + late * 4, |at, _| at + late * 2);
            self.repeat_at = self.repeat_at.max(passed);
        }
        // New messages probe first, and then the one that has waited longest.
        let ahead = self.suspects.values().filter(|of| of.is_limited() && of.at < at).take(8);
        let until = ahead.fold(self.repeat_at, |until, _| until + turn / 2);
        (now < until && !self.limit.has_lifted).then(|| until - now)
    }

    /// That of the message's last call.
    pub(super) fn error(&self, id: u64) -> Option<&String> {
        self.suspects.get(&id)?.last.error.as_ref()
    }

    /// Whether such a failure is the message's own.
    pub(super) fn is_own(&self, id: u64, status: Option<u16>) -> bool {
        // What crashes a server shows in many ways.
        let kind = |status: Option<u16>| status.filter(|of| *of < 500);
        self.suspects.get(&id).is_some_and(|of| {
            of.is_proven()
                && kind(of.last.status) == kind(status)
                && (!of.is_limited() || self.limit.passed.is_some())
        })
    }

    /// A status is not about the content if the same content succeeds later. For an hour it then counts as any other failure.
    fn note_recovery(&mut self, call: &mut Ended, now: Instant) {
        let (rejected, failed) =
            (Outcome::Failed(Verdict::Rejected), Outcome::Failed(Verdict::Failed));
        if call.outcome == rejected
            && self.recovered.get(&call.status).is_some_and(|at| now < *at + HOUR)
        {
            call.outcome = failed;
        } else if call.outcome == Outcome::Sure(Verdict::Done)
            && let Some(&Suspect { last: Ended { status, outcome, .. }, .. }) =
                self.suspects.get(&call.id)
        {
            self.recovered.entry(status).and_modify(|at| *at = now);
            if outcome == rejected {
                self.recovered.insert(status, now);
                for other in self
                    .suspects
                    .values_mut()
                    .filter(|of| (of.last.status, of.last.outcome) == (status, rejected))
                {
                    (other.last.outcome, other.saw_outage) = (failed, true);
                }
            }
        }
    }

    pub(super) fn finish(&mut self, mut call: Ended, overall: Overall, now: Instant) -> Step {
        self.note_recovery(&mut call, now);
        (self.running, self.idle_since) = (self.running - 1, now);
        let Ended { id, begun, outcome, pause, .. } = call;
        let is_own = self.is_own(id, call.status);
        let old = self.suspects.remove(&id);
        let old = old.as_ref();
        self.limit.probe.take_if(|(probe, _)| *probe == id);
        if self.suspects.len() >= self.suspects_kept {
            self.suspects.retain(|_, of| now < of.overdue);
            self.suspects_kept = SUSPECTS_KEPT.max(self.suspects.len() * 2);
        }
        let waits = old.map_or(1, |of| of.waits.saturating_add(1));
        let own_wait = self.timing.wait(waits - 1);
        // It waits at least so long, or slow failures would take turns for ever.
        let spent = (now - begun) * waits.min(16);
        let is_relapse = old.is_some_and(|of| of.stage == Stage::Alone);
        let mut suspect = Suspect {
            last: call,
            at: now,
            waits,
            place: old.map_or(0, |of| of.place),
            due: now + own_wait,
            expected: None,
            overdue: now + pause + OVERDUE,
            stage: Stage::Unproven,
            is_holding: false,
            saw_outage: self.is_down || old.is_some_and(|of| of.saw_outage),
            relapses: old.map_or(0, |of| of.relapses.saturating_add(is_relapse.into())),
        };
        let step = match outcome {
            Outcome::Sure(verdict) => {
                if verdict == Verdict::Done {
                    self.limit.succeed(begun, old.is_some_and(Suspect::is_limited));
                    self.limit.probed_until.take_if(|_| begun >= self.held_until);
                    self.succeed(begun, now);
                } else if suspect.last.may_be_own && !self.probe_pause(&suspect.last, false, now) {
                    self.hold(pause, now);
                }
                return Step::Settle(verdict);
            }
            Outcome::Failed(verdict) | Outcome::Limited(verdict)
                if is_own && verdict != Verdict::Held =>
            {
                return Step::Settle(verdict);
            }
            Outcome::Unreachable if now < self.held_until => {
                return Step::Wait(self.held_until - now);
            }
            Outcome::Unreachable => return self.end_round(now),
            Outcome::Limited(_) if is_own => {
                suspect.stage = Stage::Alone;
                Step::Postpone(pause.max(own_wait).max(spent))
            }
            Outcome::Limited(_) => {
                self.repeat_at = self.repeat_at.max(now + spent.min(LONG_PAUSE));
                self.refuse(&mut suspect, old, own_wait)
            }
            Outcome::Failed(_) => {
                if old.is_none_or(|of| is_relapse || of.is_limited()) {
                    let known = u32::try_from(self.suspects.len()).unwrap_or(u32::MAX);
                    suspect.place = self.row.min(known);
                    self.row = suspect.place + 1;
                }
                if old.is_none() {
                    self.count(&suspect.last, overall, now);
                    suspect.saw_outage = self.is_down;
                }
                suspect.due += self.timing.for_place(suspect.place, spent);
                Step::Postpone(self.next_look(waits).min(suspect.due - now))
            }
        };
        self.suspects.insert(id, suspect);
        step
    }

    /// Counts a message's first failure. The same message again says nothing new about the others.
    fn count(&mut self, call: &Ended, overall: Overall, now: Instant) {
        if self.row >= ROUND && !call.is_retried {
            self.doubted = now;
        }
        let seems_own = (call.is_retried || call.outcome == Outcome::Failed(Verdict::Rejected))
            && self.row.max(overall.failures) <= OWN_MAX;
        self.streak += u32::from(!seems_own && now >= self.held_until);
        // Failures are often quicker than successes, so each running call makes up for one.
        if self.streak >= (ROUND << self.round.min(4)) + self.running {
            self.end_round(now);
        }
    }

    /// Holds the key for only a part of a long pause, after which another message shows whom it is for. Says whether it does.
    fn probe_pause(&mut self, call: &Ended, is_repeat: bool, now: Instant) -> bool {
        let Self { limit, timing, .. } = self;
        // The same message again says nothing new, nor does a call from before the hold.
        let is_news = !is_repeat && now >= self.held_until;
        let doublings = limit.doublings.saturating_sub((!is_news).into());
        let wait = (timing.wait(0) * (1 << doublings)).min(timing.longest * 10);
        let is_trusted = limit.has_lifted && call.pause <= TRUSTED_PAUSE;
        if !call.is_worth_probing() || is_trusted || wait >= call.pause {
            return false;
        }
        limit.doublings = (limit.doublings + u32::from(is_news)).min(16);
        if !is_repeat {
            limit.probed_until = limit.probed_until.max(Some(now + call.pause));
        }
        self.hold(if is_news { wait } else { self.timing.wait(0) }, now);
        true
    }

    /// A rate limit that may be for all. `own_wait` is the message's back-off.
    fn refuse(&mut self, suspect: &mut Suspect, old: Option<&Suspect>, own_wait: Duration) -> Step {
        let (call, now, is_repeat) = (&suspect.last, suspect.at, suspect.waits > 1);
        let guess = self.timing.wait(self.limit.refused / PER_DOUBLING).max(own_wait);
        let pause = if call.is_guess { call.pause.max(guess) } else { call.pause };
        self.limit.refuse(!is_repeat, now >= self.held_until);
        if is_repeat || self.limit.pauses > 1 || pause >= LONG_PAUSE {
            suspect.stage = Stage::Yields;
        }
        if self.probe_pause(call, old.is_some_and(|of| of.last.is_worth_probing()), now) {
            // They come back much later, perhaps into the next outage.
            if self.limit.refused > 1 && !is_repeat {
                suspect.saw_outage = true;
                for other in self.suspects.values_mut() {
                    other.saw_outage |= other.is_limited();
                }
            }
            return Step::Postpone(pause);
        }
        let yields = suspect.stage == Stage::Yields && !self.limit.has_lifted;
        if is_repeat && call.is_guess && yields {
            self.repeat_at = self.repeat_at.max(now + pause);
            return Step::Postpone(pause);
        }
        let to_pass = (self.timing.first * (self.limit.refused / 2 + 1)).min(self.time_to_pass());
        self.repeat_at = self.repeat_at.max(now + pause + to_pass);
        if yields && now + pause < self.held_until + pause / 8 {
            // The broker has this hold already. Given back, the message would take a place in the next probe.
            self.held_until = self.held_until.max(now + pause);
            return Step::Postpone(pause + to_pass);
        }
        suspect.is_holding = true;
        self.hold(pause, now)
    }

    pub(super) fn may_be_forgotten(&self, now: Instant) -> bool {
        let is_calm = self.round == 0 && self.suspects.is_empty();
        self.running == 0 && (is_calm || now > self.held_until.max(self.idle_since) + HOUR)
    }

    fn succeed(&mut self, begun: Instant, now: Instant) {
        self.succeeded = self.succeeded.max(Some(begun));
        if now >= self.held_until {
            (self.round, self.streak, self.row, self.is_down) = (0, 0, 0, false);
        }
    }

    fn end_round(&mut self, now: Instant) -> Step {
        (self.is_down, self.doubted) = (true, now);
        for suspect in self.suspects.values_mut() {
            suspect.saw_outage = true;
            if suspect.stage == Stage::Alone {
                suspect.stage = Stage::Yields;
            }
        }
        self.hold(self.timing.wait(self.round), now)
    }

    fn hold(&mut self, wait: Duration, now: Instant) -> Step {
        self.round = self.round.saturating_add((now >= self.held_until).into());
        self.streak = 0;
        self.held_until = self.held_until.max(now + wait);
        Step::Wait(wait)
    }
}
