//! Extends the leases of deliveries for as long as they are held.

use super::settle::{RECEIPTS_MAX, request};
use crate::error::Error;
use crate::lock;
use crate::message::millis;
use crate::queue::Queue;
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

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
    }
}

impl Keeper {
    pub(super) fn start(queue: Queue) -> Arc<Self> {
        let leases = Arc::new(Leases::default());
        let task = tokio::spawn(keep(queue.clone(), leases.clone())).abort_handle();
        Arc::new(Self { queue, leases, task })
    }

    /// Keeps a delivery from now on.
    pub(super) fn hold(self: &Arc<Self>, receipt: Arc<str>, lease: Duration) -> Held {
        let held = Held { receipt, keeper: self.clone() };
        held.extended(lease);
        held
    }
}

/// A delivery that is kept until this is dropped.
#[derive(Debug)]
pub(super) struct Held {
    receipt: Arc<str>,
    keeper: Arc<Keeper>,
}

impl Held {
    pub(super) fn receipt(&self) -> &str {
        &self.receipt
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.keeper.queue
    }

    /// Its lease runs so long from now.
    pub(super) fn extended(&self, length: Duration) {
        let lease = Lease { length, since: Instant::now() };
        self.keeper.leases.all().insert(self.receipt.clone(), lease);
        // To wake the task for each delivery would make it look at all the others each time.
        if self.keeper.leases.looks_at().is_none_or(|at| lease.next() < at) {
            self.keeper.leases.more.notify_one();
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.keeper.leases.all().remove(&self.receipt);
    }
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    length: Duration,
    since: Instant,
}

impl Lease {
    /// When it has run for a third of its length: then two more tries have their time.
    fn next(&self) -> Instant {
        self.since + self.length / 3
    }
}

#[derive(Debug, Default)]
struct Leases {
    /// By receipt.
    all: Mutex<HashMap<Arc<str>, Lease>>,
    more: Notify,
    /// When the task looks at them by itself.
    looks_at: Mutex<Option<Instant>>,
}

impl Leases {
    fn all(&self) -> MutexGuard<'_, HashMap<Arc<str>, Lease>> {
        lock(&self.all)
    }

    fn looks_at(&self) -> MutexGuard<'_, Option<Instant>> {
        lock(&self.looks_at)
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

    fn extended(&self, receipts: &[String], since: Instant) {
        let mut all = self.all();
        for receipt in receipts {
            if let Some(lease) = all.get_mut(receipt.as_str()) {
                lease.since = lease.since.max(since);
            }
        }
    }
}

async fn keep(queue: Queue, leases: Arc<Leases>) {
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
            for receipts in receipts.chunks(RECEIPTS_MAX) {
                let asked = Instant::now();
                if extend(&queue, receipts, length).await.is_ok() {
                    // One that is gone is told to whoever settles it.
                    leases.extended(receipts, asked);
                } else {
                    sleep((length / 12).min(Duration::from_secs(1))).await;
                }
            }
        }
    }
}

async fn extend(queue: &Queue, receipts: &[String], length: Duration) -> Result<(), Error> {
    let body = json!({ "receipts": receipts, "lease_ms": millis(length) });
    let ask = request(queue.name(), "extend", &body)?;
    // A connection that hangs must leave time for another try.
    let reply = queue.client.ask_within(ask, length / 4).await?;
    if reply.status == 200 { Ok(()) } else { Err(reply.error()) }
}
