//! What all connections share, whether or not there is a broker yet.

use super::host::Hosts;
use super::options::{HttpOptions, RateHeaders, Timers};
use super::pages::Pages;
use crate::api::Setting;
use crate::service::{self, Connections};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

/// See the top of the file.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) timers: Timers,
    pub(super) rate_headers: RateHeaders,
    pub(super) hosts: Hosts,
    pub(super) connections: Arc<Connections>,
    pub(super) trusted_proxies: crate::access::Proxies,
    pub(super) service: service::Options,
    pub(super) pages: Option<Pages>,
    /// Other nodes can take its requests while it starts.
    pub(super) has_other_nodes: bool,
    /// Each response ends its connection, because the server is about to stop.
    pub(super) is_draining: AtomicBool,
    pub(super) closes_ports: watch::Sender<bool>,
    stopping: watch::Receiver<bool>,
    /// Random, because the id of a request names its stream on the queue's leader, and nodes may start at the same moment.
    id_prefix: u64,
    requests: AtomicU64,
}

impl Common {
    pub(super) fn new(
        options: &HttpOptions,
        settings: Vec<Setting>,
        pages: Option<Pages>,
        hosts: Hosts,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let connections = Connections::new(options.connections, options.connections_kept);
        // Addresses may share one.
        let (all, mut seen) =
            (options.addresses.iter().filter_map(|of| of.tls.clone()), BTreeSet::new());
        let service = service::Options {
            body_budget: options.body_budget,
            memory_wait: options.timers.room,
            session: options.session,
            failed_logins: options.failed_logins,
            failed_login_every: options.failed_login_every,
            certificates: all.filter(|of| seen.insert(of.name().to_owned())).collect(),
            settings,
            connections: Arc::clone(&connections),
            stopping: stopping.clone(),
        };
        Self {
            timers: options.timers,
            rate_headers: options.ratelimit_headers,
            hosts,
            connections,
            trusted_proxies: options.trusted_proxies.clone(),
            service,
            pages,
            has_other_nodes: false,
            is_draining: false.into(),
            closes_ports: watch::Sender::default(),
            stopping,
            #[allow(
                clippy::disallowed_methods,
                reason = "not the engine: there is no file system yet"
            )]
            id_prefix: RandomState::new().hash_one(()) >> 20,
            requests: AtomicU64::new(0),
        }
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

    /// A name for a request.
    pub(super) fn request_id(&self) -> String {
        let mut id = String::with_capacity(32);
        let _ =
            write!(id, "{:x}-{:x}", self.id_prefix, self.requests.fetch_add(1, Ordering::Relaxed));
        id
    }
}
