//! Planned restarts, and what a node answers while it starts.

use crate::clients::{declare, fill};
use crate::cluster::{Cluster, client, items};
use crate::node::{HTTP_PORT, Node};
use crate::os::{self, BALANCER};
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Fail, Publish, raw};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// They get different shards.
const QUEUES: [&str; 3] = ["rolling-0", "rolling-1", "rolling-2"];
const PAUSED: &str = "rolling-paused";
const PAUSE_MAX: Duration = Duration::from_secs(2);

async fn is_ready(node: &Node) -> bool {
    matches!(client(node.machine).status("/readyz").await, Ok(200))
}

/// Publishes without a key, and never twice. It uses a stopping node until that refuses the connection, as free nginx does.
async fn send(queue: &str, nodes: usize, starting: Rc<Cell<usize>>, mut chance: Rng) {
    let path = format!("/api/v1/queue/{queue}/messages");
    loop {
        wait::millis(chance.u64(..50)).await;
        let (machine, begun) = (chance.usize(1..=nodes), Instant::now());
        if machine == starting.get() {
            continue;
        }
        match client(machine).raw(Method::POST, &path, &[], "job".into()).await {
            Ok(reply) if reply.status == 201 => {}
            Err(Fail::NotSent(_)) => {}
            other => panic!("a publish to machine {machine} fails in a planned restart: {other:?}"),
        }
        assert!(begun.elapsed() < PAUSE_MAX, "{queue} pauses for {:?}", begun.elapsed());
    }
}

/// Waits in vain, for a message or for a result. A change of leader may neither fail that nor make it longer.
async fn wait_in_vain(machine: usize, starting: Rc<Cell<usize>>, is_receive: bool) {
    const WAIT_MS: u64 = 15_000;
    let (method, path, body, status) = match is_receive {
        true => {
            (Method::POST, "receive".to_owned(), json!({ "wait_ms": WAIT_MS }).to_string(), 200)
        }
        false => (Method::GET, format!("messages/1/result?wait_ms={WAIT_MS}"), String::new(), 202),
    };
    let path = format!("/api/v1/queue/{PAUSED}/{path}");
    loop {
        wait::millis(100).await;
        if machine == starting.get() {
            continue;
        }
        let begun = Instant::now();
        match client(machine).raw(method.clone(), &path, &[], body.clone().into()).await {
            Ok(reply) if reply.status == status => {}
            Err(Fail::NotSent(_)) => {}
            other => panic!("{path} on machine {machine} fails in a planned restart: {other:?}"),
        }
        let took = begun.elapsed();
        assert!(took < Duration::from_millis(WAIT_MS) + PAUSE_MAX, "{path} takes {took:?}");
    }
}

/// Each node in turn restarts as soon as the one before it is ready.
pub(super) async fn rolling(cluster: &Cluster, chance: &mut Rng) {
    let (starting, mut senders) = (Rc::<Cell<usize>>::default(), JoinSet::new());
    for queue in QUEUES {
        declare(queue, json!({})).await;
        senders.spawn_local(send(queue, cluster.nodes.len(), starting.clone(), chance.fork()));
    }
    declare(PAUSED, json!({})).await;
    fill(PAUSED, 1).await;
    until("a queue is paused", 30, async || done(client(BALANCER).command(PAUSED, "pause").await))
        .await;
    for node in &cluster.nodes {
        senders.spawn_local(wait_in_vain(node.machine, starting.clone(), true));
        senders.spawn_local(wait_in_vain(node.machine, starting.clone(), false));
    }
    for node in cluster.shuffled(chance) {
        node.state().stop_delay = Duration::from_secs(1);
        tokio::join!(node.stop(), async {
            wait::millis(100).await;
            let status = client(node.machine).status("/readyz").await;
            assert!(matches!(status, Ok(503)), "a stopping node answers {status:?}");
        });
        starting.set(node.machine);
        wait::millis(chance.u64(..6_000)).await;
        node.start();
        until("a node is ready", 30, async || {
            is_ready(node).await.then_some(()).ok_or_else(String::new)
        })
        .await;
        starting.set(0);
    }
    drop(senders);
    for queue in QUEUES {
        client(BALANCER).delete(queue).await;
    }
}

async fn create_token() -> Value {
    until("a token is created", 30, async || {
        done(
            client(BALANCER)
                .call(Method::POST, "/api/v1/tokens", &json!({ "rights": ["admin"] }))
                .await,
        )
    })
    .await
}

/// Asks again and again. Only 503 may come in place of the `expected` status.
async fn ask(machine: usize, token: Option<Value>, expected: u16) {
    let address = os::address(machine, HTTP_PORT).into();
    let token = token
        .map(|token| format!("authorization: Bearer {}\r\n", token["token"].as_str().unwrap()));
    let headers = format!("host: {address}\r\nconnection: close\r\n{}", token.unwrap_or_default());
    for path in ["settings", "audit", "cluster"].into_iter().cycle() {
        if let Ok(mut socket) = raw::connect(address).await {
            let request = format!("GET /api/v1/{path} HTTP/1.1\r\n{headers}\r\n");
            raw::send(&mut socket, request.as_bytes()).await.unwrap();
            let status =
                raw::status(&raw::read_all(&mut socket, Duration::from_secs(20), 1 << 20).await);
            if status != Some(503) {
                return assert_eq!(status, Some(expected), "a starting node answers {request:?}");
            }
        }
        wait::millis(20).await;
    }
}

/// A node with a slow disk returns. It has missed a backlog, a new token and a revocation.
pub(super) async fn starting(cluster: &Cluster, chance: &mut Rng) {
    const MISSED: &str = "missed";
    let (node, revoked) = (cluster.shuffled(chance)[0], create_token().await);
    declare(MISSED, json!({})).await;
    wait::millis(1_000).await;
    node.stop().await;
    let path = format!("/api/v1/tokens/{}", revoked["id"].as_str().unwrap());
    while !matches!(
        client(BALANCER).call(Method::DELETE, &path, &Value::Null).await,
        Answer::Done(_) | Answer::Wrong(404, _)
    ) {
        wait::millis(250).await;
    }
    let valid = create_token().await;
    let batch = vec![Publish { payload: vec![b'x'; 8_000].into(), ..Publish::default() }; 20];
    for _ in 0..20 {
        client(BALANCER).publish_many(MISSED, &batch).await;
    }
    node.disk.device.slow_ms.store(chance.u64(20..100), Relaxed);
    node.start();
    let machine = node.machine;
    tokio::join!(
        ask(machine, None, 401),
        ask(machine, Some(valid), 200),
        ask(machine, Some(revoked), 401)
    );
    until("a node is ready", 120, async || {
        is_ready(node).await.then_some(()).ok_or_else(String::new)
    })
    .await;
    let view = until("the cluster is shown", 30, async || {
        done(client(machine).get("/api/v1/cluster").await)
    })
    .await;
    let copies = items(&view["shards"]).flat_map(|shard| items(&shard["copies"]));
    for copy in copies.filter(|copy| copy["node"] == view["node"]) {
        assert!(copy["catching_up"].is_null(), "a node is ready before it has caught up: {copy}");
    }
    node.disk.device.slow_ms.store(0, Relaxed);
    client(BALANCER).delete(MISSED).await;
}
