//! Schedules: once for each due time, whatever the disk and the clock do.

use broker_tests::common::Journal;
use broker_tests::common::message;
use broker_tests::scene::{DAY, Scene};
use broker_tests::served::Served;
use plimsoll::clock::Clock;
use plimsoll::fs::sim::{Fault, OpKind, Reached, What};
use plimsoll_broker_core::api::{Delivered, NewMessage, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use serde_json::{Value, json};
use std::time::Duration;
use testkit::asynchronous::until;

const HOUR: Duration = Duration::from_secs(3_600);
const STEP: Duration = Duration::from_millis(30);
/// The last full hour before a scene begins.
const BEGIN_MS: u64 = 1_699_999_200_000;
const ONE: &str = "/queue/jobs/schedules/s";

struct Hourly {
    scene: Scene,
    served: Served,
}

fn serve(scene: &Scene) -> Served {
    Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {})
}

/// The due time of each message, in hours.
fn hours(got: &[Delivered]) -> Vec<u64> {
    let headers = got.iter().flat_map(|one| &one.message.content.headers);
    let due = headers.filter(|(name, _)| *name == "plimsoll-due-ms");
    due.map(|(_, at)| (at.parse::<u64>().unwrap() - BEGIN_MS) / 3_600_000).collect()
}

impl Hourly {
    async fn new(settings: Value, more: Value) -> Self {
        Self::with(settings, more, |_| ()).await
    }

    async fn with(
        settings: Value,
        mut more: Value,
        change: impl FnOnce(&mut BrokerOptions),
    ) -> Self {
        let scene = Scene::with(json!({}), change).await;
        let served = serve(&scene);
        if settings != json!({}) {
            served.ask_as("", "DELETE /queue/jobs", "").await.is(200, "");
            served.declare_with("jobs", settings).await;
        }
        more["cron"] = json!("@hourly");
        served.ask_as("", &format!("PUT {ONE}"), &more.to_string()).await.is(201, "");
        Self { scene, served }
    }

    fn set_hour(&self, hour: u64) {
        self.scene.clock.0.set_wall(BEGIN_MS + hour * 3_600_000);
        // An idle owner looks at its clock every two seconds.
        self.scene.clock.advance(Duration::from_secs(2));
    }

    async fn until(&self, holds: impl Fn(&Value) -> bool) -> Value {
        let last = std::cell::RefCell::new(Value::Null);
        until("the schedule gets there", async || {
            self.scene.clock.advance(STEP);
            // A shard that is to be loaded again answers only when its clock has gone on.
            let line = format!("GET {ONE}");
            let shown = tokio::time::timeout(10 * STEP, self.served.ask_as("", &line, "")).await;
            shown.is_ok_and(|shown| {
                last.replace(shown.json());
                shown.status == 200 && holds(&last.borrow())
            })
        })
        .await;
        last.take()
    }

    /// Waits until nothing is due.
    async fn settled(&self) -> Value {
        self.until(|of| {
            of["next_ms"][0].as_u64().is_none_or(|at| at > self.scene.clock.unix_millis())
        })
        .await
    }

    /// What has come by this hour. It is acknowledged.
    async fn at(&self, hour: u64) -> Vec<u64> {
        self.set_hour(hour);
        self.settled().await;
        let got = self.scene.take(usize::MAX).await;
        self.scene.settle(Verb::Ack, &got).await;
        hours(&got)
    }

    async fn crash(&mut self) {
        let old = self.scene.fs.clone();
        self.scene.crash().await;
        old.clear_faults();
        self.served = serve(&self.scene);
    }

    async fn post(&self, verb: &str, status: u16) -> Value {
        self.served.ask_as("", &format!("POST {ONE}/{verb}"), "").await.is(status, "").json()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_time_comes_once_through_restarts_pauses_and_changes_of_the_clock() {
    let small = |options: &mut BrokerOptions| options.snapshot_bytes = 1;
    let mut hourly = Hourly::with(json!({}), json!({ "missed": "all" }), small).await;
    assert_eq!(hourly.at(1).await, [1]);
    hourly.crash().await;
    assert_eq!(hourly.at(4).await, [2, 3, 4]);
    assert!(hourly.at(2).await.is_empty(), "the clock was set back");
    hourly.crash().await;
    assert_eq!(hourly.at(5).await, [5]);
    assert_eq!(hourly.post("pause", 200).await["next_ms"], json!([]));
    hourly.crash().await;
    assert!(hourly.at(7).await.is_empty());
    hourly.post("resume", 200).await;
    assert_eq!(hourly.at(8).await, [8]);
    hourly.served.ask_as("", &format!("PUT {ONE}"), r#"{"cron":"@hourly"}"#).await.is(200, "");
    assert_eq!(hourly.at(12).await, [12]);
    assert_eq!(hourly.settled().await["skipped_ms"], BEGIN_MS + 11 * 3_600_000);
    hourly.served.ask_as("", &format!("DELETE {ONE}"), "").await.is(200, "");
    hourly.crash().await;
    hourly.served.ask_as("", &format!("GET {ONE}"), "").await.is(404, "SCHEDULE_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_is_ahead_of_the_clock_says_so_until_it_is_resumed() {
    let mut hourly = Hourly::new(json!({}), json!({})).await;
    assert_eq!(hourly.at(9_000).await, [9_000]);
    let shown = async |hourly: &Hourly, expected| {
        for path in [ONE, "/queue/jobs/explain", "/attention"] {
            let says = async || hourly.served.get(path).await.to_string().contains("set back");
            hourly.scene.until(Duration::from_secs(2), async || says().await == expected).await;
        }
    };
    assert!(hourly.at(1).await.is_empty());
    shown(&hourly, true).await;
    hourly.crash().await;
    shown(&hourly, true).await;
    hourly.post("resume", 200).await;
    shown(&hourly, false).await;
    hourly.crash().await;
    assert_eq!(hourly.at(2).await, [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn times_wait_for_the_quota_of_a_revoked_token_and_refusals_cost_nothing() {
    let rates = json!({ "tiers": { "free": { "messages_per_day": 2 } } });
    let rates = |of: &mut BrokerOptions| of.rates = serde_json::from_value(rates).unwrap();
    let mut hourly = Hourly::with(json!({ "max_messages": 1 }), json!({}), rates).await;
    let admin = hourly.served.admin().await;
    let (token, id) = hourly
        .served
        .token(&admin, json!({ "rights": ["declare", "publish"], "tier": "free" }))
        .await;
    hourly
        .served
        .ask_as(&token, &format!("PUT {ONE}"), r#"{"cron":"@hourly","missed":"all"}"#)
        .await
        .has(200);
    hourly.served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await.has(200);
    hourly.crash().await;
    let (scene, line) = (&hourly.scene, format!("GET {ONE}"));
    for (later, due, why) in [(5, 1, "max_messages"), (1, 2, &*id), (25, 3, "max_messages")] {
        scene.clock.advance(later * HOUR);
        let waits = async || {
            let shown = hourly.served.ask_as(&admin, &line, "").await.json();
            shown["error"].to_string().contains(why)
                && shown["last"]["due_ms"] == BEGIN_MS + due * 3_600_000
        };
        scene.until(Duration::from_secs(2), waits).await;
        let got = scene.take(1).await;
        assert_eq!(hours(&got), [due]);
        scene.settle(Verb::Ack, &got).await;
    }
}

/// The outage is far longer than the window of idempotency keys.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_crash_at_any_disk_call_neither_repeats_nor_loses_a_time() {
    for way in [Journal::Never, Journal::Always] {
        for nth in 0.. {
            let change = |options: &mut BrokerOptions| way.set(&mut options.node);
            let mut hourly = Hourly::with(json!({}), json!({ "missed": "all" }), change).await;
            assert_eq!(hourly.at(1).await, [1]);
            let (Scene { fs, clock, .. }, served) = (&hourly.scene, &hourly.served);
            fs.crash_at(fs.ops() + nth);
            hourly.set_hour(2);
            let noted = async {
                hourly.settled().await;
                // It is answered when all before it is durable.
                served.ask_as("", &format!("POST {ONE}/resume"), "").await;
            };
            tokio::select! {
                () = noted => {}
                () = until("the crash", async || fs.is_dead()) => {}
            }
            let has_crashed = fs.is_dead();
            clock.advance(HOUR);
            hourly.crash().await;
            assert_eq!(hourly.at(3).await, [2, 3], "{way:?}, call {nth}");
            if !has_crashed {
                assert!(nth >= 3, "{nth}");
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_write_with_an_unknown_outcome_is_looked_for() {
    let logs = [("queue/", 0), ("events/", 0), ("events/", 1)];
    let cases = logs.into_iter().flat_map(|of| [(of, Reached::Everything), (of, Reached::Nothing)]);
    for ((log, nth), reached) in cases {
        let own = |options: &mut BrokerOptions| Journal::Never.set(&mut options.node);
        let mut hourly = Hourly::with(json!({}), json!({ "missed": "all" }), own).await;
        assert_eq!(hourly.at(1).await, [1]);
        let fs = hourly.scene.fs.clone();
        fs.inject(Fault::nth(OpKind::Sync, nth, What::FailedSync { errno: 5, reached }).on(log));
        hourly.set_hour(2);
        hourly.until(|_| fs.faults_waiting() == 0).await;
        hourly.set_hour(3);
        hourly.settled().await;
        hourly.crash().await;
        assert_eq!(hourly.at(4).await, [2, 3, 4], "{log} {nth} {reached:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_time_waits_and_says_why() {
    let hourly = Hourly::new(json!({ "max_messages": 1 }), json!({})).await;
    hourly.scene.publish("other").await;
    hourly.set_hour(1);
    let shown = hourly.until(|of| of["error"].is_string()).await;
    assert!(shown["error"].as_str().unwrap().contains("max_messages"), "{shown}");
    hourly.served.ask_as("", &format!("POST {ONE}/run"), "").await.is(429, "QUEUE_FULL");
    hourly.scene.broker.purge(&hourly.scene.queue, false).await.unwrap();
    assert_eq!(hourly.at(1).await, [1]);
    assert_eq!(hourly.settled().await["error"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_is_skipped_while_the_last_message_is_unfinished() {
    let by_key =
        json!({ "unique_key": [{ "header": "plimsoll-schedule" }], "lease_ms": 43_200_000 });
    for (settings, more) in
        [(json!({}), json!({ "skip_if_unfinished": true })), (by_key, json!({}))]
    {
        let mut hourly = Hourly::new(settings, more).await;
        let id = hourly.post("run", 201).await["id"].clone();
        hourly.crash().await;
        hourly.set_hour(1);
        let shown = hourly.settled().await;
        assert_eq!([&shown["last"]["id"], &shown["last"]["unfinished"]], [&id, &json!(true)]);
        assert_eq!(shown["skipped_ms"], BEGIN_MS + 3_600_000);
        let running = hourly.scene.take(9).await;
        assert!(hourly.at(2).await.is_empty());
        hourly.scene.settle(Verb::Reject, &running).await;
        assert_eq!(hourly.at(3).await, [3]);
        assert_eq!(hourly.at(4).await, [4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_spellings_of_the_path_have_the_same_schedules_and_rights() {
    let served = Served::new().await;
    served.declare("a%2Fb").await;
    let admin = served.admin().await;
    let grant = json!({ "rights": ["declare", "publish", "watch"], "prefix": "other" });
    let stranger = served.token(&admin, grant).await.0;
    let steps = [
        ("PUT", "/s", r#"{"cron":"@yearly"}"#, 201),
        ("GET", "", "", 200),
        ("POST", "/s/pause", "", 200),
        ("POST", "/s/resume", "", 200),
        ("POST", "/s/run", "", 201),
        ("GET", "/s", "", 200),
        ("DELETE", "/s", "", 200),
    ];
    let mut conn = served.connect().await;
    for spellings in [["queue", "queues"], ["queues", "queue"]] {
        for ((method, below, body, status), word) in steps.iter().zip(spellings.iter().cycle()) {
            let path = format!("/api/v1/{word}/a%2Fb/schedules{below}");
            for (token, status) in [("", 401), (&stranger, 403), (&admin, *status)] {
                let head = format!("{token}Intended-Path: {path}\r\n");
                conn.ask_with(method, &path, &head, body).await.has(status);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_are_published_and_listed_within_a_tokens_prefix() {
    let hourly = Hourly::new(json!({}), json!({ "message": { "payload": "secret" } })).await;
    let served = &hourly.served;
    let mut names = vec!["jobs s".to_owned()];
    for (queue, count) in [("mail.a", 2), ("mail.b", 300)] {
        served.declare(queue).await;
        for nth in 0..count {
            let line = format!("PUT /queue/{queue}/schedules/{nth:03}");
            served.ask_as("", &line, r#"{"every_ms":3600000}"#).await.is(201, "");
            names.push(format!("{queue} {nth:03}"));
        }
    }
    hourly.at(1).await;
    until("all have published", async || served.show("mail.b").await["messages"]["ready"] == 300)
        .await;
    let list = async |token: &str, path: &str| {
        let (mut all, mut after) = (Vec::new(), String::new());
        loop {
            let page = served
                .ask_as(token, &format!("GET {path}limit=101{after}"), "")
                .await
                .is(200, "")
                .json();
            let name = |of: &Value| format!("{} {}", of["queue"], of["name"]).replace('"', "");
            all.extend(page["schedules"].as_array().unwrap().iter().map(name));
            let Some(next) = page["next"].as_str() else { return all };
            after = format!("&after={}", next.replace('\n', "%0A"));
        }
    };
    let admin = served.admin().await;
    let token = async |right, prefix| {
        served.token(&admin, json!({ "rights": [right], "prefix": prefix })).await.0
    };
    let (mail, watch, declare) =
        (token("watch", "mail.").await, token("watch", "").await, token("declare", "").await);
    assert_eq!(list(&admin, "/schedules?").await, names);
    assert_eq!(list(&mail, "/schedules?").await, names[1..]);
    assert_eq!(list(&mail, "/schedules?queue=mail.a&").await, names[1..3]);
    assert_eq!(list(&mail, "/queue/mail.b/schedules?").await, names[3..]);
    assert!(list(&mail, "/schedules?queue=j&").await.is_empty());
    for (token, payload) in [(&watch, Value::Null), (&declare, json!("secret"))] {
        assert_eq!(
            served.ask_as(token, &format!("GET {ONE}"), "").await.json()["message"]["payload"],
            payload
        );
    }
    served
        .ask_as(&declare, &format!("PUT {ONE}"), r#"{"cron":"@daily"}"#)
        .await
        .is(403, "FORBIDDEN");
    served.ask_as(&admin, "DELETE /queue/mail.b", "").await.is(200, "");
    assert_eq!(list(&admin, "/schedules?").await, names[..3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_of_a_year_holds_after_its_message_has_left_its_file() {
    let mut scene = Scene::with(json!({}), |options| Journal::Never.set(&mut options.node)).await;
    let late = |text: &str, delay_ms| NewMessage { delay_ms, ..message(text) };
    let refused = scene.broker.publish(&scene.queue, vec![late("", 31_536_000_001)]).await;
    assert!(refused.unwrap_err().to_string().contains("at most 31536000000"));
    scene.publish_all(vec![late("a year", 31_536_000_000)]).await;
    let first =
        scene.fs.files().into_iter().find(|of| of.to_string_lossy().contains("queue/")).unwrap();
    for _ in 0..8 {
        // A larger one would be stored in parts, and not fill this log.
        scene.publish_all(vec![late(&"x".repeat(32_000), 1)]).await;
        scene.pass(STEP).await;
        scene.settle(Verb::Ack, &scene.take(1).await).await;
    }
    scene.until(STEP, async || !scene.fs.files().contains(&first)).await;
    scene.crash().await;
    assert_eq!(scene.after(364 * DAY).await, "");
    scene.crash().await;
    assert_eq!(scene.after(DAY + HOUR).await, "a year");
}
