//! A consumer's ack for several queues in one request, mixed so that neighbours must get different results.

use super::{Consumer, Held, PATIENCE, check_answer};
use crate::check::{Breach, Verb};
use crate::client::{Answer, Settled};
use crate::scenario::ways::Way;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A receipt in a request.
enum Entry {
    Fresh(Held),
    /// It was acknowledged before.
    Repeat(Held),
    /// Of nobody, or of another queue.
    Foreign(String),
}

/// What a request has for one queue.
struct Part {
    queue: u8,
    entries: Vec<Entry>,
    /// It was sent before, and had no answer.
    cut: bool,
}

impl Part {
    fn new(queue: u8, held: Vec<Held>) -> Self {
        Self { queue, entries: held.into_iter().map(Entry::Fresh).collect(), cut: false }
    }

    fn receipts(&self) -> Vec<String> {
        let receipt = |entry: &Entry| match entry {
            Entry::Fresh(held) | Entry::Repeat(held) => held.receipt.clone(),
            Entry::Foreign(receipt) => receipt.clone(),
        };
        self.entries.iter().map(receipt).collect()
    }
}

impl Consumer {
    /// Acknowledges until every queue has a definite answer.
    pub(super) async fn ack_gathered(&mut self, held: Vec<Held>, lease_ms: u64) {
        let mut parts = match self.plan.mischief {
            true => self.mixed(held, lease_ms).await,
            false => vec![Part::new(self.plan.queue, held)],
        };
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            parts = self.send(parts).await;
            if parts.is_empty() {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
        let what = format!("a gathered ack has no definite answer for {PATIENCE:?}");
        self.load.check().found(Breach::Settle, what);
    }

    /// Adds deliveries of other queues, and receipts that must get `already` or `foreign`.
    async fn mixed(&mut self, mut held: Vec<Held>, lease_ms: u64) -> Vec<Part> {
        let own = self.plan.queue;
        let misplaced = held.first().map(|one| one.receipt.clone());
        let repeat = if held.len() > 1 && self.chance.bool() { held.pop() } else { None };
        if repeat.is_some() {
            self.settle(Verb::Ack, repeat.as_slice(), false).await;
        }
        let mut part = Part::new(own, held);
        part.entries.extend(repeat.map(Entry::Repeat));
        part.entries.push(Entry::Foreign(format!("nobody-{}", self.chance.u32(..))));
        let mut parts = vec![part];
        let all = (0..=u8::MAX).take(self.load.queues.len());
        let others = all.filter(|queue| *queue != own && self.load.profile(*queue).takes_help());
        for queue in self.chance.choose_multiple(others, 2) {
            let mut part = Part::new(queue, self.receive(queue, Duration::ZERO, lease_ms).await);
            part.entries.extend(misplaced.clone().map(Entry::Foreign));
            parts.push(part);
        }
        parts.iter_mut().for_each(|part| self.chance.shuffle(&mut part.entries));
        self.chance.shuffle(&mut parts);
        parts
    }

    /// One request; gives the parts that must be sent again.
    async fn send(&mut self, parts: Vec<Part>) -> Vec<Part> {
        let load = Arc::clone(&self.load);
        let (sent, sent_ms) = (Instant::now(), load.now_ms());
        for entry in parts.iter().flat_map(|part| &part.entries) {
            if let Entry::Fresh(held) | Entry::Repeat(held) = entry {
                self.settling(Verb::Ack, held, sent_ms);
            }
        }
        let queues: Vec<_> = parts.iter().map(|of| (load.queue(of.queue), of.receipts())).collect();
        let mut response = self.client.ack_gathered(&queues).await;
        let (mut again, mut done) = (Vec::new(), Vec::new());
        for part in parts {
            match response.of(load.queue(part.queue)).await {
                Answer::Done(answers) => {
                    done.push(answers.iter().filter(|answer| **answer == Settled::Done).count());
                    self.tell_part(&part, answers, sent_ms);
                }
                Answer::NotDone(_) => again.push(part),
                Answer::Unknown(_) => again.push(Part { cut: true, ..part }),
                failed => check_answer(&load, part.queue, "a gathered ack", &failed),
            }
        }
        if again.is_empty() {
            load.took().ack.add(sent.elapsed());
        }
        load.ways().add(Way::AckGathered, &done);
        again
    }

    fn tell_part(&self, part: &Part, answers: Vec<Settled>, sent_ms: u64) {
        for (entry, answer) in part.entries.iter().zip(answers) {
            match entry {
                Entry::Fresh(one) => self.tell(Verb::Ack, one, answer, false, part.cut, sent_ms),
                Entry::Repeat(one) => self.tell(Verb::Ack, one, answer, true, part.cut, sent_ms),
                Entry::Foreign(_) => self.load.check().foreign(answer),
            }
        }
    }
}
