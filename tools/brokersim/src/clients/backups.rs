//! A backup is of one moment in all shards, or it fails and says so.

use super::{declare, number, publish, receipts, receive, transfers};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::Settled;
use fastrand::Rng;
use http::Method;
use plimsoll_broker::backup::{BadBackup, Record, Verifier};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::task::JoinSet;

/// Each job publishes its successor to the other one, which is in another shard.
const QUEUES: [&str; 2] = ["chain-even", "chain-odd"];

/// For each queue, the payloads that are numbers.
type Saved = BTreeMap<String, Vec<usize>>;

pub(super) async fn start(mut chance: Rng) -> impl Future<Output = ()> {
    for queue in QUEUES {
        declare(queue, serde_json::json!({})).await;
    }
    publish(&mut client(BALANCER), QUEUES[0], 0).await;
    let (finished, mut tasks) = (Rc::<Cell<usize>>::default(), JoinSet::new());
    tasks.spawn_local(work(finished.clone(), chance.fork()));
    tasks.spawn_local(keep_saving(finished.clone(), chance));
    async move {
        drop(tasks);
        until("a backup is saved", 90, async || save(finished.get()).await).await;
    }
}

async fn work(finished: Rc<Cell<usize>>, mut chance: Rng) {
    let mut client = client(BALANCER);
    loop {
        let (job, queue) = (finished.get(), QUEUES[finished.get() % 2]);
        let messages = receive(&mut client, queue, 1, 2_000).await;
        let Some(message) = messages.first() else { continue };
        assert_eq!(number(message), job, "the next job of a chain");
        publish(&mut client, QUEUES[(job + 1) % 2], job + 1).await;
        let results = loop {
            match done(client.settle(queue, "ack", &receipts(&messages)).await) {
                Ok(results) => break results,
                Err(_) => wait::millis(250).await,
            }
        };
        finished.set(
            job + usize::from(matches!(
                results[0],
                Settled::Done | Settled::Late | Settled::Already
            )),
        );
        wait::millis(chance.u64(..800)).await;
    }
}

async fn keep_saving(finished: Rc<Cell<usize>>, mut chance: Rng) {
    loop {
        if let Ok(saved) = save(finished.get()).await
            && saved.contains_key(transfers::QUEUES[0])
        {
            let mut moved = transfers::QUEUES.map(|queue| &saved[queue][..]).concat();
            moved.sort_unstable();
            assert!(
                moved.iter().copied().eq(0..transfers::MESSAGES),
                "a backup has the dead letters {moved:?}"
            );
        }
        wait::millis(chance.u64(..5_000)).await;
    }
}

/// So many jobs of the chain are `finished` before it begins.
async fn save(finished: usize) -> Result<Saved, String> {
    let reply = client(BALANCER).raw(Method::GET, "/api/v1/backup", &[], Default::default()).await;
    let reply = reply.map_err(|why| why.to_string())?;
    if reply.status != 200 {
        return Err(String::from_utf8_lossy(&reply.body).into_owned());
    }
    let saved = match read(&reply.body) {
        Err(why @ BadBackup::Damaged { .. }) => panic!("a backup is damaged: {why}"),
        saved => saved.map_err(|why| why.to_string())?,
    };
    let jobs = QUEUES.map(|queue| &saved[queue][..]).concat();
    assert!(
        jobs.iter().min() >= Some(&finished),
        "{finished} jobs were finished, and a backup has {jobs:?}"
    );
    Ok(saved)
}

fn read(file: &[u8]) -> Result<Saved, BadBackup> {
    let (mut verifier, mut saved) = (Verifier::default(), Saved::new());
    verifier.push(file);
    while let Some(frame) = verifier.next_frame()? {
        let number = String::from_utf8_lossy(frame.payload).parse::<usize>();
        match frame.record {
            Some(Record::Queue(queue)) => _ = saved.insert(queue.name.to_string(), Vec::new()),
            Some(Record::Message(message)) => {
                saved.get_mut(message.queue.as_str()).unwrap().extend(number)
            }
            _ => {}
        }
    }
    verifier.finish().map(|_| saved)
}
