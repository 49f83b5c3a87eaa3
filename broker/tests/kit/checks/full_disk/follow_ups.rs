//! Jobs that enqueue jobs, on a disk that their own backlog has filled.

use super::run::{HOUR_MS, Run};
use super::{Scale, check_with};
use serde_json::{Value, json};
use testkit::http::Reply;
use testkit::until_long;

const PAYLOAD: usize = 30_000;

fn publish(run: &mut Run, queue: &str, headers: &str) -> Reply {
    run.send(&format!("POST /queue/{queue}/messages"), headers, &"x".repeat(PAYLOAD))
}

fn shown(queue: &str, job: &Value) -> String {
    format!("Job-Queue: {queue}\r\nJob-Receipt: {}\r\n", job["receipt"].as_str().unwrap())
}

/// Publishes to each queue in turn, until refusals last while the clock goes on.
fn fill(run: &mut Run, queues: &[String], headers: &str) {
    let (mut turns, mut refused) = (queues.iter().cycle(), 0);
    until_long("a full disk", || {
        while publish(run, turns.next().unwrap(), headers).status == 201 {
            refused = 0;
        }
        run.pass_a_second();
        refused += 1;
        refused == 15
    });
}

/// Each job of 20 queues passes its whole payload on to a next step in its queue, beside a job that enqueues without end.
pub fn chains(seed: u64) -> Result<(), String> {
    check_with(seed, Scale::SMALL, |run| {
        let queues = Vec::from_iter((0..20).map(|nth| format!("jobs-{nth}")));
        for queue in queues.iter().map(String::as_str).chain(["endless", "later"]) {
            run.declare(queue, json!({ "result_retention_ms": HOUR_MS }));
        }
        publish(run, "endless", "").has(201);
        fill(run, &queues, "");

        run.phase = "first steps";
        let step = |run: &mut Run, queue: &str| {
            let job = run.receive(queue, 1);
            let receipt = shown(queue, &job[0]);
            until_long("a next step", || publish(run, queue, &receipt).status == 201);
            let ack = json!({ "receipt": job[0]["receipt"], "result": "done" });
            run.must(&format!("POST /queue/{queue}/ack"), ack);
            receipt
        };
        queues.iter().cycle().take(600).for_each(|queue| drop(step(run, queue)));
        until_long("results on the disk", || {
            run.logs("broker/results").iter().any(|log| log.durable().0 >= 600)
        });

        run.phase = "a job without end";
        let endless = shown("endless", &run.receive("endless", 1)[0]);
        fill(run, &["endless".to_owned()], &endless);
        let explained = run.must("GET /queue/endless/explain", Value::Null);
        assert!(explained.text().contains("waits for room to publish; purge"), "{explained:?}");
        // The next steps of a tenant often wait a while in another queue.
        let job = run.receive(&queues[6], 1);
        for _ in 0..15 {
            let receipt = shown(&queues[6], &job[0]);
            until_long("a step in another queue", || {
                while publish(run, "endless", &endless).status == 201 {}
                publish(run, "later", &receipt).status == 201
            });
        }
        run.settle(&queues[6], "ack", &job, json!({}));
        for _ in 0..2 {
            let ended = Vec::from_iter((0..40).map(|_| step(run, &queues[5])));
            for headers in ["", "Job-Receipt: invented\r\n", &ended[0]] {
                assert_eq!(publish(run, &queues[5], headers).has(429).json()["reason"], "disk");
            }
            run.crash();
            fill(run, &["endless".to_owned()], &endless);
        }

        run.phase = "at 0 bytes";
        run.fill_disk();
        let job = run.receive(&queues[0], 1);
        publish(run, &queues[0], &shown(&queues[0], &job[0])).has(429);
        run.settle(&queues[0], "ack", &job, json!({}));
    })
}
