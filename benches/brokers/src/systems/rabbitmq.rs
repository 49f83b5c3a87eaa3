//! RabbitMQ: quorum queues with publisher confirms, and a channel for each publisher and consumer.

use super::{Client, Consumer, Publisher, System, arrived, version_in};
use crate::leaders::{Leader, Leaders};
use crate::rows::PREFETCH;
use crate::server::{self, Server, free_ports};
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use lapin::options::{BasicAckOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Connection};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;

/// What packages put on the `PATH` is a wrapper of this, which changes to the user of the system's service.
const UNWRAPPED: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
const PERSISTENT: u8 = 2;
/// The file in our directory with the port of Erlang's port mapper.
const MAPPER: &str = "epmd.port";

/// Everything that it would otherwise share with the system's service, and its name in our directory.
const PATHS: [(&str, &str); 7] = [
    ("HOME", ""),
    ("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config"),
    ("RABBITMQ_CONFIG_FILES", "conf.d"),
    ("RABBITMQ_CONF_ENV_FILE", "env.conf"),
    ("RABBITMQ_ENABLED_PLUGINS_FILE", "plugins"),
    ("RABBITMQ_LOG_BASE", "log"),
    ("RABBITMQ_MNESIA_BASE", "data"),
];

struct RabbitMq {
    program: PathBuf,
    epmd: PathBuf,
}

pub(super) fn find() -> Result<Box<dyn System>> {
    let mut program = server::find("rabbitmq-server")?;
    let real = program.canonicalize()?;
    if real.starts_with("/usr/sbin") || real.ends_with("rabbitmq-script-wrapper") {
        program = UNWRAPPED.into();
    }
    Ok(Box::new(RabbitMq { program, epmd: server::find("epmd")? }))
}

fn node_name(port: u16) -> String {
    format!("bench{port}@localhost")
}

/// What the port mapper, the nodes and `rabbitmqctl` need to find each other, and nobody else.
fn isolate(command: &mut Command, server: &Server) -> Result<()> {
    command.envs(PATHS.map(|(name, path)| (name, server.dir().join(path)))).envs([
        ("ERL_EPMD_ADDRESS", "127.0.0.1"),
        ("ERL_EPMD_PORT", &std::fs::read_to_string(server.dir().join(MAPPER))?),
        ("ERL_FLAGS", "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}"),
    ]);
    Ok(())
}

fn settings(ports: &[u16], node: usize) -> String {
    let mut settings =
        format!("listeners.tcp.1 = 127.0.0.1:{}\nlog.file.level = warning\n", ports[node]);
    if ports.len() > 1 {
        settings += "queue_leader_locator = balanced\n";
        settings += "cluster_formation.peer_discovery_backend = classic_config\n";
        // It joins those that run already.
        for (number, &port) in (1..).zip(&ports[..=node]) {
            settings +=
                &format!("cluster_formation.classic_config.nodes.{number} = {}\n", node_name(port));
        }
    }
    settings
}

/// Reads the lines of `list_queues name leader online`. Each queue must have a member online on every node.
fn leaders_in(list: &str, ports: &[u16], queues: &[String]) -> Result<Leaders> {
    let leader_of = |queue: &String| {
        let rest = list.lines().find_map(|line| line.strip_prefix(queue)?.strip_prefix('\t'));
        let (leader, online) = rest
            .and_then(|rest| rest.split_once('\t'))
            .with_context(|| format!("{queue} is not listed"))?;
        let is_whole = ports.iter().all(|&port| online.contains(&node_name(port)));
        ensure!(is_whole, "{queue} has only these members online: {online}");
        let port = ports.iter().find(|&&port| leader.contains(&node_name(port)));
        let &port = port.with_context(|| format!("{queue} has no leader"))?;
        Ok((queue.clone(), Leader { publish: port, consume: port }))
    };
    queues.iter().map(leader_of).collect()
}

#[async_trait]
impl System for RabbitMq {
    async fn start(&self, server: &mut Server) -> Result<()> {
        let taken = [&server.ports[..], &server.cluster_ports].concat();
        let mapper = free_ports(taken.len() + 1)?.into_iter().find(|port| !taken.contains(port));
        let mapper = mapper.context("no port is free")?;
        std::fs::write(server.dir().join(MAPPER), mapper.to_string())?;
        // Erlang's port mapper. If none is there, Erlang starts one that stays for ever.
        let mut epmd = Command::new(&self.epmd);
        isolate(&mut epmd, server)?;
        server.spawn(&mut epmd)?;
        server.listens(mapper).await?;
        for (node, port) in server.ports.clone().into_iter().enumerate() {
            let file = server.dir().join(format!("rabbitmq-{node}.conf"));
            std::fs::write(&file, settings(&server.ports, node))?;
            let mut command = server.command(&self.program, node);
            isolate(&mut command, server)?;
            command.env("RABBITMQ_CONFIG_FILE", file).envs([
                ("RABBITMQ_NODENAME", &*node_name(port)),
                ("RABBITMQ_DIST_PORT", &server.cluster_ports[node].to_string()),
                // Its script then becomes the server, instead of staying as its parent.
                ("RUNNING_UNDER_SYSTEMD", "true"),
            ]);
            server.spawn(&mut command)?;
            // Nodes that start together may each found a cluster.
            server.listens(port).await?;
        }
        Ok(())
    }

    fn version(&self, server: &Server) -> Result<String> {
        let output = server.output();
        Ok(version_in(output.split_once("  RabbitMQ ").unwrap_or_default().1).to_owned())
    }

    async fn connect(&self, ports: &[u16], _: usize) -> Result<Arc<dyn Client>> {
        let url = format!("amqp://127.0.0.1:{}/%2f", ports[0]);
        let connection = Connection::connect(&url, Default::default()).await?;
        Ok(Arc::new(Connected { connection, admin: OnceCell::new(), channels: Mutex::default() }))
    }

    async fn replicated(&self, server: &Server, queues: &[String]) -> Result<Leaders> {
        if queues.is_empty() {
            return Ok(Leaders::new());
        }
        let mut command = Command::new(self.program.with_file_name("rabbitmqctl"));
        isolate(&mut command, server)?;
        command.args(["--node", &node_name(server.ports[0]), "--silent", "--timeout", "60"]);
        command.args(["list_queues", "name", "leader", "online"]).current_dir(server.dir());
        let output =
            tokio::task::spawn_blocking(move || command.output()).await?.context("rabbitmqctl")?;
        ensure!(
            output.status.success(),
            "rabbitmqctl: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        leaders_in(&String::from_utf8_lossy(&output.stdout), &server.ports, queues)
    }
}

struct Connected {
    connection: Connection,
    admin: OnceCell<Channel>,
    /// Kept for `close`.
    channels: Mutex<Vec<Channel>>,
}

impl Connected {
    async fn channel(&self) -> Result<Channel> {
        let channel = self.connection.create_channel().await?;
        self.channels.lock().unwrap().push(channel.clone());
        Ok(channel)
    }

    async fn admin(&self) -> Result<&Channel> {
        self.admin.get_or_try_init(|| self.channel()).await
    }

    /// Returns how many messages are ready.
    async fn quorum_queue(&self, queue: &str, passive: bool) -> Result<u64> {
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
        let options = QueueDeclareOptions { passive, ..QueueDeclareOptions::durable() };
        let queue = self.admin().await?.queue_declare(queue.into(), options, arguments).await?;
        Ok(queue.message_count().into())
    }
}

#[async_trait]
impl Client for Connected {
    async fn declare(&self, queue: &str) -> Result<()> {
        self.quorum_queue(queue, false).await.map(drop)
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        self.admin().await?.queue_delete(queue.into(), Default::default()).await?;
        Ok(())
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        self.quorum_queue(queue, true).await
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        let channel = self.channel().await?;
        channel.confirm_select(Default::default()).await?;
        Ok(Arc::new(Writer { channel, queue: queue.into() }))
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        let channel = self.channel().await?;
        channel.basic_qos(PREFETCH as u16, Default::default()).await?;
        Ok(Box::new(Reader { channel, queue: queue.into(), stream: None, last: 0 }))
    }

    async fn close(&self) -> Result<()> {
        // Acks have no answer, and the last ones may still be on their way to the queue.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let channels = std::mem::take(&mut *self.channels.lock().unwrap());
        for channel in channels {
            channel.close(200, "done".into()).await?;
        }
        Ok(self.connection.close(200, "done".into()).await?)
    }
}

struct Writer {
    channel: Channel,
    queue: ShortString,
}

#[async_trait]
impl Publisher for Writer {
    async fn publish(&self, payloads: Vec<Bytes>) -> Result<()> {
        let sent = payloads.iter().map(|payload| {
            let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
            let queue = self.queue.clone();
            self.channel.basic_publish("".into(), queue, Default::default(), payload, properties)
        });
        for confirm in try_join_all(sent).await? {
            ensure!(confirm.await?.is_ack(), "a publish was refused");
        }
        Ok(())
    }
}

struct Reader {
    channel: Channel,
    queue: ShortString,
    stream: Option<lapin::Consumer>,
    last: u64,
}

#[async_trait]
impl Consumer for Reader {
    async fn take(&mut self) -> Result<Vec<Bytes>> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => {
                let (queue, (tag, options, arguments)) = (self.queue.clone(), Default::default());
                none.insert(self.channel.basic_consume(queue, tag, options, arguments).await?)
            }
        };
        let taken = arrived(stream).await?;
        self.last = taken.last().map_or(self.last, |delivery| delivery.delivery_tag);
        Ok(taken.into_iter().map(|delivery| delivery.data.into()).collect())
    }

    async fn ack(&mut self) -> Result<()> {
        Ok(self.channel.basic_ack(self.last, BasicAckOptions { multiple: true }).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_needs_a_leader_and_three_members_online() {
        let list = "q10\tbench1@localhost\t[bench1@localhost, bench2@localhost]\n\
                    q1\tbench2@localhost\t[bench3@localhost, bench2@localhost, bench1@localhost]\n\
                    q2\t\t[bench3@localhost, bench2@localhost, bench1@localhost]\n";
        let of = |queue: &str| leaders_in(list, &[1, 2, 3], &[queue.to_owned()]);
        assert_eq!(of("q1").unwrap()["q1"], Leader { publish: 2, consume: 2 });
        assert!(of("q10").is_err() && of("q2").is_err() && of("q3").is_err());
    }
}
