//! The server. A script answers each request; what was asked is kept.
//!
//! A request for many queues comes to the script as one request for each of them. There are no streams, as behind some proxies.

use crate::client::Client;
use crate::transport::{LINES, Transport, Wire, frames};
use bytes::{Bytes, BytesMut};
use http::{Request, Response, Uri, header};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::time::Instant;

/// A request as it came.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) at: Instant,
    /// On which connection, from 0.
    pub(super) connection: usize,
    /// `POST /api/v1/queue/jobs/ack`.
    pub(super) what: String,
    pub(super) if_match: Option<String>,
    pub(super) intended_path: Option<String>,
    /// The values of the headers that name a running job.
    pub(super) job: Vec<String>,
    pub(super) body: Bytes,
}

impl Asked {
    pub(super) fn method(&self) -> &str {
        self.what.split(' ').next().unwrap_or_default()
    }

    /// The body as lines of JSON.
    pub(super) fn lines(&self) -> Vec<Value> {
        self.body
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .map(json_of)
            .collect()
    }

    pub(super) fn json(&self) -> Value {
        json_of(&self.body)
    }

    /// What a request for many queues asks of each, by name. Empty for other requests.
    fn by_queue(&self) -> Vec<(String, Self)> {
        let mut lines = Vec::new();
        let route = self.what.strip_prefix("POST /api/v1/").unwrap_or_default();
        if route == "ack" {
            lines.clone_from(self.json()["queues"].as_array().unwrap());
        }
        let mut body = BytesMut::from(&self.body[..]);
        while let Some((line, payload)) = frames::take(&mut body).filter(|_| route == "messages") {
            let mut line = json_of(&line);
            line["payload"] = String::from_utf8_lossy(&payload).into();
            lines.push(line);
        }
        let mut bodies: BTreeMap<String, String> = BTreeMap::new();
        for mut line in lines {
            let queue = line.as_object_mut().unwrap().remove("queue").unwrap();
            *bodies.entry(queue.as_str().unwrap().to_owned()).or_default() += &format!("{line}\n");
        }
        // In another order than the request's.
        let own = bodies.into_iter().rev().map(|(queue, body)| {
            let what = format!("POST /api/v1/queue/{queue}/{route}");
            (queue, Self { what, body: body.into(), ..self.clone() })
        });
        own.collect()
    }

    /// An answer in which all lines are stored.
    pub(super) fn stored(&self) -> Answer {
        let results: Vec<Value> = (1..=self.lines().len())
            .map(|id| json!({"status": 201, "id": id.to_string()}))
            .collect();
        Answer::Said(200, json!({ "results": results }))
    }

    /// The refusal of a broker whose disk is full.
    pub(super) fn refused(&self, retry_after_ms: u64) -> Answer {
        let line = json!({
            "code": "ERR_LIMITED", "error": "ERR_LIMITED", "reason": "disk", "message": "publish refused for disk",
            "retry_after_ms": retry_after_ms,
        });
        let mut body = line.clone();
        body["details"] = json!({"level": "hard", "free": 1, "threshold": 2, "device": "/data"});
        body["results"] = vec![line; self.lines().len()].into();
        for line in body["results"].as_array_mut().unwrap() {
            line["status"] = 429.into();
        }
        Answer::Said(429, body)
    }
}

fn json_of(text: &[u8]) -> Value {
    serde_json::from_slice(text).unwrap()
}

#[derive(Clone, Debug)]
pub(super) enum Answer {
    Said(u16, Value),
    /// The page of a proxy, which asks for an hour.
    Maintenance,
    /// The request is carried out, and its answer gets lost.
    Lost,
    /// A stream that opens, and brings nothing.
    Stream,
    /// Never answered.
    None,
}

impl Answer {
    pub(super) fn error(status: u16, code: &str) -> Self {
        Self::Said(status, json!({ "code": code, "message": format!("{code} it is") }))
    }
}

type Owner = dyn Fn(&str) -> u64 + Send + Sync;
type Script = dyn Fn(&Asked) -> Answer + Send + Sync;

#[derive(Clone)]
pub(super) struct Server {
    script: Arc<Script>,
    asked: Arc<Mutex<Vec<Asked>>>,
    connections: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
    /// The answer to every request for many queues.
    no_gathering: Option<Answer>,
    /// Nobody listens.
    away: bool,
    /// Its number in a cluster, and that of each queue's owner. Such a server gives streams to its script.
    node: Option<(u64, Arc<Owner>)>,
}

impl Server {
    pub(super) fn new(script: impl Fn(&Asked) -> Answer + Send + Sync + 'static) -> Self {
        let (script, away) = (Arc::new(script), false);
        Self {
            script,
            asked: Arc::default(),
            connections: Arc::default(),
            requests: Arc::default(),
            no_gathering: None,
            away,
            node: None,
        }
    }

    /// Whose script also gets how many requests came before.
    pub(super) fn counting(
        script: impl Fn(usize, &Asked) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let count = AtomicUsize::new(0);
        Self::new(move |asked| script(count.fetch_add(1, Ordering::Relaxed), asked))
    }

    pub(super) fn away() -> Self {
        Self { away: true, ..Self::new(|_| Answer::None) }
    }

    pub(super) fn without_gathering(self, answer: Answer) -> Self {
        Self { no_gathering: Some(answer), ..self }
    }

    pub(super) fn node(
        self,
        number: u64,
        owner: impl Fn(&str) -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self { node: Some((number, Arc::new(owner))), ..self }
    }

    /// The owner of a queue, if that is another node.
    fn passes_to(&self, queue: &str) -> Option<u64> {
        let (number, owner) = self.node.as_ref()?;
        Some(owner(queue)).filter(|owner| owner != number)
    }

    /// How many requests went over the wire.
    pub(super) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    pub(super) fn asked(&self) -> Vec<Asked> {
        self.asked.lock().unwrap().clone()
    }

    /// What was asked at a path that ends so.
    pub(super) fn asked_at(&self, end: &str) -> Vec<Asked> {
        self.asked().into_iter().filter(|asked| asked.what.ends_with(end)).collect()
    }

    pub(super) fn client(&self) -> Client {
        self.client_over(Wire::H2, Duration::from_secs(30))
    }

    pub(super) fn client_over(&self, wire: Wire, publish_timeout: Duration) -> Client {
        let transport = Transport::over("http://broker", wire, self.clone()).unwrap();
        let builder = Client::builder("http://broker").publish_timeout(publish_timeout);
        builder.build_over(transport).unwrap()
    }

    async fn answer(
        self,
        connection: usize,
        request: Request<Incoming>,
    ) -> Result<Response<Sent>, io::Error> {
        let (at, what) = (Instant::now(), format!("{} {}", request.method(), request.uri().path()));
        let [if_match, intended_path, job @ ..] =
            ["if-match", "intended-path", "job-receipt", "job-queue", "job-serves-queue"]
                .map(|name| Some(request.headers().get(name)?.to_str().unwrap().to_owned()));
        let job = job.into_iter().flatten().collect();
        let body = request.into_body().collect().await.map_err(io::Error::other)?.to_bytes();
        let asked = Asked { at, connection, what, if_match, intended_path, job, body };
        self.requests.fetch_add(1, Ordering::Relaxed);
        let queues = asked.by_queue();
        let mut response = match &self.no_gathering {
            _ if asked.what.ends_with("/stream") && self.node.is_none() => {
                respond(Answer::error(404, "NOT_FOUND")).await
            }
            _ if queues.is_empty() => respond(self.run(&asked)).await,
            Some(answer) => respond(answer.clone()).await,
            None => self.answer_each(queues).await,
        }?;
        if let Some((number, _)) = self.node {
            response.headers_mut().insert("plimsoll-node", number.into());
        }
        if let Some(owner) = asked.what.split('/').nth(4).and_then(|queue| self.passes_to(queue)) {
            response.headers_mut().insert("plimsoll-owner", owner.into());
        }
        Ok(response)
    }

    fn run(&self, asked: &Asked) -> Answer {
        self.asked.lock().unwrap().push(asked.clone());
        (self.script)(asked)
    }

    async fn answer_each(&self, queues: Vec<(String, Asked)>) -> io::Result<Response<Sent>> {
        let (mut text, mut hangs) = (String::new(), false);
        let is_brokers = |body: &Value| body["results"].is_array() || body["code"].is_string();
        for (queue, asked) in queues {
            match self.run(&asked) {
                Answer::Said(status, mut line) if status != 400 && is_brokers(&line) => {
                    if let Some(owner) = self.passes_to(&queue) {
                        line["owner"] = owner.into();
                    }
                    (line["queue"], line["status"]) = (queue.into(), status.into());
                    text += &format!("{line}\n");
                }
                Answer::None => hangs = true,
                of_all => return respond(of_all).await,
            }
        }
        Ok(Response::builder()
            .header(header::CONTENT_TYPE, LINES)
            .body(Sent { text, hangs })
            .unwrap())
    }
}

async fn respond(answer: Answer) -> io::Result<Response<Sent>> {
    let (head, text) = match answer {
        Answer::Said(503, body) if body["code"] == "ERR_UNAVAILABLE" => {
            (Response::builder().status(503).header(header::RETRY_AFTER, 1), body.to_string())
        }
        Answer::Said(status, body) => (Response::builder().status(status), body.to_string()),
        Answer::Maintenance => (
            Response::builder().status(503).header(header::RETRY_AFTER, 3_600),
            "<html>We will be back soon</html>".to_owned(),
        ),
        Answer::Stream => {
            let mut first = Vec::new();
            frames::put(&mut first, &[br#"{"stream":"s"}"#], b"");
            let head = Response::builder().header(header::CONTENT_TYPE, frames::MEDIA_TYPE);
            return Ok(head
                .body(Sent { text: String::from_utf8(first).unwrap(), hangs: true })
                .unwrap());
        }
        Answer::Lost => return Err(io::Error::other("lost")),
        Answer::None => std::future::pending().await,
    };
    Ok(head.body(Sent { text, hangs: false }).unwrap())
}

/// The body of a response.
struct Sent {
    text: String,
    /// Its end never comes.
    hangs: bool,
}

impl Body for Sent {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match std::mem::take(&mut self.text) {
            text if !text.is_empty() => Poll::Ready(Some(Ok(Frame::data(text.into())))),
            _ if self.hangs => Poll::Pending,
            _ => Poll::Ready(None),
        }
    }
}

/// A connection in memory; each has the server behind it.
pub(super) struct Wired(TokioIo<DuplexStream>);

impl tower_service::Service<Uri> for Server {
    type Response = Wired;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Wired>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        if self.away {
            return std::future::ready(Err(io::ErrorKind::ConnectionRefused.into()));
        }
        let (near, far) = tokio::io::duplex(64 << 10);
        let (server, number) = (self.clone(), self.connections.fetch_add(1, Ordering::Relaxed));
        tokio::spawn(async move {
            let service = service_fn(|request| server.clone().answer(number, request));
            // It ends as it is cut.
            let _ = Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(far), service)
                .await;
        });
        std::future::ready(Ok(Wired(TokioIo::new(near))))
    }
}

impl Connection for Wired {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl hyper::rt::Read for Wired {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl hyper::rt::Write for Wired {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
