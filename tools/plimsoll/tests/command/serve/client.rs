//! The Rust client under a rate, and with a token that changes.

use crate::support::served::Running;
use crate::support::{Dir, run};
use plimsoll_client::{Client, Grant, Message, QueueSettings};
use serde_json::json;
use testkit::http::ask;

#[tokio::test]
async fn publishes_wait_for_the_rate_instead_of_being_refused() {
    // With a burst of 1 the headers say 1 a second, which would outlast the timeout.
    for burst in [50, 1] {
        let dir = Dir::new();
        let broker = Running::over(&dir.data());
        let rates =
            json!({ "default_tier": "t", "tiers": { "t": { "per_second": 50, "burst": burst } } });
        ask(broker.url(), "PATCH", "/api/v1/rates", &rates.to_string()).has(200);
        let jobs = Client::new(broker.url()).unwrap().queue("jobs");
        jobs.declare(&QueueSettings::default()).await.unwrap();
        jobs.publish("first").await.unwrap();
        let publish = |count| jobs.publish_all(vec![Message::new("x"); count]);
        assert!(publish(100).await.iter().all(Result::is_ok));
        let tenants = ask(broker.url(), "GET", "/api/v1/tenants", "").json();
        // Without a burst, the client learns the exact rate from refusals.
        assert!(burst == 1 || tenants["tenants"][0]["refused"].as_u64().unwrap() <= 1, "{tenants}");
        // A busy machine hands the broker two requests at once. So the client's own tests count these refusals, on a paused clock.
        let (one, other) = tokio::join!(publish(10), publish(10));
        assert!(one.iter().chain(&other).all(Result::is_ok));
    }
}

#[tokio::test]
async fn a_token_file_is_read_again_also_for_streams_and_binary_connections() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let (builder, admin) = (Client::builder(broker.url()), Grant::new(["admin"]));
    let first = builder.clone().build().unwrap().create_token(&admin).await.unwrap();
    let from_file = || builder.clone().token_file(dir.path("token")).build();
    assert!(from_file().unwrap_err().to_string().contains("cannot use the token file"));
    dir.file("token", format!("\u{feff}{}\r\n", first.token).as_bytes());
    for option in ["--token-file {}/token", &format!("--token \u{feff}{}", first.token)] {
        run(&format!("queue list --url {} {option}", broker.url()), &dir.path("")).exits(0);
    }
    let client = from_file().unwrap();
    let jobs = client.queue("jobs");
    jobs.declare(&QueueSettings::default()).await.unwrap();
    let mut messages = jobs.subscribe().credit(8).start();
    let mut work = async || {
        for _ in 0..8 {
            jobs.publish("x").await.unwrap();
            messages.next().await.unwrap().unwrap().ack().await.unwrap();
        }
    };
    dir.file("token", b"");
    work().await;
    dir.file("token", client.create_token(&admin).await.unwrap().token.as_bytes());
    client.revoke_token(&first.stored.id).await.unwrap();
    work().await;
}
