//! A broker of today in this process, with a clock of the test's choice, and the simplest client.

use plimsoll::clock::{Clock, SystemClock};
use plimsoll_broker::http::{HttpOptions, Listener, Server};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, ClusterOptions};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Goes on as the machine's clock does, from another time, and can be moved on. So a stored delay or time to live is over
/// when the test says, and not some day in the years to come.
#[derive(Debug)]
pub(crate) struct ClockFrom {
    unix_millis: u64,
    /// What the machine's clock showed then.
    since: Duration,
    skipped_millis: AtomicU64,
}

impl ClockFrom {
    pub(crate) fn new(unix_millis: u64) -> Arc<Self> {
        let since = SystemClock.elapsed();
        Arc::new(Self { unix_millis, since, skipped_millis: AtomicU64::new(0) })
    }

    /// As after a sleep of the machine.
    pub(crate) fn skip(&self, time: Duration) {
        self.skipped_millis.fetch_add(time.as_millis() as u64, Relaxed);
    }
}

impl Clock for ClockFrom {
    fn elapsed(&self) -> Duration {
        SystemClock.elapsed() + Duration::from_millis(self.skipped_millis.load(Relaxed))
    }

    fn unix_millis(&self) -> u64 {
        self.unix_millis + (self.elapsed() - self.since).as_millis() as u64
    }

    fn sleep(&self, time: Duration) {
        SystemClock.sleep(time);
    }
}

/// A broker with its server.
pub(crate) struct Served {
    runtime: Runtime,
    broker: Broker,
    server: Server,
}

impl Served {
    /// Opens a data directory with default settings.
    pub(crate) fn start(data: &Path, clock: &Arc<ClockFrom>) -> Self {
        Self::open(data, clock, None)
    }

    /// The same, or a node of a cluster with its address and the secret.
    pub(crate) fn open(data: &Path, clock: &Arc<ClockFrom>, node: Option<(String, &[u8])>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let mut options = BrokerOptions::new(vec![data.to_path_buf()]);
        options.clock = Some(Arc::<ClockFrom>::clone(clock));
        let broker = runtime.block_on(async {
            let Some((address, secret)) = node else {
                return Broker::start(options).await.unwrap();
            };
            let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
            let cluster = ClusterOptions::new(listener, address, secret).unwrap();
            Box::pin(Broker::start_in_cluster(options, cluster)).await.unwrap()
        });
        let entered = runtime.enter();
        let listener = Listener::bind(HttpOptions::new(SocketAddr::from(([127, 0, 0, 1], 0))));
        let server = listener.unwrap().serve(broker.clone());
        drop(entered);
        Self { runtime, broker, server }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.server.address())
    }

    /// Ends it in order.
    pub(crate) fn stop(self) {
        let Self { runtime, broker, server } = self;
        runtime.block_on(async {
            server.stop().await;
            broker.stop().await;
        });
    }

    /// The status and the body of an answer.
    pub(crate) fn ask(&self, method: &str, path: &str, head: &str, body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.server.address()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let len = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {len}\r\n{head}\r\n{body}"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    /// The body of an answer that must be a good one.
    #[track_caller]
    pub(crate) fn json(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, answer) = self.ask(method, path, "", body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {answer}");
        serde_json::from_str(&answer).unwrap()
    }
}

/// The route of a queue, whatever its name holds.
pub(crate) fn queue(name: &str) -> String {
    let name: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("/api/v1/queue/{name}")
}
