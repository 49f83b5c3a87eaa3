//! PostgreSQL: a table for each queue, whose rows are leased with `SKIP LOCKED` and deleted by the ack.

use super::{Client, Consumer, Publisher, System, version_of};
use crate::rows::PREFETCH;
use crate::server::{self, Server};
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::try_join_all;
use nix::sys::signal::Signal;
use nix::unistd::{Uid, User};
use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio_postgres::{Client as Connection, Config, NoTls, Statement};

/// A shared client is a pool: the commits of one connection cannot share a sync.
const POOL: usize = 32;
/// The first and the longest wait before an empty table is asked again.
const POLL: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(16));

const SETTINGS: [&str; 11] = [
    "--listen_addresses=127.0.0.1",
    "--unix_socket_directories=",
    "--fsync=on",
    "--synchronous_commit=on",
    "--max_connections=300",
    "--shared_buffers=512MB",
    // It would run in the turns of others. `tidy` does its work.
    "--autovacuum=off",
    "--max_wal_size=4GB",
    // A plan that is made while a table is empty must still use the index when it is full.
    "--enable_seqscan=off",
    "--enable_bitmapscan=off",
    "--jit=off",
];

struct Postgres {
    initdb: PathBuf,
    /// Whoever logs in can run programs as the server's user.
    password: String,
}

fn newest_of_debian() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?.flatten().filter_map(|entry| {
        Some((entry.file_name().to_str()?.parse::<u32>().ok()?, entry.path().join("bin/initdb")))
    });
    versions.filter(|(_, path)| path.is_file()).max().map(|(_, path)| path)
}

pub(super) fn find() -> Result<Box<dyn System>> {
    let initdb = server::find("initdb").or_else(|error| newest_of_debian().ok_or(error))?;
    let password = format!("{:x}", fastrand::u128(..));
    Ok(Box::new(Postgres { initdb: initdb.canonicalize()?, password }))
}

#[async_trait]
impl System for Postgres {
    async fn start(&self, server: &mut Server) -> Result<()> {
        let password = server.dir().join("password");
        std::fs::set_permissions(server.dir(), Permissions::from_mode(0o700))?;
        std::fs::write(&password, &self.password)?;
        let mut initdb = Command::new(&self.initdb);
        initdb.args([
            "-Ddata",
            "-Ubench",
            "-Amd5",
            "--pwfile=password",
            "--no-locale",
            "--no-sync",
        ]);
        // It refuses to run as root.
        if Uid::effective().is_root() {
            let nobody = User::from_name("nobody")?.context("there is no user nobody")?;
            let (user, group) = *server.user.insert((nobody.uid.as_raw(), nobody.gid.as_raw()));
            for path in [&password, server.dir()] {
                chown(path, Some(user), Some(group))?;
            }
            initdb.uid(user).gid(group);
        }
        let output = initdb.current_dir(server.dir()).output();
        let output =
            output.context("initdb (under root, the user nobody must reach it and --dir)")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        // After SIGKILL its shared memory would stay.
        server.stop = Signal::SIGQUIT;
        let mut command = server.command(&self.initdb.with_file_name("postgres"), 0);
        server
            .spawn(command.args(["-Ddata", &format!("--port={}", server.ports[0])]).args(SETTINGS))
    }

    fn has_topics(&self) -> bool {
        false
    }

    fn version(&self, _: &Server) -> Result<String> {
        version_of(&self.initdb)
    }

    async fn connect(&self, ports: &[u16], users: usize) -> Result<Arc<dyn Client>> {
        let mut config = Config::new();
        config
            .host("127.0.0.1")
            .port(ports[0])
            .dbname("postgres")
            .user("bench")
            .password(&self.password);
        let opened = try_join_all((0..users.min(POOL)).map(|_| config.connect(NoTls))).await?;
        let connections = opened.into_iter().map(|(connection, driver)| {
            tokio::spawn(driver);
            Arc::new(connection)
        });
        Ok(Arc::new(Pool { connections: connections.collect(), next: AtomicUsize::new(0) }))
    }
}

/// Hands its connections out in turn. Those who share one have their statements pipelined.
struct Pool {
    connections: Vec<Arc<Connection>>,
    next: AtomicUsize,
}

impl Pool {
    fn get(&self) -> Arc<Connection> {
        self.connections[self.next.fetch_add(1, Ordering::Relaxed) % self.connections.len()].clone()
    }
}

#[async_trait]
impl Client for Pool {
    async fn declare(&self, queue: &str) -> Result<()> {
        let columns = "id bigserial PRIMARY KEY, leased_until timestamptz, payload bytea NOT NULL";
        Ok(self.get().batch_execute(&format!("CREATE TABLE {queue} ({columns})")).await?)
    }

    async fn delete(&self, queue: &str) -> Result<()> {
        Ok(self.get().batch_execute(&format!("DROP TABLE {queue}")).await?)
    }

    async fn count(&self, queue: &str) -> Result<u64> {
        let row = self.get().query_one(&format!("SELECT count(*) FROM {queue}"), &[]).await?;
        Ok(row.get::<_, i64>(0).try_into()?)
    }

    async fn tidy(&self, queues: &[String]) -> Result<()> {
        self.get().batch_execute(&format!("VACUUM (TRUNCATE false) {}", queues.join(", "))).await?;
        // It also frees the files of the log: one that serves again is faster than a new one.
        Ok(self.get().batch_execute("CHECKPOINT").await?)
    }

    async fn publisher(&self, queue: &str) -> Result<Arc<dyn Publisher>> {
        let (connection, insert) = (self.get(), format!("INSERT INTO {queue} (payload)"));
        let one = connection.prepare(&format!("{insert} VALUES ($1)")).await?;
        let many = connection.prepare(&format!("{insert} SELECT unnest($1::bytea[])")).await?;
        Ok(Arc::new(Writer { connection, one, many }))
    }

    async fn consumer(&self, queue: &str) -> Result<Box<dyn Consumer>> {
        let connection = self.get();
        let lease = format!(
            "UPDATE {queue} SET leased_until = now() + interval '30 s' WHERE id = ANY(ARRAY(
                SELECT id FROM {queue} WHERE leased_until IS NULL OR leased_until < now()
                ORDER BY id LIMIT {PREFETCH} FOR UPDATE SKIP LOCKED
            )) RETURNING id, payload"
        );
        let lease = connection.prepare(&lease).await?;
        let delete = connection.prepare(&format!("DELETE FROM {queue} WHERE id = ANY($1)")).await?;
        Ok(Box::new(Reader { connection, lease, delete, taken: Vec::new() }))
    }
}

struct Writer {
    connection: Arc<Connection>,
    one: Statement,
    many: Statement,
}

#[async_trait]
impl Publisher for Writer {
    async fn publish(&self, payloads: Vec<Bytes>) -> Result<()> {
        let payloads: Vec<&[u8]> = payloads.iter().map(|payload| &payload[..]).collect();
        match &payloads[..] {
            [one] => self.connection.execute(&self.one, &[one]).await?,
            many => self.connection.execute(&self.many, &[&many]).await?,
        };
        Ok(())
    }
}

struct Reader {
    connection: Arc<Connection>,
    lease: Statement,
    delete: Statement,
    taken: Vec<i64>,
}

#[async_trait]
impl Consumer for Reader {
    /// It polls: with `NOTIFY`, publishers would commit one at a time.
    async fn take(&mut self) -> Result<Vec<Bytes>> {
        let (mut wait, longest) = POLL;
        loop {
            let rows = self.connection.query(&self.lease, &[]).await?;
            if !rows.is_empty() {
                self.taken = rows.iter().map(|row| row.get(0)).collect();
                return Ok(rows.iter().map(|row| Bytes::copy_from_slice(row.get(1))).collect());
            }
            tokio::time::sleep(wait).await;
            wait = longest.min(wait * 2);
        }
    }

    async fn ack(&mut self) -> Result<()> {
        self.connection.execute(&self.delete, &[&self.taken]).await?;
        Ok(())
    }
}
