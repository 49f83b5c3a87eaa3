//! Declaring a queue and changing its settings.

use super::settings::{Settings, fields};
use super::{Declared, Queue, QueueConfig, QueueSettings};
use crate::error::Error;
use crate::transport::{Ask, Lane, Reply, queue_path};
use http::Method;
use serde::Serialize;
use serde_json::{Map, Value};

impl Queue {
    /// Declares the queue. If it exists with these settings, this changes nothing.
    ///
    /// # Errors
    /// `QUEUE_EXISTS` if it has other settings, `INVALID_REQUEST` if a setting is out of bounds or unknown to this broker.
    pub async fn declare(&self, settings: &QueueSettings) -> Result<Declared, Error> {
        self.put(settings, None).await
    }

    /// The same with all settings.
    ///
    /// # Errors
    /// Those of [`declare`](Self::declare).
    pub async fn declare_config(&self, config: &QueueConfig) -> Result<Declared, Error> {
        self.put(config, None).await
    }

    /// Declares the queue with the settings of a JSON object. They may include settings that only the broker knows.
    ///
    /// # Errors
    /// Those of [`declare`](Self::declare).
    pub async fn declare_json(
        &self,
        settings: &(impl Serialize + ?Sized),
    ) -> Result<Declared, Error> {
        let asked = serde_json::to_value(settings).map_err(|error| Error::invalid(&error))?;
        self.put_json(&asked, None).await
    }

    /// Gives the queue these settings if it is still at `revision`, which [`show`](Self::show) returns. Settings that
    /// [`QueueSettings`] has no field for stay as they are.
    ///
    /// # Errors
    /// `REVISION_MISMATCH` if the settings have changed since.
    pub async fn change(&self, settings: &QueueSettings, revision: u64) -> Result<Declared, Error> {
        self.replace(settings, revision).await
    }

    /// The same with all settings, as [`QueueView::config`](super::QueueView::config) returns them. Settings that are newer than this
    /// client stay as they are.
    ///
    /// # Errors
    /// Those of [`change`](Self::change).
    pub async fn change_config(
        &self,
        config: &QueueConfig,
        revision: u64,
    ) -> Result<Declared, Error> {
        self.replace(config, revision).await
    }

    async fn replace(&self, settings: &impl Settings, revision: u64) -> Result<Declared, Error> {
        let now = self.settings().await?;
        let changes = settings.beside(&now).map_err(|error| Error::invalid(&error))?;
        declared(&self.patch(&changes, Some(revision)).await?)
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
        let Value::Object(changes) = changes else {
            return Err(Error::invalid(&"expected the changed settings as a JSON object"));
        };
        declared(&self.patch(&changes, revision).await?)
    }

    async fn put(&self, settings: &impl Settings, at: Option<u64>) -> Result<Declared, Error> {
        let asked = settings.asked().map_err(|error| Error::invalid(&error))?;
        self.put_json(&asked, at).await
    }

    async fn put_json(&self, asked: &Value, at: Option<u64>) -> Result<Declared, Error> {
        let path = queue_path(&self.name)?;
        let mut ask = Ask::new(Lane::Other, Method::PUT, path, asked.to_string());
        ask.if_match = at;
        declared(&self.client.ask(ask).await?)
    }

    async fn patch(&self, changes: &Map<String, Value>, at: Option<u64>) -> Result<Reply, Error> {
        let body = serde_json::to_vec(changes).map_err(|error| Error::invalid(&error))?;
        let mut ask = Ask::new(Lane::Other, Method::PATCH, queue_path(&self.name)?, body);
        // RFC 7396.
        ask.kind = "application/merge-patch+json";
        ask.if_match = at;
        self.client.ask(ask).await
    }

    /// The settings as the broker has them, including those that are newer than this client.
    async fn settings(&self) -> Result<Map<String, Value>, Error> {
        all_settings(&self.ask(Method::GET, "", None).await?)
    }
}

fn declared(reply: &Reply) -> Result<Declared, Error> {
    Ok(Declared { other_settings: other_settings(reply)?, ..reply.read()? })
}

fn all_settings(reply: &Reply) -> Result<Map<String, Value>, Error> {
    #[derive(serde::Deserialize)]
    struct View {
        settings: Map<String, Value>,
    }
    reply.read::<View>().map(|view| view.settings)
}

/// The settings in a response that [`QueueSettings`] has no field for.
pub(super) fn other_settings(reply: &Reply) -> Result<Map<String, Value>, Error> {
    let known = fields(&QueueSettings::default()).map_err(|error| reply.unreadable(&error))?;
    let mut settings = all_settings(reply)?;
    settings.retain(|name, _| !known.contains_key(name));
    Ok(settings)
}
