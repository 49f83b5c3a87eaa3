//! One turn of one system: the same publishers and consumers, whatever the system is.

use crate::ledger::{Ledger, micros};
use crate::results::Turn;
use crate::rows::{Kind, Row};
use crate::server::Server;
use crate::stats::percentile;
use crate::systems::{Client, Consumer, Publisher};
use crate::usage;
use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use nix::unistd::Pid;
use std::convert::Infallible;
use std::mem::take;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// If nothing is acknowledged for so long, the rest counts as lost.
const STALLED: Duration = Duration::from_secs(20);

struct Shared {
    ledger: Ledger,
    /// For each acknowledged message, the microseconds from its publish to its consumer.
    ways: Mutex<Vec<u32>>,
    /// All that was published so far is acknowledged.
    caught_up: Notify,
}

impl Shared {
    fn acked(&self) -> usize {
        self.ways.lock().unwrap().len()
    }
}

async fn consume(mut consumer: Box<dyn Consumer>, shared: Arc<Shared>) -> Result<Infallible> {
    let mut ways = Vec::new();
    loop {
        let payloads = consumer.take().await?;
        let now = Instant::now();
        for payload in payloads {
            ways.push(shared.ledger.arrive(&payload, now)?);
        }
        consumer.ack().await?;
        shared.ways.lock().unwrap().append(&mut ways);
        if shared.acked() == shared.ledger.count() {
            shared.caught_up.notify_one();
        }
    }
}

/// Publishes to its queues in turn, at least once to each. Returns the microseconds of each confirm.
async fn publish(
    queues: Vec<Arc<dyn Publisher>>,
    shared: Arc<Shared>,
    batch: usize,
    end: Instant,
) -> Result<Vec<u32>> {
    let (mut confirms, mut now) = (Vec::new(), Instant::now());
    while confirms.len() < queues.len() || now < end {
        let begun = now;
        queues[confirms.len() % queues.len()].publish(shared.ledger.make(batch, begun)).await?;
        now = Instant::now();
        confirms.push(micros(begun, now));
    }
    Ok(confirms)
}

/// The publishers and consumers of a turn.
pub(crate) struct Load {
    row: Row,
    shared: Arc<Shared>,
    publishers: Vec<Arc<dyn Publisher>>,
    consumers: Vec<Box<dyn Consumer>>,
    consuming: JoinSet<Result<Infallible>>,
}

impl Load {
    /// Spreads them evenly over the clients and the queues.
    pub(crate) async fn new(
        row: Row,
        clients: &[Arc<dyn Client>],
        queues: &[String],
    ) -> Result<Self> {
        let client = |at: usize| &clients[at % clients.len()];
        let queue = |at: usize| &queues[at % queues.len()];
        let publishers = (0..row.publishers.max(row.queues))
            .map(|at| client(at % row.publishers).publisher(queue(at)));
        let consumers =
            (0..row.consumers).map(|at| client(row.publishers + at).consumer(queue(at)));
        let ledger = Ledger::new(fastrand::u64(..), row.size);
        Ok(Self {
            row,
            shared: Arc::new(Shared { ledger, ways: Mutex::default(), caught_up: Notify::new() }),
            publishers: try_join_all(publishers).await?,
            consumers: try_join_all(consumers).await?,
            consuming: JoinSet::new(),
        })
    }

    fn start_consumers(&mut self) {
        for consumer in take(&mut self.consumers) {
            self.consuming.spawn(consume(consumer, self.shared.clone()));
        }
    }

    async fn publish_for(&self, length: Duration) -> Result<Vec<u32>> {
        let (end, mut tasks, mut confirms) = (Instant::now() + length, JoinSet::new(), Vec::new());
        for at in 0..self.row.publishers {
            let queues = self.publishers.iter().skip(at).step_by(self.row.publishers).cloned();
            tasks.spawn(publish(queues.collect(), self.shared.clone(), self.row.batch, end));
        }
        while let Some(some) = tasks.join_next().await {
            confirms.extend(some??);
        }
        Ok(confirms)
    }

    /// Waits until the consumers, if there are any, have acknowledged everything.
    async fn catch_up(&mut self) -> Result<()> {
        let all = self.shared.ledger.count();
        loop {
            let acked = self.shared.acked();
            if self.consuming.is_empty() || acked == all {
                return Ok(());
            }
            tokio::select! {
                () = self.shared.caught_up.notified() => {}
                Some(ended) = self.consuming.join_next() => match ended?? {},
                () = sleep(STALLED) => {
                    ensure!(self.shared.acked() > acked, "only {acked} of {all} messages came");
                }
            }
        }
    }

    /// Makes the backlog, or warms up. Returns how many messages do not count.
    async fn prepare(&mut self, length: Duration) -> Result<usize> {
        if self.row.kind == Kind::Drain {
            self.publish_for(length).await?;
            return Ok(0);
        }
        self.start_consumers();
        self.publish_for(length / 5).await?;
        self.catch_up().await?;
        Ok(self.shared.ledger.count())
    }

    /// Returns the figures, and how many messages the turn leaves in the queues.
    pub(crate) async fn measure(
        mut self,
        server: &Server,
        length: Duration,
    ) -> Result<(Turn, usize)> {
        let early = self.prepare(length).await?;

        let (theirs, ours) = (server.processes(), [Pid::this()]);
        let (switches, written) = (usage::switches(&theirs), usage::written(&theirs));
        let (server_time, client_time) = (usage::processor(&theirs), usage::processor(&ours));
        let begun = Instant::now();
        let mut confirms = Vec::new();
        match self.row.kind {
            Kind::Drain => self.start_consumers(),
            Kind::Publish | Kind::Flow => confirms = self.publish_for(length).await?,
        }
        self.catch_up().await?;
        let seconds = begun.elapsed().as_secs_f64();
        let client_time = usage::processor(&ours).since(&client_time);
        let theirs = server.processes();
        let server_time = usage::processor(&theirs).since(&server_time);
        let switches = usage::switches(&theirs).since(&switches);
        let written = usage::written(&theirs).since(&written);

        if let Some(ended) = self.consuming.try_join_next() {
            let Err(error) = ended?;
            bail!(error);
        }
        self.consuming.shutdown().await;
        let (all, mut ways) = (self.shared.ledger.count(), self.shared.ways.lock().unwrap());
        let (messages, left) = ((all - early) as f64, all - ways.len());
        let ways = if self.row.kind == Kind::Flow { &mut ways[early..] } else { &mut [] };
        let turn = Turn {
            rate: messages / seconds,
            server: server_time / messages,
            client: client_time / messages,
            switches: switches / messages,
            written: written / messages,
            confirm: [0.5, 0.99].map(|share| percentile(&mut confirms, share)),
            way: [0.5, 0.99].map(|share| percentile(ways, share)),
        };
        Ok((turn, left))
    }
}
