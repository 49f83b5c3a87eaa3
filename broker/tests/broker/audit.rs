//! The audit log.

use broker_tests::common;
use broker_tests::common::{declare, disk, name, on_disk, options, publish, receive};
use plimsoll::fs::Space;
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll_broker_core::api::{AttentionItem, AuditEntry, QueueSettings, Seq, Verb};
use plimsoll_broker_core::broker::Broker;
use std::time::Duration;
use testkit::asynchronous::until;

/// What was done. What the machine is short of is another matter.
fn done(broker: &Broker) -> Vec<AuditEntry> {
    let entries = broker.audit(0, 100).into_iter();
    entries.filter(|entry| entry.action != "pressure").collect()
}

fn actions(broker: &Broker) -> Vec<String> {
    done(broker).into_iter().map(|entry| entry.action).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_done_to_queues_is_noted_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = Broker::start(options(dir.path())).await.unwrap();
    let settings = QueueSettings { max_dead: 1, ..QueueSettings::default() };
    broker.declare(&jobs, settings.clone(), None).await.unwrap();
    broker.declare(&jobs, settings, None).await.unwrap();
    for _ in 0..3 {
        publish(&broker, &jobs, "a").await;
        let got = receive(&broker, &jobs, 1, Duration::from_secs(5)).await;
        common::settle(&broker, &jobs, Verb::Reject, vec![got[0].receipt.clone()], None)
            .await
            .unwrap();
    }
    broker.pause(&jobs, true).await.unwrap();
    broker.pause(&jobs, true).await.unwrap();
    broker.pause(&jobs, false).await.unwrap();
    broker.redrive(&jobs, None).await.unwrap();
    broker.purge(&jobs, true).await.unwrap();
    broker.delete(&jobs, None).await.unwrap();
    // What changed nothing is not noted, and of dead messages that go one entry a minute.
    let all = ["declare", "dead_trimmed", "pause", "resume", "redrive", "purge", "delete"];
    assert_eq!(actions(&broker), all);
    let entries = done(&broker);
    assert!(entries.iter().all(|entry| entry.queue.as_deref() == Some("jobs")), "{entries:?}");
    assert!(entries[0].detail.contains("\"max_dead\":1"), "{entries:?}");
    assert_eq!(entries[5].detail, "1 ready or dead message");
    let after = broker.audit(entries[4].id, 100);
    assert!(after.contains(&entries[5]) && !after.contains(&entries[4]));
    assert_eq!(broker.audit(entries[4].id, 1).len(), 1);
    broker.stop().await;
    drop(broker);

    let broker = Broker::start(options(dir.path())).await.unwrap();
    let kept = done(&broker);
    assert_eq!(kept[..7], entries);
    assert_eq!(kept[7].action, "dead_trimmed", "the second one, when the broker ended");
    declare(&broker, &jobs).await;
    assert_eq!(done(&broker).len(), 9);
    broker.stop().await;
}

/// Who looked for a message that was cancelled found nothing about it.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_message_is_noted() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = Broker::start(options(dir.path())).await.unwrap();
    declare(&broker, &jobs).await;
    let id = publish(&broker, &jobs, "a").await;
    broker.cancel(&jobs, Seq(id)).await.unwrap();
    assert!(broker.cancel(&jobs, Seq(id)).await.is_err());
    let entries = done(&broker);
    assert_eq!(actions(&broker), ["declare", "cancel"]);
    assert_eq!(entries[1].queue.as_deref(), Some("jobs"));
    assert_eq!(entries[1].detail, format!("message {id}, before ready"));
    broker.stop().await;
}

/// An entry that finds no space holds no action up, can be read, and is written when there is space.
#[tokio::test(flavor = "multi_thread")]
async fn q3_an_audit_log_without_space_holds_nothing_up() {
    let fs = disk(6);
    let mut options = on_disk(&fs);
    options.node.limits.pool.kept_back = plimsoll::Size(0);
    options.node.limits.pool.budget_cap = plimsoll::Size(0);
    options.node.limits.pool.prepared = 0;
    let broker = Broker::start(options.clone()).await.unwrap();
    fs.inject(Fault::nth(OpKind::Create, 0, What::Errno(28)).forever());
    let jobs = name("jobs");
    // The disk stays full until both have returned, so they cannot have waited for their entries.
    let both = async {
        declare(&broker, &jobs).await;
        broker.pause(&jobs, true).await.unwrap();
    };
    tokio::time::timeout(testkit::PATIENCE, both).await.expect("no action waits for its entry");
    assert_eq!(actions(&broker), ["declare", "pause"]);
    let is_written = || {
        let files = fs.files().into_iter().filter(|file| file.iter().any(|part| part == "audit"));
        let mut contents = files.filter_map(|file| fs.durable(file).ok());
        contents.any(|bytes| bytes.windows(7).any(|part| part == b"\"pause\""))
    };
    assert!(!is_written());
    fs.clear_faults();
    until("the entries are written", async || is_written()).await;
    fs.process_death();
    drop(broker);

    let broker = Broker::start(options).await.unwrap();
    assert_eq!(actions(&broker), ["declare", "pause"]);
    broker.stop().await;
}

/// Of 29 dead messages that went within a minute only the first was ever told.
#[tokio::test(flavor = "multi_thread")]
async fn all_dead_messages_that_went_are_told() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = Broker::start(options(dir.path())).await.unwrap();
    let settings = QueueSettings { max_dead: 1, ..QueueSettings::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    for _ in 0..30 {
        publish(&broker, &jobs, "a").await;
        let got = receive(&broker, &jobs, 1, Duration::from_secs(5)).await;
        common::settle(&broker, &jobs, Verb::Reject, vec![got[0].receipt.clone()], None)
            .await
            .unwrap();
    }
    let trims = |item: &AttentionItem| item.reason == "dead_trimmed";
    let told: Vec<_> = broker.attention().into_iter().filter(trims).collect();
    assert_eq!((told.len(), told[0].level), (1, "ok"), "{told:?}");
    assert!(told[0].queue.as_deref() == Some("jobs") && told[0].since_ms > 0, "{told:?}");
    assert!(told[0].detail.starts_with("29 dead messages"), "{told:?}");
    // What waits for its minute is told when the broker ends.
    broker.stop().await;
    drop(broker);
    let broker = Broker::start(options(dir.path())).await.unwrap();
    let trims = done(&broker).into_iter().filter(|entry| entry.action == "dead_trimmed");
    let trims = trims.map(|entry| entry.detail.split(' ').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(trims.sum::<u64>(), 29);
    broker.stop().await;
}

/// That publishes were refused could be seen only for as long as they were.
#[tokio::test(flavor = "multi_thread")]
async fn a_level_of_pressure_is_told_when_it_begins_and_when_it_ends() {
    let fs = disk(7);
    let total = 1 << 40;
    let free =
        |percent| Some(Space { total, available: total / 100 * percent, ..Space::default() });
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    let levels = |broker: &Broker| {
        let entries = broker.audit(0, 100).into_iter();
        let entries = entries.filter(|entry| entry.detail.starts_with("the disk of /data"));
        let level =
            |said: &str| said.split(" is at level ").nth(1)?.split(':').next().map(str::to_owned);
        entries.filter_map(|entry| level(&entry.detail)).collect::<Vec<_>>()
    };
    let (begins, ends) = ("hard, before at ok", "ok, before at hard");
    fs.set_space(free(2));
    until("the change of level is noted", async || levels(&broker) == [begins]).await;
    fs.set_space(None);
    until("the change of level is noted", async || levels(&broker) == [begins, ends]).await;
    // One that ends while no broker runs is told by the next one.
    fs.set_space(free(7));
    until("the change of level is noted", async || {
        levels(&broker) == [begins, ends, "soft, before at ok"]
    })
    .await;
    broker.stop().await;
    drop(broker);
    fs.set_space(None);
    let broker = Broker::start(on_disk(&fs)).await.unwrap();
    until("the change of level is noted", async || {
        levels(&broker).last().is_some_and(|last| last == "ok, before at soft")
    })
    .await;
    broker.stop().await;
}
