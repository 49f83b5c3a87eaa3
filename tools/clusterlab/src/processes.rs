//! Three real processes, with real sockets and disks, under load. They are killed, stopped and cut off, and tell what they apply and confirm.

use crate::chain::{self, Chain, STEPS, Step};
use crate::chance::Chance;
use crate::namespaces::{self, Namespaces};
use crate::oracle::Oracle;
use crate::speed::Forgetful;
use bytes::Bytes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use plimsoll::{Node, NodeOptions};
use plimsoll_cluster::id::{GroupId, NodeId, Position, ShardId};
use plimsoll_cluster::member::Class;
use plimsoll_cluster::meta::{About, Command};
use plimsoll_cluster::net::{Options, Purpose, Running, Secret};
use plimsoll_cluster::{Machine, Member, Tuning};
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

pub(crate) const SHARD: ShardId = ShardId(0);
const SECOND: Duration = Duration::from_secs(1);
const WRITERS: u64 = 8;

/// One node of a run.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeArgs {
    dir: PathBuf,
    /// Its entries have ids from here on.
    first_id: u64,
    address: String,
    join: Vec<String>,
}

/// It prints each step at once, since the process may be killed at any time.
#[derive(Debug, Default)]
struct Telling(Chain);

impl Machine for Telling {
    fn restore(&mut self, at: Position, state: &Bytes) -> Result<(), String> {
        self.0.restore(at, state)
    }

    fn apply(&mut self, at: Position, data: &Bytes) -> Result<(), String> {
        self.0.apply(at, data)?;
        for Step { at, id, before, after, .. } in STEPS.take() {
            println!("applied {} {} {id} {before} {after}", at.index, at.term);
        }
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        self.0.snapshot()
    }
}

/// Starts a node on this machine. The one that founds the cluster adds the shard.
pub(crate) async fn start<M: Machine + Default + Send + 'static>(
    engine: Node,
    address: &str,
    join: Vec<String>,
    tuning: Tuning,
) -> (Running<M>, String) {
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    let (address, founds) = (listener.local_addr().unwrap().to_string(), join.is_empty());
    let about = About::new(address.clone(), String::new());
    let secret = Secret::new(b"only for the nodes of the cluster lab").unwrap();
    let options = Options { about, secret, join, join_timeout: 60 * SECOND, tuning };
    let node = Running::start(engine, listener, options).await.unwrap();
    if founds {
        let _ = node.request(Command::AddShard(SHARD, node.id())).await;
    }
    (node, address)
}

/// The simulator has no connections, so this scene has a real node. It calls node 2 at its own address.
pub(crate) fn stale_name() -> Option<Duration> {
    let dir = tempfile::tempdir().unwrap();
    let engine = Node::open(dir.path(), NodeOptions::default()).unwrap();
    crate::runtime().block_on(async {
        let (node, address) =
            start::<Forgetful>(engine, "127.0.0.1:0", Vec::new(), Tuning::default()).await;
        let why = loop {
            match node.visit_node(NodeId(2), &address, Purpose::Fetch).await.err() {
                // The machine is busy.
                Some(why) if why.kind() == ErrorKind::TimedOut => {}
                why => break why.map(|why| why.to_string()),
            }
        };
        assert!(why.as_deref() == Some("it is node 1, and not node 2"), "it is taken for node 2");
        node.stop().await;
    });
    None
}

/// Both groups have three voters.
pub(crate) fn is_whole<M: Machine + Default>(member: &Member<M>) -> bool {
    let groups = member.view().groups;
    let voters =
        |group| groups.get(&group).map(|of| of.copies.iter().filter(|of| of.is_voter).count());
    member.meta().shards.get(&SHARD).is_some_and(|of| of.reached == of.epoch)
        && [GroupId::Meta, GroupId::Shard(SHARD)].map(voters) == [Some(3); 2]
}

/// Runs until its standard input ends. It proposes whenever it leads.
pub(crate) async fn node(NodeArgs { dir, first_id, address, join }: NodeArgs) {
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    let mut options = NodeOptions::default();
    options.segment_size = 1 << 20;
    // Small, so that nodes which come back need reads from the disk, or snapshots.
    let tuning = Tuning { snapshot_bytes: 2 << 20, cache_bytes: 100_000, ..Tuning::default() };
    let (node, _) =
        start::<Telling>(Node::open(dir, options).unwrap(), &address, join, tuning).await;
    for writer in 0..WRITERS {
        let node = node.clone();
        tokio::spawn(async move {
            for id in (first_id + writer..).step_by(WRITERS as usize) {
                if let Ok(at) =
                    node.propose(SHARD, Class::Acknowledge, chain::entry(SHARD, id, 1_000)).await
                {
                    println!("confirmed {} {} {id}", at.index, at.term);
                }
                tokio::time::sleep(SECOND / 100).await;
            }
        });
    }
    while node.look(is_whole).await != Some(true) {
        tokio::time::sleep(SECOND / 20).await;
    }
    println!("whole");
    node.ended().await;
}

/// What the nodes have printed.
#[derive(Debug, Default)]
struct Told {
    steps: Vec<Step>,
    confirmed: Vec<(Position, u64)>,
    /// The last index that each node has applied.
    applied: [u64; 3],
    is_whole: bool,
    /// Who confirmed last, and when.
    last: Option<(usize, Instant)>,
    longest: Duration,
}

impl Told {
    fn take(&mut self, node: usize, line: &str) {
        let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
        match numbers[..] {
            [index, term, id, before, after] => {
                self.steps.push(Step {
                    shard: SHARD,
                    at: Position { index, term },
                    id,
                    before,
                    after,
                });
                self.applied[node] = index;
            }
            [index, term, id] => {
                self.confirmed.push((Position { index, term }, id));
                let last = self.last.replace((node, Instant::now())).filter(|_| self.is_whole);
                self.longest =
                    self.longest.max(last.map_or(Duration::ZERO, |(_, at)| at.elapsed()));
            }
            _ => self.is_whole |= line == "whole",
        }
    }
}

struct Nodes<'a> {
    dir: &'a Path,
    network: Option<&'a Namespaces>,
    addresses: [String; 3],
    children: [Option<(Child, JoinHandle<()>)>; 3],
    starts: u64,
    told: Arc<Mutex<Told>>,
}

impl Nodes<'_> {
    fn start(&mut self, node: usize) {
        self.starts += 1;
        let program = std::env::current_exe().unwrap();
        let mut command = std::process::Command::new(&program);
        if let Some(network) = self.network {
            command = network.command(node);
            command.arg(program);
        }
        command
            .arg("node")
            .arg(self.dir.join(node.to_string()))
            .arg((self.starts << 40).to_string());
        command.arg(&self.addresses[node]).args(&self.addresses[..node]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (lines, told) =
            (BufReader::new(child.stdout.take().unwrap()).lines(), self.told.clone());
        let read = move || {
            lines.map_while(Result::ok).for_each(|line| told.lock().unwrap().take(node, &line))
        };
        self.children[node] = Some((child, std::thread::spawn(read)));
    }

    fn signal(&self, node: usize, signal: Signal) {
        let (child, _) = self.children[node].as_ref().unwrap();
        kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap();
    }

    fn kill(&mut self, node: usize) {
        if let Some((mut child, reader)) = self.children[node].take() {
            let _ = (child.kill(), child.wait(), reader.join());
        }
    }

    fn wait(&self, complaint: &str, holds: impl Fn(&Told) -> bool) {
        let begun = Instant::now();
        while !holds(&self.told.lock().unwrap()) {
            assert!(begun.elapsed() < 120 * SECOND, "{complaint}");
            sleep(SECOND / 50);
        }
    }

    /// Until all nodes have applied something new.
    fn wait_for_all(&self) {
        let last = self.told.lock().unwrap().applied.into_iter().max().unwrap();
        self.wait("a node does not catch up", |told| {
            told.applied.iter().all(|index| *index > last)
        });
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        (0..3).for_each(|node| self.kill(node));
    }
}

/// Gives a line of figures. A broken promise is a panic.
pub(crate) fn run(seed: u64, time: Duration, network: Option<&Namespaces>) -> String {
    let (dir, mut chance) = (tempfile::tempdir().unwrap(), Chance(seed));
    let addresses = if network.is_some() {
        [0, 1, 2].map(|node| format!("{}:7273", namespaces::host(node)))
    } else {
        // Connections get their ports on 127.0.0.1, so none takes the port of a node that is down.
        let listeners = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.2:0").unwrap());
        listeners.map(|listener| listener.local_addr().unwrap().to_string())
    };
    let (children, told) = Default::default();
    let mut nodes = Nodes { dir: dir.path(), network, addresses, children, starts: 0, told };
    (0..3).for_each(|node| nodes.start(node));
    nodes.wait("the cluster does not form", |told| told.is_whole);
    let (begun, mut faults) = (Instant::now(), 0);
    while begun.elapsed() < time {
        nodes.wait_for_all();
        sleep(chance.millis(0..500));
        let leader = nodes.told.lock().unwrap().last.map(|(node, _)| node);
        let node = leader.filter(|_| !chance.one_in(3)).unwrap_or_else(|| chance.below(3));
        let absence = chance.millis(0..6_000);
        match chance.below(if network.is_some() { 9 } else { 5 }) {
            kind @ 5.. => {
                let [a, b] = [1, 2].map(|step| (node + step) % 3);
                let cuts = [(node, a), (node, b), (a, node), (b, node)];
                // All that it sends, all that it is sent, both, or only one path.
                let cuts = [&cuts[..2], &cuts[2..], &cuts[..], &cuts[..1]][kind - 5];
                cuts.iter().for_each(|(from, to)| network.unwrap().cut(*from, *to));
                sleep(2 * absence);
                cuts.iter().for_each(|(from, to)| network.unwrap().mend(*from, *to));
            }
            0 => {
                (0..3).for_each(|node| nodes.kill(node));
                (0..3).for_each(|node| nodes.start(node));
            }
            1 | 2 => {
                nodes.kill(node);
                sleep(absence);
                nodes.start(node);
            }
            _ => {
                nodes.signal(node, Signal::SIGSTOP);
                sleep(absence);
                nodes.signal(node, Signal::SIGCONT);
            }
        }
        faults += 1;
    }
    let confirmed = nodes.told.lock().unwrap().confirmed.clone();
    let last = confirmed.iter().map(|(at, _)| at.index).max().unwrap();
    nodes.wait("a node does not catch up", |told| told.applied.iter().all(|index| *index > last));
    (0..3).for_each(|node| nodes.kill(node));
    let (mut told, mut oracle) = (nodes.told.lock().unwrap(), Oracle::default());
    told.steps.sort_by_key(|step| step.at.index);
    told.steps.iter().for_each(|step| oracle.applied(*step));
    confirmed.iter().for_each(|(at, id)| oracle.must_stay(SHARD, *at, *id));
    oracle.end();
    let (count, longest) = (confirmed.len(), told.longest.as_secs_f64());
    format!(
        "{faults} faults, {count} confirmed entries, none lost; at most {longest:.2} s without a confirmation"
    )
}
