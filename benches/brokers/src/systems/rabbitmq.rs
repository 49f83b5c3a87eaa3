//! RabbitMQ, with quorum queues or classic ones.

use super::{Client, System, amqp, version_in};
use crate::leaders::{Leader, Leaders};
use crate::server::{self, Server, free_ports};
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// What packages put on the `PATH` is a wrapper of this, which changes to the user of the system's service.
const UNWRAPPED: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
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
    queue_type: &'static str,
}

pub(super) fn find(queue_type: &'static str) -> Result<Box<dyn System>> {
    let mut program = server::find("rabbitmq-server")?;
    let real = program.canonicalize()?;
    if real.starts_with("/usr/sbin") || real.ends_with("rabbitmq-script-wrapper") {
        program = UNWRAPPED.into();
    }
    Ok(Box::new(RabbitMq { program, epmd: server::find("epmd")?, queue_type }))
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
            command.env("RABBITMQ_MNESIA_BASE", server.data(node));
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
        amqp::connect(ports[0], self.queue_type).await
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
