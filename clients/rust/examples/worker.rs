//! Publishes a job, and handles jobs until it is stopped.

use plimsoll_client::{Client, QueueSettings};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    #[allow(clippy::disallowed_methods, reason = "only the engine must not read the environment")]
    let url = std::env::var("PLIMSOLL_URL").unwrap_or("http://127.0.0.1:7272".into());
    let jobs = Client::new(url)?.queue("jobs");
    jobs.declare(&QueueSettings::default()).await?;
    jobs.publish("hello").await?; // returns when the job is on disk

    let mut messages = jobs.subscribe().credit(16).start(); // at most 16 unacknowledged
    while let Some(delivery) = messages.next().await {
        let delivery = delivery?;
        let text = String::from_utf8_lossy(&delivery.payload).into_owned();
        delivery.ack().await?;
        println!("handled {text}");
    }
    Ok(())
}
