//! What every protocol calls. [`Service::login`] gives a [`Caller`]. Each of its operations checks right and prefix, finds the queue's
//! leader, charges the rate and counts refusals. A protocol only parses, calls and encodes.

mod admin;
mod alerts;
mod amqp;
mod audit;
mod backup;
mod budget;
mod caller;
mod calls;
mod channels;
mod connections;
mod consume;
mod error;
mod follow_ups;
mod format_3;
mod forward;
mod health;
mod history;
mod intake;
mod jobs;
mod large;
mod lately;
mod listen;
mod lists;
mod lobby;
mod login;
mod messages;
mod methods;
mod metrics;
mod nodes;
mod pace;
mod peers;
mod publish;
mod queue;
mod refused;
mod refused_webhooks;
mod republish;
mod rights;
mod routing;
mod running;
mod sampler;
mod schedules;
mod search;
mod serve;
mod settings;
mod sizes;
mod subscribe;
mod subscriptions;
mod throttles;
mod topics;
mod tries;
mod webhook;

pub use crate::activity::{Concern, Figures, Order, Series};
pub use crate::api::DeadFilter;
pub use crate::api::bounds::Bounds;
pub use crate::broker::{
    ClusterChange, ClusterView, QueueHistory, RestoreNeeds, RestorePart, Standing,
};
pub use crate::feed::Kind as EventKind;
pub use crate::outcome::Outcome;
pub use crate::rates::{Allowance, Budget as RateBudget, Tenant, Tenants};
pub use admin::{NodeState, limits_tag};
pub use amqp::Dropped;
pub use amqp::{Amqp, AmqpConnection, AmqpConnections};
pub use backup::Backup;
pub use budget::{Budget, BudgetPart, Hold};
pub use caller::Caller;
pub use channels::Holder;
pub use connections::{Connections, Counted};
pub use error::{Error, ErrorKind, Refusal};
pub use health::{HealthCheck, Port};
pub use history::HistoryResponse;
pub use large::{LargeMemory, Purpose, Reservation, Upload};
pub use listen::{Listener, ListenerEnd};
pub use lists::Selection;
pub use lobby::Seat;
pub use login::{Address, Credentials};
pub use messages::{Charged, Purge, Redrive};
pub use metrics::Text as MetricsText;
pub use pace::Pace;
pub use publish::{Admitted, Bill, Body, PublishResult};
pub use queue::{IfMatch, QueueReport};
pub use rights::Operation;
pub use routing::RoutingRefusal;
pub use subscribe::{End, Sink, Subscribe, Subscription};
pub use webhook::Unverified;

use crate::access::Keyring;
use crate::api::Setting;
use crate::broker::Broker;
use crate::machine::{Meter, Usage};
use crate::share::Pool;
use crate::task::spawn_blocking;
use crate::tls::Certificate;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch;

/// How a service is set up.
#[derive(Clone, Debug)]
pub struct Options {
    /// Bytes of memory for publishes that are not stored yet; a tenth of the memory limit by default.
    pub body_budget: Option<u64>,
    /// How long a request waits for memory, or for the bodies before it.
    pub memory_wait: Duration,
    /// How long a session lasts.
    pub session: Duration,
    /// How many logins from one address may fail at once.
    pub failed_logins: u32,
    /// After that, one in this time.
    pub failed_login_every: Duration,
    /// Those of all listeners, each once.
    pub certificates: Vec<Arc<Certificate>>,
    /// As they were at the start.
    pub settings: Vec<Setting>,
    /// Those of all protocols.
    pub connections: Arc<Connections>,
    /// Once this is true, or its sender is gone, waits and subscriptions end.
    pub stopping: watch::Receiver<bool>,
}

/// A broker, and what all its callers share.
#[derive(Debug)]
pub struct Service {
    broker: Broker,
    options: Options,
    keyring: Arc<Keyring>,
    logins: login::Logins,
    budget: Budget,
    large: LargeMemory,
    intake: Arc<intake::Intake>,
    refused: refused::Refused,
    lately: lately::Lately,
    listeners: Arc<Pool>,
    subscriptions: subscriptions::Subscriptions,
    amqp: std::sync::OnceLock<std::sync::Weak<dyn Amqp>>,
    amqp_ports: std::sync::OnceLock<Vec<Port>>,
    lost: Mutex<amqp::Lost>,
    /// By [`Dropped`].
    dropped: [std::sync::atomic::AtomicU64; Dropped::NAMES.len()],
    history: history::History,
    /// When it started, in elapsed time.
    started: Duration,
    meter: Arc<Meter>,
    /// Held while limits are changed, so that no change undoes another.
    limits: tokio::sync::Mutex<()>,
    last_survey: peers::LastSurvey,
    /// Calls that this node has forwarded.
    forwarded: AtomicU64,
    /// Each call from another node has a receiver, so that a stop can wait for them.
    remote_calls: watch::Sender<()>,
}

impl Service {
    /// In a cluster it answers other nodes from now on. Somebody must [`run`](Self::run) it.
    #[must_use]
    pub fn new(broker: Broker, options: Options) -> Arc<Self> {
        let memory = broker.nodes().first().map_or(0, |node| node.pressure().memory.limit);
        let account = broker.memory_account();
        options.connections.charge_to(account);
        let (budget, meter) =
            (Budget::charged_to(account, options.body_budget, memory), Meter::new());
        // Whoever asks first hears what was used since the start.
        meter.read();
        let service = Arc::new(Self {
            keyring: broker.keyring(),
            logins: login::Logins::new(&options),
            intake: intake::Intake::new(budget.max()),
            large: LargeMemory::new(account, budget.max(), memory),
            started: broker.time().elapsed(),
            budget,
            broker,
            options,
            refused: Default::default(),
            lately: Default::default(),
            listeners: Pool::new(crate::feed::LISTENERS_MAX as u64),
            subscriptions: Default::default(),
            amqp: Default::default(),
            amqp_ports: Default::default(),
            lost: Default::default(),
            dropped: Default::default(),
            history: Default::default(),
            meter: Arc::new(meter),
            limits: Default::default(),
            last_survey: Default::default(),
            forwarded: Default::default(),
            remote_calls: Default::default(),
        });
        if let Some(cluster) = service.broker.cluster() {
            cluster.set_service(Arc::<Self>::downgrade(&service));
        }
        service
    }

    /// Keeps the history and sends events until the service stops. Then it waits for the calls of other nodes, at most so long.
    pub async fn run(&self, wait: Duration) {
        tokio::select! {
            biased;
            () = self.stopped() => {}
            () = sampler::run(self) => {}
        }
        let _ = tokio::time::timeout(wait, self.remote_calls.closed()).await;
    }

    /// The bounds of requests that are settings.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        self.broker.bounds()
    }

    /// Memory for what clients send.
    #[must_use]
    pub const fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The connections of all protocols.
    #[must_use]
    pub fn connections(&self) -> &Arc<Connections> {
        &self.options.connections
    }

    /// This node's number, if it is in a cluster.
    #[must_use]
    pub fn node_number(&self) -> Option<u32> {
        self.broker.node_number()
    }

    /// Whether a load balancer should send requests here.
    ///
    /// # Errors
    /// Why this node of a cluster serves less than the others.
    pub fn check_ready(&self) -> Result<(), Error> {
        match self.broker.cluster().and_then(|cluster| cluster.unready()) {
            Some(fault) => Err(Error { is_orderly: true, ..fault.into() }),
            None => Ok(()),
        }
    }

    /// All that `/readyz` checks. A node that fails it may still serve every request.
    pub fn check_readiness_probe(&self) -> Result<(), Error> {
        self.check_ready()?;
        match self.broker.cluster().and_then(|cluster| cluster.restarting()) {
            Some(fault) => Err(Error { is_orderly: true, ..fault.into() }),
            None => self.check_space(),
        }
    }

    /// Fails while a shard of this node refuses workers because it cannot write. Unlike [`Service::check_ready`], that is no reason to close
    /// a connection: a purge may need it.
    pub(crate) fn check_space(&self) -> Result<(), Error> {
        let stalled = self.broker.cluster().and_then(|cluster| cluster.own_stalled());
        // Health checks need no token, so this names no path.
        let (shard, why) = match (self.broker.blocked_shard(), stalled) {
            (Some(blocked), _) => blocked,
            (_, Some(shard)) => (shard, "while no majority of its replicas takes writes"),
            _ => return Ok(()),
        };
        let why = format!("shard {shard} delivers nothing {why}");
        Err(Error { is_orderly: true, ..crate::api::Fault::Unavailable(why.into()).into() })
    }

    /// The reserve of each data directory.
    #[must_use]
    pub fn reserves(&self) -> Vec<plimsoll::Reserve> {
        self.broker.nodes().iter().map(|node| node.reserve(0)).collect()
    }

    /// The last measurement of each data directory, with its age.
    pub async fn disk_usage(
        &self,
    ) -> Vec<Option<(plimsoll::inspect::DiskUsage, std::time::Duration)>> {
        self.broker.disk_usage().await
    }

    /// When it started, Unix milliseconds.
    fn started_ms(&self) -> u64 {
        let time = self.broker.time();
        let since = time.elapsed().saturating_sub(self.started).as_millis();
        time.wall_ms().saturating_sub(since.try_into().unwrap_or(u64::MAX))
    }

    fn is_stopping(&self) -> bool {
        *self.options.stopping.borrow()
    }

    async fn stopped(&self) {
        let _ = self.options.stopping.clone().wait_for(|is_stopping| *is_stopping).await;
    }

    async fn usage(&self) -> Usage {
        let meter = Arc::clone(&self.meter);
        // The kernel counts descriptors one by one: not on a thread that carries publishes.
        spawn_blocking(move || meter.read()).await.unwrap_or_default()
    }
}
