//! A subscription with one worker, which also replays it. So it knows in which order things have happened.

use super::{SMALL, Topic, id_in, time_of};
use crate::clients::{receipts, receive};
use crate::cluster::{client, items};
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Message, Settled};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tokio::time::Instant;

/// The one that is replayed.
pub(super) const REPLAYED: &str = "replayed";

/// What has happened to its messages since they were last replayed.
#[derive(Debug, Default)]
pub(super) struct Book {
    /// No earlier id may come. All from the second on must, unless it skips.
    allowed_from: u64,
    owed_from: u64,
    /// Each with its first receipt.
    delivered: BTreeMap<u64, String>,
    /// An ack was sent.
    pub(super) acked: BTreeSet<u64>,
    /// When an ack was confirmed.
    finished: BTreeMap<u64, Instant>,
    /// From this id on, a replay with an unknown outcome may bring messages again at any time.
    doubtful_from: Option<u64>,
    pub(super) replayed_at: Option<Instant>,
    /// Receipts from before a replay.
    stale: BTreeMap<u64, String>,
    last_of_key: BTreeMap<String, u64>,
}

impl Book {
    pub(super) fn is_finished(&self, id: u64, by: Instant) -> bool {
        let is_sure = self.doubtful_from.is_none_or(|from| id < from);
        is_sure && self.finished.get(&id).is_some_and(|at| *at <= by)
    }
}

#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) name: String,
    topic: Rc<Topic>,
    skips: bool,
    is_ordered: bool,
    pub(super) book: RefCell<Book>,
}

impl Subscription {
    pub(crate) async fn declare(topic: &Rc<Topic>, name: &str, mut settings: Value) -> Rc<Self> {
        let name = format!("{}:{name}", topic.name);
        settings["subscription"]["topic"] = json!(topic.name);
        (settings["max_attempts"], settings["retry_delay_ms"]) = (json!(1_000), json!(0));
        let declare = async || done(client(BALANCER).declare(&name, &settings).await);
        until("a subscription is declared", 600, declare).await;
        let skips = settings["subscription"]["when_behind"] == "skip";
        let is_ordered = settings["ordering_key"].is_array();
        Rc::new(Self { name, topic: topic.clone(), skips, is_ordered, book: RefCell::default() })
    }

    /// Starts at a position with its first id, or else at `latest`. That goes by the wall clocks if the shard is loaded meanwhile.
    pub(crate) async fn join(
        topic: &Rc<Topic>,
        name: &str,
        start: Option<(String, u64)>,
        sets_clocks: bool,
    ) -> Rc<Self> {
        let last = topic.known.borrow().keys().last().copied().filter(|_| !sets_clocks);
        let (start, first) = start.unwrap_or(("latest".into(), last.unwrap_or(0) + 1));
        let joined =
            Self::declare(topic, name, json!({ "subscription": { "start": start } })).await;
        // The topic may have grown meanwhile, or deleted that position.
        let from = if start == "latest" { "latest" } else { "earliest" };
        // Behind a clock that was set back, the oldest messages may be too early for a time.
        let (time, max) = (start.parse().ok(), if sets_clocks { 1_000 } else { 1 });
        let path = format!("/api/v1/queue/{}/log?from={from}&max={max}", topic.name);
        let page = until("a topic is read", 600, async || done(client(BALANCER).get(&path).await));
        let page = page.await;
        let reached = items(&page["messages"]).find(|message| Some(time_of(message)) >= time);
        let bound = id_in(reached.map_or(&page["next"], |message| &message["id"]));
        say!("{} starts at {start}", joined.name);
        let book = Book { allowed_from: first, owed_from: first.max(bound), ..Book::default() };
        joined.book.replace(book);
        joined
    }

    /// Whether it must get this message.
    pub(super) fn is_owed(&self, id: u64) -> bool {
        let book = self.book.borrow();
        book.delivered.contains_key(&id) || !self.skips && id >= book.owed_from
    }

    fn note(&self, message: &Message) {
        let (mut book, name, id) = (self.book.borrow_mut(), &self.name, message.id);
        self.topic.note(id, &message.payload);
        assert!(id >= book.allowed_from, "{name} gets {id}, from before its start");
        assert!(!book.is_finished(id, Instant::now()), "{name} gets {id} after its ack");
        book.delivered.entry(id).or_insert_with(|| message.receipt.clone());
        if let Some(key) = message.headers.get("key").filter(|_| self.is_ordered)
            && let Some(last) = book.last_of_key.insert(key.clone(), id)
        {
            let is_next = last == id || last < id && book.acked.contains(&last);
            assert!(is_next, "{name} gets {id} out of turn: the last of its key was {last}");
        }
    }

    async fn receive(&self, client: &mut Client, max: usize) -> Vec<Message> {
        let messages = receive(client, &self.name, max, 1_500).await;
        messages.iter().for_each(|message| self.note(message));
        let take = |message: &Message| self.book.borrow_mut().stale.remove(&message.id);
        let stale = Vec::from_iter(messages.iter().filter_map(take));
        if !stale.is_empty()
            && let Ok(results) = done(client.settle(&self.name, "ack", &stale).await)
        {
            let are_gone = results.iter().all(|result| *result == Settled::Gone);
            assert!(are_gone, "receipts from before a replay get {results:?}");
        }
        if messages.is_empty() && self.name.ends_with(REPLAYED) {
            // Only now, because a pause with an unknown outcome can take effect late.
            let _ = done(client.command(&self.name, "resume").await);
        }
        messages
    }

    /// If this fails, the leases end.
    async fn settle(&self, client: &mut Client, verb: &str, messages: &[Message]) {
        if messages.is_empty() {
            return;
        }
        let acked = messages.iter().map(|message| message.id).filter(|_| verb == "ack");
        self.book.borrow_mut().acked.extend(acked.clone());
        let results = done(client.settle(&self.name, verb, &receipts(messages)).await);
        for (id, result) in acked.zip(results.unwrap_or_default()) {
            assert!(result != Settled::Foreign, "{} does not know its receipt of {id}", self.name);
            if matches!(result, Settled::Done | Settled::Late) {
                self.book.borrow_mut().finished.insert(id, Instant::now());
            }
        }
    }

    pub(super) async fn work(self: Rc<Self>, mut chance: Rng) -> Rc<Self> {
        let mut client = client(BALANCER);
        while !self.topic.is_ending.get() {
            let messages = self.receive(&mut client, chance.usize(1..=32)).await;
            let dies = |message: &Message| message.payload.len() == SMALL && !self.is_ordered;
            let (dying, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(dies);
            self.settle(&mut client, "reject", &dying).await;
            match chance.u8(..12) {
                0 => {}
                1 => self.settle(&mut client, "nack", &others).await,
                _ => self.settle(&mut client, "ack", &others).await,
            }
            if self.name.ends_with(REPLAYED) && chance.u8(..6) == 0 {
                let _ = self.replay(&mut client, &mut chance).await;
            }
            let rests = chance.u8(..if self.skips { 10 } else { 60 }) == 0;
            wait::millis(chance.u64(..if rests { 6_000 } else { 200 })).await;
        }
        self
    }

    async fn replay(&self, client: &mut Client, chance: &mut Rng) -> Result<(), String> {
        done(client.command(&self.name, "pause").await)?;
        let (position, from) = self.topic.position(chance).await?;
        let path = format!("/api/v1/queue/{}/replay", self.name);
        let doubt = self.book.borrow().doubtful_from;
        self.book.borrow_mut().doubtful_from = Some(doubt.unwrap_or(from).min(from));
        let answer = client.call(Method::POST, &path, &json!({ "from": position })).await;
        let mut book = self.book.borrow_mut();
        if !matches!(answer, Answer::Unknown(_)) {
            book.doubtful_from = doubt;
        }
        if !matches!(answer, Answer::Wrong(409 | 410, _)) {
            done(answer)?;
            say!("{} is replayed from {position}, which is id {from}", self.name);
            let mut stale = book.delivered.split_off(&from);
            book.stale.append(&mut stale);
            book.acked.retain(|id| *id < from);
            book.finished.retain(|id, _| *id < from);
            book.replayed_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Acknowledges all that comes. Then it must have had all that it is owed.
    pub(crate) async fn drain(&self) {
        let mut client = client(BALANCER);
        until("a subscription drains", 120, async || {
            while let messages = self.receive(&mut client, 32).await
                && !messages.is_empty()
            {
                self.settle(&mut client, "ack", &messages).await;
            }
            let counts = done(client.show(&self.name).await)?["messages"].take();
            let is_empty = ["ready", "in_flight", "delayed"].iter().all(|kind| counts[kind] == 0);
            let (book, known) = (self.book.borrow(), self.topic.known.borrow());
            let lacks = |id: &&u64| !book.delivered.contains_key(id) && self.is_owed(**id);
            let lacking =
                known.keys().filter(lacks).filter(|id| Some(**id) != self.topic.lost.get());
            let lacking = Vec::from_iter(lacking);
            let why = format!("{} lacks {lacking:?}, and has {counts}", self.name);
            (is_empty && lacking.is_empty()).then_some(()).ok_or(why)
        })
        .await;
    }

    /// Both are drained, and the other one has had all messages.
    pub(super) async fn check_missed(&self, whole: &Self) {
        let show = async || done(client(BALANCER).show(&self.name).await);
        let view = until("a subscription is shown", 60, show).await;
        let missed = view["subscription"]["missed"].as_u64().unwrap() as usize;
        let [delivered, published] = [self, whole].map(|one| one.book.borrow().delivered.len());
        say!("{} has missed {missed} of {published}", self.name);
        assert!(
            delivered + missed == published,
            "of {published} messages, {delivered} are delivered and {missed} missed"
        );
    }

    /// Its dead messages must be whole, though the topic has deleted them.
    pub(super) async fn redrive(&self) {
        let (path, all) = (format!("/api/v1/queue/{}/redrive", self.name), json!({ "all": true }));
        let redrive = async || done(client(BALANCER).call(Method::POST, &path, &all).await);
        until("dead messages are redriven", 60, redrive).await;
        self.drain().await;
        let book = self.book.borrow();
        let lost = Vec::from_iter(book.delivered.keys().filter(|id| !book.acked.contains(id)));
        assert!(lost.is_empty(), "{} has lost the dead messages {lost:?}", self.name);
    }
}
