//! Live events for listeners. Nobody waits for a listener, and a kind that nobody listens to costs one atomic load. No I/O.

mod backlog;
mod kind;

pub(crate) use backlog::BACKLOG_MAX;
pub use kind::Kind;

use backlog::{Backlog, Next, Offered};
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use tokio::sync::Notify;

/// The most listeners at once.
pub(crate) const LISTENERS_MAX: usize = 1_000;
/// The most events that a listener takes at once.
const TAKEN_MAX: usize = 64;

/// Which events a listener gets.
#[derive(Debug)]
pub(crate) struct Filter {
    /// See [`Kind::bit`].
    pub(crate) kinds: u32,
    /// Of events about a queue, only those of queues that begin with this.
    pub(crate) asked: String,
    /// The prefix of its token. With one it gets no events about the whole broker, and no details that may name others.
    pub(crate) covered: String,
    /// If its token is confined to a tenant: it gets no events of the queues that others share.
    pub(crate) tenancy: Option<Arc<crate::share::Tenancy>>,
}

impl Filter {
    fn takes(&self, kind: Kind, queue: Option<&str>) -> bool {
        let is_seen = |name: &str| {
            name.starts_with(&self.asked)
                && name.starts_with(&self.covered)
                && self.tenancy.as_ref().is_none_or(|tenancy| !tenancy.is_shared(name))
        };
        self.kinds & kind.bit() != 0 && queue.map_or(self.covered.is_empty(), is_seen)
    }
}

#[derive(Debug)]
struct Listener {
    filter: Filter,
    /// Events as JSON objects. Listeners share them.
    backlog: Mutex<Backlog<Arc<str>>>,
    wake: Notify,
}

/// All listeners of a broker.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// The kinds that somebody listens to.
    wanted: AtomicU32,
    listeners: Mutex<Vec<Arc<Listener>>>,
    /// Events that slow listeners have missed.
    pub(crate) dropped: AtomicU64,
    /// Listeners that were too slow even for the terminal events.
    pub(crate) overflows: AtomicU64,
}

#[derive(Serialize)]
struct Envelope<'a, T> {
    event: &'static str,
    at_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<&'a str>,
    #[serde(flatten)]
    fields: T,
}

impl Feed {
    pub(crate) fn wants(&self, kind: Kind) -> bool {
        self.wanted.load(Ordering::Relaxed) & kind.bit() != 0
    }

    pub(crate) fn listeners(&self) -> usize {
        self.listeners.lock().len()
    }

    /// Offers an event. `fields` is told whether the listener may see the whole broker.
    pub(crate) fn send<T: Serialize>(
        &self,
        kind: Kind,
        at_ms: u64,
        queue: Option<&str>,
        fields: impl Fn(bool) -> T,
    ) {
        if !self.wants(kind) {
            return;
        }
        let mut texts: [Option<Arc<str>>; 2] = [None, None];
        for listener in self.listeners.lock().iter().filter(|of| of.filter.takes(kind, queue)) {
            let sees_all = listener.filter.covered.is_empty();
            let render = || {
                let event = Envelope { event: kind.name(), at_ms, queue, fields: fields(sees_all) };
                serde_json::to_string(&event).unwrap_or_default().into()
            };
            let text = || Arc::clone(texts[usize::from(sees_all)].get_or_insert_with(render));
            match listener.backlog.lock().offer(kind.is_terminal(), text) {
                Offered::Queued | Offered::Closed => {}
                Offered::OneDropped => drop(self.dropped.fetch_add(1, Ordering::Relaxed)),
                Offered::Overflowed => drop(self.overflows.fetch_add(1, Ordering::Relaxed)),
            }
            listener.wake.notify_one();
        }
    }

    /// `None` if there are too many listeners.
    pub(crate) fn subscribe(self: &Arc<Self>, filter: Filter) -> Option<Subscription> {
        let mut listeners = self.listeners.lock();
        if listeners.len() >= LISTENERS_MAX {
            return None;
        }
        self.wanted.fetch_or(filter.kinds, Ordering::Relaxed);
        let backlog = Mutex::new(Backlog::new());
        let listener = Arc::new(Listener { filter, backlog, wake: Notify::new() });
        listeners.push(Arc::clone(&listener));
        Some(Subscription { feed: Arc::clone(self), listener })
    }
}

/// Listens until it is dropped.
#[derive(Debug)]
pub(crate) struct Subscription {
    feed: Arc<Feed>,
    listener: Arc<Listener>,
}

impl Subscription {
    /// Waits for some events, each one line of JSON. `None` after the last one, if the listener was too slow. Safe to cancel.
    pub(crate) async fn next(&self, now_ms: impl Fn() -> u64) -> Option<Vec<String>> {
        loop {
            let (taken, has_overflowed) = {
                let mut backlog = self.listener.backlog.lock();
                let taken: Vec<_> = std::iter::from_fn(|| backlog.take()).take(TAKEN_MAX).collect();
                (taken, backlog.has_overflowed())
            };
            if !taken.is_empty() {
                return Some(taken.into_iter().map(|next| numbered(next, &now_ms)).collect());
            }
            if has_overflowed {
                return None;
            }
            self.listener.wake.notified().await;
        }
    }
}

fn numbered(next: Next<Arc<str>>, now_ms: impl Fn() -> u64) -> String {
    match next {
        Next::Event(seq, text) => format!(r#"{{"seq":{seq},{}"#, text.trim_start_matches('{')),
        Next::Missed(seq, count) => {
            format!(r#"{{"seq":{seq},"event":"missed","at_ms":{},"count":{count}}}"#, now_ms())
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut listeners = self.feed.listeners.lock();
        listeners.retain(|other| !Arc::ptr_eq(other, &self.listener));
        let wanted = listeners.iter().fold(0, |kinds, of| kinds | of.filter.kinds);
        self.feed.wanted.store(wanted, Ordering::Relaxed);
    }
}
