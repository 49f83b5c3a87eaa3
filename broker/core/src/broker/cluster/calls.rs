//! Joins the [RPC](crate::rpc) to the cluster's connections.

use super::legacy::{self, Versions};
use super::{Cluster, courier, lending, lock, reserve, tallies};
use crate::rpc::{self, Handler, Io, Network, Packet, Peer, Responder};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use plimsoll_cluster::id::NodeId;
use plimsoll_cluster::mirror::Replica;
use plimsoll_cluster::net::{Guest, Purpose, Running};
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

#[derive(Debug)]
pub(super) struct Dialer(pub(super) Running<Replica>, pub(super) Versions);

impl Network for Dialer {
    fn connect(&self, peer: &Peer) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let (running, versions, peer) = (self.0.clone(), self.1.clone(), peer.clone());
        Box::pin(async move {
            let visit = running.visit_node(NodeId(peer.node), &peer.address, Purpose::Requests);
            let visit = visit.await?;
            match versions.note(&peer, &visit) {
                true => Ok(Box::new(visit) as Box<dyn Io>),
                false => Err(io::Error::other("it runs an earlier version")),
            }
        })
    }
}

impl Cluster {
    /// Sets who answers the calls that other nodes forward for their clients.
    pub(crate) fn set_service(&self, service: Weak<dyn Handler>) {
        *lock(&self.service) = Some(service);
    }
}

impl Handler for Cluster {
    fn handle(self: Arc<Self>, call: Packet, responder: Responder) -> BoxFuture<'static, ()> {
        if call.peek() == Some(courier::METHOD.as_bytes()) {
            return Box::pin(courier::serve(self, call, responder));
        }
        if call.peek() == Some(lending::METHOD.as_bytes()) {
            return Box::pin(lending::serve(self, call, responder));
        }
        if call.peek() == Some(tallies::METHOD.as_bytes()) {
            return Box::pin(tallies::serve(self, call, responder));
        }
        if call.peek() == Some(reserve::METHOD.as_bytes()) {
            return Box::pin(async move { reserve::serve(&self, responder) });
        }
        let service = lock(&self.service).as_ref().and_then(Weak::upgrade);
        match service {
            Some(service) => service.handle(call, responder),
            None => Box::pin(async { responder.refuse("it serves no clients now") }),
        }
    }
}

/// Serves the connections that other nodes open.
pub(super) async fn accept(
    mut incoming: mpsc::Receiver<(Purpose, Guest)>,
    cluster: Arc<Cluster>,
    legacy_connections: mpsc::Sender<Guest>,
) {
    let mut served = JoinSet::new();
    while let Some((purpose, guest)) = incoming.recv().await {
        while served.try_join_next().is_some() {}
        let cluster = Arc::clone(&cluster);
        match purpose {
            Purpose::Fetch => drop(served.spawn(cluster.mirrors.clone().serve(guest))),
            Purpose::Requests if legacy::has_rpc(&guest) => {
                served.spawn(rpc::serve(Box::new(guest), cluster));
            }
            Purpose::Requests => drop(legacy_connections.try_send(guest)),
            // Its node hears of a failure when the connection ends.
            Purpose::Transfers => {
                served.spawn(legacy::serve_transfers(cluster, guest).map(drop));
            }
        }
    }
}
