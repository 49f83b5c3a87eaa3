//! A stream of deliveries: the broker sends messages as long as it has credit, and settled deliveries give it back.

use super::keeper::Keeper;
use super::{Delivery, Receive};
use crate::client::ANSWER;
use crate::error::Error;
use crate::message::Raw;
use crate::queue::Queue;
use crate::transport::{Ask, Lane, Open, Reply, frames, queue_path};
use bytes::Bytes;
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::time::timeout;

/// The most credit that the broker gives a stream.
pub(super) const CREDIT_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct Stream {
    open: Open,
    name: String,
}

/// What a stream brings.
pub(super) enum Next {
    Deliveries,
    /// Why there is no message.
    Quiet(String),
    End,
}

/// A frame that is not a message.
#[derive(Debug, Deserialize)]
struct Notice {
    stream: Option<String>,
    reason: Option<String>,
    end: Option<String>,
    status: Option<u16>,
    receipt: Option<String>,
}

impl Stream {
    pub(super) async fn open(queue: &Queue, ask: &Receive, credit: usize) -> Result<Self, Error> {
        let mut body =
            json!({ "credit": credit, "lease_ms": ask.lease_ms, "consumer": ask.consumer });
        if !ask.throttles.is_empty() {
            body["session"] = json!(ask.session);
            body["throttles"] = json!(ask.throttles);
        }
        let path = queue_path(queue.name())? + "/stream";
        let request = Ask::new(Lane::Stream, Method::POST, path, body.to_string());
        let mut open = queue.client.transport().open(request, ANSWER).await?;
        if !open.is(frames::MEDIA_TYPE) {
            let reply = timeout(ANSWER, open.whole()).await.map_err(|_| open.late(ANSWER))?;
            return Err(reply?.unexpected());
        }
        let first = serde_json::from_slice::<Notice>(&frame(&mut open).await?.0).ok();
        let name = first.and_then(|first| first.stream);
        Ok(Self { name: name.ok_or_else(|| open.lost("the stream has no name"))?, open })
    }

    /// Waits for more, and appends the deliveries that came. Nothing is lost if the future is dropped.
    pub(super) async fn next(
        &mut self,
        keeper: &Arc<Keeper>,
        to: &mut VecDeque<Delivery>,
    ) -> Result<Next, Error> {
        let mut next = Some(frame(&mut self.open).await?);
        while let Some((json, payload)) = next {
            // Text is checked once, and not field by field.
            let text = std::str::from_utf8(&json).unwrap_or_default();
            let raw = serde_json::from_str::<Raw>(text).map_err(|error| error.to_string());
            match raw.and_then(|raw| Delivery::new(raw.with_payload(payload), keeper)) {
                Ok(delivery) => to.push_back(delivery),
                Err(unreadable) => match serde_json::from_str(text) {
                    Ok(Notice { receipt: Some(_), .. }) | Err(_) => {
                        return Err(Reply::of_line(200, json).unreadable(&unreadable));
                    }
                    Ok(Notice { end: Some(_), status: Some(status), .. }) => {
                        return Err(Reply::of_line(status, json).error());
                    }
                    Ok(Notice { end: Some(_), .. }) => return Ok(Next::End),
                    Ok(Notice { reason: Some(reason), .. }) => return Ok(Next::Quiet(reason)),
                    // Of a later version.
                    Ok(_) => {}
                },
            }
            next = self.open.frame_at_hand();
        }
        Ok(Next::Deliveries)
    }

    /// Ends it. The broker takes back all messages after the first `keep`.
    pub(super) async fn end(mut self, queue: &Queue, keep: u64) -> Result<(), Error> {
        let path = queue_path(queue.name())? + "/stream/end";
        let body = json!({ "stream": self.name, "keep": keep }).to_string();
        queue.client.ask(Ask::new(Lane::Settle, Method::POST, path, body)).await?;
        while self.open.frame().await?.is_some() {}
        Ok(())
    }
}

/// The broker sends a frame about every 10 s, or more often.
async fn frame(open: &mut Open) -> Result<(Bytes, Bytes), Error> {
    match timeout(ANSWER, open.frame()).await {
        Ok(frame) => frame?.ok_or_else(|| open.lost("the stream broke off")),
        Err(_) => Err(open.lost(format_args!("the stream was silent for {ANSWER:?}"))),
    }
}
