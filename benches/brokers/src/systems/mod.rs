//! What a system must do to be measured, and which systems there are.

#[cfg(feature = "rabbitmq")]
mod amqp;
#[cfg(feature = "nats")]
mod nats;
mod plimsoll;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "redis")]
mod redis;

pub(crate) use self::plimsoll::Access;
use crate::leaders::Leaders;
use crate::options::Build;
use crate::results::Upkeep;
use crate::rows::PREFETCH;
use crate::server::{self, Server};
use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

#[async_trait]
pub(crate) trait System: Send + Sync {
    /// Starts the server's processes in its durable mode, a node for each of its ports.
    async fn start(&self, server: &mut Server) -> Result<()>;
    /// A new cluster that takes no client for so long is started anew.
    fn stuck_after(&self) -> Option<Duration> {
        None
    }
    fn version(&self, server: &Server) -> Result<String>;
    /// Without them it sits out the rows with a topic.
    fn has_topics(&self) -> bool {
        true
    }
    /// What it has done in the background since its start, if it tells.
    fn upkeep(&self, _server: &Server) -> Option<Upkeep> {
        None
    }
    /// A client for so many publishers and consumers. Its new queues get a replica for each port. Fails while the server is not ready.
    async fn connect(&self, ports: &[u16], users: usize) -> Result<Arc<dyn Client>>;
    /// Fails while one of the queues lacks a working replica on some node of the cluster.
    async fn replicated(&self, _server: &Server, _queues: &[String]) -> Result<Leaders> {
        bail!("it does not run as a cluster")
    }
}

#[async_trait]
pub(crate) trait Client: Send + Sync {
    async fn declare(&self, queue: &str) -> Result<()>;
    /// With the system's compression, if it has one that is off by default.
    async fn declare_compressed(&self, queue: &str) -> Result<()> {
        self.declare(queue).await
    }
    async fn delete(&self, queue: &str) -> Result<()>;
    /// The messages that are not acknowledged. Asked only while there is no consumer.
    async fn count(&self, queue: &str) -> Result<u64>;
    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>>;
    /// Nothing is delivered to it before its first [`Consumer::take`].
    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>>;
    /// With durable subscriptions, each of which gets every message.
    async fn declare_topic(&self, topic: &str, _subscriptions: &[String]) -> Result<()> {
        bail!("it cannot declare the topic {topic}")
    }
    async fn delete_topic(&self, topic: &str, _subscriptions: &[String]) -> Result<()> {
        self.delete(topic).await
    }
    /// As [`count`](Self::count), for a subscription.
    async fn backlog(&self, _topic: &str, subscription: &str) -> Result<u64> {
        self.count(subscription).await
    }
    async fn topic_publisher(&self, topic: &str) -> Result<Arc<dyn Publisher>> {
        self.publisher(topic).await
    }
    async fn subscriber(&self, _topic: &str, subscription: &str) -> Result<Box<dyn Consumer>> {
        self.consumer(subscription).await
    }
    /// Deferred work that the server does only when asked. It counts as part of the turn.
    async fn tidy(&self, _queues: &[String]) -> Result<()> {
        Ok(())
    }
    /// Frees the space of deleted queues, if the server does not do that by itself. It is not measured.
    async fn free_space(&self) -> Result<()> {
        Ok(())
    }
    /// For a client that needs more than to be dropped.
    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
pub(crate) trait Publisher: Send + Sync {
    /// Returns when the server has confirmed all of them.
    async fn publish(&self, payloads: Vec<Bytes>) -> Result<()>;
}

#[async_trait]
pub(crate) trait Consumer: Send {
    /// Waits for a message, and takes all that are there, at most [`PREFETCH`].
    async fn take(&mut self) -> Result<Vec<Bytes>>;
    /// Acknowledges what was taken, and waits for the answer if the protocol has one.
    async fn ack(&mut self) -> Result<()>;
}

pub(crate) fn subscriptions_of(topic: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{topic}_{number}")).collect()
}

/// [`Consumer::take`] for deliveries that come as a stream.
async fn arrived<T, E>(stream: impl Stream<Item = Result<T, E>> + Unpin) -> Result<Vec<T>>
where
    anyhow::Error: From<E>,
{
    let some = stream.ready_chunks(PREFETCH).next().await.context("the deliveries have ended")?;
    Ok(some.into_iter().collect::<Result<_, E>>()?)
}

/// The first word with a dot in it, from its first digit on.
fn version_in(text: &str) -> &str {
    let word = text.split_whitespace().find(|word| word.contains('.'));
    word.map_or("unknown", |word| word.trim_start_matches(|c: char| !c.is_ascii_digit()))
}

fn version_of(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output()?;
    Ok(version_in(&String::from_utf8_lossy(&output.stdout)).to_owned())
}

/// It confirms before it syncs, so it is measured only on request.
pub(crate) const CLASSIC: &str = "rabbitmq-classic";
/// The peers that are measured only if they are named. Valkey's packages often have a `redis-server` too.
const ON_REQUEST: [&str; 2] = ["redis", CLASSIC];
const PEERS: [&str; 6] = ["valkey", "redis", "postgres", "rabbitmq", CLASSIC, "nats"];

fn find_peer(name: &str, nodes: usize) -> Result<Box<dyn System>> {
    match name {
        "valkey" | "redis" | "postgres" | CLASSIC if nodes > 1 => {
            bail!("it is measured with one node only")
        }
        #[cfg(feature = "redis")]
        "valkey" | "redis" => redis::find(name),
        #[cfg(feature = "postgres")]
        "postgres" => postgres::find(),
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => rabbitmq::find("quorum"),
        #[cfg(feature = "rabbitmq")]
        CLASSIC => rabbitmq::find("classic"),
        #[cfg(feature = "nats")]
        "nats" => nats::find(),
        other => bail!("this program was built without the client for {other}"),
    }
}

pub(crate) struct Found {
    pub(crate) name: String,
    pub(crate) peer: bool,
    pub(crate) system: Arc<dyn System>,
}

/// The systems that are asked for and there, and why the others are missing.
pub(crate) fn choose(
    builds: &[Build],
    access: &[Access],
    only: &[String],
    nodes: usize,
) -> Result<(Vec<Found>, Vec<String>)> {
    let mut names = PEERS.to_vec();
    for Build { label, .. } in builds {
        ensure!(!names.contains(&&**label), "two systems are called {label}; use LABEL=PATH");
        names.push(label);
    }
    if !names.contains(&"plimsoll") {
        names.push("plimsoll");
    }
    for name in only {
        ensure!(names.contains(&&**name), "{name}: expected one of {}", names.join(", "));
    }
    let wanted = |name: &str| only.is_empty() || only.iter().any(|only| only == name);
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    let mut add = |name: &str, system: Result<Box<dyn System>>| match system.map(Arc::from) {
        Ok(system) => {
            found.push(Found { name: name.to_owned(), peer: PEERS.contains(&name), system })
        }
        Err(why) => missing.push(format!("{name}: {why:#}")),
    };
    if builds.is_empty() && wanted("plimsoll") {
        for &way in access {
            add(
                &way.label("plimsoll"),
                server::find("plimsoll").and_then(|path| plimsoll::at(path, way)),
            );
        }
    }
    for Build { label, path } in builds.iter().filter(|of| wanted("plimsoll") || wanted(&of.label))
    {
        let path = path.canonicalize().with_context(|| format!("--plimsoll {}", path.display()))?;
        for &way in access {
            add(&way.label(label), plimsoll::at(path.clone(), way));
        }
    }
    for name in PEERS
        .into_iter()
        .filter(|name| wanted(name) && (!ON_REQUEST.contains(name) || !only.is_empty()))
    {
        add(name, find_peer(name, nodes));
    }
    Ok((found, missing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_among_other_words() {
        assert_eq!(version_in("Redis server v=7.0.15 malloc=jemalloc-5.3.0"), "7.0.15");
        assert_eq!(version_in("nats-server: v2.10.27\n"), "2.10.27");
        assert_eq!(version_in(""), "unknown");
    }

    #[test]
    fn peers_without_a_cluster_are_named() {
        let (found, missing) = choose(&[], &[], &["redis".into(), "postgres".into()], 3).unwrap();
        assert!(found.is_empty());
        let why = |name| format!("{name}: it is measured with one node only");
        assert_eq!(missing, ["redis", "postgres"].map(why));
    }

    #[test]
    fn builds_are_chosen_by_label_or_together() {
        let count = |labels: [&str; 2], only: &str| {
            let builds = labels.map(|label| Build { label: label.into(), path: ".".into() });
            choose(&builds, &[Access::Open], &[only.into()], 1).ok().map(|(found, _)| found.len())
        };
        assert_eq!(count(["old", "new"], "plimsoll"), Some(2));
        assert_eq!(count(["old", "new"], "new"), Some(1));
        assert_eq!(count(["old", "new"], "other"), None);
        assert_eq!(count(["old", "old"], "old"), None);
        assert_eq!(count(["old", "redis"], "old"), None);
    }
}
