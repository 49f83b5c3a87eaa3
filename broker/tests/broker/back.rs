//! Dead letters on their way back, and dead messages on their way to another queue.

use broker_tests::common;
use broker_tests::common::{declare, message, name, options, publish, receive, start, text};
use plimsoll::fs::Space;
use plimsoll::fs::sim::{Fault as Bad, OpKind, What};
use plimsoll_broker_core::api::{
    Band, Counts, FaultKind, Moved, NewMessage, QueueSettings, Seq, Settled, Verb,
};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;

fn to(queue: &str) -> QueueSettings {
    QueueSettings { dead_letter_queue: Some(queue.to_owned()), ..QueueSettings::default() }
}

async fn counts(broker: &Broker, queue: &QueueName) -> Counts {
    broker.show(queue).await.unwrap().summary.counts
}

async fn reject(broker: &Broker, queue: &QueueName, count: usize) {
    for _ in 0..count {
        let got = receive(broker, queue, 1, SOON).await.remove(0);
        let settled = common::settle(broker, queue, Verb::Reject, vec![got.receipt], None).await;
        assert_eq!(settled.unwrap(), [Settled::Done]);
    }
}

/// Waits until so many messages are ready.
async fn ready(broker: &Broker, queue: &QueueName, count: u64) {
    for _ in 0..600 {
        if counts(broker, queue).await.ready == count {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{:?} of {count} in {queue}", counts(broker, queue).await);
}

/// `jobs`, whose dead letters go to `grave`, where so many are.
async fn buried(broker: &Broker, messages: Vec<NewMessage>) -> (QueueName, QueueName) {
    let (jobs, grave) = (name("jobs"), name("grave"));
    declare(broker, &grave).await;
    broker.declare(&jobs, to("grave"), None).await.unwrap();
    let count = messages.len();
    broker.publish(&jobs, messages).await.unwrap();
    reject(broker, &jobs, count).await;
    ready(broker, &grave, count as u64).await;
    (jobs, grave)
}

fn named(count: usize) -> Vec<NewMessage> {
    (0..count).map(|number| message(&number.to_string())).collect()
}

/// It answered 0, and left them there.
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_go_back_to_the_queue_that_they_died_in() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = start(dir.path()).await;
    let whole = NewMessage {
        headers: vec![("to".to_owned(), "ada".to_owned())].into(),
        content_type: Some("text/plain".to_owned()),
        correlation_id: Some("c".to_owned()),
        key: Some("k".to_owned()),
        priority: Band::new(7).unwrap(),
        fairness_key: Some("f".to_owned()),
        ..message("mail")
    };
    let (jobs, grave) = buried(&broker, vec![whole.clone()]).await;
    // What was published there died nowhere, and stays.
    publish(&broker, &grave, "own").await;
    let done = broker.redrive(&grave, None).await.unwrap();
    assert_eq!(done, Moved { redriven: 1, ..Moved::default() });
    assert_eq!(counts(&broker, &grave).await, Counts { ready: 1, ..Counts::default() });
    broker.stop().await;
    broker = start(dir.path()).await;
    let got = receive(&broker, &jobs, 9, SOON).await;
    assert_eq!((got.len(), got[0].attempts), (1, 1));
    let content = got[0].message.content.clone();
    assert_eq!(content, NewMessage { key: None, ..whole });
    // It can die again, and comes back again.
    common::settle(&broker, &jobs, Verb::Reject, vec![got[0].receipt.clone()], None).await.unwrap();
    ready(&broker, &grave, 2).await;
    assert_eq!(broker.redrive(&grave, None).await.unwrap().redriven, 1);
    // In the queue where it died it is a message as others are: it does not move on.
    assert_eq!(broker.redrive(&jobs, None).await.unwrap(), Moved::default());
    assert_eq!(counts(&broker, &jobs).await.ready, 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn some_go_back_by_their_numbers_and_some_to_another_queue() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let (jobs, grave) = buried(&broker, named(6)).await;
    let other = name("other");
    declare(&broker, &other).await;
    let own = publish(&broker, &grave, "own").await;
    let ids = [2, 5, own, 2, 99].map(Seq).to_vec();
    assert_eq!(broker.redrive(&grave, Some(ids.clone())).await.unwrap().redriven, 2);
    assert_eq!(broker.redrive(&grave, Some(ids)).await.unwrap().redriven, 0);
    let got = receive(&broker, &jobs, 9, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["1", "4"]);
    let done = broker.redrive_to(&grave, Some(vec![Seq(1)]), Some(other.clone())).await;
    assert_eq!(done.unwrap().redriven, 1);
    let done = broker.redrive_to(&grave, None, Some(other.clone())).await.unwrap();
    assert_eq!(done, Moved { redriven: 3, ..Moved::default() });
    let got = receive(&broker, &other, 9, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["0", "2", "3", "5"]);
    assert!(got.iter().all(|one| one.message.content.dead_letter.is_none()));
    assert_eq!(counts(&broker, &grave).await.ready, 1);
    let nowhere = broker.redrive_to(&grave, None, Some(name("none"))).await;
    assert_eq!(nowhere.unwrap_err().kind(), FaultKind::NoQueue);
    broker.stop().await;
}

/// Those of the queue itself are ready there as before; with another queue they move.
#[tokio::test(flavor = "multi_thread")]
async fn dead_messages_are_ready_where_they_are_or_in_another_queue() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let (jobs, other) = (name("jobs"), name("other"));
    declare(&broker, &jobs).await;
    declare(&broker, &other).await;
    broker.publish(&jobs, named(4)).await.unwrap();
    reject(&broker, &jobs, 3).await;
    let some = Some(vec![Seq(2), Seq(4), Seq(2)]);
    let done = broker.redrive_to(&jobs, some, Some(other.clone())).await.unwrap();
    assert_eq!(done, Moved { redriven: 1, dead: 2, ..Moved::default() });
    let done = broker.redrive_to(&jobs, Some(vec![Seq(1)]), Some(jobs.clone())).await.unwrap();
    assert_eq!(done, Moved { redriven: 1, dead: 1, ..Moved::default() });
    let done = broker.redrive_to(&jobs, None, Some(other.clone())).await.unwrap();
    assert_eq!(done, Moved { redriven: 1, ..Moved::default() });
    let texts = async |queue| {
        let got = receive(&broker, queue, 9, SOON).await;
        got.iter().map(|one| text(one).to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(texts(&jobs).await, ["0", "3"]);
    assert_eq!(texts(&other).await, ["1", "2"]);
    broker.stop().await;
}

/// A queue that is full or gone takes nothing: the others stay where they are, and the answer says how many and why.
#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_go_back_stays_and_the_answer_says_why() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let (jobs, grave) = buried(&broker, named(5)).await;
    let small = QueueSettings { max_messages: 2, ..to("grave") };
    broker.declare(&jobs, small, Some(1)).await.unwrap();
    let held = receive(&broker, &grave, 1, SOON).await;
    let done = broker.redrive_to(&grave, None, None).await.unwrap();
    assert_eq!((done.redriven, done.dead, done.more), (2, 0, false));
    let stay: Vec<_> = done.stay.iter().map(|stay| stay.messages).collect();
    assert_eq!(stay, [1, 2], "{done:?}");
    assert!(done.stay[0].why.contains("in flight"), "{done:?}");
    assert!(done.stay[1].why.contains("max_messages"), "{done:?}");
    let left = Counts { ready: 2, in_flight: 1, ..Counts::default() };
    assert_eq!(Counts { redelivered: 0, ..counts(&broker, &grave).await }, left);
    let got = receive(&broker, &jobs, 9, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["1", "2"]);
    broker.delete(&jobs, None).await.unwrap();
    let done = broker.redrive_to(&grave, None, None).await.unwrap();
    assert_eq!((done.redriven, done.stay.len()), (0, 2));
    assert!(done.stay[1].why.contains("there is no queue \"jobs\""), "{done:?}");
    // They are delivered there as before, in order, and the one in flight is still its consumer's.
    let got = receive(&broker, &grave, 9, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["3", "4"]);
    let receipt = vec![held[0].receipt.clone()];
    assert_eq!(
        common::settle(&broker, &grave, Verb::Ack, receipt, None).await.unwrap(),
        [Settled::Done]
    );
    broker.stop().await;
}

/// On a disk without space for publishes nothing moves. When there is space again it does.
#[tokio::test(flavor = "multi_thread")]
async fn q8_on_a_full_disk_dead_letters_stay_and_go_back_later() {
    let fs = common::disk(6);
    let broker = Broker::start(common::on_disk(&fs)).await.unwrap();
    let (jobs, grave) = buried(&broker, named(3)).await;
    let total = 100 << 30;
    fs.set_space(Some(Space { total, available: total / 50, ..Space::default() }));
    let mut done = Moved::default();
    for _ in 0..200 {
        // The space is looked at from time to time.
        if !broker.explain(&jobs).await.unwrap().publish.is_empty() {
            done = broker.redrive_to(&grave, None, None).await.unwrap();
            if done.redriven == 0 {
                break;
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!((done.redriven, done.stay.len(), done.stay[0].messages), (0, 1, 3), "{done:?}");
    assert!(done.stay[0].why.contains("disk"), "{done:?}");
    // They are delivered and looked at there as before.
    assert_eq!(counts(&broker, &grave).await, Counts { ready: 3, ..Counts::default() });
    fs.set_space(None);
    for _ in 0..200 {
        done = broker.redrive_to(&grave, None, None).await.unwrap();
        if done.redriven > 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    ready(&broker, &jobs, 3).await;
    assert_eq!(counts(&broker, &grave).await, Counts::default());
    broker.stop().await;
}

/// The outcome of a publish is not known while its disk fails. It is found out, and each message is in one queue.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_disk_that_fails_on_the_way_leaves_each_message_in_one_queue() {
    for (seed, part) in [(7, "queue/"), (8, "events/")] {
        let fs = common::disk(seed);
        let broker = Broker::start(common::on_disk(&fs)).await.unwrap();
        let (jobs, grave) = buried(&broker, named(20)).await;
        broker.stop().await;
        drop(broker);
        let broker = Broker::start(common::on_disk(&fs)).await.unwrap();
        fs.inject(Bad::nth(OpKind::Sync, 0, What::Errno(5)).on(part));
        let done = broker.redrive_to(&grave, None, None).await;
        let mut all = Vec::new();
        for _ in 0..600 {
            let (there, here) = (counts(&broker, &jobs).await, counts(&broker, &grave).await);
            all = vec![there, here];
            if there.ready + here.ready == 20 && there.in_flight + here.in_flight == 0 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        if let Ok(done) = &done {
            assert_eq!(done.redriven, all[0].ready, "{part}: {done:?}");
        }
        let mut got = Vec::new();
        for queue in [&jobs, &grave] {
            let some = receive(&broker, queue, 32, Duration::ZERO).await;
            got.extend(some.iter().map(|one| text(one).parse::<usize>().unwrap()));
        }
        got.sort_unstable();
        assert_eq!(got, (0..20).collect::<Vec<_>>(), "{part}: {done:?}, {all:?}");
        broker.stop().await;
    }
}

/// More than move at once, from among others, while a consumer takes from both queues: each arrives once.
#[tokio::test(flavor = "multi_thread")]
async fn q1_many_go_back_while_consumers_are_at_work() {
    const MESSAGES: usize = 700;
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path());
    options.snapshot_bytes = 2 << 10;
    let broker = Broker::start(options).await.unwrap();
    let (jobs, grave) = (name("jobs"), name("grave"));
    declare(&broker, &grave).await;
    broker.declare(&jobs, to("grave"), None).await.unwrap();
    broker.publish(&jobs, named(MESSAGES)).await.unwrap();
    while counts(&broker, &jobs).await.ready > 0 {
        let got = receive(&broker, &jobs, 32, SOON).await;
        let receipts = got.into_iter().map(|one| one.receipt).collect();
        common::settle(&broker, &jobs, Verb::Reject, receipts, None).await.unwrap();
    }
    ready(&broker, &grave, MESSAGES as u64).await;
    let taking = broker.clone();
    let taken = tokio::spawn(async move {
        let mut taken = Vec::new();
        while taken.len() < MESSAGES {
            for queue in [name("jobs"), name("grave")] {
                let got = receive(&taking, &queue, 8, Duration::from_millis(20)).await;
                taken.extend(got.iter().map(|one| text(one).parse::<usize>().unwrap()));
                let receipts: Vec<_> = got.into_iter().map(|one| one.receipt).collect();
                if !receipts.is_empty() {
                    common::settle(&taking, &queue, Verb::Ack, receipts, None).await.unwrap();
                }
            }
        }
        taken
    });
    let done = broker.redrive_to(&grave, None, None).await.unwrap();
    assert!(done.redriven > 0 && !done.more, "{done:?}");
    let mut taken = taken.await.unwrap();
    taken.sort_unstable();
    assert_eq!(taken, (0..MESSAGES).collect::<Vec<_>>());
    for queue in [&jobs, &grave] {
        assert_eq!(counts(&broker, queue).await, Counts::default());
    }
    broker.stop().await;
}
