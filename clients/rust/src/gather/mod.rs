//! While a request is under way, what other callers ask for goes together in the next one, whatever their queues.
//!
//! Each address has batches of its own, so a queue's items go to its owner.
//!
//! Each batch has a task, which waits for the batch before it and then sends. A caller that is alone waits for nothing. If that has been
//! so for a while, it sends its batch itself.

mod batch;

use crate::error::{Advice, Error};
use crate::transport::{Ask, Job, Reply, Transport, check_name};
use batch::{Batch, Outcome, Part};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

/// How long each queue's own route is used after a proxy has refused the one for many queues.
const APART: Duration = Duration::from_secs(300);
/// How much longer than its request a caller waits: the request knows better whether anything was sent.
const GRACE: Duration = Duration::from_millis(25);

/// After so many batches in a row with one caller, the next one needs no task.
const CALM: u8 = 8;

/// What can go together: messages, receipts.
pub(crate) trait Item: Sized + Send + Sync + 'static {
    /// What the broker says of one that has succeeded.
    type Done: Clone + Send;

    /// About how many bytes it takes.
    fn size(&self) -> usize;
    /// The request for the items of many queues.
    fn together(queues: &[(&str, Vec<&Self>)]) -> Result<Ask, Error>;
    /// The request to one queue's own route.
    fn apart(queue: &str, items: &[Self]) -> Result<Ask, Error>;
    /// The results of `count` items, from what their queue responded.
    fn results(reply: &Reply, count: usize) -> Results<Self>;
}

/// One for each item, in their order.
pub(crate) type Results<T> = Vec<Result<<T as Item>::Done, Error>>;

/// Is dropped when a batch is over.
type IsOver = oneshot::Sender<()>;

/// Gathers one kind of items for a client.
pub(crate) struct Gather<T: Item> {
    transport: Arc<Transport>,
    /// One for each address.
    states: Vec<Mutex<State<T>>>,
}

struct State<T: Item> {
    /// The newest batch, as long as somebody waits for it.
    newest: Weak<Sending<T>>,
    /// Ready when the newest batch is over.
    over: Option<oneshot::Receiver<()>>,
    /// The newest batch has several callers, or had to wait: others are likely to come.
    is_crowded: bool,
    /// How many batches have begun since it was.
    lone: u8,
    apart_until: Option<Instant>,
}

/// A batch as its callers hold it. Its request is given up when the last of them leaves.
struct Sending<T: Item> {
    batch: Arc<Batch<T>>,
    task: Option<AbortHandle>,
    /// Callers of other runtimes do not join: this one may go idle.
    runtime: Id,
}

impl<T: Item> Drop for Sending<T> {
    fn drop(&mut self) {
        if let Some(task) = self.task.as_ref().filter(|_| !self.batch.is_answered()) {
            task.abort();
        }
    }
}

impl<T: Item> Gather<T> {
    pub(crate) fn new(transport: Arc<Transport>) -> Self {
        let state = || State {
            newest: Weak::new(),
            over: None,
            is_crowded: false,
            lone: 0,
            apart_until: None,
        };
        let states = (0..transport.count()).map(|_| Mutex::new(state())).collect();
        Self { transport, states }
    }

    /// Sends items that fit into one request, once, and waits at most `patience` for their results.
    pub(crate) async fn send(
        &self,
        queue: &Arc<str>,
        items: Arc<[T]>,
        patience: Duration,
    ) -> Results<T> {
        let failed = |error| vec![Err(error); items.len()];
        if let Err(error) = check_name(queue) {
            return failed(error);
        }
        let until = Instant::now() + patience;
        let (tell, outcome) = oneshot::channel();
        let part = Part { queue: Arc::clone(queue), items: Arc::clone(&items), patience, tell };
        let at = self.transport.choose(queue);
        let Some((sending, own)) = self.join(at, part) else {
            return Box::pin(self.apart(queue, &items, None, patience)).await;
        };
        let outcome = async {
            if let Some(_is_over) = own {
                // Boxed, or every caller's future would have room for it.
                Box::pin(sending.batch.send(&self.transport, at)).await;
            }
            outcome.await
        };
        let refusal = match timeout_at(until + GRACE, outcome).await {
            Ok(Ok(Outcome::Results(results))) => return results,
            Ok(Ok(Outcome::Refused(refusal))) => refusal,
            Ok(Err(_)) => {
                return failed(Error::new(Advice::Unknown, "the runtime of the request has ended"));
            }
            Err(_) => return failed(self.transport.late(at, patience)),
        };
        if refusal.is_unsent() && Instant::now() >= until {
            return failed(refusal);
        }
        if refusal.lacks_route() {
            self.states[at].lock().apart_until = Some(Instant::now() + APART);
        }
        let left = (until - Instant::now()).max(patience.min(Duration::from_secs(1)));
        let mut results = Box::pin(self.apart(queue, &items, None, left)).await;
        // A proxy may have passed on what it refused, and a broker that is not reached cannot tell.
        for error in results.iter_mut().filter_map(|result| result.as_mut().err()) {
            if refusal.is_foreign() && error.advice() == Advice::Retry {
                *error = error.in_doubt();
            }
        }
        results
    }

    /// Adds a part to the batch that waits, or begins a new one. None if nothing is gathered now. A caller that gets an [`IsOver`] has to
    /// send the batch itself.
    fn join(&self, at: usize, mut part: Part<T>) -> Option<(Arc<Sending<T>>, Option<IsOver>)> {
        let mut state = self.states[at].lock();
        if !self.transport.may_gather(at)
            || state.apart_until.is_some_and(|until| Instant::now() < until)
        {
            return None;
        }
        let runtime = Handle::current().id();
        let newest = state.newest.upgrade().filter(|newest| newest.runtime == runtime);
        let was_crowded = std::mem::replace(&mut state.is_crowded, newest.is_some());
        if let Some(sending) = newest {
            match sending.batch.add(part) {
                None => return Some((sending, None)),
                Some(back) => part = back,
            }
        }
        let (is_over, over) = oneshot::channel();
        let (before, batch) = (state.over.replace(over), Arc::new(Batch::new(part)));
        let expects_more = was_crowded || state.is_crowded;
        state.lone = if expects_more { 0 } else { state.lone.saturating_add(1) };
        let (task, own) = if state.lone > CALM {
            batch.close();
            (None, Some(is_over))
        } else {
            let (transport, own) = (Arc::clone(&self.transport), Arc::clone(&batch));
            let task = tokio::spawn(async move {
                own.wait_for_turn(before, expects_more).await;
                own.send(&transport, at).await;
                drop(is_over);
            });
            (Some(task.abort_handle()), None)
        };
        let sending = Arc::new(Sending { batch, task, runtime });
        state.newest = Arc::downgrade(&sending);
        Some((sending, own))
    }

    /// Sends them on their queue's own route.
    pub(crate) async fn apart(
        &self,
        queue: &str,
        items: &[T],
        job: Option<Job>,
        patience: Duration,
    ) -> Results<T> {
        let ask = T::apart(queue, items).map(|ask| Ask { job: job.map(Box::new), ..ask });
        match async { self.transport.call(ask?, patience).await }.await {
            Ok(reply) => T::results(&reply, items.len()),
            Err(error) => vec![Err(error); items.len()],
        }
    }
}
