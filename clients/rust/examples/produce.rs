//! Publishes each line of standard input, and says how long the slowest one took.
//!
//! ```sh
//! seq 1000 | cargo run -p plimsoll-client --example produce -- http://127.0.0.1:7272 jobs
//! ```
#![allow(clippy::disallowed_methods, reason = "not the engine: a program reads its arguments")]

use plimsoll_client::{Advice, Client, QueueSettings};
use std::io::stdin;
use std::time::Duration;
use tokio::time::Instant;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(url), Some(queue)) = (args.next(), args.next()) else {
        return Err("expected the broker's URL and a queue".into());
    };
    let client = Client::builder(url).env().publish_timeout(Duration::from_secs(60)).build()?;
    let queue = client.queue(queue);
    queue.declare(&QueueSettings::default()).await?;
    let (mut count, mut slowest) = (0, Duration::ZERO);
    for line in stdin().lines() {
        let begun = Instant::now();
        if let Err(error) = queue.publish(line?).await {
            // A limit that did not clear within a minute: this is where a program would shed load.
            if error.advice() == Advice::Wait {
                eprintln!("{} is the limit", error.reason());
            }
            return Err(error.into());
        }
        count += 1;
        slowest = slowest.max(begun.elapsed());
    }
    println!("{count} messages are on the disk; the slowest took {slowest:?}");
    Ok(())
}
