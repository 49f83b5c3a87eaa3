//! A topic and its subscriptions in a backup.

use super::{SECOND, Topic, bulk, ids, topic};
use crate::backup::{restore, save, serve};
use broker_tests::scene::Scene;
use plimsoll_broker_core::api::{Fault, Position, Seq, Verb};
use plimsoll_broker_core::backup::Record;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn each_message_is_saved_once_and_each_subscription_gets_its_own_back() {
    let orders = topic(json!({})).await;
    let mut all = Vec::new();
    for name in ["billing", "mail", "done"] {
        all.push(orders.subscribe(name, json!({})).await);
    }
    // The topic deletes 1 to 202. Message 1 is dead twice, and message 2 still runs once.
    orders.publish("1 2").await;
    orders.publish_all(bulk(200)).await;
    let [billing, mail, done] = &all[..] else { panic!() };
    billing.settle(Verb::Reject, &billing.take(1).await).await;
    mail.settle(Verb::Reject, &mail.take(2).await[..1]).await;
    for subscription in &all {
        subscription.drain().await;
    }
    orders.broker.purge(&orders.queue, false).await.unwrap();
    orders
        .until(SECOND, async || {
            orders.broker.show(&orders.queue).await.unwrap().bytes_on_disk <= 128 << 10
        })
        .await;
    orders.publish("3 4 5 6").await;
    let got = billing.take(3).await;
    billing.settle(Verb::Ack, &got[1..2]).await;
    billing.settle(Verb::Nack, &got[2..]).await;
    done.drain().await;
    orders.subscribe("late", json!({ "subscription": { "start": "205" } })).await;

    let (_served, caller) = serve(&orders.broker);
    assert!(caller.backup("b", false).await.unwrap_err().message.contains("not its topic"));
    let saved = save(&caller).await;
    let messages = saved.iter().filter_map(|(record, _)| {
        if let Record::Message(message) = record { Some(message.id) } else { None }
    });
    assert_eq!(Vec::from_iter(messages), [1, 2, 203, 204, 205, 206]);

    let mut new = Scene::with(json!({}), |_| ()).await;
    new.broker.delete(&new.queue, None).await.unwrap();
    let (served, caller) = serve(&new.broker);
    restore(&caller, &saved).await.unwrap();
    served.leave_broker();
    new.crash().await;
    let orders = new.at("orders");
    assert!(matches!(
        orders.log(Position::Id(Seq(2))).await,
        Err(Fault::MessagesDeleted(Seq(203)))
    ));
    orders.publish("7").await;
    let shown = async || orders.broker.show(&orders.queue).await.unwrap().summary.topic.unwrap();
    orders.until(SECOND, async || shown().await.first_id == "203").await;
    assert_eq!(
        ids(&orders.log(Position::Id(Seq(206))).await.unwrap()).len(),
        2,
        "across the gap in the ids"
    );
    for (name, dead, expected) in [
        ("billing", 1, "5 3 6 7"),
        ("mail", 1, "2 3 4 5 6 7"),
        ("done", 0, "7"),
        ("late", 0, "5 6 7"),
    ] {
        let subscription = new.at(name);
        new.broker.pause(&subscription.queue, false).await.unwrap();
        assert_eq!(subscription.drain().await, expected, "{name}");
        let view = new.broker.show(&subscription.queue).await.unwrap();
        assert_eq!((view.summary.counts.dead, view.bytes), (dead, dead), "{name}");
    }
}
