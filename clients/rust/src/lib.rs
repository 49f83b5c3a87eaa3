//! Client of the Plimsoll broker.
//!
//! ```
//! # use plimsoll_broker::{broker::{Broker, BrokerOptions}, http::{HttpOptions, Listener}};
//! use plimsoll_client::{Client, Message, QueueSettings};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let listener = Listener::bind(HttpOptions::new("127.0.0.1:0".parse()?))?;
//! # let server = listener.serve(Broker::start(BrokerOptions::new(vec![directory.path().join("data")])).await?);
//! # let url = format!("http://{}", server.address());
//! let client = Client::new(url)?; // such as http://127.0.0.1:7272
//! let jobs = client.queue("jobs");
//! jobs.declare(&QueueSettings::default()).await?;
//!
//! // Returns when the message is on the broker's disk.
//! jobs.publish(Message::new("hello").header("tenant", "a")).await?;
//!
//! let mut messages = jobs.subscribe().credit(16).start();
//! while let Some(delivery) = messages.next().await {
//!     let delivery = delivery?;
//!     assert_eq!(delivery.payload, "hello");
//!     delivery.ack().await?;
//! #   break;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # What waits, and for how long
//!
//! The broker refuses publishes before a disk, the memory or a queue is full. To a caller of [`Queue::publish`] that is a
//! slower publish: the client waits as long as the broker says and tries again, for the last time when the
//! [publish timeout](ClientBuilder::publish_timeout) is over. Then the error names the limit. A program that cannot wait uses a
//! [`Publisher`], which drops the messages that do not get through and counts them by reason.
//!
//! Acknowledgements never wait for publishes: they have their own connections, on HTTP/1.1 and on HTTP/2. A delivery's
//! lease is extended for as long as the [`Delivery`] is held.
//!
//! # Jobs that publish
//!
//! A publish counts as a running job's if its task was the last to receive or read a [`Delivery`] that the client still holds. After
//! a refusal it shows the receipt, and may use the room that the broker keeps for jobs. Publishes of other tasks are new work.
//!
//! Both end at the publish timeout. With [`Queue::for_job`] a job can publish from any task, and waits until there is room.
//!
//! # Topics
//!
//! A [`Topic`] gives each message to all its subscriptions. Each of them is a [`Queue`], which can also [replay](Queue::replay). The type
//! [`Subscription`] is something else: the deliveries from one queue to one worker.
//!
//! # Rate limits
//!
//! A worker that calls an API with a rate limit subscribes with a [`Throttle`], and answers a 429 with [`Nack::hold`]. A [`Pacer`]
//! spaces the calls of one process, and reads the API's headers to stop before a 429.
//!
//! The broker may limit the rate of publishes too. Publishes pace themselves by its rate headers. If it asks for a longer wait
//! than the publish timeout leaves, the error comes at once.
//!
//! # Speed
//!
//! Share one [`Client`] between tasks. While one of its publishes is under way, those that come meanwhile go together in the next
//! request, whatever their queues, and so do acks. Each caller gets its own result. A subscription with a
//! [credit](Subscribe::credit) above 1 gets its messages as they come, without asking for them. Behind an HTTP proxy both need
//! [`ClientBuilder::transparent_proxy`].
//!
//! # Clusters
//!
//! Give the URLs of up to 64 nodes, separated by commas or with [`ClientBuilder::address`]. The client contacts no others. It sends a
//! queue's requests to the node that owns it, and avoids a node that fails or answers 503. A request to a node that hangs ends after
//! 2.5 s. Publishes, acks and subscriptions then go on at another node.
//!
//! # Errors
//!
//! [`Error::advice`] says what to do: [wait](Advice::Wait), [try again](Advice::Retry), [fix something](Advice::Fix), or look
//! first, because the outcome is [unknown](Advice::Unknown). The error of a publish begins with *not stored* or with *unknown
//! whether it was stored*.
//!
//! # Tokens and TLS
//!
//! [`ClientBuilder::token`] or [`ClientBuilder::token_file`] sets the token.
//! A URL with `https://` trusts the system's certificates, or those of
//! [`ClientBuilder::ca_file`]. [`ClientBuilder::env`] takes both from the environment.
//!
//! # Runtime
//!
//! Everything runs in the tokio runtime of the caller, with timers and I/O enabled. For a proxy that knows
//! only HTTP/1.1 there is [`ClientBuilder::http1`].

mod admin;
mod backup;
mod client;
mod error;
mod gather;
mod group;
mod message;
mod pacer;
mod publish;
mod queue;
mod receive;
mod retry;
mod schedule;
#[cfg(test)]
mod tests;
mod throttle;
mod topic;
mod transport;

pub use admin::{ClusterChange, CreatedToken, Grant, Setting, Token};
pub use backup::Backup;
pub use client::{Client, ClientBuilder};
pub use error::{Advice, Error, Refusal};
pub use group::{Group, GroupCounts};
pub use message::{HEADERS_MAX, Message, Origin, PAYLOAD_MAX, Stored};
pub use pacer::{NotReady, PacedBy, Pacer};
pub use publish::{Dropped, Published, Publisher, PublisherBuilder, Tally};
pub use queue::{
    Audit, AuditEntry, Balance, Consumer, Counts, Dead, DeadPage, Declared, DeliveryMode,
    Explained, Found, MissingOrderingKey, Overflow, Purged, Queue, QueueSettings, QueueSummary,
    QueueView, Redriven, Stay, Totals, Waits,
};
pub use queue::{DeadGroup, DeadGroups, FoundMessage, Search, SearchPage, Trace};
pub use queue::{HeaderFilter, QueueThrottle, Webhook, WhenDuplicate};
pub use queue::{SubscriptionFigures, TopicFigures};
pub use receive::{Delivery, Nack, Receive, Received, Reject, Settled, Subscribe, Subscription};
pub use schedule::{Missed, Schedule, ScheduleRun, ScheduleView};
pub use throttle::{
    ActiveThrottle, Bucket, Counted, Key, Limit, Missing, Throttle, ThrottleStats, TopBuckets,
};
pub use topic::{
    LogPage, Position, SubscriptionSettings, Tail, Topic, TopicSettings, WhenBehind, WhenDiskLow,
};
// For `plimsoll forward`.
#[doc(hidden)]
pub use transport::Target;
