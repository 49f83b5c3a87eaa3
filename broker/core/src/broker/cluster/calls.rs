//! The calls that nodes make for themselves, and the connections that carry the [RPC](crate::rpc).

use super::{Cluster, courier, handoffs, lending, reserve, tallies, usage};
use crate::api::QueueId;
use crate::owner::Leased;
use crate::rpc::{self, Handler, Io, Network, Packet, Peer, Responder, methods};
use crate::{
    rates,
    reserve::{Claim, Shares},
};
use futures_util::future::BoxFuture;
use plimsoll_cluster::id::NodeId;
use plimsoll_cluster::mirror::Replica;
use plimsoll_cluster::net::{Guest, Purpose, Running};
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

methods! { NodeMethod:
    /// The headers and payloads of messages follow the request.
    Transfer = "transfer", (QueueId, courier::Question) => Result<courier::Answer, courier::Failure>;
    /// With a shard's number. Each [question](lending::ask) has its own type of reply.
    Lending = "lending", (u8, lending::Question) => Packet;
    /// For how many microseconds offered deliveries may be passed on. None for no limit.
    Permit = "permit", handoffs::Progress => Option<u64>;
    Undo = "undo", Leased => ();
    Tally = "tally", rates::Cursor => rates::Tally;
    Reserve = "reserve", () => (Vec<(u8, Claim)>, Option<Shares>);
    NeededBytes = "needed_bytes", () => Vec<(u8, u64)>;
}

#[derive(Debug)]
pub(super) struct Dialer(pub(super) Running<Replica>);

impl Network for Dialer {
    fn connect(&self, peer: &Peer) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let (running, peer) = (self.0.clone(), peer.clone());
        Box::pin(async move {
            let visit = running.visit_node(NodeId(peer.node), &peer.address, Purpose::Requests);
            Ok(Box::new(visit.await?) as Box<dyn Io>)
        })
    }
}

impl Cluster {
    /// Sets who answers the calls that other nodes forward for their clients.
    pub(crate) fn set_service(&self, service: Weak<dyn Handler>) {
        *self.service.lock() = Some(service);
    }
}

impl Handler for Cluster {
    fn handle(self: Arc<Self>, call: Packet, responder: Responder) -> BoxFuture<'static, ()> {
        match call.peek().and_then(NodeMethod::named) {
            Some(NodeMethod::Transfer) => Box::pin(courier::serve(self, call, responder)),
            Some(NodeMethod::Lending) => Box::pin(lending::serve(self, call, responder)),
            Some(NodeMethod::Permit) => {
                // At once, so that the words about one offer keep their order.
                handoffs::serve_permit(&self, call, responder);
                Box::pin(async {})
            }
            Some(NodeMethod::Undo) => Box::pin(handoffs::serve_undo(self, call, responder)),
            Some(NodeMethod::Tally) => Box::pin(tallies::serve(self, call, responder)),
            Some(NodeMethod::Reserve) => Box::pin(async move { reserve::serve(&self, responder) }),
            Some(NodeMethod::NeededBytes) => Box::pin(usage::serve(self, responder)),
            None => match self.service.lock().as_ref().and_then(Weak::upgrade) {
                Some(service) => service.handle(call, responder),
                None => Box::pin(async { responder.refuse("it serves no clients now") }),
            },
        }
    }
}

/// Serves the connections that other nodes open.
pub(super) async fn accept(mut incoming: mpsc::Receiver<(Purpose, Guest)>, cluster: Arc<Cluster>) {
    let mut served = JoinSet::new();
    while let Some((purpose, guest)) = incoming.recv().await {
        while served.try_join_next().is_some() {}
        let cluster = Arc::clone(&cluster);
        match purpose {
            Purpose::Fetch => drop(served.spawn(cluster.mirrors.clone().serve(guest))),
            Purpose::Requests => drop(served.spawn(rpc::serve(Box::new(guest), cluster))),
        }
    }
}
