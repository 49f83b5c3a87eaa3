//! Works on the messages of a queue, eight at a time, until there is none for two seconds.
//!
//! ```sh
//! cargo run -p plimsoll-client --example consume -- http://127.0.0.1:7272 jobs
//! ```
#![allow(clippy::disallowed_methods, reason = "not the engine: a program reads its arguments")]

use plimsoll_client::{Client, Delivery, Error};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Numbers are fine; what else there is goes back, and is dead after its last attempt.
async fn work(delivery: Delivery) -> Result<bool, Error> {
    sleep(Duration::from_millis(1)).await;
    let number: Option<u64> = str::from_utf8(&delivery.payload).ok().and_then(|s| s.parse().ok());
    match number {
        Some(_) => delivery.ack().await?,
        None => delivery.nack().await?,
    };
    Ok(number.is_some())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(url), Some(queue)) = (args.next(), args.next()) else {
        return Err("expected the broker's URL and a queue".into());
    };
    let client = Client::builder(url).env().build()?;
    let mut messages = client.queue(queue).subscribe().credit(8).start();
    let mut working = JoinSet::new();
    while let Ok(Some(delivery)) = timeout(Duration::from_secs(2), messages.next()).await {
        working.spawn(work(delivery?));
    }
    // A subscription also waits for a broker that is down.
    if let Some(why) = messages.waits_for() {
        eprintln!("no more messages: {why}");
    }
    let (mut done, mut given_back) = (0, 0);
    while let Some(worked) = working.join_next().await {
        match worked?? {
            true => done += 1,
            false => given_back += 1,
        }
    }
    println!("{done} done, {given_back} given back");
    Ok(())
}
