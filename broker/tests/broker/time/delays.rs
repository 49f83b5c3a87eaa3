//! Messages that are published with a delay.

use crate::time::start;
use crate::time::ttl::{clock, counts};
use broker_tests::common::{ack, ask, message, name, receive, text};
use broker_tests::scene::{DAY, Scene};
use broker_tests::still::StillClock;
use plimsoll::Offset;
use plimsoll_broker_core::api::{
    Band, Fault, NewMessage, NoMessages, QueueId, QueueSettings, Seq, Settled, Turn, Verb,
};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::event::{DeliveredItem, DeliveryId, Event, Place, Stamp};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::state;
use serde_json::json;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn late(payload: &str, delay: Duration) -> NewMessage {
    let delay_ms = u64::try_from(delay.as_millis()).unwrap();
    NewMessage { delay_ms, ..message(payload) }
}

async fn publish(broker: &Broker, queue: &QueueName, message: NewMessage) -> Result<u64, Fault> {
    let answer = broker.publish(queue, vec![message]).await.unwrap().remove(0);
    answer.map(|stored| stored.seq.0)
}

/// Receives until there are so many.
async fn texts(
    clock: &StillClock,
    broker: &Broker,
    queue: &QueueName,
    count: usize,
) -> Vec<String> {
    let mut got = Vec::new();
    for _ in 0..500 {
        got.extend(receive(broker, queue, 1, Duration::ZERO).await);
        if got.len() == count {
            return got.iter().map(|one| text(one).to_owned()).collect();
        }
        clock.advance(Duration::from_millis(1));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{} of {count}: {:?}", got.len(), counts(broker, queue).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn q5_a_message_is_not_delivered_before_its_time_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let mut broker = start(dir.path(), &clock).await;
    let settings = QueueSettings { lease_ms: 3_600_000, ..QueueSettings::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    for (payload, delay) in [("third", 90), ("first", 20), ("second", 60)] {
        publish(&broker, &jobs, late(payload, delay * SECOND)).await.unwrap();
    }
    let waits = counts(&broker, &jobs).await;
    assert_eq!((waits.delayed, waits.depth(), waits.stored()), (3, 0, 3));
    let mut none = broker.receive(&jobs, ask(9, Duration::ZERO)).await.unwrap();
    none.hand_off.done();
    assert_eq!((none.messages.len(), none.why), (0, Some(NoMessages::Delayed)));
    assert!(none.ends_in.is_some_and(|left| left <= 20 * SECOND), "{:?}", none.ends_in);
    clock.advance(21 * SECOND);
    assert_eq!(texts(&clock, &broker, &jobs, 1).await, ["first"]);
    broker.stop().await;
    drop(broker);
    clock.advance(20 * SECOND);
    broker = start(dir.path(), &clock).await;
    // That one is in flight: its delivery was an event, though its place is behind one that waits.
    let waits = counts(&broker, &jobs).await;
    assert_eq!((waits.delayed, waits.in_flight), (2, 1));
    clock.advance(20 * SECOND);
    // It comes before what is new.
    publish(&broker, &jobs, message("new")).await.unwrap();
    assert_eq!(texts(&clock, &broker, &jobs, 1).await, ["second"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_priority_counts_when_a_delay_is_over_and_a_life_begins_then() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let broker = start(dir.path(), &clock).await;
    broker.declare(&jobs, QueueSettings::default(), None).await.unwrap();
    publish(&broker, &jobs, late("low", 10 * SECOND)).await.unwrap();
    let high = NewMessage { priority: Band::new(9).unwrap(), ..late("high", 10 * SECOND) };
    publish(&broker, &jobs, high).await.unwrap();
    let mortal = NewMessage { ttl_ms: Some(5_000), ..late("mortal", 10 * SECOND) };
    publish(&broker, &jobs, mortal.clone()).await.unwrap();
    clock.advance(11 * SECOND);
    assert_eq!(texts(&clock, &broker, &jobs, 3).await, ["high", "low", "mortal"]);
    publish(&broker, &jobs, mortal).await.unwrap();
    clock.advance(16 * SECOND);
    for _ in 0..500 {
        if counts(&broker, &jobs).await.stored() == 3 {
            return broker.stop().await;
        }
        clock.advance(Duration::from_millis(10));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{:?}", counts(&broker, &jobs).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn q4_delayed_messages_have_a_limit_and_a_purge_takes_them() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let broker = start(dir.path(), &clock).await;
    let settings = QueueSettings { max_delayed: 2, max_queue_depth: 1, ..QueueSettings::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, late("a", SECOND)).await.unwrap();
    publish(&broker, &jobs, late("b", SECOND)).await.unwrap();
    let full = publish(&broker, &jobs, late("c", SECOND)).await.unwrap_err();
    assert!(matches!(&full, Fault::Full(full) if full.limit == "max_delayed"), "{full:?}");
    publish(&broker, &jobs, message("at once")).await.unwrap();
    assert_eq!(broker.purge(&jobs, false).await.unwrap().purged, 3);
    assert_eq!(counts(&broker, &jobs).await.stored(), 0);
    clock.advance(2 * SECOND);
    publish(&broker, &jobs, late("d", SECOND)).await.unwrap();
    clock.advance(2 * SECOND);
    assert_eq!(texts(&clock, &broker, &jobs, 1).await, ["d"]);
    broker.stop().await;
}

/// A few that wait for days would keep the files of all that went through since.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q8_one_long_delay_does_not_keep_the_files_of_short_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let mut broker = start(dir.path(), &clock).await;
    broker.declare(&jobs, QueueSettings::default(), None).await.unwrap();
    let day = 24 * 60 * 60 * SECOND;
    let first = publish(&broker, &jobs, late("tomorrow", day)).await.unwrap();
    let large = "x".repeat(100_000);
    let mut most = 0;
    for _ in 0..60 {
        let publish = publish(&broker, &jobs, late(&large, SECOND));
        tokio::pin!(publish);
        // Files are deleted, and so made anew, at a pace: by this clock, which nobody else has to move.
        while tokio::time::timeout(SECOND / 50, &mut publish).await.is_err() {
            clock.advance(SECOND / 100);
        }
        clock.advance(2 * SECOND);
        let mut got = Vec::new();
        while got.is_empty() {
            got = receive(&broker, &jobs, 1, SECOND).await;
            clock.advance(Duration::from_millis(10));
        }
        assert_eq!(ack(&broker, &jobs, &got[0].receipt).await, Settled::Done);
        most = most.max(broker.show(&jobs).await.unwrap().bytes_on_disk);
    }
    for _ in 0..500 {
        let view = broker.show(&jobs).await.unwrap();
        if view.bytes_on_disk <= 2 << 20 {
            break;
        }
        clock.advance(Duration::from_millis(50));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let view = broker.show(&jobs).await.unwrap();
    assert!(view.bytes_on_disk <= 2 << 20, "{} bytes for one that waits", view.bytes_on_disk);
    assert_eq!(view.summary.counts.delayed, 1);
    broker.stop().await;
    drop(broker);
    broker = start(dir.path(), &clock).await;
    assert_eq!(counts(&broker, &jobs).await.delayed, 1);
    clock.advance(day);
    let got = loop {
        let got = receive(&broker, &jobs, 1, SECOND).await;
        if let Some(one) = got.into_iter().next() {
            break one;
        }
        clock.advance(Duration::from_millis(10));
    };
    assert_eq!((text(&got), got.message.seq.0), ("tomorrow", first), "its number stays");
    broker.stop().await;
}

/// More than the retries that hold a queue up on a full disk.
const REMINDERS: u32 = 110_000;

#[test]
fn delayed_messages_that_were_relocated_do_not_count_as_retries() {
    let (queue, at) = (QueueId(1), Stamp { boot: 1, boot_ms: 0, wall_ms: 0 });
    let mut shard = state::Shard::new();
    shard.add(queue, &QueueSettings::default());
    let reminder = |nth: u32| {
        let place = Place { band: Band::DEFAULT.by(Turn::Due), offset: Offset(nth.into()) };
        let id = DeliveryId { seq: Seq(u64::from(nth) + 1), place, attempt: 0 };
        (DeliveredItem { id, bytes: 6 }, 86_400_000)
    };
    let (items, next_seq) = ((0..REMINDERS).map(reminder).collect(), Seq(u64::from(REMINDERS) + 1));
    shard.apply(&Event::PutOff { queue, at, next_seq, items }, &at.into());
    let state = shard.queue(queue).unwrap();
    assert_eq!((state.counts().delayed, state.is_held_up()), (REMINDERS.into(), false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn reminders_between_jobs_that_are_done_stop_no_delivery() {
    let large_files = |options: &mut BrokerOptions| options.node.segment_size = 8 << 20;
    let mut scene = Scene::with(json!({ "max_delayed": 0 }), large_files).await;
    let mut batch = vec![late("remind", 30 * DAY); 100];
    batch.push(late(&"x".repeat(200_000), SECOND));
    for _ in 0..REMINDERS / 100 {
        scene.publish_all(batch.clone()).await;
    }
    let counts = async || scene.broker.show(&scene.queue).await.unwrap().summary.counts;
    let are_relocated = async || {
        scene.settle(Verb::Ack, &scene.take(32).await).await;
        scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk <= 16 << 20
    };
    scene.until(SECOND / 10, are_relocated).await;
    assert_eq!(counts().await.delayed, u64::from(REMINDERS));
    for _ in 0..2 {
        scene.publish("now").await;
        assert_eq!(scene.all().await, "now");
        scene.crash().await;
    }
}
