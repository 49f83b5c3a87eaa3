//! Valkey and Redis: a stream with consumer groups, and `appendfsync always`.

use super::{Client, Consumer, Publisher, System, version_of};
use crate::rows::PREFETCH;
use crate::server::{self, Server};
use anyhow::{Result, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::streams::{
    StreamInfoGroupsReply, StreamPendingReply, StreamReadOptions, StreamReadReply,
};
use redis::{AsyncCommands, AsyncConnectionConfig, IntoConnectionInfo, Value};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const GROUP: &str = "workers";
const FIELD: &str = "p";

struct Redis(PathBuf);

pub(super) fn find(name: &str) -> Result<Box<dyn System>> {
    Ok(Box::new(Redis(server::find(&format!("{name}-server"))?)))
}

async fn open(port: u16) -> Result<MultiplexedConnection> {
    let info = ("127.0.0.1", port).into_connection_info()?;
    let client =
        redis::Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(256);
    Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
}

#[async_trait]
impl System for Redis {
    async fn start(&self, server: &mut Server) -> Result<()> {
        let mut command = server.command(&self.0, 0);
        command.args(["--bind", "127.0.0.1", "--port", &server.ports[0].to_string()]);
        command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        // Snapshots and rewrites would run in the turns of others.
        server.spawn(command.args(["--save", "", "--auto-aof-rewrite-percentage", "0"]))
    }

    fn version(&self, _: &Server) -> Result<String> {
        version_of(&self.0)
    }

    async fn connect(&self, ports: &[u16], users: usize) -> Result<Arc<dyn Client>> {
        let port = ports[0];
        let mut connection = open(port).await?;
        redis::cmd("PING").exec_async(&mut connection).await?;
        Ok(Arc::new(Connected { connection, port, shared: users > 1 }))
    }
}

struct Connected {
    connection: MultiplexedConnection,
    port: u16,
    shared: bool,
}

#[async_trait]
impl Client for Connected {
    async fn declare(&self, queue: &str) -> Result<()> {
        self.declare_topic(queue, &[GROUP.to_owned()]).await
    }

    async fn declare_topic(&self, topic: &str, groups: &[String]) -> Result<()> {
        for group in groups {
            let () = self.connection.clone().xgroup_create_mkstream(topic, group, "0").await?;
        }
        Ok(())
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        Ok(self.connection.clone().del(queue).await?)
    }

    /// Its log keeps every message until it is rewritten.
    async fn free_space(&self) -> Result<()> {
        let mut connection = self.connection.clone();
        redis::cmd("BGREWRITEAOF").exec_async(&mut connection).await?;
        loop {
            let info: String =
                redis::cmd("INFO").arg("persistence").query_async(&mut connection).await?;
            if info.contains("aof_rewrite_in_progress:0") {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        self.backlog(queue, GROUP).await
    }

    /// An acknowledged entry stays in its stream, so this counts what is pending or was never read.
    async fn backlog(&self, queue: &str, group: &str) -> Result<u64> {
        let mut connection = self.connection.clone();
        let pending: StreamPendingReply = connection.xpending(queue, group).await?;
        let info: StreamInfoGroupsReply = connection.xinfo_groups(queue).await?;
        let info = info.groups.iter().find(|info| info.name == group);
        let Some(unread) = info.and_then(|info| info.lag) else {
            bail!("the group has no lag; that needs Redis 7");
        };
        Ok((pending.count() + unread) as u64)
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        Ok(Arc::new(Writer { connection: self.connection.clone(), queue: queue.to_owned() }))
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        self.subscriber(queue, GROUP).await
    }

    async fn subscriber(&self, queue: &str, group: &str) -> Result<Box<dyn Consumer>> {
        let acks = self.connection.clone();
        // A read that blocks would hold up everybody else on its connection.
        let reads = if self.shared { open(self.port).await? } else { acks.clone() };
        let options =
            StreamReadOptions::default().group(group, fastrand::u64(..)).count(PREFETCH).block(0);
        let (queue, group) = (queue.to_owned(), group.to_owned());
        Ok(Box::new(Reader { reads, acks, options, queue, group, taken: Vec::new() }))
    }
}

struct Writer {
    connection: MultiplexedConnection,
    queue: String,
}

#[async_trait]
impl Publisher for Writer {
    async fn publish(&self, payloads: Vec<Bytes>) -> Result<()> {
        let mut pipeline = redis::pipe();
        // Redis syncs after each piece of a plain pipeline that it reads, but once for a transaction.
        if payloads.len() > 1 {
            pipeline.atomic();
        }
        for payload in &payloads {
            pipeline.xadd(&self.queue, "*", &[(FIELD, &payload[..])]);
        }
        Ok(pipeline.exec_async(&mut self.connection.clone()).await?)
    }
}

struct Reader {
    reads: MultiplexedConnection,
    acks: MultiplexedConnection,
    options: StreamReadOptions,
    queue: String,
    group: String,
    taken: Vec<String>,
}

#[async_trait]
impl Consumer for Reader {
    async fn take(&mut self) -> Result<Vec<Bytes>> {
        let reply: StreamReadReply =
            self.reads.xread_options(&[&self.queue], &[">"], &self.options).await?;
        let mut payloads = Vec::new();
        for mut entry in reply.keys.into_iter().flat_map(|key| key.ids) {
            let Some(Value::BulkString(payload)) = entry.map.remove(FIELD) else {
                bail!("an entry has no payload");
            };
            payloads.push(payload.into());
            self.taken.push(entry.id);
        }
        Ok(payloads)
    }

    async fn ack(&mut self) -> Result<()> {
        let acked: usize = self.acks.xack(&self.queue, &self.group, &self.taken).await?;
        ensure!(acked == self.taken.len(), "an acknowledged entry was not pending");
        self.taken.clear();
        Ok(())
    }
}
