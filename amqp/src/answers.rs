//! What this node answers the service, and through it the other nodes.

use crate::link::Shared;
use crate::marks::Mark;
use crate::memory::{Lent, Memory};
use crate::nodes::{Question, convert};
use crate::queues::Queues;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{Amqp, AmqpConnection, Dropped};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

impl Amqp for Shared {
    fn connections(&self) -> Vec<AmqpConnection> {
        self.links.all().iter().map(|link| link.shown()).collect()
    }

    fn listens(&self) -> bool {
        self.listens
    }

    fn consumers(&self) -> BTreeMap<QueueName, u64> {
        self.queues.consumers()
    }

    fn answer(self: Arc<Self>, question: Bytes) -> BoxFuture<'static, std::io::Result<Vec<u8>>> {
        Box::pin(async move { Ok(reply(&self, question).await?) })
    }

    fn adopt_queues(self: Arc<Self>) {
        self.lifetimes.adopt();
    }
}

async fn reply(shared: &Shared, question: Bytes) -> serde_json::Result<Vec<u8>> {
    let Shared { queues, dead_letters, elections, workers, .. } = shared;
    let (name, question): (QueueName, Question) =
        convert(question.len(), move || serde_json::from_slice(&question)).await?;
    match (question, queues.memory(&name)) {
        (Question::Usage, _) => serde_json::to_vec(&queues.usage_here(&name)),
        (Question::Keep, _) => {
            queues.marks.clear(&name, Mark::Postponed);
            serde_json::to_vec(&())
        }
        (Question::PassOn, _) => serde_json::to_vec(&dead_letters.pass_on_here(&name).await),
        (Question::WaitsFor, _) => serde_json::to_vec(&queues.marks.awaited_by(&name)),
        (Question::Standing { counts_held }, _) => {
            serde_json::to_vec(&elections.standing(&name, counts_held))
        }
        (Question::Vacancy, _) => {
            elections.wake(&name);
            serde_json::to_vec(&())
        }
        (Question::Worker { identity, waits }, _) => {
            serde_json::to_vec(&workers.find(identity, waits))
        }
        (_, None) => serde_json::to_vec(&()),
        (Question::Publish(messages), Some(memory)) => {
            serde_json::to_vec(&memory.push_all(messages, false))
        }
        (Question::Exceed(messages), Some(memory)) => {
            serde_json::to_vec(&memory.push_all(messages, true))
        }
        (Question::Receive { max, wait }, Some(memory)) => {
            let lent = lend(queues, &name, &memory, max, wait).await;
            let len = lent.iter().flatten().map(|one| one.message.payload.len()).sum();
            convert(len, move || serde_json::to_vec(&lent)).await
        }
        (Question::Settle(settlement, receipts), Some(memory)) => {
            memory.settle(settlement, &receipts);
            serde_json::to_vec(&())
        }
        (Question::Purge, Some(memory)) => serde_json::to_vec(&memory.purge(Dropped::Purged)),
        (Question::DeleteIfEmpty, Some(memory)) => {
            serde_json::to_vec(&(memory.close_if_empty() && queues.delete_memory(&name).is_some()))
        }
        (Question::Delete, Some(_)) => serde_json::to_vec(&queues.delete_memory(&name)),
    }
}

async fn lend(
    queues: &Queues,
    name: &QueueName,
    memory: &Memory,
    max: usize,
    wait: Duration,
) -> Option<Vec<Lent>> {
    if !wait.is_zero() {
        queues.note_remote_consumer(name);
        let Ok(turn) = timeout(wait, memory.turn()).await else { return Some(Vec::new()) };
        let turn = turn?;
        let lent = memory.lend(max.min(turn.max), || queues.next_id());
        memory.end_turn(turn, lent.len() < max || max >= queues.service.bounds().receive_max);
        return Some(lent);
    }
    Some(memory.lend(max, || queues.next_id()))
}
