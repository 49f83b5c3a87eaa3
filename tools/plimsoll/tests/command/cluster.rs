//! Brokers as a cluster, as their users see it. The cluster lab has partitions, full and hung disks, and load.

mod deleted;
mod faults;
mod follow_ups;
mod forwarding;
mod groups;
mod jobs;
mod keys;
pub(crate) mod nodes;
mod placement;
mod schedules;
mod shared;
mod skips;
mod starting;
mod throttles;
mod topics;

use crate::support::served::{Running, line};
use crate::support::{Dir, finish, run, signal, spawn};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use nodes::{Nodes, ask, ask_once, send, try_once};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};
use testkit::http::Reply;
use testkit::until_long as until;

const THROTTLES: &str =
    r#"{"throttles":[{"name":"api","limits":[{"count":3,"per_ms":3600000}]}],"lapse_ms":3600000}"#;

fn lines(reply: &Reply) -> Vec<Value> {
    reply.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
#[ignore = "second tier"]
fn the_demo_goes_on_without_a_node_and_again_after_its_end() {
    let dir = Dir::new();
    let start = || {
        let mut demo = spawn("cluster demo {}", &dir.data());
        let mut told = BufReader::new(demo.stdout.take().unwrap());
        let node = |number: u8| {
            let line = line(&mut told);
            let words: Vec<_> = line.split_whitespace().collect();
            assert!(
                words.len() == 5
                    && words[..2] == ["node", &number.to_string()]
                    && words[3] == "pid",
                "{line}"
            );
            (words[2].to_owned(), Pid::from_raw(words[4].parse().unwrap()))
        };
        ([1, 2, 3].map(node), demo)
    };
    for (killed, text) in [(0, "first"), (1, "second")] {
        let (nodes, demo) = start();
        let urls = nodes.each_ref().map(|(url, _)| url.as_str()).join(",");
        let with = |words: &str| run(&format!("{words} --url {urls}"), &dir.data()).exits(0);
        ask(&nodes[2].0, "PUT /queue/jobs", "");
        assert!(with("cluster status").text().contains("SHARD  QUEUES  OWNER  TERM  COPIES"));
        run("cluster demo {}", &dir.data()).exits(3).says(&["may run already"]);
        kill(nodes[killed].1, Signal::SIGKILL).unwrap();
        with(&format!("queue publish jobs {text}"));
        let stored = ask(&nodes[2].0, "GET /queue/jobs/messages?max=9", "").json();
        assert_eq!(
            (&stored["messages"][0]["payload"], &stored["messages"][killed]["payload"]),
            (&json!("first"), &json!(text))
        );
        signal(&demo, Signal::SIGTERM);
        finish(demo).exits(0);
        assert!(nodes.iter().all(|(_, pid)| kill(*pid, None).is_err()));
    }
}

#[test]
fn a_broker_with_data_becomes_a_cluster_and_is_replaced() {
    let mut nodes = Nodes::none();
    let alone = Running::new("--listen 127.0.0.1:0", &nodes.home(1), &[]);
    let url = &alone.urls[0];
    ask(url, "PUT /queue/jobs", "").has(201);
    for text in ["done", "leased", "ready"] {
        ask(url, &format!("POST /queue/jobs/messages\nIdempotency-Key: {text}"), text).has(201);
    }
    let got = ask(url, "POST /queue/jobs/receive", r#"{"max":2,"lease_ms":600000}"#).json();
    let receipt = |nth: usize| json!({ "receipt": got["messages"][nth]["receipt"] }).to_string();
    ask(url, "POST /queue/jobs/ack", &receipt(0)).has(200);
    nodes.token = ask(url, "POST /tokens", r#"{"rights":["admin"]}"#).json()["token"]
        .as_str()
        .map(str::to_owned);
    drop(alone);
    (1..=3).for_each(|node| nodes.start(node));
    nodes.whole();
    nodes.ask(2, "POST /queue/jobs/messages", "new").has(201);
    nodes.kill(1);
    assert!(!nodes.command(2, "status").text().contains("every shard has three"));
    nodes.command(2, "status --wait --timeout 1s").exits(75).says(&["the time is up"]);
    nodes.start(4);
    until("only node 1 is missed", || {
        let told = nodes.ask(2, "GET /attention", "").text().to_owned();
        (told.matches("is unreachable").count() == 1 && told.contains("node 1 at")).then_some(())
    });
    nodes.command(2, "leave 3 --yes").exits(2).says(&["node 1 is unreachable"]);
    nodes.command(2, "leave 1").exits(2).says(&["--yes"]);
    for _ in 0..2 {
        nodes.command(2, "leave 1 --yes --wait").exits(0);
    }
    nodes.command(2, "drain 9").exits(3).says(&["there is no node 9"]);
    nodes.command(2, "drain 1").exits(2).says(&["node 1 is leaving, or has left"]);
    assert!(nodes.command(2, "status --wait").text().contains("every shard has three"));
    assert!(nodes.ask(3, "GET /queue/jobs", "").header("plimsoll-shard") == Some("1"));
    nodes.whole();
    // Only the node that has fetched everything is left to serve.
    for node in [2, 3] {
        nodes.command(4, &format!("drain {node}")).exits(0);
    }
    until("node 4 owns the queue", || nodes.owner_and_other("jobs").0 == 4);
    ask(nodes.url(3), "GET /queue/jobs", "").has(401);
    assert_eq!(
        nodes.ask(3, "POST /queue/jobs/messages\nIdempotency-Key: done", "done").json()["duplicate"],
        true
    );
    assert_eq!(nodes.drain(3, "jobs"), ["ready", "new"]);
    assert_eq!(nodes.ask(2, "POST /queue/jobs/ack", &receipt(1)).json()["result"], "done");
    nodes.command(2, "move 1 --from 2 --to 3").exits(2).says(&["node 3 has a copy of shard 1"]);
    run("serve --listen 127.0.0.1:0 --data {}/data", &nodes.home(1))
        .exits(3)
        .says(&["belongs to a cluster"]);
    assert_eq!(run("verify {}/data", &nodes.home(1)).code, 0);
}

#[test]
fn a_broker_founds_a_cluster_while_it_runs_and_goes_on_if_it_cannot() {
    let mut nodes = Nodes::none();
    let (home, bearer) = (nodes.home(1), |digit: &str| digit.repeat(40));
    let write = |name: &str, text: &str| std::fs::write(home.join(name), text).unwrap();
    write("settings.toml", "");
    write("token", &bearer("1"));
    let flags = "--listen 127.0.0.1:0 --set broker.shards_used=2 --settings {}/settings.toml --admin-token-file {}/token";
    nodes.adopt(1, Running::new(flags, &home, &[]));
    // The broker must not fall back to the token of its start.
    write("token", &bearer("2"));
    nodes.token = Some(bearer("2"));
    nodes.reload(1);
    until("the new token", || nodes.ask(1, "GET /queue", "").status == 200);
    for queue in ["a", "b"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
    }
    nodes.ask(1, "POST /queue/b/messages", "x").has(201);
    let listen = |nodes: &Nodes| {
        let shown = nodes.ask(1, "GET /settings", "").has(200).json();
        let mut all = shown["settings"].as_array().unwrap().iter();
        all.find(|of| of["name"] == "cluster.listen").unwrap()["value"].clone()
    };
    // A queue lacks its files. A receive that waits ends when the broker stops for its try.
    std::fs::remove_dir_all(home.join("data/logs/broker/queue")).unwrap();
    write("settings.toml", &nodes.section(1));
    let line = format!("POST /queue/a/receive\nAuthorization: Bearer {}", bearer("2"));
    let mut waiting = send(nodes.url(1), &line, r#"{"wait_ms":60000,"consumer":"w"}"#);
    until("the receive waits", || {
        nodes.ask(1, "GET /queue/a/consumers", "").text().contains(r#""w""#).then_some(())
    });
    nodes.reload(1);
    waiting.read_to_end(&mut Vec::new()).unwrap();
    until("it serves again", || {
        try_once(nodes.url(1), "GET /../readyz", "").filter(|reply| reply.status == 200)
    });
    assert_eq!((&nodes.view(1)["node"], listen(&nodes)), (&Value::Null, Value::Null));
    until("the refusal is shown", || {
        nodes.ask(1, "GET /attention", "").text().contains("cannot copy queue")
    });
    for queue in ["a", "b"] {
        nodes.ask(1, &format!("DELETE /queue/{queue}"), "").has(200);
    }
    for queue in ["jobs", "mail", "more"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
    }
    for queue in ["mail", "more"] {
        nodes.ask(1, &format!("POST /queue/{queue}/throttles"), THROTTLES).has(200);
    }
    // No connection is refused meanwhile.
    let mut sent = Vec::new();
    until("a cluster of one", || {
        for _ in 0..20 {
            sent.push(sent.len().to_string());
            nodes.publish_once(1, "jobs", &sent[sent.len() - 1]);
            if sent.len() == 10 {
                nodes.reload(1);
            }
        }
        (sent.len() >= 40
            && nodes.publish_once(1, "jobs", "0").header("plimsoll-node") == Some("1"))
        .then_some(())
    });
    assert!(listen(&nodes).is_string());
    // Its two shards go on sharing their throttle.
    until("both queues", || {
        nodes.ask(1, "GET /throttle/api", "").json()["queues"] == json!(["mail", "more"])
    });
    nodes.token = nodes.ask(1, "POST /tokens", r#"{"rights":["admin"]}"#).json()["token"]
        .as_str()
        .map(str::to_owned);
    (2..=3).for_each(|node| nodes.start(node));
    nodes.whole();
    let told = nodes.stop(1).stderr;
    assert!(
        told.contains("cannot copy queue") && told.contains("is a node of a cluster"),
        "{told}"
    );
    assert_eq!(nodes.drain(2, "jobs"), sent);
}

#[test]
fn a_signal_while_a_broker_founds_a_cluster_stops_it_in_order() {
    let mut nodes = Nodes::none();
    let settings = nodes.home(1).join("settings.toml");
    std::fs::write(&settings, "").unwrap();
    nodes.adopt(
        1,
        Running::new("--listen 127.0.0.1:0 --settings {}/settings.toml", &nodes.home(1), &[]),
    );
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let mut waiting = send(nodes.url(1), "POST /queue/jobs/receive", r#"{"wait_ms":60000}"#);
    until("it waits", || {
        (nodes.ask(1, "GET /queue/jobs", "").json()["waiting"] == 1).then_some(())
    });
    std::fs::write(&settings, nodes.section(1)).unwrap();
    nodes.reload(1);
    waiting.read_to_end(&mut Vec::new()).unwrap();
    assert!(nodes.stop(1).stderr.contains("is a node of a cluster"));
    nodes.start(1);
    nodes.ask(1, "GET /queue/jobs", "").has(200);
}

#[test]
fn a_broker_that_lacks_files_founds_no_cluster_until_they_are_back() {
    let mut nodes = Nodes::none();
    let alone = Running::new("--listen 127.0.0.1:0", &nodes.home(1), &[]);
    ask(&alone.urls[0], "PUT /queue/jobs", "").has(201);
    ask(&alone.urls[0], "POST /queue/jobs/messages", "kept").has(201);
    alone.stop();
    let log = nodes.home(1).join("data/logs/broker/queue/0000000000000001/4");
    let file = log.read_dir().unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    let away = nodes.home(1).join("away");
    std::fs::rename(&file, &away).unwrap();
    run(&format!("serve --data {{}}/data {}", nodes.flags(1)), &nodes.home(1))
        .exits(3)
        .says(&["cannot copy queue \"jobs\"", "bring its files back"]);
    std::fs::rename(&away, &file).unwrap();
    nodes.start(1);
    assert_eq!(nodes.drain(1, "jobs"), ["kept"]);
}

#[test]
fn a_broker_that_joins_forgets_the_results_of_its_deleted_queues() {
    let mut nodes = Nodes::none();
    let keeps = r#"{"result_retention_ms":3600000}"#;
    let used = Running::new("--listen 127.0.0.1:0", &nodes.home(2), &[]);
    let url = &used.urls[0];
    ask(url, "PUT /queue/trial", keeps).has(201);
    ask(url, "POST /queue/trial/messages", "x").has(201);
    let got = ask(url, "POST /queue/trial/receive", "").json();
    let ack = json!({ "receipt": got["messages"][0]["receipt"], "result": "old" });
    ask(url, "POST /queue/trial/ack", &ack.to_string()).has(200);
    until("it is stored", || nodes.home(2).join("data/logs/broker/results").exists().then_some(()));
    ask(url, "DELETE /queue/trial", "").has(200);
    used.stop();
    nodes.start(1);
    nodes.ask(1, "PUT /queue/orders", keeps).has(201);
    nodes.start(2);
    nodes.command(1, "drain 1").exits(0);
    until("node 2 owns it", || nodes.owner_and_other("orders").0 == 2);
    nodes.ask(2, "GET /queue/orders/messages/1/result", "").has(404);
}

#[test]
fn what_cannot_join_is_told_why() {
    let mut nodes = Nodes::none();
    nodes.start(1);
    let used = Running::new("--listen 127.0.0.1:0", &nodes.home(2), &[]);
    ask(&used.urls[0], "PUT /queue/jobs", "").has(201);
    used.stop();
    let serve = |flags: &str| run(&format!("serve --data {{}}/data {flags}"), &nodes.home(2));
    serve(&nodes.flags(2)).exits(3).says(&["only an empty node can join"]);
    serve("--cluster 127.0.0.1:0").exits(2).says(&["--secret-file"]);
    serve("--join 127.0.0.1:9").exits(2).says(&["--cluster"]);
    serve("--cluster 0.0.0.0:0 --secret-file x").exits(2).says(&["cluster.address"]);
    serve("--listen 127.0.0.1:0 --cluster 127.0.0.1:0 --secret-file /dev/null")
        .exits(2)
        .says(&["needs at least 32"]);
    // Its data is as it was.
    ask(&Running::new("--listen 127.0.0.1:0", &nodes.home(2), &[]).urls[0], "GET /queue/jobs", "")
        .has(200);
}

#[test]
fn any_node_takes_any_request() {
    let mut nodes = Nodes::three();
    nodes.ask(2, "PUT /queue/dead", "").has(201);
    nodes.ask(3, "PUT /queue/jobs", r#"{"dead_letter_queue":"dead"}"#).has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let line = |queue| {
        json!({ "queue": queue, "payload": "ä", "priority": 7, "headers": { "a": "b" } })
            .to_string()
    };
    let stored = lines(&nodes.ask(
        other,
        "POST /messages",
        &["jobs", "jobs", "missing"].map(line).join("\n"),
    ));
    let of = |queue: &str| stored.iter().find(|line| line["queue"] == queue).unwrap();
    assert_eq!(
        (&of("jobs")["owner"], &of("jobs")["results"][1]["id"], &of("missing")["status"]),
        (&json!(owner), &json!("2"), &json!(404))
    );
    for list in ["GET /queue?after=dead", "GET /queue?sort=ready"] {
        assert_eq!(
            nodes.ask(other, list, "").json()["queues"][0]["messages"]["ready"],
            2,
            "{list}"
        );
    }
    let stream =
        BufReader::new(send(nodes.url(other), "POST /queue/jobs/stream", r#"{"credit":2}"#));
    let mut streamed =
        stream.lines().filter_map(|line| serde_json::from_str::<Value>(&line.unwrap()).ok());
    let got: Vec<_> =
        streamed.by_ref().filter(|line| line["receipt"].is_string()).take(2).collect();
    assert_eq!(
        (&got[0]["payload"], &got[0]["priority"], &got[0]["headers"]),
        (&json!("ä"), &json!(7), &json!({ "a": "b" }))
    );
    let acks = json!({ "queues": [{ "queue": "jobs", "receipts": [got[0]["receipt"]] }] });
    assert_eq!(
        lines(&nodes.ask(other, "POST /ack", &acks.to_string()))[0]["results"],
        json!(["done"])
    );
    nodes
        .ask(other, "POST /queue/jobs/reject", &json!({ "receipt": got[1]["receipt"] }).to_string())
        .has(200);
    until("a dead letter", || nodes.drain(other, "dead") == ["ä"]);

    // The largest body that a node takes is not too large for the owner.
    let large =
        format!("{}\n", json!({ "queue": "dead", "payload": "x".repeat(4_160) })).repeat(1_000);
    // On a busy machine an unoptimised node can lose its lead over it.
    let stored = until("a known outcome", || {
        let stored = lines(&nodes.ask(other, "POST /messages", &large)).remove(0);
        (stored["status"] != 504).then_some(stored)
    });
    assert_eq!(stored["status"], 200, "{}", stored["results"][999]);

    // A token counts on all nodes at once, and ends on all. Nobody else can say whose a request is.
    nodes.token = nodes.ask(owner, "POST /tokens", r#"{"rights":["admin"]}"#).json()["token"]
        .as_str()
        .map(str::to_owned);
    assert_eq!(
        streamed.filter(|line| line["receipt"].is_string()).count(),
        0,
        "the stream without a token ends"
    );
    let worker = nodes.ask(owner, "POST /tokens", r#"{"rights":["consume"],"prefix":"j"}"#).json();
    let bearer = format!("Authorization: Bearer {}", worker["token"].as_str().unwrap());
    let with = |line: &str| ask(nodes.url(other), &format!("{line}\n{bearer}"), "");
    assert!(with("GET /queue/jobs").has(200).json()["settings"]["dead_letter_queue"].is_null());
    with("POST /queue/jobs/messages").has(403);
    with("GET /../node/figures").has(404);
    let caller = r#"{"grant":{"rights":["admin"]},"network":"127.0.0.1","is_page":false}"#;
    let caller = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, caller);
    ask(nodes.url(owner), &format!("GET /queue/jobs\nX-Relayed-For: {caller}"), "").has(401);
    let mut waiting = send(
        nodes.url(other),
        &format!("POST /queue/jobs/receive\n{bearer}"),
        r#"{"wait_ms":60000}"#,
    );
    nodes.ask(owner, &format!("DELETE /tokens/{}", worker["id"].as_str().unwrap()), "").has(200);
    let mut said = String::new();
    waiting.read_to_string(&mut said).unwrap();
    assert!(said.starts_with("HTTP/1.0 401"), "{said}");

    // Every metric of a cluster that the alerts name is there.
    let metrics = nodes.ask(owner, "GET /../metrics", "").text().to_owned();
    let words = include_str!("../../../../monitoring/alerts.yml")
        .split(|of: char| !of.is_ascii_lowercase() && of != '_');
    for name in words
        .filter(|word| word.starts_with("plimsoll_cluster_") || word.starts_with("plimsoll_copy_"))
    {
        assert!(metrics.contains(&format!("\n{name}")), "{name}");
    }
    crate::webhooks::every_node_takes_them_at_one_rate_and_with_a_new_secret(&nodes);
}

#[test]
#[ignore = "second tier"]
fn dead_letters_go_to_another_node_and_back_once_each_whoever_is_killed() {
    let mut nodes = Nodes::three();
    for queue in ["dead", "jobs"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
    }
    nodes.ask(2, "PATCH /queue/jobs", r#"{"dead_letter_queue":"dead"}"#).has(200);
    let sent = Vec::from_iter((0..1_500).map(|nth| format!("{nth:04}")));
    for some in sent.chunks(500) {
        let lines = some.iter().map(|text| format!("{}\n", json!({ "payload": text })));
        let line = "POST /queue/jobs/messages\nContent-Type: application/x-ndjson";
        nodes.ask(3, line, &String::from_iter(lines)).has(200);
    }
    let count = |nodes: &Nodes, queue: &str, state: &str| {
        let shown = nodes.ask(nodes.alive().next().unwrap(), &format!("GET /queue/{queue}"), "");
        shown.json()["messages"][state].as_u64().unwrap()
    };
    // Each shard elects its next owner by chance.
    let part = |nodes: &mut Nodes| {
        for _ in 0..40 {
            let [owner, other] = ["jobs", "dead"].map(|queue| nodes.owner_and_other(queue).0);
            if owner != other {
                return;
            }
            nodes.kill(owner);
            nodes.start(owner);
            nodes.whole();
        }
        panic!("the queues keep one owner");
    };
    for (round, victim) in (1..).zip(["jobs", "dead", "jobs"]) {
        part(&mut nodes);
        for _ in 0..20 {
            let got = nodes.ask(1, "POST /queue/jobs/receive", r#"{"max":25}"#).json();
            let receipts =
                Vec::from_iter(got["messages"].as_array().unwrap().iter().map(|of| &of["receipt"]));
            nodes
                .ask(2, "POST /queue/jobs/reject", &json!({ "receipts": receipts }).to_string())
                .has(200);
        }
        let (owner, before) = (nodes.owner_and_other(victim).0, 500 * (round - 1));
        until("dead letters move", || count(&nodes, "dead", "ready") > before);
        nodes.kill(owner);
        until("all have moved", || count(&nodes, "jobs", "dead") == 0);
        assert_eq!(count(&nodes, "dead", "ready"), 500 * round);
        nodes.start(owner);
        nodes.whole();
    }
    part(&mut nodes);
    let letter = &nodes.ask(1, "GET /queue/dead/messages", "").json()["messages"][0];
    assert_eq!(letter["dead_letter"]["queue"], "jobs");
    nodes.ask(1, "PATCH /queue/jobs", r#"{"max_queue_depth":1000}"#).has(200);
    let moved = nodes.ask(2, "POST /queue/dead/redrive", r#"{"all":true}"#).has(200).json();
    assert_eq!(moved["redriven"], 1_000, "{moved}");
    assert!(moved["stay"][0]["why"].as_str().unwrap().contains("max_queue_depth"), "{moved}");
    let mut all = [nodes.drain(3, "jobs"), nodes.drain(3, "dead")].concat();
    all.sort();
    assert_eq!(all, sent);
}

#[test]
#[ignore = "second tier"]
fn a_new_owner_knows_the_keys_of_messages_that_it_does_not_read() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let line = |nth: u32| format!("POST /queue/jobs/messages\nIdempotency-Key: {nth}");
    let text = |nth: u32| format!("message {nth};") + &"x".repeat(60_000);
    let (owner, other) = nodes.owner_and_other("jobs");
    (0..400).for_each(|nth| drop(nodes.ask(owner, &line(nth), &text(nth)).has(201)));
    let saved = nodes.home(other).join("data/logs/broker/marks/01");
    until("keys are saved, though no message is freed", || {
        let read = run("read {}/data broker/marks/01 --json", &nodes.home(other));
        (saved.exists() && read.text().lines().count() >= 2).then_some(())
    });
    nodes.kill(owner);
    for nth in (0..400).step_by(7).chain(270..290) {
        assert_eq!(nodes.ask(other, &line(nth), &text(nth)).json()["duplicate"], true, "{nth}");
    }
}

#[test]
#[ignore = "second tier"]
fn one_node_of_three_serves_nothing_and_one_that_was_away_learns_all() {
    let mut nodes = Nodes::three();
    for queue in ["kept", "deleted"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
        nodes.ask(1, &format!("POST /queue/{queue}/messages"), "x").has(201);
    }
    nodes.kill(3);
    nodes.ask(1, "DELETE /queue/deleted", "").has(200);
    // So many changes that the catalogue is compacted, from two nodes at once.
    std::thread::scope(|scope| {
        for node in [1, 2] {
            let nodes = &nodes;
            scope.spawn(move || {
                for nth in 0..260 {
                    nodes.ask(node, &format!("PUT /queue/q{node}"), "").has(201);
                    nodes
                        .ask(
                            node,
                            &format!("{} /queue/q{node}", if nth < 259 { "DELETE" } else { "GET" }),
                            "",
                        )
                        .has(200);
                }
            });
        }
    });
    nodes.start(3);
    nodes.whole();
    let listed = nodes.ask(3, "GET /queue", "").json();
    assert_eq!(
        listed["queues"].as_array().unwrap().iter().map(|of| &of["name"]).collect::<Vec<_>>(),
        ["kept", "q1", "q2"]
    );
    nodes.kill(1);
    nodes.kill(2);
    until("it knows that it is alone", || nodes.view(3)["trouble"].is_string().then_some(()));
    ask_once(nodes.url(3), "GET /../readyz", "").has(503);
    let refused = ask_once(nodes.url(3), "POST /queue/kept/messages", "refused").has(503);
    assert!(
        refused.text().contains("majority") && refused.header("retry-after").is_some(),
        "{refused:?}"
    );
    assert!(nodes.command(3, "status").exits(0).text().contains("does not reach a majority"));
    assert_eq!(nodes.ask(3, "GET /attention", "").json()["items"][0]["reason"], "cluster");
    nodes.start(2);
    assert_eq!(nodes.drain(3, "kept"), ["x"]);
}

#[test]
fn an_owner_that_is_cut_off_does_not_deny_what_its_successor_may_know() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let (owner, _) = nodes.owner_and_other("jobs");
    let asks = [
        ("POST /queue/jobs/ack", r#"{"receipts":["x"]}"#, 200),
        ("GET /queue/jobs/messages/1", "", 404),
    ];
    asks.iter().for_each(|(line, body, status)| drop(nodes.ask(owner, line, body).has(*status)));
    (1..=3).filter(|node| *node != owner).for_each(|node| nodes.kill(node));
    let url = nodes.url(owner);
    std::thread::scope(|scope| {
        asks.map(|(line, body, _)| scope.spawn(move || ask_once(url, line, body).has(503)))
            .map(drop)
    });
}
