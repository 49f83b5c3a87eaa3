//! A backup is of one moment in all shards. It succeeds while all nodes but one are well, whoever leads.

use super::progress::WAIT_MAX_MS;
use super::{declare, number, publish, receipts, receive, transfers};
use crate::cluster::{Cluster, client};
use crate::node::HTTP_PORT;
use crate::os::{self, BALANCER, Cut};
use crate::wait::{self, done, until};
use brokerlab::client::{Publish, Settled, TOKEN};
use fastrand::Rng;
use http::Method;
use plimsoll_broker_core::backup::{BadBackup, Record, Verifier};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Each job publishes its successor to the other one, which is in another shard.
const QUEUES: [&str; 2] = ["chain-even", "chain-odd"];

const LOST: &str = "the connection is lost";

/// For each queue, the payloads that are numbers.
type Saved = BTreeMap<String, Vec<usize>>;

pub(super) async fn start(cluster: Rc<Cluster>, mut chance: Rng) -> impl Future<Output = ()> {
    if cluster.single().is_none() {
        outlive_a_leader(&cluster, &mut chance).await;
    }
    for queue in QUEUES {
        declare(queue, serde_json::json!({})).await;
    }
    publish(&mut client(BALANCER), QUEUES[0], 0).await;
    let (finished, mut tasks) = (Rc::<Cell<usize>>::default(), JoinSet::new());
    tasks.spawn_local(work(finished.clone(), chance.fork()));
    let struck = Rc::<Struck>::default();
    tasks.spawn_local(watch(cluster.clone(), struck.clone()));
    tasks.spawn_local(keep_saving(cluster, struck, finished.clone(), chance));
    async move {
        drop(tasks);
        until("a backup is saved", 90, async || save(BALANCER, finished.get()).await).await;
    }
}

/// While a backup is not read, a queue's leader dies, and the next one finishes all its messages. They must be in the backup.
async fn outlive_a_leader(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "saved";
    // More than is read ahead.
    const MESSAGES: usize = 600;
    declare(QUEUE, serde_json::json!({})).await;
    let large = |number: usize| Publish {
        payload: (number.to_string() + &" ".repeat(8_000)).into(),
        ..super::numbered(number)
    };
    for some in Vec::from_iter((0..MESSAGES).map(large)).chunks(20) {
        until("a queue is filled", 30, async || {
            let lines = done(client(BALANCER).publish_many(QUEUE, some).await)?;
            lines.into_iter().try_for_each(|line| done(line).map(drop))
        })
        .await;
    }
    let path = format!("/api/v1/queue/{QUEUE}");
    let shard: usize = until("a queue's shard is known", 30, async || {
        let reply = client(BALANCER).raw(Method::GET, &path, &[], Default::default()).await;
        let shard =
            reply.ok().and_then(|of| of.headers.get("plimsoll-shard")?.to_str().ok()?.parse().ok());
        shard.ok_or_else(String::new)
    })
    .await;
    let leader = cluster.numbered(&cluster.healthy().await["shards"][shard]["owner"]).unwrap();
    let other = cluster.shuffled(chance).into_iter().find(|of| of.machine != leader.machine);
    let machine = other.unwrap().machine;
    let mut stream = tokio::net::TcpStream::connect(os::address(machine, HTTP_PORT)).await.unwrap();
    let token = TOKEN.get().map(|of| format!("Authorization: Bearer {of}\r\n")).unwrap_or_default();
    let host = os::address(machine, HTTP_PORT);
    let request =
        format!("GET /api/v1/backup?queue={QUEUE} HTTP/1.0\r\nHost: {host}\r\n{token}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let (mut head, mut file) = (String::new(), Vec::new());
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    assert!(head.contains(" 200 "), "a healthy cluster refuses a backup: {head}");
    leader.crash(chance);
    let (purge, all) = (format!("{path}/purge"), serde_json::json!({}));
    until("a purge", 20, async || done(client(machine).call(Method::POST, &purge, &all).await))
        .await;
    wait::millis(2_000).await;
    stream.read_to_end(&mut file).await.unwrap();
    let saved =
        read(&file).unwrap_or_else(|why| panic!("a backup does not outlive a leader: {why}"));
    assert!(
        saved[QUEUE].iter().copied().eq(0..MESSAGES),
        "after a failover a backup has {saved:?}"
    );
    leader.start();
    cluster.healthy().await;
}

/// When each fault was last seen, by the machines that may be to blame.
type Struck = RefCell<BTreeMap<[usize; 2], Instant>>;

fn note_faults(cluster: &Cluster, struck: &Struck) {
    let unwell = cluster.nodes.iter().filter(|of| !of.is_well()).map(|of| [of.machine; 2]);
    let cuts = os::with(|os| os.net.cuts.clone()).into_iter();
    let cuts = cuts.map(|(Cut::Packets(from, to) | Cut::Connections(from, to))| [from, to]);
    struck.borrow_mut().extend(unwell.chain(cuts).map(|fault| (fault, Instant::now())));
}

async fn watch(cluster: Rc<Cluster>, struck: Rc<Struck>) {
    loop {
        note_faults(&cluster, &struck);
        wait::millis(50).await;
    }
}

/// Whether one other machine explains all faults that may have touched a backup.
fn must_succeed(machine: usize, struck: &Struck, begun: Instant, why: &str) -> bool {
    let mut faults = struck.borrow().clone();
    faults.retain(|_, seen| *seen + Duration::from_millis(WAIT_MAX_MS) >= begun);
    let explains = |suspect: &usize| faults.keys().all(|fault| fault.contains(suspect));
    // A backup gives way to a full disk.
    faults.keys().next().is_none_or(|first| {
        first.iter().any(explains) && !explains(&machine) && !why.contains("short of space")
    })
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

async fn keep_saving(
    cluster: Rc<Cluster>,
    struck: Rc<Struck>,
    finished: Rc<Cell<usize>>,
    mut chance: Rng,
) {
    loop {
        let (machine, begun) = (cluster.shuffled(&mut chance)[0].machine, Instant::now());
        let saved = save(machine, finished.get()).await;
        note_faults(&cluster, &struck);
        // The command begins again after a lost connection.
        if let Err(why) = &saved
            && !why.starts_with(LOST)
        {
            assert!(
                !must_succeed(machine, &struck, begun, why),
                "a majority is well, and a backup through machine {machine} fails: {why}"
            );
        }
        if let Ok(saved) = saved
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
async fn save(machine: usize, finished: usize) -> Result<Saved, String> {
    let mut client = client(machine);
    client.conn.patience = Duration::from_secs(120);
    let reply = client.raw(Method::GET, "/api/v1/backup", &[], Default::default()).await;
    let reply = reply.map_err(|why| format!("{LOST}: {why}"))?;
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
        let number = String::from_utf8_lossy(frame.payload).trim_end().parse::<usize>();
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
