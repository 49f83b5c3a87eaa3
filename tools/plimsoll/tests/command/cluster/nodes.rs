//! Nodes as processes, and requests to one of them.

use crate::support::served::Running;
use crate::support::{Dir, Run, run};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::io::BufReader;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex};
use testkit::Network;
use testkit::http::Reply;
use testkit::until_long as until;

pub(crate) const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef\n";

/// `line` has the method, the path below `/api/v1`, and then headers.
pub(crate) fn send(url: &str, line: &str, body: &str) -> TcpStream {
    let (line, headers) = line
        .split_once('\n')
        .map_or((line, String::new()), |(line, rest)| (line, format!("{rest}\r\n")));
    let (method, path) = line.split_once(' ').unwrap();
    let path = path.strip_prefix("/..").map_or_else(|| format!("/api/v1{path}"), str::to_owned);
    testkit::http::send(url, method, &path, &headers, body)
}

pub(crate) fn ask_once(url: &str, line: &str, body: &str) -> Reply {
    try_once(url, line, body).unwrap()
}

/// None if the connection ends without a reply.
pub(crate) fn try_once(url: &str, line: &str, body: &str) -> Option<Reply> {
    Reply::read(&mut BufReader::new(send(url, line, body))).ok()
}

/// Asks again during a failover or a slow read, which a busy machine may cause. Any other 503 fails the test.
pub(crate) fn ask(url: &str, line: &str, body: &str) -> Reply {
    until(line, || {
        let reply = ask_once(url, line, body);
        let is_refused = reply.status == 503;
        let passes = |said: &str| testkit::is_failover(said) || said.contains("still being read");
        assert!(!is_refused || passes(reply.text()), "{line}: {}", reply.text());
        (!is_refused).then_some(reply)
    })
}

/// How many tests have a turn, and what wakes those that wait for one.
static TURNS: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

/// The right to run clusters. Too many at once stall their nodes for seconds, which costs them leads and leases.
struct Turn;

impl Turn {
    fn wait() -> Self {
        let processors = std::thread::available_parallelism().unwrap().get();
        *TURNS.1.wait_while(TURNS.0.lock().unwrap(), |taken| *taken > processors).unwrap() += 1;
        Self
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *TURNS.0.lock().unwrap() -= 1;
        TURNS.1.notify_one();
    }
}

thread_local! {
    /// A test keeps it to its end, so that its second cluster does not wait for its first.
    static TURN: Turn = Turn::wait();
}

/// Nodes by their numbers, from 1 on.
pub(crate) struct Nodes {
    dir: Dir,
    running: Vec<Option<Running>>,
    network: Network,
    /// Further flags of every node.
    settings: &'static str,
    /// Sent with every request.
    pub(crate) token: Option<String>,
}

impl Nodes {
    pub(crate) fn none() -> Self {
        TURN.with(|_| ());
        let dir = Dir::new();
        dir.file("secret", SECRET);
        Self { dir, running: Vec::new(), network: Network::claim(), settings: "", token: None }
    }

    pub(crate) fn three() -> Self {
        Self::three_with("")
    }

    pub(crate) fn three_with(settings: &'static str) -> Self {
        let mut nodes = Self { settings, ..Self::none() };
        (1..=3).for_each(|node| nodes.start(node));
        nodes.whole();
        nodes
    }

    pub(crate) fn home(&self, node: usize) -> PathBuf {
        let home = self.dir.path(&node.to_string());
        std::fs::create_dir_all(&home).unwrap();
        home
    }

    /// Where the other nodes reach it.
    pub(crate) fn address(&self, node: usize) -> String {
        format!("{}:7273", self.network.host(node))
    }

    /// Without those that say which cluster it belongs to.
    pub(crate) fn own_flags(&self, node: usize) -> String {
        let (address, secret) = (self.address(node), self.dir.path("secret"));
        format!("--listen 127.0.0.1:0 --cluster {address} --secret-file {}", secret.display())
            + self.settings
    }

    pub(crate) fn flags(&self, node: usize) -> String {
        let join = self.alive().map(|of| format!(" --join {}", self.address(of)));
        let join = String::from_iter(join);
        self.own_flags(node) + if join.is_empty() { " --bootstrap" } else { &join }
    }

    /// A new node, or one that was stopped. Returns when it serves.
    pub(crate) fn start(&mut self, node: usize) {
        self.start_with(node, "");
    }

    pub(crate) fn start_with(&mut self, node: usize, flags: &str) {
        let running = Running::new(
            &format!("{} {flags} --log-level off", self.flags(node)),
            &self.home(node),
            &[],
        );
        self.adopt(node, running);
        // It may know the newest token only then.
        until("it is ready", || ask_once(self.url(node), "GET /../readyz", "").status == 200);
    }

    /// Starts nodes at once, with all three addresses to join. Returns when they have started, with or without a majority.
    pub(crate) fn start_together(&mut self, nodes: &[usize]) {
        let join = [1, 2, 3].map(|node| self.address(node)).join(",");
        let line = |node: &usize| {
            (
                format!("{} --log-level off --bootstrap --join {join}", self.own_flags(*node)),
                self.home(*node),
            )
        };
        for (node, running) in
            nodes.iter().zip(Running::together(&Vec::from_iter(nodes.iter().map(line))))
        {
            self.adopt(*node, running);
        }
    }

    pub(crate) fn adopt(&mut self, node: usize, running: Running) {
        self.running.resize_with(self.running.len().max(node), || None);
        self.running[node - 1] = Some(running);
    }

    /// The settings that make a founder of a broker.
    pub(crate) fn section(&self, node: usize) -> String {
        let (address, secret) = (self.address(node), self.dir.path("secret"));
        format!("[cluster]\nlisten = '{address}'\nsecret_file = '{}'", secret.display())
    }

    pub(crate) fn reload(&self, node: usize) {
        self.signal(node, Signal::SIGHUP);
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        self.running[node - 1].as_ref().unwrap().signal(signal);
    }

    pub(crate) fn stop(&mut self, node: usize) -> Run {
        self.running[node - 1].take().unwrap().stop()
    }

    /// Publishes with a key until that is confirmed. A server that stops may close a connection before it has read the request.
    pub(crate) fn publish_once(&self, node: usize, queue: &str, text: &str) -> Reply {
        let token = self.token.as_deref().unwrap();
        let line = format!(
            "POST /queue/{queue}/messages\nIdempotency-Key: {text}\r\nAuthorization: Bearer {token}"
        );
        until(text, || try_once(self.url(node), &line, text).filter(|reply| reply.status < 300))
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.running[node - 1] = None;
    }

    pub(crate) fn alive(&self) -> impl Iterator<Item = usize> {
        (1..).zip(&self.running).filter_map(|(node, running)| running.as_ref().map(|_| node))
    }

    pub(crate) fn url(&self, node: usize) -> &str {
        &self.running[node - 1].as_ref().unwrap().urls[0]
    }

    pub(crate) fn ask(&self, node: usize, line: &str, body: &str) -> Reply {
        let separator = if line.contains('\n') { "\r\n" } else { "\n" };
        let token =
            self.token.as_ref().map(|token| format!("{separator}Authorization: Bearer {token}"));
        ask(self.url(node), &format!("{line}{}", token.unwrap_or_default()), body)
    }

    /// `plimsoll cluster` with these words.
    pub(crate) fn command(&self, node: usize, words: &str) -> Run {
        let token = self.token.as_ref().map(|token| format!("--token {token}")).unwrap_or_default();
        run(&format!("cluster {words} --url {} {token}", self.url(node)), &self.home(node))
    }

    pub(crate) fn view(&self, node: usize) -> Value {
        self.ask(node, "GET /cluster", "").has(200).json()
    }

    /// Waits until every shard has three copies, each with all entries.
    pub(crate) fn whole(&self) {
        let is_whole = |shard: &Value| {
            let copies = shard["copies"].as_array().unwrap().iter();
            let well = copies
                .filter(|of| of["voter"] == true && of["trouble"].is_null() && of["lag"] == 0);
            well.count() == 3 && shard["moving"] == false
        };
        for node in self.alive() {
            until("three copies of each shard", || {
                let view = self.view(node);
                let has_voters = view["meta"]["voters"].as_array()?.len() >= 3;
                (has_voters && view["shards"].as_array()?.iter().all(is_whole)).then_some(())
            });
        }
    }

    /// Waits until one of the nodes that run owns a queue.
    pub(crate) fn owner(&self, queue: &str) -> usize {
        let owns = |node: &usize| {
            let shown = self.ask(*node, &format!("GET /queue/{queue}"), "").has(200);
            shown.header("plimsoll-owner").is_none()
        };
        until("an owner", || self.alive().find(owns))
    }

    /// The node that owns a queue, and one that does not.
    pub(crate) fn owner_and_other(&self, queue: &str) -> (usize, usize) {
        let owner = self.owner(queue);
        (owner, self.alive().find(|node| *node != owner).unwrap())
    }

    /// The payloads of all messages that are ready. They are acknowledged.
    pub(crate) fn drain(&self, node: usize, queue: &str) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let got = self
                .ask(node, &format!("POST /queue/{queue}/receive"), r#"{"max":32}"#)
                .has(200)
                .json();
            let messages = got["messages"].as_array().unwrap();
            if messages.is_empty() {
                return all;
            }
            all.extend(messages.iter().map(|of| of["payload"].as_str().unwrap().to_owned()));
            let receipts: Vec<_> = messages.iter().map(|of| &of["receipt"]).collect();
            let body = serde_json::json!({ "receipts": receipts }).to_string();
            self.ask(node, &format!("POST /queue/{queue}/ack"), &body).has(200);
        }
    }
}
