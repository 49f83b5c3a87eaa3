//! What all connections share, whether or not there is a broker yet.

use super::host::Hosts;
use super::lobby::Lobby;
use super::options::{AccessOptions, HttpOptions, RateHeaders, Timers};
use super::pages::Pages;
use crate::api::Setting;
use crate::tls::Certificate;
use plimsoll::clock::{Clock, SystemClock};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::watch;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) timers: Timers,
    pub(super) rate_headers: RateHeaders,
    pub(super) connections_max: usize,
    pub(super) hosts: Hosts,
    pub(super) lobby: Arc<Lobby>,
    pub(super) access: AccessOptions,
    /// As they were at the start.
    pub(super) settings: Vec<Setting>,
    pub(super) pages: Option<Pages>,
    /// With more connections than these, those beyond take no publishes.
    publishers_max: usize,
    connections: AtomicUsize,
    stopping: watch::Receiver<bool>,
    /// The process's start, so that numbers of requests differ between two.
    started: u64,
    requests: AtomicU64,
}

/// Counts a connection, until it is dropped.
#[derive(Debug)]
pub(super) struct Counted(Arc<Common>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Common {
    pub(super) fn new(
        options: &HttpOptions,
        access: AccessOptions,
        settings: Vec<Setting>,
        pages: Option<Pages>,
        hosts: Hosts,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self {
            timers: options.timers,
            rate_headers: options.ratelimit_headers,
            connections_max: options.connections,
            hosts,
            lobby: Lobby::new(options.connections),
            access,
            settings,
            pages,
            publishers_max: options.connections.saturating_sub(options.connections_kept),
            connections: AtomicUsize::new(0),
            stopping,
            started: SystemClock.unix_millis(),
            requests: AtomicU64::new(0),
        }
    }

    /// Each once, though addresses may share one.
    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        let mut seen = BTreeSet::new();
        let all = self.access.listen.iter().filter_map(|listen| listen.tls.as_deref());
        all.filter(move |certificate| seen.insert(certificate.name()))
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits until the server stops.
    pub(super) async fn stopped(&self) {
        let mut stopping = self.stopping.clone();
        // An error says that its sender is gone: stopped as well.
        let _ = stopping.wait_for(|stopping| *stopping).await;
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// More are open than may publish. A connection that came then publishes again when there are fewer.
    pub(super) fn are_many(&self) -> bool {
        self.connections() > self.publishers_max
    }

    /// One more connection, with how many there are now.
    pub(super) fn count(self: &Arc<Self>) -> (Counted, usize) {
        let before = self.connections.fetch_add(1, Ordering::Relaxed);
        (Counted(Arc::clone(self)), before + 1)
    }

    /// A name for a request.
    pub(super) fn request_id(&self) -> String {
        let mut id = String::with_capacity(32);
        let _ =
            write!(id, "{:x}-{:x}", self.started, self.requests.fetch_add(1, Ordering::Relaxed));
        id
    }
}
