//! Workers call a mock API that answers 429 above its limit.

use super::calls::{Queue, throttle};
use crate::client::{Ask, Conn, Wire};
use crate::report::Report;
use crate::server::{Server, Setup};
use anyhow::{Context, anyhow};
use hyper::Method;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

const WORKERS: usize = 50;
/// The API accepts so many calls in any window.
const LIMIT: u32 = 100;

/// Lets 50 workers call a mock API that allows 100 calls in a sliding window, without a throttle and with one
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Milliseconds of the API's window
    #[arg(long, default_value_t = 1_000)]
    pub window: u64,
    /// Let the API count with a token bucket, which tolerates more bursts
    #[arg(long)]
    pub token_bucket: bool,
    /// The count that the workers declare
    #[arg(long, default_value_t = 9)]
    pub count: u64,
    /// The window that they declare, in milliseconds
    #[arg(long, default_value_t = 100)]
    pub per_ms: u64,
    /// How many calls they make at least
    #[arg(long, default_value_t = 5_400)]
    pub calls: u64,
}

impl Args {
    /// A short run. It stays within one window, so a busy machine cannot fail it.
    #[must_use]
    pub fn short() -> Self {
        Self { window: 3_600_000, token_bucket: false, count: 90, per_ms: 3_600_000, calls: 90 }
    }
}

#[derive(Default)]
struct Api {
    window: Duration,
    has_token_bucket: bool,
    /// When that bucket is full again.
    refilled: Option<Instant>,
    accepted: VecDeque<Instant>,
    calls: u64,
    refused: u64,
}

impl Api {
    fn status(&mut self, now: Instant) -> u16 {
        self.calls += 1;
        self.accepted.retain(|at| now - *at < self.window);
        let refilled = self.refilled.unwrap_or(now).max(now) + self.window / LIMIT;
        let is_over = match self.has_token_bucket {
            true => refilled > now + self.window,
            false => self.accepted.len() >= LIMIT as usize,
        };
        if is_over {
            self.refused += 1;
            return 429;
        }
        self.accepted.push_back(now);
        self.refilled = Some(refilled);
        200
    }
}

/// Runs it.
///
/// # Errors
/// The broker does not start or answer.
pub async fn run(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let mut server = Server::started(Setup::new(home.path())).await?;
    let set = [throttle("api", None, &[(args.count, args.per_ms)])];
    for (name, set) in [("plain", &[][..]), ("throttled", &set)] {
        Queue::filled(&server, name, args.calls + 200, |_| r#""headers":{}"#.to_owned()).await?;
        let begun = Instant::now();
        let Api { calls, refused, .. } = call(args, &server, name, set).await?;
        report.line(
            name,
            format_args!("{refused} of {calls} calls got 429, in {:.1?}", begun.elapsed()),
        );
        report.expect((refused > 0) == set.is_empty(), format!("{name}: {refused} calls got 429"));
    }
    server.kill9().await
}

async fn call(args: &Args, server: &Server, name: &str, set: &[Value]) -> anyhow::Result<Api> {
    let window = Duration::from_millis(args.window);
    let api = Api { window, has_token_bucket: args.token_bucket, ..Api::default() };
    let (listener, api) = (TcpListener::bind("127.0.0.1:0").await?, Arc::new(Mutex::new(api)));
    let (mut workers, mut connections) = (JoinSet::new(), JoinSet::new());
    for worker in 0..WORKERS {
        let ask = json!({ "wait_ms": 200, "session": worker.to_string(), "throttles": set });
        let conn = Conn::new(listener.local_addr()?, Wire::H1);
        workers.spawn(work(Queue::new(server, name), ask, conn, Arc::clone(&api), args.calls));
    }
    while !workers.is_empty() {
        tokio::select! {
            accepted = listener.accept() => drop(connections.spawn(serve(accepted?.0, Arc::clone(&api)))),
            ended = workers.join_next() => ended.context("no worker")???,
        }
    }
    Ok(std::mem::take(&mut *api.lock().await))
}

/// Works until there were enough calls, and the broker gives it nothing.
async fn work(
    mut queue: Queue,
    ask: Value,
    mut conn: Conn,
    api: Arc<Mutex<Api>>,
    calls: u64,
) -> anyhow::Result<()> {
    let call = Ask { method: Method::GET, path: "/".into(), headers: Vec::new(), body: "".into() };
    loop {
        let messages = queue.receive(&ask).await?.messages;
        if !messages.is_empty() {
            conn.call(&call).await.map_err(|fail| anyhow!("the mock: {fail}"))?;
            queue.settle("ack", &messages).await?;
        } else if api.lock().await.calls >= calls {
            return Ok(());
        }
    }
}

/// Requests have no body, so an empty line ends each.
async fn serve(mut stream: TcpStream, api: Arc<Mutex<Api>>) -> anyhow::Result<()> {
    let (requests, mut responses) = stream.split();
    let mut lines = BufReader::new(requests).lines();
    while let Some(line) = lines.next_line().await? {
        if line.is_empty() {
            let status = api.lock().await.status(Instant::now());
            responses
                .write_all(format!("HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n").as_bytes())
                .await?;
        }
    }
    Ok(())
}
