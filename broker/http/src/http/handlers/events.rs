//! Events as they happen, over a WebSocket or as server-sent events.

use super::{Call, Given, field};
use crate::http::answer::{Answer, Sequel};
use crate::http::error::Problem;
use crate::http::websocket::{self, Socket};
use crate::json;
use crate::service::{EventKind, Listener, ListenerEnd};
use http::Method;
use serde_json::json;

/// RFC 6455, 7.4.1, and IANA's registry for 1013.
const fn close_code(end: ListenerEnd) -> u16 {
    match end {
        ListenerEnd::LoginEnded => 1008,
        ListenerEnd::Stopping => 1001,
        ListenerEnd::TooSlow => 1013,
    }
}

fn kind(name: &str) -> Result<EventKind, Problem> {
    EventKind::named(name).ok_or_else(|| {
        let hint = json::hint(name, &EventKind::ALL.map(EventKind::name));
        Problem::invalid(format!("there is no kind {name:?} of events; {hint}"))
    })
}

async fn listen(call: &Call<'_>) -> Result<Listener, Problem> {
    let kinds: Vec<_> = match field(call.fields, "kinds") {
        Some(text) => text.split(',').map(str::trim).map(kind).collect::<Result<_, _>>()?,
        None => EventKind::ALL.into(),
    };
    Ok(call.caller.listen(&kinds, field(call.fields, "queue").unwrap_or_default()).await?)
}

async fn send_to_stream(listener: Listener, sequel: Sequel) {
    while sequel.taken().await {
        let next =
            tokio::select! { next = listener.next() => next, () = sequel.closed() => return };
        let text: String = match &next {
            Ok(events) if events.is_empty() => ":\n\n".to_owned(),
            Ok(events) => events.iter().map(|event| format!("data: {event}\n\n")).collect(),
            Err(end) => {
                let (code, message) = (close_code(*end), end.to_string());
                format!("data: {}\n\n", json!({ "event": "end", "code": code, "message": message }))
            }
        };
        sequel.send(text.into_bytes()).await;
        if next.is_err() {
            return;
        }
    }
}

async fn send_to_socket(listener: Listener, mut socket: Socket) {
    loop {
        let next =
            tokio::select! { next = listener.next() => next, () = socket.closed() => return };
        match next {
            Ok(events) => {
                if !socket.send(events).await {
                    return;
                }
            }
            Err(end) => {
                drop(listener);
                return socket.close(close_code(end), end.to_string()).await;
            }
        }
    }
}

pub(in crate::http) async fn stream(call: &Call<'_>) -> Given {
    let listener = listen(call).await?;
    // A comment, so that the client knows at once that it listens.
    let answer = Answer::typed("text/event-stream", ":\n\n");
    if call.parts.method == Method::HEAD {
        return Ok(answer);
    }
    let (answer, sequel) = answer.continued(call.peer);
    tokio::spawn(send_to_stream(listener, sequel));
    Ok(answer)
}

pub(in crate::http) async fn socket(call: &Call<'_>) -> Given {
    let listener = listen(call).await?;
    let (answer, socket) = websocket::accept(call.parts, call.front.common.timers)?;
    call.link.upgrade.set(|_| async move {
        if let Some(socket) = socket.await {
            send_to_socket(listener, socket).await;
        }
    });
    Ok(answer)
}
