//! Talks to nodes that have no [RPC](crate::rpc), so that a cluster of version 0.2.0's first release upgrades one node at a time.
//!
//! This module and the two others named `legacy` can go once the cluster's format 2 is required: that refuses such nodes.

use super::courier::{self, Answer, Failure, Question};
use super::{Cluster, lock};
use crate::api::QueueId;
use crate::rpc::{Failed, Lane, Peer};
use crate::task::{Boxed, boxed};
use bytes::Bytes;
use plimsoll_cluster::id::NodeId;
use plimsoll_cluster::net::{CALLS, Guest, Purpose, Visit, receive, send};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// After so long a node without RPC is asked again.
const RECHECK: Duration = Duration::from_secs(5);

/// For each node that was reached: when it was last seen without RPC, or None if it has RPC.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions(Arc<Mutex<BTreeMap<u32, Option<Instant>>>>);

impl Versions {
    /// Notes what a new connection shows, and returns whether its node has RPC.
    pub(super) fn note(&self, peer: &Peer, visit: &Visit) -> bool {
        let has_rpc = visit.get_ref().1.alpn_protocol() == Some(CALLS);
        lock(&self.0).insert(peer.node, (!has_rpc).then(Instant::now));
        has_rpc
    }
}

pub(super) fn has_rpc(guest: &Guest) -> bool {
    guest.get_ref().1.alpn_protocol() == Some(CALLS)
}

impl Cluster {
    /// None if that must be found out.
    pub(crate) fn known_as_legacy(&self, peer: &Peer) -> Option<bool> {
        match lock(&self.versions.0).get(&peer.node)? {
            Some(seen) => (seen.elapsed() < RECHECK).then_some(true),
            None => Some(false),
        }
    }

    /// A node that cannot be reached counts as what it was last.
    pub(crate) async fn is_legacy(&self, peer: &Peer) -> bool {
        if let Some(known) = self.known_as_legacy(peer) {
            return known;
        }
        let _ = self.rpc.connect(peer, Lane::Urgent).await;
        lock(&self.versions.0).get(&peer.node).is_some_and(Option::is_some)
    }

    /// The connections on which such nodes forward HTTP requests. Only the first caller gets them.
    pub(crate) fn take_legacy_connections(&self) -> Option<mpsc::Receiver<Guest>> {
        lock(&self.legacy_connections).take()
    }

    /// Fails if the node has been upgraded.
    pub(crate) fn connect_legacy<'a>(
        &'a self,
        peer: &'a Peer,
        purpose: Purpose,
    ) -> Boxed<'a, io::Result<Visit>> {
        boxed(async move {
            let visit = self.running.visit_node(NodeId(peer.node), &peer.address, purpose).await?;
            match self.versions.note(peer, &visit) && purpose == Purpose::Requests {
                true => Err(io::Error::other("it has just been upgraded")),
                false => Ok(visit),
            }
        })
    }

    /// The body of a successful `GET`, with one more header.
    pub(crate) fn get_legacy<'a>(
        &'a self,
        peer: &'a Peer,
        path: &'a str,
        header: &'a str,
    ) -> Boxed<'a, Option<Bytes>> {
        boxed(async move {
            let mut visit = self.connect_legacy(peer, Purpose::Requests).await.ok()?;
            let request = format!("GET {path} HTTP/1.0\r\nHost: node\r\n{header}\r\n\r\n");
            visit.write_all(request.as_bytes()).await.and(visit.flush().await).ok()?;
            let mut response = Vec::new();
            // TLS may end without its last message. JSON shows by itself whether it is complete.
            let _ = visit.read_to_end(&mut response).await;
            let body = response.windows(4).position(|of| of == b"\r\n\r\n")? + 4;
            (response.get(9..12)? == b"200").then(|| Bytes::from(response).slice(body..))
        })
    }

    pub(super) async fn ask_legacy(
        &self,
        peer: &Peer,
        queue: QueueId,
        question: Question,
    ) -> Result<Result<Answer, Failure>, Failed> {
        let visit = self.connect_legacy(peer, Purpose::Transfers).await;
        let mut visit = visit.map_err(|why| Failed::NotDone(why.to_string()))?;
        let unanswered = |why: io::Error| Failed::Unanswered(why.to_string());
        send(&mut visit, &(queue.0, question)).await.map_err(unanswered)?;
        receive(&mut visit).await.map_err(unanswered)
    }
}

/// Answers the questions of such a node, one at a time, until it leaves.
pub(super) async fn serve_transfers(cluster: Arc<Cluster>, mut guest: Guest) -> io::Result<()> {
    loop {
        let (queue, question) = timeout(courier::PATIENCE, receive(&mut guest)).await??;
        let answer = cluster.answer(QueueId(queue), question).await.map_err(Failure::from);
        timeout(courier::PATIENCE, send(&mut guest, &answer)).await??;
    }
}
