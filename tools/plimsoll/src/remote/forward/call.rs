//! Makes the calls, and settles their deliveries as the breaker of each key says.

use super::Forward;
use super::breaker::{Breaker, Ended, MOMENT, Overall, Step, Timing};
use super::job::{Aside, Job, Report};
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
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SetOnce};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The most of a response's body that is read. A longer one costs its connection.
const READ_MAX: usize = 64 << 10;
/// So much of it is kept as the error.
const QUOTED_MAX: usize = 200;
/// With more keys, those without trouble start afresh.
const LANES_MAX: usize = 10_000;
/// The most messages that are aside.
const ASIDE_MAX: usize = 256;
/// While all calls fail, each further key makes a hold so much longer. Otherwise many keys would probe without a pause.
const PER_KEY: Duration = Duration::from_millis(100);

/// What a message has for the keys of the queue's throttles.
type Values = Vec<Option<String>>;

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
    /// With the time that the broker took.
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
    pub(super) overall: Overall,
    key: Vec<Key>,
    lanes: HashMap<Values, Lane>,
    lanes_max: usize,
    aside: Arc<Aside>,
    /// No message is postponed to before then. They go ahead of new ones, and would take all the time of a slow broker.
    next_return: Instant,
    is_unreachable: bool,
    has_advised: bool,
}

impl<'a> Caller<'a> {
    pub(super) fn new(
        options: &'a Forward,
        target: Target,
        template: Template,
        view: QueueView,
    ) -> Self {
        let room = ASIDE_MAX.min(view.settings.max_in_flight as usize / 2);
        let throttles = view.throttles.iter().map(|of| &of.throttle).chain(&options.throttle);
        let limits = throttles.clone().flat_map(|of| &of.limits);
        let spacing = limits.filter_map(|of| of.per_ms.checked_div(of.count)).max().unwrap_or(0);
        Self {
            tasks: JoinSet::new(),
            options,
            target: Arc::new(target),
            template,
            timing: Timing::new(Duration::from_millis(spacing), options.probe_interval),
            overall: Overall::default(),
            key: throttles.flat_map(|of| of.key.clone()).collect(),
            lanes: HashMap::new(),
            lanes_max: LANES_MAX,
            aside: Arc::new(Aside { places: Semaphore::new(room), stop: SetOnce::new() }),
            next_return: Instant::now(),
            settings: view.settings,
            is_unreachable: false,
            has_advised: false,
        }
    }

    pub(super) fn arrive(&mut self, delivery: Delivery) {
        let (key, now) = (self.values(&delivery), Instant::now());
        let mut job = Job::new(delivery);
        if let Err(why) = self.template.headers(&job.delivery, job.delivery.attempts) {
            job.error = Some(why);
            return self.start(job, Step::Settle(Verdict::Rejected));
        }
        if self.lanes.len() >= self.lanes_max {
            self.lanes.retain(|_, lane| !lane.breaker.may_be_forgotten(now));
            self.lanes_max = LANES_MAX.max(self.lanes.len() * 2);
        }
        let (id, overall) = (job.delivery.id, self.overall);
        let Lane { pacer, breaker, error } = self.lane(key, now);
        let step = breaker.arrive(id, overall, now, || {
            let turn = pacer.try_ready().inspect_err(|paced| *error = Some(paced.to_string()));
            turn.map_err(|paced| paced.wait)
        });
        if let Step::Postpone(time) = step {
            job.error = breaker.error(id).cloned();
            return self.postpone(job, time, false);
        }
        job.error = error.as_ref().filter(|_| step != Step::Call).cloned();
        self.start(job, step);
    }

    /// Takes what a task has returned.
    pub(super) fn handle(&mut self, event: Event) -> Option<Report> {
        let (mut job, begun, response) = match event {
            Event::Called(called) => *called,
            Event::Settled(report) => return Some(report),
            Event::Postponed(report, took) => {
                // Its delivery takes about as long again, and as much is left to others.
                let at_once = u32::try_from(self.options.concurrency).unwrap_or(1);
                let share = took.min(Duration::from_secs(1)) * 4 / at_once;
                self.next_return = self.next_return.max(Instant::now()) + share;
                return report;
            }
        };
        let outcome = match &response {
            Ok(response) => verdict::of(response, &self.options.message_error),
            Err(error) if error.advice() == Advice::Retry => Outcome::Unreachable,
            Err(_) if self.options.message_error.iter().any(|of| of.contains(&408)) => {
                Outcome::Sure(Verdict::Failed)
            }
            Err(_) => Outcome::Failed(Verdict::Failed),
        };
        let (is_done, is_limited) =
            (outcome == Outcome::Sure(Verdict::Done), matches!(outcome, Outcome::Limited(_)));
        if is_done {
            self.overall =
                Overall { succeeded: self.overall.succeeded.max(Some(begun)), failures: 0 };
        } else if !is_limited {
            self.overall.failures = self.overall.failures.saturating_add(1);
        }
        self.is_unreachable = outcome == Outcome::Unreachable;
        let status = response.as_ref().ok().map(|of| of.status().as_u16());
        job.status = status;
        if let (Outcome::Failed(Verdict::Rejected), Some(status), 3..) =
            (outcome, status, self.overall.failures)
            && !std::mem::replace(&mut self.has_advised, true)
        {
            crate::output::note(format_args!(
                "messages that get {status} wait until another succeeds, because the API may be at fault; \
                 --message-error {status} makes them dead at once"
            ));
        }
        job.error = (!is_done).then(|| response.as_ref().map_or_else(ToString::to_string, quote));
        let headers = response.map(|of| of.into_parts().0.headers).unwrap_or_default();
        let is_guess = is_limited && !names_time(&headers);
        let (id, overall, now) = (job.delivery.id, self.overall, Instant::now());
        let lane = self.lane(self.values(&job.delivery), now);
        let mut pacer = lane.pacer.clone();
        let for_all = without_own_pause(&headers).filter(|_| !is_done && !is_guess);
        let may_be_own = for_all.is_some();
        if is_limited && lane.breaker.is_own(id, status) {
            // This pause is not for the others.
            pacer.observe(400, &HeaderMap::new());
            pacer = Pacer::new(1, Duration::ZERO);
        } else if is_guess || may_be_own {
            // The breaker decides who waits.
            pacer.observe(400, for_all.as_ref().unwrap_or(&headers));
            pacer = Pacer::new(1, Duration::ZERO);
        }
        observe(&pacer, outcome, &headers);
        let paced = (is_limited || may_be_own).then(|| pacer.try_ready().err()).flatten();
        let pause = paced.map_or(MOMENT, |paced| paced.wait);
        lane.error = job.error.clone().or(lane.error.take());
        let (is_retried, error) = (job.delivery.attempts > 1, job.error.clone());
        let call =
            Ended { id, is_retried, error, begun, status, outcome, pause, is_guess, may_be_own };
        let step = lane.breaker.finish(call, overall, now);
        self.start(job, step);
        None
    }

    /// Gives back these deliveries and those that are aside, without using their attempts.
    pub(super) fn give_back(&mut self, unread: Vec<Delivery>) {
        for delivery in unread {
            self.start(Job::new(delivery), Step::Settle(Verdict::Held));
        }
        let _ = self.aside.stop.set(());
    }

    /// The calls that are left of the tightest budget of any key.
    pub(super) fn remaining(&self) -> Option<u64> {
        self.lanes.values().filter_map(|lane| lane.pacer.remaining()).min()
    }

    fn values(&self, message: &Stored) -> Values {
        let value = |part: &Key| match part {
            Key::Header(name) => message.header(name).map(str::to_owned),
            Key::Attribute(name) => message.attributes.get(name).cloned(),
            _ => message.fairness_key.clone(),
        };
        self.key.iter().map(value).collect()
    }

    fn lane(&mut self, key: Values, now: Instant) -> &mut Lane {
        self.lanes.entry(key).or_insert_with(|| Lane {
            pacer: Pacer::new(1, Duration::ZERO),
            breaker: Breaker::new(self.timing, now),
            error: None,
        })
    }

    fn for_keys(&self) -> Duration {
        let keys = u32::try_from(self.lanes.len().saturating_sub(1)).unwrap_or(u32::MAX);
        PER_KEY * keys.min(self.overall.failures)
    }

    fn postpone(&mut self, job: Job, time: Duration, was_called: bool) {
        let now = Instant::now();
        let time = time.max(self.for_keys()).max(self.next_return - now);
        let lane = self.lane(self.values(&job.delivery), now);
        let time = lane.breaker.expect_back(job.delivery.id, time, now);
        let aside = Arc::clone(&self.aside);
        self.tasks.spawn(async move {
            let (report, took) = job.postpone(time, &aside).await;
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
            Step::Wait(mut time) => {
                let holds_queue =
                    self.is_unreachable && job.status.is_none() && time <= self.timing.longest;
                if !holds_queue && time > MOMENT {
                    time = time.max(self.for_keys());
                }
                let hold = if holds_queue { Nack::hold_queue } else { Nack::hold };
                self.tasks.spawn(async move { Event::Settled(job.wait(time, hold).await) });
            }
        }
    }
}

/// Whether a refusal says how long to wait. GitHub says it in its manual.
fn names_time(headers: &HeaderMap) -> bool {
    let pacer = Pacer::new(1, Duration::ZERO);
    pacer.observe(400, headers);
    pacer.try_ready().is_err() || vendors::is_github(headers)
}

/// The headers but for `Retry-After`, if that alone asks for a pause. An empty budget is for all messages, and GitHub bans those who go on.
fn without_own_pause(headers: &HeaderMap) -> Option<HeaderMap> {
    let mut others = headers.contains_key(RETRY_AFTER).then(|| headers.clone())?;
    others.remove(RETRY_AFTER);
    (!names_time(&others)).then_some(others)
}

fn observe(pacer: &Pacer, outcome: Outcome, headers: &HeaderMap) {
    // The pacer goes by the status, which does not tell every limit.
    let status = match outcome {
        Outcome::Sure(Verdict::Done) => 200,
        Outcome::Limited(_) => 429,
        _ => 400,
    };
    pacer.observe(status, headers);
}

fn quote(response: &Response<Bytes>) -> String {
    let (status, body) = (response.status().as_u16(), String::from_utf8_lossy(response.body()));
    let words = body[..body.floor_char_boundary(QUOTED_MAX)].split_whitespace();
    words.fold(format!("HTTP {status}"), |text, word| text + " " + &printable(word))
}
