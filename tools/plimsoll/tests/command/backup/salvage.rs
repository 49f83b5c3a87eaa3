//! Salvage from damaged directories.

use super::*;
use std::os::unix::fs::FileExt;

/// Flips a bit wherever the files below a path have this text. Says how often.
fn flip(path: &Path, text: &[u8]) -> usize {
    if let Ok(entries) = path.read_dir() {
        return entries.map(|entry| flip(&entry.unwrap().path(), text)).sum();
    }
    let (bytes, file) =
        (std::fs::read(path).unwrap(), std::fs::File::options().write(true).open(path).unwrap());
    let found = Vec::from_iter(memchr::memmem::find_iter(&bytes, text));
    found.iter().for_each(|at| file.write_all_at(&[text[0] ^ 1], *at as u64).unwrap());
    found.len()
}

#[test]
#[ignore = "second tier"]
fn each_record_comes_from_any_copy_and_what_none_has_is_reported() {
    // It finds the records by their texts.
    let (dir, mut nodes) = (Dir::new(), Nodes::three_with(" --set broker.compress=false"));
    let (file, url) = (dir.path("file"), nodes.url(1).to_owned());
    let data = [1, 2, 3].map(|node| nodes.home(node).join("data"));
    ask(&url, "PUT /queue/orders", "").has(201);
    (0..20)
        .for_each(|nth| publish(&url, "orders", &[json!({ "payload": format!("<job {nth}>") })]));
    let lease = json!({ "lease_ms": HOUR, "consumer": "first-worker" }).to_string();
    ask(&url, "POST /queue/orders/receive", &lease).has(200);
    let receipt = json!({ "receipt": receive(&url, "orders")["receipt"] });
    ask(&url, "POST /queue/orders/ack", &receipt.to_string()).has(200);
    ask(&url, "PUT /queue/later", "").has(201);
    publish(&url, "later", &["<one>", "<two>", "<three>"].map(|text| json!({ "payload": text })));
    until("the queue's own log", || {
        let logs = data[2].join("logs/broker/queue");
        logs.exists()
            && remember(&logs).iter().any(|of| memchr::memmem::find(&of.4, b"<three>").is_some())
    });
    let whole = save(&url, &file);
    nodes.whole();
    (1..=3).for_each(|node| nodes.kill(node));
    let salvage = |some: &[usize], code| {
        let dirs = String::from_iter(some.iter().map(|nth| format!("{} ", data[*nth].display())));
        run(&format!("backup salvage {dirs} {{}}"), &file).exits(code)
    };
    let harm = |nth: usize, text: &str| assert!(flip(&data[nth].join("logs"), text.as_bytes()) > 0);
    let lacking = || {
        let all = contents(&file);
        Vec::from_iter(
            (0..20).filter(|nth| all.iter().all(|of| of["payload"] != format!("<job {nth}>"))),
        )
    };

    // Each is lost in the Raft log, and in its own log if it has got there.
    ["<job 5>", "<job 19>", "first-worker"].into_iter().for_each(|text| harm(0, text));
    ["<job 9>", "orders"].into_iter().for_each(|text| harm(1, text));
    for both in [[0, 1], [1, 0]] {
        salvage(&both, 0);
        assert_eq!(contents(&file), whole);
    }
    salvage(&[0], 1).says(&["\"orders\" lacks messages", "has lost events"]);
    assert_eq!(lacking(), [1, 5, 19], "the ack after the lost delivery counts, and only that");
    // In the last write of a log, damage looks like a crash.
    harm(2, "<two>");
    salvage(&[2], 1);
    assert_eq!(contents(&file).len(), whole.len() - 1);
    salvage(&[1], 1).says(&["has lost its name"]);
    assert_eq!(lacking(), [1, 9]);
    let broker = Running::over(&dir.data());
    backup("restore {}", broker.url(), &file).exits(0);
    ask(broker.url(), "GET /queue/later", "").has(200);
}
