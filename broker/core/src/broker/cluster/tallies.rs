//! Each node asks each other one for what tenants have spent there. The reply waits until it is due.

use super::Cluster;
use super::calls::Tally;
use crate::api::Feature;
use crate::broker::Inner;
use crate::rates::{Heard, Limiter, TALLY_EVERY};
use crate::rpc::{Lane, Method, Packet, Peer, Responder};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Between two calls to a node. With small bursts every publish is urgent.
const PAUSE: Duration = Duration::from_millis(1);
/// After so long a call is made anew, on another connection if its own has gone silent.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) async fn serve(cluster: Arc<Cluster>, mut call: Packet, responder: Responder) {
    let limiter = cluster.inner().map(|of| Arc::clone(&of.settings.limiter));
    let tally = match (limiter, call.take().and_then(|_| Tally::take_request(&mut call))) {
        (Ok(limiter), Ok(cursor)) => limiter.tally(cursor).await,
        _ => None,
    };
    match tally {
        Some(tally) => responder.finish(Tally::reply(&tally), None),
        None => responder.refuse("it has no tally"),
    }
}

async fn ask(cluster: &Cluster, limiter: &Limiter, peer: Peer, mut heard: Heard) -> (u32, Heard) {
    let mut call = Tally::call();
    Tally::put_request(&mut call, &heard.cursor);
    let reply = timeout(PATIENCE, cluster.rpc.call(&peer, Lane::Urgent, call)).await;
    let tally = reply.ok().and_then(|reply| Tally::take_reply(&mut reply.ok()?).ok());
    let pause = if tally.is_some() { PAUSE } else { TALLY_EVERY };
    tally.into_iter().for_each(|tally| limiter.hear(peer.node, &mut heard, tally));
    sleep(pause).await;
    (peer.node, heard)
}

/// Keeps one call to each node that is alive under way, while there are rates.
pub(super) async fn run(cluster: Arc<Cluster>, inner: Arc<Inner>) {
    cluster.wait_for(Feature::Queues).await;
    inner.settings.limiter.begin_tallies();
    let (mut heard, mut asked) = (BTreeMap::<u32, Heard>::new(), BTreeSet::new());
    let mut calls = FuturesUnordered::new();
    loop {
        let peers = if inner.settings.limiter.is_on() { cluster.peers() } else { Vec::new() };
        for peer in peers.into_iter().filter(|peer| asked.insert(peer.node)) {
            let heard = heard.remove(&peer.node).unwrap_or_default();
            calls.push(ask(&cluster, &inner.settings.limiter, peer, heard));
        }
        tokio::select! {
            biased;
            Some((node, now_heard)) = calls.next() => {
                asked.remove(&node);
                heard.insert(node, now_heard);
            }
            () = sleep(TALLY_EVERY) => {}
        }
    }
}
