//! Refusals of publishes that no queue's state shows: for a rate, for the memory of bodies, for a message's size, for connections.
//!
//! A node knows only its own, and they are noted only when one happens.

use super::follow_ups::{JOBS_WAIT, WaitingJobs};
use super::refused_webhooks::RefusedWebhooks;
use super::{Error, Service};
use crate::activity::Figures;
use crate::api::{AttentionItem, Explained, Label, Waits};
use crate::name::QueueName;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A refusal is shown for so long, or until the time at which its publisher may try again.
const SHOWN_FOR: Duration = Duration::from_secs(10);
/// Nodes send all to each other. Refusals beyond these are noted without their queue.
const ENTRIES_MAX: usize = 1_000;

pub(super) const CONNECTIONS: Label = "connections";
pub(super) const RATE_LIMITED: Label = "rate_limited";
pub(super) const WEBHOOK: Label = "webhook";

#[derive(Debug)]
struct Entry {
    since_ms: u64,
    count: u64,
    why: String,
    /// In elapsed time, as is the next.
    retry_at: Duration,
    until: Duration,
    /// Other rates may let the publisher in.
    rates_revision: u64,
}

/// See the top of the file.
#[derive(Debug, Default)]
pub(super) struct Lately {
    entries: Mutex<BTreeMap<(Option<QueueName>, Label), Entry>>,
    no_connection_since_ms: Mutex<Option<u64>>,
    pub(super) webhooks: Mutex<RefusedWebhooks>,
    pub(super) jobs: Mutex<BTreeMap<QueueName, WaitingJobs>>,
}

/// One kind of refusal, as a node tells it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Refusing {
    /// None for connections, and where the request was refused before its queues were read.
    pub(super) queue: Option<QueueName>,
    pub(super) since_ms: u64,
    pub(super) waits: Waits,
}

impl Refusing {
    fn is_of_all_queues(&self) -> bool {
        self.waits.reason == CONNECTIONS
    }

    fn add_to(&self, explained: &mut Explained) {
        let Explained { publish, receive, .. } = explained;
        let list = if self.waits.reason == JOBS_WAIT { receive } else { publish };
        list.push(self.waits.clone());
    }

    pub(super) fn into_alert(self) -> AttentionItem {
        let (Waits { reason, detail, .. }, since_ms) = (self.waits, self.since_ms);
        let queue = self.queue.map(|name| name.as_str().to_owned());
        // Any stranger can have a webhook refused.
        let level = if reason == WEBHOOK { "soft" } else { "hard" };
        AttentionItem { reason, level, device: None, queue, since_ms, detail }
    }
}

/// Adds those that are about this queue.
pub(super) fn add(all: &[Refusing], queue: &QueueName, explained: &mut Explained) {
    let own = all.iter().filter(|of| of.is_of_all_queues() || of.queue.as_ref() == Some(queue));
    own.for_each(|of| of.add_to(explained));
}

/// The same for queues that are sorted by name.
pub(super) fn add_to_all(all: &[Refusing], queues: &mut [Figures]) {
    for refusing in all {
        let place = |name| queues.binary_search_by(|of| of.summary.name.cmp(name)).ok();
        let own = match refusing.queue.as_ref().and_then(place) {
            Some(at) => &mut queues[at..=at],
            None if refusing.is_of_all_queues() => &mut *queues,
            None => continue,
        };
        own.iter_mut().for_each(|queue| refusing.add_to(&mut queue.explained));
    }
}

/// The others last as long as their cause, which `explain` finds by itself.
fn leaves_no_trace(error: &Error) -> bool {
    let setting = || error.details.as_deref()?.get("setting")?.as_str();
    error.refusal.is_some_and(|of| of.reason == RATE_LIMITED) || setting() == Some("max_bytes")
}

/// The hint would be out of date when somebody reads it.
pub(super) fn without_hint(message: &str) -> &str {
    message.rsplit_once("; try again").map_or(message, |of| of.0)
}

impl Service {
    /// Notes the error of a publish, if it belongs here.
    pub(super) fn note_error(&self, queue: Option<&QueueName>, error: &Error) {
        if leaves_no_trace(error) {
            self.note_refusal(queue, error);
        }
    }

    pub(super) fn note_refusal(&self, queue: Option<&QueueName>, error: &Error) {
        let Some(refusal) = error.refusal else { return };
        if queue.is_some_and(|name| self.broker.totals_of(name).is_err()) {
            return;
        }
        let (time, rates_revision) = (self.broker.time(), self.broker.limiter().revision());
        let (now, mut entries) = (time.elapsed(), self.lately.entries.lock());
        let mut key = (queue.cloned(), refusal.reason);
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(&key) {
            key.0 = None;
        }
        let before = entries.remove(&key).filter(|of| of.lasts(key.1, now, rates_revision));
        let (since_ms, counted, until) =
            before.map_or((time.wall_ms(), 0, now), |of| (of.since_ms, of.count, of.until));
        let entry = Entry {
            since_ms,
            count: counted + 1,
            why: without_hint(&error.message).to_owned(),
            retry_at: now + refusal.retry_after,
            until: until.max(now + refusal.retry_after.max(SHOWN_FOR)),
            rates_revision,
        };
        entries.insert(key, entry);
    }

    /// Forgets what is over.
    pub(super) fn forget_refusals(&self) {
        let (now, revision) = (self.broker.time().elapsed(), self.broker.limiter().revision());
        self.lately.entries.lock().retain(|(queue, reason), entry| {
            entry.lasts(reason, now, revision)
                && queue.as_ref().is_none_or(|name| self.broker.totals_of(name).is_ok())
        });
        self.forget_refused_webhooks(now);
        self.forget_waiting_jobs(now);
        let mut since = self.lately.no_connection_since_ms.lock();
        let is_short = self.options.connections.left_for_publishers() == 0;
        *since = is_short.then(|| since.unwrap_or_else(|| self.broker.time().wall_ms()));
    }

    /// Those of this node. What follows the first colon of a sentence is not for every token.
    pub(super) fn refusals(&self) -> Vec<Refusing> {
        self.forget_refusals();
        let now = self.broker.time().elapsed();
        let node = self.node_number().map_or("the broker".to_owned(), |of| format!("node {of}"));
        let told = |((queue, reason), entry): (&(Option<QueueName>, Label), &Entry)| {
            let Entry { count, why, .. } = entry;
            let messages = if *count == 1 { "message" } else { "messages" };
            let cause = if *reason == RATE_LIMITED { " for a rate or quota" } else { "" };
            let detail = format!("{node} has lately refused {count} {messages}{cause}: {why}");
            let waits = Waits { reason, detail, ends_in: entry.retry_at.checked_sub(now) };
            Refusing { queue: queue.clone(), since_ms: entry.since_ms, waits }
        };
        let mut all: Vec<_> = self.lately.entries.lock().iter().map(told).collect();
        all.extend(self.refused_webhooks(&node, now));
        all.extend(self.waiting_jobs());
        if let Some(since_ms) = *self.lately.no_connection_since_ms.lock() {
            let (open, max) = (self.options.connections.open(), self.options.connections.max());
            let detail = format!(
                "{node} has no connection left for a new publisher: {open} are open of at most {max} (http.connections), and the remaining connections are reserved for other requests (http.connections_kept)"
            );
            let waits = Waits::new(CONNECTIONS, detail);
            all.push(Refusing { queue: None, since_ms, waits });
        }
        all
    }
}

impl Entry {
    fn lasts(&self, reason: &str, now: Duration, rates_revision: u64) -> bool {
        now < self.until && (reason != RATE_LIMITED || self.rates_revision == rates_revision)
    }
}
