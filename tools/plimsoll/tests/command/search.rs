//! Finding a job with the command and the dashboard, and why it waits: also through a cluster's failover, and after a restore.

use crate::cluster::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, Run, run};
use serde_json::{Value, json};
use std::path::Path;
use testkit::until_long as until;

impl Run {
    #[track_caller]
    fn shows(&self, texts: &[&str]) {
        assert!(texts.iter().all(|text| self.text().contains(text)), "{}", self.text());
    }
}

#[test]
fn jobs_and_their_traces_are_found_after_a_failover_and_after_a_restore() {
    let (mut nodes, dir) = (Nodes::three(), Dir::new());
    let settings = r#"{"result_retention_ms":3600000,"retry_delay_ms":3600000,"lease_ms":3600000}"#;
    nodes.ask(1, "PUT /queue/jobs", settings).has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let url = nodes.url(other).to_owned();
    let queue = |words: &str, url: &str| {
        until("the command succeeds", || {
            Some(run(&format!("queue {words} --url {url}"), &dir.data()))
                .filter(|run| run.code == 0)
        })
    };
    until("all nodes read traces", || nodes.view(other)["format"].as_u64() >= Some(2));
    let receipts = ["order-1", "order-2", "order-3"].map(|payload| {
        ask(&url, "POST /queue/jobs/messages\nPlimsoll-Headers: {\"job\":\"ship\"}", payload).has(201);
        ask(&url, "POST /queue/jobs/receive", r#"{"wait_ms":20000}"#).json()["messages"][0]["receipt"].clone()
    });
    for (verb, receipt) in ["nack", "reject"].iter().zip(&receipts) {
        let body = json!({ "receipt": receipt, "error": "no stock 17", "trace": format!("at {verb}\u{1b}[2J") });
        ask(&url, &format!("POST /queue/jobs/{verb}"), &body.to_string()).has(200);
    }
    ask(&url, "POST /queue/jobs/messages\nPlimsoll-Delay-Ms: 3600000", "order-4").has(201);
    queue("run jobs 4", &url).shows(&["it was delayed"]);
    nodes.kill(owner);
    // The new leader has never seen this message.
    ask(&url, "POST /queue/jobs/ack", &json!({ "receipt": receipts[2], "result": 7 }).to_string())
        .has(200);
    let check = |url: &str| {
        for (id, state) in [(1, "retrying"), (2, "dead"), (3, "acked"), (4, "ready")] {
            queue(&format!("search jobs order-{id}"), url).shows(&[state, "1 message found"]);
        }
        queue("search jobs --state retrying", url).shows(&["no stock 17", "order-1"]);
        queue("search jobs order --count 3", url).shows(&["3 messages found; --after f.3 goes on"]);
        queue("search jobs --job ship", url).shows(&["3  ship", "3 messages found"]);
        queue("message jobs 4", url).shows(&["it is the first in line"]);
        queue("dead jobs --groups", url).shows(&["no stock *", "1 dead message in all"]);
        until("the traces are read", || {
            queue("message jobs 1", url).text().contains("at nack\u{fffd}[2J")
        });
        queue("message jobs 2", url).shows(&["trace of attempt 1", "at reject"]);
        queue("message jobs 3", url).shows(&["result      7"]);
    };
    check(&url);
    let file = dir.path("backup");
    until("a backup", || run(&format!("backup save {{}} --url {url}"), &file).code == 0);
    let alone = Running::over(&dir.data());
    run(&format!("backup restore {{}} --url {}", alone.url()), &file).exits(0);
    check(alone.url());
    queue("run jobs 1", &url).shows(&["it was retrying"]);
    let mut ready = nodes.drain(other, "jobs");
    ready.sort();
    assert_eq!(ready, ["order-1", "order-4"]);
}

const HOUR: u64 = 3_600_000;

/// A broker, as its users see it.
struct Shop {
    broker: Running,
    _dir: Dir,
}

impl Shop {
    fn new() -> Self {
        let dir = Dir::new();
        Self { broker: Running::over(&dir.data()), _dir: dir }
    }

    fn fill(&self, queue: &str, settings: &Value, messages: &[Value]) {
        ask(self.broker.url(), &format!("PUT /queue/{queue}"), &settings.to_string());
        let lines: Vec<_> = messages.iter().map(Value::to_string).collect();
        let line = format!("POST /queue/{queue}/messages\nContent-Type: application/x-ndjson");
        ask(self.broker.url(), &line, &lines.join("\n")).has(200);
    }

    /// Receives a message, and settles it unless `verb` is empty.
    fn work(&self, queue: &str, verb: &str) {
        let post = |verb, body: Value| {
            ask(self.broker.url(), &format!("POST /queue/{queue}/{verb}"), &body.to_string())
                .has(200)
                .json()
        };
        let got = post("receive", json!({ "wait_ms": 30_000, "lease_ms": HOUR }));
        if !verb.is_empty() {
            post(verb, json!({ "receipt": got["messages"][0]["receipt"] }));
        }
    }

    fn queue(&self, words: &str) -> Run {
        run(&format!("queue {words} --url {}", self.broker.url()), Path::new("")).exits(0)
    }

    fn page(&self, path: &str) -> String {
        testkit::http::ask(self.broker.url(), "GET", &format!("/ui/{path}"), "").text().to_owned()
    }

    /// The ids that a search finds on all its pages.
    fn found(&self, words: &str) -> String {
        let (mut ids, mut after) = (Vec::new(), Some(String::new()));
        while let Some(flag) = after {
            let page = self.queue(&format!("search {words} --json {flag}")).json();
            ids.extend(
                page["messages"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|of| of["id"].as_str().unwrap().to_owned()),
            );
            after = page["next"].as_str().map(|next| format!("--after {next}"));
        }
        ids.join(" ")
    }
}

#[test]
fn whole_values_come_before_parts_of_ids() {
    let shop = Shop::new();
    let traced = json!({ "payload": "view", "headers": { "traceparent": "00-9c4711e2-01" } });
    shop.fill("events", &json!({}), &vec![traced; 60]);
    let late = format!("14711 {} 4711.", "x".repeat(300));
    let payloads =
        ["47110", "4711", "0c1f7e0a-beef-4711-aaaa-52f0", "0.4711", "order-4711", "INV4711", &late];
    shop.fill(
        "orders",
        &json!({ "result_retention_ms": HOUR }),
        &payloads.map(|of| json!({ "payload": of })),
    );
    (0..2).for_each(|_| shop.work("orders", "ack"));
    for count in [1, 4, 20] {
        assert_eq!(shop.found(&format!("orders 4711 --count {count}")), "5 6 7 2 3 4 1");
    }
    shop.queue("search events 4711").shows(&["view  (traceparent: 00-9c4711e2-01)"]);
    let page = shop.page("search?q=4711");
    for text in ["4 messages found", "x <mark>4711</mark>.", "q=4711&amp;match=inside"] {
        assert!(page.contains(text), "{text} is not in {page}");
    }
    let page = shop.page("search?q=4711&name=events");
    assert!(
        page.contains("9c<mark>4711</mark>e2") && page.contains("match=inside&amp;at=events"),
        "{page}"
    );
}

#[test]
fn a_search_is_understood_as_it_is_typed() {
    let shop = Shop::new();
    let headers = json!({ "order": "17", "url": "http://a/?b=c", "x:y": "z", "x=y": "w" });
    let messages = [
        json!({ "payload": "", "headers": headers }),
        json!({ "payload": r#"{"order": 17, "name": "Ren\u00e9"}"# }),
        json!({ "payload": r#"{"order":"17"}"#, "headers": { "orders": "17", "order": "170" } }),
    ];
    shop.fill("q", &json!({}), &messages);
    for header in
        ["order=17", "Order:17", "url=http://a/?b=c", "url:http://a/?b=c", "x:y=z", "x=y:w"]
    {
        assert_eq!(shop.found(&format!("q --header {header}")), "1", "{header}");
    }
    assert_eq!(
        ["q order=17", "q René", "q --header order=1"].map(|of| shop.found(of)),
        ["1 2 3", "2", ""]
    );
    assert!(shop.page("search?by=header&q=order+%3D+17").contains("1 message found"));
    for wrong in ["match=all", "ids=1,x", "ids=1&text=a", "ids=1,2&limit=1"] {
        ask(shop.broker.url(), &format!("GET /queue/q/search?{wrong}"), "").has(400);
    }
}

#[test]
fn lists_show_a_jobs_name_and_are_narrowed_by_it() {
    let shop = Shop::new();
    // The first header alone would fill what an outcome keeps.
    let charge =
        json!({ "payload": "", "headers": { "baggage": "x".repeat(495), "job": "charge<b>" } });
    let mail = json!({ "payload": "", "headers": { "task": "send_mail" } });
    for verb in ["ack", "reject", ""] {
        shop.fill("q", &json!({ "result_retention_ms": HOUR }), &[charge.clone(), mail.clone()]);
        (0..2).for_each(|_| shop.work("q", verb));
    }
    shop.fill("q", &json!({ "result_retention_ms": HOUR }), &[charge, mail]);
    for words in ["search q", "peek q", "dead q", "message q 1"] {
        shop.queue(words).shows(&["charge<b>"]);
    }
    assert_eq!(["q --job send_mail", "q --job send"].map(|of| shop.found(of)), ["4 6 8 2", ""]);
    let tabs = ["finished", "dead", "in_flight", "ready"]
        .map(|state| format!("queue?name=q&state={state}"));
    for path in tabs.iter().map(String::as_str).chain(["search?name=q"]) {
        assert!(shop.page(path).contains("<strong><bdi>charge&lt;b&gt;"), "{path}");
        let page = shop.page(&format!("{path}&job=send_mail"));
        assert!(page.contains("<strong><bdi>send_mail") && !page.contains("charge"), "{page}");
    }
    for path in ["message?name=q&id=1", "queue?name=q&live"] {
        assert!(shop.page(path).contains("charge&lt;b&gt;"), "{path}");
    }
}

#[test]
fn a_job_is_told_its_own_reason_and_not_anothers() {
    let shop = Shop::new();
    let says = |queue: &str, id: u64, text: &str, not: &str| {
        let command = shop.queue(&format!("message {queue} {id}")).text().to_owned();
        let page = shop.page(&format!("message?name={queue}&id={id}")).replace("&quot;", "\"");
        for said in [command, page] {
            assert!(said.contains(text) && !said.contains(not), "{said}");
        }
    };
    let key = json!([{ "header": "shop" }]);
    let throttle = json!({ "name": "api", "key": key, "limits": [{ "count": 1, "per_ms": HOUR }] });
    let messages = ["acme", "acme", "globex", "globex", "initech"]
        .map(|of| json!({ "payload": "", "headers": { "shop": of } }));
    for (queue, settings, text) in [
        (
            "slow",
            json!({ "throttles": [throttle] }),
            r#"the bucket ["globex"], which is at its limit"#,
        ),
        (
            "ordered",
            json!({ "ordering_key": key }),
            r#"3 (in flight) has the same ordering key ["globex"]"#,
        ),
        (
            "capped",
            json!({ "concurrency_key": key, "max_in_flight_per_key": 1 }),
            r#"key ["globex"] has as many"#,
        ),
    ] {
        shop.fill(queue, &settings, &messages);
        (0..2).for_each(|_| shop.work(queue, ""));
        says(queue, 4, text, "acme");
        says(queue, 5, "is behind 2 ready messages; keys", "[\"");
    }

    shop.fill("line", &json!({}), &vec![json!({ "payload": "" }); 600]);
    shop.work("line", "");
    shop.fill(
        "line",
        &json!({}),
        &[json!({ "payload": "", "priority": 9 }), json!({ "payload": "", "delay_ms": HOUR })],
    );
    for id in [7, 550, 590] {
        shop.queue(&format!("cancel line {id}"));
    }
    says("line", 580, "is behind 577 ready messages, 1 of them with a higher priority", "keys and");
    says("line", 601, "busy with 1 in flight", "behind");
    says("line", 602, "delay", "busy");
    shop.queue("pause line");
    says("line", 602, "is paused", "behind");
}
