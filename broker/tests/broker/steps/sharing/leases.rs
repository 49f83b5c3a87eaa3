//! A message and its lease in one sync.

use crate::backup::{save, serve};
use broker_tests::checks::sharing::{self as checks, SOON, await_receivers, drain};
use broker_tests::common::Journal;
use broker_tests::common::{ack, ask, disk, message, name, on_disk, publish, receive, text};
use broker_tests::held::HeldDisk;
use plimsoll_broker_core::api::{Delivered, Fault, NewMessage, QueueSettings, Seq};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use std::sync::Arc;
use testkit::asynchronous::until;
use tokio::task::JoinHandle;

/// A broker whose queue `jobs` has a log, and is empty.
async fn start(settings: QueueSettings) -> (HeldDisk, Broker) {
    let fs = disk(1);
    let held = HeldDisk::new(&fs);
    let (fs, options) = (Arc::new(held.clone()), on_disk(&fs));
    let options = Journal::Auto.with(BrokerOptions { fs: Some(fs), ..options });
    let broker = Broker::start(options).await.unwrap();
    broker.declare(&name("jobs"), settings, None).await.unwrap();
    // The engine makes its journal for this.
    let receiver = waiting_receiver(&broker, 1).await;
    publish(&broker, &name("jobs"), "first").await;
    ack(&broker, &name("jobs"), &receiver.await.unwrap()[0].receipt).await;
    (held, broker)
}

async fn waiting_receiver(broker: &Broker, max: usize) -> JoinHandle<Vec<Delivered>> {
    let own = broker.clone();
    let receiver = tokio::spawn(async move {
        let mut received = own.receive(&name("jobs"), ask(max, SOON)).await.unwrap();
        received.hand_off.done();
        received.messages
    });
    await_receivers(broker, 1).await;
    receiver
}

/// Says for each message whether it was a duplicate.
fn send(broker: &Broker, keys: &[&str]) -> JoinHandle<Result<Vec<bool>, Fault>> {
    let keyed = |key: &&str| NewMessage { key: Some((*key).to_owned()), ..message(key) };
    let (broker, messages) = (broker.clone(), keys.iter().map(keyed).collect());
    tokio::spawn(async move {
        let answers = broker.publish(&name("jobs"), messages).await?;
        answers.into_iter().map(|answer| Ok(answer?.duplicate)).collect()
    })
}

async fn await_in_flight(broker: &Broker, count: u64) {
    let in_flight = async || broker.list(None, 1)[0].counts.in_flight == count;
    until(&format!("{count} in flight"), in_flight).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_lease_is_never_durable_without_its_message() {
    checks::a_lease_is_never_durable_without_its_message().await;
}

#[tokio::test]
async fn a_message_reaches_a_waiting_receiver_with_one_sync() {
    let (disk, broker) = start(QueueSettings::default()).await;
    let mut with_one_sync = 0;
    // Now and then a commit begins a new file, or holds other events.
    for _ in 0..20 {
        let receiver = waiting_receiver(&broker, 1).await;
        let before = disk.syncs();
        publish(&broker, &name("jobs"), "job").await;
        let got = receiver.await.unwrap();
        with_one_sync += u32::from(disk.syncs() - before == 1);
        ack(&broker, &name("jobs"), &got[0].receipt).await;
    }
    assert!(with_one_sync >= 5, "{with_one_sync} of 20");
}

#[tokio::test]
async fn nobody_is_answered_before_the_sync_and_a_limit_counts_each_message_once() {
    let (disk, broker) = start(QueueSettings { max_messages: 4, ..QueueSettings::default() }).await;
    let receiver = waiting_receiver(&broker, 2).await;
    let hold = disk.hold();
    let first = send(&broker, &["a", "b", "c"]);
    await_in_flight(&broker, 2).await;
    let (repeat, last, extra) =
        (send(&broker, &["a"]), send(&broker, &["d"]), send(&broker, &["e"]));
    assert!(matches!(extra.await.unwrap(), Err(Fault::Full(_))));
    assert!(!receiver.is_finished() && !first.is_finished() && !repeat.is_finished());
    drop(hold);
    assert_eq!(receiver.await.unwrap().iter().map(text).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(first.await.unwrap().unwrap(), [false; 3]);
    assert_eq!(repeat.await.unwrap().unwrap(), [true]);
    assert_eq!(last.await.unwrap().unwrap(), [false]);
    assert!(matches!(send(&broker, &["e"]).await.unwrap(), Err(Fault::Full(_))));
    assert_eq!(drain(&broker, "jobs").await, ["c", "d"]);
    assert_eq!(send(&broker, &["e", "f"]).await.unwrap().unwrap(), [false; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_do_not_take_a_staged_message_for_lost_and_its_receiver_may_leave() {
    let (disk, broker) = start(QueueSettings::default()).await;
    let ((_served, caller), jobs) = (serve(&broker), name("jobs"));
    let receiver = waiting_receiver(&broker, 1).await;
    let hold = disk.hold();
    let sent = send(&broker, &["a"]);
    await_in_flight(&broker, 1).await;
    receiver.abort();
    let backup = tokio::spawn(async move { save(&caller).await });
    assert!(matches!(broker.message(&jobs, Seq(2)).await, Err(Fault::Unavailable(_))));
    assert_eq!(broker.peek(&jobs, 1).await.unwrap(), []);
    drop(hold);
    sent.await.unwrap().unwrap();
    assert!(backup.await.unwrap().iter().any(|(_, payload)| payload == b"a"));
    let got = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!((text(&got[0]), got[0].attempts), ("a", 1));
    assert_eq!(broker.show(&jobs).await.unwrap().summary.trouble, None);
}
