//! A queue with a random mix of features, and a worker that accounts for each of its messages.

use super::routes::throttles;
use super::run::{HOUR_MS, Run};
use plimsoll_broker_core::api::RESULT_MAX;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) struct Backlog {
    pub(super) queue: String,
    /// Each payload is a number.
    unfinished: BTreeSet<usize>,
    rejected: usize,
    /// Percentages of the worker's requests.
    acks: usize,
    rejects: usize,
    holds: usize,
    traces: usize,
}

fn number(message: &Value) -> usize {
    message["payload"].as_str().unwrap().parse().unwrap()
}

impl Backlog {
    pub(super) fn publish(run: &mut Run, queue: String, count: usize) -> Self {
        let dead = format!("{queue}-dead");
        run.declare(&dead, json!({}));
        let settings = [
            ("dead_letter_queue", json!(dead)),
            ("result_retention_ms", json!(24 * HOUR_MS)),
            ("unique_key", json!([{ "header": "job" }])),
            ("throttles", throttles(&queue)),
            ("max_in_flight_per_key", json!(1_000)),
        ];
        let settings: serde_json::Map<_, _> = settings
            .into_iter()
            .filter(|(name, _)| run.draw(name))
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        run.declare(&queue, settings.into());
        let customers = run.amount("customers", count).max(1);
        let (has_keys, is_fair) = (run.draw("idempotency keys"), run.draw("fairness keys"));
        let priorities = run.amount("priorities", 2).max(1);
        let message = |nth: usize| {
            let (job, customer) = (nth.to_string(), (nth % customers).to_string());
            let headers = json!({ "job": job, "customer": customer });
            let mut line =
                json!({ "payload": job, "headers": headers, "priority": nth % priorities });
            if has_keys {
                line["idempotency_key"] = json!(job);
            }
            if is_fair {
                line["fairness_key"] = json!((nth % 7).to_string());
            }
            line
        };
        run.publish(&queue, &(0..count).map(message).collect::<Vec<_>>());
        let [acks, rejects, holds, traces] =
            ["acks", "rejects", "holds", "traces"].map(|name| run.amount(name, 10));
        Self { queue, unfinished: (0..count).collect(), rejected: 0, acks, rejects, holds, traces }
    }

    /// Receives each unfinished message, and settles it out of order. On a full disk the broker may crash in between.
    fn pass(&mut self, run: &mut Run, settle: fn(&mut Self, &mut Run, &[Value])) {
        let mut unseen = self.unfinished.clone();
        let crashes = run.is_full && self.queue == "jobs-0";
        let mut crash_at = crashes.then(|| run.rng.usize(..=unseen.len()));
        while !unseen.is_empty() {
            let mut messages = run.receive(&self.queue, 128);
            for message in &messages {
                assert!(self.unfinished.contains(&number(message)), "it was finished: {message}");
                assert!(message["attempts"].as_u64() < Some(20), "it never waits: {message}");
                unseen.remove(&number(message));
            }
            if crash_at.take_if(|at| unseen.len() <= *at).is_some() {
                run.crash();
            }
            run.rng.shuffle(&mut messages);
            for some in messages.chunks(run.scale.batch) {
                settle(self, run, some);
            }
        }
    }

    fn finish(&mut self, messages: &[Value]) {
        for message in messages {
            self.unfinished.remove(&number(message));
        }
    }

    fn ack(&mut self, run: &mut Run, messages: &[Value]) {
        // With its quotes.
        let result = "x".repeat(if run.rng.u8(..16) == 0 { RESULT_MAX - 2 } else { 2_000 });
        let first = json!({ "receipt": messages[0]["receipt"], "result": result });
        run.must(&format!("POST /queue/{}/ack", self.queue), first);
        if messages.len() > 1 {
            run.settle(&self.queue, "ack", &messages[1..], json!({}));
        }
        self.finish(messages);
    }

    fn mostly_fail(&mut self, run: &mut Run, messages: &[Value]) {
        let error: String = (0..256).map(|_| run.rng.alphabetic()).collect();
        let mut body = json!({ "error": error });
        if run.rng.usize(..100) < self.traces {
            body["trace"] = json!(error.repeat(32));
        }
        let roll = run.rng.usize(..100);
        if roll < self.acks {
            self.ack(run, messages);
        } else if roll < self.acks + self.rejects {
            run.settle(&self.queue, "reject", messages, body);
            self.rejected += messages.len();
            self.finish(messages);
        } else if roll < self.acks + self.rejects + self.holds {
            run.settle(&self.queue, "nack", messages, json!({ "hold_ms": 5 }));
        } else {
            body["delay_ms"] = json!(HOUR_MS + run.rng.u64(..60_000));
            run.settle(&self.queue, "nack", messages, body);
        }
    }

    /// Gives most messages back for later, as a worker does whose API is down.
    pub(super) fn retry(&mut self, run: &mut Run) {
        self.pass(run, Self::mostly_fail);
    }

    pub(super) fn drain(&mut self, run: &mut Run) {
        self.pass(run, Self::ack);
        let (queue, dead) = (&self.queue, format!("{}-dead", self.queue));
        // One that is moving may count twice.
        let kept = run.count(queue, "dead") + run.count(&dead, "ready");
        assert!(kept >= self.rejected, "{kept} of {} dead letters are left", self.rejected);
        run.must(&format!("POST /queue/{queue}/purge"), json!({ "dead": true }));
    }
}
