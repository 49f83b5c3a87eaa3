//! Topics: declaring them, subscribing, and reading without a subscription.

mod replay;
mod settings;

pub use settings::{Position, SubscriptionSettings, TopicSettings, WhenBehind, WhenDiskLow};

use crate::client::{ANSWER, Client};
use crate::error::Error;
use crate::message::{Message, Stored, number};
use crate::publish::Published;
use crate::queue::{Declared, Queue, QueueSettings};
use crate::retry::Backoff;
use crate::transport::{Ask, Lane, queue_path, segment};
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::collections::VecDeque;
use std::time::Duration;

/// Every broker lets a request wait so long.
const TAIL_WAIT: Duration = Duration::from_secs(20);

/// A topic stores each message once, and keeps it for all its subscriptions. Calls fail as those of a [`Queue`] do.
///
/// ```
/// # async fn example(client: plimsoll_client::Client) -> Result<(), plimsoll_client::Error> {
/// let orders = client.topic("orders");
/// orders.declare(&Default::default()).await?;
/// let billing = orders.subscription("billing", &Default::default(), &Default::default()).await?;
/// orders.publish("order 7").await?;
/// let mut deliveries = billing.subscribe().start();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Topic(Queue);

/// Messages of a topic, in order and without a gap.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct LogPage {
    /// The messages.
    pub messages: Vec<Stored>,
    /// The position of the next page, also if this one is empty.
    #[serde(deserialize_with = "number")]
    pub next: u64,
}

impl Client {
    /// A topic, whether it is declared or not. Sends no request.
    #[must_use]
    pub fn topic(&self, name: impl Into<String>) -> Topic {
        Topic(self.queue(name))
    }
}

impl Topic {
    /// For the calls that it shares with a queue: publishing in other ways, showing, changing, purging and deleting.
    #[must_use]
    pub fn as_queue(&self) -> &Queue {
        &self.0
    }

    /// Declares the topic. If it exists with these settings, this changes nothing.
    ///
    /// # Errors
    /// Those of [`Queue::declare`].
    pub async fn declare(&self, settings: &TopicSettings) -> Result<Declared, Error> {
        self.0.declare_json(&json!({ "topic": settings })).await
    }

    /// Stores a message for all subscriptions.
    ///
    /// # Errors
    /// Those of [`Queue::publish`].
    pub async fn publish(&self, message: impl Into<Message>) -> Result<Published, Error> {
        self.0.publish(message).await
    }

    /// Declares a subscription, which is a queue that gets every message of the topic.
    ///
    /// # Errors
    /// Those of [`Queue::declare`]. `INVALID_REQUEST` names a setting of `queue` that a subscription does not have.
    pub async fn subscription(
        &self,
        name: impl Into<String>,
        settings: &SubscriptionSettings,
        queue: &QueueSettings,
    ) -> Result<Queue, Error> {
        let own = SubscriptionSettings { topic: self.0.name().to_owned(), ..settings.clone() };
        let subscription = self.0.client.queue(name);
        subscription.declare(&QueueSettings { subscription: Some(own), ..queue.clone() }).await?;
        Ok(subscription)
    }

    /// Reads at most `max` messages (1 to 1,000) from a position on, and waits at most `wait` for the first.
    ///
    /// # Errors
    /// `MESSAGES_DELETED`, with [`Error::first_id`], if messages from that position on are deleted.
    pub async fn read(
        &self,
        from: impl Into<Position>,
        max: usize,
        wait: Duration,
    ) -> Result<LogPage, Error> {
        let (path, from) = (queue_path(self.0.name())?, from.into());
        let (from, wait_ms) = (segment(&from.0), wait.as_millis());
        let path = format!("{path}/log?from={from}&max={max}&wait_ms={wait_ms}");
        let ask = Ask::new(Lane::Receive, Method::GET, path, "");
        self.0.client.ask_within(ask, wait.saturating_add(ANSWER)).await?.read()
    }

    /// Follows the topic from a position on. With `latest`, the tail has all that is published after this call returns.
    ///
    /// # Errors
    /// Those of [`read`](Self::read).
    pub async fn tail(&self, from: impl Into<Position>) -> Result<Tail, Error> {
        // It does not wait, so that `latest` is an id before a connection can break.
        let LogPage { messages, next } = self.read(from, 1, Duration::ZERO).await?;
        Ok(Tail { topic: self.clone(), messages: messages.into(), next })
    }
}

/// Reads a topic in order. The broker stores nothing about it, and keeps no message for it.
#[derive(Debug)]
pub struct Tail {
    topic: Topic,
    messages: VecDeque<Stored>,
    next: u64,
}

impl Tail {
    /// Waits for the next message, also through restarts and failovers. None is left out or repeated, even if the future is dropped.
    ///
    /// # Errors
    /// Only those that waiting does not end. After `MESSAGES_DELETED`, start a new tail at [`Error::first_id`].
    pub async fn next(&mut self) -> Result<Stored, Error> {
        let mut backoff = Backoff::default();
        loop {
            if let Some(message) = self.messages.pop_front() {
                return Ok(message);
            }
            match self.topic.read(self.next, 1_000, TAIL_WAIT).await {
                Ok(page) => {
                    (self.messages, self.next) = (page.messages.into(), page.next);
                    backoff.reset();
                }
                Err(error) if error.ends() => {
                    tokio::time::sleep(backoff.after(&error, fastrand::f64())).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
