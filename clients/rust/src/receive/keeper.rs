//! Extends the leases of deliveries for as long as they are held. The same requests carry progress, and learn of cancelling.

use super::running::Caller;
use super::settle::{RECEIPTS_MAX, request};
use crate::error::Error;
use crate::message::millis;
use crate::queue::Queue;
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

const PROGRESS_EVERY: Duration = Duration::from_secs(1);
const PROGRESS_PATIENCE: Duration = Duration::from_secs(5);
/// So many receipts fit into a request together with their progress.
const AT_ONCE: usize = RECEIPTS_MAX / 2;

/// Keeps the deliveries of one receive or of one subscription. Ends with the last of them.
#[derive(Debug)]
pub(super) struct Keeper {
    queue: Queue,
    leases: Arc<Leases>,
    task: AbortHandle,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.task.abort();
        self.queue.client.running().remove(&self.leases);
    }
}

impl Keeper {
    pub(super) fn start(queue: Queue) -> Arc<Self> {
        let leases = Arc::new(Leases::default());
        let (of, kept) = (queue.clone(), leases.clone());
        let both = async move { tokio::join!(keep(&of, &kept), send_progress(&of, &kept)) };
        let task = tokio::spawn(both).abort_handle();
        queue.client.running().add(Arc::clone(&queue.name), Arc::clone(&leases));
        Arc::new(Self { queue, leases, task })
    }

    /// Keeps a delivery from now on.
    pub(super) fn hold(self: &Arc<Self>, receipt: Arc<str>, lease: Duration) -> Held {
        let held = Held { receipt, keeper: self.clone(), reader: Mutex::default() };
        held.extended(lease);
        held
    }
}

/// A delivery that is kept until this is dropped.
#[derive(Debug)]
pub(super) struct Held {
    receipt: Arc<str>,
    keeper: Arc<Keeper>,
    /// As in its lease, so that most reads need no look-up.
    reader: Mutex<Option<Caller>>,
}

impl Held {
    pub(super) fn receipt(&self) -> &str {
        &self.receipt
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.keeper.queue
    }

    pub(super) fn note_reader(&self) {
        let (caller, mut reader) = (Caller::current(), self.reader.lock());
        if reader.replace(caller) != Some(caller)
            && let Some(lease) = self.keeper.leases.all().get_mut(&self.receipt)
        {
            lease.reader = Some(caller);
        }
    }

    pub(super) fn set_progress(&self, value: Value) {
        if let Some(lease) = self.keeper.leases.all().get_mut(&self.receipt) {
            (lease.progress, lease.is_unsent) = (Some(Box::new(value)), true);
        }
        self.keeper.leases.progressed.notify_one();
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.keeper.leases.all().get(&self.receipt).is_some_and(|of| of.is_cancelled)
    }

    pub(super) async fn cancelled(&self) {
        loop {
            let news = self.keeper.leases.cancelled.notified();
            if self.is_cancelled() {
                return;
            }
            news.await;
        }
    }

    /// Its lease runs so long from now.
    pub(super) fn extended(&self, length: Duration) {
        let next = {
            let (mut all, since) = (self.keeper.leases.all(), Instant::now());
            let new = Lease {
                length,
                since,
                progress: None,
                is_unsent: false,
                is_cancelled: false,
                reader: None,
            };
            let entry = all.entry(self.receipt.clone());
            entry.and_modify(|of| (of.length, of.since) = (length, since)).or_insert(new).next()
        };
        // To wake the task for each delivery would make it look at all the others each time.
        if self.keeper.leases.looks_at().is_none_or(|at| next < at) {
            self.keeper.leases.more.notify_one();
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.keeper.leases.all().remove(&self.receipt);
    }
}

#[derive(Debug)]
struct Lease {
    length: Duration,
    since: Instant,
    /// Each renewal repeats it, because a failover loses it.
    progress: Option<Box<Value>>,
    is_unsent: bool,
    is_cancelled: bool,
    /// Who has received or read the message last.
    reader: Option<Caller>,
}

impl Lease {
    /// When it has run for a third of its length: then two more tries have their time.
    fn next(&self) -> Instant {
        self.since + self.length / 3
    }
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// By receipt.
    all: Mutex<HashMap<Arc<str>, Lease>>,
    more: Notify,
    progressed: Notify,
    cancelled: Notify,
    /// When the task looks at them by itself.
    looks_at: Mutex<Option<Instant>>,
}

impl Leases {
    fn all(&self) -> MutexGuard<'_, HashMap<Arc<str>, Lease>> {
        self.all.lock()
    }

    /// That of a running job: the one that is `named`, or else one of the caller's.
    pub(super) fn receipt(&self, named: Option<&Arc<str>>) -> Option<Arc<str>> {
        let (all, caller) = (self.all(), Some(Caller::current()));
        let (receipt, lease) = match named {
            Some(receipt) => all.get_key_value(receipt),
            None => fastrand::choice(Vec::from_iter(
                all.iter().filter(|(_, lease)| lease.reader == caller),
            )),
        }?;
        (!lease.is_cancelled).then(|| Arc::clone(receipt))
    }

    fn looks_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.looks_at.lock()
    }

    /// When the next one is to be extended.
    fn next(&self) -> Option<Instant> {
        let mut looks_at = self.looks_at();
        *looks_at = self.all().values().map(Lease::next).min();
        *looks_at
    }

    /// Those that have run for a sixth of theirs, by length: to extend them together makes one request of many.
    fn due(&self) -> BTreeMap<Duration, Vec<String>> {
        let mut due: BTreeMap<Duration, Vec<String>> = BTreeMap::new();
        for (receipt, lease) in self.all().iter() {
            if lease.since.elapsed() >= lease.length / 6 {
                due.entry(lease.length).or_default().push(receipt.to_string());
            }
        }
        due
    }

    /// Those whose progress is new.
    fn take_unsent(&self) -> Vec<String> {
        let mut all = self.all();
        all.iter_mut()
            .filter_map(|(receipt, of)| {
                std::mem::take(&mut of.is_unsent).then(|| receipt.to_string())
            })
            .collect()
    }

    /// None if none of them has any.
    fn progress(&self, receipts: &[String]) -> Option<Value> {
        let all = self.all();
        let each =
            Vec::from_iter(receipts.iter().map(|of| all.get(of.as_str())?.progress.as_ref()));
        each.iter().any(Option::is_some).then(|| json!(each))
    }

    fn cancel(&self, receipt: &str) {
        if let Some(lease) = self.all().get_mut(receipt) {
            lease.is_cancelled = true;
        }
        self.cancelled.notify_waiters();
    }

    fn extended(&self, receipts: &[String], since: Instant) {
        let mut all = self.all();
        for receipt in receipts {
            if let Some(lease) = all.get_mut(receipt.as_str()) {
                lease.since = lease.since.max(since);
            }
        }
    }
}

async fn keep(queue: &Queue, leases: &Leases) {
    loop {
        let Some(next) = leases.next() else {
            leases.more.notified().await;
            continue;
        };
        tokio::select! {
            () = sleep_until(next) => {}
            // It may be a short one.
            () = leases.more.notified() => continue,
        }
        for (length, receipts) in leases.due() {
            for receipts in receipts.chunks(AT_ONCE) {
                let asked = Instant::now();
                if extend(queue, leases, receipts, Some(length)).await.is_ok() {
                    // One that is gone is told to whoever settles it.
                    leases.extended(receipts, asked);
                } else {
                    sleep((length / 12).min(Duration::from_secs(1))).await;
                }
            }
        }
    }
}

async fn send_progress(queue: &Queue, leases: &Leases) {
    loop {
        leases.progressed.notified().await;
        for receipts in leases.take_unsent().chunks(AT_ONCE) {
            // Boxed, as most workers never come here.
            let _ = Box::pin(extend(queue, leases, receipts, None)).await;
        }
        sleep(PROGRESS_EVERY).await;
    }
}

/// Without a length it only sends progress.
async fn extend(
    queue: &Queue,
    leases: &Leases,
    receipts: &[String],
    length: Option<Duration>,
) -> Result<(), Error> {
    #[derive(Default, Deserialize)]
    struct Answer {
        cancelled: Vec<usize>,
    }

    // A connection that hangs must leave time for another try.
    let patience = length.map_or(PROGRESS_PATIENCE, |length| length / 4);
    let mut body = json!({ "receipts": receipts, "lease_ms": length.map(millis) });
    if let Some(progress) = leases.progress(receipts) {
        body["progress"] = progress;
    }
    let reply = queue.client.ask_within(request(queue.name(), "extend", &body)?, patience).await?;
    if reply.status != 200 {
        return Err(reply.error());
    }
    let Answer { cancelled } = reply.read().unwrap_or_default();
    cancelled.iter().filter_map(|nth| receipts.get(*nth)).for_each(|of| leases.cancel(of));
    Ok(())
}
