//! Checks of shared syncs, and of what earlier versions have left in a shard's log, that each catch a planted fault (`tests/failpoints.rs`).

use crate::clock::Clock;
use crate::common::Journal;
use crate::common::{ack, ask, declare, disk, message, name, on_disk, publish, receive, text};
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Fault as Bad, NothingPersisted, OpKind, Reached, SimFileSystem, What};
use plimsoll::{Log, NewRecord, Node, Offset, Size, WriteClass};
use plimsoll_broker_core::api::{Band, Fault, NewMessage, QueueId};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, StartError};
use plimsoll_broker_core::event::{Entry, YoungEntry};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const SOON: Duration = testkit::PATIENCE;

/// A disk and a clock for brokers that always use the journal.
pub struct Machine {
    pub fs: SimFileSystem,
    pub clock: Arc<Clock>,
}

impl Machine {
    /// Starts a broker with the queues `jobs` and `mail`, both of shard 1.
    pub async fn new(set: impl FnOnce(&mut BrokerOptions)) -> (Self, Broker) {
        let machine = Self { fs: disk(1), clock: Arc::default() };
        let mut options = machine.options();
        set(&mut options);
        let broker = Broker::start(options).await.unwrap();
        for queue in ["jobs", "2", "3", "4", "5", "6", "7", "8", "mail"] {
            declare(&broker, &name(queue)).await;
        }
        (machine, broker)
    }

    /// As an earlier version has left it: `jobs` has one message in its own log, and so many more in the log of its shard. Each has its
    /// text as its idempotency key. Gives the texts as [`drain`] would.
    pub async fn with_unmoved(count: usize, len: usize) -> (Self, Vec<String>) {
        let all = Vec::from_iter((0..=count).map(|nth| nth.to_string()));
        let stopped_with = async |texts: &[String]| {
            let (machine, broker) = Self::new(|_| ()).await;
            for texts in texts.chunks(32) {
                let keyed = |text: &String| NewMessage {
                    key: Some(text.clone()),
                    ..message(&format!("{text:len$}"))
                };
                broker.publish(&name("jobs"), texts.iter().map(keyed).collect()).await.unwrap();
            }
            broker.stop().await;
            machine
        };
        let (machine, model) = (stopped_with(&all[..1]).await, stopped_with(&all).await);
        let (_model, lane) = model.open("broker/queue/0000000000000001/4");
        let mut reader = lane.read_from(Offset(1)).unwrap();
        let entries = std::iter::from_fn(|| reader.next().unwrap())
            .map(|record| YoungEntry::Publish { queue: QueueId(1), band: Band::DEFAULT, record });
        let (node, events) = machine.open("broker/events/01");
        for entry in [YoungEntry::Oldest(events.tail())].into_iter().chain(entries) {
            let mut bytes = Vec::new();
            Entry::Young(entry).encode(&mut bytes);
            events.publish(WriteClass::Publish, &[NewRecord::new(&bytes)]).unwrap();
        }
        node.close().unwrap();
        (machine, all)
    }

    fn open(&self, log: &str) -> (Node, Log) {
        self.fs.process_death();
        let node = Node::builder("/data").options(self.options().node).keep_reserve();
        let node = node.file_system(Arc::new(self.fs.process())).open().unwrap();
        let mut small = plimsoll::LogOptions::default();
        small.small = true;
        let log = node.open_log(&log.parse().unwrap(), small).unwrap();
        (node, log)
    }

    pub async fn start(&self) -> Result<Broker, StartError> {
        Broker::start(self.options()).await
    }

    fn options(&self) -> BrokerOptions {
        let mut options = on_disk(&self.fs.process());
        Journal::Always.set(&mut options.node);
        options.clock = Some(Arc::<Clock>::clone(&self.clock));
        let pool = &mut options.node.limits.pool;
        (pool.kept_back, pool.budget_cap, pool.prepared) = (Size(512 << 10), Size(0), 0);
        pool.kept_back_share = plimsoll::types::Fraction::percent(25);
        options
    }

    pub async fn after_power_cut(&self) -> Result<Broker, StartError> {
        self.fs.power_cut(&mut NothingPersisted);
        self.fs.clear_faults();
        self.start().await
    }

    /// Lets so many minutes pass, and the owner of shard 1 see each. A leap makes the disk's sample old, which counts as soft.
    pub async fn pass(&self, broker: &Broker, minutes: u32) {
        for _ in 0..minutes {
            self.clock.advance(Duration::from_secs(60));
            broker.show(&name("mail")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }

    /// The log of `jobs` gets no file any more.
    pub fn break_jobs(&self) {
        self.fs
            .inject(Bad::nth(OpKind::Rename, 0, What::Errno(5)).on("0000000000000001/").forever());
    }

    pub fn files(&self, log: &str) -> Vec<PathBuf> {
        let mut files = self.fs.files();
        files.retain(|file| {
            file.to_str().is_some_and(|file| file.contains(log) && file.ends_with(".seg"))
        });
        files.sort();
        files
    }

    /// Lets minutes pass until the log of shard 1 has at most so many files.
    pub async fn shrink(&self, broker: &Broker, most: usize) {
        for _ in 0..600 {
            if self.files("events/01").len() <= most {
                return;
            }
            self.pass(broker, 1).await;
        }
        panic!("{:?}", self.files("events/01"));
    }

    /// Takes all free space at once.
    pub async fn fill_disk(&self, broker: &Broker) {
        while broker.nodes()[0].stats().pools.iter().any(|pool| pool.kept_back_missing > 0) {
            tokio::task::yield_now().await;
        }
        self.fs.set_capacity(Some(self.fs.used()));
        while broker.nodes()[0].pressure().level < plimsoll::Level::Reserve {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Kills the broker, and renames a file.
    pub fn rename(&self, from: &Path, to: &Path) {
        self.fs.process_death();
        let fs = self.fs.process();
        fs.rename(from, to).unwrap();
        [from, to].iter().for_each(|file| fs.sync_dir(file.parent().unwrap()).unwrap());
    }
}

/// Receives and acknowledges all that is ready.
pub async fn drain(broker: &Broker, queue: &str) -> Vec<String> {
    let (queue, mut all) = (name(queue), Vec::new());
    while broker.show(&queue).await.unwrap().summary.counts.ready > 0 {
        for one in receive(broker, &queue, 32, Duration::from_millis(100)).await {
            ack(broker, &queue, &one.receipt).await;
            all.push(text(&one).trim_end().to_owned());
        }
    }
    all
}

/// Publishes so many messages of 4,000 bytes, and gives them as [`drain`] would.
pub async fn fill(broker: &Broker, queue: &str, count: usize) -> Vec<String> {
    let all: Vec<_> = (0..count).map(|nth| nth.to_string()).collect();
    for one in &all {
        publish(broker, &name(queue), &format!("{one:4000}")).await;
    }
    all
}

pub async fn a_backlog_survives_moves_that_fail() {
    let (machine, all) = Machine::with_unmoved(80, 4_000).await;
    machine.break_jobs();
    let broker = machine.start().await.unwrap();
    let refused = broker.publish(&name("jobs"), vec![message("more")]).await.unwrap();
    assert!(matches!(refused[0], Err(Fault::Unavailable(_))), "{refused:?}");
    assert!(broker.show(&name("jobs")).await.unwrap().summary.trouble.is_some());
    // Another queue of the shard goes on, and its events call for snapshots.
    fill(&broker, "mail", 20).await;
    assert_eq!(drain(&broker, "mail").await.len(), 20);
    machine.pass(&broker, 10).await;
    let broker = machine.after_power_cut().await.expect("the backlog is there");
    assert_eq!(drain(&broker, "jobs").await, all, "the backlog");
}

/// Waits until so many receives wait for `jobs`.
pub async fn await_receivers(broker: &Broker, count: u64) {
    let all_wait = async {
        loop {
            let consumers = broker.consumers(&name("jobs")).await.unwrap();
            if consumers.iter().map(|consumer| consumer.waiting).sum::<u64>() == count {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SOON, all_wait).await.unwrap();
}

/// A receiver waits, and each step of the publish in turn meets a failed sync or a power cut.
pub async fn a_lease_is_never_durable_without_its_message() {
    let failed = [Reached::Nothing, Reached::Everything, Reached::Some(1)]
        .map(|reached| Err(What::FailedSync { errno: 5, reached }));
    for way in [Journal::Never, Journal::Auto] {
        for fault in failed.into_iter().chain((0..6).map(Ok)) {
            let (machine, broker) = Machine::new(|options| {
                way.set(&mut options.node);
                options.answer_max = Duration::from_secs(3);
            })
            .await;
            let jobs = name("jobs");
            fill(&broker, "jobs", 1).await;
            drain(&broker, "jobs").await;
            let receiver = tokio::spawn({
                let (broker, jobs) = (broker.clone(), jobs.clone());
                async move {
                    let mut received = broker.receive(&jobs, ask(1, SOON)).await.ok()?;
                    received.hand_off.done();
                    received.messages.pop()
                }
            });
            await_receivers(&broker, 1).await;
            let log = if way == Journal::Never { "0000000000000001/" } else { "journal/" };
            match fault {
                Ok(step) => machine.fs.crash_at(machine.fs.ops() + step),
                Err(what) => machine.fs.inject(Bad::nth(OpKind::Sync, 0, what).on(log)),
            }
            let answer = broker.publish(&jobs, vec![message("job")]).await;
            let is_confirmed = answer.is_ok_and(|answers| answers[0].is_ok());
            let delivered = tokio::time::timeout(Duration::from_millis(200), receiver).await;
            let is_delivered = matches!(delivered, Ok(Ok(Some(_))));
            let broker = machine.after_power_cut().await.unwrap();
            let summary = broker.show(&jobs).await.unwrap().summary;
            let (counts, case) = (summary.counts, format!("{way:?}, {fault:?}"));
            assert_eq!(summary.trouble, None, "{case}: a leased message was lost");
            assert!(!is_delivered || counts.in_flight == 1, "{case}: a delivery was lost");
            assert!(!is_confirmed || counts.stored() == 1, "{case}: a publish was lost");
            publish(&broker, &jobs, "next").await;
            assert_eq!(drain(&broker, "jobs").await.last().unwrap(), "next", "{case}");
        }
    }
}
