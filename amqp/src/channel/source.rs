//! Gets messages for a consumer or a `basic.get`, wherever its queue is.

use super::RETRY;
use super::tail::{Page, Tail};
use crate::election::Candidate;
use crate::exception::is_passing;
use crate::link::Link;
use crate::memory::{LEASE, Lent, Turn};
use crate::nodes::Question;
use crate::queues::Site;
use plimsoll_broker_core::api::{Declaration, Receive};
use plimsoll_broker_core::broker::Received;
use plimsoll_broker_core::name::{ConsumerName, QueueName};
use plimsoll_broker_core::routing::Host;
use plimsoll_broker_core::service::{Caller, Error};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

/// No more messages are asked for while the client has not read so many bytes.
pub(super) const UNREAD_MAX: u64 = 64 << 10;
/// A receive on another node is not dropped before it is so old. Its answer may be on its way, and would wait for the end of its leases.
const ANSWER_WAIT: Duration = Duration::from_millis(100);

/// Where deliveries come from, and how they are made.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) queue: QueueName,
    pub(super) site: Site,
    pub(super) host: Option<Host>,
    pub(super) no_ack: bool,
    pub(super) counts_deliveries: bool,
    pub(super) timeout: Option<Duration>,
    pub(super) consumer: Option<ConsumerName>,
    pub(super) throttles: Option<Declaration>,
    /// If the queue has a single active consumer. It lasts until the last receive has ended.
    pub(super) candidate: Option<Arc<Candidate>>,
    /// If the queue is a stream.
    pub(super) tail: Option<Tail>,
}

pub(super) enum Fetched {
    Stored(Received),
    /// From the memory of another node.
    Lent(Vec<Lent>),
    /// A queue in this node's memory has messages.
    Filled(Option<Turn>),
    Read(Page),
    Deleted,
    Failed(Error),
}

impl Source {
    /// As far as this node knows.
    pub(super) fn is_deleted(&self, link: &Link) -> bool {
        match &self.site {
            Site::Stored => !link.queues.service.has_queue(&self.queue),
            Site::Here(memory) => memory.is_deleted(),
            Site::There(_) => link.queues.host(&self.queue) != self.host,
        }
    }

    fn is_remote(&self, link: &Link) -> bool {
        match self.site {
            Site::Stored => !link.queues.service.leads(&self.queue),
            Site::Here(_) => false,
            Site::There(_) => true,
        }
    }

    /// Has the leader take back the channel's leases except those with these receipts, so that no later message passes them.
    pub(super) async fn close_gap(&self, link: &Link, receipts: Vec<String>) -> Result<(), Error> {
        let Some(consumer) = self.consumer.clone() else { return Ok(()) };
        let result = link.caller.return_lost_deliveries(&self.queue, consumer, receipts).await;
        if result.is_err() {
            sleep(RETRY).await;
        }
        result
    }

    /// The next messages for a consumer. None if it has left.
    pub(super) async fn next(
        &self,
        link: &Link,
        (max, wait): (usize, Duration),
        mut left: oneshot::Receiver<()>,
    ) -> Option<Fetched> {
        if let Some(candidate) = &self.candidate {
            tokio::select! {
                biased;
                _ = &mut left => return None,
                () = Box::pin(candidate.elected()) => {}
            }
        }
        tokio::select! {
            biased;
            _ = &mut left => return None,
            () = link.output.below(UNREAD_MAX) => {}
        }
        let begun = Instant::now();
        let fetch = async {
            let fetched = self.fetch(link, max, wait).await;
            if matches!(&fetched, Fetched::Failed(error) if is_passing(error)) {
                sleep(RETRY).await;
            }
            fetched
        };
        let left = async {
            let _ = left.await;
            if self.is_remote(link) {
                sleep_until(begun + ANSWER_WAIT).await;
            }
        };
        tokio::select! {
            biased;
            fetched = fetch => Some(fetched),
            () = left => None,
        }
    }

    pub(super) async fn fetch(&self, link: &Link, max: usize, wait: Duration) -> Fetched {
        match &self.site {
            Site::Here(_) if wait.is_zero() => return Fetched::Filled(None),
            Site::Here(memory) => {
                return memory
                    .turn()
                    .await
                    .map_or(Fetched::Deleted, |of| Fetched::Filled(Some(of)));
            }
            Site::There(node) => {
                let lent = link
                    .queues
                    .nodes
                    .ask(*node, &self.queue, Question::Receive { max, wait })
                    .await;
                return lent.map_or_else(Fetched::Failed, |lent| {
                    lent.map_or(Fetched::Deleted, Fetched::Lent)
                });
            }
            Site::Stored => {}
        }
        if let Some(tail) = self.tail {
            let page = Box::pin(tail.read(link, &self.queue, max, wait)).await;
            return page.map_or_else(Fetched::Failed, Fetched::Read);
        }
        let ask = Receive {
            max,
            wait,
            lease: Some(LEASE),
            consumer: self.consumer.clone(),
            concurrency: None,
        };
        let receive = if self.candidate.is_some() { Caller::receive_once } else { Caller::receive };
        match receive(&link.caller, &self.queue, ask, self.throttles.clone()).await {
            Ok(mut received) => {
                // This renews what has run out during a slow commit. The verdict is taken when they are sent.
                poll_fn(|context| received.hand_off.poll_allowed(context)).await;
                Fetched::Stored(received)
            }
            Err(error) => Fetched::Failed(error),
        }
    }
}
