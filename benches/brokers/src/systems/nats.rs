//! NATS JetStream: a stream in files with durable pull consumers, and `sync_interval: always`.

use super::{Client, Consumer, Publisher, System, arrived, version_of};
use crate::leaders::{Leader, Leaders};
use crate::rows::PREFETCH;
use crate::server::{self, Server};
use anyhow::{Context as _, Error, Result, ensure};
use async_nats::Subject;
use async_nats::jetstream::consumer::{PullConsumer, pull};
use async_nats::jetstream::{self, Context, Message, stream};
use async_trait::async_trait;
use bytes::Bytes;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const GROUP: &str = "workers";
/// A node's name is this and its port.
const NODE: &str = "bench";
const ANSWER: Duration = Duration::from_secs(30);
const PROBE: Duration = Duration::from_secs(3);

struct Nats(PathBuf);

fn can_sync(version: &str) -> bool {
    version.split('.').map_while(|part| part.parse::<u32>().ok()).ge([2, 10])
}

pub(super) fn find() -> Result<Box<dyn System>> {
    let program = server::find("nats-server")?;
    let version = version_of(&program)?;
    ensure!(can_sync(&version), "version {version} cannot sync each message; that needs 2.10");
    Ok(Box::new(Nats(program)))
}

fn settings(server: &Server, node: usize) -> String {
    let (port, data) = (server.ports[node], server.data(node));
    let mut settings = format!(
        "listen: 127.0.0.1:{port}\njetstream {{ store_dir: {data:?}, sync_interval: always }}\n"
    );
    if server.ports.len() > 1 {
        let others =
            server.cluster_ports.iter().filter(|&&port| port != server.cluster_ports[node]);
        let routes: Vec<_> = others.map(|port| format!("\"nats://127.0.0.1:{port}\"")).collect();
        settings += &format!(
            "server_name: {NODE}{port}\ncluster {{ name: bench, listen: 127.0.0.1:{}, routes: [{}] }}\n",
            server.cluster_ports[node],
            routes.join(", "),
        );
    }
    settings
}

async fn open(port: u16, timeout: Duration) -> Result<Context> {
    let mut context = jetstream::new(async_nats::connect(format!("127.0.0.1:{port}")).await?);
    context.set_timeout(timeout);
    Ok(context)
}

/// The port of the leader of a stream or a consumer, if all other nodes follow it.
fn leader_of(group: Option<&stream::ClusterInfo>, nodes: usize) -> Result<u16> {
    let group = group.context("it has no replicas")?;
    let followers = group.replicas.iter().filter(|peer| peer.current && !peer.offline).count();
    ensure!(followers + 1 == nodes, "{followers} followers are current");
    let port = group.leader.as_ref().and_then(|name| name.strip_prefix(NODE)?.parse().ok());
    port.context("it has no leader")
}

#[async_trait]
impl System for Nats {
    async fn start(&self, server: &mut Server) -> Result<()> {
        for node in 0..server.ports.len() {
            let file = format!("nats-{node}.conf");
            std::fs::write(server.dir().join(&file), settings(server, node))?;
            server.spawn(server.command(&self.0, node).args(["--config", &file]))?;
            if server.ports.len() > 1 {
                // One after the other, so that they do not dial each other at the same time.
                server.listens(server.cluster_ports[node]).await?;
            }
        }
        Ok(())
    }

    /// Now and then a new cluster keeps answering "no suitable peers for placement".
    fn stuck_after(&self) -> Option<Duration> {
        Some(Duration::from_secs(20))
    }

    fn version(&self, _: &Server) -> Result<String> {
        version_of(&self.0)
    }

    async fn connect(&self, ports: &[u16], _: usize) -> Result<Arc<dyn Client>> {
        let replicas = ports.len();
        if replicas > 1 {
            // A cluster takes connections before it can place a stream, and may not answer until then.
            let probe = Connected { context: open(ports[0], PROBE).await?, replicas };
            probe.declare("probe").await?;
            probe.delete("probe").await?;
        }
        Ok(Arc::new(Connected { context: open(ports[0], ANSWER).await?, replicas }))
    }

    async fn replicated(&self, server: &Server, queues: &[String]) -> Result<Leaders> {
        let (context, mut leaders) = (open(server.ports[0], ANSWER).await?, Leaders::new());
        let nodes = server.ports.len();
        for queue in queues {
            let stream = context.get_stream(queue).await?;
            let publish = leader_of(stream.cached_info().cluster.as_ref(), nodes)
                .with_context(|| format!("stream {queue}"))?;
            let consume = leader_of(stream.consumer_info(GROUP).await?.cluster.as_ref(), nodes)
                .with_context(|| format!("the consumer of {queue}"))?;
            leaders.insert(queue.clone(), Leader { publish, consume });
        }
        Ok(leaders)
    }
}

struct Connected {
    context: Context,
    /// Of new streams. Their consumers inherit it.
    replicas: usize,
}

impl Connected {
    async fn create(&self, name: &str, stream: stream::Config, groups: &[String]) -> Result<()> {
        let stream = stream::Config {
            name: name.to_owned(),
            storage: stream::StorageType::File,
            num_replicas: self.replicas,
            ..stream
        };
        let stream = self.context.create_stream(stream).await?;
        for group in groups {
            let durable_name = Some(group.clone());
            let group = pull::Config { durable_name, max_ack_pending: -1, ..Default::default() };
            stream.create_consumer(group).await?;
        }
        Ok(())
    }

    async fn create_queue(
        &self,
        queue: &str,
        compression: Option<stream::Compression>,
    ) -> Result<()> {
        // An ack removes its message on the disk. In a plain stream it waits for no sync.
        let retention = stream::RetentionPolicy::WorkQueue;
        let stream = stream::Config { retention, compression, ..Default::default() };
        self.create(queue, stream, &[GROUP.to_owned()]).await
    }
}

#[async_trait]
impl Client for Connected {
    async fn declare(&self, queue: &str) -> Result<()> {
        self.create_queue(queue, None).await
    }

    async fn declare_compressed(&self, queue: &str) -> Result<()> {
        self.create_queue(queue, Some(stream::Compression::S2)).await
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        self.context.delete_stream(queue).await?;
        Ok(())
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        Ok(self.context.get_stream(queue).await?.cached_info().state.messages)
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        Ok(Arc::new(Writer { context: self.context.clone(), subject: queue.to_owned().into() }))
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        self.subscriber(queue, GROUP).await
    }

    async fn declare_topic(&self, topic: &str, subscriptions: &[String]) -> Result<()> {
        self.create(topic, stream::Config::default(), subscriptions).await
    }

    async fn backlog(&self, topic: &str, subscription: &str) -> Result<u64> {
        let info = self.context.get_stream(topic).await?.consumer_info(subscription).await?;
        Ok(info.num_pending + info.num_ack_pending as u64)
    }

    async fn subscriber(&self, topic: &str, subscription: &str) -> Result<Box<dyn Consumer>> {
        let group = self.context.get_consumer_from_stream(subscription, topic).await?;
        Ok(Box::new(Reader { group, stream: None, taken: Vec::new() }))
    }
}

struct Writer {
    context: Context,
    subject: Subject,
}

#[async_trait]
impl Publisher for Writer {
    async fn publish(&self, payloads: Vec<Bytes>) -> Result<()> {
        let mut confirms = Vec::with_capacity(payloads.len());
        for payload in payloads {
            confirms.push(self.context.publish(self.subject.clone(), payload).await?);
        }
        for confirm in confirms {
            confirm.await?;
        }
        Ok(())
    }
}

struct Reader {
    group: PullConsumer,
    stream: Option<pull::Stream>,
    taken: Vec<Message>,
}

#[async_trait]
impl Consumer for Reader {
    async fn take(&mut self) -> Result<Vec<Bytes>> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => {
                none.insert(self.group.stream().max_messages_per_batch(PREFETCH).messages().await?)
            }
        };
        self.taken = arrived(stream).await?;
        Ok(self.taken.iter().map(|message| message.payload.clone()).collect())
    }

    /// Only the last ack asks for an answer: the server takes them in order.
    async fn ack(&mut self) -> Result<()> {
        let Some((last, others)) = self.taken.split_last() else { return Ok(()) };
        for message in others {
            message.ack().await.map_err(Error::from_boxed)?;
        }
        last.double_ack().await.map_err(Error::from_boxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(can_sync("2.10.0") && can_sync("3.0.0-beta"));
        assert!(!can_sync("2.9.10") && !can_sync("unknown"));
    }
}
