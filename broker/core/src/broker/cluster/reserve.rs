//! Only a shard's leader knows its state, and every replica needs room for its snapshots. So each node asks the others for their claims,
//! and what their reserves can pay for.

use super::Cluster;
use super::calls::Reserve;
use crate::reserve::{Account, Claim, Shares};
use crate::rpc::{Lane, Method, Peer, Responder};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(1);

pub(super) fn serve(cluster: &Cluster, responder: Responder) {
    let all = cluster.account.get().map(|account| account.claims()).unwrap_or_default();
    let own = Vec::from_iter(all.into_iter().filter(|(shard, _)| cluster.serves(*shard)));
    let shares = cluster.account.get().map(|account| account.balance().shares());
    responder.finish(Reserve::reply(&(own, shares)), None);
}

/// A node of an earlier version refuses the call.
async fn ask(cluster: &Cluster, peer: Peer) -> Option<(Vec<(u8, Claim)>, Option<Shares>)> {
    let reply = timeout(EVERY, cluster.rpc.call(&peer, Lane::Other, Reserve::call())).await;
    Reserve::take_reply(&mut reply.ok()?.ok()?).ok()
}

pub(super) async fn run(cluster: Arc<Cluster>, account: Arc<Account>) {
    cluster.reaches_format(2).await;
    loop {
        let replies = join_all(cluster.peers().into_iter().map(|peer| ask(&cluster, peer))).await;
        account.set_peers(
            replies.iter().flatten().filter_map(|(_, shares)| *shares).reduce(Shares::least),
        );
        let claims = replies.into_iter().flatten().flat_map(|(claims, _)| claims);
        for (shard, claim) in claims.filter(|(shard, _)| !cluster.serves(*shard)) {
            account.set_claim(shard, claim);
        }
        sleep(EVERY).await;
    }
}
