//! The rows of the table for a cluster.

use super::parts::*;
use super::{Endpoint, Route, Success};
use crate::api::FaultKind;
use crate::http::error::Code;
use crate::http::wire::{MoveRequest, NodeRequest};
use crate::service::ClusterView;

pub(super) const CLUSTER: Route = get(
    "/api/v1/cluster",
    endpoint!(Cluster, ShowNode, cluster::show, Diagnosis),
    "Shows the cluster: its nodes, and the leader and replicas of each shard. A node without a majority answers too.",
    &[ok("The cluster.", json(schema!(ClusterView)))],
);

pub(super) const DRAIN: &str =
    "Moves a node's leaders and replicas to active nodes, as far as possible.";
pub(super) const LEAVE: &str = "Removes a node for good, also a dead one. Its replicas move first, if other nodes can take them.";

const AGREED: &[Success] = &[Success {
    status: 202,
    ..ok(
        "The cluster. It has agreed to the change; replicas move afterwards.",
        json(schema!(ClusterView)),
    )
}];

pub(super) const fn change_node(
    path: &'static str,
    endpoint: Endpoint,
    summary: &'static str,
) -> Route {
    post(path, endpoint, summary, AGREED)
        .body(const { &[json(schema!(NodeRequest))] })
        .errors(&[Code::Fault(FaultKind::Unavailable), Code::Fault(FaultKind::Unknown)])
}

pub(super) const MOVE_COPY: Route = change_node(
    "/api/v1/cluster/move",
    endpoint!(MoveCopy, Administer, cluster::move_copy),
    "Moves a shard's replica to another node, which must be up. Moving a new replica back cancels its move, also while its source is down.",
)
.body(&[json(schema!(MoveRequest))]);
