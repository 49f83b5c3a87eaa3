//! A queue and its administration. Publishing and receiving are in `publish` and `receive`.

mod change;
mod config;
mod search;
mod settings;
mod view;

pub use config::{HeaderFilter, QueueThrottle, Webhook, WhenDuplicate};
pub use search::{DeadGroup, DeadGroups, FoundMessage, Search, SearchPage, Trace};
pub use settings::{DeliveryMode, MissingOrderingKey, Overflow, QueueSettings};
pub(crate) use view::Page;
pub use view::{
    Audit, AuditEntry, Balance, Consumer, Counts, Dead, DeadPage, Declared, Explained, Found,
    Purged, QueueSummary, QueueView, Redriven, Stay, SubscriptionFigures, TopicFigures, Totals,
    Waits,
};

use crate::client::Client;
use crate::error::Error;
use crate::message::Stored;
use crate::transport::{Ask, Lane, Reply, queue_path};
use http::Method;
use serde_json::{Value, json};
use std::sync::Arc;

/// A queue of a broker.
///
/// Each call sends one request and ends within 35 s. Only publishes, and the calls that settle deliveries, try again. If the
/// future of a call is dropped, the call may have taken effect or not.
///
/// # Errors
/// All calls: [`Retry`](crate::Advice::Retry) if the broker cannot be reached or cannot take the request,
/// [`Unknown`](crate::Advice::Unknown) if no response came, and [`Fix`](crate::Advice::Fix) with the code `QUEUE_NOT_FOUND` if
/// the queue does not exist.
#[derive(Clone, Debug)]
pub struct Queue {
    pub(crate) client: Client,
    pub(crate) name: Arc<str>,
    /// The receipt of the job whose publishes these are.
    pub(crate) job: Option<Arc<str>>,
}

impl Queue {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name: name.into(), job: None }
    }

    /// The fields that this broker knows of a type in its `/openapi.json`, as an object. None if it does not say.
    #[doc(hidden)]
    pub async fn known_fields(&self, schema: &str) -> Option<serde_json::Value> {
        let all: serde_json::Value = self.client.get("/openapi.json").await.ok()?.read().ok()?;
        all["components"]["schemas"][schema].get("properties").cloned()
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) async fn ask(
        &self,
        method: Method,
        below: &str,
        body: Option<Value>,
    ) -> Result<Reply, Error> {
        let path = queue_path(&self.name)? + below;
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        self.client.ask(Ask::new(Lane::Other, method, path, body)).await
    }

    /// The queue's settings, counts and state.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn show(&self) -> Result<QueueView, Error> {
        self.ask(Method::GET, "", None).await?.read()
    }

    /// Why its publishers and receivers wait.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn explain(&self) -> Result<Explained, Error> {
        self.ask(Method::GET, "/explain", None).await?.read()
    }

    /// Who received from it lately, at most 1,000.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn consumers(&self) -> Result<Vec<Consumer>, Error> {
        let list: view::Consumers = self.ask(Method::GET, "/consumers", None).await?.read()?;
        Ok(list.consumers)
    }

    /// Deletes the queue with its messages. Returns how many there were.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn delete(&self) -> Result<Counts, Error> {
        let deleted: view::Deleted = self.ask(Method::DELETE, "", None).await?.read()?;
        Ok(deleted.messages)
    }

    /// Deletes the queue if it holds no message in any state. None can arrive between the check and the deletion.
    ///
    /// # Errors
    /// `QUEUE_NOT_EMPTY`, `INVALID_REQUEST` from a broker before 0.5.0, and those of [`Queue`].
    pub async fn delete_if_empty(&self) -> Result<(), Error> {
        self.ask(Method::DELETE, "?if_empty=true", None).await.map(drop)
    }

    /// Deletes the ready and delayed messages, and with `dead` the dead ones too. Messages in flight stay.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn purge(&self, dead: bool) -> Result<Purged, Error> {
        self.ask(Method::POST, "/purge", Some(json!({ "dead": dead }))).await?.read()
    }

    /// Deletes the dead messages, and no others.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn purge_dead(&self) -> Result<Purged, Error> {
        self.ask(Method::POST, "/purge", Some(json!({ "only": "dead" }))).await?.read()
    }

    /// Delivers the messages again that [the balance](Balance) misses. Finished messages beside them may come again too.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn redeliver_missing(&self) -> Result<Balance, Error> {
        self.ask(Method::POST, "/reconcile", Some(json!({ "action": "redeliver" }))).await?.read()
    }

    /// Gives up the messages that [the balance](Balance) misses, so that the broker frees their files.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn release_missing(&self) -> Result<Balance, Error> {
        self.ask(Method::POST, "/reconcile", Some(json!({ "action": "release" }))).await?.read()
    }

    /// Stops delivery; publishes and acknowledgements go on. Returns whether this changed anything.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn pause(&self) -> Result<bool, Error> {
        let paused: view::Paused = self.ask(Method::POST, "/pause", None).await?.read()?;
        Ok(paused.changed)
    }

    /// Starts delivery again. Returns whether the queue was paused.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn resume(&self) -> Result<bool, Error> {
        let paused: view::Paused = self.ask(Method::POST, "/resume", None).await?.read()?;
        Ok(paused.changed)
    }

    /// The messages that are delivered next, `max` of them (1 to 32), without leasing them.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn peek(&self, max: usize) -> Result<Vec<Stored>, Error> {
        self.messages(format!("/messages?max={max}")).await
    }

    /// Lists its dead messages after the id `after`, at most `limit` (1 to 1,000).
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn dead(&self, after: Option<u64>, limit: usize) -> Result<DeadPage, Error> {
        let below = format!("/dead?limit={limit}{}", behind(after));
        self.ask(Method::GET, &below, None).await?.read()
    }

    /// Dead messages with their payloads, after the id `after`, at most `max` (1 to 32).
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn peek_dead(&self, after: Option<u64>, max: usize) -> Result<Vec<Stored>, Error> {
        self.messages(format!("/dead/messages?max={max}{}", behind(after))).await
    }

    async fn messages(&self, below: String) -> Result<Vec<Stored>, Error> {
        let messages: view::Messages = self.ask(Method::GET, &below, None).await?.read()?;
        Ok(messages.messages)
    }

    /// Makes these dead messages ready again, at most 1,000, with no attempts counted. From a dead-letter queue they go back to
    /// the queue that they died in.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn redrive(&self, ids: &[u64]) -> Result<Redriven, Error> {
        self.redrive_to(Some(ids), None).await
    }

    /// Makes all its dead messages ready again, with no attempts counted. From a dead-letter queue they go back to the queues that
    /// they died in.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn redrive_all(&self) -> Result<Redriven, Error> {
        self.redrive_to(None, None).await
    }

    /// Makes dead messages ready again: those with these ids, at most 1,000, or all of them. They go to the queue `to`, or else to
    /// the queue that they died in.
    ///
    /// # Errors
    /// Those of [`Queue`].
    pub async fn redrive_to(
        &self,
        ids: Option<&[u64]>,
        to: Option<&str>,
    ) -> Result<Redriven, Error> {
        let ids = ids.map(|ids| ids.iter().map(u64::to_string).collect::<Vec<_>>());
        let mut asked = ids.map_or_else(|| json!({ "all": true }), |ids| json!({ "ids": ids }));
        if let Some(to) = to {
            asked["to"] = to.into();
        }
        self.ask(Method::POST, "/redrive", Some(asked)).await?.read()
    }

    /// One message, wherever it stands, without leasing it.
    ///
    /// # Errors
    /// `MESSAGE_NOT_FOUND` if it never existed or is finished.
    pub async fn message(&self, id: u64) -> Result<Found, Error> {
        self.ask(Method::GET, &format!("/messages/{id}"), None).await?.read()
    }

    /// What became of a message, with the result of its ack: the JSON of `GET …/messages/{id}/result`.
    ///
    /// # Errors
    /// `MESSAGE_NOT_FOUND` if nothing is known of it.
    pub async fn outcome(&self, id: u64) -> Result<serde_json::Value, Error> {
        self.ask(Method::GET, &format!("/messages/{id}/result"), None).await?.read()
    }

    /// Cancels a message that is ready, delayed or dead: it is deleted. Returns the state that it had.
    ///
    /// Its idempotency key counts until five minutes after its publish. Who publishes it again within this time needs another key:
    /// with the same one it is taken for a duplicate, and not stored.
    ///
    /// # Errors
    /// `MESSAGE_IN_FLIGHT` if a consumer has it, and those of [`message`](Self::message).
    pub async fn cancel(&self, id: u64) -> Result<String, Error> {
        self.cancel_with(id, "").await
    }

    /// As [`cancel`](Self::cancel), also if a consumer has the message. Then it returns `in_flight`, and the message is never delivered
    /// again. The consumer [is told](crate::Delivery::cancelled), and may still acknowledge it.
    ///
    /// # Errors
    /// Those of [`message`](Self::message).
    pub async fn cancel_running(&self, id: u64) -> Result<String, Error> {
        self.cancel_with(id, "?running=true").await
    }

    /// As [`cancel_running`](Self::cancel_running), also if the message has finished. Then it deletes its outcome, its result and its
    /// stack trace, and returns `finished`.
    ///
    /// # Errors
    /// Those of [`message`](Self::message).
    pub async fn delete_message(&self, id: u64) -> Result<String, Error> {
        self.cancel_with(id, "?running=true&finished=true").await
    }

    async fn cancel_with(&self, id: u64, query: &str) -> Result<String, Error> {
        let below = format!("/messages/{id}{query}");
        let cancelled: view::Cancelled = self.ask(Method::DELETE, &below, None).await?.read()?;
        Ok(cancelled.was)
    }
}

pub(crate) fn behind(after: Option<u64>) -> String {
    after.map(|id| format!("&after={id}")).unwrap_or_default()
}
