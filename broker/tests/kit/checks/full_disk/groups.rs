//! Groups end, and are cancelled, without a publish.

use super::run::Run;
use super::{Scale, check_with};
use serde_json::{Value, json};
use testkit::until;

const QUEUE: &str = "groups";
const SIZE: usize = 100;

fn follower(nth: usize, origin: usize) -> Value {
    let [name, origin] = [nth, origin].map(|of| of.to_string());
    let group = json!({ "name": name, "size": SIZE, "keep": true, "origin": origin }).to_string();
    json!({ "payload": "follower", "headers": { "plimsoll-group": group } })
}

/// From the last to the first, so that each takes the most room in snapshots.
fn members(run: &mut Run, id: usize) {
    let member = |index| json!({ "payload": "x", "headers": { "plimsoll-member": format!("{id}:{index}") } });
    run.publish(QUEUE, &Vec::from_iter((0..SIZE).rev().map(member)));
}

/// So many groups, of which the first `filled` get their members.
pub(super) fn publish(run: &mut Run, count: usize, filled: usize) {
    run.declare("parents", json!({ "groups": true }));
    run.publish("parents", &[json!({ "payload": "parent" })]);
    let parent = run.receive("parents", 1);
    let group = json!({ "name": "half", "size": 1, "parent": "1" }).to_string();
    run.publish("parents", &[json!({ "payload": "", "headers": { "plimsoll-group": group } })]);
    run.settle("parents", "nack", &parent, json!({}));
    run.declare(QUEUE, json!({ "groups": true }));
    run.publish(QUEUE, &Vec::from_iter((0..count).map(|nth| follower(nth, nth))));
    // Other jobs get the first one as a duplicate. At the bounds, more do than a shard remembers.
    run.publish(QUEUE, &Vec::from_iter((0..count + 100).map(|origin| follower(0, origin))));
    (1..=filled).for_each(|id| members(run, id));
}

/// On the full disk: a parent and the first group are cancelled, and the other filled ones end.
pub(super) fn drain(run: &mut Run, filled: usize) {
    run.must("DELETE /queue/parents/messages/1", Value::Null);
    until("its follower to go", || {
        run.count("parents", "delayed") + run.count("parents", "ready") == 0
    });
    run.must("DELETE /queue/groups/messages/1", Value::Null);
    let (mut members, mut followers) = (0, 0);
    while followers < filled - 1 {
        let got = run.receive(QUEUE, 64);
        if members == 0 {
            run.crash();
        }
        for one in &got {
            let Some(counts) = one["headers"]["plimsoll-group-counts"].as_str() else {
                members += 1;
                continue;
            };
            assert_eq!(counts.parse::<Value>().unwrap()["acked"], SIZE);
            followers += 1;
        }
        run.settle(QUEUE, "ack", &got, json!({}));
    }
    assert_eq!(members, followers * SIZE);
    until("an empty queue", || run.count(QUEUE, "ready") == 0);
}

/// A shard has as many groups and members as it may.
pub fn at_their_bounds(scale: Scale) -> Result<(), String> {
    check_with(0, scale, |run| {
        let filled = scale.messages / SIZE;
        // The parent has one too.
        publish(run, 9_999, filled);
        run.fill_disk();
        drain(run, filled);
        run.must("POST /queue/groups/purge", json!({}));
        run.crash();
        assert_eq!(run.count(QUEUE, "delayed"), 0);
    })
}
