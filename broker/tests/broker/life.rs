//! A message's life in a broker in this process, restarts included.

use broker_tests::common;
use broker_tests::common::{
    ack, declare, disk, message, name, no_backoff, on_disk, publish, receive, start, text,
};
use plimsoll::fs::sim::{Fault as Bad, OpKind, What};
use plimsoll_broker_core::api::{
    Band, Fault, NewMessage, NoMessages, Overflow, QueueSettings, QueueTotals, Settled, Verb,
};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::collections::BTreeSet;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;

#[tokio::test(flavor = "multi_thread")]
async fn q1_what_was_confirmed_is_delivered_in_order_and_is_gone_when_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let orders = name("orders/eu");
    declare(&broker, &orders).await;
    for at in 0..100 {
        publish(&broker, &orders, &format!("message {at}")).await;
    }
    let mut next = 0;
    while next < 100 {
        let got = receive(&broker, &orders, 32, SOON).await;
        assert!(!got.is_empty());
        for delivered in got {
            assert_eq!(text(&delivered), format!("message {next}"));
            assert_eq!(delivered.attempts, 1);
            next += 1;
            assert_eq!(ack(&broker, &orders, &delivered.receipt).await, Settled::Done);
            assert_eq!(ack(&broker, &orders, &delivered.receipt).await, Settled::Already);
        }
    }
    let nothing = broker.receive(&orders, common::ask(1, Duration::ZERO)).await.unwrap();
    assert_eq!(nothing.why, Some(NoMessages::Empty));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q5_attempts_and_leases_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    for at in 0..3 {
        publish(&broker, &jobs, &format!("{at}")).await;
    }
    let first = receive(&broker, &jobs, 2, SOON).await;
    assert_eq!(first.iter().map(text).collect::<Vec<_>>(), ["0", "1"]);
    let back = common::settle(&broker, &jobs, Verb::Nack, vec![first[1].receipt.clone()], None)
        .await
        .unwrap();
    assert_eq!(back, [Settled::Done]);
    broker.stop().await;
    drop(broker);

    let broker = start(dir.path()).await;
    let view = broker.show(&jobs).await.unwrap();
    assert_eq!((view.summary.counts.in_flight, view.summary.counts.ready), (1, 2));
    // What comes back comes before what is new, and counts its attempts.
    let mut again = receive(&broker, &jobs, 3, SOON).await;
    while again.len() < 2 {
        // What has been read already does not wait for what has not.
        again.extend(receive(&broker, &jobs, 3, SOON).await);
    }
    let seen: Vec<_> = again.iter().map(|one| (text(one), one.attempts)).collect();
    assert_eq!(seen, [("1", 2), ("2", 1)]);
    assert_eq!(ack(&broker, &jobs, &first[0].receipt).await, Settled::Done);
    assert_eq!(ack(&broker, &jobs, &first[1].receipt).await, Settled::Gone);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q6_a_late_ack_is_accepted_and_one_after_another_delivery_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    let settings = QueueSettings { lease_ms: 100, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, "late").await;
    publish(&broker, &jobs, "gone").await;
    let first = receive(&broker, &jobs, 2, SOON).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(ack(&broker, &jobs, &first[0].receipt).await, Settled::Late);
    let again = receive(&broker, &jobs, 2, SOON).await;
    assert_eq!(again.iter().map(text).collect::<Vec<_>>(), ["gone"]);
    assert_eq!(ack(&broker, &jobs, &first[1].receipt).await, Settled::Gone);
    assert_eq!(ack(&broker, &jobs, "nonsense").await, Settled::Foreign);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_is_gone_before_the_hand_off_costs_no_attempt() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "once").await;
    // Received, and dropped before it reached anybody.
    drop(broker.receive(&jobs, common::ask(1, SOON)).await.unwrap());
    let got = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!((got[0].attempts, text(&got[0])), (1, "once"));
    broker.stop().await;
}

/// The queue is deleted and declared again: another one, whose receipts and messages are its own.
#[tokio::test(flavor = "multi_thread")]
async fn q6_a_queue_that_is_declared_again_knows_nothing_of_the_one_before() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "old").await;
    publish(&broker, &jobs, "older").await;
    let old = receive(&broker, &jobs, 1, SOON).await;
    let deleted = broker.delete(&jobs, None).await.unwrap();
    assert_eq!((deleted.messages.ready, deleted.messages.in_flight), (1, 1));
    declare(&broker, &jobs).await;
    assert_eq!(ack(&broker, &jobs, &old[0].receipt).await, Settled::Foreign);
    assert!(receive(&broker, &jobs, 1, Duration::ZERO).await.is_empty());
    publish(&broker, &jobs, "new").await;
    broker.stop().await;
    drop(broker);
    let broker = start(dir.path()).await;
    let got = receive(&broker, &jobs, 5, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["new"]);
    broker.stop().await;
}

/// With everything consumed, freed and the process killed, numbers go on: a new message is above all earlier ones.
#[tokio::test(flavor = "multi_thread")]
async fn case_b11_numbers_go_on_after_all_was_consumed() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut last = 0;
    for _ in 0..3 {
        let broker = start(dir.path()).await;
        declare(&broker, &jobs).await;
        for _ in 0..10 {
            let seq = publish(&broker, &jobs, "x").await;
            assert!(seq > last, "{seq} after {last}");
            last = seq;
            let got = receive(&broker, &jobs, 1, SOON).await;
            assert_eq!(ack(&broker, &jobs, &got[0].receipt).await, Settled::Done);
        }
        broker.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn higher_priorities_come_first_and_each_keeps_its_order_over_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    // Mixed in one publish: every line has its own answer, and the numbers rise as the lines do.
    let messages = [(1, "a"), (9, "b"), (4, "c"), (4, "d"), (9, "e"), (0, "f"), (1, "g")];
    let messages = messages.map(|(priority, payload)| NewMessage {
        priority: Band::new(priority).unwrap(),
        ..common::message(payload)
    });
    let answers = broker.publish(&jobs, messages.to_vec()).await.unwrap();
    let numbers: Vec<_> = answers.into_iter().map(|answer| answer.unwrap().seq.0).collect();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7]);
    let first = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!((text(&first[0]), first[0].message.content.priority.get()), ("b", 9));
    broker.stop().await;
    drop(broker);

    let broker = start(dir.path()).await;
    let mut seen = Vec::new();
    while seen.len() < 6 {
        let got = receive(&broker, &jobs, 10, SOON).await;
        assert!(!got.is_empty(), "{seen:?}");
        seen.extend(got.iter().map(|one| text(one).to_owned()));
    }
    assert_eq!(seen, ["e", "c", "d", "a", "g", "f"]);
    broker.stop().await;
}

/// What happened to a queue's messages. What was answered before is in it.
async fn totals(broker: &Broker, queue: &QueueName) -> QueueTotals {
    // An owner tells its numbers when it has answered, and before its next answer.
    broker.show(queue).await.unwrap();
    let found = broker.totals().into_iter().find(|(name, _)| name == queue);
    found.unwrap().1
}

#[tokio::test(flavor = "multi_thread")]
async fn what_happens_to_messages_is_counted_by_queue_and_in_all() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let (jobs, small, idle) = (name("jobs"), name("small"), name("idle"));
    let settings = QueueSettings { max_attempts: 2, max_dead: 1, ..no_backoff() };
    broker.declare(&jobs, settings.clone(), None).await.unwrap();
    let (max_messages, overflow) = (3, Overflow::DropOldest);
    let drops = QueueSettings { max_messages, overflow, ..settings };
    broker.declare(&small, drops, None).await.unwrap();
    declare(&broker, &idle).await;

    // One is acknowledged, one rejected, and one fails twice and is dead of that.
    for verb in [Verb::Ack, Verb::Reject, Verb::Nack] {
        publish(&broker, &jobs, "a").await;
        let attempts = if verb == Verb::Nack { 2 } else { 1 };
        for _ in 0..attempts {
            let got = receive(&broker, &jobs, 1, SOON).await;
            let done = common::settle(&broker, &jobs, verb, vec![got[0].receipt.clone()], None)
                .await
                .unwrap();
            assert_eq!(done, [Settled::Done]);
            // What changes nothing counts nothing.
            common::settle(&broker, &jobs, verb, vec![got[0].receipt.clone()], None).await.unwrap();
        }
    }
    let (published, delivered, dead) = (3, 4, 2);
    let of_jobs = QueueTotals {
        published,
        delivered,
        acked: 1,
        nacked: 2,
        dead,
        dead_trimmed: 1,
        ..QueueTotals::default()
    };
    assert_eq!(totals(&broker, &jobs).await, of_jobs);

    // Two are dropped, and one that is left expires.
    let mortal = NewMessage { ttl_ms: Some(1), ..message("old") };
    let many = (0..4).map(|_| message("b")).chain([mortal]);
    assert!(broker.publish(&small, many.collect()).await.unwrap().iter().all(Result::is_ok));
    for _ in 0..2 {
        let got = receive(&broker, &small, 1, SOON).await;
        assert_eq!(ack(&broker, &small, &got[0].receipt).await, Settled::Done);
    }
    while totals(&broker, &small).await.outlived == 0 {
        assert!(receive(&broker, &small, 1, Duration::from_millis(5)).await.is_empty());
    }
    let of_small = QueueTotals {
        published: 5,
        delivered: 2,
        acked: 2,
        outlived: 1,
        dropped: 2,
        ..QueueTotals::default()
    };
    assert_eq!(totals(&broker, &small).await, of_small);

    assert_eq!(totals(&broker, &idle).await, QueueTotals::default());
    // A queue that is deleted takes nothing from the sum.
    broker.delete(&small, None).await.unwrap();
    assert_eq!(broker.totals(), [(idle, QueueTotals::default()), (jobs, of_jobs)]);
    let all = broker.stats();
    assert_eq!((all.published, all.delivered, all.acked, all.nacked), (8, 6, 3, 2));
    assert_eq!((all.outlived, all.dropped, all.dead, all.dead_trimmed), (1, 2, 2, 1));
    broker.stop().await;
}

/// Messages of two priorities in turns, named by their lines.
fn in_turns(count: u8) -> Vec<NewMessage> {
    let priority = |at| Band::new(4 + at % 2).unwrap();
    let one = |at| NewMessage { priority: priority(at), ..message(&format!("{at}")) };
    (0..count).map(one).collect()
}

/// All that is there, as it is delivered.
async fn take_all(broker: &Broker, queue: &QueueName) -> Vec<u8> {
    let mut all = Vec::new();
    while broker.show(queue).await.unwrap().summary.counts.ready > 0 {
        let got = receive(broker, queue, 32, SOON).await;
        all.extend(got.iter().map(|one| text(one).parse::<u8>().unwrap()));
    }
    all
}

/// Each change of priority was an append of its own, one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_one_append_for_each_priority() {
    let fs = disk(5);
    let jobs = name("jobs");
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    declare(&broker, &jobs).await;
    broker.publish(&jobs, in_turns(2)).await.unwrap();
    assert_eq!(take_all(&broker, &jobs).await.len(), 2);
    let before = fs.ops();
    let answers = broker.publish(&jobs, in_turns(250)).await.unwrap();
    let calls = fs.ops() - before;
    assert!(calls < 100, "{calls} calls for 250 messages");
    let ids: Vec<_> = answers.into_iter().map(|answer| answer.unwrap().seq.0).collect();
    assert_eq!(ids, (3..253).collect::<Vec<_>>(), "numbers rise with the lines");
    let in_order: Vec<_> = (1..250).step_by(2).chain((0..250).step_by(2)).collect();
    assert_eq!(take_all(&broker, &jobs).await, in_order);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_batch_whose_one_log_fails_each_line_is_answered_for_itself() {
    let fs = disk(6);
    let jobs = name("jobs");
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    declare(&broker, &jobs).await;
    broker.publish(&jobs, in_turns(2)).await.unwrap();
    assert_eq!(take_all(&broker, &jobs).await.len(), 2);
    broker.purge(&jobs, true).await.unwrap();
    broker.stop().await;
    drop(broker);
    // Its files are open under the names that faults go by.
    let broker = Broker::start(common::in_own_logs(&fs)).await.unwrap();
    for kind in [OpKind::Write, OpKind::Sync] {
        fs.inject(Bad::nth(kind, 0, What::Errno(5)).on("/5/").forever());
    }
    // More than go into one append: the last ones are not tried any more.
    let lines = [in_turns(250), in_turns(100)].concat();
    let answers = broker.publish(&jobs, lines).await.unwrap();
    let (mut stored, mut unknown) = (BTreeSet::new(), BTreeSet::new());
    for (at, answer) in answers.iter().enumerate() {
        match answer {
            Ok(_) => stored.insert(at),
            Err(Fault::Unknown(_)) => unknown.insert(at),
            Err(Fault::Unavailable(_)) => continue,
            Err(other) => panic!("{at}: {other:?}"),
        };
    }
    assert_eq!(stored, (0..256).step_by(2).collect(), "{answers:?}");
    assert!(unknown.iter().all(|at| at % 2 == 1 && *at < 256), "{unknown:?}");
    fs.clear_faults();
    broker.stop().await;
    drop(broker);
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    let found = take_all(&broker, &jobs).await;
    let even = found.iter().filter(|at| **at % 2 == 0).count();
    assert_eq!(even, stored.len());
    assert!(found.len() - even <= unknown.len(), "{found:?}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_is_late_by_the_clock_also_before_a_tick_has_ended_its_lease() {
    let scene = broker_tests::scene::Scene::new(&[], "").await;
    for _ in 0..5 {
        scene.publish("job").await;
        let got = scene.take(1).await;
        scene.pass(Duration::ZERO).await;
        scene.clock.advance(broker_tests::scene::DAY);
        assert_eq!(ack(&scene.broker, &scene.queue, &got[0].receipt).await, Settled::Late);
    }
}
