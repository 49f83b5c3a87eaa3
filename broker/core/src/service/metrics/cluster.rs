//! A node's part in its cluster. Only a shard's owner reports it, so that sums over all nodes count it once.

use super::Text;
use crate::broker::Cluster;
use crate::service::Service;
use std::sync::atomic::Ordering::Relaxed;

pub(super) async fn write(text: &mut Text, service: &Service, cluster: &Cluster) {
    let view = service.broker.cluster_view().await;
    text.single("cluster_node", "gauge", "This node's number.", cluster.node());
    let help = "1 while this node reaches a majority, and takes requests.";
    text.single("cluster_serving", "gauge", help, u8::from(view.trouble.is_none()));
    text.single("cluster_nodes", "gauge", "Nodes that have not left.", view.nodes.len());
    let alive = view.nodes.iter().filter(|node| node.level.is_some()).count();
    text.single("cluster_nodes_alive", "gauge", "Nodes that this one hears, with itself.", alive);
    let is_slow = view.nodes.iter().any(|of| Some(of.node) == view.node && of.slow.is_some());
    let help = "1 while this node is much slower than the others.";
    text.single("cluster_slow", "gauge", help, u8::from(is_slow));
    let unowned = view.shards.iter().filter(|shard| shard.owner.is_none()).count();
    text.single("cluster_shards_without_owner", "gauge", "Shards that nobody serves.", unowned);
    let owned = || view.shards.iter().filter(|shard| shard.owner == view.node);
    text.family(
        "shard_term",
        "gauge",
        "Of the shards that this node owns. It rises with each takeover.",
    );
    for shard in owned() {
        text.sample("shard_term", &[("shard", &shard.shard.to_string())], shard.term.unwrap_or(0));
    }
    let copies = || {
        owned().flat_map(|shard| {
            shard.copies.iter().map(|copy| (shard.shard.to_string(), copy.node.to_string(), copy))
        })
    };
    text.family(
        "copy_in_sync",
        "gauge",
        "1 if a copy of those shards is in sync. `trouble` says what is wrong with it.",
    );
    for (shard, node, copy) in copies() {
        let labels = [
            ("shard", &*shard),
            ("node", &node),
            ("trouble", copy.trouble.as_deref().unwrap_or("none")),
        ];
        text.sample("copy_in_sync", &labels, u8::from(copy.in_sync));
    }
    text.family("copy_lag_entries", "gauge", "Committed entries that such a copy lacks.");
    for (shard, node, copy) in copies() {
        text.sample(
            "copy_lag_entries",
            &[("shard", &shard), ("node", &node)],
            copy.lag.unwrap_or(0),
        );
    }
    let lacking: u64 = cluster.catching_up().await.iter().map(|(_, of)| of.records).sum();
    text.single("catch_up_records", "gauge", "Records that this node still has to fetch.", lacking);
    let (fetched, unwritten) = cluster.bytes();
    text.single("catch_up_bytes_total", "counter", "Bytes that this node has fetched.", fetched);
    let help =
        "Bytes that are durable in the logs of groups, and wait in memory for their own logs.";
    text.single("cluster_unwritten_bytes", "gauge", help, unwritten);
    let help = "Requests that this node has passed on to an owner.";
    text.single("requests_passed_on_total", "counter", help, service.forwarded.load(Relaxed));
}
