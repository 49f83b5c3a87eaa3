//! Proxies that forget connections, or give up on slow responses.

use super::scripted::{Answer, Server};
use crate::Receive;
use crate::transport::Wire;
use serde_json::json;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_try_without_a_response_leaves_time_for_one_on_a_new_connection() {
    for wire in [Wire::H1, Wire::H2] {
        let server = Server::new(|asked| match asked.connection {
            0 => Answer::None,
            _ => asked.stored(),
        });
        let jobs = server.client_over(wire, Duration::from_secs(30)).queue("jobs");
        assert_eq!(jobs.publish("a").await.unwrap().id, 1, "{wire:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_is_made_of_short_ones() {
    let server = Server::new(|_| Answer::Said(200, json!({"messages": [], "reason": "empty"})));
    let ask = Receive::default().wait(Duration::from_secs(25));
    server.client().queue("jobs").receive(&ask).await.unwrap();
    let waits: Vec<_> = server.asked().iter().map(|of| of.json()["wait_ms"].clone()).collect();
    assert_eq!(waits, [10_000, 10_000, 5_000]);
}
