//! Checks of the shard's log that each catch a planted fault (`tests/failpoints.rs`).

use crate::clock::Clock;
use crate::common::{ack, ask, declare, disk, message, name, on_disk, publish, receive, text};
use plimsoll::Size;
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Fault as Bad, NothingPersisted, OpKind, Reached, SimFileSystem, What};
use plimsoll_broker_core::api::{Fault, Verb};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, ShardLog, StartError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const SOON: Duration = testkit::PATIENCE;

/// A disk and a clock for brokers that always use their shards' logs.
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

    fn options(&self) -> BrokerOptions {
        let mut options = on_disk(&self.fs.process());
        options.shard_log = ShardLog::Always;
        options.clock = Some(Arc::<Clock>::clone(&self.clock));
        let pool = &mut options.node.limits.pool;
        (pool.kept_back, pool.budget_cap, pool.prepared) = (Size(512 << 10), Size(0), 0);
        pool.kept_back_share = plimsoll::types::Fraction::percent(25);
        options
    }

    pub async fn after_power_cut(&self) -> Result<Broker, StartError> {
        self.fs.power_cut(&mut NothingPersisted);
        self.fs.clear_faults();
        Broker::start(self.options()).await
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

/// A broker that gets no new file, and whose queue `jobs` is empty and has room in its own log.
async fn without_files() -> (Machine, Broker) {
    let (machine, broker) = Machine::new(|options| {
        options.node.limits.pool.kept_back = Size(0);
        options.answer_max = Duration::from_secs(3);
    })
    .await;
    publish(&broker, &name("jobs"), &" ".repeat(33_000)).await;
    drain(&broker, "jobs").await;
    publish(&broker, &name("mail"), "first").await;
    machine.fs.inject(Bad::nth(OpKind::Create, 0, What::Errno(5)).forever());
    (machine, broker)
}

pub async fn a_refused_publish_reaches_no_log() {
    let (machine, broker) = without_files().await;
    let send = async |queue| {
        let answers =
            broker.publish(&name(queue), vec![message(&format!("{:9000}", "refused"))]).await;
        answers.unwrap().remove(0)
    };
    while send("mail").await.is_ok() {}
    assert!(matches!(send("jobs").await, Err(Fault::Unavailable(_))));
    publish(&broker, &name("jobs"), "last").await;
    let broker = machine.after_power_cut().await.unwrap();
    assert_eq!(drain(&broker, "jobs").await, ["last"]);
}

pub async fn a_backlog_survives_moves_that_fail() {
    let (machine, broker) = Machine::new(|_| ()).await;
    machine.break_jobs();
    let all = fill(&broker, "jobs", 40).await;
    machine.pass(&broker, 20).await;
    let refused = broker.publish(&name("jobs"), vec![message("more")]).await.unwrap();
    assert!(matches!(refused[0], Err(Fault::Unavailable(_))), "{refused:?}");
    assert!(broker.show(&name("jobs")).await.unwrap().summary.trouble.is_some());
    let broker = machine.after_power_cut().await.expect("the backlog is there");
    assert_eq!(drain(&broker, "jobs").await, all, "the backlog");
}

pub async fn a_lost_ack_leaves_its_message_whole() {
    let ((machine, broker), jobs) = (without_files().await, name("jobs"));
    publish(&broker, &jobs, "held").await;
    let held = vec![receive(&broker, &jobs, 1, SOON).await.remove(0).receipt];
    // Events go on until their file is full.
    while crate::common::settle(
        &broker,
        &jobs,
        Verb::Extend(Duration::from_secs(60)),
        held.clone(),
        None,
    )
    .await
    .is_ok()
    {}
    crate::common::settle(&broker, &jobs, Verb::Ack, held, None).await.unwrap_err();
    machine.pass(&broker, 20).await;
    let broker = machine.after_power_cut().await.unwrap();
    let again = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!(again.iter().map(text).collect::<Vec<_>>(), ["held"], "the ack was not durable");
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
    for way in [ShardLog::Never, ShardLog::Auto] {
        for fault in failed.into_iter().chain((0..6).map(Ok)) {
            let (machine, broker) = Machine::new(|options| {
                (options.shard_log, options.answer_max) = (way, Duration::from_secs(3));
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
            let log = if way == ShardLog::Never { "0000000000000001/" } else { "events/01" };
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
