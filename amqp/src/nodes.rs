//! What the nodes of a cluster ask each other. A queue in memory is on one of them, and each counts its own consumers.

use crate::marks::Mark;
use crate::memory::{Lent, Memory};
use crate::queues::{Queues, Site};
use crate::workers::Identity;
use bytes::Bytes;
use futures_util::future::join_all;
use plimsoll_broker_core::api::{Fault, Feature, HoldScope, NewMessage, PAYLOAD_CEILING, Verb};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::Host;
use plimsoll_broker_core::service::{Dropped, Error};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// A node that cannot serve closes its connections after so long.
pub(crate) const CUT_OFF_MAX: Duration = Duration::from_secs(15);
/// So a node that has been silent for this long has no clients.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a node is waited for when all are asked.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(1);

/// What becomes of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Settlement {
    As(Verb),
    /// They do not count as attempts, as when no client has got them.
    Unsent,
}

/// About one queue. The answer is `null` if it needs a queue in memory, and there is none.
#[derive(Debug, Serialize, Deserialize)]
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
    /// See [`Mark::WaitsFor`].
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
    /// See [`Mark`].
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

    fn idle_for(idle: Duration) -> Self {
        Self { idle, ..Self::default() }
    }
}

/// Reads or writes JSON. That of a large message needs another thread, or this node would fall silent.
async fn convert<T: Send + 'static>(
    len: usize,
    work: impl FnOnce() -> serde_json::Result<T> + Send + 'static,
) -> serde_json::Result<T> {
    if len <= PAYLOAD_CEILING {
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(|why| serde_json::Error::io(why.into()))?
}

impl Queues {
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
        let Some(answer) = Box::pin(self.service.ask_amqp(node, question)).await? else {
            return Ok(None);
        };
        Ok(convert(answer.len(), move || serde_json::from_slice(&answer))
            .await
            .map_err(unreadable)?)
    }

    /// The answers that the other nodes give in time.
    pub(crate) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &QueueName,
        question: impl Fn() -> Question,
    ) -> Vec<T> {
        let ask = |(node, _)| timeout(ANSWER_MAX, self.ask(node, name, question()));
        let answers = join_all(self.service.other_nodes().into_iter().map(ask)).await;
        answers.into_iter().filter_map(|answer| answer.ok()?.ok()?).collect()
    }

    pub(crate) async fn reply(self: Arc<Self>, question: Bytes) -> serde_json::Result<Vec<u8>> {
        let (name, question): (QueueName, Question) =
            convert(question.len(), move || serde_json::from_slice(&question)).await?;
        match (question, self.memory(&name)) {
            (Question::Usage, _) => serde_json::to_vec(&self.usage_here(&name)),
            (Question::Keep, _) => {
                self.marks.clear(&name, Mark::Postponed);
                serde_json::to_vec(&())
            }
            (Question::PassOn, _) => serde_json::to_vec(&self.pass_on_here(&name).await),
            (Question::WaitsFor, _) => serde_json::to_vec(&self.marks.awaited_by(&name)),
            (Question::Standing { counts_held }, _) => {
                serde_json::to_vec(&self.standing(&name, counts_held))
            }
            (Question::Vacancy, _) => {
                self.elections.wake(&name);
                serde_json::to_vec(&())
            }
            (Question::Worker { identity, waits }, _) => {
                serde_json::to_vec(&self.workers.find(identity, waits))
            }
            (_, None) => serde_json::to_vec(&()),
            (Question::Publish(messages), Some(memory)) => {
                serde_json::to_vec(&memory.push_all(messages, false))
            }
            (Question::Exceed(messages), Some(memory)) => {
                serde_json::to_vec(&memory.push_all(messages, true))
            }
            (Question::Receive { max, wait }, Some(memory)) => {
                let lent = self.lend(&name, &memory, max, wait).await;
                let len = lent.iter().flatten().map(|of| of.message.payload.len()).sum();
                convert(len, move || serde_json::to_vec(&lent)).await
            }
            (Question::Settle(settlement, receipts), Some(memory)) => {
                memory.settle(settlement, &receipts);
                serde_json::to_vec(&())
            }
            (Question::Purge, Some(memory)) => serde_json::to_vec(&memory.purge(Dropped::Purged)),
            (Question::DeleteIfEmpty, Some(memory)) => serde_json::to_vec(
                &(memory.close_if_empty() && self.delete_memory(&name).is_some()),
            ),
            (Question::Delete, Some(_)) => serde_json::to_vec(&self.delete_memory(&name)),
        }
    }

    async fn lend(
        &self,
        name: &QueueName,
        memory: &Memory,
        max: usize,
        wait: Duration,
    ) -> Option<Vec<Lent>> {
        if !wait.is_zero() {
            self.note_remote_consumer(name);
            let Ok(turn) = timeout(wait, memory.turn()).await else { return Some(Vec::new()) };
            let turn = turn?;
            let lent = memory.lend(max.min(turn.max), || self.next_id());
            memory.end_turn(turn, lent.len() < max || max >= self.service.bounds().receive_max);
            return Some(lent);
        }
        Some(memory.lend(max, || self.next_id()))
    }

    /// On all other nodes together. Nobody else can use a queue whose owner is here.
    pub(crate) async fn usage_elsewhere(&self, name: &QueueName) -> Usage {
        let of_node = async |(node, silence): (u32, Option<Duration>)| match silence {
            Some(silence) => Usage::idle_for(silence.saturating_sub(SILENCE_MAX)),
            None => {
                let answer = timeout(ANSWER_MAX, self.ask(node, name, Question::Usage)).await;
                answer.ok().and_then(|of| of.ok()?).unwrap_or_default()
            }
        };
        let others =
            if self.owner(name).is_some() { Vec::new() } else { self.service.other_nodes() };
        let all = join_all(others.into_iter().map(of_node)).await;
        all.into_iter().fold(Usage::idle_for(Duration::MAX), Usage::and)
    }

    pub(crate) async fn usage(&self, name: &QueueName) -> Usage {
        let elsewhere = self.usage_elsewhere(name).await;
        self.usage_here(name).and(elsewhere)
    }

    /// The full queues for which the acks of a queue wait on any node, directly or through others.
    pub(crate) async fn awaited_by(&self, name: QueueName) -> Vec<QueueName> {
        let (mut found, mut open) = (BTreeSet::new(), vec![name]);
        while let Some(name) = open.pop() {
            let answers = self.ask_all::<Vec<QueueName>>(&name, || Question::WaitsFor).await;
            let all = answers.into_iter().flatten().chain(self.marks.awaited_by(&name));
            open.extend(all.filter(|full| found.insert(full.clone())));
        }
        found.into_iter().collect()
    }

    /// How many messages are ready in a queue in memory. None if there is no such queue.
    pub(crate) async fn ready_in_memory(&self, name: &QueueName) -> Result<Option<u64>, Error> {
        Ok(match self.site(name) {
            Site::Stored => None,
            Site::Here(memory) => Some(memory.len()),
            Site::There(node) => {
                self.ask::<Usage>(node, name, Question::Usage).await?.and_then(|of| of.ready)
            }
        })
    }

    /// False for a queue in memory that has ready messages. An empty one counts as deleted from now on.
    pub(crate) async fn close_if_empty(&self, name: &QueueName) -> Result<bool, Error> {
        Ok(match self.site(name) {
            Site::Stored => true,
            Site::Here(memory) => memory.close_if_empty(),
            Site::There(node) if self.service.has(Feature::DeletingIfEmpty).await => {
                self.ask(node, name, Question::DeleteIfEmpty).await?.unwrap_or(true)
            }
            Site::There(_) => self.ready_in_memory(name).await?.unwrap_or(0) == 0,
        })
    }

    /// Settles deliveries of a stored queue, or of one in the memory of this other node.
    pub(crate) async fn settle(
        &self,
        (name, node): &(QueueName, Option<u32>),
        settlement: Settlement,
        receipts: Vec<String>,
    ) -> Result<(), Error> {
        // The right was checked at delivery, and messages must go back after a token has ended, too.
        match (node, settlement) {
            (Some(node), _) => {
                self.ask::<()>(*node, name, Question::Settle(settlement, receipts)).await.map(drop)
            }
            (None, Settlement::As(verb)) => {
                self.own.settle(name, verb, receipts, None).await.map(drop)
            }
            (None, Settlement::Unsent) => {
                let least = Duration::from_millis(1);
                self.own.nack_and_hold(name, receipts, HoldScope::Queue, least).await.map(drop)
            }
        }
    }
}
