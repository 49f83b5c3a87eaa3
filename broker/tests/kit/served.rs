//! A broker with its server, and the requests that many tests make.

use crate::common::start;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use plimsoll_broker::http::{HttpOptions, Listener, Server};
use plimsoll_broker_core::broker::Broker;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::PATIENCE;
use testkit::http::{Conn, Reply};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// A server with its broker and directory.
pub struct Served {
    pub server: Server,
    pub broker: Broker,
    pub address: SocketAddr,
    place: Place,
}

/// The place of a broker's data. It goes when the broker has stopped: one that still runs makes files anew while they are removed.
struct Place {
    broker: Broker,
    directory: Option<tempfile::TempDir>,
}

impl Place {
    fn path(&self) -> &Path {
        self.directory.as_ref().unwrap().path()
    }

    /// For another broker, when this one has stopped.
    fn again(mut self) -> tempfile::TempDir {
        self.directory.take().unwrap()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.directory.is_some() {
            // One whose disk hangs takes longer, and has no files that stay.
            let stop = tokio::time::timeout(Duration::from_secs(5), self.broker.stop());
            let runtime = tokio::runtime::Handle::current();
            let _ = tokio::task::block_in_place(|| runtime.block_on(stop));
        }
    }
}

impl Served {
    pub async fn new() -> Self {
        Self::with(|_| {}).await
    }

    pub async fn with(change: impl FnOnce(&mut HttpOptions)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self::over(start(directory.path()).await, directory, change)
    }

    pub async fn at(address: SocketAddr) -> Self {
        Self::with(|http| *http = HttpOptions::new(address)).await
    }

    async fn stop(self) -> tempfile::TempDir {
        let Self { server, broker, place, .. } = self;
        server.stop().await;
        broker.stop().await;
        place.again()
    }

    /// Ends the server. Its broker, which must be on a simulated disk, goes on.
    pub fn leave_broker(self) {
        self.place.again();
    }

    /// Stops, lets somebody change the data directory, and starts anew.
    pub async fn again(self, change: impl FnOnce(&Path)) -> Self {
        let directory = self.stop().await;
        change(&directory.path().join("data"));
        Self::over(start(directory.path()).await, directory, |_| {})
    }

    /// Stops, and starts anew at the same address after a while.
    pub async fn again_after(self, away: Duration) -> Self {
        let (address, directory) = (self.address, self.stop().await);
        tokio::time::sleep(away).await;
        Self::over(start(directory.path()).await, directory, |http| {
            *http = HttpOptions::new(address)
        })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Over a broker that runs already.
    pub fn over(
        broker: Broker,
        directory: tempfile::TempDir,
        change: impl FnOnce(&mut HttpOptions),
    ) -> Self {
        let mut http = HttpOptions::new(SocketAddr::from(([127, 0, 0, 1], 0)));
        change(&mut http);
        let server = Listener::bind(http).unwrap().serve(broker.clone());
        let place = Place { broker: broker.clone(), directory: Some(directory) };
        Self { address: server.address(), server, broker, place }
    }

    pub async fn connect(&self) -> Conn {
        Conn::new(TcpStream::connect(self.address).await.unwrap())
    }

    /// A connection whose client takes in little that it does not read.
    pub async fn connect_small(&self) -> Conn {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        Conn::new(socket.connect(self.address).await.unwrap())
    }

    /// One request on a connection of its own.
    pub async fn ask(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Reply {
        self.connect().await.ask(method, path, body).await
    }

    /// The same with header lines, for a path below `/api/v1`.
    pub async fn ask_as(&self, headers: &str, line: &str, body: &str) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        self.connect().await.ask_with(method, &format!("/api/v1{path}"), headers, body).await
    }

    /// The header line and the id of a new token.
    pub async fn token(&self, admin: &str, grant: Value) -> (String, String) {
        let made = self.ask_as(admin, "POST /tokens", &grant.to_string()).await.is(201, "").json();
        let [token, id] = ["token", "id"].map(|field| made[field].as_str().unwrap());
        (format!("Authorization: Bearer {token}\r\n"), id.to_owned())
    }

    /// The header line of the first token.
    pub async fn admin(&self) -> String {
        self.token("", serde_json::json!({ "rights": ["admin"] })).await.0
    }

    pub async fn declare(&self, queue: &str) {
        self.declare_with(queue, serde_json::json!({})).await;
    }

    pub async fn publish(&self, queue: &str, payload: impl AsRef<[u8]>) -> Reply {
        self.ask("POST", &format!("/api/v1/queue/{queue}/messages"), payload).await
    }

    pub async fn receive(&self, queue: &str, ask: Value) -> Value {
        let path = format!("/api/v1/queue/{queue}/receive");
        let reply = self.ask("POST", &path, ask.to_string()).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json()
    }

    /// An open stream, and its first line.
    pub async fn stream(&self, queue: &str, ask: Value) -> (Conn, Value) {
        let mut conn = self.connect().await;
        let head =
            conn.ask("POST", &format!("/api/v1/queue/{queue}/stream"), ask.to_string()).await;
        assert_eq!(head.header("transfer-encoding"), Some("chunked"), "{head:?}");
        let first = conn.line().await;
        (conn, first)
    }

    /// The JSON at a path below `/api/v1`.
    pub async fn get(&self, path: &str) -> Value {
        self.ask("GET", &format!("/api/v1{path}"), "").await.is(200, "").json()
    }

    /// Receives one message as the consumer `w`, and settles it with these fields.
    pub async fn work(&self, queue: &str, verb: &str, mut fields: Value) -> Reply {
        let got = self.receive(queue, serde_json::json!({ "consumer": "w" })).await;
        fields["receipt"] = got["messages"][0]["receipt"].clone();
        self.ask("POST", &format!("/api/v1/queue/{queue}/{verb}"), fields.to_string()).await
    }

    /// Without a retry delay, unless the settings name one.
    pub async fn declare_with(&self, queue: &str, mut settings: Value) {
        settings.as_object_mut().unwrap().entry("retry_delay_ms").or_insert(0.into());
        self.ask("PUT", &format!("/api/v1/queue/{queue}"), settings.to_string()).await.is(201, "");
    }

    /// The value of a metric, named with its labels.
    pub async fn metric(&self, name: &str) -> f64 {
        let text = self.ask("GET", "/metrics?queue=", "").await.body;
        let mut lines = std::str::from_utf8(&text).unwrap().lines();
        let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("there is no metric {name}")).parse().unwrap()
    }

    pub async fn show(&self, queue: &str) -> Value {
        self.ask("GET", &format!("/api/v1/queue/{queue}"), "").await.json()
    }

    /// Windows are those that the protocol begins with: what is not read soon holds its stream up.
    pub async fn http2(&self) -> Http2 {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(65_535).initial_connection_window_size(65_535);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Http2 { sender, authority: self.address.to_string() }
    }

    /// Everything that stands beside the data directory.
    pub fn beside(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.place.path()).unwrap();
        entries.map(|entry| entry.unwrap().path()).filter(|path| !path.ends_with("data")).collect()
    }

    /// Every name below the data directory.
    pub fn below(&self) -> Vec<String> {
        let mut names = Vec::new();
        let mut dirs = vec![self.place.path().join("data")];
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(dir).unwrap() {
                let entry = entry.unwrap();
                names.push(entry.file_name().into_string().unwrap());
                if entry.file_type().unwrap().is_dir() {
                    dirs.push(entry.path());
                }
            }
        }
        names
    }
}

/// A connection of HTTP/2.
#[derive(Clone)]
pub struct Http2 {
    sender: SendRequest<Full<Bytes>>,
    authority: String,
}

impl Http2 {
    pub fn start(
        &mut self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> impl Future<Output = Result<hyper::Response<hyper::body::Incoming>, hyper::Error>> + use<>
    {
        let uri = format!("http://{}{path}", self.authority);
        let request = hyper::Request::builder().method(method).uri(uri);
        self.sender.send_request(request.body(Full::new(body)).unwrap())
    }

    pub async fn ask(&mut self, method: &str, path: &str, body: impl Into<Bytes>) -> Reply {
        let response =
            timeout(PATIENCE, self.start(method, path, body.into())).await.unwrap().unwrap();
        let (parts, body) = response.into_parts();
        let body = timeout(PATIENCE, body.collect()).await.unwrap().unwrap().to_bytes();
        let headers = parts.headers.iter();
        let headers = headers
            .map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()))
            .collect();
        Reply { status: parts.status.as_u16(), headers, body }
    }
}
