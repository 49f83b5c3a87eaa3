//! Workers at a node that does not lead their queue. A delivery counts when it reaches them, and not when it reaches their node.

use super::service::shard_of;
use super::storm::{drain, hold_full};
use crate::clients::throttled::throttle;
use crate::clients::{declare, fill, receipts};
use crate::cluster::{Cluster, client};
use crate::node::Node;
use crate::os;
use crate::wait::{self, done, until};
use brokerlab::client::{Message, Publish, Receive};
use fastrand::Rng;
use serde_json::json;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;

const WORKERS: usize = 8;

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    match chance.u8(..4) {
        0 => paused(cluster, chance).await,
        1 => silent(cluster, chance).await,
        2 => beyond_the_lease(cluster, chance).await,
        _ => handed_over(cluster, chance).await,
    }
}

/// The leader of a queue, and another node.
async fn ends<'a>(cluster: &'a Cluster, queue: &str, chance: &mut Rng) -> (&'a Node, &'a Node) {
    let shard = shard_of(queue).await;
    let leader = cluster.numbered(&cluster.healthy().await["shards"][shard]["owner"]).unwrap();
    (leader, cluster.shuffled(chance).into_iter().find(|of| of.machine != leader.machine).unwrap())
}

/// Workers that wait for one message each, again and again, until this is dropped.
#[derive(Default)]
struct Workers {
    tasks: JoinSet<()>,
    lease: Option<Duration>,
    got: Rc<RefCell<Vec<(Duration, Message)>>>,
}

impl Workers {
    fn add(&mut self, node: &Node, queue: &'static str) {
        for _ in 0..WORKERS {
            let (mut client, got, lease) = (client(node.machine), self.got.clone(), self.lease);
            self.tasks.spawn_local(async move {
                let ask = Receive { wait: Duration::from_secs(20), lease, ..Receive::now(1) };
                loop {
                    let (messages, _) = done(client.receive(queue, &ask).await).unwrap_or_default();
                    let (now, receipts) = (os::when_and_where().0, receipts(&messages));
                    got.borrow_mut().extend(messages.into_iter().map(|message| (now, message)));
                    if !receipts.is_empty() {
                        client.settle(queue, "ack", &receipts).await;
                    }
                    wait::millis(50).await;
                }
            });
        }
    }

    async fn get_first_attempts(&self, count: usize) {
        until("each job comes with its first attempt", 30, async || {
            let first = self.got.borrow().iter().filter(|(_, of)| of.attempts == 1).count();
            if first >= count { Ok(()) } else { Err(format!("{first} of {count} have")) }
        })
        .await;
    }
}

/// What has piled up at a paused node does not reach its workers at once.
async fn paused(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "forwarded-throttled";
    throttle(QUEUE, (2, 500), 16).await;
    let ((_, node), mut workers) = (ends(cluster, QUEUE, chance).await, Workers::default());
    workers.add(node, QUEUE);
    wait::millis(chance.u64(500..1_500)).await;
    let span = chance.u64(1_000..6_000);
    say!("machine {} is paused for {span} ms", node.machine);
    os::with(|os| os.machines[node.machine].is_paused = true);
    wait::millis(span).await;
    os::with(|os| os.machines[node.machine].is_paused = false);
    workers.get_first_attempts(16).await;
    for three in workers.got.borrow().windows(3) {
        // The rest of the window allows for the way to the workers.
        let took = three[2].0 - three[0].0;
        assert!(took > Duration::from_millis(400), "3 deliveries in {took:?}, of 2 in 500 ms");
    }
}

/// A node that is cut off takes no last attempt with it, and after 3 s no other one.
async fn silent(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "forwarded-silent";
    let (max_attempts, after_ms) = [(1, 0), (2, 3_100)][chance.usize(..2)];
    declare(QUEUE, json!({ "max_attempts": max_attempts })).await;
    let ((leader, node), mut workers) = (ends(cluster, QUEUE, chance).await, Workers::default());
    workers.add(node, QUEUE);
    wait::millis(500).await;
    let _partition = cluster.isolate(&[node]);
    wait::millis(after_ms).await;
    for job in 0..WORKERS {
        let job = Publish { key: Some(job.to_string()), ..Publish::default() };
        until("a job is published", 30, async || {
            done(client(leader.machine).publish(QUEUE, &job).await)
        })
        .await;
    }
    workers.add(leader, QUEUE);
    workers.get_first_attempts(WORKERS).await;
}

/// A leader hands over while its deliveries wait for their commit. None of them uses an attempt.
async fn handed_over(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "forwarded-once";
    const JOBS: usize = 150;
    declare(QUEUE, json!({ "max_attempts": 1 })).await;
    fill(QUEUE, JOBS).await;
    let ((leader, node), mut workers) = (ends(cluster, QUEUE, chance).await, Workers::default());
    let slow_ms = chance.u64(20..200);
    leader.disk.device.slow_ms.fetch_add(slow_ms, Relaxed);
    workers.add(node, QUEUE);
    wait::millis(chance.u64(..300)).await;
    workers.add(leader, QUEUE);
    drain(cluster, leader, workers.get_first_attempts(JOBS)).await;
    leader.disk.device.slow_ms.fetch_sub(slow_ms, Relaxed);
}

/// The leader or the workers' node stands still for longer than the leases of last attempts, perhaps on full disks. No job dies unseen.
async fn beyond_the_lease(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "forwarded-last";
    const JOBS: usize = 200;
    declare(QUEUE, json!({ "max_attempts": 1 })).await;
    fill(QUEUE, JOBS).await;
    let (leader, node) = ends(cluster, QUEUE, chance).await;
    let mut workers = Workers { lease: Some(Duration::from_secs(1)), ..Workers::default() };
    let full = if chance.bool() { cluster.shuffled(chance) } else { Vec::new() };
    hold_full(&full, 0, async {
        wait::millis(1_500).await;
        workers.add(node, QUEUE);
        // Just after one worker has got a job, those of the others are on their way.
        let count = chance.usize(1..50);
        while workers.got.borrow().len() < count {
            wait::millis(1).await;
        }
        let (machine, span) =
            ([leader, node][chance.usize(..2)].machine, chance.u64(4_000..15_000));
        say!("machine {machine} is paused for {span} ms");
        os::with(|os| os.machines[machine].is_paused = true);
        wait::millis(span).await;
        os::with(|os| os.machines[machine].is_paused = false);
        workers.get_first_attempts(JOBS).await;
    })
    .await;
}
