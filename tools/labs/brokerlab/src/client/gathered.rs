//! Publishes and acks for many queues in one request.

use super::api::{Answer, Client, Publish, batch, refusal, settled};
use super::binary::{ACK, PUBLISH};
use super::encoding::Encoding;
use super::records::Records;
use super::wire::{Settled, Stored};
use serde_json::{Value, json};
use std::collections::HashMap;

/// The response to a request for many queues, with a `T` for each message or receipt.
#[derive(Debug)]
pub struct Gathered<T> {
    response: Answer<Records>,
    /// How many results each queue owes that has had no line yet.
    owed: HashMap<String, usize>,
    /// Lines that were read, and not yet asked for.
    lines: HashMap<String, Answer<Vec<T>>>,
    results: fn(u16, &Value, usize) -> Answer<Vec<T>>,
}

impl Client {
    /// Publishes messages, each to its queue.
    pub async fn publish_gathered(
        &mut self,
        messages: &[(&str, &Publish)],
        encoding: Encoding,
    ) -> Gathered<Answer<Stored>> {
        let (mut body, mut owed) = (Vec::new(), HashMap::new());
        for (queue, message) in messages {
            encoding.put(&mut body, Some(queue), message);
            *owed.entry((*queue).to_owned()).or_default() += 1;
        }
        let kind = encoding.media_type();
        let response =
            if self.is_binary() && encoding == Encoding::Frames && body.len() <= 256 << 10 {
                self.binary_records(PUBLISH, &body, Encoding::Lines).await
            } else {
                self.records("/api/v1/messages", kind, body.into(), Encoding::Lines).await
            };
        Gathered { response, owed, lines: HashMap::new(), results: batch }
    }

    /// Acknowledges the receipts of each queue.
    pub async fn ack_gathered(&mut self, queues: &[(&str, Vec<String>)]) -> Gathered<Settled> {
        let owed =
            queues.iter().map(|(queue, receipts)| ((*queue).into(), receipts.len())).collect();
        let queues = queues.iter().map(|(queue, of)| json!({ "queue": queue, "receipts": of }));
        let body = json!({ "queues": queues.collect::<Value>() }).to_string();
        let response = if self.is_binary() {
            self.binary_records(ACK, body.as_bytes(), Encoding::Lines).await
        } else {
            self.records("/api/v1/ack", "application/json", body.into(), Encoding::Lines).await
        };
        let results = |_, line: &Value, count| settled(line, count);
        Gathered { response, owed, lines: HashMap::new(), results }
    }
}

impl<T> Gathered<T> {
    /// Reads until the line of this queue has come. Without a line, the queue shares the fate of the whole response.
    pub async fn of(&mut self, queue: &str) -> Answer<Vec<T>> {
        loop {
            if let Some(line) = self.lines.remove(queue) {
                return line;
            }
            let next = match &mut self.response {
                Answer::Done(records) => records.next().await,
                Answer::Limited(refusal) => return Answer::Limited(refusal.clone()),
                Answer::NotDone(why) => return Answer::NotDone(why.clone()),
                Answer::Unknown(why) => return Answer::Unknown(why.clone()),
                Answer::Wrong(status, body) => return Answer::Wrong(*status, body.clone()),
            };
            match next {
                Answer::Done(Some(record)) => self.keep(&record.fields),
                end => {
                    self.response = end.map(|_| Answer::Wrong(200, "a queue has no line".into()))
                }
            }
            // Read to its end, an HTTP/1.1 connection can be used again.
            if self.owed.is_empty()
                && let Answer::Done(records) = &mut self.response
                && let Answer::Done(Some(more)) = records.next().await
            {
                return Answer::Wrong(200, format!("a line too many: {}", more.fields));
            }
        }
    }

    /// Every queue has had its line.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.owed.is_empty()
    }

    fn keep(&mut self, line: &Value) {
        let owed = line["queue"].as_str().and_then(|queue| self.owed.remove_entry(queue));
        let Some((queue, count)) = owed else {
            self.response = Answer::Wrong(200, format!("a line too many: {line}"));
            return;
        };
        let status = line["status"].as_u64().and_then(|status| status.try_into().ok());
        let answer = match status.unwrap_or(0) {
            429 if line["results"].is_null() => Answer::Limited(refusal(line, None)),
            status @ (200..=299 | 429) => (self.results)(status, line, count),
            503 => Answer::NotDone(line.to_string()),
            504 => Answer::Unknown(line.to_string()),
            status => Answer::Wrong(status, line.to_string()),
        };
        self.lines.insert(queue, answer);
    }
}
