//! Plimsoll with its defaults, except that a queue's depth has no limit.

use super::{Client, Consumer, Publisher, System, arrived, version_of};
use crate::leaders::{Leader, Leaders};
use crate::results::Upkeep;
use crate::rows::PREFETCH;
use crate::server::{Server, find};
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use plimsoll_client::{Delivery, Message, Queue, QueueSettings, Subscription};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Only this run's server on loopback takes it. It has the length of a real one.
const TOKEN: &str = "a-token-for-measurements-0123456789-0123456789-0";

/// How clients reach the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Access {
    /// Without a token or TLS.
    Open,
    /// With a token.
    Token,
    /// With a token, over TLS.
    Tls,
    /// Over AMQP, with the client that RabbitMQ gets.
    #[cfg(feature = "rabbitmq")]
    Amqp,
}

impl Access {
    pub(super) fn label(self, build: &str) -> String {
        match self {
            Self::Open => build.to_owned(),
            Self::Token => format!("{build}+token"),
            Self::Tls => format!("{build}+tls"),
            #[cfg(feature = "rabbitmq")]
            Self::Amqp => format!("{build}+amqp"),
        }
    }
}

struct Plimsoll {
    program: PathBuf,
    access: Access,
    /// Holds `token`, `secret`, `cert` and `key`.
    secrets: TempDir,
}

pub(super) fn at(program: PathBuf, access: Access) -> Result<Box<dyn System>> {
    let secrets = TempDir::new()?;
    std::fs::write(secrets.path().join("token"), TOKEN)?;
    let secret: String = std::iter::repeat_with(fastrand::alphanumeric).take(48).collect();
    std::fs::write(secrets.path().join("secret"), secret)?;
    if access == Access::Tls {
        let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -keyout key -out cert \
                    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
        let made =
            Command::new(find("openssl")?).args(line.split(' ')).current_dir(&secrets).output()?;
        ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
    }
    Ok(Box::new(Plimsoll { program, access, secrets }))
}

/// The whole response. Each header ends with CRLF.
fn get(port: u16, path: &str, headers: &str) -> Result<String> {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn metric(page: &str, name: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Whether the node at this port leads a queue: it names no other one.
fn leads(port: u16, queue: &str) -> Result<bool> {
    let response = get(port, &format!("/api/v1/queue/{queue}"), "")?;
    Ok(response.starts_with("HTTP/1.1 200") && !response.contains("plimsoll-owner"))
}

impl Plimsoll {
    const fn speaks_amqp(&self) -> bool {
        !matches!(self.access, Access::Open | Access::Token | Access::Tls)
    }

    fn http_ports<'a>(&self, server: &'a Server) -> &'a [u16] {
        if self.speaks_amqp() { &server.http_ports } else { &server.ports }
    }

    fn client(&self, ports: &[u16]) -> Result<plimsoll_client::Client> {
        let by = |scheme| {
            let urls: Vec<_> =
                ports.iter().map(|port| format!("{scheme}://127.0.0.1:{port}")).collect();
            plimsoll_client::Client::builder(urls.join(","))
        };
        let client = match self.access {
            Access::Token => by("http").token(TOKEN),
            Access::Tls => by("https").token(TOKEN).ca_file(self.secrets.path().join("cert")),
            _ => by("http"),
        };
        Ok(client.build()?)
    }
}

/// Fails unless each shard in the answer to `GET /api/v1/cluster` is at rest, and in sync on so many nodes.
fn in_sync(cluster: &Value, nodes: usize) -> Result<()> {
    ensure!(cluster["trouble"].is_null(), "the cluster has trouble: {}", cluster["trouble"]);
    let shards = cluster["shards"].as_array().filter(|shards| !shards.is_empty());
    for shard in shards.context("the cluster has no shards")? {
        let is_good = |copy: &Value| copy["in_sync"] == true && copy["trouble"].is_null();
        let copies = shard["copies"].as_array().map_or(&[][..], Vec::as_slice);
        let is_whole = copies.len() == nodes && copies.iter().all(is_good);
        ensure!(shard["moving"] == false && is_whole, "a shard is not in sync: {shard}");
    }
    Ok(())
}

#[async_trait]
impl System for Plimsoll {
    async fn start(&self, server: &mut Server) -> Result<()> {
        let (file, address) =
            (|name| self.secrets.path().join(name), |port| format!("127.0.0.1:{port}"));
        for node in 0..server.ports.len() {
            let mut command = server.command(&self.program, node);
            command.args(["serve", "--listen", &address(self.http_ports(server)[node])]);
            if self.speaks_amqp() {
                command.args(["--amqp", &address(server.ports[node])]);
            }
            if server.ports.len() > 1 {
                command.arg("--data").arg(server.data(node));
                command.args(["--cluster", &address(server.cluster_ports[node])]);
                command.arg("--secret-file").arg(file("secret"));
                command.args((node == 0).then_some("--bootstrap"));
            }
            if node > 0 {
                server.listens(server.ports[0]).await?;
                command.args(["--join", &address(server.cluster_ports[0])]);
            }
            if matches!(self.access, Access::Token | Access::Tls) {
                command.arg("--admin-token-file").arg(file("token"));
            }
            if self.access == Access::Tls {
                command.arg("--tls-cert").arg(file("cert")).arg("--tls-key").arg(file("key"));
            }
            server.spawn(&mut command)?;
        }
        Ok(())
    }

    fn version(&self, _: &Server) -> Result<String> {
        version_of(&self.program)
    }

    fn upkeep(&self, server: &Server) -> Option<Upkeep> {
        let headers = match self.access {
            Access::Tls => return None,
            Access::Token => format!("Authorization: Bearer {TOKEN}\r\n"),
            _ => String::new(),
        };
        let pages =
            self.http_ports(server).iter().map(|&port| get(port, "/metrics", &headers).ok());
        let pages: Vec<_> = pages.collect::<Option<_>>()?;
        let sum = |name| pages.iter().map(|page| metric(page, name)).sum::<Option<f64>>();
        Some(Upkeep {
            journaled: sum("plimsoll_journal_bytes").unwrap_or(0.0),
            snapshots: sum("plimsoll_shard_snapshots_total"),
        })
    }

    async fn connect(&self, ports: &[u16], _: usize) -> Result<Arc<dyn Client>> {
        #[cfg(feature = "rabbitmq")]
        if self.access == Access::Amqp {
            return super::amqp::connect(ports[0], "quorum").await;
        }
        let client = self.client(ports)?;
        client.queues().await?;
        Ok(Arc::new(client))
    }

    /// Every queue is in a shard. The client for HTTP finds the leaders by itself.
    async fn replicated(&self, server: &Server, queues: &[String]) -> Result<Leaders> {
        in_sync(&self.client(self.http_ports(server))?.cluster().await?, server.ports.len())?;
        let leader = |queue: &String| {
            let node =
                server.http_ports.iter().position(|port| leads(*port, queue).unwrap_or(false));
            let port = server.ports[node.with_context(|| format!("{queue} has no leader"))?];
            Ok((queue.clone(), Leader { publish: port, consume: port }))
        };
        queues.iter().filter(|_| self.speaks_amqp()).map(leader).collect()
    }
}

#[async_trait]
impl Client for plimsoll_client::Client {
    async fn declare(&self, queue: &str) -> Result<()> {
        let settings = QueueSettings { max_queue_depth: 0, ..QueueSettings::default() };
        self.queue(queue).declare(&settings).await?;
        Ok(())
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        self.queue(queue).delete().await?;
        Ok(())
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        let counts = self.queue(queue).show().await?.summary.messages;
        Ok(counts.ready + counts.in_flight + counts.delayed + counts.dead)
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        Ok(Arc::new(self.queue(queue)))
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        Ok(Box::new(Reader { queue: self.queue(queue), stream: None, taken: Vec::new() }))
    }

    async fn declare_topic(&self, topic: &str, subscriptions: &[String]) -> Result<()> {
        let topic = self.topic(topic);
        topic.declare(&Default::default()).await?;
        for name in subscriptions {
            topic.subscription(name, &Default::default(), &Default::default()).await?;
        }
        Ok(())
    }

    async fn delete_topic(&self, topic: &str, subscriptions: &[String]) -> Result<()> {
        for name in subscriptions {
            self.delete(name).await?;
        }
        self.delete(topic).await
    }
}

#[async_trait]
impl Publisher for Queue {
    async fn publish(&self, mut payloads: Vec<Bytes>) -> Result<()> {
        if payloads.len() == 1 {
            Queue::publish(self, payloads.remove(0)).await?;
        } else {
            let messages: Vec<_> = payloads.into_iter().map(Message::new).collect();
            for result in self.publish_all(messages).await {
                result?;
            }
        }
        Ok(())
    }
}

struct Reader {
    queue: Queue,
    stream: Option<Subscription>,
    taken: Vec<Delivery>,
}

#[async_trait]
impl Consumer for Reader {
    async fn take(&mut self) -> Result<Vec<Bytes>> {
        let subscribe = || self.queue.subscribe().credit(PREFETCH).start();
        self.taken = arrived(self.stream.get_or_insert_with(subscribe)).await?;
        Ok(self.taken.iter().map(|delivery| delivery.payload.clone()).collect())
    }

    async fn ack(&mut self) -> Result<()> {
        try_join_all(self.taken.drain(..).map(Delivery::ack)).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_shard_must_rest_with_three_good_copies() {
        let copy = json!({ "in_sync": true, "trouble": null });
        let shard = json!({ "moving": false, "copies": [copy, copy, copy] });
        let good = json!({ "trouble": null, "shards": [shard, shard] });
        in_sync(&good, 3).unwrap();
        for (path, value) in [
            ("/trouble", json!("no majority")),
            ("/shards", json!([])),
            ("/shards/1/moving", json!(true)),
            ("/shards/1/copies", json!([copy, copy])),
            ("/shards/1/copies/2/in_sync", json!(false)),
            ("/shards/1/copies/2/trouble", json!("behind")),
        ] {
            let mut bad = good.clone();
            *bad.pointer_mut(path).unwrap() = value;
            assert!(in_sync(&bad, 3).is_err(), "{path}");
        }
    }
}
