//! One request for many callers, and the way of each result back to its caller.

use super::{Item, Results};
use crate::error::Error;
use crate::transport::{LINES, Open, Reply, Transport};
use parking_lot::Mutex;
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

/// The most items of a request.
const ITEMS_MAX: usize = 1_000;
/// A batch with so many bytes or items goes at once. More company would save it little, and the broker can work on it while the next one fills.
const ENOUGH_BYTES: usize = 32 << 10;
const ENOUGH_ITEMS: usize = 128;
/// How long a batch waits for the one before it, which may be with a queue that is slowed down or whose disk hangs.
const BEHIND_MAX: Duration = Duration::from_millis(10);

/// What one caller sends.
pub(super) struct Part<T: Item> {
    pub(super) queue: Arc<str>,
    pub(super) items: Arc<[T]>,
    pub(super) patience: Duration,
    pub(super) tell: oneshot::Sender<Outcome<T>>,
}

impl<T: Item> Part<T> {
    /// Whether a rate's hint would make its caller give up. In a shared request the hint includes the cost of the others.
    fn would_give_up(&self, error: &Error) -> bool {
        error.rate_hint().is_some_and(|hint| hint > self.patience)
    }
}

/// What a caller is told.
pub(super) enum Outcome<T: Item> {
    Results(Results<T>),
    /// The request was refused for its route, or perhaps for another caller's item. Or it was not sent, and there are other addresses.
    Refused(Error),
}

pub(super) struct Batch<T: Item> {
    filling: Mutex<Filling<T>>,
    full: Notify,
    is_answered: AtomicBool,
}

struct Filling<T: Item> {
    parts: Vec<Part<T>>,
    items: usize,
    bytes: usize,
    is_closed: bool,
}

/// The callers that wait for the line of each queue, in the order of their items.
type Waiting<T> = BTreeMap<Arc<str>, Vec<Part<T>>>;

#[derive(Deserialize)]
struct QueueLine<'a> {
    #[serde(borrow)]
    queue: Cow<'a, str>,
    status: u16,
    owner: Option<u64>,
}

impl<T: Item> Batch<T> {
    pub(super) fn new(first: Part<T>) -> Self {
        let filling = Filling { parts: Vec::new(), items: 0, bytes: 0, is_closed: false };
        let batch =
            Self { filling: filling.into(), full: Notify::new(), is_answered: false.into() };
        batch.add(first);
        batch
    }

    /// Adds a part, or gives it back if the batch is full or has left. The first one always fits.
    pub(super) fn add(&self, part: Part<T>) -> Option<Part<T>> {
        let bytes: usize = part.items.iter().map(T::size).sum();
        let mut filling = self.filling.lock();
        let fits = filling.items + part.items.len() <= ITEMS_MAX && bytes < ENOUGH_BYTES;
        let back = if !filling.is_closed && (fits || filling.parts.is_empty()) {
            filling.items += part.items.len();
            filling.bytes += bytes;
            filling.parts.push(part);
            None
        } else {
            Some(part)
        };
        if back.is_some() || filling.bytes >= ENOUGH_BYTES || filling.items >= ENOUGH_ITEMS {
            filling.is_closed = true;
            self.full.notify_one();
        }
        back
    }

    /// No other caller may join: the one that sends it could leave.
    pub(super) fn close(&self) {
        self.filling.lock().is_closed = true;
    }

    /// Every caller has its results; only the end of the response may be left to read.
    pub(super) fn is_answered(&self) -> bool {
        self.is_answered.load(Ordering::Relaxed)
    }

    pub(super) async fn wait_for_turn(
        &self,
        before: Option<oneshot::Receiver<()>>,
        expects_more: bool,
    ) {
        if let Some(before) = before {
            tokio::select! {
                biased;
                () = self.full.notified() => return,
                _ = before => {}
                () = sleep(BEHIND_MAX) => {}
            }
        }
        if expects_more {
            // Callers that were just answered run first. Most of them have their next item ready.
            tokio::task::yield_now().await;
        }
    }

    pub(super) async fn send(&self, transport: &Transport, at: usize) {
        let mut parts = {
            let mut filling = self.filling.lock();
            filling.is_closed = true;
            std::mem::take(&mut filling.parts)
        };
        parts.retain(|part| !part.tell.is_closed());
        let Some(patience) = parts.iter().map(|part| part.patience).max() else { return };
        let is_shared = parts.len() > 1;
        let mut waiting = Waiting::new();
        for part in parts {
            waiting.entry(Arc::clone(&part.queue)).or_default().push(part);
        }
        let Err(error) = self.exchange(transport, at, &mut waiting, patience).await else { return };
        let is_malformed = matches!(error.status(), Some(400 | 413));
        let goes_elsewhere = error.is_unsent() && transport.count() > 1;
        for part in waiting.into_values().flatten() {
            let may_be_others = is_shared && (is_malformed || part.would_give_up(&error));
            let _ = part.tell.send(match error.lacks_route() || goes_elsewhere || may_be_others {
                true => Outcome::Refused(error.clone()),
                false => Outcome::Results(vec![Err(error.clone()); part.items.len()]),
            });
        }
    }

    /// Sends the request. The error is for those that are left waiting. The body takes as long as any of them waits.
    async fn exchange(
        &self,
        transport: &Transport,
        at: usize,
        waiting: &mut Waiting<T>,
        patience: Duration,
    ) -> Result<(), Error> {
        let mut queues = Vec::with_capacity(waiting.len());
        for (queue, parts) in &*waiting {
            queues.push((&**queue, parts.iter().flat_map(|part| &*part.items).collect()));
        }
        let mut open = transport.open_gathered(at, T::together(&queues)?, patience).await?;
        if !open.is(LINES) {
            return Err(open.whole().await?.unexpected());
        }
        let is_shared = waiting.values().flatten().count() > 1;
        while !waiting.is_empty() {
            self.answer_next(&mut open, waiting, is_shared).await?;
        }
        // A direct connection is used again only if its response was read to the end.
        if !open.has_ended() {
            let _ = Box::pin(tokio::time::timeout(BEHIND_MAX, open.line())).await;
        }
        Ok(())
    }

    async fn answer_next(
        &self,
        open: &mut Open,
        waiting: &mut Waiting<T>,
        is_shared: bool,
    ) -> Result<(), Error> {
        let line = open.line().await?.ok_or_else(|| open.lost("results are missing"))?;
        let head: QueueLine<'_> =
            serde_json::from_slice(&line).map_err(|error| open.lost(error))?;
        let Some(parts) = waiting.remove(&*head.queue) else { return Ok(()) };
        open.note(&head.queue, head.status, head.owner);
        self.is_answered.store(waiting.is_empty(), Ordering::Relaxed);
        let count = parts.iter().map(|part| part.items.len()).sum();
        let mut results = T::results(&Reply::of_line(head.status, line.clone()), count).into_iter();
        let mut is_behind_refusal = false;
        for part in parts {
            let own: Results<T> = results.by_ref().take(part.items.len()).collect();
            if let Some(Err(error)) = own.first()
                && is_shared
                && part.would_give_up(error)
            {
                let _ = part.tell.send(Outcome::Refused(error.clone()));
                continue;
            }
            // A queue refuses everything after its first refusal, although it may have room for a smaller message, or one without a delay.
            let mut errors = own.iter().filter_map(|result| result.as_ref().err());
            let full = errors.find(|error| error.code() == Some("QUEUE_FULL")).cloned();
            let _ = part.tell.send(match full {
                Some(error) if std::mem::replace(&mut is_behind_refusal, true) => {
                    Outcome::Refused(error)
                }
                _ => Outcome::Results(own),
            });
        }
        Ok(())
    }
}
