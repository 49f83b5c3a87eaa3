//! Replays, with the pause that the broker needs for one.

use super::Position;
use crate::error::{Advice, Error, SUBSCRIPTION_ACTIVE};
use crate::queue::Queue;
use crate::retry::Backoff;
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

const REPLAY_TIMEOUT: Duration = Duration::from_secs(300);
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two tries while jobs are running.
const POLL: Duration = Duration::from_millis(200);

impl Queue {
    /// Delivers all messages of a subscription from a position on again, dead ones too. Returns how many they are.
    ///
    /// It pauses the subscription, waits up to five minutes until nothing is in flight, replays, and resumes. It also resumes after an
    /// error, and if the future is dropped while the runtime goes on. A subscription that was paused before stays paused.
    ///
    /// # Errors
    /// `MESSAGES_DELETED` with [`Error::first_id`], and `SUBSCRIPTION_ACTIVE` if jobs still run after the wait. If the broker cannot
    /// be reached for 30 s to resume, the error says that the subscription may still be paused.
    pub async fn replay(&self, from: impl Into<Position>) -> Result<u64, Error> {
        self.replay_until(from, sleep(REPLAY_TIMEOUT)).await
    }

    /// As [`replay`](Self::replay), but it waits for running jobs until `stop` is ready.
    ///
    /// # Errors
    /// Those of [`replay`](Self::replay).
    pub async fn replay_until(
        &self,
        from: impl Into<Position>,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> Result<u64, Error> {
        let (queue, from) = (self.clone(), from.into());
        // This try finds a wrong position or a missing right before any worker is held up.
        match self.replay_once(&from).await {
            Err(error) if error.code() == Some(SUBSCRIPTION_ACTIVE) => {}
            done => return done,
        }
        let (_caller, dropped) = oneshot::channel::<()>();
        let stop = async {
            tokio::select! { () = stop => {}, _ = dropped => {} }
        };
        // A task of its own resumes even if the caller is gone.
        let task = tokio::spawn(async move { queue.replay_paused(&from, stop).await });
        task.await.map_err(|error| Error::new(Advice::Unknown, error.to_string()))?
    }

    async fn replay_paused(&self, from: &Position, stop: impl Future) -> Result<u64, Error> {
        let replay = persist(stop, || self.replay_once(from));
        // Asked first, because the response to the pause may get lost.
        if self.show().await?.summary.paused {
            return replay.await;
        }
        let replayed = match self.pause().await {
            // Somebody else has just paused it.
            Ok(false) => return replay.await,
            Ok(true) => replay.await,
            Err(error) if error.is_unknown() => Err(error.within("nothing was replayed")),
            Err(error) => return Err(error),
        };
        match (persist(sleep(RESUME_TIMEOUT), || self.resume()).await, replayed) {
            (Ok(_), replayed) => replayed,
            (Err(error), _) if error.code() == Some("QUEUE_NOT_FOUND") => Err(error),
            (Err(error), replayed) => {
                let outcome =
                    replayed.map_or_else(|cause| cause.to_string(), |_| "replayed".into());
                let state = format!("{outcome}, but {:?} may still be paused", self.name());
                Err(error.within(state).in_doubt())
            }
        }
    }

    async fn replay_once(&self, from: &Position) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Replayed {
            replayed: u64,
        }
        let reply = self.ask(Method::POST, "/replay", Some(json!({ "from": from }))).await?;
        Ok(reply.read::<Replayed>()?.replayed)
    }
}

/// Repeats a request that does the same each time. `stop` ends only the waits, so that no request is left under way.
async fn persist<T, F: Future<Output = Result<T, Error>>>(
    stop: impl Future,
    request: impl Fn() -> F,
) -> Result<T, Error> {
    let (mut stop, mut backoff, mut is_in_doubt) = (pin!(stop), Backoff::default(), false);
    loop {
        let error = match request().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        is_in_doubt |= error.is_unknown();
        let is_active = error.code() == Some(SUBSCRIPTION_ACTIVE);
        let wait = if is_active { POLL } else { backoff.after(&error, fastrand::f64()) };
        if !error.passes() || tokio::time::timeout(wait, &mut stop).await.is_ok() {
            return Err(if is_in_doubt { error.in_doubt() } else { error });
        }
    }
}
