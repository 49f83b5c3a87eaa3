//! A consumer: receives, and settles in every way that a consumer may.

mod gathered;
mod stream;

use super::load::Load;
use super::profile::Profile;
use super::ways::Way;
use crate::check::{Breach, Got, Letter, StreamId, Told, Verb};
use crate::client::{Answer, Client, Message, Receive, Settled, Wire};
use crate::content;
use fastrand::Rng;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// What a consumer does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Its queue.
    pub queue: u8,
    /// What it speaks.
    pub wire: Wire,
    /// Its name, if it says one.
    pub name: Option<String>,
    /// It does more than receive and ack: nacks, rejects, late acks, repeats, receipts of nobody, leases left to end.
    pub mischief: bool,
    /// Leases that it asks for, in milliseconds.
    pub lease_ms: (u64, u64),
    /// The share of its turns in which it opens a stream, percent.
    pub streamed: u8,
    /// The share of its batches that it acknowledges by the route for many queues, percent.
    pub gathered: u8,
    /// The most messages of one receive, and the most credit of a stream.
    pub max: usize,
    /// How long it waits between two receives.
    pub pause: Duration,
    /// Its chance.
    pub seed: u64,
}

/// A delivery that it holds.
#[derive(Clone, Debug)]
struct Held {
    slot: u64,
    attempts: u32,
    receipt: String,
    /// When it came.
    at_ms: u64,
    /// The stream whose credit it takes.
    stream: Option<StreamId>,
}

impl Held {
    /// None if the checker has given it no attempts: nothing is to be done with it.
    fn new(
        got: Got,
        attempts: Option<u32>,
        receipt: String,
        stream: Option<StreamId>,
    ) -> Option<Self> {
        Some(Self { slot: got.slot?, attempts: attempts?, receipt, at_ms: got.at_ms, stream })
    }
}

struct Consumer {
    load: Arc<Load>,
    plan: Plan,
    client: Client,
    chance: Rng,
}

const PATIENCE: Duration = Duration::from_secs(120);

/// Consumes until the load is stopped.
pub async fn consumer(load: Arc<Load>, plan: Plan) {
    let client = Client::new(load.addr, plan.wire);
    let chance = Rng::with_seed(plan.seed);
    let mut consumer = Consumer { load, plan, client, chance };
    while !consumer.load.stopped() {
        consumer.round().await;
        sleep(consumer.plan.pause).await;
    }
}

impl Consumer {
    async fn round(&mut self) {
        let lease_ms = self.chance.u64(self.plan.lease_ms.0..=self.plan.lease_ms.1);
        if self.chance.u8(..100) < self.plan.streamed {
            return self.stream(lease_ms).await;
        }
        let wait = Duration::from_millis(*self.chance.choice(&[0, 50, 200, 500]).unwrap_or(&0));
        let held = self.receive(self.plan.queue, wait, lease_ms).await;
        self.load.ways().add(Way::Receive, &[held.len()]);
        self.work(held, lease_ms).await;
    }

    async fn work(&mut self, held: Vec<Held>, lease_ms: u64) {
        let Some(oldest) = held.first() else { return };
        // What a stream brought while the consumer was busy is only acknowledged, so that it catches up.
        let fresh = self.load.now_ms() < oldest.at_ms + lease_ms / 2;
        let rough = self.load.profile(self.plan.queue).is_rough();
        let way = match self.plan.mischief && fresh {
            true => self.chance.u16(if rough { 500 } else { 0 }..1_000),
            false => 0,
        };
        match way {
            0..700 if self.chance.u8(..100) < self.plan.gathered => {
                self.ack_gathered(held, lease_ms).await;
            }
            0..700 => self.settle(Verb::Ack, &held, false).await,
            700..705 => {
                // Later than the lease: late, or gone.
                sleep(Duration::from_millis(lease_ms + 300)).await;
                self.settle(Verb::Ack, &held, false).await;
            }
            _ => {
                for one in held {
                    self.single(one, lease_ms).await;
                }
            }
        }
    }

    async fn receive(&mut self, queue: u8, wait: Duration, lease_ms: u64) -> Vec<Held> {
        let ask = Receive {
            max: self.chance.usize(1..=self.plan.max),
            wait,
            lease: Some(Duration::from_millis(lease_ms)),
            consumer: self.plan.name.clone(),
            concurrency: None,
        };
        let mut asked = self.load.check().asking(queue, self.load.now_ms());
        let (sent, unsent) = (Instant::now(), self.client.conn.unsent);
        let messages = match self.client.receive(self.load.queue(queue), &ask).await {
            Answer::Done((messages, reason)) => {
                if messages.is_empty() && reason.is_none() {
                    self.load.check().found(Breach::Settle, "an empty receive says no reason (Q7)");
                }
                // A node that stops ends the wait, though the leader may still lease messages to this receive.
                if messages.is_empty() && sent.elapsed() < wait {
                    self.load.check().receive_failed(asked, ask.max);
                }
                if messages.len() > ask.max {
                    self.load.check().found(
                        Breach::Settle,
                        format!("{} messages where {} were asked for", messages.len(), ask.max),
                    );
                }
                messages
            }
            failed => {
                check_answer(&self.load, queue, "a receive", &failed);
                if matches!(failed, Answer::NotDone(_) | Answer::Unknown(_))
                    && self.client.conn.unsent == unsent
                {
                    self.load.check().receive_failed(asked, ask.max);
                }
                sleep(Duration::from_millis(20)).await;
                Vec::new()
            }
        };
        if !messages.is_empty() && wait.is_zero() {
            self.load.took().receive.add(sent.elapsed());
        }
        let mut check = self.load.check();
        let mut held = Vec::with_capacity(messages.len());
        for message in messages {
            let got = got(&self.load, &message, lease_ms);
            held.extend(Held::new(got, check.delivered(&mut asked, got), message.receipt, None));
        }
        held
    }

    async fn single(&mut self, one: Held, lease_ms: u64) {
        let one = [one];
        let rough = self.load.profile(self.plan.queue).is_rough();
        match self.chance.u8(if rough { 30 } else { 0 }..100) {
            0..60 => {
                self.settle(Verb::Ack, &one, false).await;
                if self.chance.u8(..100) < 20 {
                    self.settle(Verb::Ack, &one, true).await;
                }
            }
            60..68 => self.settle(Verb::Nack, &one, false).await,
            68..75 => {
                let delay_ms = self.chance.u64(1..1_500);
                self.settle(Verb::NackAfter(delay_ms), &one, false).await;
            }
            // The consumer dies, for all that the broker knows.
            75..85 => {}
            85..97 => {
                let longer = self.chance.u64(lease_ms / 2..=lease_ms * 2);
                self.settle(Verb::Extend(longer), &one, false).await;
                if self.chance.bool() {
                    self.settle(Verb::Ack, &one, false).await;
                }
            }
            _ if !self.load.profile(self.plan.queue).may_reject(one[0].slot) => {
                self.settle(Verb::Ack, &one, false).await;
            }
            _ => self.settle(Verb::Reject, &one, false).await,
        }
    }

    /// Settles until there is a definite answer. `repeat` says that the same was answered with success before.
    async fn settle(&mut self, verb: Verb, held: &[Held], repeat: bool) {
        let queue = self.load.queue(self.plan.queue).to_owned();
        let mut receipts: Vec<String> = held.iter().map(|one| one.receipt.clone()).collect();
        // One of nobody among them must not disturb the others.
        let stranger = self.plan.mischief && self.chance.u8(..100) < 5;
        if stranger {
            receipts.push(format!("nobody-{}", self.chance.u32(..)));
        }
        let begun = Instant::now();
        let mut cut = false;
        while begun.elapsed() < PATIENCE {
            let sent_ms = self.load.now_ms();
            held.iter().for_each(|one| self.settling(verb, one, sent_ms));
            let sent = Instant::now();
            let answer = match verb {
                Verb::Ack => self.client.settle(&queue, "ack", &receipts).await,
                Verb::Nack => self.client.settle(&queue, "nack", &receipts).await,
                Verb::NackAfter(delay_ms) => {
                    self.client.nack_after(&queue, &receipts, delay_ms).await
                }
                Verb::Reject => self.client.settle(&queue, "reject", &receipts).await,
                Verb::Extend(lease_ms) => {
                    self.client.extend(&queue, &receipts, Duration::from_millis(lease_ms)).await
                }
            };
            match answer {
                Answer::Done(answers) => {
                    self.load.took().ack.add(sent.elapsed());
                    for (one, answer) in held.iter().zip(&answers) {
                        self.tell(verb, one, *answer, repeat, cut, sent_ms);
                    }
                    if let Some(answer) = answers.get(held.len()) {
                        self.load.check().foreign(*answer);
                    }
                    if verb == Verb::Ack {
                        let done = answers.iter().filter(|answer| **answer == Settled::Done);
                        self.load.ways().add(Way::Ack, &[done.count()]);
                    }
                    return;
                }
                Answer::NotDone(_) => {}
                Answer::Unknown(_) => cut = true,
                failed => {
                    return check_answer(
                        &self.load,
                        self.plan.queue,
                        &format!("{verb:?}"),
                        &failed,
                    );
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
        self.load
            .check()
            .found(Breach::Settle, format!("{verb:?} has no definite answer for {PATIENCE:?}"));
    }

    /// Tells the checker that a request goes out.
    fn settling(&self, verb: Verb, one: &Held, sent_ms: u64) {
        let mut check = self.load.check();
        match verb {
            Verb::Nack | Verb::NackAfter(_) => {
                check.releasing(one.slot, one.attempts);
            }
            Verb::Extend(lease_ms) => check.extending(one.slot, one.attempts, lease_ms, sent_ms),
            Verb::Ack => check.leaving(one.slot, one.attempts),
            Verb::Reject => {
                check.leaving(one.slot, one.attempts);
                check.rejecting(one.slot, one.attempts);
            }
        }
        if let Some(stream) = one.stream.filter(|_| !matches!(verb, Verb::Extend(_))) {
            check.crediting(stream, &one.receipt);
        }
    }

    fn tell(&self, verb: Verb, one: &Held, answer: Settled, repeat: bool, cut: bool, sent_ms: u64) {
        let at_ms = self.load.now_ms();
        let mut check = self.load.check();
        let Held { slot, attempts, .. } = *one;
        // What a repetition may be told follows from what is known to be finished by this very receipt.
        let before = (repeat && check.finished_by(slot, attempts)).then_some(Settled::Done);
        let cut = cut || (repeat && before.is_none());
        check.settled(Told { slot, attempts, verb, answer, before, cut, sent_ms, at_ms });
    }
}

/// A message that has come now, in the checker's terms.
fn got(load: &Load, message: &Message, lease_ms: u64) -> Got {
    let slot = content::slot_of(load.run, &message.payload);
    let Message { id, attempts, priority: band, .. } = *message;
    let letter = message.dead_letter.as_ref().map(|letter| Letter {
        queue: (0..).zip(&load.queues).find(|of| *of.1 == letter.queue).map(|of| of.0),
        id: letter.id.parse().unwrap_or(u64::MAX - 1),
        reason: letter.reason,
        attempts: letter.attempts,
    });
    Got { slot, id, attempts, lease_ms, at_ms: load.now_ms(), band, letter }
}

/// Tells the checker if a consumer's request has failed in a way that it must not.
fn check_answer<T>(load: &Load, queue: u8, what: &str, answer: &Answer<T>) {
    let wrong = match answer {
        Answer::Done(_) | Answer::NotDone(_) | Answer::Unknown(_) => return,
        // A queue that is deleted and declared again is not there all the time.
        Answer::Wrong(404, _) if load.profile(queue) == Profile::Reborn => return,
        Answer::Wrong(status, body) => format!("{what} is answered {status}: {body}"),
        Answer::Limited(refusal) => format!("{what} is refused: {refusal:?} (Q3)"),
    };
    load.check().found(Breach::Settle, wrong);
}
