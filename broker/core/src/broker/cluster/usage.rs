//! Only a shard's leader knows how much of a replica's records is still needed.

use super::Cluster;
use super::calls::NeededBytes;
use crate::broker::usage::{ANSWER_MAX, Needed};
use crate::rpc::{Lane, Method, Peer, Responder};
use futures_util::future::join_all;
use std::sync::Arc;
use tokio::time::timeout;

pub(super) async fn serve(cluster: Arc<Cluster>, responder: Responder) {
    let Ok(inner) = cluster.inner() else { return responder.refuse("it has not started") };
    responder.finish(NeededBytes::reply(&inner.needed_bytes(0).await), None);
}

async fn ask(cluster: &Cluster, peer: Peer) -> Option<Needed> {
    let call = cluster.rpc.call(&peer, Lane::Other, NeededBytes::call());
    NeededBytes::take_reply(&mut timeout(2 * ANSWER_MAX, call).await.ok()?.ok()?).ok()
}

impl Cluster {
    pub(in crate::broker) async fn needed_by_peers(&self) -> Needed {
        let replies = join_all(self.peers().into_iter().map(|peer| ask(self, peer))).await;
        replies.into_iter().flatten().flatten().collect()
    }
}
