//! Changes of queues, tokens, routing and persisted settings: one after the other, each durable before it takes effect.

mod declare;
mod follow;
mod journal;
mod keeper;
mod migrate;
mod routing;
mod stuck;
mod tokens;

pub(super) use declare::Declarer;
pub(super) use journal::{Agreed, Unchanged, WAIT, again, load, no_majority};
pub(super) use keeper::Keeper;
pub(super) use migrate::migrate;
pub(crate) use routing::RoutingError;

use super::owners::Owners;
use super::settings::Settings;
use crate::access::Keyring;
use crate::api::{Fault, Feature, QueueId, QueueSettings, Throttle};
use crate::audit::Audit;
use crate::boot::Time;
use crate::catalogue::Catalogue;
use crate::name::QueueName;
use crate::owner::Registry;
use crate::routing::Topology;
use crate::task::Boxed;
use crate::throttle::Grantor;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::{Mutex, MutexGuard, watch};

/// What the catalogue needs of a cluster.
pub(super) trait Replication: std::fmt::Debug + Send + Sync {
    /// Returns when this node has all that was agreed before the call.
    fn barrier(&self) -> Boxed<'_, Result<(), Fault>>;
    /// Tells the ledger which throttles are shared: of these, or of all.
    fn note_shared<'a>(&'a self, grantor: &'a Grantor, only: Option<Vec<String>>) -> Boxed<'a, ()>;
    fn shard_for(&self, catalogue: &Catalogue, name: &QueueName, settings: &QueueSettings) -> u8;
    /// Refuses unless this node leads a shard.
    fn check_owned(&self, shard: u8) -> Boxed<'_, Result<(), Fault>>;
    /// Whether all nodes have the feature.
    fn has(&self, feature: Feature) -> Boxed<'_, bool>;
    /// Claims and checks the new throttles of a queue's settings, before those are written.
    fn claim_all<'a>(
        self: Arc<Self>,
        catalogue: &'a Catalogue,
        queue: (QueueId, &'a QueueName),
        throttles: &'a [Throttle],
    ) -> Boxed<'a, Result<(), Unchanged>>;
}

/// The catalogue of a running broker, and what follows it.
#[derive(Debug)]
pub(super) struct Store {
    keeper: Mutex<Keeper>,
    pub(super) stuck: stuck::Stuck,
    pub(super) keyring: Arc<Keyring>,
    topology: Arc<RwLock<Topology>>,
    topology_revision: AtomicU64,
    /// Has a receiver while unused exchanges may be deleted.
    pub(super) deleting: watch::Sender<()>,
    pub(super) queues_max: usize,
    shards_used: u8,
    owners: Arc<Owners>,
    registry: Arc<Registry>,
    grantor: Arc<Grantor>,
    settings: Arc<Settings>,
    cluster: Option<Arc<dyn Replication>>,
    audit: Audit,
    time: Time,
}

impl Store {
    pub(super) fn new(
        keeper: Keeper,
        (queues_max, shards_used): (usize, u8),
        (owners, registry, grantor): (Arc<Owners>, Arc<Registry>, Arc<Grantor>),
        settings: Arc<Settings>,
        cluster: Option<Arc<dyn Replication>>,
        audit: Audit,
        time: Time,
    ) -> Self {
        let topology = Arc::new(RwLock::new(keeper.catalogue.topology().clone()));
        let _ = registry.arguments.set(Arc::<RwLock<_>>::clone(&topology));
        Self {
            keyring: tokens::keyring(keeper.catalogue.admin(), &registry.tenancy, &time),
            topology,
            keeper: keeper.into(),
            stuck: Default::default(),
            topology_revision: 0.into(),
            deleting: Default::default(),
            queues_max,
            shards_used,
            owners,
            registry,
            grantor,
            settings,
            cluster,
            audit,
            time,
        }
    }

    fn cluster(&self) -> Option<&dyn Replication> {
        self.cluster.as_deref()
    }

    /// Unlike [`Self::current`], it does not ask the cluster.
    pub(super) async fn lock(&self) -> MutexGuard<'_, Keeper> {
        self.keeper.lock().await
    }
}
