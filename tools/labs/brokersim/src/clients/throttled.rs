//! Throttles: no window has more deliveries than its limit, and a failover neither forgets deliveries nor counts them twice.

use super::{declare, fill};
use crate::cluster::client;
use crate::os::{self, BALANCER};
use crate::wait::{self, done, until};
use brokerlab::scenario::throttles::stamps::{Stamp, fullest};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;

const HOUR_MS: u64 = 3_600_000;
/// The limit that workers reach all the time.
const PACE: (u64, u64) = (3, 2_500);
/// The limit in an hour, of which half is used before the faults.
const QUOTA: u64 = 8;

fn now() -> Duration {
    os::when_and_where().0
}

fn session(name: &str, (count, per_ms): (u64, u64)) -> Value {
    let throttle = json!({ "name": name, "limits": [{ "count": count, "per_ms": per_ms }] });
    json!({ "session": "lab", "throttles": [throttle], "lapse_ms": HOUR_MS })
}

/// Declares a queue with a backlog, and a throttle of its own.
pub(crate) async fn throttle(queue: &str, limit: (u64, u64), messages: usize) {
    share(queue, &queue.replace(':', "-"), limit, messages).await;
}

/// The same with the throttle `name`, which other queues may have.
pub(crate) async fn share(queue: &str, name: &str, limit: (u64, u64), messages: usize) {
    declare(queue, json!({})).await;
    fill(queue, messages).await;
    post(queue, "throttles", session(name, limit)).await;
}

async fn post(queue: &str, verb: &str, body: Value) -> Value {
    let path = format!("/api/v1/queue/{queue}/{verb}");
    until(&path, 30, async || done(client(BALANCER).call(Method::POST, &path, &body).await)).await
}

/// Receives for good. Gives the number of messages, and when the throttle opens if there is none.
pub(crate) async fn take(queue: &str, max: u64) -> (u64, Option<Duration>) {
    let answer = post(queue, "receive", json!({ "max": max, "lease_ms": HOUR_MS })).await;
    let opens = answer["ends_in_ms"].as_u64().map(|millis| now() + Duration::from_millis(millis));
    (answer["messages"].as_array().unwrap().len() as u64, opens)
}

/// Receives until the throttle is closed, or `max` have come.
pub(crate) async fn take_all(queue: &str, max: u64) -> u64 {
    let mut taken = 0;
    until("a throttled queue delivers, or says until when it does not", 30, async || {
        let (count, opens) = take(queue, max - taken).await;
        taken += count;
        // A shard that cannot lease tokens says a second.
        let is_closed = opens.is_some_and(|at| at > now() + Duration::from_secs(2));
        if taken == max || is_closed { Ok(taken) } else { Err(format!("{taken} have come")) }
    })
    .await
}

#[derive(Debug, Default)]
pub(crate) struct Throttled {
    /// Queues of other shards join the throttles.
    is_shared: bool,
    /// The deliveries of all workers, and how many each has had.
    stamps: RefCell<Vec<Stamp>>,
    counts: RefCell<[usize; 3]>,
}

impl Throttled {
    pub(crate) async fn start(chance: &mut Rng) -> Rc<Self> {
        let throttled = Rc::new(Self { is_shared: chance.u8(..3) > 0, ..Self::default() });
        throttle("quota", (QUOTA, HOUR_MS), 2 * QUOTA as usize).await;
        assert_eq!(take_all("quota", QUOTA / 2).await, QUOTA / 2);
        if throttled.is_shared {
            share("quota-too", "quota", (QUOTA, HOUR_MS), 2 * QUOTA as usize).await;
        }
        throttle("paced", PACE, 30).await;
        for (nth, queue) in ["paced", "paced-1", "paced-2"].into_iter().enumerate() {
            let queue = if throttled.is_shared { queue } else { "paced" };
            declare(queue, json!({})).await;
            fill(queue, 30).await;
            spawn_local(throttled.clone().work(nth, queue, nth as u64 * chance.u64(..6_000)));
        }
        throttled
    }

    /// It declares as it receives, so a throttle may become shared amid faults. It acknowledges nothing, so the messages come again
    /// and again. That counts too.
    async fn work(self: Rc<Self>, nth: usize, queue: &'static str, after_ms: u64) {
        wait::millis(after_ms).await;
        let (mut client, mut ask) = (client(BALANCER), session("paced", PACE));
        ask.as_object_mut().unwrap().remove("lapse_ms");
        (ask["max"], ask["wait_ms"], ask["lease_ms"]) = (json!(2), json!(500), json!(5_000));
        let path = format!("/api/v1/queue/{queue}/receive");
        loop {
            let earliest = now();
            let Ok(answer) = done(client.call(Method::POST, &path, &ask).await) else {
                wait::millis(100).await;
                continue;
            };
            let (messages, mut stamps) =
                (answer["messages"].as_array().unwrap(), self.stamps.borrow_mut());
            stamps.extend(messages.iter().map(|_| Stamp { earliest, latest: now() }));
            self.counts.borrow_mut()[nth] += messages.len();
            if !messages.is_empty() {
                let (count, end) = fullest(&stamps, Duration::from_millis(PACE.1));
                assert!(
                    count <= PACE.0,
                    "{count} deliveries in the window to {end:?}, of {PACE:?}"
                );
            }
        }
    }

    pub(crate) async fn finish(self: Rc<Self>) {
        let before = *self.counts.borrow();
        until("each throttled queue delivers again", 60, async || {
            let now = *self.counts.borrow();
            let gone_on = (0..3).filter(|nth| now[*nth] > before[*nth]).count();
            let wanted = if self.is_shared { 3 } else { 1 };
            if gone_on >= wanted { Ok(()) } else { Err(format!("{before:?}, and now {now:?}")) }
        })
        .await;
        let mut rest = if self.is_shared { take_all("quota-too", 1).await } else { 0 };
        rest += take_all("quota", QUOTA).await;
        assert!(
            rest == QUOTA / 2,
            "a throttle has {} of {QUOTA} left, and gives {rest}",
            QUOTA / 2
        );
    }
}
