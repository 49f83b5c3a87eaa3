//! Buffered publishes.

use super::scripted::Server;
use crate::client::Client;
use crate::message::{Message, PAYLOAD_MAX};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn what_is_refused_or_dropped_is_counted_and_told_with_its_reason() {
    // The first request is stored, all others are refused.
    let server = Server::counting(|before, asked| match before {
        0 => asked.stored(),
        _ => asked.refused(4_000),
    });
    let told = Arc::new(Mutex::new(Vec::new()));
    let dropped = told.clone();
    let queue = server.client().queue("jobs");
    let publisher = queue.publisher().buffer(4 * 600);
    let publisher = publisher.on_dropped(move |of| dropped.lock().unwrap().push(of)).start();
    publisher.try_send("stored");
    assert_eq!(publisher.flush().await.stored, 1);
    for at in 0..6 {
        publisher.try_send(format!("{at}"));
    }
    publisher.try_send(vec![b'a'; PAYLOAD_MAX + 1]);
    let begun = Instant::now();
    let tally = publisher.flush().await;
    assert!(begun.elapsed() <= Duration::from_secs(30), "{:?}", begun.elapsed());
    let counted: Vec<_> = tally.dropped.iter().map(|(why, count)| (why.as_str(), *count)).collect();
    assert_eq!(
        (tally.stored, &counted[..]),
        (1, &[("BUFFER_FULL", 2), ("disk", 4), ("invalid", 1)][..])
    );
    let told = told.lock().unwrap();
    assert_eq!(told.len(), 7, "each is told once: {told:?}");
    let of_disk = told.iter().find(|of| of.error.reason() == "disk").unwrap();
    assert_eq!(of_disk.message, Message::new("0"));
    assert!(
        of_disk.error.to_string().starts_with("not stored within 30s, refused by disk"),
        "{}",
        of_disk.error
    );
}

#[tokio::test(start_paused = true)]
async fn messages_go_together_in_their_order_and_the_last_ones_too() {
    let server = Server::counting(|before, asked| match before {
        1 => asked.refused(1_000),
        _ => asked.stored(),
    });
    let publisher = server.client().queue("jobs").publisher().buffer(100_000).start();
    for at in 0..1_500 {
        // Waits for room, and loses none.
        publisher.send(at.to_string()).await;
    }
    let tally = publisher.flush().await;
    assert_eq!((tally.stored, tally.dropped.len()), (1_500, 0));
    let refused = server.asked()[1].body.clone();
    let mut asked = server.asked();
    assert!(asked.len() < 30, "{}", asked.len());
    asked.remove(1);
    assert_eq!(
        asked[1].body.get(..refused.len()),
        Some(&refused[..]),
        "it goes on where it was refused"
    );
    let payloads = asked.iter().flat_map(|asked| asked.lines());
    let payloads: Vec<usize> =
        payloads.map(|line| line["payload"].as_str().unwrap().parse().unwrap()).collect();
    assert!(payloads.iter().copied().eq(0..1_500), "{payloads:?}");
    // Dropped, it still sends what it has.
    publisher.try_send("last");
    drop(publisher);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(server.asked().last().unwrap().lines()[0]["payload"], "last");
}

/// A program that ends its runtime first would wait for its last messages without an end.
#[test]
fn without_its_runtime_a_publisher_drops_and_says_so() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = Client::new("http://127.0.0.1:1").unwrap();
    let publisher = runtime.block_on(async { client.queue("jobs").publisher().start() });
    drop(runtime);
    publisher.try_send("a");
    let other = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert_eq!(other.block_on(publisher.flush()).dropped["invalid"], 1);
}
