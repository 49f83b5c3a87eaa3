//! A topic with a short retention. Each subscription and each tail gets what it is owed, and all see the same bytes for an id.

mod backup;
mod subscription;
mod tail;

pub(crate) use subscription::Subscription;
pub(crate) use tail::Tail;

use super::Feature;
use crate::cluster::{Cluster, client, items};
use crate::os::BALANCER;
use crate::plan::Plan;
use crate::wait::{self, done, until};
use brokerlab::client::{Client, Publish};
use brokerlab::content;
use bytes::Bytes;
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::task::{JoinSet, spawn_local};

/// Workers let messages of this size die. They are always worth a copy.
const SMALL: usize = 50;

/// What the clients know of a topic.
#[derive(Debug, Default)]
pub(crate) struct Topic {
    pub(crate) name: String,
    sent: Cell<u64>,
    /// By id, each message that was confirmed, or that any reader has seen.
    pub(crate) known: RefCell<BTreeMap<u64, Bytes>>,
    /// A message of which no node has a good copy.
    pub(crate) lost: Cell<Option<u64>>,
    is_ending: Cell<bool>,
}

impl Topic {
    pub(crate) async fn declare(name: &str, settings: Value) -> Rc<Self> {
        let body = json!({ "topic": settings });
        let declare = async || done(client(BALANCER).declare(name, &body).await);
        until("a topic is declared", 60, declare).await;
        Rc::new(Self { name: name.into(), ..Self::default() })
    }

    /// Its retention becomes one byte.
    pub(crate) async fn keep_nothing(&self) {
        let path = format!("/api/v1/queue/{}", self.name);
        let patch = json!({ "topic": { "retention_bytes": 1 } });
        let change = async || done(client(BALANCER).call(Method::PATCH, &path, &patch).await);
        until("a topic is changed", 60, change).await;
    }

    pub(crate) fn next_message(&self, len: usize) -> Publish {
        let number = self.sent.replace(self.sent.get() + 1);
        let payload = content::payload(self.mark(), number, len);
        Publish { payload, key: Some(number.to_string()), ..Publish::default() }
    }

    /// It sets the payloads of topics apart.
    fn mark(&self) -> u64 {
        self.name.bytes().map(u64::from).sum()
    }

    fn note(&self, id: u64, payload: &Bytes) {
        let mut known = self.known.borrow_mut();
        let first = known.entry(id).or_insert_with(|| {
            let is_ours = content::slot_of(self.mark(), payload).is_some();
            assert!(is_ours, "nobody has published message {id} of {}", self.name);
            payload.clone()
        });
        assert!(first == payload, "the id {id} of {} stands for two messages", self.name);
    }

    /// Tries once, so any of these may be stored without a confirmation.
    pub(crate) async fn publish(&self, client: &mut Client, lens: &[usize]) -> Result<(), String> {
        let messages = Vec::from_iter(lens.iter().map(|len| self.next_message(*len)));
        let lines = done(client.publish_many(&self.name, &messages).await)?;
        lines.into_iter().zip(messages).try_for_each(|(line, message)| {
            done(line).map(|stored| self.note(stored.id, &message.payload))
        })
    }

    /// Only single publishes have an ordering key.
    async fn keep_publishing(self: Rc<Self>, mut chance: Rng) {
        let mut client = client(BALANCER);

        while !self.is_ending.get() {
            let (is_single, key) = (chance.u8(..3) > 0, json!({ "key": chance.digit(3) }));
            let count = if is_single { 1 } else { chance.usize(2..8) };
            let len = |_| if chance.u8(..20) == 0 { SMALL } else { chance.usize(200..4_000) };
            let lens = Vec::from_iter((0..count).map(len));
            if is_single {
                let (message, headers) = (self.next_message(lens[0]), key.to_string());
                let stored = done(client.publish_with(&self.name, &message, Some(&headers)).await);
                let _ = stored.map(|stored| self.note(stored.id, &message.payload));
            } else {
                let _ = self.publish(&mut client, &lens).await;
            }
            wait::millis(chance.u64(..600)).await;
        }
    }

    /// The id or the time of one of the oldest messages, and the id at which that position begins.
    pub(crate) async fn position(&self, chance: &mut Rng) -> Result<(String, u64), String> {
        let path = format!("/api/v1/queue/{}/log?from=earliest&max=12", self.name);
        let page = done(client(BALANCER).get(&path).await)?;
        let messages = Vec::from_iter(items(&page["messages"]));
        let at = chance.choice(1..messages.len()).ok_or("the topic has too few messages")?;
        let (id, time) = (id_in(&messages[at]["id"]), time_of(messages[at]));
        // A time stands for the first message that has reached it.
        let by_time = messages[..at].iter().all(|older| time_of(older) < time) && chance.bool();
        Ok((if by_time { time.to_string() } else { id.to_string() }, id))
    }

    /// No subscription needs its messages any more, so its files must go. Without `purges` that is left to its retention.
    pub(crate) async fn empties(&self, cluster: &Cluster, purges: bool) {
        // The last file may stay.
        let most = cluster.nodes[0].settings.segment_size * 3 / 2;
        // Retention cannot end at a damaged message, whose size is not known.
        let last_but_one = self.known.borrow().keys().nth_back(1).copied();
        let kept = 1 + u64::from(self.lost.get().is_some_and(|id| Some(id) == last_but_one));
        until("a topic gives its space back", 90, async || {
            let mut client = client(BALANCER);
            if purges {
                done(client.command(&self.name, "purge").await)?;
            }
            let view = done(client.show(&self.name).await)?;
            let (count, bytes) = (&view["topic"]["messages"], &view["bytes_on_disk"]);
            let is_empty = count.as_u64().unwrap() <= kept && bytes.as_u64().unwrap() <= most;
            is_empty.then_some(()).ok_or(format!("{} has {count} in {bytes} bytes", self.name))
        })
        .await;
    }
}

fn time_of(message: &Value) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(message["published_ms"].as_i64().unwrap()).unwrap()
}

fn id_in(text: &Value) -> u64 {
    text.as_str().and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("{text} is no id"))
}

pub(super) async fn start(
    cluster: Rc<Cluster>,
    plan: &Plan,
    mut chance: Rng,
) -> impl Future<Output = ()> + use<> {
    let (limit, value) =
        [("retention_ms", 1_000), ("retention_ms", 5_000), ("retention_bytes", 30_000)]
            [chance.usize(..3)];
    let topic = Topic::declare("news", json!({ limit: value })).await;
    let ordered = json!({ "ordering_key": [{ "header": "key" }] });
    let all = [
        Subscription::declare(&topic, "plain", json!({})).await,
        Subscription::declare(&topic, "skip", json!({ "subscription": { "when_behind": "skip" } }))
            .await,
        Subscription::declare(&topic, "ordered", ordered).await,
        Subscription::declare(&topic, subscription::REPLAYED, json!({})).await,
    ];
    let _ = topic.publish(&mut client(BALANCER), &[SMALL]).await;
    let publisher = spawn_local(topic.clone().keep_publishing(chance.fork()));
    let tail = spawn_local(Tail::new(&topic).follow(chance.fork()));
    let (mut workers, mut saver) = (JoinSet::new(), JoinSet::new());
    for subscription in &all {
        workers.spawn_local(subscription.clone().work(chance.fork()));
    }
    for name in ["latest", "late"] {
        let (topic, mut chance, sets_clocks) = (topic.clone(), chance.fork(), plan.sets_clocks());
        workers.spawn_local(async move {
            wait::millis(chance.u64(..12_000)).await;
            let start = topic.position(&mut chance).await.ok().filter(|_| name == "late");
            Subscription::join(&topic, name, start, sets_clocks).await.work(chance).await
        });
    }
    // Only one backup runs at a time, and those of that feature must succeed.
    if !plan.features.contains(&Feature::Backups) {
        saver.spawn_local(backup::keep_saving(topic.clone(), all.to_vec(), chance.fork()));
    }
    async move {
        topic.is_ending.set(true);
        publisher.await.unwrap();
        let subscriptions = workers.join_all().await;
        tail.await.unwrap().finish().await;
        // It begins at the first id, which is long deleted.
        Tail::new(&topic).finish().await;
        for subscription in &subscriptions {
            subscription.drain().await;
        }
        let [plain, skip, ..] = &all;
        skip.check_missed(plain).await;
        drop(saver);
        topic.empties(&cluster, true).await;
        for subscription in &subscriptions {
            subscription.redrive().await;
        }
    }
}
