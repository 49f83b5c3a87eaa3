//! Tells a failing target from a failing message, for the messages of one key. Pure: time is handed in.
//!
//! A failure counts against a message only if a later call succeeds, and the message then fails in the same way again. Until that
//! call the message is postponed in the broker, where no lease can run out. If a whole *round* of messages fails, the key is held.
//! Neither uses an attempt.
//!
//! An older broker cannot postpone. There the message is kept *aside*, still leased: given back, it would be the next one again.

use super::verdict::{Outcome, Verdict};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest hold. It only saves the attempt.
pub(super) const MOMENT: Duration = Duration::from_millis(1);
/// So many failures in a row end the narrowest round.
const ROUND: usize = 4;
/// Up to so many messages whose content is refused hold up no new one. More are taken for an outage.
const LEFT_OVER_MAX: usize = 64;
/// A target that comes back often fails again. So many such relapses do not count against a message.
const RELAPSES: u32 = 3;
/// Other workers may finish suspects, so they would pile up.
const SUSPECTS_MAX: usize = 4_096;
/// A pause that the API has not named doubles after so many refused messages.
const PER_DOUBLING: u32 = 8;
/// If more messages in a row are refused, the limit is taken to be for all.
const REFUSED_MAX: u32 = 256;
const HOUR: Duration = Duration::from_secs(3_600);

pub(super) trait Leased {
    fn id(&self) -> u64;
    /// It has used an attempt, so its failure is no sign of an outage.
    fn is_retried(&self) -> bool;
    /// Lets another message come in its place. False if too many are aside.
    fn make_way(&mut self) -> bool;
}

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

pub(super) type Steps<T> = Vec<(T, Step)>;

/// The waits between rounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    first: Duration,
    pub(super) longest: Duration,
}

impl Timing {
    /// `spacing` is the mean time between deliveries under the slowest throttle. Probes must leave most of them to other messages.
    pub(super) fn new(spacing: Duration, longest: Option<Duration>) -> Self {
        let first = (spacing * 2).max(Duration::from_secs(1));
        Self { first, longest: longest.unwrap_or((first * 30).min(HOUR)) }
    }

    fn wait(self, round: u32) -> Duration {
        (self.first * (1 << round.min(12))).min(self.longest)
    }
}

/// A call that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ended {
    pub(super) begun: Instant,
    pub(super) status: Option<u16>,
    pub(super) outcome: Outcome,
    /// What a rate limit asks for.
    pub(super) pause: Duration,
    /// The API has not named that time.
    pub(super) is_guess: bool,
}

/// A message whose last call has failed.
#[derive(Debug)]
struct Suspect {
    last: Ended,
    at: Instant,
    failures: u32,
    stage: Stage,
    /// It has failed while nothing succeeded for a while.
    saw_outage: bool,
    /// How often it has failed again after another's success.
    relapses: u32,
}

impl Suspect {
    const fn is_limited(&self) -> bool {
        matches!(self.last.outcome, Outcome::Limited(_))
    }

    fn is_proven(&self) -> bool {
        let may_be_target = self.saw_outage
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
    /// A pause has helped a refused message lately.
    has_lifted: bool,
    /// When the last successful call began, unless its message had been refused.
    passed: Option<Instant>,
}

impl Limit {
    const fn is_for_all(&self) -> bool {
        self.has_lifted || self.refused > REFUSED_MAX
    }

    fn succeed(&mut self, begun: Instant, was_refused: bool) {
        (self.refused, self.pauses) = (0, 0);
        self.has_lifted |= was_refused;
        self.passed = (!was_refused).then_some(begun);
    }

    fn refuse(&mut self, is_first: bool, begins_pause: bool) {
        self.refused = self.refused.saturating_add(is_first.into());
        self.pauses = self.pauses.saturating_add(begins_pause.into());
        self.has_lifted &= self.pauses < 2;
    }
}

#[derive(Debug)]
pub(super) struct Breaker<T> {
    timing: Timing,
    can_postpone: bool,
    /// When the last successful call began, unless a round has failed since.
    succeeded: Option<Instant>,
    /// When that of any key began.
    pub(super) succeeded_anywhere: Option<Instant>,
    limit: Limit,
    /// Until then no message that yields after a rate limit is tried again.
    repeat_at: Instant,
    running: usize,
    /// The rounds that have failed in a row.
    round: u32,
    /// The failures in a row of this round.
    streak: usize,
    /// So many were all that the queue had. Each round goes beyond them, to reach a new message.
    known: usize,
    /// The round ends with the running calls, unless one succeeds.
    is_ending: bool,
    /// A whole round has failed since the last success.
    is_down: bool,
    held_until: Instant,
    idle_since: Instant,
    /// Since when each waits for a success of another.
    aside: Vec<(T, Instant)>,
    /// Until when each waits for a rate limit of its own.
    resting: Vec<(T, Instant)>,
    suspects: HashMap<u64, Suspect>,
}

impl<T: Leased> Breaker<T> {
    pub(super) fn new(timing: Timing, can_postpone: bool, now: Instant) -> Self {
        Self {
            timing,
            can_postpone,
            succeeded_anywhere: None,
            limit: Limit::default(),
            repeat_at: now,
            succeeded: None,
            running: 0,
            round: 0,
            streak: 0,
            known: 0,
            is_ending: false,
            is_down: false,
            held_until: now,
            idle_since: now,
            aside: Vec::new(),
            resting: Vec::new(),
            suspects: HashMap::new(),
        }
    }

    /// A delivery has come. `take_turn` fails with the wait that the rate headers ask for.
    pub(super) fn arrive(
        &mut self,
        mut job: T,
        now: Instant,
        take_turn: impl FnOnce() -> Result<(), Duration>,
    ) -> Steps<T> {
        if now < self.held_until {
            return vec![(job, Step::Wait(self.held_until - now))];
        }
        if self.can_postpone {
            if let Some(wait) = self.come_back(job.id(), now) {
                return vec![(job, Step::Postpone(wait))];
            }
        } else if self.yields(&job) && self.aside.len() < self.width() && job.make_way() {
            self.aside.push((job, now));
            self.idle_since = now;
            return Vec::new();
        }
        // It waits in the broker. Here it would go out in a burst that no throttle has counted.
        if let Err(wait) = take_turn() {
            self.aside.push((job, now));
            return self.hold(wait, now);
        }
        self.running += 1;
        vec![(job, Step::Call)]
    }

    /// Judges a suspect by the calls since its last. Returns how long others still go first.
    fn come_back(&mut self, id: u64, now: Instant) -> Option<Duration> {
        let suspect = self.suspects.get_mut(&id)?;
        let (at, turn) = (suspect.at, self.timing.wait(0));
        let success = match suspect.last.outcome {
            Outcome::Limited(_) => self.limit.passed,
            Outcome::Failed(Verdict::Rejected) => self.succeeded_anywhere,
            _ => self.succeeded,
        };
        if success >= Some(at) {
            suspect.stage = Stage::Alone;
        }
        if suspect.stage != Stage::Yields {
            return None;
        }
        if !suspect.is_limited() {
            suspect.stage = Stage::Unproven;
            return Some(turn);
        }
        // New messages probe first, and then the one that has waited longest.
        let ahead = self.suspects.values().filter(|of| of.is_limited() && of.at < at).take(8);
        let until = ahead.fold(self.repeat_at, |until, _| until + turn / 2);
        (now < until && !self.limit.is_for_all()).then(|| until - now)
    }

    /// A rate limit that may be for all. `own_wait` is the message's back-off.
    fn refuse(&mut self, job: T, mut suspect: Suspect, own_wait: Duration) -> Steps<T> {
        let (call, now, is_repeat) = (suspect.last, suspect.at, suspect.failures > 1);
        let guess = self.timing.wait(self.limit.refused / PER_DOUBLING).max(own_wait);
        let pause = if call.is_guess { call.pause.max(guess) } else { call.pause };
        self.limit.refuse(!is_repeat, now >= self.held_until);
        // One short pause is ordinary, and not worth a change of order.
        if is_repeat || self.limit.pauses > 1 || pause >= Duration::from_secs(5) {
            suspect.stage = Stage::Yields;
        }
        let yields =
            suspect.stage == Stage::Yields && self.can_postpone && !self.limit.is_for_all();
        self.suspects.insert(job.id(), suspect);
        // The same message again says nothing new about the others.
        if is_repeat && call.is_guess && yields {
            self.repeat_at = self.repeat_at.max(now + pause);
            return vec![(job, Step::Postpone(pause))];
        }
        // Each refused message takes a delivery to make way.
        let to_pass = (self.timing.first * (self.limit.refused / 2 + 1)).min(self.timing.longest);
        self.repeat_at = self.repeat_at.max(now + pause + to_pass);
        if yields && now + pause < self.held_until + pause / 8 {
            // The broker has this hold already. Given back, the message would take a place in the next probe.
            self.held_until = self.held_until.max(now + pause);
            return vec![(job, Step::Postpone(pause + to_pass))];
        }
        self.aside.push((job, now));
        self.hold(pause, now)
    }

    /// Whether such a failure is the message's own.
    pub(super) fn is_own(&self, id: u64, status: Option<u16>) -> bool {
        self.suspects.get(&id).is_some_and(|of| {
            of.is_proven()
                && of.last.status == status
                && (!of.is_limited() || self.limit.passed.is_some())
        })
    }

    pub(super) fn finish(&mut self, mut job: T, call: Ended, now: Instant) -> Steps<T> {
        (self.running, self.idle_since) = (self.running - 1, now);
        let (id, is_own) = (job.id(), self.is_own(job.id(), call.status));
        let old = self.suspects.remove(&id);
        let failures = old.as_ref().map_or(1, |of| of.failures.saturating_add(1));
        let saw_outage =
            self.is_down || failures > 2 || old.as_ref().is_some_and(|of| of.saw_outage);
        let was_refused = old.as_ref().is_some_and(Suspect::is_limited);
        let is_relapse = old.as_ref().is_some_and(|of| of.stage == Stage::Alone);
        let relapses = old.map_or(0, |of| of.relapses.saturating_add(is_relapse.into()));
        if self.suspects.len() >= SUSPECTS_MAX {
            self.suspects.clear();
        }
        let suspect =
            |stage| Suspect { last: call, at: now, failures, stage, saw_outage, relapses };
        let own_wait = self.timing.wait(failures - 1);
        let mut steps = Vec::new();
        match call.outcome {
            Outcome::Sure(verdict) => {
                if verdict == Verdict::Done {
                    self.limit.succeed(call.begun, was_refused);
                    steps = self.succeed(call.begun, now);
                }
                steps.push((job, Step::Settle(verdict)));
            }
            Outcome::Failed(verdict) | Outcome::Limited(verdict)
                if is_own && verdict != Verdict::Held =>
            {
                steps.push((job, Step::Settle(verdict)));
            }
            Outcome::Limited(_) if is_own && self.can_postpone => {
                self.suspects.insert(id, suspect(Stage::Alone));
                steps.push((job, Step::Postpone(call.pause.max(own_wait))));
            }
            Outcome::Limited(_) if is_own && job.make_way() => {
                self.suspects.insert(id, suspect(Stage::Alone));
                self.resting.push((job, now + call.pause.max(own_wait)));
            }
            Outcome::Limited(_) => steps = self.refuse(job, suspect(Stage::Unproven), own_wait),
            _ if now < self.held_until => steps.push((job, Step::Wait(self.held_until - now))),
            Outcome::Unreachable => {
                self.aside.push((job, now));
                steps = self.end_round(now);
            }
            Outcome::Failed(verdict) if self.can_postpone => {
                let few = if verdict == Verdict::Rejected { LEFT_OVER_MAX } else { ROUND - 1 };
                self.suspects.insert(id, suspect(Stage::Unproven));
                // A few that fail again and again must not hold the queue.
                self.streak += usize::from(
                    !job.is_retried()
                        && !is_relapse
                        && (failures == 1 || self.suspects.len() > few),
                );
                self.is_ending |= self.streak >= self.width();
                // Or two slow failures would take turns for ever.
                let for_others = (now - call.begun) * failures.min(16);
                steps.push((job, Step::Postpone(own_wait + for_others)));
            }
            Outcome::Failed(_) => {
                self.suspects.insert(id, suspect(Stage::Unproven));
                self.streak += usize::from(!job.is_retried());
                self.is_ending |= self.streak >= self.width() || !job.make_way();
                self.aside.push((job, now));
            }
        }
        if self.is_ending && self.running == 0 {
            steps.extend(self.end_round(now));
        }
        steps
    }

    /// A call for another key has succeeded. That says nothing about this key's account, but it does about a message's content.
    pub(super) fn succeed_elsewhere(&mut self, begun: Instant) -> Steps<T> {
        self.retry(begun, |outcome| outcome == Outcome::Failed(Verdict::Rejected))
    }

    /// When [`Self::tick`] has something to do.
    pub(super) fn due(&self) -> Option<Instant> {
        self.resting.iter().map(|(_, until)| *until).chain(self.idle_until()).min()
    }

    pub(super) fn tick(&mut self, now: Instant) -> Steps<T> {
        let rested = self.resting.extract_if(.., |(_, until)| *until <= now);
        let mut steps: Steps<T> =
            rested.map(|(job, _)| (job, Step::Settle(Verdict::Held))).collect();
        if self.idle_until().is_some_and(|until| until <= now) {
            // There is no other message to let go first.
            for (job, _) in &self.aside {
                self.suspects.entry(job.id()).and_modify(|of| of.stage = Stage::Unproven);
            }
            self.known = self.streak;
            let is_outage = !self.are_few();
            steps.extend(if is_outage { self.end_round(now) } else { self.hold(MOMENT, now) });
        }
        steps
    }

    pub(super) fn keeps_any(&self) -> bool {
        !self.aside.is_empty() || !self.resting.is_empty()
    }

    pub(super) fn may_be_forgotten(&self, now: Instant) -> bool {
        let is_calm = self.round == 0 && self.suspects.is_empty();
        self.running == 0
            && !self.keeps_any()
            && (is_calm || now > self.held_until.max(self.idle_since) + HOUR)
    }

    pub(super) fn give_up_all(&mut self) -> Steps<T> {
        let all = self.aside.drain(..).chain(self.resting.drain(..));
        all.map(|(job, _)| (job, Step::Settle(Verdict::Held))).collect()
    }

    /// 4, 8, 16, 32, 64, and then 8, 4, 32, 4, 8, 4, 16, …: most rounds are cheap, and yet one gets past a long row of bad messages.
    fn width(&self) -> usize {
        self.known
            + (ROUND << if self.round < 5 { self.round } else { self.round.trailing_ones().min(6) })
    }

    fn yields(&self, job: &T) -> bool {
        self.suspects.get(&job.id()).is_some_and(|of| of.stage == Stage::Yields)
    }

    /// The bad messages at the end of a burst cannot be told from an outage, so they wait for the next message.
    fn are_few(&self) -> bool {
        let is_refused = |(job, _): &(T, Instant)| {
            self.suspects
                .get(&job.id())
                .is_some_and(|of| of.last.outcome == Outcome::Failed(Verdict::Rejected))
        };
        self.streak < ROUND || (self.streak <= LEFT_OVER_MAX && self.aside.iter().all(is_refused))
    }

    /// A few failed messages spend the whole wait aside, because a hold would delay new ones.
    fn idle_until(&self) -> Option<Instant> {
        let yields = self.aside.first().is_some_and(|(job, _)| self.yields(job));
        let round = if self.are_few() && !yields { self.round } else { 0 };
        (self.running == 0 && !self.aside.is_empty())
            .then(|| self.idle_since + self.timing.wait(round))
    }

    fn succeed(&mut self, begun: Instant, now: Instant) -> Steps<T> {
        self.succeeded = self.succeeded.max(Some(begun));
        if now >= self.held_until {
            (self.round, self.streak, self.known, self.is_down) = (0, 0, 0, false);
        }
        let steps = self.retry(begun, |_| true);
        self.is_ending = !self.aside.iter_mut().all(|(job, _)| job.make_way());
        steps
    }

    /// Retries those that were aside before a success had `begun`. One that began earlier may be the last before an outage.
    fn retry(&mut self, begun: Instant, counts: impl Fn(Outcome) -> bool) -> Steps<T> {
        let alone = self.aside.extract_if(.., |(job, since)| {
            let suspect = self.suspects.get_mut(&job.id());
            let is_alone =
                *since <= begun && suspect.as_ref().is_none_or(|of| counts(of.last.outcome));
            if let Some(suspect) = suspect.filter(|_| is_alone) {
                suspect.stage = Stage::Alone;
            }
            is_alone
        });
        alone.map(|(job, _)| (job, Step::Settle(Verdict::Held))).collect()
    }

    fn end_round(&mut self, now: Instant) -> Steps<T> {
        // The target may have begun to fail for all, so earlier successes prove nothing.
        (self.is_down, self.succeeded) = (true, None);
        for suspect in self.suspects.values_mut() {
            suspect.saw_outage = true;
            if suspect.stage == Stage::Alone {
                suspect.stage = Stage::Yields;
            }
        }
        self.hold(self.timing.wait(self.round), now)
    }

    fn hold(&mut self, wait: Duration, now: Instant) -> Steps<T> {
        self.round = self.round.saturating_add((now >= self.held_until).into());
        (self.streak, self.is_ending) = (0, false);
        self.held_until = self.held_until.max(now + wait);
        self.aside.drain(..).map(|(job, _)| (job, Step::Wait(wait))).collect()
    }
}
