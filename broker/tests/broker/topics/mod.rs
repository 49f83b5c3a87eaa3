//! Topics and subscriptions. The simulator tries them through failovers, full disks and damage.

mod backup;
mod http;
mod replay;
mod retention;

use broker_tests::common::name;
use broker_tests::scene::{Scene, of, texts};
use plimsoll::{NewRecord, WriteClass};
use plimsoll_broker_core::api::{Fault, LogPage, NewMessage, Position, Seq, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::event::Entry;
use plimsoll_broker_core::state::Shard;
use serde_json::{Value, json};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A scene whose queue is the topic `orders`.
async fn topic(settings: Value) -> Scene {
    let scene = Scene::with(json!({}), |_| ()).await;
    let settings = serde_json::from_value(json!({ "topic": settings })).unwrap();
    scene.broker.declare(&name("orders"), settings, None).await.unwrap();
    scene.at("orders")
}

trait Topic: Sized {
    /// Another queue of the same broker.
    fn at(&self, queue: &str) -> Self;
    async fn subscribe(&self, queue: &str, settings: Value) -> Self;
    async fn log(&self, from: Position) -> Result<LogPage, Fault>;
    async fn kept(&self) -> u64;
    /// Receives and acknowledges all that can go now.
    async fn drain(&self) -> String;
}

impl Topic for Scene {
    fn at(&self, queue: &str) -> Self {
        Self { queue: name(queue), ..self.clone() }
    }

    async fn subscribe(&self, queue: &str, mut settings: Value) -> Self {
        settings["subscription"]["topic"] = json!(self.queue.as_str());
        settings["lease_ms"] = json!(43_200_000);
        settings.as_object_mut().unwrap().entry("retry_delay_ms").or_insert(json!(0));
        self.broker
            .declare(&name(queue), serde_json::from_value(settings).unwrap(), None)
            .await
            .unwrap();
        self.at(queue)
    }

    async fn log(&self, from: Position) -> Result<LogPage, Fault> {
        self.broker.read_log(&self.queue, from, Duration::ZERO, 1_000).await
    }

    async fn kept(&self) -> u64 {
        self.broker.show(&self.queue).await.unwrap().summary.topic.unwrap().messages
    }

    async fn drain(&self) -> String {
        let mut all = Vec::new();
        while let got = self.take(usize::MAX).await
            && !got.is_empty()
        {
            self.settle(Verb::Ack, &got).await;
            all.extend(got);
        }
        texts(&all)
    }
}

fn ids(page: &LogPage) -> Vec<u64> {
    page.messages.iter().map(|message| message.seq.0).collect()
}

/// So many messages of 4,000 bytes.
fn bulk(count: usize) -> Vec<NewMessage> {
    vec![NewMessage { payload: vec![b'x'; 4_000].into(), ..NewMessage::default() }; count]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_subscription_gets_every_message_through_a_crash() {
    let mut orders = topic(json!({})).await;
    let billing = orders.subscribe("billing", json!({})).await;
    let mail =
        orders.subscribe("mail", json!({ "ordering_key": [{ "header": "customer" }] })).await;
    orders.publish("a1 a2 b1 3").await;
    let got = billing.take(2).await;
    billing.settle(Verb::Ack, &got[..1]).await;
    billing.settle(Verb::Reject, &got[1..]).await;
    let got = mail.take(9).await;
    assert_eq!(texts(&got), "a1 b1 3", "a message without the key is unordered");
    mail.settle(Verb::Ack, &got[1..]).await;
    mail.settle(Verb::Nack, &got[..1]).await;

    orders.crash().await;
    orders.publish("b2").await;
    assert_eq!(orders.at("billing").drain().await, "b1 3 b2");
    assert_eq!(orders.at("mail").drain().await, "a1 b2 a2");
    let dead = orders.broker.peek_dead(&name("billing"), None, 9).await.unwrap();
    assert_eq!(dead.messages.len(), 1);
    assert_eq!(ids(&orders.log(Position::Earliest).await.unwrap()), [1, 2, 3, 4, 5]);
    let logs =
        orders.fs.files().into_iter().filter_map(|file| {
            Some(file.to_str()?.split_once("broker/queue/")?.1[..16].to_owned())
        });
    assert_eq!(std::collections::BTreeSet::from_iter(logs).len(), 1, "only the topic has a log");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_starts_where_it_says() {
    let mut orders = topic(json!({})).await;
    orders.publish("1 2").await;
    orders.pass(5 * SECOND).await;
    orders.publish("3 4").await;
    let starts = ["earliest", "2", "2023-11-14T22:13:22Z", "latest", "99"];
    for start in starts {
        orders.subscribe(start, json!({ "subscription": { "start": start } })).await;
    }
    orders.publish("5").await;
    orders.crash().await;
    // It counts only at the creation.
    orders.subscribe("latest", json!({ "subscription": { "start": "earliest" } })).await;
    for (start, expected) in starts.into_iter().zip(["1 2 3 4 5", "2 3 4 5", "3 4 5", "5", "5"]) {
        assert_eq!(orders.at(start).drain().await, expected, "{start}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_is_lost_skips_no_backlog() {
    let (mut orders, latest) =
        (topic(json!({})).await, json!({ "subscription": { "start": "latest" } }));
    orders.publish("1").await;
    orders.pass(SECOND).await;
    orders.subscribe("billing", latest.clone()).await;
    orders.publish("2 3").await;
    let (node, log) = orders.open("broker/events/02").await;
    for entry in Entry::snapshot(Shard::new().snapshot()) {
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        log.publish(WriteClass::Acknowledge, &[NewRecord::new(&bytes)]).unwrap();
    }
    orders.crash().await;
    drop((log, node));
    assert_eq!(orders.subscribe("billing", latest).await.drain().await, "2 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_waits_for_the_next_message_and_stores_nothing() {
    let orders = topic(json!({})).await;
    let page = orders.log(Position::Latest).await.unwrap();
    assert_eq!((ids(&page), page.next), (vec![], Seq(1)));
    let tail = orders.broker.read_log(&orders.queue, Position::Id(page.next), 60 * SECOND, 2);
    let (page, ()) = tokio::join!(tail, async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        orders.publish("1 2 3").await;
    });
    let page = page.unwrap();
    assert_eq!((ids(&page), page.next), (vec![1, 2], Seq(3)));
    assert_eq!(orders.log(Position::Latest).await.unwrap().next, Seq(4));
    assert_eq!(orders.log(Position::Id(Seq(9))).await.unwrap().next, Seq(9));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_no_depth_and_keeps_idempotency_keys() {
    let mut orders = topic(json!({})).await;
    orders.subscribe("forgotten", json!({})).await;
    orders.publish_all(vec![of("x"); 11_000]).await;
    let once = async |broker: &Broker| {
        let message = NewMessage { key: Some("key".into()), ..of("x") };
        broker.publish(&name("orders"), vec![message]).await.unwrap().remove(0).unwrap()
    };
    let first = once(&orders.broker).await;
    orders.crash().await;
    let again = once(&orders.broker).await;
    assert_eq!((again.seq, again.duplicate), (first.seq, true));
    let explained = orders.broker.explain(&name("forgotten")).await.unwrap();
    assert_eq!(explained.publish, []);
    assert_eq!(orders.broker.explain(&orders.queue).await.unwrap(), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_missing_files_of_a_topic_stop_its_subscriptions() {
    use plimsoll::fs::FileSystem;
    let mut orders = topic(json!({})).await;
    let billing = orders.subscribe("billing", json!({})).await;
    orders.publish_all(bulk(60)).await;
    billing.settle(Verb::Ack, &billing.take(50).await).await;
    orders.broker.stop().await;
    let files = orders.fs.files().into_iter();
    let last = files
        .filter(|file| {
            file.to_str().unwrap().contains("broker/queue/")
                && file.extension().is_some_and(|end| end == "seg")
        })
        .max()
        .unwrap();
    orders.fs.remove_file(&last).unwrap();
    orders.fs.sync_dir(last.parent().unwrap()).unwrap();
    orders.crash().await;
    let ask = broker_tests::common::ask(1, Duration::ZERO);
    let fault = orders.broker.receive(&billing.queue, ask).await.unwrap_err();
    assert!(
        matches!(&fault, Fault::NotServed(why) if why.contains("its topic is not served")),
        "{fault}"
    );
    assert!(matches!(orders.log(Position::Earliest).await, Err(Fault::NotServed(_))));
}
