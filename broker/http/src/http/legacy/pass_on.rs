//! One request on its way to a leader, and the response on its way back. It is sent again only if it surely had no effect.

use super::pool::{self, Connection, Pool};
use crate::api::{Band, Fault, NewMessage};
use crate::frames;
use crate::http::answer::{Answer, Sequel};
use crate::http::body::{Sent, Takes};
use crate::http::error::Problem;
use crate::http::front::{Front, REQUEST_ID};
use crate::http::handlers::{self, Asker, Call};
use crate::http::route::Endpoint;
use crate::http::wire::PairsOut;
use crate::name::QueueName;
use crate::service::legacy::{self, Failed, Finder, Leader, Target};
use crate::service::{Bill, Caller, Error, ErrorKind, Operation};
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HOST, TRANSFER_ENCODING};
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The leader ends the stream of a revoked token itself, with a last line. It gets so long for that.
const LAST_LINE: Duration = Duration::from_millis(250);
/// These are about the client's connection, or were checked here.
const NOT_PASSED: [&str; 12] = [
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "expect",
    "http2-settings",
    "keep-alive",
    "origin",
    "sec-fetch-site",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// A request without its body.
#[derive(Clone, Debug)]
struct Head {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
}

impl Head {
    fn of(call: Asker<'_>) -> Self {
        let mut headers = call.parts.headers.clone();
        NOT_PASSED.iter().for_each(|name| drop(headers.remove(*name)));
        let value = |text: &str| text.try_into().unwrap_or(HeaderValue::from_static(""));
        headers.insert(HOST, HeaderValue::from_static("node"));
        headers.insert(legacy::IDENTITY, value(&legacy::identity(call.caller)));
        headers.insert(REQUEST_ID, value(call.id));
        let uri = call.parts.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let method =
            if call.parts.method == Method::HEAD { Method::GET } else { call.parts.method.clone() };
        Self { method, uri, headers }
    }

    fn with(self, body: Bytes) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::new(body));
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) =
            (self.method, self.uri, self.headers);
        request
    }
}

/// A leader's response.
struct Response {
    leader: Leader,
    head: Parts,
    body: Bytes,
    /// If it has no length.
    rest: Option<(Incoming, Connection)>,
}

async fn exchange(
    pool: &Pool,
    leader: &Leader,
    request: Request<Full<Bytes>>,
) -> Result<Response, Failed> {
    let mut replaced = std::pin::pin!(leader.replaced());
    let mut connection = tokio::select! {
        biased;
        connection = pool.connect(leader) => connection?,
        why = &mut replaced => return Err(Failed::NotDone(why)),
    };
    let exchange = async {
        let (head, body) = pool::send(&mut connection, request).await?.into_parts();
        let leader = leader.clone();
        if head.status == StatusCode::MISDIRECTED_REQUEST {
            return Err(Failed::NotDone("it is no longer the leader".to_owned()));
        }
        if !head.headers.contains_key(CONTENT_LENGTH) {
            return Ok(Response {
                leader,
                head,
                body: Bytes::new(),
                rest: Some((body, connection)),
            });
        }
        let body = body.collect().await.map_err(|why| Failed::Unanswered(why.to_string()))?;
        pool.keep(leader.node(), connection);
        Ok(Response { leader, head, body: body.to_bytes(), rest: None })
    };
    tokio::select! {
        biased;
        response = exchange => response,
        why = replaced => Err(Failed::Unanswered(why)),
    }
}

/// Sends a request to its leader. None if the service can do it by now.
async fn to_leader(
    pool: &Pool,
    finder: &Finder<'_>,
    head: &Head,
    body: Bytes,
) -> Result<Option<Response>, Error> {
    while let Some(leader) = finder.leader().await? {
        match exchange(pool, &leader, head.clone().with(body.clone())).await {
            Ok(response) => {
                finder.answered(&leader);
                return Ok(Some(response));
            }
            Err(failed) => finder.failed(&leader, failed, head.method.is_safe()).await?,
        }
    }
    Ok(None)
}

/// The answer to a request that comes from a node without RPC and is not for this one, or that is for such a node. Else None.
pub(in crate::http) async fn forward(call: &mut Call<'_>) -> Result<Option<Answer>, Problem> {
    let (name, target): (_, fn(&QueueName) -> Target<'_>) = match (&call.queue, &call.throttle) {
        (Some(queue), _) => (queue, |name| Target::Queue(name)),
        (None, Some(throttle)) => (throttle, |name| Target::Throttle(name)),
        (None, None) => return Ok(None),
    };
    if legacy::is_unneeded(call.caller, target(name)) {
        return Ok(None);
    }
    let name = name.clone();
    Box::pin(pass_on(call, target(&name))).await
}

async fn pass_on(call: &mut Call<'_>, target: Target<'_>) -> Result<Option<Answer>, Problem> {
    let (caller, finder) = (call.caller, Finder::new(call.caller, target));
    match finder.leader().await {
        Ok(Some(_)) => {}
        Ok(None) => return Ok(None),
        Err(error) if error.kind == ErrorKind::NotLeader => {
            return Ok(Some(Answer::text(StatusCode::MISDIRECTED_REQUEST.as_u16(), "")));
        }
        Err(error) => return Err(error.into()),
    }
    let takes = if call.route.endpoint == Endpoint::Publish {
        handlers::check_taken(call)?;
        handlers::takes(call)?
    } else {
        call.check_body()?;
        Takes::Json
    };
    let ((body, _hold), head) = (call.read(takes).await?, Head::of(call.asker()));
    // Only these wait for long, and nothing stays of them when their connection is closed.
    let waits = matches!(call.route.endpoint, Endpoint::Receive | Endpoint::Outcome);
    let response = tokio::select! {
        biased;
        response = to_leader(&call.front.legacy, &finder, &head, body.clone()) => response?,
        error = legacy::ended(caller), if waits => return Err(error.into()),
    };
    let Some(Response { leader, head, body, rest }) = response else {
        *call.body = Sent::new(Either::Right(body.into()));
        return Ok(None);
    };
    let mut answer =
        Answer { status: head.status, headers: head.headers, ..Answer::text(200, body) };
    for name in [CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING] {
        answer.headers.remove(name);
    }
    let Some(rest) = rest else { return Ok(Some(answer)) };
    let (answer, sequel) = answer.continued(call.peer);
    tokio::spawn(stream(leader, rest, sequel, caller.clone()));
    Ok(Some(answer))
}

/// Carries a stream, no faster than its client reads. If it is cut, it ends without its last line.
async fn stream(
    leader: Leader,
    (mut body, _connection): (Incoming, Connection),
    sequel: Sequel,
    caller: Caller,
) {
    let ended = async {
        legacy::ended(&caller).await;
        sleep(LAST_LINE).await;
    };
    let carry = async {
        while let Some(Ok(frame)) = body.frame().await {
            sequel.send(frame.into_data().unwrap_or_default().into()).await;
        }
    };
    tokio::select! {
        biased;
        () = sequel.closed() => {}
        () = ended => {}
        () = carry => {}
        _ = leader.replaced() => {}
    }
}

/// Forwards what a request for many queues has for one of them.
#[derive(Debug)]
pub(in crate::http) struct Lines {
    front: Arc<Front>,
    caller: Caller,
    head: Head,
}

/// A queue's line, as its leader has written it.
#[derive(Debug)]
pub(in crate::http) struct Passed {
    pub(in crate::http) status: u16,
    pub(in crate::http) line: Vec<u8>,
}

/// None if the service can do it.
type Line = Option<Result<Passed, Problem>>;

impl Lines {
    /// None if it is known that the service can do it, or will refuse it.
    pub(in crate::http) fn new(
        call: Asker<'_>,
        operation: Operation,
        queue: &QueueName,
    ) -> Option<Box<Self>> {
        let (front, caller) = (call.front, call.caller);
        let is_needed = !legacy::is_unneeded(caller, Target::Queue(queue))
            && caller.check(operation, Some(queue)).is_ok();
        is_needed.then(|| {
            Box::new(Self {
                front: Arc::clone(front),
                caller: caller.clone(),
                head: Head::of(call),
            })
        })
    }

    pub(in crate::http) async fn publish(
        self,
        queue: &QueueName,
        messages: &[NewMessage],
        bill: &Bill,
    ) -> Line {
        let body = || {
            legacy::note_forwarded(bill);
            frames_of(queue, messages)
        };
        self.line(queue, frames::MEDIA_TYPE, body).await
    }

    pub(in crate::http) async fn ack(self, queue: &QueueName, receipts: &[String]) -> Line {
        let body = || json!({ "queues": [{ "queue": queue.as_str(), "receipts": receipts }] });
        self.line(queue, "application/json", || body().to_string().into_bytes()).await
    }

    async fn line(
        mut self,
        queue: &QueueName,
        media: &'static str,
        body: impl FnOnce() -> Vec<u8>,
    ) -> Line {
        self.head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(media));
        let finder = Finder::new(&self.caller, Target::Queue(queue));
        let pass = async {
            if finder.leader().await?.is_none() {
                return Ok(None);
            }
            let response =
                to_leader(&self.front.legacy, &finder, &self.head, body().into()).await?;
            Ok(response.map(|response| passed(queue, &response)).transpose()?)
        };
        pass.await.transpose()
    }
}

/// The body that has these messages for a queue, as frames. It leaves defaults out, so it is no longer than the body that they came in.
fn frames_of(queue: &QueueName, messages: &[NewMessage]) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line<'a> {
        queue: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        headers: Option<PairsOut<'a>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        idempotency_key: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        content_type: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        correlation_id: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        priority: Option<u8>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        delay_ms: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        fairness_key: Option<&'a str>,
    }
    let mut body = Vec::new();
    for message in messages {
        let line = Line {
            queue: queue.as_str(),
            headers: Some(PairsOut((&message.headers).into())).filter(|of| !of.0.is_empty()),
            idempotency_key: message.key.as_deref(),
            content_type: message.content_type.as_deref(),
            correlation_id: message.correlation_id.as_deref(),
            priority: (message.priority != Band::DEFAULT).then(|| message.priority.priority()),
            ttl_ms: message.ttl_ms,
            delay_ms: Some(message.delay_ms).filter(|delay| *delay > 0),
            fairness_key: message.fairness_key.as_deref(),
        };
        crate::frames::put(&mut body, &line, &message.payload);
    }
    body
}

/// The leader's only line with its number. An error of the whole request becomes the queue's.
fn passed(
    queue: &QueueName,
    Response { leader, head, body, .. }: &Response,
) -> Result<Passed, Fault> {
    #[derive(Deserialize)]
    struct Line {
        status: Option<u16>,
    }
    let line = serde_json::from_slice::<Line>(body).ok().zip(body.strip_prefix(b"{"));
    let unknown =
        || Fault::Unknown(format!("the answer of node {} cannot be read", leader.node()).into());
    let (Line { status }, rest) = line.ok_or_else(unknown)?;
    let mut line = format!("{{\"owner\":{},", leader.node());
    if status.is_none() {
        line +=
            &format!("\"queue\":{},\"status\":{},", json!(queue.as_str()), head.status.as_u16());
    }
    Ok(Passed {
        status: status.unwrap_or(head.status.as_u16()),
        line: [line.as_bytes(), rest].concat(),
    })
}
