//! A large message on its way through a cluster, a backup, a salvage and a restore.

use super::*;

#[test]
#[ignore = "second tier"]
fn a_large_message_is_forwarded_found_saved_salvaged_and_restored() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    let (file, payload) = (dir.path("file"), "0123456789 ".repeat(390_000) + "needle");
    nodes.ask(1, "PUT /queue/jobs", r#"{"max_payload_bytes":5000000}"#).has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let url = nodes.url(other).to_owned();
    ask(&url, "POST /queue/jobs/messages", &payload).has(201);
    assert!(receive(&url, "jobs")["payload"] == payload);
    let whole = save(&url, &file);
    assert!(whole.iter().any(|of| of["payload"] == crc32fast::hash(payload.as_bytes())));
    nodes.whole();
    nodes.kill(owner);
    assert!(
        ask(&url, "GET /queue/jobs/search?text=needle", "").has(200).text().contains("9 needle")
    );
    (1..=3).filter(|node| *node != owner).for_each(|node| nodes.kill(node));
    let data = nodes.home(other).join("data");
    run(&format!("backup salvage {} {{}}", data.display()), &file).exits(0);
    assert_eq!(contents(&file), whole);
    let broker = Running::over(&dir.data());
    backup("restore {}", broker.url(), &file).exits(0);
    let restored = ask(broker.url(), "GET /queue/jobs/messages/1", "").has(200);
    assert!(restored.text().contains(&payload));
}
