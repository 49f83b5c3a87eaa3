//! One machine with its broker, started and stopped as `plimsoll serve` does it.

use crate::clients::queues::note_return;
use crate::cluster::client;
use crate::disk::Disk;
use crate::os;
use crate::wait::done;
use brokerlab::client::TOKEN;
use fastrand::Rng;
use plimsoll::fs::sim::Seeded;
use plimsoll_broker::http::{HttpOptions, Listener};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, ClusterOptions};
use plimsoll_broker_core::event_loop::EventLoop;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

pub(crate) const HTTP_PORT: u16 = 7272;
pub(crate) const AMQP_PORT: u16 = 5672;
const CLUSTER_PORT: u16 = 7273;

/// What all nodes of a run have in common.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// One is a single broker, which is no node of a cluster.
    pub(crate) nodes: usize,
    /// Nodes know each other by names, and not by addresses.
    pub(crate) names: bool,
    /// All have the same `--join` from the first start on.
    pub(crate) one_command_line: bool,
    pub(crate) retention: Option<Duration>,
    pub(crate) memory_limit: Option<u64>,
    pub(crate) compress: bool,
    threads: usize,
    sync_after: Duration,
    snapshot_bytes: u64,
    recent_max: usize,
    pub(crate) segment_size: u64,
    always_journal: bool,
    shards_used: u8,
}

impl Settings {
    pub(crate) fn new(chance: &mut Rng) -> Self {
        Self {
            nodes: [3, 3, 3, 5][chance.usize(..4)],
            names: chance.bool(),
            one_command_line: chance.bool(),
            retention: None,
            memory_limit: None,
            compress: false,
            threads: [1, 1, 2][chance.usize(..3)],
            sync_after: Duration::from_secs([3, 3, 3, 30][chance.usize(..4)]),
            snapshot_bytes: [2 << 10, 64 << 10][chance.usize(..2)],
            recent_max: [0, 1 << 20][chance.usize(..2)],
            // Small files, so that a short run fills and frees some.
            segment_size: 256 << 10,
            always_journal: false,
            shards_used: 8,
        }
    }

    /// Draws the bounds that are options of the broker.
    pub(crate) fn draw_bounds(&mut self, chance: &mut Rng) {
        self.segment_size = [64 << 10, 128 << 10, 256 << 10][chance.usize(..3)];
        // A cluster has no journal, its scenes need queues with different leaders, and more snapshots would make it slow.
        if self.nodes == 1 {
            self.snapshot_bytes = [1, 256, 2 << 10, 64 << 10][chance.usize(..4)];
            self.always_journal = chance.bool();
            self.shards_used = [1, 2, 8][chance.usize(..3)];
        }
    }

    fn address(&self, machine: usize) -> String {
        match self.names {
            true => format!("node-{machine}:{CLUSTER_PORT}"),
            false => os::address(machine, CLUSTER_PORT).to_string(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// Its number in the cluster, once it has had one.
    pub(crate) number: Option<u32>,
    pub(crate) is_running: bool,
    pub(crate) starts: u32,
    /// The manual says that it may end with an error now. Otherwise that is a violation.
    pub(crate) may_fail: bool,
    pub(crate) stop_delay: Duration,
    is_claimed: bool,
    is_stopping: bool,
    stop: Arc<Notify>,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) machine: usize,
    pub(crate) disk: Disk,
    pub(crate) settings: Settings,
    state: Arc<Mutex<State>>,
}

impl Node {
    pub(crate) fn new(machine: usize, settings: Settings, chance: Rng) -> Self {
        Self { machine, disk: Disk::new(chance), settings, state: Arc::default() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// No fault is on its process, its disk or its network interface.
    pub(crate) fn is_well(&self) -> bool {
        let is_up = {
            let state = self.state();
            state.is_running && !state.is_stopping && !state.is_claimed && !state.may_fail
        };
        is_up && self.disk.is_well() && os::with(|os| os.machines[self.machine].is_well())
    }

    /// Whether its broker shows this level of pressure.
    pub(crate) async fn is_at(&self, level: &str) -> Result<(), String> {
        let shown = done(client(self.machine).get("/api/v1/node").await)?["level"].take();
        if shown == level { Ok(()) } else { Err(format!("its level is {shown}")) }
    }

    /// Takes the process for one fault, unless another has it.
    pub(crate) fn claim(&self) -> bool {
        !std::mem::replace(&mut self.state().is_claimed, true)
    }

    pub(crate) fn release(&self) {
        self.state().is_claimed = false;
    }

    pub(crate) fn start(&self) {
        say!("machine {} starts", self.machine);
        let (node, stop) = (self.clone(), Arc::<Notify>::default());
        {
            let mut state = self.state();
            assert!(!state.is_running);
            (state.is_running, state.is_stopping, state.stop) = (true, false, stop.clone());
            state.starts += 1;
        }
        note_return();
        self.disk.files.process_death();
        os::spawn(self.machine, move || {
            let event_loop = EventLoop::default();
            let work = node.clone().serve(event_loop.clone(), stop);
            let ended = if node.settings.threads == 1 {
                event_loop.run(work).unwrap()
            } else {
                let mut builder = tokio::runtime::Builder::new_multi_thread();
                let runtime = builder.worker_threads(2).enable_all().build().unwrap();
                let ended = runtime.block_on(work);
                runtime.shutdown_timeout(Duration::from_secs(1));
                ended
            };
            if let Err(why) = ended {
                assert!(node.state().may_fail, "the broker ends: {why}");
                say!("the broker ends: {why}");
            }
            node.state().is_running = false;
        });
    }

    async fn cluster_options(&self) -> anyhow::Result<ClusterOptions> {
        let Self { machine, settings, .. } = *self;
        let for_nodes = tokio::net::TcpListener::bind(os::address(machine, CLUSTER_PORT)).await?;
        let cluster = ClusterOptions::new(for_nodes, settings.address(machine), &[b's'; 32]);
        let mut cluster = cluster.map_err(anyhow::Error::msg)?;
        cluster.sync_after = settings.sync_after;
        cluster.bootstrap = self.state().number.is_none();
        if settings.one_command_line || machine > 1 || self.state().number.is_some() {
            cluster.join = (1..=settings.nodes).map(|other| settings.address(other)).collect();
        }
        Ok(cluster)
    }

    async fn serve(self, event_loop: EventLoop, stop: Arc<Notify>) -> anyhow::Result<()> {
        let Self { machine, settings, .. } = self;
        let listener = Listener::bind(HttpOptions::new(os::address(machine, HTTP_PORT).into()))?;
        let for_amqp = plimsoll_amqp::Listener::bind(os::address(machine, AMQP_PORT).into(), None)?;
        let is_node = settings.nodes > 1;
        let cluster = if is_node { Some(self.cluster_options().await?) } else { None };
        let mut options = BrokerOptions::new(vec!["/data".into()]);
        options.fs = Some(Arc::new(Disk { files: self.disk.files.process(), ..self.disk.clone() }));
        (options.payload_max, options.snapshot_bytes) = (8 << 10, settings.snapshot_bytes);
        (options.node.segment_size, options.node.recent_max) =
            (settings.segment_size, settings.recent_max);
        (options.node.always_journal, options.shards_used) =
            (settings.always_journal, settings.shards_used);
        (options.node.committers, options.node.recovery_threads) = (3, 2);
        options.node.limits.memory.limit = settings.memory_limit.map(plimsoll::limits::Size);
        (options.retention, options.node.compress) = (settings.retention, settings.compress);
        let starting = listener.listen();
        let broker = tokio::select! {
            started = Box::pin(Broker::start_in_cluster(options, cluster)) => started?,
            () = stop.notified(), if is_node => return Ok(()),
        };
        self.state().number = broker.node_number();
        if let Some(token) = TOKEN.get() {
            broker.set_admin_token(&token.parse().unwrap());
        }
        let server = starting.serve(broker.clone());
        let amqp = plimsoll_amqp::Server::start(vec![for_amqp], server.service().unwrap());
        event_loop.commit_for(broker.nodes());
        let has_left = tokio::select! {
            () = stop.notified() => false,
            () = broker.left(), if is_node => true,
        };
        let stop_delay = self.state().stop_delay;
        server.withdraw(&broker, stop_delay).await;
        tokio::join!(server.stop(), amqp.stop());
        broker.stop().await;
        anyhow::ensure!(!has_left, broker.refusal().unwrap_or("it has left its cluster".into()));
        Ok(())
    }

    /// `SIGTERM`, and waits for the end.
    pub(crate) async fn stop(&self) {
        say!("machine {} is stopped", self.machine);
        self.state().is_stopping = true;
        self.state().stop.notify_one();
        self.ended("the broker stops").await;
    }

    pub(crate) async fn ended(&self, what: &str) {
        let is_over = async || if self.state().is_running { Err("it runs".into()) } else { Ok(()) };
        crate::wait::until(what, 60, is_over).await;
    }

    /// `SIGKILL`, or a power cut that loses what was not synced.
    pub(crate) fn crash(&self, chance: &mut Rng) {
        if chance.bool() {
            self.state().is_running = false;
            say!("machine {} is killed", self.machine);
            os::with(|os| os.kill(self.machine));
            self.disk.files.process_death();
        } else {
            self.lose_power(chance);
        }
    }

    pub(crate) fn lose_power(&self, chance: &mut Rng) {
        self.state().is_running = false;
        say!("machine {} loses power", self.machine);
        os::with(|os| os.switch_off(self.machine));
        self.disk.files.power_cut(&mut Seeded::new(chance.u64(..)));
    }
}
