//! Starts the systems and gives them turns: A B C, B C A, …

use crate::leaders::{self, Leaders};
use crate::options::Options;
use crate::results::{About, Part, Results, Series, Turn};
use crate::rows::{Clients, Row};
use crate::server::{self, Server};
use crate::systems::{self, Client, Found};
use crate::turn::Load;
use crate::{machine, process, prove, quiet, usage};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A step that takes so long for each node hangs.
const PATIENCE: Duration = Duration::from_secs(180);
/// How long a server's count of messages may lag.
const COUNTED: Duration = Duration::from_secs(10);
/// The longest wait for the servers to finish what a turn has left them.
const CALM: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(20);

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, step).await.with_context(|| format!("not done after {limit:?}"))?
}

struct Running {
    found: Found,
    /// Declares, counts and deletes; takes no part in the load.
    admin: Arc<dyn Client>,
    server: Server,
    /// How many messages the queues of the present row must hold.
    stored: usize,
}

impl Running {
    async fn start(found: Found, dir: &Path, nodes: usize, proof: bool) -> Result<(Self, About)> {
        let syncs = if proof { Some(prove::syncs(&found.system, dir, nodes).await?) } else { None };
        // A peer's cluster or classic queue is measured all the same, and the results say what it lacks.
        if let Some(lack) = syncs.as_ref().and_then(prove::Syncs::lack)
            && (nodes == 1 || !found.peer)
            && found.name != systems::CLASSIC
        {
            bail!("not durable: {lack}");
        }
        let (server, admin) = Server::start(&*found.system, dir, nodes, false).await?;
        let about =
            About { name: found.name.clone(), version: found.system.version(&server)?, syncs };
        Ok((Self { found, admin, server, stored: 0 }, about))
    }

    async fn declare(&mut self, queues: &[String]) -> Result<()> {
        self.stored = 0;
        for queue in queues {
            self.admin.declare(queue).await?;
        }
        Ok(())
    }

    async fn delete(&self, queues: &[String]) -> Result<()> {
        for queue in queues {
            self.admin.delete(queue).await?;
        }
        Ok(())
    }

    /// Holds the server's own count against what it has confirmed and nobody has acknowledged.
    async fn check(&self, queues: &[String]) -> Result<()> {
        let (begun, stored) = (Instant::now(), self.stored);
        loop {
            let mut count = 0;
            for queue in queues {
                count += self.admin.count(queue).await?;
            }
            if count == stored as u64 {
                return Ok(());
            }
            ensure!(begun.elapsed() < COUNTED, "it holds {count} messages, expected {stored}");
            sleep(LOOK).await;
        }
    }

    async fn turn(
        &mut self,
        row: Row,
        clients: Clients,
        queues: &[String],
        leaders: Leaders,
        length: Duration,
    ) -> Result<Turn> {
        let (count, users) = match clients {
            Clients::Shared => (1, row.publishers + row.consumers),
            Clients::Each => (row.publishers + row.consumers, 1),
        };
        let (system, leaders) = (&self.found.system, Arc::new(leaders));
        let clients = (0..count).map(|_| leaders::connect(system, &self.server, &leaders, users));
        let clients = try_join_all(clients).await?;
        let (turn, left) =
            Load::new(row, &clients, queues).await?.measure(&self.server, length).await?;
        try_join_all(clients.iter().map(|client| client.close())).await?;
        self.stored += left;
        self.check(queues).await?;
        self.admin.tidy(queues).await?;
        Ok(turn)
    }
}

/// Waits until all servers together use less than a tenth of a processor, so that none works in another's turn.
async fn calm(running: &[Running], dir: &Path) {
    let pids: Vec<_> = running.iter().flat_map(|one| one.server.processes()).collect();
    let begun = Instant::now();
    while begun.elapsed() < CALM {
        let before = usage::processor(&pids);
        sleep(LOOK).await;
        if usage::processor(&pids).since(&before) < LOOK.as_micros() as f64 / 10.0 {
            break;
        }
    }
    process::sync_file_system(dir);
}

/// Measures a row. A system that fails has no figures in it, and tries again in the next.
async fn part(
    running: &mut [Running],
    row: Row,
    clients: Clients,
    dir: &Path,
    results: &mut Results,
) {
    let queues: Vec<_> =
        (0..row.queues).map(|at| format!("q{}_{at}", results.parts.len())).collect();
    let (nodes, mut outcomes) = (results.nodes, Vec::new());
    let patience = PATIENCE * nodes as u32;
    for one in &mut *running {
        outcomes.push(within(patience, one.declare(&queues)).await.map(|()| Vec::new()));
    }
    let (before, count) = (quiet::sample(), running.len());
    for round in 0..results.rounds {
        eprint!("{}, {}, round {}:", row.id, clients.name(), round + 1);
        for at in (0..count).map(|place| (place + round) % count) {
            let Ok(turns) = &mut outcomes[at] else { continue };
            eprint!(" {}", running[at].found.name);
            let turn = async {
                let Running { found, server, .. } = &running[at];
                let leaders = leaders::wait(&*found.system, server, &queues).await?;
                calm(running, dir).await;
                running[at].turn(row, clients, &queues, leaders, results.length).await
            };
            match within(patience + results.length * 50, turn).await {
                Ok(turn) => {
                    eprint!(" {:.0}/s", turn.rate);
                    turns.push(turn);
                }
                Err(error) => {
                    eprint!(" FAILED ({error:#})");
                    outcomes[at] = Err(error);
                }
            }
        }
        eprintln!();
    }
    let (noise, mut series) = (before.until(&quiet::sample()).note, Vec::new());
    for (one, outcome) in running.iter().zip(outcomes) {
        let (system, deleted) =
            (one.found.name.clone(), within(patience, one.delete(&queues)).await);
        let turns = outcome.and_then(|turns| deleted.map(|()| turns)).unwrap_or_else(|error| {
            results.failures.push(format!("{system} in {}, {}: {error:#}", row.id, clients.name()));
            Vec::new()
        });
        series.push(Series { system, peer: one.found.peer, turns });
    }
    results.parts.push(Part { row, clients, nodes, series, noise });
}

pub(crate) async fn all(options: &Options) -> Result<Results> {
    let dir =
        options.dir.canonicalize().with_context(|| format!("--dir {}", options.dir.display()))?;
    let (found, missing) =
        systems::choose(&options.plimsoll, &options.access, &options.systems, options.nodes)?;
    for why in &missing {
        eprintln!("left out: {why}");
    }
    ensure!(!found.is_empty(), "there is no system to measure");
    if !options.no_proof {
        server::find("strace").context("cannot prove syncs (--no-proof goes on without)")?;
    }
    let mut results = Results {
        machine: machine::look(&dir),
        nodes: options.nodes,
        rounds: options.rounds(),
        length: options.length(),
        systems: Vec::new(),
        parts: Vec::new(),
        missing,
        failures: Vec::new(),
    };
    let mut running = Vec::new();
    for found in found {
        let name = found.name.clone();
        eprintln!("starting {name}");
        let start = Running::start(found, &dir, options.nodes, !options.no_proof);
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
            part(&mut running, row, clients, &dir, &mut results).await;
        }
    }
    Ok(results)
}
