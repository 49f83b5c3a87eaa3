//! A broker as a node of a cluster. The crate `plimsoll-cluster` replicates; here is what that means for queues.

mod calls;
mod catalogue;
mod claims;
mod courier;
mod handoffs;
mod join;
pub(super) mod lending;
mod place;
mod reserve;
mod routes;
mod settings;
mod shards;
mod status;
mod tallies;
mod usage;

#[cfg(test)]
pub(crate) use calls::NodeMethod;
pub use courier::parse_question;
pub(crate) use handoffs::Terms;
pub(super) use join::{MARK, join, layout, not_alone};
pub(crate) use routes::Route;
pub(crate) use settings::Section;
pub(super) use settings::parse as parse_settings;
pub(crate) use status::CatchingUp;
pub use status::{ClusterChange, ClusterView, CopyStatus, NodeStatus, ShardStatus};

use super::{Broker, Inner};
use crate::api::{AttentionItem, Fault, Feature};
use crate::owner::{Files, Inbox, Layout, Shared};
use crate::rpc;
use crate::task::{Boxed, boxed};
use futures_util::FutureExt;
use parking_lot::Mutex;
use plimsoll_cluster::mirror::{Mirrors, Replica};
use plimsoll_cluster::net::{Running, Secret};
use routes::Routes;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The most queues of a cluster. Their catalogue must fit one entry.
pub(super) const QUEUES_MAX: usize = crate::catalogue::CLUSTER_QUEUES_MAX;

/// How a broker takes part in a cluster.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClusterOptions {
    /// Where other nodes connect.
    pub listener: TcpListener,
    /// The same as `host:port`, as they reach it.
    pub address: String,
    /// Nodes that may fail together have the same one.
    pub zone: String,
    /// Addresses of members, through which a new node joins.
    pub join: Vec<String>,
    /// Whether a new node may found a cluster: alone if `join` is empty, or with the other new nodes if all have the same list, with
    /// their own addresses in it. Set it only for the first start, because a node that has lost its data is new too.
    pub bootstrap: bool,
    /// For how long a new node tries to join; a minute by default.
    pub join_timeout: Duration,
    /// After so long in trouble a copy is out of sync, and after so long without it is in sync again; 30 s by default.
    pub sync_after: Duration,
    secret: Secret,
}

impl ClusterOptions {
    /// All nodes have the same `secret`, of at least 32 random bytes.
    ///
    /// # Errors
    /// A sentence: it is too short.
    pub fn new(listener: TcpListener, address: String, secret: &[u8]) -> Result<Self, String> {
        Ok(Self {
            listener,
            address,
            zone: String::new(),
            join: Vec::new(),
            bootstrap: false,
            join_timeout: Duration::from_secs(60),
            sync_after: plimsoll_cluster::Tuning::default().sync_after,
            secret: Secret::new(secret)?,
        })
    }

    /// Also accepts nodes that have this secret, while the cluster changes from one to another.
    ///
    /// # Errors
    /// A sentence: it is too short.
    #[doc(hidden)]
    pub fn accept_secret(&mut self, second: &[u8]) -> Result<(), String> {
        self.secret = self.secret.accepting(second)?;
        Ok(())
    }
}

/// This node's part in its cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    running: Running<Replica>,
    pub(super) mirrors: Mirrors,
    /// Its broker, once that has started.
    inner: OnceLock<Weak<Inner>>,
    account: OnceLock<Arc<crate::reserve::Account>>,
    routes: watch::Sender<Routes>,
    pub(crate) rpc: rpc::Client,
    /// Answers the calls that other nodes forward.
    service: Mutex<Option<Weak<dyn rpc::Handler>>>,
    /// When the last barrier that has passed was begun. Held while one is under way.
    barrier: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    claims: claims::Known,
    handoffs: handoffs::Handoffs,
    pub(super) following: settings::Following,
    lending: Mutex<Option<Arc<lending::Lending>>>,
    /// What needs attention.
    concerns: Mutex<Vec<AttentionItem>>,
    /// Shards without an owner on this node, until their tasks start.
    vacant: Mutex<Vec<Vacant>>,
    tasks: Mutex<JoinSet<()>>,
}

/// What it takes to own a shard.
#[derive(Debug)]
pub(super) struct Vacant {
    pub(super) shared: Arc<Shared>,
    pub(super) layout: Layout,
    pub(super) files: Files,
    pub(super) inbox: Inbox,
}

impl Cluster {
    /// This node's number.
    pub(crate) const fn node(&self) -> u32 {
        self.running.id().0
    }

    /// The format that all nodes read, as far as this node knows.
    async fn format(&self) -> u32 {
        self.running.look(|member| member.meta().format).await.unwrap_or(0)
    }

    /// Whether all nodes have the feature.
    pub(crate) async fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.format().await)
    }

    /// Waits until all nodes have the feature.
    async fn wait_for(&self, feature: Feature) {
        let mut revision = self.running.revision();
        while !self.has(feature).await {
            if revision.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    pub(super) fn add(&self, shard: Vacant) {
        self.account.get_or_init(|| Arc::clone(&shard.shared.account));
        self.vacant.lock().push(shard);
    }

    /// From now on this node is not ready, and its copies lead only if no others can.
    pub(super) fn refuse_work(&self, why: Fault) {
        self.mirrors.set_trouble(Some(&why.to_string()));
        self.routes.send_modify(|routes| _ = routes.broken.get_or_insert(why));
    }

    /// Runs a task that the broker cannot do without. Its groups would go on, and take work.
    fn need(self: &Arc<Self>, inner: &Arc<Inner>, task: impl Future<Output = ()> + Send + 'static) {
        let (cluster, inner) = (Arc::clone(self), Arc::clone(inner));
        self.tasks.lock().spawn(async move {
            let has_panicked = AssertUnwindSafe(task).catch_unwind().await.is_err();
            if has_panicked && inner.owners.check_running().is_ok() {
                cluster.refuse_work(Fault::Unavailable(
                    "this node has had an internal error: restart it".into(),
                ));
            }
        });
    }

    /// Starts what follows the cluster, and owns shards when it is this node's turn.
    pub(super) fn begin(self: &Arc<Self>, broker: &Broker, gate: &plimsoll::Log) {
        let _ = self.inner.set(Arc::downgrade(&broker.inner));
        let inner = &broker.inner;
        for (shard, owner) in (0..).zip(inner.owners.all.iter().cloned()) {
            self.need(inner, courier::tidy(Arc::clone(self), Arc::clone(inner), shard, owner));
        }
        self.need(inner, routes::watch(Arc::clone(self), Arc::clone(inner)));
        self.need(inner, catalogue::follow(Arc::clone(self), Arc::clone(inner)));
        self.need(inner, settings::run(Arc::clone(self), Arc::clone(inner)));
        let (cluster, outcomes) =
            (Arc::clone(self), [&inner.results.outcomes, &inner.results.traces].map(Arc::clone));
        self.need(inner, async move {
            cluster.wait_for(Feature::Queues).await;
            outcomes.iter().for_each(|of| of.begin_replicating());
        });
        let (cluster, registry) = (Arc::clone(self), Arc::clone(&inner.registry));
        let store = Arc::downgrade(&inner.catalogue);
        self.need(inner, async move {
            cluster.wait_for(Feature::Balances).await;
            registry.awaits_format_4.store(false, std::sync::atomic::Ordering::Relaxed);
            super::catalogue::migrate(store).await;
        });
        self.need(inner, tallies::run(Arc::clone(self), Arc::clone(inner)));
        if let Some(account) = self.account.get() {
            self.need(
                inner,
                reserve::run(
                    Arc::clone(self),
                    Arc::clone(account),
                    Arc::clone(&inner.registry.memory),
                ),
            );
        }
        for shard in self.vacant.lock().drain(..) {
            self.need(inner, shards::run(Arc::clone(self), Arc::clone(inner), shard, gate.clone()));
        }
    }

    /// After the owners have ended.
    pub(super) fn stop(&self) -> Boxed<'_, ()> {
        boxed(async move {
            self.handoffs.finish().await;
            let mut tasks = std::mem::take(&mut *self.tasks.lock());
            tasks.shutdown().await;
            self.rpc.close();
            let _ = tokio::time::timeout(crate::owner::STOP_MAX, self.running.stop()).await;
            self.mirrors.close();
        })
    }
}

impl Inner {
    pub(super) fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }
}

#[doc(hidden)]
impl Broker {
    pub(crate) fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.inner.cluster.as_ref()
    }

    /// Whether all nodes have the feature. A single broker has every feature.
    pub(crate) async fn has(&self, feature: Feature) -> bool {
        match self.cluster() {
            Some(cluster) => cluster.has(feature).await,
            None => true,
        }
    }

    /// Refuses what a node of an earlier version would get wrong, while one may run.
    pub(crate) async fn check_upgraded(&self, feature: Feature, what: &str) -> Result<(), Fault> {
        match self.cluster() {
            Some(cluster) => feature.check(cluster.format().await, what),
            None => Ok(()),
        }
    }

    /// Whether its cluster may have a node of 0.4.0. Reads memory only.
    pub(crate) fn may_have_format_3(&self) -> bool {
        self.inner.registry.may_have_format_3()
    }

    /// Its number in its cluster, if it is in one.
    #[must_use]
    pub fn node_number(&self) -> Option<u32> {
        self.cluster().map(|cluster| cluster.node())
    }

    /// Makes a node fail `/readyz`. Says whether it serves requests that other nodes could take.
    #[must_use]
    pub fn announce_stop(&self) -> bool {
        self.cluster().is_some_and(|cluster| {
            cluster.announce_stop();
            cluster.trouble().is_none() && !cluster.peers().is_empty()
        })
    }

    /// Gives its shards to other nodes, for a second at most. Before a stop, this saves the cluster an election.
    pub async fn hand_over(&self) {
        if let Some(cluster) = self.cluster() {
            cluster.running.resign().await;
        }
    }

    /// Why its cluster has refused this node, once it has [left](Self::left) for that: its directory is a copy, or it has founded a second
    /// cluster.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.cluster()?.running.refusal()
    }

    /// Shows in [attention](Self::attention) why this broker could not found a cluster, or ends that.
    pub fn set_bootstrap_failure(&self, why: Option<&str>) {
        *self.inner.bootstrap_failure.lock() = why.map(|why| {
            let detail =
                format!("this broker could not bootstrap a cluster, and goes on alone: {why}");
            AttentionItem { since_ms: self.inner.time.wall_ms(), ..status::concern("soft", detail) }
        });
    }

    pub(super) fn cluster_attention(&self) -> Vec<AttentionItem> {
        match self.cluster() {
            Some(cluster) => cluster.concerns.lock().clone(),
            None => self.inner.bootstrap_failure.lock().iter().cloned().collect(),
        }
    }

    /// Waits until this node has left its cluster. Without one it waits for ever.
    pub async fn left(&self) {
        match self.cluster() {
            Some(cluster) => cluster.running.ended().await,
            None => std::future::pending().await,
        }
    }
}
