//! Mirrored logs on three nodes with real sockets and disks, against a model. A stop loses what a crash would: all that is in memory.

use plimsoll::error::{Outcome, Stopped};
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, Offset, WriteClass};
use plimsoll_cluster::Tuning;
use plimsoll_cluster::id::{GroupId, NodeId, ShardId};
use plimsoll_cluster::member::CatchUp;
use plimsoll_cluster::meta::{About, Command, Role};
use plimsoll_cluster::mirror::{Layout, Lead, Mirrors, Replica};
use plimsoll_cluster::net::{Options, Running, Secret};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::asynchronous::until_long;
use tokio::net::TcpListener;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};

const SHARD: ShardId = ShardId(0);
const LONG: Duration = Duration::from_secs(120);
const SNAPSHOT_BYTES: u64 = 30_000;
const LAYOUT: Layout = Layout {
    shards: 1,
    shard_of: |name| name.starts_with("logs/").then_some(SHARD),
    is_small: |name| name.ends_with('0'),
    record_max: 1 << 20,
    replace: |_, _, _| Vec::new(),
    is_substitute: |_| false,
};

fn engine(dir: &Path) -> Node {
    let mut options = NodeOptions::default();
    // Its records repeat a text, and must fill files.
    (options.segment_size, options.compress) = (64 << 10, false);
    Node::open(dir, options).unwrap()
}

struct Host {
    dir: PathBuf,
    address: String,
    engine: Node,
    running: Running<Replica>,
    mirrors: Mirrors,
    tasks: JoinSet<()>,
}

impl Host {
    /// On a new port each time. Snapshots come so often that a node which was away has to fetch.
    async fn start(dir: PathBuf, others: &[Self]) -> Self {
        let (engine, listener) = (engine(&dir), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (mirrors, address) =
            (Mirrors::open(&engine, LAYOUT).unwrap(), listener.local_addr().unwrap().to_string());
        let options = Options {
            about: About::new(address.clone(), String::new()),
            secret: Secret::new(&[b'a'; 32]).unwrap(),
            join: others.iter().map(|other| other.address.clone()).collect(),
            bootstrap: true,
            join_timeout: LONG,
            tuning: Tuning { snapshot_bytes: SNAPSHOT_BYTES, cache_bytes: 0, ..Tuning::default() },
        };
        let of = mirrors.clone();
        let started = Running::start_with(engine.clone(), listener, options, move |shard, copy| {
            of.machine(shard, copy)
        });
        let ((running, mut guests), mut tasks) = (started.await.unwrap(), JoinSet::new());
        let (of, member, serving) = (mirrors.clone(), running.clone(), mirrors.clone());
        tasks.spawn(async move { of.run(&member).await });
        tasks.spawn(async move {
            let mut all = JoinSet::new();
            while let Some((_, guest)) = guests.recv().await {
                all.spawn(serving.clone().serve(guest));
            }
        });
        Self { dir, address, engine, running, mirrors, tasks }
    }

    async fn stop(mut self) -> PathBuf {
        self.running.stop().await;
        self.tasks.shutdown().await;
        self.mirrors.close();
        block_in_place(|| self.engine.close()).unwrap();
        self.dir
    }
}

/// The number of the host that leads, with its lead.
async fn leader(hosts: &[Host]) -> (usize, Lead) {
    let mut found = None;
    let look = async || {
        for (at, host) in hosts.iter().enumerate() {
            found = found.take().or(timeout(Duration::ZERO, host.mirrors.lead(SHARD))
                .await
                .ok()
                .map(|lead| (at, lead)));
        }
        found.is_some()
    };
    until_long("a leader", look).await;
    found.unwrap()
}

/// Waits until all have caught up.
async fn whole(hosts: &[Host]) {
    let holds = async || {
        let view = hosts[0].running.look(plimsoll_cluster::Member::view).await.unwrap();
        let addresses =
            hosts.iter().all(|of| view.nodes.values().any(|node| node.about.address == of.address));
        let is_whole = |group| {
            view.groups.get(&group).is_some_and(|of| {
                of.copies
                    .iter()
                    .filter(|copy| copy.is_voter && copy.matched >= of.committed.index)
                    .count()
                    == 3
            })
        };
        addresses && is_whole(GroupId::Meta) && is_whole(GroupId::Shard(SHARD))
    };
    until_long("three copies", holds).await;
}

/// A record follows from its log and offset. So it is right whether an append with an unknown outcome took effect or not.
fn record(log: &LogName, offset: u64) -> Vec<u8> {
    format!("{log} {offset};").repeat([1, 10, 300][(offset % 3) as usize]).into_bytes()
}

/// What was confirmed of each log.
#[derive(Default)]
struct Model {
    logs: BTreeMap<LogName, Range<u64>>,
    made: u64,
    /// How many random numbers it has drawn.
    draws: u64,
}

impl Model {
    fn below(&mut self, max: u64) -> u64 {
        self.draws += 1;
        fastrand::Rng::with_seed(self.draws).u64(..max)
    }

    /// None if the lead has ended, as it may on a busy machine. Blocks.
    fn change(&mut self, lead: &Lead) -> Option<()> {
        if self.logs.len() < 4 {
            self.made += 1;
            self.logs.insert(LogName::new(&format!("logs/{}", self.made * 5)).unwrap(), 0..0);
        }
        let (nth, choice, count) = (self.below(4), self.below(20), 1 + self.below(12));
        let (name, range) = self.logs.iter_mut().nth(usize::try_from(nth).unwrap())?;
        let log = lead.open(name).ok()?;
        if choice == 0 {
            let name = name.clone();
            self.logs.remove(&name);
            return lead.delete(&name).ok();
        } else if choice < 4 {
            range.start = range.end.min(range.start + count * 3);
            return log.truncate_before(Offset(range.start)).ok();
        }
        let first = log.tail().0;
        let payloads: Vec<_> = (first..first + count).map(|offset| record(name, offset)).collect();
        let records: Vec<_> =
            payloads.iter().map(|payload| NewRecord { headers: b"h", payload }).collect();
        assert_eq!(log.append(&records).ok()?.wait().ok()?.first.0, first);
        range.end = first + count;
        Some(())
    }

    /// None if the lead has ended. Blocks.
    fn check(&self, lead: &Lead) -> Option<()> {
        for (name, range) in &self.logs {
            let read = || {
                let (mut reader, mut next) =
                    (lead.open(name)?.read_from(Offset(range.start))?, range.start);
                let right = |offset: Offset, _, found: NewRecord<'_>| {
                    found.payload == record(name, offset.0)
                };
                while let Some(is_right) = reader.next_with(right)? {
                    next += 1;
                    assert!(is_right && reader.position().0 == next, "{name} before {next}");
                }
                Ok::<_, plimsoll::error::ReadError>(next)
            };
            let end = read();
            if lead.has_ended() {
                return None;
            }
            assert!(
                end.clone().unwrap() >= range.end,
                "{name} ends at {end:?}, and held {range:?}"
            );
        }
        Some(())
    }

    async fn work(&mut self, hosts: &[Host], changes: usize) {
        loop {
            let lead = leader(hosts).await.1;
            if block_in_place(|| {
                self.check(&lead).and_then(|()| (0..changes).try_for_each(|_| self.change(&lead)))
            })
            .is_some()
            {
                return;
            }
        }
    }

    /// Works so that the two hosts drop the entries that the third lacks, however fast the machine is.
    async fn work_past_kept_entries(&mut self, hosts: &[Host], changes: usize) {
        // A leader keeps entries for a copy that it has heard lately.
        until_long("the third is silent", async || {
            let view = hosts[0].running.look(plimsoll_cluster::Member::view).await.unwrap();
            view.nodes.values().any(|node| node.label.is_none())
        })
        .await;
        for _ in 0..changes / 10 {
            self.work(hosts, 10).await;
            // Entries are dropped with a snapshot, and that waits for its records to be written.
            let has_written =
                |of: &Host| of.mirrors.progress(SHARD).unwritten_bytes < SNAPSHOT_BYTES;
            until_long("a snapshot", async || hosts.iter().all(has_written)).await;
        }
    }
}

async fn three(dir: &Path) -> Vec<Host> {
    let mut hosts = vec![Host::start(dir.join("0"), &[]).await];
    hosts[0].running.request(Command::AddShard(SHARD, NodeId(1))).await.unwrap();
    for name in ["1", "2"] {
        hosts.push(Host::start(dir.join(name), &hosts).await);
    }
    whole(&hosts).await;
    hosts
}

/// Makes the last host lead, so that its copy is what is read.
async fn hand_to_last(hosts: &[Host]) {
    let set = async |role| {
        for host in &hosts[..2] {
            while host.running.request(Command::SetRole(host.running.id(), role)).await.is_err() {}
        }
    };
    set(Role::Draining).await;
    until_long("a handover", async || leader(hosts).await.0 == 2).await;
    set(Role::Active).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn every_copy_has_all_records_after_a_stop_and_after_the_loss_of_its_files() {
    let dir = tempfile::tempdir().unwrap();
    // The founder's own records are there for all.
    let (old, name) = (engine(&dir.path().join("0")), LogName::new("logs/old").unwrap());
    let log = old.open_log(&name, LogOptions::default()).unwrap();
    (0..90).for_each(|offset| {
        _ = log.publish(WriteClass::Publish, &[NewRecord::new(&record(&name, offset))]).unwrap()
    });
    let mut model = Model {
        logs: [(name, log.truncate_before(Offset(40)).unwrap().head.0..90)].into(),
        ..Model::default()
    };
    drop(log);
    old.close().unwrap();
    let mut hosts = three(dir.path()).await;
    hand_to_last(&hosts).await;
    // Away for a short while, for longer than the others keep entries, and without its logs.
    for (changes, loses_files) in [(3, false), (150, false), (40, true), (80, false)] {
        model.work(&hosts, 60).await;
        let away = hosts.remove(leader(&hosts).await.0).stop().await;
        if loses_files {
            std::fs::remove_dir_all(away.join("logs/logs")).unwrap();
        }
        if changes > 10 {
            model.work_past_kept_entries(&hosts, changes).await;
        } else {
            model.work(&hosts, changes).await;
        }
        hosts.push(Host::start(away, &hosts).await);
        until_long("it has caught up", async || {
            let groups = hosts[2].running.look(plimsoll_cluster::Member::catch_up).await.unwrap();
            groups.into_values().eq([CatchUp::Done; 2])
        })
        .await;
        let progress = hosts[2].mirrors.progress(SHARD);
        assert!(progress.lacking == 0 && (changes < 10 || progress.fetched_bytes > 0));
        whole(&hosts).await;
        hand_to_last(&hosts).await;
        model.work(&hosts, 0).await;
    }
    let lead = leader(&hosts).await.1;
    block_in_place(|| {
        lead.logs().iter().for_each(|name| drop(lead.delete(&LogName::new(name).unwrap())))
    });
    for host in &hosts {
        let is_empty = async || {
            host.engine
                .logs()
                .is_ok_and(|all| all.iter().all(|name| !name.as_str().starts_with("logs/")))
        };
        until_long("all files are deleted", is_empty).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_an_append_is_unknown_or_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = three(dir.path()).await;
    let (at, lead) = leader(&hosts).await;
    let (_alone, name) = (hosts.remove(at), LogName::new("logs/a").unwrap());
    let log = lead.open(&name).unwrap();
    let append = || log.try_append(None, &[NewRecord::new(b"x")]);
    append().unwrap().await.unwrap();
    for host in hosts {
        host.stop().await;
    }
    let Ok(sent) = append() else { return assert!(lead.has_ended()) };
    sleep(Duration::from_millis(100)).await;
    // It waits behind the first, and never leaves this node.
    if let Ok(held) = append() {
        assert_eq!(held.await.unwrap_err().outcome, Outcome::NotWritten);
        assert_eq!(sent.await.unwrap_err().outcome, Outcome::Unknown);
    }
    assert!(matches!(log.stopped(), Some(Stopped::ReadOnly(_))) && log.durable() == Offset(1));
}
