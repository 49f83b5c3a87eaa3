//! Random operations on a few queues, each compared with a model. In the end every message that nobody removed is delivered.
//!
//! Each queue has one client, which makes one request at a time, but for a receive that waits for its publish.

mod book;

use self::book::{Book, Entry, Known, now_ms, payload};
use super::declare;
use crate::cluster::{Cluster, client};
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Message, Publish, Receive};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const HOUR_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug)]
enum Operation {
    Publish,
    PublishToWaiting,
    Receive,
    Settle(&'static str),
    Outage,
    ListDead,
    Cancel,
    Purge,
    Redrive,
    Pause,
    Show,
}

/// Each with the odds, one in so many, that a phase has it. Phases without receives leave backlogs.
const OPERATIONS: [(Operation, u8); 13] = [
    (Operation::Publish, 1),
    (Operation::PublishToWaiting, 3),
    (Operation::Receive, 3),
    (Operation::Settle("ack"), 2),
    (Operation::Settle("nack"), 4),
    (Operation::Settle("reject"), 4),
    (Operation::Outage, 6),
    (Operation::ListDead, 4),
    (Operation::Cancel, 2),
    (Operation::Purge, 20),
    (Operation::Redrive, 8),
    (Operation::Pause, 15),
    (Operation::Show, 4),
];

/// What a queue is used with. Each kind of message has its own log, so with all kinds no log would get a backlog.
#[derive(Debug)]
struct Variety {
    priorities: bool,
    delays: bool,
    fairness_keys: bool,
    times_to_live: bool,
    len_max: usize,
    receive_max: usize,
}

struct User {
    cluster: Rc<Cluster>,
    client: Client,
    /// Its receive waits while the other client publishes.
    worker: Client,
    chance: Rng,
    variety: Variety,
    book: Book,
    /// Until then, a purge, redrive or resume without a response may still take effect.
    doubt_ends: Instant,
}

pub(super) async fn start(
    cluster: Rc<Cluster>,
    keeps_times: bool,
    mut chance: Rng,
) -> impl Future<Output = ()> {
    let (is_ending, mut users) = (Rc::new(Cell::new(false)), JoinSet::new());
    // A request costs a cluster several times as much.
    let queues = if cluster.single().is_some() { 2..16 } else { 1..4 };
    for nth in 0..chance.u8(queues) {
        let queue = format!("model-{nth}");
        let mut has = || chance.u8(..3) == 0;
        let settings = json!({
            "max_attempts": 0,
            "retry_delay_ms": if has() { 200 } else { 0 },
            "retry_delay_max_ms": 1_000,
            // This brings in the scheduler.
            "max_in_flight_per_key": if has() && has() { 3 } else { 0 },
        });
        let variety = Variety {
            priorities: has(),
            delays: has(),
            fairness_keys: has(),
            times_to_live: has(),
            len_max: if has() { 8_000 } else { 100 },
            receive_max: if has() { 8 } else { 2 },
        };
        say!("{queue}: {variety:?} {settings}");
        declare(&queue, settings).await;
        let user = User {
            cluster: cluster.clone(),
            client: client(BALANCER),
            worker: client(BALANCER),
            chance: chance.fork(),
            variety,
            book: Book { queue, entries: Vec::new(), paused: Known::No, keeps_times },
            doubt_ends: Instant::now(),
        };
        users.spawn_local(user.run(is_ending.clone()));
    }
    async move {
        is_ending.set(true);
        users.join_all().await;
    }
}

impl User {
    async fn run(mut self, is_ending: Rc<Cell<bool>>) {
        while !is_ending.get() {
            self.phase().await;
            self.rest().await;
            // A loss shows only when a backlog is read to its end.
            if self.chance.u8(..3) > 0 {
                self.drain().await;
            }
        }
        self.finish().await;
    }

    /// Meanwhile the broker restarts, moves messages and frees files.
    async fn rest(&mut self) {
        wait::millis(self.chance.u64(..2_500)).await;
        while self.cluster.is_idle.get() {
            wait::millis(2_000).await;
        }
    }

    async fn phase(&mut self) {
        let chosen = OPERATIONS.iter().filter(|(_, odds)| self.chance.u8(..*odds) == 0);
        let mut steps = Vec::new();
        for (operation, _) in Vec::from_iter(chosen) {
            steps.extend(std::iter::repeat_n(*operation, self.chance.usize(1..=3)));
        }
        // The table has the order of a message's life, in which each step finds something to do.
        if self.chance.bool() {
            self.chance.shuffle(&mut steps);
        }
        for step in steps {
            match step {
                Operation::Publish => self.publish().await,
                Operation::PublishToWaiting => self.publish_to_waiting().await,
                Operation::Receive => _ = self.receive().await,
                Operation::Settle(verb) => {
                    let count = self.chance.usize(1..8);
                    self.settle(verb, count).await;
                }
                Operation::Outage => self.outage().await,
                Operation::ListDead => self.list_dead().await,
                Operation::Cancel => self.cancel_any().await,
                Operation::Purge => self.purge().await,
                Operation::Redrive => self.redrive().await,
                Operation::Pause => self.pause(self.book.paused == Known::No).await,
                Operation::Show => self.show().await,
            }
            wait::millis(self.chance.u64(..20)).await;
        }
        if self.book.paused != Known::No && self.chance.bool() {
            self.pause(false).await;
        }
    }

    fn is_in_doubt(&self) -> bool {
        Instant::now() < self.doubt_ends
    }

    /// One message, or a batch.
    fn messages(&mut self) -> Vec<Publish> {
        let (chance, variety, first) = (&mut self.chance, &self.variety, self.book.entries.len());
        let count = if chance.bool() { 1 } else { chance.usize(2..10) };
        let time = |chance: &mut Rng| match chance.u8(..5) {
            0 => chance.u64(HOUR_MS..100 * HOUR_MS),
            _ => chance.u64(100..3_000),
        };
        let message = |number| Publish {
            payload: payload(number, chance.usize(..variety.len_max)).into(),
            key: None,
            priority: (variety.priorities && chance.bool()).then(|| chance.u8(3..=5)),
            ttl_ms: (variety.times_to_live && chance.bool()).then(|| time(chance)),
            delay_ms: (variety.delays && chance.bool()).then(|| time(chance)),
            fairness_key: (variety.fairness_keys && chance.bool())
                .then(|| chance.u8(..3).to_string()),
        };
        (first..first + count).map(message).collect()
    }

    async fn publish(&mut self) {
        let (messages, is_in_doubt) = (self.messages(), self.is_in_doubt());
        publish(&mut self.client, &mut self.book, &messages, is_in_doubt).await;
    }

    fn ask(&mut self) -> Receive {
        Receive {
            wait: Duration::from_millis([0, 300][self.chance.usize(..2)]),
            lease: Some(Duration::from_millis(self.chance.u64(200..3_000))),
            ..Receive::now(self.chance.usize(1..=self.variety.receive_max))
        }
    }

    /// Says whether it got a response.
    async fn receive(&mut self) -> bool {
        let (ask, asked_ms) = (self.ask(), now_ms());
        let answer = self.worker.receive(&self.book.queue, &ask).await;
        let is_answered = matches!(answer, Answer::Done(_));
        self.received(answer, &ask, asked_ms);
        is_answered
    }

    async fn publish_to_waiting(&mut self) {
        let (messages, is_in_doubt) = (self.messages(), self.is_in_doubt());
        let ask = Receive { wait: Duration::from_millis(300), ..self.ask() };
        let (queue, asked_ms) = (self.book.queue.clone(), now_ms());
        let later = async {
            wait::millis(self.chance.u64(..30)).await;
            publish(&mut self.client, &mut self.book, &messages, is_in_doubt).await;
        };
        let (answer, ()) = tokio::join!(self.worker.receive(&queue, &ask), later);
        self.received(answer, &ask, asked_ms);
    }

    fn received(
        &mut self,
        answer: Answer<(Vec<Message>, Option<String>)>,
        ask: &Receive,
        asked_ms: u64,
    ) {
        assert!(!matches!(answer, Answer::Limited(_)), "a receive is refused: {answer:?}");
        let lease_ms = ask.lease.unwrap().as_millis() as u64;
        for message in done(answer).unwrap_or_default().0 {
            self.book.delivered(message, asked_ms, lease_ms);
        }
    }

    /// Settles up to `count` deliveries, whether their leases still run or not.
    async fn settle(&mut self, verb: &str, count: usize) {
        let is_in_doubt = self.is_in_doubt();
        let held = self.book.entries.iter_mut().filter(|entry| entry.receipt.is_some());
        let held: Vec<&mut Entry> = self.chance.choose_multiple(held, count);
        let receipts = Vec::from_iter(held.iter().filter_map(|entry| entry.receipt.clone()));
        if receipts.is_empty() {
            return;
        }
        let results = done(self.client.settle(&self.book.queue, verb, &receipts).await).ok();
        // A late redrive would undo a rejection.
        let results = results.filter(|_| !(is_in_doubt && verb == "reject"));
        for (nth, entry) in held.into_iter().enumerate() {
            entry.settled(verb, results.as_ref().map(|results| results[nth]));
        }
    }

    /// All jobs fail for a while.
    async fn outage(&mut self) {
        for _ in 0..self.chance.u8(1..4) {
            self.publish().await;
            self.receive().await;
            self.settle("reject", 32).await;
        }
    }

    /// Goes through the list of dead messages, or through a search for them.
    async fn list_dead(&mut self) {
        let (route, field) =
            [("dead?", "dead"), ("search?state=dead&", "messages")][self.chance.usize(..2)];
        let first =
            format!("/api/v1/queue/{}/{route}limit={}", self.book.queue, self.chance.u8(1..20));
        let (mut ids, mut path) = (Vec::new(), first.clone());
        loop {
            let Ok(page) = done(self.client.get(&path).await) else { return };
            let id = |one: &Value| one["id"].as_str().unwrap().parse::<u64>().unwrap();
            ids.extend(page[field].as_array().unwrap().iter().map(id));
            let Some(next) = page["next"].as_str() else { break };
            path = format!("{first}&after={next}");
        }
        if !self.is_in_doubt() {
            self.book.listed_dead(&ids);
        }
    }

    /// Receives and acknowledges until nothing comes.
    async fn drain(&mut self) {
        loop {
            while !self.receive().await {
                wait::millis(250).await;
            }
            if self.book.entries.iter().all(|entry| entry.receipt.is_none()) {
                return;
            }
            self.settle("ack", 32).await;
        }
    }

    /// Users cancel what they have just published more often than anything else.
    async fn cancel_any(&mut self) {
        let entries = self.book.entries.iter().enumerate();
        let stored = entries.filter(|(_, entry)| entry.id.is_some() && entry.gone != Known::Yes);
        let stored = Vec::from_iter(stored.map(|(number, _)| number));
        let number = if self.chance.bool() { stored.last() } else { self.chance.choice(&stored) };
        if let Some(number) = number {
            self.cancel(*number).await;
        }
    }

    async fn cancel(&mut self, number: usize) {
        let (queue, entry) = (&self.book.queue, &mut self.book.entries[number]);
        let path = format!("/api/v1/queue/{queue}/messages/{}", entry.id.unwrap());
        match self.client.call(Method::DELETE, &path, &Value::Null).await {
            // It is in flight.
            Answer::Wrong(409, _) => {}
            Answer::Wrong(404, _) => {
                assert!(!entry.is_owed(), "{queue} has lost a message: {entry:?}");
                entry.gone = Known::Yes;
            }
            answer if answer.refused() => {}
            answer => match done(answer) {
                Ok(_) => {
                    assert!(!entry.is_leased(), "{queue} cancels a running job: {entry:?}");
                    entry.gone = Known::Yes;
                }
                Err(_) => entry.may_be_gone(),
            },
        }
    }

    /// Repeats a command until it is done.
    async fn command(&mut self, verb: &str, body: Value) -> Value {
        let path = format!("/api/v1/queue/{}/{verb}", self.book.queue);
        let mut had_no_response = false;
        let result = loop {
            let answer = self.client.call(Method::POST, &path, &body).await;
            had_no_response |= matches!(answer, Answer::Unknown(_));
            match done(answer) {
                Ok(result) => break result,
                Err(_) => wait::millis(250).await,
            }
        };
        if had_no_response {
            // In a cluster it may wait at a node that is paused or cut off.
            let seconds = if self.cluster.single().is_some() { 1 } else { 60 };
            self.doubt_ends = Instant::now() + Duration::from_secs(seconds);
        }
        result
    }

    async fn purge(&mut self) {
        let (body, waiting, dead) = match self.chance.u8(..3) {
            0 => (json!({}), true, false),
            1 => (json!({ "dead": true }), true, true),
            _ => (json!({ "only": "dead" }), false, true),
        };
        let in_flight = self.command("purge", body).await["in_flight"].as_u64().unwrap();
        self.book.purged(waiting, dead, in_flight);
        if self.is_in_doubt() {
            self.book.entries.iter_mut().for_each(Entry::may_be_gone);
        }
    }

    async fn redrive(&mut self) {
        let result = self.command("redrive", json!({ "all": true })).await;
        let dead = if result["dead"] == 0 { Known::No } else { Known::Perhaps };
        let certain = self.book.entries.iter_mut().filter(|entry| entry.dead == Known::Yes);
        certain.for_each(|entry| entry.dead = dead);
    }

    async fn pause(&mut self, pauses: bool) {
        self.command(if pauses { "pause" } else { "resume" }, Value::Null).await;
        self.book.paused = match (self.is_in_doubt(), pauses) {
            (true, _) => Known::Perhaps,
            (false, true) => Known::Yes,
            (false, false) => Known::No,
        };
    }

    async fn show(&mut self) {
        if let Ok(view) = done(self.client.show(&self.book.queue).await) {
            self.book.shown(&view["messages"]);
        }
    }

    async fn finish(mut self) {
        // Some delays outlast the run. A cancelling shows that such a message is still there.
        for number in 0..self.book.entries.len() {
            let entry = &self.book.entries[number];
            if entry.is_owed() && entry.due_ms.1 > now_ms() + 3_000 {
                self.cancel(number).await;
            }
        }
        until("all confirmed messages are delivered", 90, async || {
            self.pause(false).await;
            self.redrive().await;
            self.drain().await;
            self.show().await;
            match self.book.owed() {
                owed if owed.is_empty() => Ok(()),
                owed => Err(format!("{} does not deliver {owed:?}", self.book.queue)),
            }
        })
        .await;
    }
}

async fn publish(client: &mut Client, book: &mut Book, messages: &[Publish], is_in_doubt: bool) {
    let sent_ms = now_ms();
    let answers = match messages {
        [message] => vec![client.publish(&book.queue, message).await],
        _ => client.publish_many(&book.queue, messages).await.each(messages.len()),
    };
    for (message, answer) in messages.iter().zip(answers) {
        book.published(message, sent_ms, answer);
        if is_in_doubt {
            book.entries.last_mut().unwrap().may_be_gone();
        }
    }
}
