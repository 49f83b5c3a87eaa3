//! Reads a topic without a subscription. It has no gap, unless the broker says that messages are deleted.

use super::{Topic, id_in};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, messages_in};
use fastrand::Rng;
use serde_json::Value;
use std::collections::BTreeSet;
use std::rc::Rc;

#[derive(Debug)]
pub(crate) struct Tail {
    topic: Rc<Topic>,
    client: Client,
    next: u64,
    seen: BTreeSet<u64>,
    /// The ids that a 410 has told it to pass.
    deleted: BTreeSet<u64>,
}

impl Tail {
    pub(crate) fn new(topic: &Rc<Topic>) -> Self {
        let (seen, deleted) = Default::default();
        Self { topic: topic.clone(), client: client(BALANCER), next: 1, seen, deleted }
    }

    /// Says whether it is at the end.
    async fn read(&mut self, max: usize) -> Result<bool, String> {
        let (name, from) = (&self.topic.name, self.next);
        let path = format!("/api/v1/queue/{name}/log?from={from}&max={max}&wait_ms=500");
        let answer = self.client.get(&path).await;
        if let Answer::Wrong(410, body) = &answer {
            self.next = id_in(&serde_json::from_str::<Value>(body).unwrap()["details"]["first_id"]);
            assert!(self.next > from, "a tail at {from} gets {body}");
            self.deleted.extend(from..self.next);
            return Ok(false);
        }
        let page = done(answer)?;
        let messages = messages_in(page.to_string().as_bytes()).unwrap();
        for message in &messages {
            let id = message.id;
            assert!(id >= from && Some(&id) > self.seen.last(), "a tail gets {id} out of order");
            self.topic.note(id, &message.payload);
            self.seen.insert(id);
        }
        self.next = id_in(&page["next"]);
        Ok(messages.is_empty())
    }

    /// At times it falls behind the retention.
    pub(super) async fn follow(mut self, mut chance: Rng) -> Self {
        while !self.topic.is_ending.get() {
            let _ = self.read(chance.usize(1..30)).await;
            let most = if chance.u8(..12) == 0 { 8_000 } else { 300 };
            wait::millis(chance.u64(..most)).await;
        }
        self
    }

    /// Reads to the end. Gives the messages that it has not seen.
    pub(crate) async fn finish(mut self) -> Vec<u64> {
        until("a tail gets to the end", 90, async || {
            while !self.read(100).await? {}
            Ok(())
        })
        .await;
        let known = self.topic.known.borrow();
        let unseen = Vec::from_iter(known.keys().copied().filter(|id| !self.seen.contains(id)));
        // It waits at a damaged last message, and gets its 410 with the next publish.
        let waits_at = self.topic.lost.get().filter(|lost| *lost == self.next);
        let is_gap = |id: &&u64| !self.deleted.contains(id) && Some(**id) != waits_at;
        let gap = Vec::from_iter(unseen.iter().filter(is_gap));
        assert!(gap.is_empty(), "a tail gets no 410, and lacks {gap:?}");
        unseen
    }
}
