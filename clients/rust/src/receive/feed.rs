//! The task that feeds a subscription: from a stream where it can, else by one receive after the other.

use super::keeper::Keeper;
use super::stream::{CREDIT_MAX, Next, Stream};
use super::{Delivery, POLL_MS, Receive, Received};
use crate::client::ANSWER;
use crate::error::Error;
use crate::queue::Queue;
use crate::retry::Backoff;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, RwLock, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};

/// The most messages of one receive.
const BATCH_MAX: usize = 32;
/// The longest pause after an error.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a subscription does without a stream that did not work for it.
const NO_STREAM: Duration = Duration::from_secs(60);
/// The same where a node of a cluster has failed it.
const NO_STREAM_YET: Duration = Duration::from_secs(1);
/// How long the end of a stream is waited for.
const END_MAX: Duration = Duration::from_secs(2);

pub(super) type Delivered = Result<Delivery, Error>;

/// What a subscription, its task and its deliveries share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    waits: Mutex<Option<Result<String, String>>>,
    pub(super) is_dropped: AtomicBool,
    /// Locked for writing while a stream is open.
    streaming: RwLock<()>,
}

impl Shared {
    /// Why nothing came of late: the broker's reason, or an error.
    pub(super) fn waits(&self) -> MutexGuard<'_, Option<Result<String, String>>> {
        self.waits.lock()
    }
}

/// The credit that a delivery takes until it is settled or dropped.
#[derive(Debug)]
pub(super) struct Credit {
    _permit: OwnedSemaphorePermit,
    shared: Arc<Shared>,
    /// The stream that it came from, until it is settled.
    link: Option<Arc<Link>>,
}

/// What a stream and its deliveries tell each other.
#[derive(Debug, Default)]
struct Link {
    /// A delivery has ended without the broker's knowing.
    unsettled: Notify,
    /// How many the program has taken from its subscription.
    read: AtomicU64,
    /// It is decided who gives the unread ones back: the end of the stream (`true`), or a nack each.
    takes_back: OnceLock<bool>,
}

impl Credit {
    /// Waits for the end of a dropped subscription's stream: credit that came back before it would lease a message to nobody.
    pub(super) async fn may_settle(&self) {
        if self.shared.is_dropped.load(Ordering::Relaxed) {
            drop(timeout(END_MAX, self.shared.streaming.read()).await);
        }
    }

    pub(super) fn settled(mut self) {
        self.link = None;
    }

    /// The program has its delivery.
    pub(super) fn read(&self) {
        if let Some(link) = &self.link {
            link.read.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            link.unsettled.notify_one();
        }
    }
}

/// Gives back what nobody has looked at: others would else wait for it until its lease is over.
pub(super) fn unread(delivered: Delivered) {
    if let (Ok(delivery), Ok(runtime)) = (delivered, tokio::runtime::Handle::try_current()) {
        runtime.spawn(async move {
            delivery.may_settle().await;
            let link = delivery.credit().and_then(|credit| credit.link.as_ref());
            if !link.is_some_and(|link| *link.takes_back.get_or_init(|| false)) {
                let _ = delivery.nack().delay(Duration::ZERO).await;
            }
        });
    }
}

pub(super) struct Feed {
    queue: Queue,
    ask: Receive,
    credit: usize,
    free: Arc<Semaphore>,
    keeper: Arc<Keeper>,
    deliver: mpsc::UnboundedSender<Delivered>,
    shared: Arc<Shared>,
    /// Deliveries of a stream that came before the response to the ack that made room for them.
    early: VecDeque<Delivery>,
    streams_from: Instant,
    backoff: Backoff,
}

impl Feed {
    pub(super) fn new(
        queue: Queue,
        ask: Receive,
        credit: usize,
        deliver: mpsc::UnboundedSender<Delivered>,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            keeper: Keeper::start(queue.clone()),
            queue,
            ask: ask.wait(Duration::from_millis(POLL_MS)),
            credit,
            free: Arc::new(Semaphore::new(credit)),
            deliver,
            shared,
            early: VecDeque::new(),
            streams_from: Instant::now(),
            backoff: Backoff::default(),
        }
    }

    pub(super) async fn run(mut self) {
        while let Some(Ok(first)) = self.while_wanted(self.free.clone().acquire_owned()).await {
            // It may have come back after the subscription was dropped.
            if self.deliver.is_closed() {
                break;
            }
            let token = self.queue.client.transport().changing_token();
            let fed = if let Some(delivery) = self.early.pop_front() {
                self.give(delivery, first, None);
                Ok(())
            } else if self.may_stream().await {
                drop(first);
                self.stream().await
            } else {
                self.receive(first).await
            };
            let Err(error) = fed else { continue };
            // A stream ends when its token is revoked, although the file may have the next one.
            if error.status() == Some(401)
                && token != self.queue.client.transport().changing_token()
            {
                continue;
            }
            if !error.ends() {
                let _ = self.deliver.send(Err(error));
                break;
            }
            // A proxy's page for maintenance may ask for an hour, and the broker be back in a minute.
            let wait = self.backoff.after(&error, fastrand::f64()).min(PAUSE_MAX);
            *self.shared.waits() = Some(Err(error.to_string()));
            self.while_wanted(sleep(wait)).await;
        }
        self.early.into_iter().map(Ok).for_each(unread);
    }

    /// None if the subscription is dropped first. The broker leases nothing to a request that is given up while it waits.
    async fn while_wanted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.deliver.closed() => None,
        }
    }

    /// A new stream gets all the credit, so none may be in use besides the caller's one. With a credit of 1 there is no stream: a program
    /// that takes one message and ends would have leased the next one with its ack.
    async fn may_stream(&self) -> bool {
        let suits = (2..=CREDIT_MAX).contains(&self.credit)
            && self.free.available_permits() + 1 == self.credit
            && Instant::now() >= self.streams_from;
        suits && self.queue.client.transport().may_stream(self.queue.name()).await
    }

    fn give(&self, delivery: Delivery, permit: OwnedSemaphorePermit, link: Option<Arc<Link>>) {
        let credit = Credit { _permit: permit, shared: Arc::clone(&self.shared), link };
        if let Err(refused) = self.deliver.send(Ok(delivery.on_credit(credit))) {
            unread(refused.0);
        }
    }

    fn heard(&mut self, reason: Option<String>) {
        self.backoff.reset();
        *self.shared.waits() = reason.map(Ok);
    }

    async fn receive(&mut self, first: OwnedSemaphorePermit) -> Result<(), Error> {
        let more = std::iter::from_fn(|| self.free.clone().try_acquire_owned().ok());
        let permits: Vec<_> = std::iter::once(first).chain(more).take(BATCH_MAX).collect();
        let ask = self.ask.clone().max(permits.len());
        let received = self.while_wanted(self.queue.receive_into(&ask, &self.keeper)).await;
        let Some(Received { deliveries, reason }) = received.transpose()? else { return Ok(()) };
        self.heard(reason);
        for (delivery, permit) in deliveries.into_iter().zip(permits) {
            self.give(delivery, permit, None);
        }
        Ok(())
    }

    async fn stream(&mut self) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let _streaming = shared.streaming.write().await;
        let begun = Instant::now();
        // Also if the subscription is dropped meanwhile: only an open stream can give its first messages back.
        let mut stream = match Stream::open(&self.queue, &self.ask, self.credit).await {
            Ok(stream) => stream,
            // A proxy that refuses or buffers streams.
            Err(error) if error.lacks_route() || error.is_unknown() => {
                let is_cluster = self.queue.client.transport().count() > 1;
                let is_node = is_cluster
                    && !error.lacks_route()
                    && !error.is_foreign()
                    && begun.elapsed() < ANSWER;
                self.streams_from =
                    Instant::now() + if is_node { NO_STREAM_YET } else { NO_STREAM };
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let (link, mut given) = (Arc::new(Link::default()), 0);
        loop {
            let wanted = self.early.len().min(self.free.available_permits().max(1));
            let wanted = u32::try_from(wanted).unwrap_or(1);
            tokio::select! {
                biased;
                () = self.deliver.closed() => break,
                // Its credit is free here at once, but the broker would count it until its lease is over.
                () = link.unsettled.notified() => break,
                Ok(mut permits) = self.free.clone().acquire_many_owned(wanted), if wanted > 0 => {
                    while let Some(permit) = permits.split(1) && let Some(next) = self.early.pop_front() {
                        self.give(next, permit, Some(Arc::clone(&link)));
                        given += 1;
                    }
                }
                next = stream.next(&self.keeper, &mut self.early) => match next? {
                    Next::Deliveries => self.heard(None),
                    // That its own credit is used up is no news to a consumer.
                    Next::Quiet(reason) => self.heard(Some(reason).filter(|of| of != "concurrency")),
                    Next::End => return Ok(()),
                },
            }
        }
        self.streams_from = Instant::now() + NO_STREAM;
        let is_unread_too = self.deliver.is_closed() && link.takes_back.set(true).is_ok();
        let keep = if is_unread_too { link.read.load(Ordering::Relaxed) } else { given };
        self.early.clear();
        // If this fails, messages that were on their way come again when their leases end.
        let _ = timeout(END_MAX, stream.end(&self.queue, keep)).await;
        Ok(())
    }
}
