//! Backups beside freed files, full disks and damage, and restores through crashes. The command's tests have whole round trips.

use broker_tests::checks::sharing::{Machine, SOON, drain, fill};
use broker_tests::common;
use broker_tests::common::Journal;
use broker_tests::common::{ack, declare, disk, message, name, on_disk, publish, receive, sweep};
use broker_tests::served::Served;
use plimsoll::fs::sim::{Fault as Bad, NothingPersisted, OpKind, What};
use plimsoll_broker_core::api::{NewMessage, Verb};
use plimsoll_broker_core::backup::{self, BadBackup, Message, Record, Verifier};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::service::{
    Address, Backup, Caller, Credentials, Error, RestoreNeeds, RestorePart,
};
use std::net::Ipv4Addr;
use std::time::Duration;
use testkit::asynchronous::until;

pub(crate) fn serve(broker: &Broker) -> (Served, Caller) {
    let served = Served::over(broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    let address = Address { client: Ipv4Addr::LOCALHOST.into(), is_loopback: true };
    let caller = served.server.service().unwrap().login(Credentials::None, address).unwrap();
    (served, caller)
}

async fn read(mut backup: Backup) -> Result<Vec<(Record, Vec<u8>)>, BadBackup> {
    let (mut verifier, mut all) = (Verifier::default(), Vec::new());
    while let Some(bytes) = backup.next().await {
        verifier.push(&bytes);
        while let Some(frame) = verifier.next_frame()? {
            all.push((frame.record.unwrap(), frame.payload.to_vec()));
        }
    }
    verifier.finish().map(|_| all)
}

pub(crate) async fn save(caller: &Caller) -> Vec<(Record, Vec<u8>)> {
    read(caller.backup("", false).await.unwrap()).await.unwrap()
}

fn messages(records: &[(Record, Vec<u8>)]) -> Vec<(&Message, &str)> {
    let all = records.iter().filter_map(|(record, payload)| match record {
        Record::Message(message) => Some((&**message, str::from_utf8(payload).unwrap().trim_end())),
        _ => None,
    });
    all.collect()
}

fn texts(records: &[(Record, Vec<u8>)]) -> Vec<&str> {
    messages(records).into_iter().map(|(_, text)| text).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_finished_during_a_backup_is_freed_only_after_it() {
    for way in [Journal::Always, Journal::Never] {
        let (machine, broker) = Machine::new(|options| way.set(&mut options.node)).await;
        let ((_served, caller), jobs) = (serve(&broker), name("jobs"));
        let files = || machine.files("0000000000000001/").len() + machine.files("side/").len();
        // These go to the side log.
        let mut expected = fill(&broker, "jobs", 20).await;
        for one in receive(&broker, &jobs, 20, SOON).await {
            common::settle(&broker, &jobs, Verb::Reject, vec![one.receipt], None).await.unwrap();
        }
        for _ in 0..20 {
            fill(&broker, "jobs", 10).await;
            drain(&broker, "jobs").await;
        }
        until("a relocation", async || machine.files("side/").len() > 1).await;
        expected.extend(fill(&broker, "jobs", 60).await);
        let backup = caller.backup("", false).await.unwrap();
        assert!(caller.backup("", false).await.unwrap_err().message.contains("another backup"));
        publish(&broker, &jobs, "too late").await;
        drain(&broker, "jobs").await;
        broker.purge(&jobs, true).await.unwrap();
        // Time enough to free them. No minute passes on the machine's clock, which would look like a full disk.
        fill(&broker, "mail", 60).await;
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        assert_eq!(texts(&read(backup).await.unwrap()), expected);
        until("freed files", async || files() <= 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_works_on_a_full_disk_unless_it_keeps_space() {
    let (machine, broker) = Machine::new(|options| Journal::Never.set(&mut options.node)).await;
    let ((_served, caller), expected) = (serve(&broker), fill(&broker, "jobs", 60).await);
    machine.fill_disk(&broker).await;
    assert_eq!(texts(&save(&caller).await), expected);
    let (backup, before) =
        (caller.backup("", false).await.unwrap(), machine.files("0000000000000001/").len());
    drain(&broker, "jobs").await;
    until("freed files", async || machine.files("0000000000000001/").len() < before).await;
    assert!(matches!(read(backup).await, Err(BadBackup::Failed(of)) if of.reason == "disk"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_and_a_damaged_one_are_named() {
    let (machine, broker) = Machine::new(|options| Journal::Never.set(&mut options.node)).await;
    let (_served, caller) = serve(&broker);
    for queue in ["2", "jobs", "mail"] {
        publish(&broker, &name(queue), queue).await;
    }
    let backup = caller.backup("", false).await.unwrap();
    broker.delete(&name("2"), None).await.unwrap();
    let records = read(backup).await.unwrap();
    assert!(
        records.iter().any(|(of, _)| matches!(of, Record::Deleted(of) if of.queue == name("2")))
    );
    // The newest records are in memory until then.
    let (_served, caller) = serve(&machine.after_power_cut().await.unwrap());
    machine.fs.inject(Bad::nth(OpKind::Read, 0, What::Errno(5)).on("0000000000000001/").forever());
    let failed = read(caller.backup("", false).await.unwrap()).await.unwrap_err();
    assert!(failed.to_string().contains("queue \"jobs\": "), "{failed}");
    let records = read(caller.backup("", true).await.unwrap()).await.unwrap();
    let Some((Record::End(end), _)) = records.last() else { panic!("{records:?}") };
    assert_eq!(
        (texts(&records), Vec::from_iter(end.damaged.keys())),
        (vec!["mail"], vec![&name("jobs")])
    );
}

/// One record a request, which gives the most steps.
pub(crate) async fn restore(caller: &Caller, records: &[(Record, Vec<u8>)]) -> Result<(), Error> {
    let part = |some: &[(Record, Vec<u8>)], first| {
        let mut bytes = Vec::new();
        some.iter().for_each(|(record, payload)| backup::put(&mut bytes, record, payload));
        RestorePart { backup: "b".into(), first, records: bytes.into(), ..RestorePart::default() }
    };
    if !caller.check_restore(part(records, 0), RestoreNeeds::default()).await? {
        for (at, (record, _)) in records.iter().enumerate() {
            let first = match record {
                Record::Queue(_) | Record::Unfinished(_) => 0,
                Record::Message(one) => {
                    let earlier = messages(&records[..at]).into_iter();
                    earlier
                        .filter(|(of, _)| (&of.queue, of.lane()) == (&one.queue, one.lane()))
                        .count()
                }
                _ => continue,
            };
            caller.restore(part(&records[at..=at], first as u64), None).await?;
        }
    }
    caller.finish_restore(part(&[], 0)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_goes_on_after_a_crash_at_any_write() {
    let (source, jobs) = (Broker::start(on_disk(&disk(0))).await.unwrap(), name("jobs"));
    for queue in ["jobs", "mail"] {
        declare(&source, &name(queue)).await;
    }
    let delayed = |text, delay_ms| NewMessage { delay_ms, ..message(text) };
    let all = [("leased", 0), ("done", 0), ("dead", 0), ("dead too", 1), ("later", 3_600_000)];
    source
        .publish(&jobs, all.map(|(text, delay_ms)| delayed(text, delay_ms)).into())
        .await
        .unwrap();
    for _ in 0..4 {
        let one = receive(&source, &jobs, 1, SOON).await.remove(0);
        match &one.message.content.payload[..4] {
            b"done" => drop(ack(&source, &jobs, &one.receipt).await),
            b"dead" => drop(
                common::settle(&source, &jobs, Verb::Reject, vec![one.receipt], None)
                    .await
                    .unwrap(),
            ),
            _ => {}
        }
    }
    let saved = save(&serve(&source).1).await;
    assert_eq!(messages(&saved).iter().filter(|(of, _)| of.state.dead.is_some()).count(), 2);
    for nth in sweep(0..) {
        let fs = disk(nth);
        let options =
            || BrokerOptions { answer_max: Duration::from_millis(500), ..on_disk(&fs.process()) };
        let (served, caller) = serve(&Broker::start(options()).await.unwrap());
        fs.inject(Bad::nth(OpKind::Sync, nth, What::Errno(5)).on("logs/").forever());
        let is_whole = restore(&caller, &saved).await.is_ok();
        fs.power_cut(&mut NothingPersisted);
        fs.clear_faults();
        drop(served);
        let broker = Broker::start(on_disk(&fs.process())).await.unwrap();
        let (_served, caller) = serve(&broker);
        // It is either not served, or whole.
        let is_served = async |queue| broker.peek(&name(queue), 1).await.is_ok();
        if !is_served("jobs").await || !is_served("mail").await {
            restore(&caller, &saved).await.unwrap();
        }
        assert_eq!(messages(&save(&caller).await), messages(&saved), "write {nth}");
        let counts = broker.show(&jobs).await.unwrap().summary.counts;
        assert_eq!((counts.ready, counts.delayed, counts.dead), (1, 1, 2), "write {nth}");
        assert!(publish(&broker, &jobs, "new").await > 1 << 32);
        if is_whole {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_id_from_before_a_restore_is_given_again() {
    let (source, queues) =
        (Broker::start(on_disk(&disk(0))).await.unwrap(), ["saved", "later"].map(name));
    declare(&source, &queues[0]).await;
    let (_served, caller) = serve(&source);
    let saved = save(&caller).await;
    declare(&source, &queues[1]).await;
    let mut ids = vec![publish(&source, &queues[1], "old").await];
    for seed in [1, 2] {
        let broker = Broker::start(on_disk(&disk(seed))).await.unwrap();
        let (_served, caller) = serve(&broker);
        restore(&caller, &saved).await.unwrap();
        // Such ids begin at the time.
        tokio::time::sleep(Duration::from_millis(2)).await;
        declare(&broker, &queues[1]).await;
        for queue in &queues {
            ids.push(publish(&broker, queue, "new").await);
        }
    }
    assert_eq!(std::collections::BTreeSet::from_iter(&ids).len(), ids.len(), "{ids:?}");
}
