//! A publisher: one connection, one request after the other, and no message left whose outcome it could still learn.

use super::load::Load;
use super::profile::Profile;
use super::ways::Way;
use crate::check::{Breach, Shape};
use crate::client::{Answer, Client, Encoding, Publish, Stored, Wire};
use crate::content;
use fastrand::Rng;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// What a publisher does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Its number.
    pub index: u64,
    /// How many messages it has.
    pub count: u64,
    /// What it speaks.
    pub wire: Wire,
    /// Queues it publishes to.
    pub queues: Vec<u8>,
    /// Bytes of a payload.
    pub sizes: RangeInclusive<usize>,
    /// Of the messages that may have an idempotency key, the share that has one, percent.
    pub keyed: u8,
    /// The share of requests that publish many, percent.
    pub batched: u8,
    /// The most lines of these.
    pub lines: usize,
    /// The share of requests that take the route for many queues, percent.
    pub gathered: u8,
    /// How long it heeds a hint at most.
    pub heed: Duration,
    /// How long it waits between two requests at most.
    pub pause: Duration,
    /// Its chance.
    pub seed: u64,
}

/// What it met.
#[derive(Clone, Copy, Debug, Default)]
pub struct Met {
    /// Refusals, of one message or of a request.
    pub refusals: u64,
}

struct Publisher {
    load: Arc<Load>,
    plan: Plan,
    client: Client,
    chance: Rng,
    met: Met,
}

/// Longer than any restart takes.
const PATIENCE: Duration = Duration::from_secs(120);
/// The priority of what says none.
const NORMAL: u8 = 4;

/// Publishes all of the plan's messages: each is confirmed, refused for good, or of an outcome that cannot be learnt.
pub async fn publisher(load: Arc<Load>, plan: Plan) -> Met {
    let client = Client::new(load.addr, plan.wire);
    let chance = Rng::with_seed(plan.seed);
    let mut publisher = Publisher { load, plan, client, chance, met: Met::default() };
    publisher.run().await;
    publisher.met
}

impl Publisher {
    async fn run(&mut self) {
        let mut number = 0;
        while number < self.plan.count && !self.load.published() {
            if !self.plan.pause.is_zero() {
                sleep(self.plan.pause.mul_f64(self.chance.f64())).await;
            }
            let queue = self.plan.queues[self.chance.usize(..self.plan.queues.len())];
            let left = usize::try_from(self.plan.count - number).unwrap_or(usize::MAX);
            let gathered = self.chance.u8(..100) < self.plan.gathered;
            let count = match gathered || self.chance.u8(..100) < self.plan.batched {
                true => self.chance.usize(1..=self.plan.lines.min(left)),
                false => 1,
            };
            let first = self.load.check().slot(self.plan.index, number);
            let slots: Vec<u64> = (first..first + count as u64).collect();
            number += count as u64;
            if gathered {
                self.gathered(&slots).await;
                continue;
            }
            let messages: Vec<Publish> =
                slots.iter().map(|slot| self.message(*slot, queue)).collect();
            if count == 1 {
                self.one(slots[0], queue, &messages[0]).await;
            } else {
                self.many(&slots, queue, &messages).await;
            }
        }
    }

    fn message(&mut self, slot: u64, queue: u8) -> Publish {
        let profile = self.load.profile(queue);
        let size = self.chance.usize(self.plan.sizes.clone());
        let keyed = self.chance.u8(..100) < self.plan.keyed && profile.is_keyed(slot);
        Publish {
            payload: content::payload(self.load.run, slot, size),
            key: keyed.then(|| format!("{:x}-{slot}", self.load.run)),
            priority: profile.priority(&mut self.chance),
            ttl_ms: profile.ttl_ms(&mut self.chance),
            delay_ms: profile.delay_ms(&mut self.chance),
            fairness_key: profile.fairness_key(&mut self.chance),
        }
    }

    /// Tells the checker that a message goes out.
    fn sending(&self, slot: u64, queue: u8, message: &Publish) {
        let mut check = self.load.check();
        let band = message.priority.unwrap_or(NORMAL);
        let (bytes, ttl_ms) =
            (message.payload.len(), message.ttl_ms.or(message.delay_ms).unwrap_or(0));
        check.shape(slot, Shape { band, bytes, ttl_ms });
        check.sending(slot, queue);
    }

    /// One message, until its outcome is known, if it has a key.
    async fn one(&mut self, slot: u64, queue: u8, message: &Publish) {
        let begun = Instant::now();
        loop {
            self.sending(slot, queue, message);
            let sent = Instant::now();
            let name = self.load.queue(queue).to_owned();
            let answer = self.client.publish(&name, message).await;
            let answer = self.where_it_is(queue, answer);
            if matches!(answer, Answer::Done(_)) {
                self.load.took().publish.add(sent.elapsed());
                self.load.ways().add(Way::Publish, &[1]);
            }
            let hint = self.learn(slot, &answer);
            let again = match answer {
                // A key makes a repetition safe, and it must show the same number.
                Answer::Done(_) => message.key.is_some() && self.chance.u8(..100) < 3,
                Answer::Limited(_) | Answer::NotDone(_) => {
                    sleep(hint.min(self.plan.heed)).await;
                    let leave = self.load.check().may_leave(slot);
                    // Refused for certain, it may be sent again without a key, or left for good.
                    let safe = leave || message.key.is_some();
                    safe && !(leave && self.chance.u8(..100) < 20)
                }
                Answer::Unknown(_) => {
                    sleep(Duration::from_millis(20)).await;
                    message.key.is_some()
                }
                Answer::Wrong(..) => false,
            };
            if !again || begun.elapsed() > PATIENCE {
                return;
            }
        }
    }

    /// While a queue is deleted and not declared again there is none, and nothing is stored.
    fn where_it_is<T>(&self, queue: u8, answer: Answer<T>) -> Answer<T> {
        match answer {
            Answer::Wrong(404, body) if self.load.profile(queue) == Profile::Reborn => {
                Answer::NotDone(body)
            }
            other => other,
        }
    }

    /// The same for each line of a batch, which the broker may store in several steps.
    fn lines(
        &self,
        queue: u8,
        answer: Answer<Vec<Answer<Stored>>>,
        count: usize,
    ) -> Vec<Answer<Stored>> {
        answer.each(count).into_iter().map(|line| self.where_it_is(queue, line)).collect()
    }

    /// Many for one queue in one request.
    async fn many(&mut self, slots: &[u64], queue: u8, messages: &[Publish]) {
        for (slot, message) in slots.iter().zip(messages) {
            self.sending(*slot, queue, message);
        }
        let sent = Instant::now();
        let name = self.load.queue(queue).to_owned();
        let answer = self.client.publish_many(&name, messages).await;
        if matches!(answer, Answer::Done(_)) {
            self.load.took().publish.add(sent.elapsed());
        }
        let lines = self.lines(queue, answer, slots.len());
        self.load.ways().add(Way::Publish, &[stored(&lines)]);
        let wait = self.follow_up(slots, queue, messages, &lines).await;
        sleep(wait).await;
    }

    /// Many for up to four queues in one request, the lines of the queues mixed.
    async fn gathered(&mut self, slots: &[u64]) {
        let load = Arc::clone(&self.load);
        let mut queues = self.chance.choose_multiple(self.plan.queues.iter().copied(), 4);
        let mut all = Vec::new();
        for &slot in slots {
            let queue = queues[self.chance.usize(..queues.len())];
            let message = self.message(slot, queue);
            self.sending(slot, queue, &message);
            all.push((queue, (slot, message)));
        }
        queues.retain(|queue| all.iter().any(|(to, _)| to == queue));
        let named: Vec<_> =
            all.iter().map(|(to, (_, message))| (load.queue(*to), message)).collect();
        let encoding = if self.chance.bool() { Encoding::Lines } else { Encoding::Frames };
        let sent = Instant::now();
        let mut response = self.client.publish_gathered(&named, encoding).await;
        // All lines first: a repetition needs the connection.
        let mut answers = Vec::new();
        for &queue in &queues {
            answers.push(response.of(load.queue(queue)).await);
        }
        let took = sent.elapsed();
        let (mut wait, mut counts) = (Duration::ZERO, Vec::new());
        for (queue, answer) in queues.into_iter().zip(answers) {
            let own = all.iter().filter(|(to, _)| *to == queue).map(|(_, one)| one.clone());
            let (slots, messages): (Vec<_>, Vec<_>) = own.unzip();
            let lines = self.lines(queue, answer, slots.len());
            counts.push(stored(&lines));
            wait = wait.max(self.follow_up(&slots, queue, &messages, &lines).await);
        }
        if counts.iter().any(|count| *count > 0) {
            load.took().publish.add(took);
        }
        load.ways().add(Way::PublishGathered(encoding), &counts);
        sleep(wait).await;
    }

    /// Tells the checker the results of one queue, and repeats by itself what has a key and no outcome; how long to wait.
    async fn follow_up(
        &mut self,
        slots: &[u64],
        queue: u8,
        messages: &[Publish],
        lines: &[Answer<Stored>],
    ) -> Duration {
        let mut wait = Duration::ZERO;
        let mut over = false;
        for (slot, line) in slots.iter().zip(lines) {
            wait = wait.max(self.learn(*slot, line));
            // After the first refusal for pressure or fullness the rest is refused too.
            if over && matches!(line, Answer::Done(stored) if !stored.duplicate) {
                self.load.check().found(
                    Breach::Order,
                    format!("message {slot} is stored behind a refused line"),
                );
            }
            over |= matches!(line, Answer::Limited(_));
        }
        for ((slot, message), line) in slots.iter().zip(messages).zip(lines) {
            if message.key.is_some() && matches!(line, Answer::Unknown(_)) {
                self.one(*slot, queue, message).await;
            }
        }
        wait.min(self.plan.heed)
    }

    /// Tells the checker; how long to wait.
    fn learn(&mut self, slot: u64, answer: &Answer<Stored>) -> Duration {
        let load = Arc::clone(&self.load);
        let mut check = load.check();
        match answer {
            Answer::Done(stored) => check.confirmed(slot, *stored),
            Answer::Limited(refusal) => {
                check.refused(slot);
                self.met.refusals += 1;
                if let Some(fault) = refusal.fault() {
                    check.found(Breach::Settle, format!("a refusal of message {slot}: {fault}"));
                }
                load.was_refused(refusal);
                return refusal.retry_after;
            }
            Answer::NotDone(_) => {
                check.not_sent(slot);
                return Duration::from_millis(20);
            }
            Answer::Unknown(_) => check.unknown(slot),
            Answer::Wrong(status, body) => {
                check.found(
                    Breach::Settle,
                    format!("a publish of message {slot} is answered {status}: {body}"),
                );
                check.unknown(slot);
            }
        }
        Duration::ZERO
    }
}

fn stored(lines: &[Answer<Stored>]) -> usize {
    lines.iter().filter(|line| matches!(line, Answer::Done(_))).count()
}
