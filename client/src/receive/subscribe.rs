//! Receives that go on by themselves.

use super::Receive;
use super::feed::{Delivered, Feed, Shared, unread};
use crate::queue::Queue;
use futures_core::Stream;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// Settings of a [`Subscription`].
#[derive(Clone, Debug)]
pub struct Subscribe {
    queue: Queue,
    credit: usize,
    ask: Receive,
}

impl Queue {
    /// A stream of this queue's messages, which goes on until it is dropped.
    #[must_use]
    pub fn subscribe(&self) -> Subscribe {
        Subscribe { queue: self.clone(), credit: 1, ask: Receive::default() }
    }
}

impl Subscribe {
    /// How many deliveries may be there at once that are neither settled nor dropped; 1 by default. More let messages come
    /// while others are worked on, and those that wait here are with no other consumer. What nobody has looked at when the
    /// subscription is dropped is given back, and may have cost an attempt.
    #[must_use]
    pub fn credit(mut self, credit: usize) -> Self {
        self.credit = credit.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// How long messages are leased, 100 ms to 12 h; the queue's lease by default. It is extended by itself, so this is how
    /// long a message waits for another consumer when this process dies.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.ask = self.ask.lease(lease);
        self
    }

    /// A name to be seen among the queue's consumers.
    #[must_use]
    pub fn consumer(mut self, name: impl Into<String>) -> Self {
        self.ask = self.ask.consumer(name);
        self
    }

    /// Starts to receive.
    ///
    /// # Panics
    /// Outside of a runtime of tokio.
    #[must_use]
    pub fn start(self) -> Subscription {
        let (deliver, deliveries) = mpsc::unbounded_channel();
        let shared = Arc::default();
        let Self { queue, credit, ask } = self;
        tokio::spawn(Feed::new(queue, ask, credit, deliver, Arc::clone(&shared)).run());
        Subscription { deliveries, shared }
    }
}

/// Deliveries of a queue, in its order.
///
/// A broker that is not there, or stops, ends nothing: it is asked again until it answers, and
/// [`waits_for`](Self::waits_for) says what it is meanwhile. What does not end by itself, such as a queue that is not
/// there, comes as an error, and is the last item.
///
/// On HTTP/2 a client opens a connection for every 100 subscriptions.
#[derive(Debug)]
pub struct Subscription {
    deliveries: mpsc::UnboundedReceiver<Delivered>,
    shared: Arc<Shared>,
}

impl Subscription {
    /// The next delivery; none after an error.
    ///
    /// # Cancel safety
    /// If the future is dropped no delivery is lost.
    pub async fn next(&mut self) -> Option<Delivered> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Why nothing came of late: `empty`, `paused`, `in_flight_cap`, `node_in_flight_cap`, or what is wrong with the way to
    /// the broker.
    #[must_use]
    pub fn waits_for(&self) -> Option<String> {
        self.shared.waits().clone()
    }
}

impl Stream for Subscription {
    type Item = Delivered;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Delivered>> {
        let next = self.deliveries.poll_recv(cx);
        if let Poll::Ready(Some(Ok(delivery))) = &next
            && let Some(credit) = delivery.credit()
        {
            credit.read();
        }
        next
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::Relaxed);
        self.deliveries.close();
        while let Ok(delivered) = self.deliveries.try_recv() {
            unread(delivered);
        }
    }
}
