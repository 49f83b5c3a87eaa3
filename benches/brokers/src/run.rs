//! Starts the systems and gives them turns: A B C, B C A, …

use crate::calls::Calls;
use crate::disks::Disks;
use crate::options::Options;
use crate::payloads::Payload;
use crate::results::{About, Part, Results, Series, Turn, Upkeep};
use crate::rows::{Clients, Kind, Row};
use crate::server::{self, Server};
use crate::systems::{self, Client, Found};
use crate::turn::Load;
use crate::{judge, leaders, machine, process, prove, quiet, usage};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use nix::unistd::Pid;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A step that takes so long for each node hangs.
const PATIENCE: Duration = Duration::from_secs(180);
/// How long a server's count of messages may lag.
const COUNTED: Duration = Duration::from_secs(10);
/// The longest wait for the servers to finish what a turn has left them.
const REST: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(20);

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, step).await.with_context(|| format!("not done after {limit:?}"))?
}

pub(crate) struct Running {
    found: Found,
    /// Declares, counts and deletes; takes no part in the load.
    admin: Arc<dyn Client>,
    pub(crate) server: Server,
    /// After the server, so that they are dropped after it.
    pub(crate) disks: Disks,
    queues: Vec<String>,
    /// If there are any, the one queue is their topic.
    subscriptions: Vec<String>,
    /// How many messages they must hold.
    stored: usize,
}

impl Running {
    async fn start(found: Found, disks: Disks, proof: bool) -> Result<(Self, About)> {
        let syncs = if proof { Some(prove::syncs(&found.system, &disks).await?) } else { None };
        // A peer's cluster or classic queue is measured all the same, and the results say what it lacks.
        if let Some(lack) = syncs.as_ref().and_then(prove::Syncs::lack)
            && (disks.dirs.len() == 1 || !found.peer)
            && found.name != systems::CLASSIC
        {
            bail!("not durable: {lack}");
        }
        let (server, admin) = Server::start(&*found.system, &disks, false).await?;
        let about =
            About { name: found.name.clone(), version: found.system.version(&server)?, syncs };
        let (queues, subscriptions) = Default::default();
        Ok((Self { found, admin, server, disks, queues, subscriptions, stored: 0 }, about))
    }

    async fn declare(&mut self, prefix: &str, row: Row) -> Result<()> {
        self.stored = 0;
        for queue in (0..row.queues + row.unread).map(|at| format!("{prefix}_{at}")) {
            self.subscriptions = systems::subscriptions_of(&queue, row.subscriptions);
            match row.payload {
                _ if row.subscriptions > 0 => {
                    self.admin.declare_topic(&queue, &self.subscriptions).await?
                }
                Payload::Noise(_) => self.admin.declare(&queue).await?,
                Payload::Job => self.admin.declare_compressed(&queue).await?,
            }
            self.queues.push(queue);
        }
        Ok(())
    }

    async fn delete(&mut self) -> Result<()> {
        if self.queues.is_empty() {
            return Ok(());
        }
        for queue in std::mem::take(&mut self.queues) {
            match &self.subscriptions[..] {
                [] => self.admin.delete(&queue).await?,
                subscriptions => self.admin.delete_topic(&queue, subscriptions).await?,
            }
        }
        self.admin.free_space().await
    }

    fn sync_file_systems(&self) {
        self.disks.distinct().into_iter().for_each(|dir| process::sync_file_system(dir));
    }

    pub(crate) fn upkeep(&self) -> Option<Upkeep> {
        self.found.system.upkeep(&self.server)
    }

    pub(crate) fn upkeep_since(&self, before: Option<Upkeep>) -> Option<Upkeep> {
        Some(self.upkeep()?.since(before?))
    }

    /// Lets it finish what it has deferred. Returns the seconds of that work, and whether it has ended.
    pub(crate) async fn settle(&self) -> Result<(f64, bool)> {
        let begun = Instant::now();
        self.admin.tidy(&self.queues).await?;
        self.sync_file_systems();
        let asked = begun.elapsed();
        let (busy, rests) = usage::rest(&self.server.processes(), REST).await;
        Ok(((asked + busy).as_secs_f64(), rests))
    }

    /// Holds the server's own count against what it has confirmed and nobody has acknowledged.
    async fn check(&self) -> Result<()> {
        let (begun, stored) = (Instant::now(), self.stored);
        loop {
            let mut count = 0;
            for queue in &self.queues {
                if self.subscriptions.is_empty() {
                    count += self.admin.count(queue).await?;
                }
                for subscription in &self.subscriptions {
                    count += self.admin.backlog(queue, subscription).await?;
                }
            }
            if count == stored as u64 {
                return Ok(());
            }
            ensure!(begun.elapsed() < COUNTED, "it holds {count} messages, expected {stored}");
            sleep(LOOK).await;
        }
    }

    /// `others` are the processes of the other servers.
    async fn turn(
        &mut self,
        row: Row,
        clients: Clients,
        others: &[Pid],
        options: &Options,
    ) -> Result<Turn> {
        let (system, users) = (&self.found.system, row.publishers + row.consumers + row.unread);
        let (count, users) = match clients {
            Clients::Shared => (1, users),
            Clients::Each => (users, 1),
        };
        let leaders = Arc::new(leaders::wait(&**system, &self.server, &self.queues).await?);
        let clients = (0..count).map(|_| leaders::connect(system, &self.server, &leaders, users));
        let clients = try_join_all(clients).await?;
        let load = Load::new(row, &clients, &self.queues).await?;
        // Declaring and deleting queues leave work too, which belongs to no turn.
        usage::rest(&[others, &self.server.processes()].concat(), REST).await;
        self.sync_file_systems();
        self.disks.trim()?;
        let sync_micros =
            (row.kind == Kind::Latency).then(|| machine::sync_micros(self.server.dir()));
        let sync_micros = sync_micros.transpose()?;
        let (begun, before) = (Instant::now(), usage::processor(others));
        let (turn, left) = load.measure(self, options).await?;
        let others = usage::processor(others).since(&before) / begun.elapsed().as_micros() as f64;
        try_join_all(clients.iter().map(|client| client.close())).await?;
        self.stored += left;
        self.check().await?;
        Ok(Turn { others, sync_micros, ..turn })
    }
}

fn progress(row: Row, turn: &Turn) -> String {
    match judge::P99(turn).filter(|_| row.kind == Kind::Latency) {
        Some(_) if turn.behind => "behind".to_owned(),
        Some(p99) => format!("p99 {p99:.0} µs"),
        None => format!("{:.0}/s", turn.rate),
    }
}

/// Measures a row. A system that fails has no figures in it, and tries again in the next.
async fn part(
    running: &mut [Running],
    row: Row,
    clients: Clients,
    options: &Options,
    results: &mut Results,
) {
    let new =
        |found: &Found| Series { system: found.name.clone(), peer: found.peer, turns: Vec::new() };
    let mut series: Vec<_> = running.iter().map(|one| new(&one.found)).collect();
    let (name, patience) =
        (format!("{}, {}", row.id, clients.name()), PATIENCE * options.nodes as u32);
    let (before, count) = (quiet::sample(), running.len());
    for round in 0..results.rounds {
        eprint!("{name}, round {}:", round + 1);
        let (begun, prefix) = (Instant::now(), format!("q{}_{round}", results.parts.len()));
        for at in (0..count).map(|place| (place + round) % count) {
            let is_pruned = options.prune && judge::is_outrun(&series[at], &series);
            let lacks_topics = row.subscriptions > 0 && !running[at].found.system.has_topics();
            if is_pruned || lacks_topics || series[at].turns.len() < round {
                continue;
            }
            let others = (0..count).filter(|other| *other != at);
            let others: Vec<_> =
                others.flat_map(|other| running[other].server.processes()).collect();
            let one = &mut running[at];
            eprint!(" {}", one.found.name);
            let turn = async {
                if one.queues.is_empty() {
                    one.declare(&prefix, row).await?;
                }
                let turn = one.turn(row, clients, &others, options).await?;
                if !options.keep_queues {
                    one.delete().await?;
                }
                Ok(turn)
            };
            match within(2 * patience + results.length * 50, turn).await {
                Ok(turn) => {
                    eprint!(" {}", progress(row, &turn));
                    series[at].turns.push(turn);
                }
                Err(error) => {
                    eprint!(" FAILED ({error:#})");
                    results.failures.push(format!("{} in {name}: {error:#}", one.found.name));
                    series[at].turns.clear();
                }
            }
        }
        eprintln!(" ({:.1?})", begun.elapsed());
    }
    let noise = before.until(&quiet::sample()).note;
    for one in running {
        if let Err(error) = within(patience, one.delete()).await {
            results.failures.push(format!("{} after {name}: {error:#}", one.found.name));
        }
    }
    results.parts.push(Part { row, clients, nodes: options.nodes, series, noise });
}

pub(crate) async fn all(options: &Options) -> Result<Results> {
    let (found, missing) =
        systems::choose(&options.plimsoll, &options.access, &options.systems, options.nodes)?;
    for why in &missing {
        eprintln!("left out: {why}");
    }
    ensure!(!found.is_empty(), "there is no system to measure");
    if !options.no_proof {
        server::find("strace").context("cannot prove syncs (--no-proof goes on without)")?;
    }
    if options.syscalls {
        Calls::start(&[Pid::this()])
            .context("--syscalls needs root, and `mount -t tracefs none /sys/kernel/tracing`")?;
    }
    let disks = found.iter().map(|_| Disks::new(options.volume, &options.dir, options.nodes));
    let disks = disks.collect::<Result<Vec<_>>>()?;
    let dir = &disks[0].dirs[0];
    let mut results = Results {
        machine: machine::look(dir).with_context(|| dir.display().to_string())?,
        nodes: options.nodes,
        rounds: options.rounds(),
        length: options.length(),
        keep_queues: options.keep_queues,
        systems: Vec::new(),
        parts: Vec::new(),
        missing,
        failures: Vec::new(),
    };
    let mut running = Vec::new();
    for (found, disks) in found.into_iter().zip(disks) {
        let name = found.name.clone();
        eprintln!("starting {name}");
        let start = Running::start(found, disks, !options.no_proof);
        match within(PATIENCE * options.nodes as u32, start).await {
            Ok((one, about)) => {
                running.push(one);
                results.systems.push(about);
            }
            Err(error) => {
                eprintln!("{name} FAILED ({error:#})");
                results.failures.push(format!("{name}: {error:#}"));
            }
        }
    }
    if !running.is_empty() {
        for (row, clients) in options.parts() {
            part(&mut running, row, clients, options, &mut results).await;
            results.save(options.save.as_deref())?;
        }
    }
    Ok(results)
}
