//! Every node takes a token from its creation on, only within its prefix, and not after its revocation.

use super::declare;
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, TOKEN};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;
use tokio::task::spawn_local;

const OWN: &str = "tenant.jobs";
const FOREIGN: &str = "foreign.jobs";
/// How long a revocation may take to reach a node of a cluster.
const REVOCATION_MS: u64 = 1_000;

/// The nodes that start from now on want a token, and all clients send it.
pub(crate) fn require() {
    TOKEN.set("the-admin-token-of-the-simulated-cluster").unwrap();
}

pub(super) async fn start(nodes: usize, chance: Rng) -> impl Future<Output = ()> {
    for queue in [OWN, FOREIGN] {
        declare(queue, json!({})).await;
    }
    let (lasting, revoked) = (create().await, Rc::<RefCell<Vec<Value>>>::default());
    let operator = spawn_local(rotate(nodes, revoked.clone(), chance));
    async move {
        operator.abort();
        let revoked = revoked.take();
        for machine in 1..=nodes {
            until("a token works", 30, async || match publish(machine, &lasting, OWN).await {
                Some(201) => Ok(()),
                status => Err(format!("machine {machine} answers {status:?}")),
            })
            .await;
            for token in &revoked {
                assert_ne!(
                    publish(machine, token, OWN).await,
                    Some(201),
                    "a revoked token is back"
                );
            }
        }
    }
}

async fn create() -> Value {
    let grant = json!({ "rights": ["publish"], "prefix": "tenant." });
    loop {
        match done(client(BALANCER).call(Method::POST, "/api/v1/tokens", &grant).await) {
            Ok(token) => return token,
            Err(_) => wait::millis(500).await,
        }
    }
}

/// Gives the status.
async fn publish(machine: usize, token: &Value, queue: &str) -> Option<u16> {
    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    let path = format!("/api/v1/queue/{queue}/messages");
    let reply =
        client(machine).raw(Method::POST, &path, &[("authorization", &bearer)], "job".into()).await;
    reply.ok().map(|reply| reply.status)
}

async fn rotate(nodes: usize, revoked: Rc<RefCell<Vec<Value>>>, mut chance: Rng) {
    loop {
        let token = create().await;
        let status = publish(BALANCER, &token, OWN).await;
        assert!(!matches!(status, Some(401 | 403)), "a new token gets {status:?}");
        assert_ne!(
            publish(BALANCER, &token, FOREIGN).await,
            Some(201),
            "a token works beyond its prefix"
        );
        wait::millis(chance.u64(..2_000)).await;
        let path = format!("/api/v1/tokens/{}", token["id"].as_str().unwrap());
        // An earlier try may have done it.
        while !matches!(
            client(BALANCER).call(Method::DELETE, &path, &Value::Null).await,
            Answer::Done(_) | Answer::Wrong(404, _)
        ) {
            wait::millis(250).await;
        }
        if nodes > 1 {
            wait::millis(REVOCATION_MS).await;
        }
        for (machine, token) in (1..=nodes).zip(std::iter::repeat(token.clone())) {
            spawn_local(async move {
                assert_ne!(publish(machine, &token, OWN).await, Some(201), "a revoked token works");
            });
        }
        revoked.borrow_mut().push(token);
    }
}
