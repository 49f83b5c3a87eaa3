//! `plimsoll relay`. `table` has the SQL, `row` makes a message of a row, `batch` moves the first rows of a queue, `queues` has a
//! task for each queue that repeats that, and `watch` wakes those.

mod batch;
mod queues;
mod row;
mod table;
mod watch;

use crate::output::failure::Failure;
use crate::remote::{self, Remote, metrics};
use crate::{output, signals};
use clap::Args;
use plimsoll_client::Client;
use queues::Queues;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use std::net::SocketAddr;
use std::time::Duration;

const SCHEMA: &str = include_str!("schema.sql");
/// So many queues are served at a time.
const CONNECTIONS: u32 = 8;
/// For a batch, or a look at the table.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Move the jobs of an outbox table in PostgreSQL to their queues
///
/// An application inserts a job into the table plimsoll_outbox in its own transaction. The relay publishes each committed row once, and then
/// deletes it. Several relays may run. It runs until SIGINT or SIGTERM, also while the broker or the database is away, and it may be
/// killed at any time.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll relay --schema | psql shop
  plimsoll relay --database postgres://relay@db.example.com/shop?sslmode=verify-full --metrics-listen 127.0.0.1:9272")]
pub(crate) struct Relay {
    /// The URL of the database. PGPASSWORD, ~/.pgpass and the like fill in what it leaves out
    #[arg(long, value_name = "URL", env = "DATABASE_URL", hide_env_values = true)]
    #[arg(required_unless_present = "schema")]
    database: Option<String>,
    /// Print the SQL that creates the table, and exit
    #[arg(long)]
    schema: bool,
    /// Serve /metrics for Prometheus on this address, without a token
    #[arg(long, value_name = "IP:PORT")]
    metrics_listen: Option<SocketAddr>,
    #[command(flatten, next_help_heading = "The broker")]
    remote: Remote,
}

impl Relay {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let Some(url) = self.database.as_ref().filter(|_| !self.schema) else {
            return output::line(SCHEMA.trim_end());
        };
        let database: PgConnectOptions = url
            .parse()
            .map_err(|error| Failure::usage(format!("--database is not valid: {error}")))?;
        let database = database.application_name("plimsoll relay");
        remote::run(self.remote.client(), async |client| {
            self.relay(client, database, as_json).await
        })
    }

    async fn relay(
        &self,
        client: &Client,
        database: PgConnectOptions,
        as_json: bool,
    ) -> Result<(), Failure> {
        let signal = signals::interrupt_notice()?;
        let _log = output::Log::start(as_json)?;
        let mut server = metrics::Server::bind(self.metrics_listen).await?;
        let pool = PgPoolOptions::new().max_connections(CONNECTIONS).acquire_timeout(TIMEOUT);
        let queues = Queues::new(client.clone(), pool.connect_lazy_with(database.clone()));
        let status = watch::Status::default();
        let scrapes = async {
            loop {
                let stream = server.accept().await;
                server.answer(stream, status.metrics());
            }
        };
        // The next relay finishes a batch that is cut off.
        tokio::select! {
            () = signal.notified() => Ok(()),
            never = watch::run(database, queues, &status) => never,
            never = scrapes => never,
        }
    }
}

/// Logs when something begins to fail or fails in another way, and when it works again.
#[derive(Debug, Default)]
struct Trouble {
    kind: Option<String>,
}

impl Trouble {
    fn begin(&mut self, subject: &str, kind: &str, error: impl std::fmt::Display) {
        if self.kind.replace(kind.to_owned()).is_none_or(|known| known != kind) {
            output::note(format_args!("{subject}: {error}; trying again"));
        }
    }

    fn end(&mut self, subject: &str) {
        if self.kind.take().is_some() {
            output::note(format_args!("{subject} works again"));
        }
    }
}
