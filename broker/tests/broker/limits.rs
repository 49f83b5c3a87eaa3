//! A queue's own limits, whatever runs in parallel.

use broker_tests::common;
use broker_tests::common::{
    ack, disk, message, name, no_backoff, on_disk, publish, receive, start, text,
};
use bytes::Bytes;
use plimsoll::fs::sim::{Fault as Bad, OpKind, What};
use plimsoll_broker_core::api::{
    Band, Fault, FaultKind, NewMessage, Overflow, PublishAnswer, QueueSettings, Settled, Verb,
};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;

fn limits(max_messages: u64, max_bytes: u64, overflow: Overflow) -> QueueSettings {
    QueueSettings { max_messages, max_bytes, overflow, ..no_backoff() }
}

fn refused_by(answer: &PublishAnswer) -> Option<&'static str> {
    match answer {
        Ok(_) => None,
        Err(Fault::Full(full)) => Some(full.limit),
        Err(other) => panic!("{other}"),
    }
}

async fn change(broker: &Broker, queue: &QueueName, settings: QueueSettings) {
    let revision = broker.show(queue).await.unwrap().summary.revision;
    broker.declare(queue, settings, Some(revision)).await.unwrap();
}

/// All that is ready, and acknowledged.
async fn drain(broker: &Broker, queue: &QueueName) -> Vec<String> {
    let mut seen = Vec::new();
    while broker.show(queue).await.unwrap().summary.counts.ready > 0 {
        for one in receive(broker, queue, 32, SOON).await {
            seen.push(text(&one).to_owned());
            assert_eq!(ack(broker, queue, &one.receipt).await, Settled::Done);
        }
    }
    seen
}

/// The check before a publish used another size than the one after it: what was confirmed was deleted at once.
#[tokio::test(flavor = "multi_thread")]
async fn case_f1_q4_parallel_publishers_never_pass_a_strict_limit_and_nothing_confirmed_is_dropped()
{
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    broker.declare(&jobs, limits(10, 150, Overflow::Reject), None).await.unwrap();
    let over = Arc::new(AtomicBool::new(false));
    let watch = {
        let (broker, jobs, over) = (broker.clone(), jobs.clone(), Arc::clone(&over));
        tokio::spawn(async move {
            loop {
                let view = broker.show(&jobs).await.unwrap();
                if view.summary.counts.stored() > 10 || view.bytes > 150 {
                    over.store(true, Ordering::Relaxed);
                }
            }
        })
    };
    let publishers = (0..8).map(|at| {
        let (broker, jobs) = (broker.clone(), jobs.clone());
        tokio::spawn(async move {
            let mut confirmed = Vec::new();
            for turn in 0..50 {
                let payload = format!("{at:04}-{turn:07}");
                let headers = vec![("header".to_owned(), "text".to_owned())];
                // Every second one comes twice at the same time, under one key: it takes one place.
                let key = (turn % 2 == 0).then(|| payload.clone());
                let one = NewMessage { headers: headers.into(), key, ..message(&payload) };
                let (first, second) = if one.key.is_some() {
                    let twice = tokio::join!(
                        broker.publish(&jobs, vec![one.clone()]),
                        broker.publish(&jobs, vec![one])
                    );
                    (twice.0.unwrap(), Some(twice.1.unwrap()))
                } else {
                    (broker.publish(&jobs, vec![one]).await.unwrap(), None)
                };
                let answers = [Some(first), second];
                if answers.iter().flatten().any(|answer| refused_by(&answer[0]).is_none()) {
                    confirmed.push(payload);
                }
            }
            confirmed
        })
    });
    let mut confirmed = Vec::new();
    for publisher in publishers.collect::<Vec<_>>() {
        confirmed.extend(publisher.await.unwrap());
    }
    watch.abort();
    assert!(!over.load(Ordering::Relaxed), "more was there than allowed");
    let mut stored = drain(&broker, &jobs).await;
    assert!(!confirmed.is_empty() && confirmed.len() <= 6, "{confirmed:?}");
    confirmed.sort();
    stored.sort();
    assert_eq!(stored, confirmed);
    broker.stop().await;
}

/// Only ready messages counted: more were let in while others were in flight, and what was given back was too much.
#[tokio::test(flavor = "multi_thread")]
async fn case_f2_what_is_in_flight_counts_and_is_never_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    for (queue, overflow) in [("reject", Overflow::Reject), ("drop", Overflow::DropOldest)] {
        let queue = name(queue);
        broker.declare(&queue, limits(10, 0, overflow), None).await.unwrap();
        for at in 0..10 {
            publish(&broker, &queue, &format!("{at}")).await;
        }
        let mut held = Vec::new();
        while held.len() < 10 {
            held.extend(receive(&broker, &queue, 10, SOON).await);
        }
        let more = (0..10).map(|at| message(&format!("more {at}"))).collect();
        let answers = broker.publish(&queue, more).await.unwrap();
        assert!(answers.iter().all(|answer| refused_by(answer) == Some("max_messages")));
        // One leaves, one comes; the others come back in their places.
        assert_eq!(ack(&broker, &queue, &held[0].receipt).await, Settled::Done);
        publish(&broker, &queue, "new").await;
        let receipts = held[1..].iter().map(|one| one.receipt.clone()).collect();
        let back = common::settle(&broker, &queue, Verb::Nack, receipts, None).await.unwrap();
        assert_eq!(back, [Settled::Done; 9]);
        let seen = drain(&broker, &queue).await;
        assert_eq!(seen, ["1", "2", "3", "4", "5", "6", "7", "8", "9", "new"]);
    }
    broker.stop().await;
}

/// A batch that was larger than the room was confirmed whole, and messages vanished.
#[tokio::test(flavor = "multi_thread")]
async fn case_f4_a_batch_is_answered_message_by_message() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    broker.declare(&jobs, limits(5, 0, Overflow::Reject), None).await.unwrap();
    let mut confirmed = 0;
    for (batch, fit) in [(3, 3), (6, 2), (6, 0)] {
        // Of two bands, which are two appends.
        let messages = (0..batch).map(|at| NewMessage {
            priority: Band::new(if at % 2 == 0 { 4 } else { 5 }).unwrap(),
            ..message("m")
        });
        let answers = broker.publish(&jobs, messages.collect()).await.unwrap();
        let stored = answers.iter().take_while(|answer| answer.is_ok()).count();
        assert_eq!(stored, fit);
        assert!(answers[fit..].iter().all(|answer| refused_by(answer) == Some("max_messages")));
        confirmed += stored as u64;
        assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.ready, confirmed);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_over_all_priorities_give_way_and_what_is_new_stays() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    broker.declare(&jobs, limits(4, 0, Overflow::DropOldest), None).await.unwrap();
    for at in 0..40_u8 {
        let priority = Band::new(at % 3).unwrap();
        let one = NewMessage { priority, ..message(&format!("{at}")) };
        assert!(broker.publish(&jobs, vec![one]).await.unwrap()[0].is_ok());
        let counts = broker.show(&jobs).await.unwrap().summary.counts;
        assert_eq!(counts.stored(), u64::from(at + 1).min(4));
    }
    // More than the queue holds, at once: the last ones stay.
    let many = (40..50).map(|at| message(&format!("{at}"))).collect();
    assert!(broker.publish(&jobs, many).await.unwrap().iter().all(Result::is_ok));
    assert_eq!(broker.stats().dropped, 46);
    broker.stop().await;
    drop(broker);

    let broker = start(dir.path()).await;
    assert_eq!(drain(&broker, &jobs).await, ["46", "47", "48", "49"]);
    broker.stop().await;
}

/// What is larger than the whole queue will never fit: it drops nothing, and no retry helps.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_larger_than_its_queue_is_no_matter_of_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    for overflow in [Overflow::Reject, Overflow::DropOldest] {
        let queue = name(if overflow == Overflow::Reject { "reject" } else { "drop" });
        broker.declare(&queue, limits(0, 100, overflow), None).await.unwrap();
        publish(&broker, &queue, &"x".repeat(90)).await;
        let large = NewMessage { payload: Bytes::from(vec![0; 101]), ..NewMessage::default() };
        let answers = broker.publish(&queue, vec![large]).await.unwrap();
        let fault = answers[0].as_ref().unwrap_err();
        assert_eq!(fault.kind(), FaultKind::PayloadTooLarge);
        assert_eq!(broker.show(&queue).await.unwrap().summary.counts.ready, 1);
        let next = broker.publish(&queue, vec![message(&"y".repeat(20))]).await.unwrap();
        let want = if overflow == Overflow::Reject { Some("max_bytes") } else { None };
        assert_eq!(refused_by(&next[0]), want);
        assert!(broker.show(&queue).await.unwrap().bytes <= 100);
    }
    broker.stop().await;
}

/// A limit that was set later was not applied to what was stored, a raised one needed a restart, and a restart forgot it.
#[tokio::test(flavor = "multi_thread")]
async fn case_f10_a_limit_counts_from_when_it_is_set_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = start(dir.path()).await;
    let (drops, rejects) = (name("drops"), name("rejects"));
    for queue in [&drops, &rejects] {
        common::declare(&broker, queue).await;
        let messages = (0..100).map(|at| message(&format!("{at}"))).collect();
        assert!(broker.publish(queue, messages).await.unwrap().iter().all(Result::is_ok));
    }
    change(&broker, &drops, limits(10, 0, Overflow::DropOldest)).await;
    change(&broker, &rejects, limits(10, 0, Overflow::Reject)).await;
    while broker.show(&drops).await.unwrap().summary.counts.ready > 10 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for restarted in [false, true] {
        if restarted {
            broker.stop().await;
            drop(broker);
            broker = start(dir.path()).await;
        }
        assert_eq!(broker.show(&drops).await.unwrap().summary.counts.ready, 10);
        assert_eq!(broker.show(&rejects).await.unwrap().summary.counts.ready, 100, "nothing goes");
        let answers = broker.publish(&rejects, vec![message("no")]).await.unwrap();
        assert_eq!(refused_by(&answers[0]), Some("max_messages"));
    }
    for queue in [&drops, &rejects] {
        let now = broker.show(queue).await.unwrap();
        change(&broker, queue, QueueSettings { max_messages: 101, ..now.settings }).await;
        publish(&broker, queue, "more").await;
    }
    let seen = drain(&broker, &drops).await;
    let want: Vec<_> = (90..100).map(|at| at.to_string()).chain(["more".to_owned()]).collect();
    assert_eq!(seen, want);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_is_told_of_until_it_has_room() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    broker.declare(&jobs, limits(10, 0, Overflow::Reject), None).await.unwrap();
    for _ in 0..10 {
        publish(&broker, &jobs, "m").await;
    }
    assert_eq!(broker.full(), [], "nobody was refused yet");
    let answers = broker.publish(&jobs, vec![message("no")]).await.unwrap();
    assert_eq!(refused_by(&answers[0]), Some("max_messages"));
    let full = broker.full();
    assert_eq!((full.len(), full[0].limit, full[0].max), (1, "max_messages", 10));
    let one = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!(ack(&broker, &jobs, &one[0].receipt).await, Settled::Done);
    // Its numbers are told after the answer.
    while !broker.full().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    broker.stop().await;
}

/// Lines behind one that is too large had its answer, and would never have been sent again.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_too_large_is_answered_for_itself() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    broker.declare(&jobs, limits(0, 100, Overflow::Reject), None).await.unwrap();
    let large = "x".repeat(101);
    let messages = ["a", &large, "c", &large].map(message);
    let answers = broker.publish(&jobs, messages.to_vec()).await.unwrap();
    let kinds: Vec<_> =
        answers.iter().map(|answer| answer.as_ref().err().map(|fault| fault.kind())).collect();
    let large = Some(FaultKind::PayloadTooLarge);
    assert_eq!(kinds, [None, large, None, large]);
    assert_eq!(drain(&broker, &jobs).await, ["a", "c"]);
    broker.stop().await;
}

/// A queue whose dead-letter queue was deleted could not be changed any more.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_queue_that_is_gone_keeps_no_other_setting() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let (jobs, dead) = (name("jobs"), name("dead"));
    common::declare(&broker, &dead).await;
    let letters = Some("dead".to_owned());
    let settings = QueueSettings { dead_letter_queue: letters, ..no_backoff() };
    broker.declare(&jobs, settings.clone(), None).await.unwrap();
    broker.delete(&dead, None).await.unwrap();
    change(&broker, &jobs, QueueSettings { max_attempts: 7, ..settings }).await;
    assert_eq!(broker.show(&jobs).await.unwrap().settings.max_attempts, 7);
    broker.stop().await;
}

/// A message was let in while another could give way, and confirmed when that was in flight: then it gave way itself, at once.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_confirmed_message_does_not_give_way_to_those_in_flight() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    let (max_messages, overflow) = (1, Overflow::DropOldest);
    let settings = QueueSettings { max_messages, overflow, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, "first").await;
    let mut held = 0;
    for round in 0..60 {
        let payload = format!("round {round}");
        let later = async {
            tokio::time::sleep(Duration::from_micros(round * 20)).await;
            receive(&broker, &jobs, 1, Duration::ZERO).await
        };
        let publishing = broker.publish(&jobs, vec![message(&payload)]);
        tokio::pin!(publishing, later);
        let (early, mut got) = tokio::select! {
            // A receive that is given up would keep its message in flight for a moment.
            answer = &mut publishing => (Some(answer), later.await),
            got = &mut later => (None, got),
        };
        // It is confirmed when there is room for it, or refused.
        let waits = tokio::time::timeout(Duration::from_millis(30), &mut publishing);
        let mut answer = match early {
            Some(answer) => Some(answer),
            None => waits.await.ok(),
        };
        held += u32::from(answer.is_none());
        // It may have come before its publisher was answered.
        let came = got.iter().any(|one| text(one) == payload);
        for one in got.drain(..) {
            assert_eq!(ack(&broker, &jobs, &one.receipt).await, Settled::Done);
        }
        if answer.is_none() {
            answer = Some(publishing.await);
        }
        if answer.unwrap().unwrap()[0].is_ok() && !came {
            let got = receive(&broker, &jobs, 1, Duration::from_secs(5)).await;
            assert_eq!(got.len(), 1, "{payload} was confirmed, and is gone");
            ack(&broker, &jobs, &got[0].receipt).await;
        }
        publish(&broker, &jobs, "next").await;
    }
    println!("{held} publishes waited for room");
    broker.stop().await;
}

/// What waits for its time was counted by the size of others: a large one, and all that was ready went for one that had no room.
#[tokio::test(flavor = "multi_thread")]
async fn q4_what_waits_for_its_time_counts_with_its_own_size() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    let (max_bytes, overflow) = (100_000, Overflow::DropOldest);
    let settings = QueueSettings { max_bytes, overflow, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    let late = |len, delay_ms| NewMessage { delay_ms, ..message(&"x".repeat(len)) };
    let mut messages = vec![late(90_000, 60_000)];
    messages.extend((0..200).map(|_| late(1, 50)));
    assert!(broker.publish(&jobs, messages).await.unwrap().iter().all(Result::is_ok));
    tokio::time::sleep(Duration::from_millis(300)).await;
    let answer = broker.publish(&jobs, vec![message(&"y".repeat(80_000))]).await.unwrap();
    assert!(matches!(answer[0], Err(Fault::Full(_))), "{answer:?}");
    assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.stored(), 201);
    broker.stop().await;
}

/// Due in another order than they were published: the oldest was read, went, and was then looked for again and again.
#[tokio::test(flavor = "multi_thread")]
async fn q8_the_oldest_of_those_that_are_due_give_way() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let jobs = name("jobs");
    let settings = limits(20, 0, Overflow::DropOldest);
    broker.declare(&jobs, settings, None).await.unwrap();
    let late = |at: u64| NewMessage { delay_ms: 100 - at * 4, ..message(&format!("late {at}")) };
    let answers = broker.publish(&jobs, (0..20).map(late).collect()).await.unwrap();
    assert!(answers.iter().all(Result::is_ok));
    while broker.show(&jobs).await.unwrap().summary.counts.ready < 20 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for at in 0..10 {
        let publish = publish(&broker, &jobs, "new");
        tokio::time::timeout(SOON, publish).await.unwrap_or_else(|_| panic!("{at} waits"));
    }
    let mut left = Vec::new();
    while left.len() < 20 {
        left.extend(receive(&broker, &jobs, 20, SOON).await.iter().map(|one| one.message.seq.0));
    }
    left.sort_unstable();
    assert_eq!(left, (11..=30).collect::<Vec<_>>());
    broker.stop().await;
}

/// What was to give way came back when the event that said so had failed, and was delivered when an ack had made room for it.
#[tokio::test(flavor = "multi_thread")]
async fn q4_a_publish_is_confirmed_only_when_the_oldest_are_gone_for_good() {
    let fs = disk(4);
    let jobs = name("jobs");
    let mut broker = Broker::start(on_disk(&fs)).await.unwrap();
    broker.declare(&jobs, limits(2, 0, Overflow::DropOldest), None).await.unwrap();
    publish(&broker, &jobs, "0").await;
    publish(&broker, &jobs, "1").await;
    // Once the event cannot be written, and once the oldest message cannot be read.
    let events = ("events/", &[OpKind::Write, OpKind::Sync, OpKind::Rename, OpKind::List][..]);
    let reads = ("/4/", &[OpKind::Read][..]);
    for (at, (part, kinds)) in [events, reads].into_iter().enumerate() {
        broker.stop().await;
        drop(broker);
        // Its files are open under the names that faults go by, and nothing is in memory.
        let options = if part == "events/" { common::in_own_logs(&fs) } else { on_disk(&fs) };
        broker = Broker::start(options).await.unwrap();
        // The owner stops looking at an idle queue. The publish must make it look again.
        tokio::time::sleep(Duration::from_millis(300)).await;
        for &kind in kinds {
            fs.inject(Bad::nth(kind, 0, What::Errno(5)).on(part).forever());
        }
        // In a log of its own, which goes on working.
        let priority = Band::new(5).unwrap();
        let new = NewMessage { priority, ..message(&format!("{}", at + 2)) };
        let (to, queue) = (broker.clone(), jobs.clone());
        let waits = tokio::spawn(async move { to.publish(&queue, vec![new]).await.unwrap() });
        let fails = async || match part {
            "events/" => broker.stats().reloads > 0,
            _ => {
                let waits = broker.explain(&jobs).await.unwrap().receive;
                waits.iter().any(|waits| waits.reason == "unreadable")
            }
        };
        while !fails().await {
            assert!(!waits.is_finished(), "{:?}", waits.await);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(!waits.is_finished(), "confirmed while {part} fails");
        if part == "/4/" {
            // Nobody else is let in behind it.
            let refused = broker.publish(&jobs, vec![message("refused")]).await.unwrap();
            let said = refused[0].as_ref().unwrap_err().to_string();
            assert!(said.contains("cannot make room"), "{said}");
        }
        fs.clear_faults();
        assert!(waits.await.unwrap()[0].is_ok());
    }
    assert_eq!(drain(&broker, &jobs).await, ["2", "3"]);
    broker.stop().await;
}

/// What could not be read once is tried again also if only publishers want it.
#[tokio::test(flavor = "multi_thread")]
async fn q8_a_queue_that_drops_its_oldest_takes_publishes_when_it_can_be_read_again() {
    let fs = disk(5);
    let jobs = name("jobs");
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    broker.declare(&jobs, limits(1, 0, Overflow::DropOldest), None).await.unwrap();
    publish(&broker, &jobs, "old").await;
    broker.stop().await;
    drop(broker);
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    fs.inject(Bad::nth(OpKind::Read, 0, What::Errno(5)).on("/4/").forever());
    let ask = common::ask(1, Duration::ZERO);
    assert!(broker.receive(&jobs, ask).await.is_err(), "it cannot be read");
    let new = || vec![NewMessage { priority: Band::new(5).unwrap(), ..message("new") }];
    assert!(broker.publish(&jobs, new()).await.unwrap()[0].is_err());
    fs.clear_faults();
    let mut tries = 0;
    while broker.publish(&jobs, new()).await.unwrap()[0].is_err() {
        tries += 1;
        assert!(tries < 500, "nobody reads it");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(drain(&broker, &jobs).await, ["new"]);
    broker.stop().await;
}
