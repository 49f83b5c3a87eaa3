//! Deliveries over one open response.

use super::api::{Answer, Client};
use super::binary::STREAM;
use super::encoding::{Encoding, Record};
use super::records::Records;
use super::wire::{Message, RawMessage};
use serde_json::json;

/// What a stream is opened with.
#[derive(Clone, Debug)]
pub struct Subscribe {
    /// The most of its messages in flight.
    pub credit: usize,
    /// How long they are leased.
    pub lease_ms: u64,
    /// Who asks.
    pub consumer: Option<String>,
    /// How the messages come.
    pub encoding: Encoding,
}

/// An open stream.
#[derive(Debug)]
pub struct Stream {
    /// From its first line.
    pub name: String,
    records: Records,
}

/// What a stream says.
#[derive(Debug)]
pub enum Streamed {
    /// A delivery.
    Message(Message),
    /// Why there is none.
    Reason(String),
    /// It ends, as somebody asked.
    Requested,
    /// It ends, because one of its leases has run out.
    LeaseEnded,
}

impl Client {
    /// Opens a stream. Over HTTP/1.1 this client can do nothing else until it has ended.
    pub async fn stream(&mut self, queue: &str, ask: &Subscribe) -> Answer<Stream> {
        let mut body = json!({ "credit": ask.credit, "lease_ms": ask.lease_ms });
        if let Some(consumer) = &ask.consumer {
            body["consumer"] = json!(consumer);
        }
        let mut response = if self.is_binary() {
            body["queue"] = json!(queue);
            self.binary_records(STREAM, body.to_string().as_bytes(), Encoding::Frames).await
        } else {
            let (path, body) = (format!("/api/v1/queue/{queue}/stream"), body.to_string().into());
            self.records(&path, "application/json", body, ask.encoding).await
        };
        let first = match &mut response {
            Answer::Done(records) => records.next().await,
            _ => Answer::Done(None),
        };
        response.map(|records| {
            first.map(|first| match first.as_ref().and_then(|of| of.fields["stream"].as_str()) {
                Some(name) => Answer::Done(Stream { name: name.to_owned(), records }),
                None => Answer::Wrong(200, format!("it begins with {first:?}")),
            })
        })
    }

    /// Asks a stream to end; whether there was such a stream.
    pub async fn end_stream(&mut self, queue: &str, name: &str) -> Answer<bool> {
        let body = json!({ "stream": name }).to_string().into();
        self.post(queue, "stream/end", body).await.map(|value| match value["ended"].as_bool() {
            Some(ended) => Answer::Done(ended),
            None => Answer::Wrong(200, value.to_string()),
        })
    }
}

impl Stream {
    /// What is wrong with a response that ends too early, but in order.
    pub const NO_LAST_LINE: &str = "it has no last line";

    /// What it says next. An error in its last line is given like that of a response.
    pub async fn next(&mut self) -> Answer<Streamed> {
        loop {
            match self.records.next().await {
                Answer::Done(Some(record)) => {
                    if let Some(said) = said(record) {
                        return said;
                    }
                }
                end => return end.map(|_| Answer::Wrong(200, Self::NO_LAST_LINE.into())),
            }
        }
    }
}

/// None for a line that this client does not know.
fn said(Record { fields, payload }: Record) -> Option<Answer<Streamed>> {
    if fields.get("receipt").is_some() {
        let raw = serde_json::from_value::<RawMessage>(fields).map_err(|error| error.to_string());
        return Some(match raw.and_then(|raw| raw.read_with(payload)) {
            Ok(message) => Answer::Done(Streamed::Message(message)),
            Err(error) => Answer::Wrong(200, error),
        });
    }
    let status = fields["status"].as_u64().and_then(|status| status.try_into().ok());
    Some(match (fields["end"].as_str(), status) {
        (None, _) => Answer::Done(Streamed::Reason(fields["reason"].as_str()?.to_owned())),
        (Some("requested"), _) => Answer::Done(Streamed::Requested),
        (Some("lease_ended"), _) => Answer::Done(Streamed::LeaseEnded),
        (Some("error"), Some(503)) => Answer::NotDone(fields.to_string()),
        (Some("error"), Some(504)) => Answer::Unknown(fields.to_string()),
        (Some(_), status) => Answer::Wrong(status.unwrap_or(200), fields.to_string()),
    })
}
