//! Makes the calls, and settles their deliveries as the breakers say.
//!
//! Each key has a breaker for its messages. The queue has one more, which takes each key for a message: it opens when several keys fail
//! in a row. Without it, an outage would cost each of thousands of keys its own row of failures.

use super::Forward;
use super::breaker::{Breaker, Ended, MOMENT, ROW, Step, Timing};
use super::job::{Job, Report};
use super::request::Template;
use super::vendors;
use super::verdict::{self, Outcome, Verdict};
use crate::remote::queue::printable;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Response};
use hyper::body::Bytes;
use plimsoll_client::{
    Advice, Delivery, Error, Key, Nack, Pacer, QueueSettings, QueueView, Stored, Target,
};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The most of a response's body that is read. A longer one costs its connection.
const READ_MAX: usize = 64 << 10;
/// So much of it is kept as the error.
const QUOTED_MAX: usize = 200;
/// With more keys, those without trouble start afresh.
const LANES_MAX: usize = 10_000;

/// The calls for one key, so that one customer's trouble does not stop the others.
#[derive(Debug)]
struct Lane {
    pacer: Pacer,
    breaker: Breaker,
    /// Why it waits.
    error: Option<String>,
}

#[derive(Debug)]
pub(super) enum Event {
    Called(Box<(Job, Instant, Result<Response<Bytes>, Error>)>),
    Settled(Report),
    /// With the time for which the message kept another from being delivered.
    Postponed(Option<Report>, Duration),
}

#[derive(Debug)]
pub(super) struct Caller<'a> {
    pub(super) tasks: JoinSet<Event>,
    options: &'a Forward,
    target: Arc<Target>,
    template: Template,
    settings: QueueSettings,
    timing: Timing,
    /// The calls that have failed since the last success, except for rate limits.
    pub(super) failures: u32,
    /// The messages that were rejected since then, except by `--message-error`.
    rejected: usize,
    key: Vec<Key>,
    hasher: RandomState,
    /// By the hash of the key's values.
    lanes: HashMap<u64, Lane>,
    lanes_max: usize,
    breaker: Breaker,
    /// Why the queue waits.
    error: Option<String>,
    has_advised: bool,
}

impl<'a> Caller<'a> {
    pub(super) fn new(
        options: &'a Forward,
        target: Target,
        template: Template,
        view: QueueView,
    ) -> Self {
        let throttles = view.throttles.iter().map(|of| &of.throttle).chain(&options.throttle);
        let limits = throttles.clone().flat_map(|of| &of.limits);
        let spacing = limits.filter_map(|of| of.per_ms.checked_div(of.count)).max().unwrap_or(0);
        Self {
            tasks: JoinSet::new(),
            options,
            target: Arc::new(target),
            template,
            timing: Timing::new(Duration::from_millis(spacing), options.probe_interval),
            failures: 0,
            rejected: 0,
            hasher: RandomState::new(),
            key: throttles.flat_map(|of| of.key.clone()).collect(),
            lanes: HashMap::new(),
            lanes_max: LANES_MAX,
            breaker: Breaker::new(Instant::now()),
            error: None,
            settings: view.settings,
            has_advised: false,
        }
    }

    pub(super) fn arrive(&mut self, delivery: Delivery) {
        let (key, now) = (self.key_of(&delivery), Instant::now());
        let mut job = Job::new(delivery);
        if let Err(why) = self.template.headers(&job.delivery, job.delivery.attempts) {
            job.error = Some(why);
            return self.start(job, Step::Settle(Verdict::Rejected));
        }
        if self.lanes.len() >= self.lanes_max {
            self.lanes.retain(|_, lane| !lane.breaker.may_be_forgotten(now));
            self.lanes_max = LANES_MAX.max(self.lanes.len() * 2);
        }
        let (id, timing) = (job.delivery.id, self.timing);
        match self.breaker.admit(key, timing, now) {
            Step::Wait(time) => {
                job.error.clone_from(&self.error);
                return self.hold(job, time, Nack::hold_queue);
            }
            Step::Postpone(time) => {
                job.error = self.breaker.error(key);
                // Without keys there is no other one to go first.
                if !self.key.is_empty() {
                    return self.hold(job, time, Nack::hold);
                }
            }
            Step::Call | Step::Settle(_) => {}
        }
        let lane = self.lane(key, now);
        let mut step = lane.breaker.admit(id, timing, now);
        // The message waits in the broker. Here it would go out in a burst that no throttle has counted.
        if step == Step::Call
            && let Err(paced) = lane.pacer.try_ready()
        {
            (step, lane.error) = (Step::Wait(paced.wait), Some(paced.to_string()));
        }
        if let Step::Postpone(time) = step {
            job.error = lane.breaker.error(id);
            return self.postpone(job, time, false);
        }
        job.error = lane.error.clone().filter(|_| step != Step::Call);
        if step == Step::Call {
            lane.breaker.begin(now);
            self.breaker.begin(now);
        }
        self.start(job, step);
    }

    /// Takes what a task has returned.
    pub(super) fn handle(&mut self, event: Event) -> Option<Report> {
        match event {
            Event::Called(called) => {
                let (job, begun, response) = *called;
                self.finish(job, begun, response);
                None
            }
            Event::Settled(report) => Some(report),
            Event::Postponed(report, took) => {
                // A moving average, so that one slow response does not lengthen many waits.
                let at_once = u32::try_from(self.options.concurrency).unwrap_or(1);
                self.timing.pace = (self.timing.pace * 3 + took / at_once) / 4;
                report
            }
        }
    }

    fn finish(&mut self, mut job: Job, begun: Instant, response: Result<Response<Bytes>, Error>) {
        let own = &self.options.message_error;
        let outcome = match &response {
            Ok(response) => verdict::of(response, job.delivery.attempts, own),
            Err(error) if error.advice() == Advice::Retry => Outcome::Unreachable,
            Err(_) if own.iter().any(|named| named.contains(&408)) => {
                Outcome::Sure(Verdict::Failed)
            }
            Err(_) => Outcome::Failed(Verdict::Failed),
        };
        job.status = response.as_ref().ok().map(|response| response.status().as_u16());
        if outcome == Outcome::Sure(Verdict::Done) {
            (self.failures, self.rejected) = (0, 0);
        } else {
            self.failures = self.failures.saturating_add((outcome != Outcome::Limited).into());
            job.error = Some(response.as_ref().map_or_else(ToString::to_string, quote));
            self.error.clone_from(&job.error);
        }
        let headers = response.map(|response| response.into_parts().0.headers).unwrap_or_default();
        let (key, timing, now) = (self.key_of(&job.delivery), self.timing, Instant::now());
        job.took = now - begun;
        let (pause, is_for_all) = pause_after(&self.lane(key, now).pacer, outcome, headers);
        let call = Ended {
            id: job.delivery.id,
            begun,
            outcome,
            error: job.error.clone(),
            pause,
            is_for_all,
            is_last_attempt: job.delivery.attempts == self.settings.max_attempts,
            may_reject: self.rejected < ROW,
        };
        // A rate limit is about one key, and a refused connection about all.
        let (for_key, for_queue) = match outcome {
            Outcome::Limited => (outcome, Outcome::Sure(Verdict::Held)),
            Outcome::Unreachable => (Outcome::Sure(Verdict::Held), outcome),
            Outcome::Failed(Verdict::Rejected) => (outcome, Outcome::Failed(Verdict::Failed)),
            _ => (outcome, outcome),
        };
        let (pause, is_last_attempt) = (Duration::ZERO, false);
        let of_key = Ended { id: key, outcome: for_queue, pause, is_last_attempt, ..call.clone() };
        let queue_step = self.breaker.finish(of_key, timing, now);
        let lane = self.lane(key, now);
        lane.error = job.error.clone().or(lane.error.take());
        let step = lane.breaker.finish(Ended { outcome: for_key, ..call }, timing, now);
        if let Step::Wait(time) = queue_step {
            return self.hold(job, time, Nack::hold_queue);
        }
        if let (Outcome::Failed(Verdict::Rejected), Some(status)) = (outcome, job.status) {
            if step == Step::Settle(Verdict::Rejected) {
                self.rejected += 1;
            } else if !std::mem::replace(&mut self.has_advised, true) {
                crate::output::note(format_args!(
                    "{ROW} messages in a row were rejected, so the API may be at fault, and further ones wait; \
                     --message-error {status} rejects them at once"
                ));
            }
        }
        self.start(job, step);
    }

    /// Gives back these deliveries without using their attempts.
    pub(super) fn give_back(&mut self, unread: Vec<Delivery>) {
        for delivery in unread {
            self.start(Job::new(delivery), Step::Settle(Verdict::Held));
        }
    }

    /// The calls that are left of the tightest budget of any key.
    pub(super) fn remaining(&self) -> Option<u64> {
        self.lanes.values().filter_map(|lane| lane.pacer.remaining()).min()
    }

    fn key_of(&self, message: &Stored) -> u64 {
        let value = |part: &Key| match part {
            Key::Header(name) => message.header(name),
            Key::Attribute(name) => message.attributes.get(name).map(String::as_str),
            _ => message.fairness_key.as_deref(),
        };
        self.hasher.hash_one(self.key.iter().map(value).collect::<Vec<_>>())
    }

    fn lane(&mut self, key: u64, now: Instant) -> &mut Lane {
        self.lanes.entry(key).or_insert_with(|| Lane {
            pacer: Pacer::new(1, Duration::ZERO),
            breaker: Breaker::new(now),
            error: None,
        })
    }

    fn hold(&mut self, job: Job, time: Duration, hold: fn(Nack, Duration) -> Nack) {
        self.tasks.spawn(async move { Event::Settled(job.wait(time, hold).await) });
    }

    fn postpone(&mut self, job: Job, time: Duration, was_called: bool) {
        self.tasks.spawn(async move {
            let (call, begun) = (job.took, Instant::now());
            let report = job.postpone(time).await;
            // The delivery has taken about as long as the nack. An outage of the broker says nothing about its pace.
            let took = call + begun.elapsed().min(Duration::from_secs(1)) * 2;
            // A line for each further wait would flood the output.
            Event::Postponed((was_called || !report.is_settled()).then_some(report), took)
        });
    }

    fn start(&mut self, job: Job, step: Step) {
        let attempt = job.delivery.attempts;
        match step {
            Step::Call => {
                // Checked when it arrived.
                let headers = self.template.headers(&job.delivery, attempt).unwrap_or_default();
                let (target, timeout, begun) =
                    (Arc::clone(&self.target), self.options.timeout, Instant::now());
                self.tasks.spawn(async move {
                    let response = target
                        .post((headers, job.delivery.payload.clone()), timeout, READ_MAX)
                        .await;
                    Event::Called(Box::new((job, begun, response)))
                });
            }
            Step::Settle(verdict) => {
                let back_off = verdict::back_off(&self.settings, attempt, fastrand::f64());
                self.tasks
                    .spawn(async move { Event::Settled(job.settle(verdict, back_off).await) });
            }
            Step::Postpone(time) => self.postpone(job, time, true),
            Step::Wait(time) => self.hold(job, time, Nack::hold),
        }
    }
}

/// Shows a response to the key's pacer. Returns the pause that the response asks for, and whether that is surely for all messages: an
/// empty budget is, and GitHub bans those who go on. The breaker decides who waits for any other pause.
fn pause_after(pacer: &Pacer, outcome: Outcome, mut headers: HeaderMap) -> (Duration, bool) {
    if outcome != Outcome::Limited && !verdict::asks_for_pause(&headers) {
        headers.remove(RETRY_AFTER);
    }
    // The pacer goes by the status, which does not tell every limit.
    let status = match outcome {
        Outcome::Sure(Verdict::Done) => {
            pacer.observe(200, &headers);
            return (Duration::ZERO, false);
        }
        Outcome::Limited => 429,
        _ => 400,
    };
    let asked_by = |status, headers: &HeaderMap| {
        let fresh = Pacer::new(1, Duration::ZERO);
        fresh.observe(status, headers);
        fresh.try_ready().err().map(|paced| paced.wait)
    };
    let least = if outcome == Outcome::Limited { MOMENT } else { Duration::ZERO };
    let pause = asked_by(status, &headers).unwrap_or(least);
    let mut budgets = headers.clone();
    budgets.remove(RETRY_AFTER);
    let is_for_all = vendors::is_github(&headers) || asked_by(400, &budgets).is_some();
    let (status, shown) = if is_for_all { (status, headers) } else { (400, budgets) };
    pacer.observe(status, &shown);
    (pause, is_for_all)
}

fn quote(response: &Response<Bytes>) -> String {
    let (status, body) = (response.status().as_u16(), String::from_utf8_lossy(response.body()));
    let words = body[..body.floor_char_boundary(QUOTED_MAX)].split_whitespace();
    words.fold(format!("HTTP {status}"), |text, word| text + " " + &printable(word))
}
