//! Messages in their shard's log: who takes that way, what is written, and what happens when they cannot leave.

mod leases;
mod pace;

use broker_tests::checks::sharing::{self as checks, Machine, SOON, drain, fill};
use broker_tests::common;
use broker_tests::common::{message, name, publish, receive};
use futures_util::future::join;
use plimsoll_broker_core::api::{Fault, NewMessage, Verb};
use plimsoll_broker_core::broker::{Broker, ShardLog};
use std::path::Path;
use std::time::Duration;

/// Lets the owner of shard 1 look at what is due, without a leap of the clock.
async fn next_tick(broker: &Broker) {
    for paused in [true, false] {
        broker.pause(&name("mail"), paused).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q2_a_refused_publish_reaches_no_log() {
    checks::a_refused_publish_reaches_no_log().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_backlog_survives_moves_that_fail() {
    checks::a_backlog_survives_moves_that_fail().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_lost_ack_leaves_its_message_whole() {
    checks::a_lost_ack_leaves_its_message_whole().await;
}

#[tokio::test]
async fn queues_share_only_while_they_are_busy_together() {
    let (machine, broker) = Machine::new(|options| options.shard_log = ShardLog::Auto).await;
    let shared = || broker.stats().shard_log_published;
    join(fill(&broker, "jobs", 50), fill(&broker, "jobs", 50)).await;
    drain(&broker, "jobs").await;
    assert_eq!(shared(), 0, "one queue gains nothing");
    let (jobs, mail, mut all) = (name("jobs"), name("mail"), Vec::new());
    while shared() < 20 {
        assert!(all.len() < 5_000, "they never share");
        let next = all.len().to_string();
        join(publish(&broker, &jobs, &next), publish(&broker, &mail, &next)).await;
        all.push(next);
    }
    machine.pass(&broker, 1).await;
    let before = shared();
    all.extend(fill(&broker, "jobs", 3).await);
    assert_eq!((drain(&broker, "jobs").await, shared()), (all, before));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_lived_message_is_written_once_and_keeps_its_key() {
    let (machine, broker) = Machine::new(|_| ()).await;
    let keyed = || vec![NewMessage { key: Some("k".to_owned()), ..message("first") }];
    broker.publish(&name("jobs"), keyed()).await.unwrap();
    fill(&broker, "jobs", 30).await;
    drain(&broker, "jobs").await;
    // No time passes: others push these out of the shard's log.
    let first = machine.files("events/01").remove(0);
    while machine.files("events/01")[0] == first || broker.stats().shard_log_finished < 31 {
        fill(&broker, "mail", 1).await;
    }
    assert_eq!(machine.files("0000000000000001/").len(), 1, "120,000 bytes would take three");
    let broker = machine.after_power_cut().await.unwrap();
    let again = broker.publish(&name("jobs"), keyed()).await.unwrap().remove(0).unwrap();
    assert_eq!((again.seq.0, again.duplicate), (1, true));
    assert_eq!(publish(&broker, &name("jobs"), "next").await, 32);
    assert_eq!(broker.show(&name("jobs")).await.unwrap().bytes, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_message_moves_and_keeps_its_time() {
    let (machine, broker) = Machine::new(|_| ()).await;
    fill(&broker, "jobs", 30).await;
    let before = broker.peek(&name("jobs"), 30).await.unwrap();
    machine.clock.step_wall(Duration::from_secs(3 * 60));
    next_tick(&broker).await;
    assert_eq!(broker.stats().shard_log_moved, 0);
    machine.clock.step_wall(Duration::from_secs(2 * 60));
    let moved = async {
        while machine.files("events/01").len() > 1 {
            next_tick(&broker).await;
        }
    };
    tokio::time::timeout(2 * SOON, moved).await.unwrap();
    assert_eq!(broker.peek(&name("jobs"), 30).await.unwrap(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn q3_space_comes_back_on_a_disk_that_takes_no_move() {
    let (machine, broker) = Machine::new(|_| ()).await;
    let all = fill(&broker, "jobs", 40).await;
    machine.fill_disk(&broker).await;
    assert_eq!(drain(&broker, "jobs").await, all);
    machine.shrink(&broker, 1).await;
    // The space that came back may have let the stubs move.
    assert!(machine.files("0000000000000001/").len() <= 1, "160,000 bytes would take three");
    machine.fs.set_capacity(None);
    let broker = machine.after_power_cut().await.unwrap();
    assert_eq!(publish(&broker, &name("jobs"), "next").await, 41);
    assert_eq!(drain(&broker, "jobs").await, ["next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_queue_that_is_not_served_keeps_its_messages_and_not_the_shards_log() {
    let (machine, broker) = Machine::new(|_| ()).await;
    publish(&broker, &name("jobs"), &format!("{:33000}", "large")).await;
    publish(&broker, &name("jobs"), "young").await;
    let (file, away) = (machine.files("0000000000000001/").remove(0), Path::new("/data/away"));
    machine.rename(&file, away);
    let broker = machine.after_power_cut().await.unwrap();
    assert!(matches!(broker.peek(&name("jobs"), 1).await, Err(Fault::NotServed(_))));
    fill(&broker, "mail", 150).await;
    machine.shrink(&broker, 4).await;
    machine.rename(away, &file);
    let broker = machine.after_power_cut().await.unwrap();
    assert_eq!(drain(&broker, "jobs").await, ["large", "young"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_missing_file_with_young_messages_is_missed() {
    let (machine, broker) = Machine::new(|options| options.snapshot_bytes = 1 << 10).await;
    publish(&broker, &name("jobs"), "young").await;
    fill(&broker, "mail", 30).await;
    next_tick(&broker).await;
    broker.pause(&name("mail"), true).await.unwrap();
    machine.rename(&machine.files("events/01")[0], Path::new("/data/away"));
    let refused = machine.after_power_cut().await.unwrap_err().to_string();
    assert!(refused.contains("and held messages from"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q3_events_go_on_for_good_behind_messages_that_a_full_disk_cannot_move() {
    let (machine, broker) = Machine::new(|_| ()).await;
    let (all, mail) = (fill(&broker, "jobs", 40).await, name("mail"));
    publish(&broker, &mail, "fails").await;
    machine.fill_disk(&broker).await;
    // Three times what is kept back.
    for round in 0..3_600 {
        let held = vec![receive(&broker, &mail, 1, SOON).await.remove(0).receipt];
        common::settle(&broker, &mail, Verb::Reject, held, Some(&"x".repeat(256))).await.unwrap();
        broker.redrive(&mail, None).await.unwrap();
        if round % 30 == 0 {
            machine.pass(&broker, 1).await;
        }
    }
    let broker = machine.after_power_cut().await.unwrap();
    assert_eq!(drain(&broker, "jobs").await, all);
}
