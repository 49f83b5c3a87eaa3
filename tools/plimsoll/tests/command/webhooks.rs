//! Signed webhooks: into one broker and a cluster, and out again through `plimsoll forward`.

use crate::cluster::nodes::{Nodes, ask};
use crate::forward::{Forwarding, counts};
use crate::support::scripted::{response, verbatim};
use crate::support::served::Running;
use crate::support::{Dir, run, until};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::mpsc::channel;
use std::time::{Instant, UNIX_EPOCH};

const SECRET: &str = "s3cret-of-the-sender";

fn sign(secret: &str, text: &str) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), text.as_bytes());
    tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The head of a request from GitHub. The body is its id too.
fn github(secret: &str, body: &str) -> String {
    let signature = sign(secret, body);
    format!(
        "POST /webhook/jobs\nX-GitHub-Delivery: {body}\r\nX-Hub-Signature-256: sha256={signature}"
    )
}

fn settings(sender: &str, per_second: u32) -> Value {
    let hook = json!({ "sender": sender, "secret": SECRET, "per_second": per_second, "headers": ["x-event"] });
    json!({ "lease_ms": 1000, "webhook": hook })
}

#[test]
fn a_signature_stands_for_a_token_and_nothing_shows_the_secret() {
    const ADMIN: &str = "an-admin-token-for-tests-0123456789";
    let dir = Dir::new();
    let broker = Running::new("--listen 127.0.0.1:0 --log-level trace", &dir.path(""), &[]);
    let (url, mut shown) = (broker.url().to_owned(), String::new());
    let mut command = |line: &str| {
        let done = run(&format!("{line} --url {url}"), &dir.path("")).exits(0);
        shown += &format!("{}{}", done.text(), done.stderr);
        done
    };
    dir.file("hook", settings("github", 1000)["webhook"].to_string().as_bytes());
    command("queue declare jobs webhook=@{}/hook");
    command(r#"queue declare jobs --change webhook={"per_second":999} max_attempts=3"#);
    dir.file("exported.json", &command("definitions export --json").stdout);
    command("definitions apply --dry-run {}/exported.json");
    dir.file(
        "new.json",
        json!({ "queues": { "new": settings("github", 5) } }).to_string().as_bytes(),
    );
    command("definitions apply {}/new.json");
    command("backup save {}/backup");
    let other = settings("stripe", 1).to_string();
    shown += ask(&url, "PUT /queue/jobs", &other).has(409).text();
    let hidden = other.replace(SECRET, "(hidden)");
    assert!(ask(&url, "PUT /queue/x", &hidden).has(400).text().contains("none to keep"));
    for line in ["GET /queue/jobs", "GET /queue", "GET /audit"] {
        shown += ask(&url, line, "").has(200).text();
    }
    let page = testkit::http::ask(&url, "GET", "/ui/queue?name=jobs", "").has(200);
    assert!(page.text().contains("/api/v1/webhook/jobs"), "{}", page.text());
    shown += page.text();
    shown += &broker.stop().stderr;
    assert!(shown.contains("(hidden)") && !shown.contains(SECRET), "{shown}");

    let other = Dir::new();
    other.file("token", ADMIN.as_bytes());
    let broker =
        Running::new("--listen 127.0.0.1:0 --admin-token-file {}/token", &other.path(""), &[]);
    let url = broker.url();
    run(&format!("backup restore {{}} --resume --url {url} --token {ADMIN}"), &dir.path("backup"))
        .exits(0);
    ask(url, "POST /queue/jobs/messages", "a").has(401);
    ask(url, "POST /webhook/jobs", "a").has(403);
    ask(url, &github("(hidden)", "a"), "a").has(403);
    ask(url, &github(SECRET, "a"), "b").has(403);
    ask(url, "POST /webhook/job", "a").has(404);
    for (more, said) in [("push", "stored\n"), ("push", "repeated\n"), ("retry", "repeated\n")] {
        let line = format!("{}\r\nX-Event: {more}\r\nX-Other: 1", github(SECRET, "a"));
        assert_eq!(ask(url, &line, "a").has(200).text(), said);
    }
    let admin =
        |line: &str, body| ask(url, &format!("{line}\nAuthorization: Bearer {ADMIN}"), body);
    let stored = admin("GET /queue/jobs/messages?max=9", "").json()["messages"].take();
    assert_eq!(stored.as_array().unwrap().len(), 1);
    assert_eq!(
        (&stored[0]["headers"], &stored[0]["correlation_id"]),
        (&json!({ "x-event": "push" }), &json!("a"))
    );

    admin("PATCH /queue/jobs", r#"{"webhook":{"sender":"slack"}}"#).has(200);
    let slack = |age: u64, body: &str| {
        let time = UNIX_EPOCH.elapsed().unwrap().as_secs() - age;
        let signature = sign(SECRET, &format!("v0:{time}:{body}"));
        let head =
            format!("X-Slack-Request-Timestamp: {time}\r\nX-Slack-Signature: v0={signature}");
        ask(url, &format!("POST /webhook/jobs\n{head}"), body)
    };
    assert_eq!(slack(0, r#"{"type":"url_verification","challenge":"c1"}"#).has(200).text(), "c1");
    assert!(slack(400, "{}").has(403).text().contains("tolerance_ms"));
    for age in [0, 9] {
        assert_eq!(slack(age, r#"{"event_id":"Ev1"}"#).has(200).text(), "");
    }
    for (kind, status) in [("x-www-form-urlencoded", 200), ("json", 403)] {
        ask(
            url,
            &format!("POST /webhook/jobs\nContent-Type: application/{kind}"),
            "ssl_check=1&token=t",
        )
        .has(status);
    }
    assert_eq!(admin("GET /queue/jobs", "").json()["messages"]["ready"], 2);
    admin("PATCH /queue/jobs", r#"{"webhook":null}"#).has(200);
    slack(0, "{}").has(404);
}

#[test]
fn svix_s_names_and_public_keys_are_taken() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let public = format!("whpk_{}", STANDARD.encode(pair.public_key()));
    let hook = json!({ "sender": "standard", "secret": STANDARD.encode(SECRET), "previous_secret": public });
    ask(broker.url(), "PUT /queue/jobs", &json!({ "webhook": hook }).to_string()).has(201);
    let post = |brand: &str, id: &str, age: u64, key: Option<&[u8]>, body| {
        let time = UNIX_EPOCH.elapsed().unwrap().as_secs() - age;
        let text = format!("{id}.{time}.a").into_bytes();
        let signature = match key.map(|key| hmac::Key::new(hmac::HMAC_SHA256, key)) {
            Some(key) => format!("v1,{}", STANDARD.encode(hmac::sign(&key, &text))),
            None => format!("v1a,{}", STANDARD.encode(pair.sign(&text))),
        };
        let head = format!(
            "{brand}-id: {id}\r\n{brand}-timestamp: {time}\r\n{brand}-signature: {signature}"
        );
        ask(broker.url(), &format!("POST /webhook/jobs\n{head}"), body)
    };
    for id in [1, 200, 201].map(|len| "m".repeat(len)) {
        assert_eq!(post("svix", &id, 9, Some(SECRET.as_bytes()), "a").text(), "stored\n");
        assert_eq!(post("webhook", &id, 0, None, "a").text(), "repeated\n");
    }
    post("svix", "n", 0, None, "b").has(403);
    post("svix", "n", 0, Some(pair.public_key().as_ref()), "a").has(403);
}

#[test]
fn whoever_sets_a_webhook_must_be_a_publisher_and_pays_and_hears_of_refusals() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let url = broker.url();
    ask(url, "PATCH /rates?keep=true", r#"{"tiers":{"two":{"messages_per_day":2}}}"#).has(200);
    let admin = ask(url, "POST /tokens", r#"{"rights":["admin"]}"#).has(201).json();
    let by = |token: &Value, line: &str, body: Value| {
        let line = format!("{line}\nAuthorization: Bearer {}", token["token"].as_str().unwrap());
        ask(url, &line, &if body.is_null() { String::new() } else { body.to_string() })
    };
    let declarer = by(&admin, "POST /tokens", json!({ "rights": ["declare"] })).json();
    for tenant in [Some("acme"), None] {
        let grant = json!({ "rights": ["declare", "publish"], "tenant": tenant, "tier": "two" });
        let setter = by(&admin, "POST /tokens", grant).json();
        by(&declarer, "PUT /queue/jobs", settings("github", 99)).has(403);
        assert!(
            !by(&setter, "PUT /queue/jobs", settings("github", 99))
                .has(201)
                .text()
                .contains("set_by")
        );
        by(&declarer, "PUT /queue/jobs", settings("github", 99)).has(200);
        by(&declarer, "PATCH /queue/jobs", json!({ "webhook": { "secret": "mine" } })).has(403);
        // None of these changes who pays.
        by(
            &declarer,
            "PATCH /queue/jobs",
            json!({ "max_attempts": 3, "webhook": { "set_by": { "token": 1 } } }),
        )
        .has(200);
        by(&admin, "PATCH /queue/jobs", json!({ "webhook": { "per_second": 98 } })).has(200);
        assert!(by(&setter, "POST /queue/jobs/messages", json!(1)).status < 300);
        by(&admin, &format!("DELETE /tokens/{}", setter["id"].as_str().unwrap()), Value::Null)
            .has(200);
        for (secret, body, status) in
            [(SECRET, "a", 200), (SECRET, "b", 429), (SECRET, "a", 200), ("old", "c", 403)]
        {
            ask(url, &github(secret, body), body).has(status);
        }
        let explain = || by(&declarer, "GET /queue/jobs/explain", Value::Null).text().to_owned();
        for told in [&explain(), by(&admin, "GET /attention", Value::Null).text()] {
            assert!(
                told.contains("1 webhook with 429") && told.contains("no signature matches"),
                "{told}"
            );
        }
        assert!(!explain().contains("acme"));
        by(&declarer, "PATCH /queue/jobs", json!({ "webhook": null })).has(200);
        assert!(!explain().contains("webhook"));
        by(&admin, "DELETE /queue/jobs", Value::Null).has(200);
    }
}

/// Part of another test, because a cluster takes seconds to form.
pub(crate) fn every_node_takes_them_at_one_rate_and_with_a_new_secret(nodes: &Nodes) {
    nodes.ask(1, "PUT /queue/hooks", &settings("github", 1000).to_string()).has(201);
    let post =
        |node, secret| ask(nodes.url(node), &github(secret, "a").replace("jobs", "hooks"), "a");
    for node in nodes.alive() {
        until("the node knows the queue", || post(node, SECRET).status == 200);
    }
    let change = json!({ "webhook": { "secret": "new", "per_second": 1 } });
    nodes.ask(2, "PATCH /queue/hooks", &change.to_string()).has(200);
    for node in nodes.alive() {
        until("the old secret is refused", || post(node, SECRET).status == 403);
        let refused =
            until("the rate is used up", || Some(post(node, "new")).filter(|of| of.status == 429));
        assert_eq!(refused.header("retry-after"), Some("1"));
    }
    for line in ["GET /queue/hooks/explain", "GET /attention"] {
        until("one node tells what each has refused", || {
            let told = nodes.ask(1, line, "");
            told.text().matches("with 403").count() == nodes.alive().count()
        });
    }
    assert_eq!(nodes.drain(1, "hooks"), ["a"]);
}

#[test]
fn webhooks_reach_an_api_with_a_rate_limit_through_two_kills() {
    const COUNT: usize = 150;
    let (dir, network) = (Dir::new(), testkit::Network::claim());
    let serve = || Running::new(&format!("--listen {}:7272", network.host(1)), &dir.path(""), &[]);
    let (arrived, arrivals) = channel();
    // 100 calls a second, as 10 in each 100 ms. It refuses the first call too, so that a slow machine sees a 429.
    let (mut window, mut calls) = (None::<Instant>, 10);
    let api = verbatim(move |_, body| {
        if window.get_or_insert_with(Instant::now).elapsed().as_millis() >= 100 {
            (window, calls) = (Some(Instant::now()), 0);
        }
        calls += 1;
        if calls > 10 {
            return response(429, "Retry-After: 0.1\r\n", "");
        }
        let _ = arrived.send(body.to_vec());
        response(200, "", "")
    });
    let post = |broker: &Running, ids: std::ops::Range<usize>| {
        for body in ids.map(|id| id.to_string()) {
            ask(broker.url(), &github(SECRET, &body), &body).has(200);
        }
    };
    let broker = serve();
    ask(broker.url(), "PUT /queue/jobs", &settings("github", 1000).to_string()).has(201);
    post(&broker, 0..100);
    let options = format!("{api} --throttle api=12/100ms");
    let mut forward = Forwarding::start(&broker, &options, &dir);
    let results = Vec::from_iter((0..40).map(|_| forward.next()["result"].take()));
    assert!(results.contains(&json!("held")), "{results:?}");
    drop(broker);
    let broker = serve();
    // The sender repeats some.
    post(&broker, 90..COUNT);
    // It finds the broker again, and is then killed too.
    (0..40).for_each(|_| drop(forward.next()));
    drop(forward);
    let _forward = Forwarding::start(&broker, &options, &dir);
    testkit::until_long("all are done, and none is dead", || counts(&broker) == [0; 4]);
    assert_eq!(BTreeSet::from_iter(arrivals.try_iter()).len(), COUNT);
}

#[test]
fn a_node_that_has_handed_a_queue_over_still_takes_its_webhooks() {
    let mut nodes = Nodes::none();
    nodes.start(1);
    nodes.ask(1, "PUT /queue/jobs", &settings("github", 1000).to_string()).has(201);
    nodes.start(2);
    nodes.command(1, "drain 1").exits(0);
    testkit::until_long("node 2 owns it", || nodes.owner("jobs") == 2);
    let sent = ["a", "b", "c"];
    for body in sent {
        nodes.ask(1, &github(SECRET, body), body).has(200);
    }
    assert_eq!(nodes.drain(1, "jobs"), sent);
}

#[test]
fn the_defaults_take_a_burst_from_github_and_keep_the_name_of_each_event() {
    let dir = Dir::new();
    let broker = Running::over(&dir.path(""));
    let settings = json!({ "webhook": { "sender": "github", "secret": SECRET } });
    ask(broker.url(), "PUT /queue/jobs", &settings.to_string()).has(201);
    std::thread::scope(|scope| {
        for sender in 0..10 {
            let url = broker.url();
            scope.spawn(move || {
                for body in (0..30).map(|nth| format!("{sender}-{nth}")) {
                    ask(url, &(github(SECRET, &body) + "\r\nX-GitHub-Event: push"), &body).has(200);
                }
            });
        }
    });
    let got = ask(broker.url(), "POST /queue/jobs/receive", "").json();
    assert_eq!(got["messages"][0]["headers"], json!({ "x-github-event": "push" }));
}
