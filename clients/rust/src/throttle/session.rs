//! Keeps the throttles of a subscription declared while its program is too busy to receive.

use super::Throttle;
use crate::error::Error;
use crate::queue::Queue;
use crate::transport::{Ask, Lane, queue_path};
use http::Method;
use serde::de::IgnoredAny;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A set lapses after 60 s, so two renewals in a row may fail.
const RENEWAL: Duration = Duration::from_secs(15);
const ANSWER_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Session {
    queue: Queue,
    pub(crate) id: String,
    throttles: Vec<Throttle>,
}

impl Session {
    /// A subscription without throttles has none.
    pub(crate) fn new(queue: &Queue, throttles: &[Throttle]) -> Option<Self> {
        (!throttles.is_empty()).then(|| Self {
            queue: queue.clone(),
            id: queue.client.key(),
            throttles: throttles.to_vec(),
        })
    }

    pub(crate) async fn declare(&self) -> Result<(), Error> {
        self.send(&self.throttles).await
    }

    /// Renews the session while `work` runs, and then ends it. Errors do not matter here: each receive declares the set too, and a
    /// session that is not ended lapses.
    pub(crate) async fn keep_during(self, work: impl Future<Output = ()>) {
        let renew = async {
            loop {
                sleep(RENEWAL).await;
                let _ = timeout(ANSWER_MAX, self.declare()).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = renew => {}
        }
        let _ = timeout(ANSWER_MAX, self.send(&[])).await;
    }

    async fn send(&self, throttles: &[Throttle]) -> Result<(), Error> {
        let path = queue_path(self.queue.name())? + "/throttles";
        let body = json!({ "session": self.id, "throttles": throttles }).to_string();
        let reply = self.queue.client.ask(Ask::new(Lane::Settle, Method::POST, path, body)).await?;
        reply.read::<IgnoredAny>().map(drop)
    }
}
