//! Declaring a queue and changing its settings.

use super::{Declared, Queue, QueueSettings};
use crate::error::Error;
use crate::transport::{Ask, Lane, queue_path};
use http::Method;
use serde::Serialize;
use serde_json::{Map, Value};

impl Queue {
    /// Declares the queue. If it exists with these settings, this changes nothing.
    ///
    /// # Errors
    /// `QUEUE_EXISTS` if it has other settings, `INVALID_REQUEST` if a setting is out of bounds or unknown to this broker.
    pub async fn declare(&self, settings: &QueueSettings) -> Result<Declared, Error> {
        self.declare_json(&settings.asked().map_err(|error| Error::invalid(&error))?).await
    }

    /// Declares the queue with the settings of a JSON object. They may include settings that only the broker knows.
    ///
    /// # Errors
    /// Those of [`declare`](Self::declare).
    pub async fn declare_json(
        &self,
        settings: &(impl Serialize + ?Sized),
    ) -> Result<Declared, Error> {
        let body = serde_json::to_vec(settings).map_err(|error| Error::invalid(&error))?;
        let ask = Ask::new(Lane::Other, Method::PUT, queue_path(&self.name)?, body);
        self.client.ask(ask).await?.read()
    }

    /// Gives the queue these settings if it is still at `revision`, which [`show`](Self::show) returns. To keep the other settings, start
    /// from those that it returns, or use [`update`](Self::update).
    ///
    /// # Errors
    /// `REVISION_MISMATCH` if the settings have changed since.
    pub async fn change(&self, settings: &QueueSettings, revision: u64) -> Result<Declared, Error> {
        #[derive(serde::Deserialize)]
        struct View {
            settings: Map<String, Value>,
        }
        let now: View = self.ask(Method::GET, "", None).await?.read()?;
        let changes = settings.beside(&now.settings).map_err(|error| Error::invalid(&error))?;
        self.update(&changes, Some(revision)).await
    }

    /// Changes the settings that `changes` names, and no others. `changes` is a JSON object in which null means the default. With
    /// a `revision`, it is done only if the queue is still at that revision.
    ///
    /// ```
    /// # async fn example(jobs: plimsoll_client::Queue) -> Result<(), plimsoll_client::Error> {
    /// jobs.update(&serde_json::json!({"max_attempts": 3, "message_ttl_ms": null}), None).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `INVALID_REQUEST` if a setting is out of bounds or unknown, `REVISION_MISMATCH` if the queue is at another revision.
    pub async fn update(
        &self,
        changes: &(impl Serialize + ?Sized),
        revision: Option<u64>,
    ) -> Result<Declared, Error> {
        let changes = serde_json::to_value(changes).map_err(|error| Error::invalid(&error))?;
        if !changes.is_object() {
            return Err(Error::invalid(&"expected the changed settings as a JSON object"));
        }
        let path = queue_path(&self.name)?;
        let mut ask = Ask::new(Lane::Other, Method::PATCH, path, changes.to_string());
        // RFC 7396.
        ask.kind = "application/merge-patch+json";
        ask.if_match = revision;
        self.client.ask(ask).await?.read()
    }
}
