//! Finds the queues that have rows: at once by notifications, and by a look each second, which also gives the metrics.

use super::queues::Queues;
use super::table::{self, Backlog};
use super::{TIMEOUT, Trouble};
use crate::output;
use parking_lot::Mutex;
use plimsoll_broker_core::service::MetricsText;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions};
use sqlx::{Acquire, ConnectOptions, Connection};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const LOOK: Duration = Duration::from_secs(1);
/// The SQLSTATE of a missing table.
const UNDEFINED_TABLE: &str = "42P01";

/// What the last look has seen. None if it has failed.
#[derive(Debug, Default)]
pub(super) struct Status(Mutex<Option<Vec<Backlog>>>);

impl Status {
    pub(super) fn metrics(&self) -> String {
        let (mut text, seen) = (MetricsText(String::new(), "plimsoll_relay"), self.0.lock());
        text.family("database_up", "gauge", "1 if the relay can read its table.");
        text.sample("database_up", &[], u8::from(seen.is_some()));
        text.family("lag_seconds", "gauge", "The age of the first row of each queue that has any.");
        for backlog in seen.iter().flatten() {
            text.sample("lag_seconds", &[("queue", &backlog.queue)], backlog.lag_seconds);
        }
        text.family("failed_rows", "gauge", "Rows with an error. At most 10,000 are counted.");
        for backlog in seen.iter().flatten() {
            text.sample("failed_rows", &[("queue", &backlog.queue)], backlog.failed);
        }
        text.0
    }
}

pub(super) async fn run(database: PgConnectOptions, mut queues: Queues, status: &Status) -> ! {
    let mut trouble = Trouble::default();
    loop {
        let Err(error) = listen(&database, &mut queues, status, &mut trouble).await;
        *status.0.lock() = None;
        let why = match error.as_database_error().and_then(|error| error.code()) {
            Some(code) if code == UNDEFINED_TABLE => {
                "it has no table plimsoll_outbox; `plimsoll relay --schema` prints the SQL for it"
                    .to_owned()
            }
            _ => error.to_string(),
        };
        trouble.begin("the database", &why, &why);
        sleep(LOOK).await;
    }
}

async fn in_time<T>(work: impl Future<Output = sqlx::Result<T>>) -> sqlx::Result<T> {
    timeout(TIMEOUT, work).await.map_err(|_| io::Error::from(ErrorKind::TimedOut))?
}

async fn listen(
    database: &PgConnectOptions,
    queues: &mut Queues,
    status: &Status,
    trouble: &mut Trouble,
) -> sqlx::Result<Infallible> {
    // A pool would try again by itself, and not tell why it fails.
    in_time(async { database.connect().await?.close().await }).await?;
    let pool = PgPoolOptions::new().max_connections(1).connect_lazy_with(database.clone());
    let mut listener = in_time(PgListener::connect_with(&pool)).await?;
    listener.eager_reconnect(false);
    in_time(listener.listen("plimsoll_outbox")).await?;
    loop {
        let backlogs = in_time(async { table::backlogs(listener.acquire().await?).await }).await?;
        queues.forget_ended();
        backlogs.iter().for_each(|backlog| queues.wake(&backlog.queue));
        if status.0.lock().replace(backlogs).is_none() {
            *trouble = Trouble::default();
            output::note("relaying the rows of plimsoll_outbox");
        }
        let next_look = Instant::now() + LOOK;
        while Instant::now() < next_look
            && let Ok(notification) = timeout_at(next_look, listener.try_recv()).await
        {
            let notification = notification?.ok_or(io::Error::from(ErrorKind::ConnectionReset))?;
            queues.wake(notification.payload());
        }
    }
}
