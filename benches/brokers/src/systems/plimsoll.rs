//! Plimsoll with its defaults, except that a queue's depth has no limit.

use super::{Client, Consumer, Publisher, System, arrived, version_of};
use crate::rows::PREFETCH;
use crate::server::{Server, find};
use anyhow::{Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use plimsoll_client::{Delivery, Message, Queue, QueueSettings, Subscription};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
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
}

impl Access {
    pub(super) fn label(self, build: &str) -> String {
        match self {
            Self::Open => build.to_owned(),
            Self::Token => format!("{build}+token"),
            Self::Tls => format!("{build}+tls"),
        }
    }
}

struct Plimsoll {
    program: PathBuf,
    access: Access,
    /// Holds `token`, `cert` and `key`.
    secrets: TempDir,
}

pub(super) fn at(program: PathBuf, access: Access) -> Result<Box<dyn System>> {
    let secrets = TempDir::new()?;
    std::fs::write(secrets.path().join("token"), TOKEN)?;
    if access == Access::Tls {
        let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench -keyout key -out cert \
                    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
        let made =
            Command::new(find("openssl")?).args(line.split(' ')).current_dir(&secrets).output()?;
        ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
    }
    Ok(Box::new(Plimsoll { program, access, secrets }))
}

#[async_trait]
impl System for Plimsoll {
    async fn start(&self, server: &mut Server) -> Result<()> {
        let address = format!("127.0.0.1:{}", server.port);
        let (mut command, file) =
            (server.command(&self.program), |name| self.secrets.path().join(name));
        command.args(["serve", "--listen", &address]);
        if self.access != Access::Open {
            command.arg("--admin-token-file").arg(file("token"));
        }
        if self.access == Access::Tls {
            command.arg("--tls-cert").arg(file("cert")).arg("--tls-key").arg(file("key"));
        }
        server.spawn(&mut command)
    }

    fn version(&self, _: &Server) -> Result<String> {
        version_of(&self.program)
    }

    async fn connect(&self, port: u16, _: usize) -> Result<Arc<dyn Client>> {
        let by = |scheme| plimsoll_client::Client::builder(format!("{scheme}://127.0.0.1:{port}"));
        let client = match self.access {
            Access::Open => by("http"),
            Access::Token => by("http").token(TOKEN),
            Access::Tls => by("https").token(TOKEN).ca_file(self.secrets.path().join("cert")),
        };
        let client = client.build()?;
        client.queues().await?;
        Ok(Arc::new(client))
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
