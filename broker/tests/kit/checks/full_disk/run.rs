//! One seed's broker, with its disk, its clock and a client.

use super::Scale;
use crate::clock::Clock;
use crate::common::{disk, on_disk};
use crate::served::Served;
use plimsoll::clock::Clock as _;
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Seeded, SimFileSystem};
use plimsoll::{Level, Log, LogName, LogOptions, Node, Size};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::BufReader;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;
use testkit::http::{self, Reply};
use testkit::until;
use tokio::runtime::Handle;

pub(super) const HOUR_MS: u64 = 3_600_000;
const RETENTION: Duration = Duration::from_hours(100);
pub(super) const LINES: &str = "Content-Type: application/x-ndjson\r\n";

pub(super) struct Run {
    pub(super) scale: Scale,
    pub(super) rng: fastrand::Rng,
    pub(super) phase: &'static str,
    pub(super) is_full: bool,
    /// The method and path of each request on the full disk.
    pub(super) played: BTreeSet<String>,
    seed: u64,
    mix: Vec<String>,
    crashes: u32,
    last_request: String,
    admin: String,
    fs: SimFileSystem,
    clock: Arc<Clock>,
    options: BrokerOptions,
    runtime: Handle,
    served: Served,
}

async fn serve(fs: &SimFileSystem, mut options: BrokerOptions) -> Served {
    options.fs = Some(Arc::new(fs.process()));
    options.retention = Some(RETENTION);
    let broker = Broker::start(options).await.unwrap();
    Served::over(broker, tempfile::tempdir().unwrap(), |_| {})
}

impl Run {
    pub(super) fn new(seed: u64, scale: Scale, runtime: Handle) -> Self {
        let (fs, clock) = (disk(seed), Arc::new(Clock::default()));
        fs.set_capacity(Some(scale.disk));
        // Hourly schedules are due only when the test moves the clock.
        clock.step_wall(Duration::from_millis(HOUR_MS - clock.unix_millis() % HOUR_MS));
        let mut options = on_disk(&fs);
        options.clock = Some(Arc::<Clock>::clone(&clock));
        options.node.always_journal = seed % 2 == 1;
        options.shards_used = [1, 2, 8][seed as usize % 3];
        options.receive_max = 128;
        options.node.segment_size = 1 << 20;
        options.node.limits.pool.kept_back = Size(scale.disk / 128);
        let served = runtime.block_on(serve(&fs, options.clone()));
        Self {
            scale,
            rng: fastrand::Rng::with_seed(seed),
            phase: "",
            is_full: false,
            played: BTreeSet::new(),
            seed,
            mix: vec![format!(
                "{} shards, always the journal: {}",
                options.shards_used, options.node.always_journal
            )],
            crashes: 0,
            last_request: String::new(),
            admin: runtime.block_on(served.admin()),
            fs,
            clock,
            options,
            runtime,
            served,
        }
    }

    /// How much of a feature this seed has.
    pub(super) fn amount(&mut self, feature: &str, most: usize) -> usize {
        let amount = if self.seed == 0 { most } else { self.rng.usize(..=most) };
        self.mix.push(format!("{feature}: {amount}"));
        amount
    }

    pub(super) fn draw(&mut self, feature: &str) -> bool {
        self.amount(feature, 1) == 1
    }

    fn node(&self) -> &Node {
        &self.served.broker.nodes()[0]
    }

    /// The broker's own handles of the logs whose names begin like this.
    pub(super) fn logs(&self, prefix: &str) -> Vec<Log> {
        let open = |name: LogName| {
            let mut options = LogOptions::default();
            options.create = false;
            self.node().open_log(&name, options).ok()
        };
        let names = self.node().logs().unwrap_or_default().into_iter();
        names.filter(|name| name.to_string().starts_with(prefix)).filter_map(open).collect()
    }

    pub(super) fn report(&self, failure: &str) -> String {
        let Self { seed, phase, crashes, last_request, scale, mix, .. } = self;
        let (reserve, pools) = (self.node().reserve(0), self.node().stats().pools);
        let mut lines = vec![
            format!("seed {seed}, phase {phase}, after {crashes} crashes: {failure}"),
            format!("last request: {last_request}\n{scale:?}, {}", mix.join(", ")),
            format!("{reserve:?}\n{pools:?}"),
        ];
        for log in self.logs("").iter().filter(|log| log.bytes().on_disk > 0) {
            lines.push(format!(
                "{}: {:?}, {} files",
                log.name(),
                log.bytes(),
                log.segments().len()
            ));
        }
        lines.join("\n")
    }

    fn settle_reserve(&mut self) {
        // The target follows the state with a lag, so one look is not enough.
        let (mut target, mut looks) = (0, 0);
        until("the reserve to settle", || {
            let now = self.node().reserve(0);
            looks = if now.target == target && now.held == target { looks + 1 } else { 0 };
            target = now.target;
            looks == 50
        });
        self.mix.push(format!("reserve when the disk filled: {target}"));
    }

    pub(super) fn fill_disk(&mut self) {
        self.settle_reserve();
        // Every block that is free, or is freed later, is out of the broker's reach.
        self.fs.set_root_share(self.scale.disk);
        self.is_full = true;
        until("level reserve", || self.node().pressure().level == Level::Reserve);
    }

    pub(super) fn free_disk(&mut self) {
        self.fs.set_root_share(0);
        self.is_full = false;
    }

    pub(super) fn crash(&mut self) {
        self.crashes += 1;
        if self.rng.bool() {
            self.fs.process_death();
        } else {
            self.fs.power_cut(&mut Seeded::new(self.rng.u64(..)));
        }
        self.runtime.block_on(async { self.served = serve(&self.fs, self.options.clone()).await });
    }

    /// Kills the broker, and opens its directory.
    pub(super) fn node_without_broker(&self) -> Node {
        self.fs.process_death();
        let node = Node::builder("/data").options(self.options.node.clone()).keep_reserve();
        node.file_system(Arc::new(self.fs.process())).without_threads().open().unwrap()
    }

    /// Restarts on a full disk, with so few reserved files as an earlier version may have left.
    pub(super) fn lose_reserve(&mut self, mut left: usize) {
        self.settle_reserve();
        let size = self.node().reserve(0).file_size;
        self.fs.process_death();
        self.fs.set_root_share(self.scale.disk);
        self.is_full = true;
        let fs = self.fs.process();
        for file in fs.files().iter().filter(|file| file.starts_with("/data/spares")) {
            match left > 0 && fs.metadata(file).unwrap().len == size {
                true => left -= 1,
                false => fs.remove_file(file).unwrap(),
            }
        }
        fs.sync_dir("/data/spares".as_ref()).unwrap();
        self.crash();
    }

    /// Makes all retries and schedules due.
    pub(super) fn end_delays(&self) {
        self.clock.advance(Duration::from_millis(2 * HOUR_MS));
    }

    pub(super) fn pass_a_second(&self) {
        self.clock.advance(Duration::from_secs(1));
    }

    pub(super) fn end_retention(&self) {
        self.clock.advance(RETENTION);
    }

    /// Sends a request for a whole path, and leaves its response unread.
    pub(super) fn open(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: impl AsRef<[u8]>,
    ) -> BufReader<TcpStream> {
        self.last_request = format!("{method} {path}");
        if self.is_full {
            self.played.insert(self.last_request.split('?').next().unwrap().to_owned());
        }
        let headers = format!("{}{headers}", self.admin);
        BufReader::new(http::send(&self.served.url(), method, path, &headers, &body))
    }

    /// `line` is a method, and a path below `/api/v1`.
    pub(super) fn send(
        &mut self,
        line: &str,
        headers: &str,
        body: &(impl AsRef<[u8]> + ?Sized),
    ) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        Reply::read(&mut self.open(method, &format!("/api/v1{path}"), headers, body)).unwrap()
    }

    /// A request that must never be refused. Null stands for no body.
    pub(super) fn must(&mut self, line: &str, body: Value) -> Reply {
        let reply =
            self.send(line, "", &if body.is_null() { String::new() } else { body.to_string() });
        assert!(matches!(reply.status, 200 | 201), "refused: {reply:?}");
        reply
    }

    /// A request that a full disk may refuse. Returns whether it was accepted.
    pub(super) fn may(&mut self, line: &str, body: Value) -> bool {
        let reply =
            self.send(line, "", &if body.is_null() { String::new() } else { body.to_string() });
        self.is_accepted(&reply)
    }

    pub(super) fn is_accepted(&self, reply: &Reply) -> bool {
        let is_refused = self.is_full && reply.status == 429 && reply.json()["reason"] == "disk";
        assert!(is_refused || matches!(reply.status, 200 | 201), "wrongly refused: {reply:?}");
        !is_refused
    }

    /// Declares a queue in which no limit ends a message or a lease.
    pub(super) fn declare(&mut self, queue: &str, mut settings: Value) {
        for limit in ["max_attempts", "max_dead"] {
            settings[limit] = json!(0);
        }
        for limit in ["max_queue_depth", "max_delayed"] {
            settings[limit] = json!(2_000_000);
        }
        settings.as_object_mut().unwrap().entry("retry_delay_ms").or_insert(json!(0));
        settings["lease_ms"] = json!(12 * HOUR_MS);
        self.must(&format!("PUT /queue/{queue}"), settings);
    }

    pub(super) fn publish(&mut self, queue: &str, messages: &[Value]) {
        for some in messages.chunks(200) {
            let lines: Vec<_> = some.iter().map(Value::to_string).collect();
            self.send(&format!("POST /queue/{queue}/messages"), LINES, &lines.join("\n")).has(200);
        }
    }

    /// The same with a new token of a tenant.
    pub(super) fn publish_as(&mut self, tenant: &str, queue: &str, messages: &[Value]) {
        let made = self.must("POST /tokens", json!({ "rights": ["publish"], "tenant": tenant }));
        let login = format!("Authorization: Bearer {}\r\n", made.json()["token"].as_str().unwrap());
        let admin = std::mem::replace(&mut self.admin, login);
        self.publish(queue, messages);
        self.admin = admin;
    }

    /// At least one message.
    pub(super) fn receive(&mut self, queue: &str, max: usize) -> Vec<Value> {
        let line = format!("POST /queue/{queue}/receive");
        let ask = json!({ "max": max, "wait_ms": 20_000, "consumer": "worker" });
        let mut got = self.must(&line, ask).json();
        let messages = std::mem::take(got["messages"].as_array_mut().unwrap());
        assert!(!messages.is_empty(), "messages are lost or held back: {got}");
        messages
    }

    pub(super) fn settle(&mut self, queue: &str, verb: &str, messages: &[Value], mut body: Value) {
        body["receipts"] = messages.iter().map(|of| of["receipt"].clone()).collect();
        let got = self.must(&format!("POST /queue/{queue}/{verb}"), body).json();
        assert_eq!(got["results"], json!(vec!["done"; messages.len()]));
    }

    pub(super) fn count(&mut self, queue: &str, state: &str) -> usize {
        let shown = self.must(&format!("GET /queue/{queue}"), Value::Null).json();
        shown["messages"][state].as_u64().unwrap() as usize
    }
}
