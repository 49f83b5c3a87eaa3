//! Requests for many queues, and the lines of their responses.

use super::delivery::put_text;
use super::message::{LineIn, each_frame, each_line};
use super::stream::Encoding;
use crate::api::{Fault, NewMessage, PAYLOAD_FLOOR, Published, SETTLE_MAX};
use crate::http::error::{Problem, ProblemBody};
use crate::json;
use crate::name::QueueName;
use crate::service::{Bounds, PublishResult};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a request has for each queue, in the order of the request.
pub(in crate::http) type ByQueue<T> = BTreeMap<QueueName, Vec<T>>;

/// The messages of a body whose lines name their queues.
pub(in crate::http) fn messages_by_queue(
    body: &[u8],
    encoding: Encoding,
    bounds: Bounds,
    payload_max: impl Fn(&QueueName, usize) -> usize,
) -> Result<ByQueue<NewMessage>, Problem> {
    let mut all = ByQueue::new();
    let mut take = |mut line: LineIn, payload: Option<&[u8]>| {
        let queue = line.queue.take().ok_or_else(|| Problem::invalid("queue is missing"))?;
        let message =
            line.into_checked(payload, |len| match len <= bounds.payload_max.min(PAYLOAD_FLOOR) {
                true => len,
                false => QueueName::new(&queue).map_or(len, |name| payload_max(&name, len)),
            })?;
        match all.get_mut(queue.as_str()) {
            Some(messages) => messages.push(message),
            None => drop(all.insert(QueueName::new(&queue).map_err(Fault::Name)?, vec![message])),
        }
        Ok(())
    };
    match encoding {
        Encoding::Lines => each_line(body, bounds.publish_max, &mut take)?,
        Encoding::Frames => each_frame(body, bounds.publish_max, &mut take)?,
    }
    Ok(all)
}

/// Deliveries of many queues to acknowledge.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Acks"))]
pub(in crate::http) struct AcksRequest {
    /// Each queue once, with at most 1,000 receipts in all.
    queues: Vec<QueueAcks>,
}

/// Deliveries of one queue to acknowledge.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
struct QueueAcks {
    /// Its name.
    queue: String,
    /// At least one receipt.
    receipts: Vec<String>,
}

impl AcksRequest {
    pub(in crate::http) fn by_queue(self) -> Result<ByQueue<String>, Problem> {
        let len: usize = self.queues.iter().map(|of| of.receipts.len()).sum();
        if !(1..=SETTLE_MAX).contains(&len) {
            return Err(Problem::invalid(format!("{len} receipts; 1 to {SETTLE_MAX} are allowed")));
        }
        let mut all = ByQueue::new();
        for QueueAcks { queue, receipts } in self.queues {
            let name = QueueName::new(&queue).map_err(Fault::Name)?;
            if receipts.is_empty() {
                return Err(Problem::invalid(format!("the queue {queue:?} has no receipts")));
            }
            if all.insert(name, receipts).is_some() {
                return Err(Problem::invalid(format!("the queue {queue:?} comes more than once")));
            }
        }
        Ok(all)
    }
}

/// What the route of one queue would have responded.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueLineOf{T}"))]
pub(in crate::http) struct QueueLine<T> {
    /// Its name.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    queue: QueueName,
    /// The status of that response.
    status: u16,
    /// One for each of its messages or receipts, in their order. Left out if the queue did not look at them.
    #[serde(skip_serializing_if = "Option::is_none")]
    results: Option<Vec<T>>,
    /// In a cluster, the leader that it was forwarded to.
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<u32>,
    #[serde(flatten)]
    pub(in crate::http) problem: Option<ProblemBody>,
}

/// The line of a queue that has stored all its messages, as `serde` would write it in several times the time.
pub(in crate::http) fn stored_line(queue: &QueueName, results: &[PublishResult]) -> Vec<u8> {
    let mut out = Vec::with_capacity(64 * (results.len() + 1));
    out.extend_from_slice(b"{\"queue\":");
    put_text(&mut out, queue.as_str());
    out.extend_from_slice(b",\"status\":200,\"results\":[");
    for (nth, Published { seq, bytes, duplicate }) in results.iter().flatten().enumerate() {
        out.extend((nth > 0).then_some(b','));
        out.extend_from_slice(if *duplicate { b"{\"status\":200" } else { b"{\"status\":201" });
        out.extend_from_slice(b",\"id\":\"");
        json::put(&mut out, &seq.0);
        out.extend_from_slice(b"\",\"bytes\":");
        json::put(&mut out, bytes);
        out.extend_from_slice(b",\"duplicate\":");
        json::put(&mut out, duplicate);
        out.push(b'}');
    }
    out.extend_from_slice(b"]}\n");
    out
}

impl<T: Serialize> QueueLine<T> {
    /// Its status, and its bytes.
    pub(in crate::http) fn encode(self, owner: Option<u32>) -> (u16, Vec<u8>) {
        let (line, mut out) = (Self { owner, ..self }, Vec::with_capacity(128));
        json::put_line(&mut out, &line);
        (line.status, out)
    }

    pub(in crate::http) fn new(queue: &QueueName, status: u16, results: Vec<T>) -> Self {
        Self { queue: queue.clone(), status, results: Some(results), owner: None, problem: None }
    }

    pub(in crate::http) fn failed(queue: &QueueName, problem: &Problem, request: &str) -> Self {
        let (queue, status) = (queue.clone(), problem.code.status());
        Self { queue, status, results: None, owner: None, problem: Some(problem.body(request)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Seq;
    use crate::http::wire::response::LineResponse;

    #[test]
    fn a_line_of_stored_messages_is_written_as_serde_writes_it() {
        let queue = QueueName::new("a \"queue\" é").unwrap();
        let all =
            [false, true].map(|duplicate| Published { seq: Seq(u64::MAX), bytes: 7, duplicate });
        let results = all.iter().map(|one| LineResponse::from(Ok(one))).collect();
        let (_, line) = QueueLine::new(&queue, 200, results).encode(None);
        assert_eq!(stored_line(&queue, &all.map(Ok)), line);
    }
}
