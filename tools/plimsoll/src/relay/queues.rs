//! A task for each queue that has had rows lately. One that waits holds no connection, so it delays no other.

use super::batch::{Error, Mover};
use super::{TIMEOUT, Trouble};
use plimsoll_client::{Client, Queue};
use sqlx::PgPool;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Between two tries, unless the broker names a time.
const RETRY: Duration = Duration::from_millis(500);
/// Room may come earlier than the broker expects.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// After so long without a batch, a task releases its keys and ends.
const IDLE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Queues {
    client: Client,
    pool: PgPool,
    tasks: HashMap<String, mpsc::Sender<()>>,
}

impl Queues {
    pub(super) fn new(client: Client, pool: PgPool) -> Self {
        Self { client, pool, tasks: HashMap::new() }
    }

    pub(super) fn wake(&mut self, queue: &str) {
        if self.tasks.get(queue).is_none_or(mpsc::Sender::is_closed) {
            let (sender, wakes) = mpsc::channel(1);
            tokio::spawn(serve(self.client.queue(queue), self.pool.clone(), wakes));
            self.tasks.insert(queue.to_owned(), sender);
        }
        // If the channel is full, the task will look anyway.
        let _ = self.tasks[queue].try_send(());
    }

    pub(super) fn forget_ended(&mut self) {
        self.tasks.retain(|_, task| !task.is_closed());
    }
}

async fn serve(queue: Queue, pool: PgPool, mut wakes: mpsc::Receiver<()>) {
    let subject = format!("queue {:?}", queue.name());
    let (mut mover, mut trouble) = (Mover::new(queue), Trouble::default());
    let mut last_batch = Instant::now();
    while let Ok(Some(())) = timeout_at(last_batch + IDLE, wakes.recv()).await {
        loop {
            match move_batch(&mut mover, &pool).await {
                Ok(true) => {
                    last_batch = Instant::now();
                    trouble.end(&subject);
                }
                Ok(false) => break,
                Err(Error::Database(error)) => {
                    trouble.begin(&subject, "database", error);
                    sleep(RETRY).await;
                }
                Err(Error::Broker(error) | Error::Row(error)) => {
                    trouble.begin(&subject, error.reason(), &error);
                    let hint = error.refusal().map(|refusal| refusal.retry_after);
                    sleep(hint.unwrap_or(RETRY).min(RETRY_MAX)).await;
                }
            }
        }
    }
    drop(wakes);
    mover.release().await;
}

async fn move_batch(mover: &mut Mover, pool: &PgPool) -> Result<bool, Error> {
    let mut database = pool.acquire().await?;
    let moved = timeout(TIMEOUT, mover.move_batch(&mut database)).await;
    moved.unwrap_or_else(|_| {
        // The pool would wait for its answer too.
        drop(database.detach());
        let why = "the database or the broker does not answer";
        Err(sqlx::Error::Io(std::io::Error::new(ErrorKind::TimedOut, why)).into())
    })
}
