//! Waiting in simulated time. What does not come in time is a violation.

use brokerlab::client::Answer;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(crate) async fn millis(millis: u64) {
    sleep(Duration::from_millis(millis)).await;
}

/// Tries until it works. The error says why it does not yet.
pub(crate) async fn until<T>(
    what: &str,
    seconds: u64,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let end = Instant::now() + Duration::from_secs(seconds);
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < end, "not within {seconds} s: {what}: {why}"),
        }
        millis(250).await;
    }
}

/// What a request has done, or why it may be sent again. Any other response is a violation.
pub(crate) fn done<T>(answer: Answer<T>) -> Result<T, String> {
    if let Answer::Wrong(status, body) = &answer {
        panic!("a request gets {status}: {body}");
    }
    answer.done().map_err(|why| why.to_string())
}
