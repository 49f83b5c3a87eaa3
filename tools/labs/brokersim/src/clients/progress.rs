//! While all nodes but one are well, the workers of those nodes get their jobs.

use super::{declare, fill, receive};
use crate::cluster::{Cluster, client};
use crate::os::{self, Cut};
use crate::wait;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The longest wait for a job, from the last change of the faults on.
pub(crate) const WAIT_MAX_MS: u64 = 15_000;
const LOOK_MS: u64 = 100;
/// They get different shards.
const QUEUES: [&str; 3] = ["progress-0", "progress-1", "progress-2"];

/// The workers end when this is dropped.
pub(crate) async fn start(cluster: &Rc<Cluster>) -> JoinSet<()> {
    for queue in QUEUES {
        declare(queue, serde_json::json!({})).await;
        fill(queue, 30).await;
    }
    let mut workers = JoinSet::new();
    for node in &cluster.nodes {
        workers.spawn_local(work(cluster.clone(), node.machine));
    }
    workers
}

/// It acknowledges nothing, so there is always a job, also on full disks.
async fn work(cluster: Rc<Cluster>, machine: usize) {
    let mut client = client(machine);
    client.conn.patience = Duration::from_secs(6);
    for queue in QUEUES.into_iter().cycle().skip(machine) {
        tokio::select! {
            () = async { while receive(&mut client, queue, 1, 1_000).await.is_empty() {} } => {}
            () = overdue(&cluster, machine) => panic!("a majority is well, and the worker of machine {machine} gets no job of {queue}"),
        }
        wait::millis(1_000).await;
    }
}

async fn overdue(cluster: &Cluster, machine: usize) {
    let (mut waited, mut before) = (0, Vec::new());
    while waited < WAIT_MAX_MS {
        wait::millis(LOOK_MS).await;
        let unwell =
            cluster.nodes.iter().filter(|node| !node.is_well()).map(|node| [node.machine; 2]);
        let cuts = os::with(|os| os.net.cuts.clone()).into_iter();
        let faults =
            Vec::from_iter(unwell.chain(
                cuts.map(|(Cut::Packets(from, to) | Cut::Connections(from, to))| [from, to]),
            ));
        waited =
            if faults == before && must_serve(machine, &faults) { waited + LOOK_MS } else { 0 };
        before = faults;
    }
}

/// Whether one other machine explains all faults, and this one does not. Each fault names the machines that may be to blame.
fn must_serve(machine: usize, faults: &[[usize; 2]]) -> bool {
    let explains = |suspect: &usize| faults.iter().all(|fault| fault.contains(suspect));
    faults.first().is_none_or(|first| first.iter().any(explains) && !explains(&machine))
}
