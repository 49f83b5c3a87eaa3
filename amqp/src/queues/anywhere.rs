//! Calls that reach a queue wherever it is: stored, in this node's memory, or in that of another.

use super::{BEHIND, Place, Queues, Site};
use crate::exception::{ACCESS_REFUSED, Exception};
use crate::memory::Settlement;
use crate::nodes::{Question, SILENCE_MAX, Usage};
use plimsoll_broker_core::api::{Fault, Feature, HoldScope, NewMessage, Settle};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Change, Host};
use plimsoll_broker_core::service::{Caller, Error, Hold, Refusal, RoutingRefusal};
use std::collections::BTreeSet;
use std::time::Duration;

impl Queues {
    /// For each message, whether the queue has taken it. Only one in memory says no.
    pub(crate) async fn store(
        &self,
        caller: &Caller,
        name: &QueueName,
        messages: Vec<NewMessage>,
    ) -> Vec<Result<bool, Error>> {
        let (count, mut site) = (messages.len(), self.site(name));
        // Another node may only just have declared it.
        if matches!(site, Site::Stored) && self.node.is_some() && !self.service.has_queue(name) {
            if let Err(error) = self.service.catch_up().await {
                return vec![Err(error); count];
            }
            site = self.site(name);
        }
        let taken = match site {
            Site::Here(memory) => Ok(memory.push_all(messages, caller.may_exceed())),
            Site::There(node) => {
                let question =
                    if caller.may_exceed() { Question::Exceed } else { Question::Publish };
                self.store_there(node, name, question(messages)).await
            }
            Site::Stored => {
                match caller.publish(&caller.bill(), name, messages, Hold::default()).await {
                    Ok(results) => return results.into_iter().map(|of| of.map(|_| true)).collect(),
                    Err(error) => Err(error),
                }
            }
        };
        let behind = || {
            let why = format!(
                "queue {:?} has used up its share of the memory, and waits for its consumers",
                name.as_str()
            );
            let refusal = Some(Refusal { reason: BEHIND, retry_after: Duration::from_millis(50) });
            Error { refusal, ..Fault::Unavailable(why.into()).into() }
        };
        taken.map_or_else(
            |error| vec![Err(error); count],
            |taken| taken.into_iter().map(|of| of.ok_or_else(behind)).collect(),
        )
    }

    async fn store_there(
        &self,
        node: u32,
        name: &QueueName,
        publish: Question,
    ) -> Result<Vec<Option<bool>>, Error> {
        let host = self.host(name).filter(|host| host.node == node);
        if let Some(taken) = self.nodes.ask(node, name, publish).await? {
            return Ok(taken);
        } else if let Some(host) = host {
            // Or a node that has only paused would go on with a queue that lacks confirmed messages.
            Box::pin(self.remove_lost(name, host)).await?;
        }
        Err(Fault::NoQueue(name.clone()).into())
    }

    /// Removes the flags of a queue in memory that its host has lost. False if they are those of a stored queue, which stays.
    pub(crate) async fn remove_lost(&self, name: &QueueName, host: Host) -> Result<bool, Error> {
        self.service.catch_up().await?;
        let Some(flags) = self.flags(name).filter(|flags| flags.host == Some(host)) else {
            return Ok(true);
        };
        if !flags.in_memory {
            return Ok(false);
        }
        match self.own.change_routing(Change::DeleteQueue(name.clone(), host)).await {
            Err(RoutingRefusal::Other(error)) => Err(error),
            _ => Ok(true),
        }
    }

    /// Of two consumers that join on different nodes at once, at least one sees the other.
    pub(crate) async fn join(
        &self,
        name: &QueueName,
        is_exclusive: bool,
    ) -> Result<Place, Exception> {
        let conflicts = |of: Usage| of.consumers > 0 && (is_exclusive || of.has_exclusive_consumer);
        if let Some(place) = self.join_here(name, is_exclusive) {
            if !conflicts(self.usage_elsewhere(name).await) {
                return Ok(place);
            }
            self.vacate(name, place);
        }
        let name = name.as_str();
        Err(ACCESS_REFUSED.because(format_args!(
            "queue {name:?} already has a consumer, and an exclusive consumer must be the only one"
        )))
    }

    /// On all other nodes together. Nobody else can use a queue whose owner is here.
    pub(crate) async fn usage_elsewhere(&self, name: &QueueName) -> Usage {
        let unused = Usage::idle_for(Duration::MAX);
        if self.owner(name).is_some() {
            return unused;
        }
        let if_silent =
            |silence: Duration| Some(Usage::idle_for(silence.saturating_sub(SILENCE_MAX)));
        let answers = self.nodes.ask_each(name, Question::Usage, if_silent).await;
        answers.into_iter().map(Option::unwrap_or_default).fold(unused, Usage::and)
    }

    pub(crate) async fn usage(&self, name: &QueueName) -> Usage {
        let elsewhere = self.usage_elsewhere(name).await;
        self.usage_here(name).and(elsewhere)
    }

    /// The full queues for which the acks of a queue wait on any node, directly or through others.
    pub(crate) async fn awaited_by(&self, name: QueueName) -> Vec<QueueName> {
        let (mut found, mut open) = (BTreeSet::new(), vec![name]);
        while let Some(name) = open.pop() {
            let answers = self.nodes.ask_all::<Vec<QueueName>>(&name, Question::WaitsFor).await;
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
                self.nodes.ask::<Usage>(node, name, Question::Usage).await?.and_then(|of| of.ready)
            }
        })
    }

    /// False for a queue in memory that has ready messages. An empty one counts as deleted from now on.
    pub(crate) async fn close_if_empty(&self, name: &QueueName) -> Result<bool, Error> {
        Ok(match self.site(name) {
            Site::Stored => true,
            Site::Here(memory) => memory.close_if_empty(),
            Site::There(node) if self.service.has(Feature::DeletingIfEmpty).await => {
                self.nodes.ask(node, name, Question::DeleteIfEmpty).await?.unwrap_or(true)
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
            (Some(node), _) => self
                .nodes
                .ask::<()>(*node, name, Question::Settle(settlement, receipts))
                .await
                .map(drop),
            (None, Settlement::As(verb)) => {
                self.own.settle(name, Settle::new(verb, receipts)).await.map(drop)
            }
            (None, Settlement::Unsent) => {
                let least = Duration::from_millis(1);
                self.own
                    .settle(name, Settle::holding(receipts, Some(HoldScope::Queue), least))
                    .await
                    .map(drop)
            }
        }
    }
}
