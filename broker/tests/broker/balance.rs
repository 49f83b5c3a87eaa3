//! Each message that leaves a queue is counted under its cause.

use broker_tests::common::{self, ack, declare, message, name, publish, receive};
use plimsoll_broker_core::api::{Balance, NewMessage, Overflow, QueueSettings, Seq, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use serde_json::{Value, json};
use testkit::PATIENCE;
use testkit::asynchronous::until;

/// The figures that are not 0.
fn figures(balance: Balance) -> Value {
    let mut all = json!(balance);
    all.as_object_mut().unwrap().retain(|_, figure| figure != 0);
    all
}

async fn reject(broker: &Broker, queue: &QueueName) {
    publish(broker, queue, "rejected").await;
    let receipt = receive(broker, queue, 1, PATIENCE).await.remove(0).receipt;
    common::settle(broker, queue, Verb::Reject, vec![receipt], None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cause_is_counted_and_survives_a_kill() {
    let fs = common::disk(1);
    let start = || Broker::start(common::on_disk(&fs.process()));
    let broker = start().await.unwrap();
    let [jobs, short, letters] = ["jobs", "short", "letters"].map(name);
    declare(&broker, &jobs).await;
    declare(&broker, &letters).await;
    let settings = QueueSettings {
        max_messages: 2,
        overflow: Overflow::DropOldest,
        ..QueueSettings::default()
    };
    broker.declare(&short, settings, None).await.unwrap();

    publish(&broker, &jobs, "acknowledged").await;
    ack(&broker, &jobs, &receive(&broker, &jobs, 1, PATIENCE).await[0].receipt).await;
    broker.cancel(&jobs, Seq(publish(&broker, &jobs, "cancelled").await)).await.unwrap();
    reject(&broker, &jobs).await;
    broker.purge_dead(&jobs).await.unwrap();
    broker.publish(&jobs, vec![message("purged"); 3]).await.unwrap();
    broker.purge(&jobs, false).await.unwrap();
    let brief = NewMessage { ttl_ms: Some(1), ..message("expired") };
    broker.publish(&jobs, vec![brief, message("held")]).await.unwrap();
    reject(&broker, &short).await;
    broker.redrive_to(&short, None, Some(letters)).await.unwrap();
    for _ in 0..5 {
        publish(&broker, &short, "dropped").await;
    }

    let expected = [
        json!({ "confirmed": 8, "held": 1, "acknowledged": 1, "cancelled": 1, "purged": 4, "expired": 1 }),
        json!({ "confirmed": 6, "held": 2, "dropped": 3, "moved": 1 }),
    ];
    let all = async |broker: &Broker| {
        [broker.balance(&jobs).await, broker.balance(&short).await].map(|one| figures(one.unwrap()))
    };
    until("all have left", async || all(&broker).await == expected).await;
    common::events_written(&broker, &jobs).await;
    common::events_written(&broker, &short).await;
    fs.process_death();
    let broker = start().await.unwrap();
    assert_eq!(all(&broker).await, expected);
    broker.stop().await;
}
