//! A name leads to another node, or a machine no longer has the directory that the others know.

use crate::cluster::{Cluster, client};
use crate::os;
use crate::wait::{self, done, until};
use fastrand::Rng;
use std::time::Duration;

/// As when pods restart and swap their addresses.
pub(super) async fn stale_names(cluster: &Cluster, chance: &mut Rng) {
    let nodes = cluster.shuffled(chance);
    let lookup = Duration::from_millis([1, 1, 5_000][chance.usize(..3)]);
    say!("names lead to other nodes, and a look-up takes {lookup:?}");
    for (node, other) in nodes.iter().zip(nodes.iter().cycle().skip(1)) {
        node.crash(chance);
        os::with(|os| os.machines[node.machine].name_leads_to = Some(other.machine));
    }
    os::with(|os| os.net.lookup = lookup);
    nodes.iter().for_each(|node| node.start());
    wait::millis(3_000).await;
    say!("names are right again");
    os::with(|os| os.machines.iter_mut().for_each(|machine| machine.name_leads_to = None));
}

/// An old directory is refused. An empty node joins, also in place of the founder.
pub(super) async fn lost_disk(cluster: &Cluster, chance: &mut Rng) {
    let node = if chance.bool() { &cluster.nodes[0] } else { cluster.shuffled(chance)[0] };
    node.crash(chance);
    if chance.u8(..3) > 0 {
        let backup = node.disk.files.snapshot();
        node.start();
        cluster.healthy().await;
        wait::millis(chance.u64(..3_000)).await;
        node.crash(chance);
        say!("machine {} starts from a backup", node.machine);
        node.disk.files.restore(&backup);
        node.state().may_fail = true;
        node.start();
        node.ended("a node with an old directory ends").await;
    }
    wait::millis(chance.u64(..3_000)).await;
    cluster.replace(node).await;
    // The new node has the address at which the old one is not reached.
    wait::millis(6_000).await;
    for node in &cluster.nodes {
        until("a node that was replaced is not taken for its successor", 15, async || {
            let alerts = done(client(node.machine).get("/api/v1/attention").await)?.to_string();
            if alerts.contains("though other nodes do") { Err(alerts) } else { Ok(()) }
        })
        .await;
    }
}
