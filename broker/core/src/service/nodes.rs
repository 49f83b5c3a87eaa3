//! What the server for AMQP needs of a cluster. It has state of its own on each node, and the nodes ask each other about that.

use super::forward::{not_taken, unanswered};
use super::{Error, Service, methods};
use crate::api::Feature;
use crate::broker::Cluster;
use crate::name::QueueName;
use crate::rpc::{Failed, Lane, Method, Packet};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::time::Duration;

impl Service {
    /// In a cluster, waits until this node has a majority.
    ///
    /// # Errors
    /// It had none for seconds.
    pub async fn check_amqp(&self) -> Result<(), Error> {
        if let Some(cluster) = self.broker.cluster() {
            cluster.route(None, Cluster::deadline()).await?;
        }
        self.check_ready()
    }

    /// Whether all nodes have the feature. A single broker has every feature.
    pub async fn has(&self, feature: Feature) -> bool {
        self.broker.has(feature).await
    }

    /// Applies the queues, exchanges and bindings that any node has confirmed.
    ///
    /// # Errors
    /// This node had no majority for seconds.
    pub async fn catch_up(&self) -> Result<(), Error> {
        if self.broker.cluster().is_some() {
            Box::pin(self.broker.catch_up()).await?;
        }
        Ok(())
    }

    /// Whether this node leads a stored queue. A single broker leads all.
    #[must_use]
    pub fn leads(&self, queue: &QueueName) -> bool {
        self.broker.leads(queue)
    }

    /// The shards that this node leads in its cluster.
    #[must_use]
    pub fn led_shards(&self) -> Vec<u8> {
        self.broker.cluster().map(|cluster| cluster.served()).unwrap_or_default()
    }

    /// The other nodes. One that neither this node nor the cluster's majority hears has the time for which that has lasted.
    #[must_use]
    pub fn other_nodes(&self) -> Vec<(u32, Option<Duration>)> {
        self.broker.cluster().map(|cluster| cluster.others()).unwrap_or_default()
    }

    /// Asks another node's [`Amqp::answer`](super::Amqp::answer). None if that node is silent, or not in the cluster.
    ///
    /// # Errors
    /// It has not answered, but may still run.
    pub async fn ask_amqp(
        self: &Arc<Self>,
        node: u32,
        question: Vec<u8>,
    ) -> Result<Option<Bytes>, Error> {
        let Some(cluster) = self.broker.cluster() else { return Ok(None) };
        let call = async {
            let peer = cluster.peers().into_iter().find(|peer| peer.node == node);
            let peer = peer.ok_or_else(|| not_taken(node, "this node does not reach it"))?;
            let mut packet = self.own_caller().packet(methods::Amqp::NAME, None);
            packet.push(question);
            match cluster.rpc.call(&peer, Lane::Other, packet).await {
                Ok(mut reply) => reply.take().map_err(|why| unanswered(node, &why.to_string())),
                Err(Failed::NotDone(why)) => Err(not_taken(node, &why)),
                Err(Failed::Unanswered(why)) => Err(unanswered(node, &why)),
            }
        };
        tokio::select! {
            biased;
            () = cluster.silenced(node) => Ok(None),
            answer = call => Ok(Some(answer?)),
        }
    }
}

pub(super) async fn serve(service: &Service, mut call: Packet) -> io::Result<Packet> {
    let server = service.amqp().ok_or_else(|| io::Error::other("it does not serve AMQP now"))?;
    let (answer, mut reply) = (server.answer(call.take()?), Packet::default());
    tokio::select! {
        biased;
        answer = answer => reply.push(answer?),
        () = service.stopped() => return Err(io::Error::other("it is stopping")),
    }
    Ok(reply)
}
