//! One turn of one system: the same publishers and consumers, whatever the system is.

use crate::ledger::{Ledger, micros};
use crate::options::Options;
use crate::pace;
use crate::results::{Turn, Waits};
use crate::rows::{Kind, Row, UNREAD, UNREAD_RATE};
use crate::run::Running;
use crate::stats::percentile;
use crate::systems::{Client, Consumer, Publisher, subscriptions_of};
use crate::usage::Meter;
use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use nix::unistd::Pid;
use std::convert::Infallible;
use std::mem::take;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// If nothing is acknowledged for so long, the rest counts as lost.
const STALLED: Duration = Duration::from_secs(20);
/// A turn is as long as so many warm-ups.
const WARM_UPS: u32 = 10;
/// The most unconfirmed publishes of an open loop. Further ones wait, and that counts as their latency.
const UNCONFIRMED: usize = 1_000;
/// A system keeps a fixed rate if it reaches this share of it.
const KEPT: f64 = 0.95;

fn waits(micros: &mut [u32]) -> Waits {
    (!micros.is_empty()).then(|| [0.5, 0.99, 0.999].map(|share| percentile(micros, share)))
}

/// Microseconds for each publish, from when it was due.
#[derive(Default)]
struct Sent {
    confirms: Vec<u32>,
    late: Vec<u32>,
    /// An open loop was given up.
    cut_short: bool,
}

struct Shared {
    ledger: Ledger,
    /// How often each message is consumed.
    deliveries: usize,
    /// Of the queues that nobody reads.
    unread: Ledger,
    unconfirmed: Semaphore,
    /// For each acknowledged delivery, the microseconds from its publish to its consumer.
    ways: Mutex<Vec<u32>>,
    /// All that was published so far is acknowledged.
    caught_up: Notify,
}

impl Shared {
    fn acked(&self) -> usize {
        self.ways.lock().unwrap().len() / self.deliveries
    }

    fn bytes(&self) -> usize {
        self.ledger.bytes() + self.unread.bytes()
    }
}

async fn consume(
    subscription: usize,
    mut consumer: Box<dyn Consumer>,
    shared: Arc<Shared>,
) -> Result<Infallible> {
    let mut ways = Vec::new();
    loop {
        let payloads = consumer.take().await?;
        let now = Instant::now();
        for payload in payloads {
            ways.push(shared.ledger.arrive(subscription, &payload, now)?);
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
    unread: Vec<Arc<dyn Publisher>>,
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
        let (queues, unread) = queues.split_at(row.queues);
        let client = |at: usize| &clients[at % clients.len()];
        let queue = |at: usize| &queues[at % queues.len()];
        let publishers = (0..row.publishers.max(row.queues)).map(|at| match row.subscriptions {
            0 => client(at % row.publishers).publisher(queue(at)),
            _ => client(at).topic_publisher(queue(at)),
        });
        let subscriptions = subscriptions_of(queue(0), row.subscriptions);
        let consumers = (0..row.consumers).map(|at| {
            let client = client(row.publishers + at);
            match subscriptions.get(at % row.deliveries()) {
                None => client.consumer(queue(at)),
                Some(subscription) => client.subscriber(queue(at), subscription),
            }
        });
        let unread = (row.publishers + row.consumers..)
            .zip(unread)
            .map(|(at, queue)| client(at).publisher(queue));
        Ok(Self {
            row,
            shared: Arc::new(Shared {
                ledger: Ledger::new(row.payload),
                deliveries: row.deliveries(),
                unread: Ledger::new(UNREAD),
                unconfirmed: Semaphore::new(UNCONFIRMED),
                ways: Mutex::default(),
                caught_up: Notify::new(),
            }),
            unread: try_join_all(unread).await?,
            publishers: try_join_all(publishers).await?,
            consumers: try_join_all(consumers).await?,
            consuming: JoinSet::new(),
        })
    }

    fn start_consumers(&mut self) {
        for (at, consumer) in take(&mut self.consumers).into_iter().enumerate() {
            let subscription = at % self.row.deliveries();
            self.consuming.spawn(consume(subscription, consumer, self.shared.clone()));
        }
    }

    /// Gives up when the messages of a whole second are outstanding.
    async fn open_loop(&self, length: Duration) -> Result<Sent> {
        let (shared, read, unread) =
            (self.shared.clone(), self.publishers.clone(), self.unread.clone());
        let (rate, further) = (self.row.rate, if unread.is_empty() { 0 } else { UNREAD_RATE });
        let (results, mut confirms) = tokio::sync::mpsc::unbounded_channel();
        // Results are read at the end, so that they wake nobody meanwhile.
        let pacer = tokio::task::spawn_blocking(move || {
            let (mut count, mut cut_short) = (0, false);
            let late = pace::run(rate + further, length, |due| {
                let is_read = count * further % (rate + further) < rate;
                count += 1;
                let (ledger, to) =
                    if is_read { (&shared.ledger, &read) } else { (&shared.unread, &unread) };
                let (publisher, payloads) =
                    (to[ledger.count() % to.len()].clone(), ledger.make(1, due));
                cut_short = shared.ledger.count() - shared.acked() > rate || results.is_closed();
                let (shared, results) = (shared.clone(), results.clone());
                tokio::spawn(async move {
                    let _permit = shared.unconfirmed.acquire().await;
                    let result = publisher.publish(payloads).await;
                    let _ =
                        results.send(result.map(|()| is_read.then(|| micros(due, Instant::now()))));
                });
                if cut_short { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            Sent { confirms: Vec::new(), late, cut_short }
        });
        let mut sent = pacer.await?;
        while let Some(confirm) = confirms.recv().await {
            sent.confirms.extend(confirm?);
        }
        Ok(sent)
    }

    async fn publish_for(&self, length: Duration) -> Result<Sent> {
        if self.row.kind == Kind::Latency {
            return self.open_loop(length).await;
        }
        let (end, mut tasks, mut confirms) = (Instant::now() + length, JoinSet::new(), Vec::new());
        for at in 0..self.row.publishers {
            let queues = self.publishers.iter().skip(at).step_by(self.row.publishers).cloned();
            tasks.spawn(publish(queues.collect(), self.shared.clone(), self.row.batch, end));
        }
        while let Some(some) = tasks.join_next().await {
            confirms.extend(some??);
        }
        Ok(Sent { confirms, ..Sent::default() })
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
    async fn prepare(&mut self, of: &Running, length: Duration) -> Result<usize> {
        if self.row.kind == Kind::Drain {
            self.publish_for(length).await?;
            return Ok(0);
        }
        self.start_consumers();
        let has_backlog =
            self.row.kind == Kind::Publish || self.row.unread > 0 || self.row.subscriptions > 0;
        // Plimsoll has the newest part of a backlog only in its journal. So the turn must inherit such a part, as it leaves one.
        for _ in 0..2 * WARM_UPS {
            let before = of.upkeep();
            self.publish_for(length / WARM_UPS).await?;
            self.catch_up().await?;
            let owes = of.upkeep_since(before).is_some_and(|it| it.journaled > 0.0);
            if !(has_backlog && owes) {
                break;
            }
        }
        Ok(self.shared.ledger.count())
    }

    /// Returns the figures, and how many messages the turn leaves in the queues.
    pub(crate) async fn measure(
        mut self,
        of: &Running,
        options: &Options,
    ) -> Result<(Turn, usize)> {
        let (kind, length) = (self.row.kind, options.length());
        let early = self.prepare(of, length).await?;
        // Consumers that poll would never let it rest.
        if self.consuming.is_empty() {
            of.settle().await?;
        }

        let (before, ours) = (of.upkeep(), [Pid::this()]);
        let server = Meter::start(&of.server.processes(), options.syscalls)?;
        let (traffic, early_unread) = (of.disks.traffic(), self.shared.unread.count());
        let early_bytes = if kind == Kind::Drain { 0 } else { self.shared.bytes() };
        let client = Meter::start(&ours, options.syscalls)?;
        let (begun, mut sent) = (Instant::now(), Sent::default());
        match kind {
            Kind::Drain => self.start_consumers(),
            _ => sent = self.publish_for(length).await?,
        }
        self.catch_up().await?;
        let (seconds, all) = (begun.elapsed().as_secs_f64(), self.shared.ledger.count());
        let messages = all - early;
        let client = client.cost(&ours, messages)?;

        if let Some(ended) = self.consuming.try_join_next() {
            let Err(error) = ended?;
            bail!(error);
        }
        self.consuming.shutdown().await;
        // Only what happened during the load can have delayed a message.
        let during = (kind == Kind::Latency).then(|| of.upkeep_since(before));
        let (deferred, rests) = of.settle().await?;
        let server = server.cost(&of.server.processes(), messages)?;
        let unread = self.shared.unread.count() - early_unread;
        let payload = self.shared.bytes() - early_bytes;
        let device = of.disks.traffic().zip(traffic);
        let device = device.map(|(now, before)| now.cost(before, messages + unread, payload));
        let left = all - self.shared.acked() + self.shared.unread.count();
        let mut ways = self.shared.ways.lock().unwrap();
        let rate_in_load = messages as f64 / seconds;
        let turn = Turn {
            rate: messages as f64 / (seconds + deferred),
            rate_in_load,
            seconds,
            deferred,
            restless: !rests,
            others: 0.0,
            server,
            client,
            device,
            sync_micros: None,
            upkeep: during.unwrap_or_else(|| of.upkeep_since(before)),
            confirm: waits(&mut sent.confirms),
            way: ways
                .get_mut(early * self.row.deliveries()..)
                .filter(|_| kind != Kind::Drain)
                .and_then(waits),
            late: waits(&mut sent.late),
            behind: sent.cut_short || rate_in_load < KEPT * self.row.rate as f64,
        };
        Ok((turn, left))
    }
}
