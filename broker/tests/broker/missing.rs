//! Files of logs that must be there and are not, as after a restore that was not complete: what was confirmed is known to be
//! missing, whether somebody received it or not.

use broker_tests::clock::Clock;
use broker_tests::common;
use broker_tests::common::{ask, declare, message, name, options, publish, receive, start, text};
use plimsoll::clock::SystemClock;
use plimsoll::fs::OsFileSystem;
use plimsoll_broker_core::api::{Band, Delivered, Fault, NewMessage, NoMessages};
use plimsoll_broker_core::broker::Broker;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;
const QUEUE: &str = "data/logs/broker/queue/0000000000000001";

async fn stop(broker: Broker) {
    broker.stop().await;
}

/// The queue says what is missing, whoever asks.
async fn is_refused(broker: &Broker, part: &str) {
    let jobs = name("jobs");
    for priority in [4, 9] {
        let new = NewMessage { priority: Band::new(priority).unwrap(), ..message("new") };
        let published = broker.publish(&jobs, vec![new]).await.unwrap().remove(0);
        assert!(
            matches!(&published, Err(Fault::NotServed(why)) if why.contains(part)),
            "{published:?}"
        );
    }
    let received = broker.receive(&jobs, ask(1, Duration::ZERO)).await;
    assert!(matches!(&received, Err(Fault::NotServed(why)) if why.contains(part)), "{received:?}");
    for unknown in [
        broker.peek(&jobs, 1).await.map(|_| ()),
        broker.purge(&jobs, false).await.map(|_| ()),
        broker.purge(&jobs, true).await.map(|_| ()),
    ] {
        assert!(
            matches!(&unknown, Err(Fault::NotServed(why)) if why.contains(part)),
            "{unknown:?}"
        );
    }
    let explained = broker.explain(&jobs).await.unwrap();
    assert_eq!(explained.receive.len(), 1, "nobody knows whether it is empty: {explained:?}");
    assert_eq!(explained.would, Some(NoMessages::Storage));
    for waits in [&explained.publish, &explained.receive] {
        assert!(waits.iter().any(|one| one.detail.contains(part)), "{explained:?}");
    }
    let view = broker.show(&jobs).await.unwrap();
    let listed = broker.list(None, 1).remove(0);
    let troubled = broker.troubled().remove(0);
    for why in [view.summary.trouble, listed.trouble, Some(troubled.1)] {
        assert!(why.as_ref().is_some_and(|why| why.contains(part)), "{why:?}");
    }
}

/// A queue with five messages that nobody has received, some of them of another priority.
async fn five(dir: &Path) -> Broker {
    let broker = start(dir).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    for (at, priority) in [(1, 4), (2, 7), (3, 4), (4, 7), (5, 4)] {
        let one = NewMessage {
            priority: Band::new(priority).unwrap(),
            ..message(&format!("message {at}"))
        };
        broker.publish(&jobs, vec![one]).await.unwrap().remove(0).unwrap();
    }
    broker
}

/// Receives so many messages.
async fn take(broker: &Broker, count: usize) -> Vec<Delivered> {
    let mut got = Vec::new();
    while got.len() < count {
        got.extend(receive(broker, &name("jobs"), count - got.len(), SOON).await);
    }
    got
}

/// Takes files away, looks, brings them back, and finds all messages.
async fn is_missed(dir: &Path, lost: &Path, part: &str) {
    let away = dir.join("away");
    fs::rename(lost, &away).unwrap();
    // Also after another start: nothing was made in their place.
    for _ in 0..2 {
        let broker = start(dir).await;
        assert_eq!(broker.troubled().len(), 1, "it is told from the start on");
        is_refused(&broker, part).await;
        stop(broker).await;
    }
    fs::rename(&away, lost).unwrap();
    let broker = start(dir).await;
    assert_eq!(broker.troubled(), []);
    let got = take(&broker, 5).await;
    let got: Vec<_> = got.iter().map(text).collect();
    assert_eq!(got, ["message 2", "message 4", "message 1", "message 3", "message 5"]);
    assert_eq!(publish(&broker, &name("jobs"), "new").await, 6);
    stop(broker).await;
}

/// The queue started empty, and its numbers began at 1 again.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_queues_folder_that_is_missing_is_missed_though_nobody_has_received() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    is_missed(dir.path(), &dir.path().join(QUEUE), "is missing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_the_folder_of_one_priority_is_missed() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    is_missed(dir.path(), &dir.path().join(QUEUE).join("7"), "/7 is missing").await;
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_the_only_file_of_a_log_is_missed() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    let file = files(&dir.path().join(QUEUE).join("4")).remove(0);
    is_missed(dir.path(), &file, "/4 ends at 0, and held messages up to 3").await;
}

/// So many messages of 9,000 bytes make three files at least.
const LONG: u64 = 30;

/// A queue whose log has several files.
async fn long(dir: &Path) -> Vec<PathBuf> {
    let broker = start(dir).await;
    declare(&broker, &name("jobs")).await;
    for _ in 0..LONG {
        publish(
            &broker,
            &name("jobs"),
            &String::from_iter((0..9_000).map(|_| fastrand::alphabetic())),
        )
        .await;
    }
    stop(broker).await;
    let files = files(&dir.join(QUEUE).join("4"));
    assert!(files.len() >= 3, "{files:?}");
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_the_first_and_the_last_file_of_a_log_are_missed() {
    let dir = tempfile::tempdir().unwrap();
    let (files, away) = (long(dir.path()).await, dir.path().join("away"));
    let last = format!("and held messages up to {LONG}");
    for (file, part) in
        [(&files[0], "and held messages from 0"), (&files[files.len() - 1], last.as_str())]
    {
        fs::rename(file, &away).unwrap();
        let broker = start(dir.path()).await;
        is_refused(&broker, part).await;
        stop(broker).await;
        fs::rename(&away, file).unwrap();
    }
    let broker = start(dir.path()).await;
    assert_eq!(broker.show(&name("jobs")).await.unwrap().summary.counts.ready, LONG);
    assert_eq!(publish(&broker, &name("jobs"), "new").await, LONG + 1);
    stop(broker).await;
}

/// What a repair has declared lost is not missing: the rest is delivered, after each start.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_repair_has_given_up_is_not_missed() {
    for which in ["first", "second", "last"] {
        let dir = tempfile::tempdir().unwrap();
        let files = long(dir.path()).await;
        let file = match which {
            "first" => &files[0],
            "second" => &files[1],
            _ => &files[files.len() - 1],
        };
        // Nothing of it can be read any more.
        let len = fs::metadata(file).unwrap().len();
        fs::write(file, vec![0x55; usize::try_from(len).unwrap()]).unwrap();
        let data = dir.path().join("data");
        plimsoll::repair::repair(&OsFileSystem, &SystemClock, &data, None).unwrap();
        for _ in 0..2 {
            let broker = start(dir.path()).await;
            assert_eq!(broker.troubled(), []);
            assert_eq!(receive(&broker, &name("jobs"), 1, SOON).await.len(), 1);
            stop(broker).await;
        }
    }
}

/// What an older version has written is covered by the first start.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_directory_without_known_ends_is_covered_from_its_next_start_on() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    fs::remove_dir_all(dir.path().join("data/logs/broker/ends")).unwrap();
    stop(start(dir.path()).await).await;
    is_missed(dir.path(), &dir.path().join(QUEUE), "is missing").await;
}

/// Deleting the queue is the way out where its files are gone for good. What is left of them goes too, and the next queue of
/// that name is a new one.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_whose_files_are_missing_can_be_deleted() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    fs::remove_dir_all(dir.path().join(QUEUE).join("7")).unwrap();
    let broker = start(dir.path()).await;
    is_refused(&broker, "/7 is missing").await;
    let jobs = name("jobs");
    broker.delete(&jobs, None).await.unwrap();
    assert_eq!(broker.troubled(), []);
    declare(&broker, &jobs).await;
    assert!(publish(&broker, &jobs, "new").await > 5);
    stop(broker).await;
    assert!(!dir.path().join(QUEUE).exists());
    let broker = start(dir.path()).await;
    assert_eq!(text(&receive(&broker, &jobs, 1, SOON).await[0]), "new");
    stop(broker).await;
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in files(from) {
        let to = to.join(file.file_name().unwrap());
        if file.is_dir() {
            copy(&file, &to);
        } else if let Err(error) = fs::copy(&file, to) {
            // A running broker renames its spares.
            assert!(error.kind() == std::io::ErrorKind::NotFound, "{file:?}: {error}");
        }
    }
}

/// After a restore of copies that were made one after the other, of a broker that ran. Numbers were given out again.
#[tokio::test(flavor = "multi_thread")]
async fn q1_an_older_copy_of_a_queue_is_missed_without_an_orderly_stop() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(Clock::new(0));
    let mut options = options(dir.path());
    options.clock = Some(Arc::<Clock>::clone(&clock));
    // The copy must hold the first message, and the noted end is found by its text.
    (options.node.journal, options.node.compress) = (false, false);
    let broker = Broker::start(options).await.unwrap();
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "first").await;
    let restored = dir.path().join("restored");
    copy(&dir.path().join(QUEUE), &restored.join(QUEUE));
    publish(&broker, &jobs, "second").await;
    let ends = dir.path().join("data/logs/broker/ends/01");
    let noted = || {
        let mut all = files(&ends).into_iter().map(|file| fs::read(file).unwrap());
        all.any(|bytes| String::from_utf8_lossy(&bytes).contains("0000000000000001/4\":[0,2]"))
    };
    // The owner may begin its round of a minute after the publish is answered, so one step of the clock is not enough.
    testkit::asynchronous::until("the end is noted", async || {
        clock.advance(Duration::from_secs(60));
        noted()
    })
    .await;
    let queue = restored.join(QUEUE);
    fs::rename(&queue, dir.path().join("old")).unwrap();
    copy(&dir.path().join("data"), &restored.join("data"));
    fs::remove_dir_all(&queue).unwrap();
    fs::rename(dir.path().join("old"), &queue).unwrap();
    stop(broker).await;
    let broker = start(&restored).await;
    is_refused(&broker, "/4 ends at 1, and held messages up to 2").await;
    stop(broker).await;
}

/// Without these it does not start; what looks at files must know that they were there.
#[tokio::test(flavor = "multi_thread")]
async fn the_catalogue_is_known_to_have_been_there() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    let ends = files(&dir.path().join("data/logs/broker/ends/01")).remove(0);
    let ends = String::from_utf8_lossy(&fs::read(ends).unwrap()).into_owned();
    for name in ["broker/catalogue", "broker/directory"] {
        assert!(ends.contains(&format!("\"{name}\":[0,1]")), "{name}");
    }
}

/// Without its last events what was acknowledged since would come back.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_shard_whose_last_events_are_missing_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let broker = five(dir.path()).await;
    for one in take(&broker, 5).await {
        common::ack(&broker, &name("jobs"), &one.receipt).await;
    }
    stop(broker).await;
    // Queue 1 is in shard 1.
    let events = files(&dir.path().join("data/logs/broker/events/01")).pop().unwrap();
    fs::rename(&events, dir.path().join("away")).unwrap();
    let said = Broker::start(options(dir.path())).await.unwrap_err().to_string();
    assert!(said.contains("broker/events/01 ends at 0"), "{said}");
    fs::rename(dir.path().join("away"), &events).unwrap();
    let broker = start(dir.path()).await;
    assert!(receive(&broker, &name("jobs"), 1, Duration::ZERO).await.is_empty());
    stop(broker).await;
}

/// Nothing among the logs can tell then, and it started as a new broker.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_broker_whose_logs_are_all_missing_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    let (logs, away) = (dir.path().join("data/logs"), dir.path().join("away"));
    for lost in [logs.clone(), logs.join("broker")] {
        fs::rename(&lost, &away).unwrap();
        for _ in 0..2 {
            let said = Broker::start(options(dir.path())).await.unwrap_err().to_string();
            assert!(said.contains("broker/catalogue is missing or empty"), "{said}");
            assert_eq!(files(&logs), [] as [PathBuf; 0], "nothing is made in their place");
        }
        fs::remove_dir_all(&logs).unwrap();
        if lost != logs {
            fs::create_dir(&logs).unwrap();
        }
        fs::rename(&away, &lost).unwrap();
    }
    let broker = start(dir.path()).await;
    assert_eq!(take(&broker, 5).await.len(), 5);
    stop(broker).await;
    // Who removes the whole directory starts anew.
    fs::remove_dir_all(dir.path().join("data")).unwrap();
    let broker = start(dir.path()).await;
    assert!(broker.list(None, 1).is_empty());
    stop(broker).await;
}

/// What an older version has written opens, and is covered from then on.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_directory_with_nothing_noted_in_its_lock_is_covered_from_its_next_start_on() {
    let dir = tempfile::tempdir().unwrap();
    stop(five(dir.path()).await).await;
    fs::write(dir.path().join("data/LOCK"), "").unwrap();
    stop(start(dir.path()).await).await;
    fs::remove_dir_all(dir.path().join("data/logs/broker")).unwrap();
    let said = Broker::start(options(dir.path())).await.unwrap_err().to_string();
    assert!(said.contains("broker/catalogue is missing or empty"), "{said}");
}

/// Deleting what is noted of a shard says that its events are gone for good. Then what was acknowledged comes back, as is documented.
#[tokio::test(flavor = "multi_thread")]
async fn without_events_that_are_given_up_all_messages_are_delivered_again() {
    let dir = tempfile::tempdir().unwrap();
    // After a stop all are whole in their queue's log.
    stop(five(dir.path()).await).await;
    let broker = start(dir.path()).await;
    for one in take(&broker, 2).await {
        common::ack(&broker, &name("jobs"), &one.receipt).await;
    }
    stop(broker).await;
    // Queue 1 is in shard 1.
    for lost in ["events/01", "ends/01"] {
        fs::remove_dir_all(dir.path().join("data/logs/broker").join(lost)).unwrap();
    }
    let broker = start(dir.path()).await;
    assert_eq!(broker.troubled(), []);
    let got = take(&broker, 5).await;
    let got: Vec<_> = got.iter().map(text).collect();
    assert_eq!(got, ["message 2", "message 4", "message 1", "message 3", "message 5"]);
    assert_eq!(publish(&broker, &name("jobs"), "new").await, 6);
    stop(broker).await;
}
