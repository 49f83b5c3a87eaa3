//! The full-disk test: workers drain a backlog while the disk is held at 0 bytes, whatever features are in use.
//!
//! A seed fixes the mix of features, but not the order of the broker's threads. Seed 0 has all of them, at full size, in one shard.
//! Odd seeds always use the journal.

mod backlog;
mod coverage;
mod deleted;
pub mod follow_ups;
pub mod groups;
pub mod growth;
pub mod large;
mod replacing;
mod routes;
mod run;
mod running;
pub mod space;

use backlog::Backlog;
use run::{HOUR_MS, Run};
use serde_json::{Value, json};
use std::panic::{AssertUnwindSafe, catch_unwind};
use testkit::until;

/// The most that a seed may draw.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    pub disk: u64,
    pub messages: usize,
    /// Receipts in a request, which share an error text.
    pub batch: usize,
    /// Of 15 KB each.
    pub schedules: usize,
    /// Tokens, bindings and idle queues: so many of each.
    pub records: usize,
}

impl Scale {
    /// Its state is larger than the minimum reserve.
    pub const SMALL: Self =
        Self { disk: 64 << 20, messages: 4_000, batch: 20, schedules: 48, records: 10 };
    /// The default of `max_delayed`, and most of a shard's 16 MiB of schedules. The flood needs the rest.
    pub const LARGE: Self =
        Self { disk: 1 << 30, messages: 100_000, batch: 100, schedules: 900, records: 500 };
}

/// Plays one seed. The error describes the failure, and the broker at that moment.
pub fn check(seed: u64, scale: Scale) -> Result<(), String> {
    check_with(seed, scale, play)
}

fn check_with(seed: u64, scale: Scale, play: impl FnOnce(&mut Run)) -> Result<(), String> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut run = Run::new(seed, scale, runtime.handle().clone());
    let result = catch_unwind(AssertUnwindSafe(|| play(&mut run))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        run.report(text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default())
    });
    runtime.block_on(async { drop(run) });
    result
}

fn play(run: &mut Run) {
    run.phase = "with room: each route and event";
    let token = routes::prepare(run, "early");
    routes::play(run, "early", &token);
    coverage::require_events(run);

    run.phase = "with room: the backlog";
    let token = routes::prepare(run, "late");
    let count = if run.draw("one queue") { 1 } else { 3 };
    let messages = run.scale.messages / count;
    let mut backlogs: Vec<_> =
        (0..count).map(|nth| Backlog::publish(run, format!("jobs-{nth}"), messages)).collect();
    if !run.draw("no retries with room") {
        backlogs.iter_mut().for_each(|of| of.retry(run));
        run.end_delays();
    }
    for queue in ["timed", "flood", "purged", "forgotten"] {
        run.declare(queue, json!({}));
    }
    run.publish("purged", &vec![json!({ "payload": "x".repeat(1_000) }); 200]);
    run.publish("forgotten", &vec![json!({ "payload": "x" }); 200]);
    deleted::prepare(run);
    large::publish(run);
    running::publish(run);
    replacing::publish(run);
    groups::publish(run, 2, 2);
    let running = debounce(run);
    for work in Work::ALL {
        let most =
            if matches!(work, Work::Schedule) { run.scale.schedules } else { run.scale.records };
        for nth in 0..run.amount(&format!("{work:?}"), most) {
            let (line, body) = work.request("timed", nth);
            run.must(&line, body);
        }
    }
    run.fill_disk();

    run.phase = "full: cancelling";
    running::cancel(run);
    deleted::delete(run);
    for round in 0..2 {
        run.phase = ["full: first flood", "full: second flood"][round];
        flood(run, round);
        run.phase = ["full: first retries", "full: second retries"][round];
        backlogs.iter_mut().for_each(|of| of.retry(run));
        run.end_delays();
    }
    run.phase = "full: cancelled leases";
    running::check_ended(run);
    run.phase = "full: debounce";
    end_debounce(run, &running);
    run.phase = "full: replacements";
    replacing::drain(run);
    run.phase = "full: groups";
    groups::drain(run, 2);
    run.phase = "full: each route";
    routes::play(run, "late", &token);
    run.phase = "full: purge";
    assert_eq!(run.must("POST /queue/purged/purge", json!({})).json()["purged"], 200);
    run.phase = "full: drain";
    backlogs.iter_mut().for_each(|of| of.drain(run));
    run.phase = "full: large messages";
    large::drain(run);
    run.phase = "full: retention";
    run.end_retention();
    until("the retention", || run.count("forgotten", "ready") == 0);

    run.phase = "with room again";
    run.crash();
    run.free_disk();
    for queue in backlogs.iter().map(|of| of.queue.as_str()).chain(["purged", "debounced"]) {
        let left = ["ready", "delayed", "in_flight"].map(|state| run.count(queue, state));
        assert_eq!(left, [0; 3], "finished messages of {queue} are back");
    }
    deleted::check(run);
    running::check_ended(run);
    until("a publish", || run.send("POST /queue/purged/messages", "", "x").status == 201);
    coverage::require_routes(run);
}

/// Gives messages in flight, behind each of which a repeat waits.
fn debounce(run: &mut Run) -> Vec<Value> {
    run.declare(
        "debounced",
        json!({ "unique_key": ["fairness_key"], "when_duplicate": "debounce" }),
    );
    let changes = |text| ["a", "b"].map(|key| json!({ "payload": text, "fairness_key": key }));
    run.publish("debounced", &changes("first"));
    let running = [run.receive("debounced", 1), run.receive("debounced", 1)].concat();
    run.publish("debounced", &changes("last"));
    running
}

fn end_debounce(run: &mut Run, running: &[Value]) {
    for (verb, first) in ["ack", "nack"].into_iter().zip(running.chunks(1)) {
        run.settle("debounced", verb, first, json!({}));
        let next = run.receive("debounced", 9);
        assert!(next.len() == 1 && next[0]["payload"] == "last", "after {verb}: {next:?}");
        run.settle("debounced", "ack", &next, json!({}));
    }
}

/// The kinds of new work.
#[derive(Clone, Copy, Debug)]
enum Work {
    Schedule,
    Message,
    Binding,
    Token,
    Queue,
}

impl Work {
    /// The largest first, so that a flood needs few requests.
    const ALL: [Self; 5] = [Self::Schedule, Self::Message, Self::Binding, Self::Token, Self::Queue];

    fn request(self, queue: &str, nth: usize) -> (String, Value) {
        match self {
            Self::Schedule => (
                format!("PUT /queue/{queue}/schedules/s{nth}"),
                json!({ "every_ms": HOUR_MS, "message": { "payload": "x".repeat(15_000) } }),
            ),
            Self::Message => (format!("POST /queue/{queue}/messages"), json!("x".repeat(1_000))),
            Self::Binding => ("POST /amqp/routing/add".into(), routes::binding(queue, nth)),
            Self::Token => ("POST /tokens".into(), json!({ "rights": ["watch"] })),
            Self::Queue => (format!("PUT /queue/{queue}-{nth}"), json!({})),
        }
    }
}

/// Sends each kind of new work until it is refused.
fn flood(run: &mut Run, round: usize) {
    const MOST: usize = 5_000;
    for work in Work::ALL {
        let is_refused = (0..MOST).any(|nth| {
            let (line, body) = work.request("flood", round * MOST + nth);
            !run.may(&line, body)
        });
        assert!(is_refused, "new work is never refused: {work:?}");
    }
}
