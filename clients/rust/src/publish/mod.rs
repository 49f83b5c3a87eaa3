//! Publishes: `round` sends one request, `backlog` repeats requests until each message is decided, `buffered` publishes in the
//! background.

mod backlog;
mod buffered;
mod relay;
mod round;
mod wire;

pub use buffered::{Dropped, Publisher, PublisherBuilder, Tally};

use crate::error::{Advice, Error};
use crate::message::Message;
use crate::queue::Queue;
use crate::receive::Delivery;
use crate::retry::for_answer;
use backlog::Backlog;
use tokio::time::{Instant, sleep};

/// A stored message: it is on the broker's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Published {
    /// Its number in its queue.
    pub id: u64,
    /// The message was already stored with the same key and content: by an earlier try whose response was lost, or by another
    /// publisher with the same key. Or an unfinished message has its unique key.
    pub duplicate: bool,
}

impl Queue {
    /// This queue for [the publishes of a job](crate#jobs-that-publish), in any task. They wait for room until the delivery is settled,
    /// dropped or cancelled, unless you have set a [publish timeout](crate::ClientBuilder::publish_timeout).
    ///
    /// The delivery must have come through this queue's client, or a clone of it. Otherwise the publishes count as new work.
    #[must_use]
    pub fn for_job(&self, delivery: &Delivery) -> Self {
        Self { job: Some(delivery.receipt().into()), ..self.clone() }
    }

    /// Publishes a message, and returns when it is on the broker's disk.
    ///
    /// Waits as long as that takes, at most for the [publish timeout](crate::ClientBuilder::publish_timeout). A refusal for
    /// disk, memory or a limit of the queue only makes the publish slower: it is tried again when the broker said, times a
    /// random 1.0 to 1.25, and for the last time when the timeout is over. The same holds if the broker cannot be reached or
    /// is stopping, and if the outcome is unknown: every message has an idempotency key, so nothing is stored twice.
    /// Only after [`for_job`](Self::for_job) may it wait longer.
    ///
    /// # Errors
    /// After the timeout, and the last try has up to a second more for its answer:
    ///
    /// - [`Advice::Wait`]: a limit refused it until the end. *Not stored*; [`Error::refusal`] names the limit. This comes at once
    ///   if a rate or a quota asks for a longer wait than the timeout leaves.
    /// - [`Advice::Retry`]: the broker was not there or took nothing until the end. *Not stored*.
    /// - [`Advice::Unknown`]: some try may have been stored. To publish it again is safe only with a
    ///   [key](Message::key) that both have, within five minutes.
    /// - [`Advice::Fix`]: refused for good. *Not stored*. This one comes at once.
    ///
    /// # Cancel safety
    /// If the future is dropped the message may be stored or not.
    pub async fn publish(&self, message: impl Into<Message>) -> Result<Published, Error> {
        self.publish_all([message.into()]).await.pop().unwrap_or_else(undecided)
    }

    /// Publishes messages in their order, up to 1,000 in a request, each as [`publish`](Self::publish) does. The timeout holds
    /// for all of them together. Returns the result of each, in the same order.
    ///
    /// A message that is refused for good is left out, and the others go on. Messages keep their order when they are stored at
    /// the first try or after refusals. After a broken connection, a message may be stored behind later ones.
    pub async fn publish_all(
        &self,
        messages: impl IntoIterator<Item = Message>,
    ) -> Vec<Result<Published, Error>> {
        let (begun, timeout) = (Instant::now(), self.client.publish_timeout());
        let mut backlog = Backlog::awaited(self.clone());
        let mut results = Vec::new();
        for (at, message) in messages.into_iter().enumerate() {
            results.push(match message.line(self.client.payload_max(), || self.client.key()) {
                Ok(line) => {
                    backlog.push(at, line, begun, timeout);
                    undecided()
                }
                Err(error) => Err(error),
            });
        }
        while let Some(end) = backlog.end() {
            let patience = for_answer(timeout, end - Instant::now());
            // Even a sleep of zero takes a millisecond. That is longer than many publishes.
            if let Some(wait) = backlog.round(patience, |at, result| results[at] = result).await {
                sleep(wait).await;
            }
        }
        results
    }
}

/// The result of a message that has no result yet.
fn undecided() -> Result<Published, Error> {
    Err(Error::new(Advice::Unknown, "not decided yet"))
}
