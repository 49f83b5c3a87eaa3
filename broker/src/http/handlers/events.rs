//! Events as they happen, over a WebSocket or as server-sent events.

use super::{Call, field};
use crate::access::Pass;
use crate::api::Fault;
use crate::boot::Time;
use crate::feed::{BACKLOG_MAX, Filter, Kind, LISTENERS_MAX, Subscription};
use crate::http::answer::{Answer, Sequel};
use crate::http::backend::Backend;
use crate::http::common::Common;
use crate::http::error::Problem;
use crate::http::websocket::{self, Socket};
use crate::json;
use http::Method;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

type Given = Result<Answer, Problem>;

/// After so long without an event something is sent, so that proxies keep the connection and a dead one is noticed.
const QUIET: Duration = Duration::from_secs(20);

/// Why the broker ends a listener: the close code (RFC 6455, 7.4.1, and IANA's registry for 1013), and a sentence.
type End = (u16, String);

/// What a listener's task works with.
struct Listening {
    events: Subscription,
    time: Time,
    pass: Arc<Pass>,
    common: Arc<Common>,
}

fn kinds(text: &str) -> Result<u32, Problem> {
    text.split(',').map(str::trim).try_fold(0, |kinds, name| match Kind::named(name) {
        Some(kind) => Ok(kinds | kind.bit()),
        None => {
            let hint = json::hint(name, &Kind::ALL.map(Kind::name));
            Err(Problem::invalid(format!("there is no kind {name:?} of events; {hint}")))
        }
    })
}

impl Listening {
    fn begin<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Result<Self, Problem> {
        let filter = Filter {
            kinds: field(fields, "kinds").map_or(Ok(u32::MAX), kinds)?,
            asked: field(fields, "queue").unwrap_or_default().to_owned(),
            covered: call.pass.grant.prefix.clone(),
        };
        let broker = call.front.backend.broker()?;
        let events = broker.feed().subscribe(filter).ok_or_else(|| {
            Fault::Unavailable(format!("{LISTENERS_MAX} clients listen to events already").into())
        })?;
        let (pass, common) = (Arc::clone(call.pass), Arc::clone(&call.front.common));
        Ok(Self { events, time: broker.time().clone(), pass, common })
    }

    /// Waits for events. Gives none after a quiet time. Safe to cancel.
    async fn next(&self) -> Result<Vec<String>, End> {
        tokio::select! {
            biased;
            () = self.pass.ended() => Err((1008, "the token or session has ended".to_owned())),
            () = self.common.stopped() => Err((1001, "the broker is stopping".to_owned())),
            events = self.events.next(|| self.time.wall_ms()) => events.ok_or_else(|| {
                (1013, format!("too slow: {BACKLOG_MAX} terminal events were waiting"))
            }),
            () = tokio::time::sleep(QUIET) => Ok(Vec::new()),
        }
    }

    async fn send_to_stream(self, sequel: Sequel) {
        while sequel.taken().await {
            let next =
                tokio::select! { next = self.next() => next, () = sequel.closed() => return };
            let text: String = match &next {
                Ok(events) if events.is_empty() => ":\n\n".to_owned(),
                Ok(events) => events.iter().map(|event| format!("data: {event}\n\n")).collect(),
                Err((code, message)) => {
                    format!(
                        "data: {}\n\n",
                        json!({ "event": "end", "code": code, "message": message })
                    )
                }
            };
            sequel.send(text.into_bytes()).await;
            if next.is_err() {
                return;
            }
        }
    }

    async fn send_to_socket(self, mut socket: Socket) {
        loop {
            let next =
                tokio::select! { next = self.next() => next, () = socket.closed() => return };
            match next {
                Ok(events) => {
                    if !socket.send(events).await {
                        return;
                    }
                }
                Err((code, why)) => {
                    drop(self);
                    return socket.close(code, why).await;
                }
            }
        }
    }
}

pub(super) fn stream<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let listening = Listening::begin(call, fields)?;
    // A comment, so that the client knows at once that it listens.
    let answer = Answer::typed("text/event-stream", ":\n\n");
    if call.parts.method == Method::HEAD {
        return Ok(answer);
    }
    let (answer, sequel) = answer.continued(call.peer);
    tokio::spawn(listening.send_to_stream(sequel));
    Ok(answer)
}

pub(super) fn socket<B: Backend>(call: &Call<'_, B>, fields: &[(&str, String)]) -> Given {
    let listening = Listening::begin(call, fields)?;
    let (answer, socket) = websocket::accept(call.parts, call.front.common.timers)?;
    call.link.upgrade.set(async move {
        if let Some(socket) = socket.await {
            listening.send_to_socket(socket).await;
        }
    });
    Ok(answer)
}
