//! What the nodes of a cluster ask each other. A queue in memory is on one of them, and each counts its own consumers.

use crate::memory::Settlement;
use crate::workers::Identity;
use futures_util::future::join_all;
use plimsoll_broker_core::api::{Fault, NewMessage, PAYLOAD_CEILING};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::Host;
use plimsoll_broker_core::service::{Error, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// A node that cannot serve closes its connections after so long.
pub(crate) const CUT_OFF_MAX: Duration = Duration::from_secs(15);
/// So a node that has been silent for this long has no clients.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a node is waited for when all are asked.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// About one queue. The answer is `null` if it needs a queue in memory, and there is none.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    Usage,
    Publish(Vec<NewMessage>),
    Receive {
        max: usize,
        wait: Duration,
    },
    Settle(Settlement, Vec<String>),
    Purge,
    Delete,
    /// Answered with whether it was empty. Nodes before 0.5.0 refuse it.
    DeleteIfEmpty,
    /// It was declared again, so a postponed deletion is off.
    Keep,
    /// To its leader, before it is deleted.
    PassOn,
    /// See [`Mark::WaitsFor`](crate::marks::Mark::WaitsFor).
    WaitsFor,
    /// A publish that may exceed the queue's share of the memory.
    Exceed(Vec<NewMessage>),
    /// The node's part in the [election](crate::election) of its single active consumer.
    Standing {
        counts_held: bool,
    },
    /// A candidate for that has left.
    Vacancy,
    /// What a worker consumes, of any queue.
    Worker {
        identity: Identity,
        waits: bool,
    },
}

/// How a queue is used on one node, or on several together.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) consumers: u64,
    pub(crate) has_exclusive_consumer: bool,
    /// For at least so long it has not been used. Zero if a node that may have clients has not answered.
    pub(crate) idle: Duration,
    /// If the node has it in memory, or has its owner.
    pub(crate) host: Option<Host>,
    /// If the node has it in memory.
    pub(crate) ready: Option<u64>,
    /// See [`Mark`](crate::marks::Mark).
    pub(crate) is_closing: bool,
    pub(crate) is_postponed: bool,
}

impl Usage {
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            consumers: self.consumers + other.consumers,
            has_exclusive_consumer: self.has_exclusive_consumer || other.has_exclusive_consumer,
            idle: self.idle.min(other.idle),
            is_closing: self.is_closing || other.is_closing,
            is_postponed: self.is_postponed || other.is_postponed,
            ..self
        }
    }

    pub(crate) fn idle_for(idle: Duration) -> Self {
        Self { idle, ..Self::default() }
    }
}

/// Reads or writes JSON. That of a large message needs another thread, or this node would fall silent.
pub(crate) async fn convert<T: Send + 'static>(
    len: usize,
    work: impl FnOnce() -> serde_json::Result<T> + Send + 'static,
) -> serde_json::Result<T> {
    if len <= PAYLOAD_CEILING {
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(|why| serde_json::Error::io(why.into()))?
}

/// The other nodes of the cluster.
#[derive(Debug)]
pub(crate) struct Nodes(pub(crate) Arc<Service>);

impl Nodes {
    /// None if the node is silent, or does not have the queue.
    pub(crate) async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        node: u32,
        name: &QueueName,
        question: Question,
    ) -> Result<Option<T>, Error> {
        let unreadable =
            |why: serde_json::Error| Fault::Unknown(format!("node {node}: {why}").into());
        let len = match &question {
            Question::Publish(all) | Question::Exceed(all) => {
                all.iter().map(|of| of.payload.len()).sum()
            }
            _ => 0,
        };
        let question = (name.clone(), question);
        let question =
            convert(len, move || serde_json::to_vec(&question)).await.map_err(unreadable)?;
        let Some(answer) = Box::pin(self.0.ask_amqp(node, question)).await? else {
            return Ok(None);
        };
        Ok(convert(answer.len(), move || serde_json::from_slice(&answer))
            .await
            .map_err(unreadable)?)
    }

    /// Asks all other nodes. None stands for one that has not answered in time. A silent one is not asked: `if_silent` gets for how
    /// long it has been so, and answers in its place.
    pub(crate) async fn ask_each<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &QueueName,
        question: Question,
        if_silent: impl Fn(Duration) -> Option<T>,
    ) -> Vec<Option<T>> {
        let ask = async |(node, silence): (u32, Option<Duration>)| match silence {
            Some(silence) => if_silent(silence),
            None => timeout(ANSWER_MAX, self.ask(node, name, question.clone())).await.ok()?.ok()?,
        };
        join_all(self.0.other_nodes().into_iter().map(ask)).await
    }

    /// The answers that the other nodes give in time.
    pub(crate) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &QueueName,
        question: Question,
    ) -> Vec<T> {
        self.ask_each(name, question, |_| None).await.into_iter().flatten().collect()
    }

    /// Those that may have clients.
    pub(crate) fn living(&self) -> Vec<u32> {
        let mut others = self.0.other_nodes();
        others.retain(|(_, silence)| silence.is_none_or(|silence| silence < SILENCE_MAX));
        others.into_iter().map(|(node, _)| node).collect()
    }
}
