//! In a cluster: the wait for all replicas, and a client that goes straight to each queue's leader.

use crate::server::Server;
use crate::systems::{Client, Consumer, Publisher, System};
use anyhow::{Context, Result};
use async_trait::async_trait;
use futures_util::future::try_join_all;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::time::sleep;

/// How long replicas may take to be made, or to catch up.
const REPLICATED: Duration = Duration::from_secs(150);
const LOOK: Duration = Duration::from_millis(200);

/// The ports of the nodes that serve a queue without a further hop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) publish: u16,
    pub(crate) consume: u16,
}

/// By queue. Empty where the system's own client finds the way.
pub(crate) type Leaders = HashMap<String, Leader>;

/// Waits until each of the queues has a replica on every node.
pub(crate) async fn wait(
    system: &dyn System,
    server: &Server,
    queues: &[String],
) -> Result<Leaders> {
    if server.ports.len() == 1 {
        return Ok(Leaders::new());
    }
    let begun = Instant::now();
    loop {
        match system.replicated(server, queues).await {
            Ok(leaders) => return Ok(leaders),
            Err(_) if begun.elapsed() < REPLICATED => sleep(LOOK).await,
            Err(error) => return Err(error.context("not replicated on every node")),
        }
    }
}

/// A client for so many publishers and consumers, each of which talks to its queue's leader.
pub(crate) async fn connect(
    system: &Arc<dyn System>,
    server: &Server,
    leaders: &Arc<Leaders>,
    users: usize,
) -> Result<Arc<dyn Client>> {
    if leaders.is_empty() {
        return system.connect(&server.ports, users).await;
    }
    let nodes = server.ports.iter().map(|&port| (port, OnceCell::new())).collect();
    Ok(Arc::new(Direct { system: system.clone(), leaders: leaders.clone(), users, nodes }))
}

struct Direct {
    system: Arc<dyn System>,
    leaders: Arc<Leaders>,
    users: usize,
    /// By port. Only nodes that are needed get a connection.
    nodes: HashMap<u16, OnceCell<Arc<dyn Client>>>,
}

impl Direct {
    async fn node(&self, queue: &str, port: fn(&Leader) -> u16) -> Result<&Arc<dyn Client>> {
        let port = port(self.leaders.get(queue).with_context(|| format!("{queue} has no leader"))?);
        let node = self.nodes.get(&port).with_context(|| format!("no node has the port {port}"))?;
        node.get_or_try_init(async || self.system.connect(&[port], self.users).await).await
    }
}

#[async_trait]
impl Client for Direct {
    async fn declare(&self, queue: &str) -> Result<()> {
        anyhow::bail!("this client is for queues that exist, and cannot declare {queue}")
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        self.node(queue, |leader| leader.publish).await?.delete(queue).await
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        self.node(queue, |leader| leader.publish).await?.count(queue).await
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        self.node(queue, |leader| leader.publish).await?.publisher(queue).await
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        self.node(queue, |leader| leader.consume).await?.consumer(queue).await
    }

    async fn close(&self) -> Result<()> {
        let open = self.nodes.values().filter_map(OnceCell::get);
        try_join_all(open.map(|client| client.close())).await.map(drop)
    }
}
