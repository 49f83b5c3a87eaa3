//! Random faults that overlap. None destroys what was synced, so any number of nodes may be struck.

use crate::clients::{progress::WAIT_MAX_MS, queues::note_return};
use crate::cluster::{Cluster, Partition, both_ways};
use crate::node::Node;
use crate::os::{self, Cut};
use crate::wait::{self, until};
use fastrand::Rng;
use serde_json::json;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::JoinSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Fault {
    Crash,
    Stop,
    Pause,
    Partition,
    BrokenLink,
    OneWay,
    HangingDisk,
    FullDisk,
    Drain,
    Move,
    Reset,
    Clock,
    SlowNode,
    SlowDisk,
    SlowLink,
}

impl Fault {
    /// One in so many runs of a single broker has it. None if it needs a cluster.
    pub(crate) fn odds_alone(self) -> Option<u8> {
        match self {
            Self::Crash | Self::Stop => Some(2),
            Self::FullDisk => Some(4),
            Self::Pause | Self::HangingDisk | Self::Reset | Self::Clock => Some(8),
            Self::SlowNode | Self::SlowDisk => Some(8),
            _ => None,
        }
    }
}

pub(super) async fn storm(cluster: &Rc<Cluster>, faults: &[Fault], chance: &mut Rng) {
    let mut running = JoinSet::new();
    for _ in 0..chance.u8(3..10) {
        wait::millis(span(chance) / 2).await;
        let (fault, count) =
            (*chance.choice(faults).unwrap(), [1, 1, 2, cluster.nodes.len()][chance.usize(..4)]);
        running.spawn_local(strike(cluster.clone(), fault, count, span(chance), chance.fork()));
    }
    running.join_all().await;
}

/// One fault on one node, for longer than the workers of the others may wait.
pub(super) async fn outage(cluster: &Rc<Cluster>, faults: &[Fault], chance: &mut Rng) {
    let fault = *chance.choice(faults).unwrap();
    strike(cluster.clone(), fault, 1, WAIT_MAX_MS + 3_000, chance.fork()).await;
}

/// Milliseconds: less than an election takes, about as long, or longer than requests wait.
fn span(chance: &mut Rng) -> u64 {
    let most = [300, 2_500, 2_500, 7_000][chance.usize(..4)];
    chance.u64(..most)
}

/// It strikes up to `count` nodes for `span` milliseconds.
async fn strike(cluster: Rc<Cluster>, fault: Fault, count: usize, span: u64, mut chance: Rng) {
    let nodes = cluster.shuffled(&mut chance);
    let (node, one) = (nodes[0], nodes[0].machine);
    let some = &nodes[..count.min(nodes.len())];
    let for_span = async |_: Partition| wait::millis(span).await;
    match fault {
        Fault::Stop | Fault::Pause if !node.claim() => {}
        Fault::Crash => {
            let some = Vec::from_iter(some.iter().filter(|node| node.claim()));
            some.iter().for_each(|node| node.crash(&mut chance));
            wait::millis(span).await;
            for node in some {
                node.start();
                node.release();
                wait::millis(chance.u64(..500)).await;
            }
        }
        Fault::Stop => {
            node.stop().await;
            wait::millis(span).await;
            node.start();
            node.release();
        }
        Fault::Pause => {
            say!("machine {one} is paused for {span} ms");
            os::with(|os| os.machines[one].is_paused = true);
            wait::millis(span).await;
            os::with(|os| os.machines[one].is_paused = false);
            note_return();
            node.release();
        }
        Fault::Partition => for_span(cluster.isolate(&nodes[..count.min(nodes.len() / 2)])).await,
        Fault::BrokenLink => for_span(Partition::new(both_ways(one, nodes[1].machine))).await,
        Fault::OneWay => {
            let cut = [Cut::Packets, Cut::Connections][chance.usize(..2)];
            let (is_outward, others) = (chance.bool(), &nodes[1..=chance.usize(1..nodes.len())]);
            let one_way = |of: &&Node| match is_outward {
                true => cut(one, of.machine),
                false => cut(of.machine, one),
            };
            for_span(Partition::new(others.iter().map(one_way))).await;
        }
        Fault::HangingDisk => {
            say!("the disk of machine {one} hangs for {span} ms");
            node.disk.device.hangs.fetch_add(1, Relaxed);
            wait::millis(span).await;
            node.disk.device.hangs.fetch_sub(1, Relaxed);
        }
        Fault::FullDisk => {
            // Nothing, or a little less than the levels hard and soft begin at.
            let left = [0, 0, 8 << 20, 20 << 20][chance.usize(..4)];
            hold_full(some, left, wait::millis(2 * span)).await;
        }
        Fault::Drain => drain(&cluster, node, wait::millis(span)).await,
        Fault::Move => cluster.move_replica(chance.usize(..8), &mut chance).await,
        Fault::Clock => cluster.set_clock(node, &mut chance),
        Fault::SlowNode => {
            let busy_ms = chance.u64(5..100);
            say!("the threads of machine {one} wait up to {busy_ms} ms, for {span} ms");
            os::with(|os| os.machines[one].busy_ms += busy_ms);
            wait::millis(span).await;
            os::with(|os| os.machines[one].busy_ms -= busy_ms);
        }
        Fault::SlowDisk => {
            let slow_ms = chance.u64(20..700);
            say!("the syncs of machine {one} take {slow_ms} ms, for {span} ms");
            node.disk.device.slow_ms.fetch_add(slow_ms, Relaxed);
            wait::millis(span).await;
            node.disk.device.slow_ms.fetch_sub(slow_ms, Relaxed);
        }
        Fault::SlowLink => {
            let latency_ms = chance.u64(20..700);
            say!("the packets of machine {one} take {latency_ms} ms, for {span} ms");
            os::with(|os| os.machines[one].latency_ms += latency_ms);
            wait::millis(span).await;
            os::with(|os| os.machines[one].latency_ms -= latency_ms);
        }
        Fault::Reset => {
            say!("the connections of machine {one} are reset");
            os::with(|os| os.reset_connections(one));
        }
    }
}

/// Another program takes all but `left` bytes of these disks, and all that is freed, until `work` ends.
pub(super) async fn hold_full(nodes: &[&Node], left: u64, work: impl Future<Output = ()>) {
    let machines = Vec::from_iter(nodes.iter().map(|node| node.machine));
    say!("the disks of machines {machines:?} are held at {left} bytes");
    let fill = async {
        loop {
            nodes.iter().for_each(|node| node.disk.fill(left));
            wait::millis(100).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = fill => {}
    }
    say!("the disks of machines {machines:?} have space again");
    nodes.iter().for_each(|node| node.disk.free());
}

pub(super) async fn drain(cluster: &Cluster, node: &Node, meanwhile: impl Future<Output = ()>) {
    let which = json!({ "node": node.state().number });
    let _ = cluster.change("drain", which.clone()).await;
    meanwhile.await;
    until("a drain is ended", 120, async || cluster.change("activate", which.clone()).await).await;
}
