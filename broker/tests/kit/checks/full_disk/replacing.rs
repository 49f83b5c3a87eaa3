//! Full queues on the full disk: a replacement that is refused deletes nothing.

use super::run::Run;
use serde_json::json;

const OVERFLOWS: [&str; 2] = ["drop_oldest", "reject"];

pub(super) fn publish(run: &mut Run) {
    for queue in OVERFLOWS {
        let settings = json!({ "unique_key": ["fairness_key"], "when_duplicate": "replace", "max_messages": 2, "overflow": queue });
        run.declare(queue, settings);
        run.publish(
            queue,
            &["a1", "b1", "b2"].map(|of| json!({ "payload": of, "fairness_key": of[..1] })),
        );
    }
}

pub(super) fn drain(run: &mut Run) {
    for queue in OVERFLOWS {
        let reply = run.send(
            &format!("POST /queue/{queue}/messages"),
            "Plimsoll-Fairness-Key: b\r\n",
            "b3",
        );
        let last = if run.is_accepted(&reply) { "b3" } else { "b2" };
        let mut left = [run.receive(queue, 1), run.receive(queue, 1)].concat();
        left.sort_by_key(|of| of["payload"].to_string());
        assert_eq!([&left[0]["payload"], &left[1]["payload"]], ["a1", last], "{queue}");
        run.settle(queue, "ack", &left, json!({}));
        assert_eq!(run.count(queue, "ready"), 0, "a replaced message of {queue} is back");
    }
}
