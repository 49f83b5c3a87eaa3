//! Nodes whose files are damaged, old, copied or gone.

use super::THROTTLES;
use super::nodes::{Nodes, ask_once, send};
use crate::support::run;
use crate::support::served::Running;
use serde_json::json;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use testkit::until_long as until;

const QUEUE_LOG: &str = "data/logs/broker/queue/0000000000000001/4";

fn files(log: &Path) -> Vec<PathBuf> {
    let all = log.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files = Vec::from_iter(all.filter(|file| file.extension() == Some("seg".as_ref())));
    files.sort();
    files
}

/// The file of a queue's log that has a text, and where.
fn find(home: &Path, text: &str) -> Option<(PathBuf, u64)> {
    let holds = |file: PathBuf| {
        let bytes = std::fs::read(&file).ok()?;
        Some((file, bytes.windows(text.len()).position(|of| of == text.as_bytes())? as u64))
    };
    let queue = home.join(QUEUE_LOG);
    let logs = queue.parent()?.read_dir().ok()?.flatten();
    logs.flat_map(|log| files(&log.path())).find_map(holds)
}

fn write_at((file, at): &(PathBuf, u64), text: &str) {
    let file = std::fs::File::options().write(true).open(file).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, text.as_bytes(), *at).unwrap();
}

fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to.join("data"));
    // The files of a node that runs may come and go.
    Command::new("cp").arg("-a").arg(from.join("data")).arg(to).output().unwrap();
}

fn publish(nodes: &Nodes, node: usize, texts: &[String]) {
    let lines = texts.iter().map(|text| format!("{}\n", json!({ "payload": text })));
    let line = "POST /queue/jobs/messages\nContent-Type: application/x-ndjson";
    until("a publish", || {
        nodes.ask(node, line, &String::from_iter(lines.clone())).json()["results"][0]["status"]
            == 201
    });
}

fn texts(count: usize) -> Vec<String> {
    (0..count).map(|nth| format!("message {nth};")).collect()
}

#[test]
#[ignore = "second tier"]
fn a_node_that_has_lost_entries_elects_nobody_and_is_repaired() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    nodes.whole();
    nodes.kill(2);
    let sent =
        Vec::from_iter(texts(20).into_iter().map(|text| text + &crate::support::letters(1_000)));
    publish(&nodes, 1, &sent);
    [1, 3].into_iter().for_each(|node| nodes.kill(node));
    let logs = nodes.home(3).join("data/logs/cluster/shard").read_dir().unwrap().flatten();
    let log = logs.map(|log| log.path()).find(|log| log.to_str().unwrap().contains("shard/1-"));
    let newest = files(&log.unwrap()).pop().unwrap();
    std::fs::File::options().write(true).open(newest).unwrap().set_len(12_288).unwrap();
    nodes.start_together(&[2, 3]);
    until("the copy says what it waits for", || {
        let shard = &nodes.view(2)["shards"][1];
        assert!(shard["owner"].is_null(), "{shard}");
        shard["copies"][2]["catching_up"]["error"]
            .as_str()
            .is_some_and(|why| why.contains("waits until the other copies elect a leader"))
    });
    ask_once(nodes.url(2), "POST /queue/jobs/messages", "refused").has(503);
    nodes.start(1);
    nodes.whole();
    // Only the repaired copy can confirm anything beside the one that has lagged.
    nodes.kill(1);
    nodes.owner_and_other("jobs");
    assert_eq!(nodes.drain(3, "jobs"), sent);
}

/// Publishes 20 messages, and damages one in each copy while they are leased. Gives the messages when they are ready again.
fn damage_copies(nodes: &Nodes, damaged: [usize; 3]) -> Vec<String> {
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let sent = texts(20);
    publish(nodes, 1, &sent);
    let got = nodes.ask(1, "POST /queue/jobs/receive", r#"{"max":32,"lease_ms":600000}"#).json();
    let receipts =
        Vec::from_iter(got["messages"].as_array().unwrap().iter().map(|one| &one["receipt"]));
    let places = [1, 2, 3].map(|node| {
        until("the messages are in their log", || {
            find(&nodes.home(node), &format!("message {};", damaged[node - 1]))
        })
    });
    places.iter().for_each(|place| write_at(place, "MASSAGE"));
    // Nobody reads these files but the scrub.
    for node in [1, 2, 3] {
        until("a repair", || {
            nodes.ask(node, "GET /attention", "").text().contains("1 damaged record")
        });
    }
    let nack = json!({ "receipts": receipts, "delay_ms": 0 }).to_string();
    nodes.ask(1, "POST /queue/jobs/nack", &nack).has(200);
    sent
}

/// Waits until the repaired queue has delivered these messages, and no others.
fn assert_all_come(nodes: &Nodes, mut sent: Vec<String>) {
    nodes.whole();
    let mut got = Vec::new();
    until("all come again", || {
        let reply = ask_once(nodes.url(3), "POST /queue/jobs/receive", r#"{"max":32}"#);
        // A queue waits up to 2 s before it reads or opens a log again after a failure.
        let waits = reply.text().contains("cannot be read") || testkit::is_failover(reply.text());
        if reply.status == 503 && waits {
            return false;
        }
        let received = reply.has(200).json();
        let messages = received["messages"].as_array().unwrap();
        got.extend(messages.iter().map(|of| of["payload"].as_str().unwrap().to_owned()));
        got.len() >= sent.len()
    });
    got.extend(nodes.drain(3, "jobs"));
    got.sort();
    sent.sort();
    assert_eq!(got, sent);
}

#[test]
fn three_damaged_copies_repair_each_other() {
    let nodes = Nodes::three();
    let sent = damage_copies(&nodes, [6, 7, 8]);
    for node in [1, 2, 3] {
        assert!(find(&nodes.home(node), "MASSAGE").is_none());
    }
    assert_all_come(&nodes, sent);
}

#[test]
fn a_message_that_is_damaged_in_all_copies_dies_and_its_queue_goes_on() {
    let mut nodes = Nodes::three();
    let mut sent = damage_copies(&nodes, [7, 7, 7]);
    // A start finds the message in its Raft log, and its substitute in the queue's.
    [1, 2, 3].into_iter().for_each(|node| nodes.kill(node));
    nodes.start_together(&[1, 2, 3]);
    sent.retain(|text| !text.contains("message 7;"));
    assert_all_come(&nodes, sent);
    let dead = nodes.ask(2, "GET /queue/jobs/dead", "").json();
    assert_eq!(
        (dead["dead"].as_array().unwrap().len(), &dead["dead"][0]["reason"]),
        (1, &json!("damaged"))
    );
}

/// The node has the file open, so it can still read it.
#[test]
#[ignore = "second tier"]
fn a_file_that_is_removed_while_its_node_runs_comes_back() {
    let nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let sent = texts(20);
    publish(&nodes, 1, &sent);
    let file =
        |node| until("the messages are in their log", || find(&nodes.home(node), "message 7;"));
    for (path, _) in [file(1), file(2)] {
        std::fs::remove_file(path).unwrap();
    }
    for node in [1, 2] {
        file(node);
    }
    nodes.whole();
    assert_eq!(nodes.drain(1, "jobs"), sent);
}

#[test]
#[ignore = "second tier"]
fn new_nodes_with_one_command_line_found_one_cluster_and_no_copy_of_a_node_runs() {
    let mut nodes = Nodes::none();
    nodes.start_together(&[1, 2, 3]);
    nodes.whole();
    nodes.ask(3, "PUT /queue/jobs", "").has(201);
    let serve = |nodes: &Nodes, home: usize, flags: &str| {
        run(&format!("serve --data {{}}/data {flags}"), &nodes.home(home))
    };
    // The copy is older than its node as soon as that has started again.
    nodes.kill(3);
    copy(&nodes.home(3), &nodes.home(4));
    nodes.start(3);
    serve(&nodes, 4, &nodes.flags(4)).exits(3).says(&["an old copy of node", "--join"]);
    serve(&nodes, 4, &nodes.flags(4)).exits(3).says(&["an old copy of node"]);
    nodes.whole();
    copy(&nodes.home(3), &nodes.home(4));
    serve(&nodes, 4, &nodes.flags(4)).exits(3).says(&["a copy of node", &nodes.address(3)]);
    nodes.kill(1);
    std::fs::remove_dir_all(nodes.home(1)).unwrap();
    serve(&nodes, 1, &(nodes.own_flags(1) + " --bootstrap"))
        .exits(3)
        .says(&["a cluster with this secret already exists", "--join"]);
    std::fs::remove_dir_all(nodes.home(1)).unwrap();
    nodes.start_together(&[1]);
    assert_eq!(nodes.view(1)["node"], 4);
    nodes.ask(1, "GET /queue/jobs", "").has(200);
}

#[test]
fn an_empty_node_starts_no_cluster_unless_it_is_told_to() {
    let mut nodes = Nodes::none();
    let usual = format!("serve --data {{}}/data {}", nodes.own_flags(1));
    run(&usual, &nodes.home(1)).exits(3).says(&["--join", "--bootstrap"]);
    nodes.start(1);
    nodes.ask(1, "PUT /queue/jobs", "{}").has(201);
    nodes.kill(1);
    // A member needs neither flag.
    nodes.adopt(1, Running::new(&nodes.own_flags(1), &nodes.home(1), &[]));
    until("it serves", || ask_once(nodes.url(1), "GET /queue/jobs", "").status == 200);
}

#[test]
#[ignore = "second tier"]
fn a_404_writes_nothing() {
    let nodes = Nodes::three();
    // Without the flag, the last record would show only some seconds after it was written.
    let commands = |node| {
        run("read {}/data cluster/meta --raw --unconfirmed", &nodes.home(node))
            .exits(0)
            .stdout
            .len()
    };
    let terms = |node| {
        let view = nodes.view(node);
        let groups = view["shards"].as_array().unwrap().iter().chain([&view["meta"]]);
        groups.map(|group| group["term"].as_u64()).collect::<Option<Vec<_>>>()
    };
    // Each node notes its start in the same log, at the latest with its first live change.
    for node in 1..=3 {
        until("the latest format", || nodes.view(node)["format"].as_u64() >= Some(2));
        nodes.ask(node, "PATCH /limits", r#"{"retry":{"max":"30s"}}"#).has(200);
    }
    for node in [1, 2, 3].repeat(3) {
        // A new leader writes, and so does a node that lags, or whose peers take 200 ms to answer. Whether a request is judged
        // depends only on these, and never on what it has written.
        let written = until("a request on a calm cluster", || {
            let terms_before = terms(node)?;
            // Each leader has taken its shard over when it can list its queues.
            nodes.ask(node, "GET /queue", "").has(200);
            let is_prompt = || {
                let begun = Instant::now();
                nodes.ask(node, "GET /queue/missing", "").has(404);
                begun.elapsed() < Duration::from_millis(200)
            };
            // The first request makes the node catch up.
            let (first, before) = (is_prompt(), commands(node));
            let (second, after) = (is_prompt(), commands(node));
            (first && second && terms(node)? == terms_before).then(|| after - before)
        });
        assert_eq!(written, 0, "bytes in the meta group's log of node {node}");
    }
}

#[test]
#[ignore = "second tier"]
fn an_owner_that_is_cut_off_hands_no_throttled_message_over() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    nodes
        .ask(1, "POST /queue/jobs/throttles", &THROTTLES.replace(r#""count":3"#, r#""count":99"#))
        .has(200);
    (0..32).for_each(|_| publish(&nodes, 1, &["x".repeat(250_000)]));
    let (owner, _) = nodes.owner_and_other("jobs");
    let mut slow = send(nodes.url(owner), "POST /queue/jobs/receive", r#"{"max":32}"#);
    let mut response = vec![0; 1_000];
    slow.read_exact(&mut response).unwrap();
    (1..=3).filter(|node| *node != owner).for_each(|node| nodes.kill(node));
    until("it knows that it is alone", || nodes.view(owner)["trouble"].is_string());
    let _ = slow.read_to_end(&mut response);
    assert!(
        response.starts_with(b"HTTP/1.0 200") && !response.ends_with(b"}\n"),
        "{} bytes came",
        response.len()
    );
}
