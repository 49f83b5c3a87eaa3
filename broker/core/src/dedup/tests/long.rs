//! Queues with a window of their own.

use super::*;
use serde_json::json;

fn settings(tenant: &str, ms: u64) -> QueueSettings {
    let hook = json!({ "sender": "github", "secret": "s", "remember_ms": ms, "set_by": { "token": 1, "tenant": tenant } });
    serde_json::from_value(json!({ "webhook": hook })).unwrap()
}

#[test]
fn tenants_share_the_bound_and_then_their_queues() {
    let mut marks = DedupIndex::new(KEY, 0, WINDOW);
    let queues = [("a", 10, 10), ("b", 60, 45), ("c", 5, 5), ("c", 300, 20), ("c", 90, 20)];
    for ((tenant, count, _), queue) in queues.into_iter().zip((1..).map(QueueId)) {
        marks.configure(queue, &settings(tenant, 2 * WINDOW));
        (0..count).for_each(|nth| marks.stored(queue, &nth.to_string(), at(nth), 0));
    }
    assert_eq!((marks.long.trim(100), marks.long.trim(100)), (365, 0));
    for ((_, count, kept), queue) in queues.into_iter().zip((1..).map(QueueId)) {
        let known =
            (0..count).filter(|nth| marks.look(queue, &nth.to_string(), 7, WINDOW) == stored(*nth));
        assert!(known.eq(count - kept..count), "{queue}");
    }
}

#[test]
fn keys_keep_their_ages_and_claims_stay_when_the_window_changes() {
    let mut marks = marks();
    marks.stored(Q, "a", at(1), 5);
    marks.claim(Q, "b");
    for (asked, window) in [(9 * WINDOW, 9 * WINDOW), (2 * WINDOW, 2 * WINDOW), (1, WINDOW)] {
        marks.configure(Q, &settings("a", asked));
        let looks =
            [("a", 4), ("a", 5), ("b", 5)].map(|(key, ms)| marks.look(Q, key, 7, window + ms));
        assert_eq!(looks, [stored(1), Look::New, Look::InProgress]);
        assert_eq!((all(&marks, 8)[0].age_ms, marks.len()), (3, 1));
    }
}
