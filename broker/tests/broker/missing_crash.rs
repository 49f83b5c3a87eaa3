//! A crash at any disk call neither makes a whole queue look as if files of it were missing, nor hides that they are.

use broker_tests::common::sweep;
use broker_tests::common::{declare, disk, message, name, on_disk};
use futures_util::StreamExt;
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{NothingPersisted, Seeded, SimFileSystem};
use plimsoll::{LogName, LogOptions, Node, Offset};
use plimsoll_broker_core::api::{Band, NewMessage};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const QUEUE: &str = "/data/logs/broker/queue/0000000000000001";
const AT_ONCE: usize = 12;
/// No life has so many calls.
const NEVER: u64 = 1 << 40;

#[derive(Clone, Copy, Debug)]
enum Crash {
    Death,
    PowerCut,
    AllLost,
}

fn small(fs: &SimFileSystem) -> BrokerOptions {
    let mut options = on_disk(fs);
    options.node.committers = 2;
    options.node.limits.pool.kept_back = plimsoll::Size(256 << 10);
    options
}

/// Publishes to a band that had no log, to one that goes on in a second file, and stops. Counts what is confirmed.
async fn live(broker: &Broker, fs: &SimFileSystem, confirmed: &mut BTreeMap<u8, u64>) {
    let large = "x".repeat(9_000);
    for (priority, payload) in
        [(4, "first"), (7, "first"), (4, "next")].into_iter().chain([(4, large.as_str()); 9])
    {
        let priority_of = Band::new(priority).unwrap();
        let new = NewMessage { priority: priority_of, ..message(payload) };
        let answers = broker.publish(&name("jobs"), vec![new]).await;
        // Nobody hears from a dead process.
        if fs.is_dead() {
            return;
        }
        answers.unwrap().remove(0).unwrap();
        *confirmed.entry(priority).or_default() += 1;
    }
    broker.stop().await;
}

/// One life that ends at that call. Says how many calls there were, and what is wrong after it.
async fn ends_at(before: &SimFileSystem, at: u64, crash: Crash) -> (u64, Vec<String>) {
    let fs = before.fork();
    let process = fs.process();
    let broker = Broker::start(small(&process)).await.unwrap();
    let begun = fs.ops();
    process.crash_at(begun + at);
    let mut confirmed = BTreeMap::new();
    let died = async {
        while !process.is_dead() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = live(&broker, &process, &mut confirmed) => {}
        () = died => {}
    }
    let calls = fs.ops() - begun;
    let left = fs.fork();
    tokio::spawn(async move { broker.stop().await });
    match crash {
        Crash::Death => left.process_death(),
        Crash::PowerCut => left.power_cut(&mut Seeded::new(at)),
        Crash::AllLost => left.power_cut(&mut NothingPersisted),
    }
    let mut wrong = Vec::new();
    let whole = Broker::start(small(&left.fork().process())).await.unwrap();
    let (ready, troubled) = (whole.list(None, 1)[0].counts.ready, whole.troubled());
    if ready < confirmed.values().sum() || !troubled.is_empty() {
        wrong.push(format!("{confirmed:?} were confirmed, {ready} are ready: {troubled:?}"));
    }
    whole.stop().await;
    for priority in confirmed.keys() {
        let part = left.fork();
        part.rename(&Path::new(QUEUE).join(priority.to_string()), Path::new("/data/trash/away"))
            .unwrap();
        let broker = Broker::start(small(&part.process())).await.unwrap();
        let refused = broker.publish(&name("jobs"), vec![message("new")]).await.unwrap().remove(0);
        if refused.is_ok() {
            wrong.push(format!("nobody misses priority {priority} of {confirmed:?}"));
        }
        broker.stop().await;
    }
    (calls, wrong)
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_a_crash_neither_hides_missing_files_nor_makes_whole_ones_missing() {
    let before = disk(11);
    let broker = Broker::start(small(&before.process())).await.unwrap();
    declare(&broker, &name("jobs")).await;
    broker.stop().await;
    let (calls, wrong) = ends_at(&before, NEVER, Crash::Death).await;
    assert!(wrong.is_empty(), "without a crash: {wrong:#?}");
    let crashes = [Crash::Death, Crash::PowerCut, Crash::AllLost];
    let lives = (0..calls).zip(crashes.into_iter().cycle()).map(|(at, crash)| {
        let before = &before;
        async move { (at, crash, ends_at(before, at, crash).await.1) }
    });
    let wrong: Vec<_> = futures_util::stream::iter(sweep(lives))
        .buffer_unordered(AT_ONCE)
        .filter(|(_, _, wrong)| std::future::ready(!wrong.is_empty()))
        .collect()
        .await;
    assert!(wrong.is_empty(), "{calls} calls, {} lives: {wrong:#?}", wrong.len());
}

/// What says that there was a broker is noted after there is one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q1_no_end_of_a_first_start_leaves_a_directory_that_is_refused() {
    let new = disk(12);
    let begun = new.ops();
    let broker = Broker::start(small(&new.process())).await.unwrap();
    let calls = new.ops() - begun;
    broker.stop().await;
    let crashes = [Crash::Death, Crash::PowerCut, Crash::AllLost];
    let lives =
        (0..calls).flat_map(|at| crashes.map(|crash| (at, crash))).map(|(at, crash)| async move {
            let fs = disk(12);
            let process = fs.process();
            process.crash_at(fs.ops() + at);
            // The last calls may be those of threads that nobody waits for.
            let started = Broker::start(small(&process)).await;
            let left = fs.fork();
            if let Ok(broker) = started {
                tokio::spawn(async move { broker.stop().await });
            }
            match crash {
                Crash::Death => left.process_death(),
                Crash::PowerCut => left.power_cut(&mut Seeded::new(at)),
                Crash::AllLost => left.power_cut(&mut NothingPersisted),
            }
            match Broker::start(small(&left.process())).await {
                Ok(broker) => {
                    broker.stop().await;
                    None
                }
                Err(error) => Some(format!("{at} {crash:?}: {error}")),
            }
        });
    let wrong: Vec<_> = futures_util::stream::iter(sweep(lives))
        .buffer_unordered(AT_ONCE)
        .filter_map(std::future::ready)
        .collect()
        .await;
    assert!(wrong.is_empty(), "{calls} calls: {wrong:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_snapshot_that_a_failed_write_left_unfinished_prevents_no_later_start() {
    let fs = disk(12);
    Broker::start(small(&fs.process())).await.unwrap().stop().await;
    fs.process_death();
    let node = Node::builder("/data").options(small(&fs).node);
    let node = node.file_system(Arc::new(fs.process())).open().unwrap();
    let events = LogName::new("broker/events/01").unwrap();
    // As after a failed write, the log goes on in a second file.
    node.open_log(&events, LogOptions::default()).unwrap().truncate_from(Offset(1)).unwrap();
    node.close().unwrap();
    fs.process_death();

    let broker = Broker::start(small(&fs.process())).await.unwrap();
    declare(&broker, &name("jobs")).await;
    let large = message(&"x".repeat(40_000));
    broker.publish(&name("jobs"), vec![large]).await.unwrap().remove(0).unwrap();
    let left = fs.fork();
    left.process_death();
    let again = Broker::start(small(&left.process())).await.unwrap();
    assert_eq!(again.list(None, 1)[0].counts.ready, 1);
    tokio::join!(broker.stop(), again.stop());
}
