//! Shared syncs, and the messages that an earlier version has left in their shard's log.

mod leases;

use broker_tests::checks::sharing::{self as checks, Machine, drain, fill};
use broker_tests::common::Journal;
use broker_tests::common::{message, name, publish, sweep};
use futures_util::future::join_all;
use plimsoll_broker_core::api::{Fault, NewMessage};
use std::path::Path;

#[tokio::test]
async fn queues_share_the_journal_only_while_they_are_busy_together() {
    let (machine, broker) = Machine::new(|options| Journal::Auto.set(&mut options.node)).await;
    let journaled = || broker.nodes()[0].stats().journal_bytes;
    // The shards were busy together when they started.
    fill(&broker, "jobs", 300).await;
    let before = journaled();
    fill(&broker, "jobs", 20).await;
    assert!(journaled() <= before, "one queue gains nothing");
    let queues = ["2", "3", "4", "5", "6", "7", "8", "mail"];
    let mut rounds = 0;
    while journaled() <= before {
        assert!(rounds < 500, "they never share");
        join_all(queues.map(|queue| fill(&broker, queue, 1))).await;
        rounds += 1;
    }
    let broker = machine.after_power_cut().await.unwrap();
    for queue in queues {
        assert_eq!(drain(&broker, queue).await.len(), rounds);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_backlog_survives_moves_that_fail() {
    checks::a_backlog_survives_moves_that_fail().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unmoved_messages_move_once_and_keep_their_keys() {
    let (machine, mut all) = Machine::with_unmoved(200, 4_000).await;
    let broker = machine.start().await.unwrap();
    assert_eq!(publish(&broker, &name("jobs"), "next").await, 202);
    all.push("next".to_owned());
    machine.shrink(&broker, 1).await;
    let broker = machine.after_power_cut().await.unwrap();
    let repeat = NewMessage { key: Some("7".to_owned()), ..message(&format!("{:4000}", "7")) };
    let again = broker.publish(&name("jobs"), vec![repeat]).await.unwrap().remove(0).unwrap();
    assert_eq!((again.seq.0, again.duplicate), (8, true));
    assert_eq!(drain(&broker, "jobs").await, all);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q1_a_move_goes_on_after_a_crash_at_any_call() {
    let (base, all) = Machine::with_unmoved(40, 4_000).await;
    for call in sweep((0..).step_by(3)) {
        let machine = Machine { fs: base.fs.fork(), clock: Default::default() };
        machine.fs.crash_at(machine.fs.ops() + call);
        if let Ok(broker) = machine.start().await {
            let is_moved = async || machine.fs.is_dead() || machine.files("events/01").len() == 1;
            testkit::asynchronous::until("the move or the crash", is_moved).await;
            drop(broker);
        }
        let is_last = !machine.fs.is_dead();
        let broker = machine.after_power_cut().await.unwrap();
        assert_eq!(drain(&broker, "jobs").await, all, "call {call}");
        if is_last {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q3_an_upgrade_on_a_full_disk_drains() {
    // Three times the reserve, in messages whose events take as much.
    let (machine, all) = Machine::with_unmoved(6_000, 100).await;
    machine.fs.set_capacity(Some(machine.fs.used()));
    let broker = machine.start().await.unwrap();
    assert_eq!(drain(&broker, "jobs").await, all);
    machine.shrink(&broker, 2).await;
    machine.fs.set_capacity(None);
    let broker = machine.after_power_cut().await.unwrap();
    assert_eq!(publish(&broker, &name("jobs"), "next").await, 6_002);
    assert_eq!(drain(&broker, "jobs").await, ["next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_queue_that_is_not_served_keeps_its_unmoved_messages() {
    let (machine, all) = Machine::with_unmoved(40, 4_000).await;
    let (file, away) = (machine.files("0000000000000001/").remove(0), Path::new("/data/away"));
    machine.rename(&file, away);
    let broker = machine.after_power_cut().await.unwrap();
    assert!(matches!(broker.peek(&name("jobs"), 1).await, Err(Fault::NotServed(_))));
    fill(&broker, "mail", 20).await;
    drain(&broker, "mail").await;
    machine.pass(&broker, 5).await;
    machine.rename(away, &file);
    let broker = machine.after_power_cut().await.unwrap();
    assert_eq!(drain(&broker, "jobs").await, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_missing_file_with_unmoved_messages_is_missed() {
    let (machine, _) = Machine::with_unmoved(80, 4_000).await;
    machine.break_jobs();
    let broker = machine.start().await.unwrap();
    // The events of another queue call for a snapshot.
    fill(&broker, "mail", 20).await;
    drain(&broker, "mail").await;
    machine.pass(&broker, 10).await;
    let files = machine.files("events/01");
    machine.rename(&files[0], Path::new("/data/away"));
    let refused = machine.after_power_cut().await.unwrap_err().to_string();
    assert!(refused.contains("and held messages from"), "{refused}");
}
