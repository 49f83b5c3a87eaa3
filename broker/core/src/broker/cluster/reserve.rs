//! Only a shard's leader knows its state, and every replica needs room for its snapshots. So each node asks the others for their claims,
//! and what their reserves can pay for.

use super::Cluster;
use super::calls::Reserve;
use crate::api::Feature;
use crate::logs::SHARDS;
use crate::reserve::{Account, Claim, Shares};
use crate::rpc::{Lane, Method, Peer, Responder};
use crate::share::{MemoryAccount, StateBytes};
use futures_util::future::join_all;
use plimsoll_cluster::id::ShardId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(1);

fn own_shares(cluster: &Cluster, account: &Account) -> Shares {
    let unwritten = |shard: u8| cluster.mirrors.progress(ShardId(shard.into())).unwritten_bytes;
    let mut shares = account.shares();
    shares.unwritten = (0..SHARDS).map(unwritten).sum();
    shares
}

pub(super) fn serve(cluster: &Cluster, responder: Responder) {
    let all = cluster.account.get().map(|account| account.claims()).unwrap_or_default();
    let own = Vec::from_iter(all.into_iter().filter(|(shard, _)| cluster.serves(*shard)));
    let shares = cluster.account.get().map(|account| own_shares(cluster, account));
    responder.finish(Reserve::reply(&(own, shares)), None);
}

async fn ask(cluster: &Cluster, peer: Peer) -> Option<(Vec<(u8, Claim)>, Option<Shares>)> {
    let reply = timeout(EVERY, cluster.rpc.call(&peer, Lane::Other, Reserve::call())).await;
    Reserve::take_reply(&mut reply.ok()?.ok()?).ok()
}

pub(super) async fn run(cluster: Arc<Cluster>, account: Arc<Account>, memory: Arc<MemoryAccount>) {
    cluster.wait_for(Feature::Queues).await;
    let mut reported = StateBytes::default();
    loop {
        let replies = join_all(cluster.peers().into_iter().map(|peer| ask(&cluster, peer))).await;
        account.set_peers(
            own_shares(&cluster, &account),
            replies.iter().flatten().filter_map(|(_, shares)| *shares).reduce(Shares::least),
        );
        let claims = replies.into_iter().flatten().flat_map(|(claims, _)| claims);
        for (shard, claim) in claims.filter(|(shard, _)| !cluster.serves(*shard)) {
            account.set_claim(shard, claim);
        }
        let remote = account
            .claims()
            .into_iter()
            .filter(|(shard, _)| !cluster.serves(*shard) && !planted!("remote_memory_ignored"));
        let remote =
            remote.map(|(_, claim)| claim.memory).fold(StateBytes::default(), StateBytes::plus);
        // The others ask at other moments, so they surely know only what the last round had.
        memory.note_cluster(remote, std::mem::replace(&mut reported, memory.own_state()));
        sleep(EVERY).await;
    }
}
