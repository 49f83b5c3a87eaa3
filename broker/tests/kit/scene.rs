//! A broker on a simulated disk, whose clock moves only when the test says so.

use crate::common::{self, ask, name, text};
use crate::still::StillClock;
use plimsoll::fs::sim::{NothingPersisted, SimFileSystem};
use plimsoll::{Log, LogName, Node};
use plimsoll_broker_core::api::{
    Declaration, Delivered, NewMessage, QueueThrottles, Settled, Throttle, Verb,
};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, Received};
use plimsoll_broker_core::event::{Entry, Event};
use plimsoll_broker_core::name::QueueName;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

pub const TICK: Duration = Duration::from_micros(1);
pub const WINDOW: Duration = Duration::from_secs(10);
pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// So many in a [`WINDOW`], for all messages.
pub fn overall(count: u32) -> Throttle {
    serde_json::from_value(
        json!({ "name": "all", "limits": [{ "count": count, "per_ms": 10_000 }] }),
    )
    .unwrap()
}

/// The same for each customer.
pub fn each(count: u32) -> Throttle {
    let key = serde_json::from_value(json!([{ "header": "customer" }])).unwrap();
    Throttle { name: "each".into(), key, ..overall(count) }
}

pub fn set(session: &str, throttles: &[Throttle]) -> Declaration {
    Declaration::new(Some(session), None, throttles.to_vec()).unwrap().lapsing_after(DAY).unwrap()
}

/// A message whose customer is its text without the digits at the end.
pub fn of(text: &str) -> NewMessage {
    let customer = text.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let header = (!customer.is_empty()).then(|| ("customer".to_owned(), customer.to_owned()));
    NewMessage { headers: header.into_iter().collect(), ..common::message(text) }
}

pub fn texts(got: &[Delivered]) -> String {
    got.iter().map(text).collect::<Vec<_>>().join(" ")
}

pub fn receipts(got: &[Delivered]) -> Vec<String> {
    got.iter().map(|one| one.receipt.clone()).collect()
}

#[derive(Clone)]
pub struct Scene {
    pub broker: Broker,
    pub queue: QueueName,
    pub clock: Arc<StillClock>,
    pub fs: SimFileSystem,
    pub options: BrokerOptions,
}

impl Scene {
    pub async fn new(throttles: &[Throttle], messages: &str) -> Self {
        let scene = Self::with(json!({}), |_| ()).await;
        scene.declare(throttles).await;
        scene.publish(messages).await;
        scene
    }

    pub async fn with(settings: Value, change: impl FnOnce(&mut BrokerOptions)) -> Self {
        let (fs, clock) = (common::disk(1).process(), Arc::new(StillClock::new(1_700_000_000_000)));
        let mut options = common::on_disk(&fs);
        options.node.committers = 2;
        options.node.limits.pool.kept_back = plimsoll::Size(256 << 10);
        clock.set_in(&mut options);
        change(&mut options);
        let broker = Broker::start(options.clone()).await.unwrap();
        Self { broker, queue: name("jobs"), clock, fs, options }.beside("jobs", settings).await
    }

    /// Another queue of the same broker.
    pub async fn beside(&self, queue: &str, mut settings: Value) -> Self {
        settings["lease_ms"] = json!(43_200_000);
        settings.as_object_mut().unwrap().entry("max_queue_depth").or_insert(json!(0));
        settings.as_object_mut().unwrap().entry("retry_delay_ms").or_insert(json!(0));
        self.broker
            .declare(&name(queue), serde_json::from_value(settings).unwrap(), None)
            .await
            .unwrap();
        Self { queue: name(queue), ..self.clone() }
    }

    /// Cuts the power, and starts again on the scene's clock.
    pub async fn crash(&mut self) {
        let left = self.fs.fork();
        left.power_cut(&mut NothingPersisted);
        self.fs = left.process();
        self.options.fs = Some(Arc::new(self.fs.clone()));
        self.options.clock = Some(Arc::<StillClock>::clone(&self.clock));
        self.broker = Broker::start(self.options.clone()).await.unwrap();
    }

    /// Stops the broker, and opens one of its logs.
    pub async fn open(&self, log: &str) -> (Node, Log) {
        self.broker.stop().await;
        let node = Node::builder("/data").options(self.options.node.clone());
        let node = node.file_system(Arc::new(self.fs.clone())).open().unwrap();
        let log = node.open_log(&LogName::new(log).unwrap(), Default::default()).unwrap();
        (node, log)
    }

    /// Stops the broker, and reads the events of the first queue's shard.
    pub async fn events(&self) -> Vec<Event> {
        let (_node, log) = self.open("broker/events/01").await;
        let (mut reader, mut events) = (log.read_from(log.head()).unwrap(), Vec::new());
        while let Some(record) = reader.next().unwrap() {
            if let Entry::Event(event) = Entry::decode(&record.payload).unwrap() {
                events.push(event);
            }
        }
        events
    }

    pub async fn declare(&self, throttles: &[Throttle]) {
        self.broker.declare_throttles(&self.queue, set("s", throttles)).await.unwrap();
    }

    pub async fn publish(&self, texts: &str) {
        self.publish_all(texts.split_whitespace().map(of).collect()).await;
    }

    pub async fn publish_all(&self, messages: Vec<NewMessage>) {
        for some in messages.chunks(1_000) {
            let answers = self.broker.publish(&self.queue, some.to_vec()).await.unwrap();
            assert_eq!(
                answers.iter().find_map(|of| of.as_ref().err().map(ToString::to_string)),
                None
            );
        }
    }

    /// One receive, which is not handed over yet.
    pub async fn ask(&self, max: usize) -> Received {
        self.broker.receive(&self.queue, ask(max, Duration::ZERO)).await.unwrap()
    }

    /// Receives until there are `max`, or nothing comes.
    pub async fn take(&self, max: usize) -> Vec<Delivered> {
        let mut all = Vec::new();
        while all.len() < max {
            let got = common::receive(
                &self.broker,
                &self.queue,
                (max - all.len()).min(32),
                Duration::ZERO,
            )
            .await;
            if got.is_empty() {
                break;
            }
            all.extend(got);
        }
        all
    }

    /// The texts of all that can go now.
    pub async fn all(&self) -> String {
        texts(&self.take(usize::MAX).await)
    }

    /// The same after so long.
    pub async fn after(&self, time: Duration) -> String {
        self.pass(time).await;
        self.all().await
    }

    /// Lets time pass. An owner looks at its clock after each command.
    pub async fn pass(&self, time: Duration) {
        self.view().await;
        common::events_written(&self.broker, &self.queue).await;
        self.clock.advance(time);
        self.broker.peek(&self.queue, 1).await.unwrap();
    }

    pub async fn settle(&self, verb: Verb, got: &[Delivered]) {
        for some in got.chunks(1_000) {
            let results =
                crate::common::settle(&self.broker, &self.queue, verb, receipts(some), None)
                    .await
                    .unwrap();
            assert_eq!(results, vec![Settled::Done; some.len()]);
        }
    }

    pub async fn view(&self) -> QueueThrottles {
        self.broker.queue_throttles(&self.queue).await.unwrap()
    }

    /// Waits for a condition, while the clock goes on by `step` with each look.
    pub async fn until(&self, step: Duration, mut holds: impl AsyncFnMut() -> bool) {
        for _ in 0..20_000 {
            if holds().await {
                return;
            }
            self.pass(step).await;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        panic!("the condition never held");
    }
}
