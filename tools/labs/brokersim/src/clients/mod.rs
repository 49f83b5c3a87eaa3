//! What the clients of a run do, and their checks.

pub(crate) mod amqp;
mod backups;
mod cancelling;
mod groups;
mod held_keys;
mod large;
mod model;
mod ordered;
pub(crate) mod progress;
pub(crate) mod queues;
mod results;
pub(crate) mod schedules;
pub(crate) mod throttled;
pub(crate) mod tokens;
pub(crate) mod topics;
mod transfers;
mod unique;

use crate::cluster::{Cluster, client, items};
use crate::os::BALANCER;
use crate::plan::Plan;
use crate::scenes::Scene;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Message, Publish, Receive};
use fastrand::Rng;
use serde_json::Value;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Feature {
    Throttles,
    Transfers,
    Ordered,
    Unique,
    Schedules,
    Results,
    Tokens,
    Amqp,
    Load,
    Backups,
    Large,
    Cancelling,
    Groups,
    Model,
    HeldKeys,
    Topics,
}

impl Feature {
    /// Its check counts on idempotency keys.
    pub(crate) fn needs_keys(self) -> bool {
        matches!(self, Self::Ordered | Self::Backups)
    }

    /// Its check counts on a run of minutes: schedules make up for only so many times, throttles open again, groups have deadlines,
    /// and the broker lab's clock does not count a suspension.
    pub(crate) fn needs_short_run(self) -> bool {
        matches!(self, Self::Schedules | Self::Throttles | Self::Groups | Self::Load)
    }

    /// Starts its clients. Gives their last check, for when the faults are over.
    pub(crate) async fn start(
        self,
        cluster: &Rc<Cluster>,
        plan: &Plan,
        chance: &mut Rng,
    ) -> Pin<Box<dyn Future<Output = ()>>> {
        match self {
            Self::Throttles => Box::pin(throttled::Throttled::start(chance).await.finish()),
            Self::Transfers => Box::pin(transfers::Transfers::start(chance).await.finish()),
            Self::Ordered => Box::pin(ordered::Ordered::start(chance).await.finish()),
            Self::Unique => Box::pin(unique::Unique::start(chance).await.finish()),
            Self::Schedules => {
                Box::pin(schedules::start(plan.scenes.contains(&Scene::ClockSteps)).await)
            }
            Self::Results => {
                Box::pin(results::start(cluster.single().cloned(), chance.fork()).await)
            }
            Self::Tokens => Box::pin(tokens::start(cluster.nodes.len(), chance.fork()).await),
            Self::Large => Box::pin(large::start(chance.fork()).await),
            Self::HeldKeys => Box::pin(held_keys::start(chance.fork()).await),
            Self::Topics => Box::pin(topics::start(cluster.clone(), plan, chance.fork()).await),
            Self::Groups => Box::pin(groups::start(chance.fork()).await),
            Self::Cancelling => Box::pin(cancelling::start(chance.fork()).await),
            Self::Amqp => Box::pin(amqp::start(chance.fork()).await),
            Self::Load => Box::pin(queues::Queues::busy(plan, chance).await.finish()),
            Self::Model => {
                Box::pin(model::start(cluster.clone(), plan.keeps_times(), chance.fork()).await)
            }
            Self::Backups => Box::pin(backups::start(cluster.clone(), chance.fork()).await),
        }
    }
}

/// Publishes a number once, however long that takes.
async fn publish(client: &mut Client, queue: &str, number: usize) {
    let message = numbered(number);
    while done(client.publish(queue, &message).await).is_err() {
        wait::millis(250).await;
    }
}

fn numbered(number: usize) -> Publish {
    Publish {
        payload: number.to_string().into(),
        key: Some(number.to_string()),
        ..Publish::default()
    }
}

/// Declares a queue with no limits but these settings.
pub(crate) async fn declare(queue: &str, settings: Value) {
    let mut all = brokerlab::client::settings();
    all.as_object_mut().unwrap().extend(settings.as_object().cloned().unwrap_or_default());
    until("a queue is declared", 30, async || done(client(BALANCER).declare(queue, &all).await))
        .await;
}

/// Publishes the numbers below `count`, each once.
pub(crate) async fn fill(queue: &str, count: usize) {
    let messages = Vec::from_iter((0..count).map(numbered));
    until("a queue is filled", 30, async || {
        let lines = done(client(BALANCER).publish_many(queue, &messages).await)?;
        lines.into_iter().try_for_each(|line| done(line).map(drop))
    })
    .await;
}

fn number(message: &Message) -> usize {
    let number = std::str::from_utf8(&message.payload).ok().and_then(|text| text.parse().ok());
    number.unwrap_or_else(|| panic!("nobody has published {message:?}"))
}

/// One receive that waits for a while. It gives nothing if it fails.
pub(crate) async fn receive(
    client: &mut Client,
    queue: &str,
    max: usize,
    lease_ms: u64,
) -> Vec<Message> {
    let (wait, lease) = (Duration::from_millis(500), Some(Duration::from_millis(lease_ms)));
    let answer = client.receive(queue, &Receive { wait, lease, ..Receive::now(max) }).await;
    assert!(!matches!(answer, Answer::Limited(_)), "a receive is refused: {answer:?}");
    let messages = done(answer).map(|(messages, _)| messages);
    if messages.is_err() {
        wait::millis(100).await;
    }
    messages.unwrap_or_default()
}

pub(crate) fn receipts(messages: &[Message]) -> Vec<String> {
    messages.iter().map(|message| message.receipt.clone()).collect()
}

/// No queue may miss a message by its own count. No run repairs a log by hand, so a gap would hide a loss too.
pub(crate) async fn check_balances() {
    let get =
        async |path: &str| until(path, 30, async || done(client(BALANCER).get(path).await)).await;
    for queue in items(&get("/api/v1/queue?limit=1000").await["queues"]) {
        let name = queue["name"].as_str().unwrap();
        let balance = get(&format!("/api/v1/queue/{name}")).await["balance"].take();
        assert!(
            balance["missing"] == 0 && balance["gaps"] == 0,
            "{name} has the balance {balance}"
        );
    }
}

/// Whether a queue holds no message of any kind.
pub(crate) async fn is_empty(queue: &str) -> bool {
    done(client(BALANCER).show(queue).await).is_ok_and(|view| {
        ["ready", "in_flight", "delayed", "dead"].iter().all(|kind| view["messages"][kind] == 0)
    })
}
