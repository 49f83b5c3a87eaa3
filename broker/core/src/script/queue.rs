//! The script of one queue, and its failures.

use super::Pool;
use crate::api::{Attributes, Fault, NewMessage};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// A publish is refused if its scripts have not run by then.
const WAIT_MAX: Duration = Duration::from_secs(25);
/// How long the attention list shows a failure.
const SHOWN_MS: u64 = 3_600_000;

#[derive(Debug)]
pub(crate) struct QueueScript {
    pool: Arc<Pool>,
    source: String,
    /// Keeps the queue's publishes in their order, and to one runner.
    turn: tokio::sync::Mutex<()>,
    failing: Mutex<Option<Failing>>,
}

/// The recent failures of a script.
#[derive(Clone, Debug)]
pub(crate) struct Failing {
    pub(crate) since_ms: u64,
    last_ms: u64,
    pub(crate) count: u64,
    pub(crate) last_error: String,
}

impl QueueScript {
    pub(crate) fn new(pool: Arc<Pool>, source: String) -> Self {
        Self { pool, source, turn: tokio::sync::Mutex::default(), failing: Mutex::default() }
    }

    pub(crate) fn source(&self) -> &str {
        &self.source
    }

    /// Sets the attributes of each message. Where the script fails, the message is unclassified (T16).
    pub(crate) async fn classify(
        &self,
        messages: &mut [NewMessage],
        now_ms: u64,
    ) -> Result<(), Fault> {
        let run = async {
            let _turn = self.turn.lock().await;
            self.pool.run(&self.source, messages).await
        };
        let late =
            |_| Fault::Unavailable("the queue's script is too slow for its publishes".into());
        let answers = tokio::time::timeout(WAIT_MAX, run).await.map_err(late)??;
        for (message, answer) in messages.iter_mut().zip(answers) {
            let tenant = message.attributes.take_tenant();
            message.attributes = match answer {
                Ok(attributes) => Attributes::Computed(attributes.into_iter().collect()),
                Err(error) => {
                    self.note(error, now_ms);
                    Attributes::Unclassified
                }
            };
            // No script says whose a message is.
            message.attributes.take_tenant();
            message.attributes.keep_tenant(tenant.as_deref());
        }
        Ok(())
    }

    fn note(&self, last_error: String, now_ms: u64) {
        let mut failing = self.recent(now_ms);
        let (since_ms, count) = failing.as_ref().map_or((now_ms, 0), |of| (of.since_ms, of.count));
        *failing = Some(Failing { since_ms, last_ms: now_ms, count: count + 1, last_error });
    }

    pub(crate) fn failing(&self, now_ms: u64) -> Option<Failing> {
        self.recent(now_ms).clone()
    }

    fn recent(&self, now_ms: u64) -> MutexGuard<'_, Option<Failing>> {
        let mut failing = self.failing.lock();
        failing.take_if(|of| now_ms.abs_diff(of.last_ms) > SHOWN_MS);
        failing
    }
}
