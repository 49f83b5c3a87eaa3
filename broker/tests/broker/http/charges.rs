//! What each route makes the broker publish, now or later: that needs the right `publish`, and its tenant pays once for each message.

use crate::http::routes::{body, operations};
use broker_tests::scene::Scene;
use broker_tests::served::Served;
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq)]
enum Effect {
    /// It stores a new message.
    Now,
    /// A due time does.
    Due,
    /// A signed request does.
    Signed,
    /// A message that was paid for goes to the queue `other`.
    Moves,
}

/// The secret, the body and the signature are GitHub's documented example.
const HOOK: &str = r#"{"webhook":{"sender":"github","secret":"It's a Secret to Everybody"}}"#;
const SIGNED: &str = "X-GitHub-Delivery: 1\r\n\
    X-Hub-Signature-256: sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17\r\n";
const HOURLY: &str = r#"{"cron":"@hourly"}"#;
const LETTERS: &str = r#"{"dead_letter_queue":"other"}"#;

/// Each route with a body that makes it publish.
const PUBLISHING: [(&str, &str, Effect); 10] = [
    ("Publish", "x", Effect::Now),
    ("PublishToQueues", r#"{"queue":"jobs","payload":"x"}"#, Effect::Now),
    ("RunSchedule", "", Effect::Now),
    ("SetSchedule", HOURLY, Effect::Due),
    ("ResumeSchedule", "", Effect::Due),
    ("Declare", HOOK, Effect::Signed),
    ("Change", HOOK, Effect::Signed),
    ("Declare", LETTERS, Effect::Moves),
    ("Change", LETTERS, Effect::Moves),
    ("Redrive", r#"{"all":true,"to":"other"}"#, Effect::Moves),
];
/// The first is in the rows with [`Effect::Signed`]. The second carries the other routes, and `binary` tests that.
const CARRYING: &str = "Webhook Connection";
/// An administrator brings back what was paid for.
const RESTORING: &str = "Restore FinishRestore AddRouting";
const NOT_PUBLISHING: &str = "Index Health Ready OpenApi Queues Show Explain QueueHistory Budget Session LogIn LogOut Metrics \
    Consumers Attention Audit Finished Jobs JobHistory Workers \
    Events EventSocket Outcome Node Limits History Rates Tenants Cluster Dead DeadGroups Search \
    Throttles Throttle Bucket DeclareThrottles Trace Schedules QueueSchedules Schedule DeleteSchedule PauseSchedule AmqpConnections \
    Routing Hold Peek PeekDead Message Receive Stream EndStream Ack AckInQueues Nack Reject Extend Delete Purge Reconcile Pause Resume Cancel \
    RunNow SetLimits SetRates Settings Tokens CreateToken RevokeToken Drain Activate Leave MoveCopy Backup CheckRestore AbortRestore \
    RemoveRouting HoldKeys ReadLog Replay";

/// `jobs` has one dead message, and the tenant may publish one message a day.
struct Quota {
    scene: Scene,
    served: Served,
    admin: String,
    publisher: String,
    /// The same tenant with all other rights.
    manager: String,
}

impl Quota {
    async fn new() -> Self {
        let rates = json!({ "tiers": { "free": { "messages_per_day": 1 } } });
        let scene =
            Scene::with(json!({}), |of| of.rates = serde_json::from_value(rates).unwrap()).await;
        let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
        served.declare("other").await;
        scene.publish("dead").await;
        served.work("jobs", "reject", json!({})).await;
        let admin = served.admin().await;
        let grant = |rights: &[&str]| json!({ "rights": rights, "tenant": "acme", "tier": "free" });
        let publisher = served.token(&admin, grant(&["declare", "publish"])).await.0;
        let manager = served.token(&admin, grant(&["declare", "consume", "watch"])).await.0;
        Self { scene, served, admin, publisher, manager }
    }

    async fn get(&self, path: &str) -> Value {
        self.served.ask_as(&self.admin, &format!("GET {path}"), "").await.json()
    }

    async fn pause_a_schedule(&self) {
        self.served.ask_as(&self.publisher, "PUT /queue/jobs/schedules/s", HOURLY).await.has(201);
        self.served.ask_as(&self.manager, "POST /queue/jobs/schedules/s/pause", "").await.has(200);
    }
}

fn path(pattern: &str) -> String {
    let parts = [
        ("{queue}", "jobs"),
        ("{id}", "1"),
        ("{name}", "s"),
        ("{token_id}", "1"),
        ("{throttle}", "a.t"),
    ];
    parts.iter().fold(pattern.to_owned(), |path, (part, value)| path.replace(part, value))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_has_a_row_and_none_publishes_without_the_right() {
    let all = operations(&Served::new().await).await;
    let quota = Quota::new().await;
    quota.pause_a_schedule().await;
    for (method, pattern, operation) in all {
        let (id, path) = (operation["operationId"].as_str().unwrap(), path(&pattern));
        let is_in = |row: &str| row.split(' ').any(|of| of == id);
        let mut rows =
            PUBLISHING.iter().map(|of| of.0).chain([CARRYING, RESTORING, NOT_PUBLISHING]);
        assert!(rows.any(is_in), "{id} has no row");
        let mut conn = quota.served.connect().await;
        conn.ask_with(&method, &path, &quota.manager, body(&method, &path)).await;
        assert!(
            id == "Delete" || quota.get("/queue/jobs").await["totals"]["published"] == 1,
            "{id}"
        );
        if is_in(RESTORING) {
            quota
                .served
                .connect()
                .await
                .ask_with(&method, &path, &quota.publisher, "")
                .await
                .has(403);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_publishes_needs_the_right_and_stays_within_the_quota() {
    let all = operations(&Served::new().await).await;
    for (id, body, effect) in PUBLISHING {
        let (method, pattern, _) = all.iter().find(|of| of.2["operationId"] == id).unwrap();
        let quota = Quota::new().await;
        let Quota { scene, served, publisher, manager, .. } = &quota;
        if id != "SetSchedule" {
            quota.pause_a_schedule().await;
        }
        let ask = async |token: &str| {
            let head = format!("{token}{}", if id == "Declare" { "If-Match: *\r\n" } else { "" });
            served.connect().await.ask_with(method, &path(pattern), &head, body).await.status
        };
        assert_eq!(ask(manager).await, 403, "{id}");
        assert!(ask(publisher).await < 300, "{id}");
        let (queue, step) = (
            if effect == Effect::Moves { "/queue/other" } else { "/queue/jobs" },
            Duration::from_secs(2),
        );
        let has_one = async || quota.get(queue).await["messages"]["ready"] == 1;
        match effect {
            Effect::Now => _ = ask(publisher).await,
            Effect::Due => {
                scene.clock.advance(Duration::from_secs(3_600));
                scene.until(step, &has_one).await;
                scene.clock.advance(Duration::from_secs(3_600));
                let shown = async || quota.get("/queue/jobs/schedules/s").await;
                scene
                    .until(step, async || shown().await["error"].to_string().contains("acme"))
                    .await;
            }
            Effect::Signed => {
                drop(served.ask_as(SIGNED, "POST /webhook/jobs", "Hello, World!").await.has(200))
            }
            Effect::Moves => {}
        }
        scene.until(step, &has_one).await;
        let budget = served.ask_as(publisher, "GET /budget", "").await.json();
        assert_eq!(budget["limits"][0]["remaining"], u64::from(effect == Effect::Moves), "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_who_sets_a_schedule_again_leaves_it_on_its_tenants_quota() {
    let quota = Quota::new().await;
    quota.served.ask_as(&quota.publisher, "POST /queue/jobs/messages", "x").await.has(201);
    for (token, status) in [(&quota.publisher, 201), (&quota.admin, 200)] {
        quota.served.ask_as(token, "PUT /queue/jobs/schedules/s", HOURLY).await.has(status);
    }
    let is_refused = async || {
        assert_eq!(quota.get("/queue/jobs").await["totals"]["published"], 2);
        quota.get("/queue/jobs/schedules/s").await["error"].is_string()
    };
    quota.scene.until(std::time::Duration::from_mins(10), is_refused).await;
}
