//! Queues that are deleted without being asked: with their owner, their last consumer, their time, or their node.
//!
//! Whoever deletes first marks the queue as closing, and then asks all nodes for its last use. Whoever declares first notes that use, and
//! then asks all nodes for the mark. So at least one sees the other.

use crate::arguments::Asked;
use crate::dead_letters::DeadLetters;
use crate::exception::{is_no_queue, is_passing};
use crate::marks::{Mark, Marked};
use crate::nodes::{Question, Usage};
use crate::queues::{POLL, Place, Queues, Site};
use futures_util::future::join_all;
use plimsoll_broker_core::api::{Fault, Letters};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Host, QueueFlags};
use plimsoll_broker_core::service::{Dropped, Error};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Between two tries at a deletion.
const AGAIN: Duration = Duration::from_secs(1);
/// In a cluster, a decision to delete holds for so long. A declaration waits as long for a node that does not answer.
const DECISION_MAX: Duration = Duration::from_millis(2_500);

#[derive(Debug)]
pub(crate) struct Lifetimes {
    queues: Arc<Queues>,
    dead_letters: Arc<DeadLetters>,
    /// Held while the queues of nodes that have gone are removed.
    removing: Arc<tokio::sync::Mutex<()>>,
}

impl Lifetimes {
    pub(crate) fn new(queues: Arc<Queues>, dead_letters: Arc<DeadLetters>) -> Self {
        Self { queues, dead_letters, removing: Arc::default() }
    }

    /// Whether a queue exists. One that has ended with its host is removed first. A silent host keeps an exclusive queue, unless
    /// its name `is_wanted` for a new one.
    pub(crate) async fn exists(&self, name: &QueueName, is_wanted: bool) -> Result<bool, Error> {
        self.queues.drop_if_replaced(name);
        if self.queues.memory(name).is_some() {
            return Ok(true);
        }
        let Some(host) = self.queues.host(name) else {
            return Ok(self.queues.service.has_queue(name)
                || self.queues.ready_in_memory(name).await?.is_some());
        };
        let usage = match self.queues.node == Some(host.node) {
            true => Some(self.queues.usage_here(name)),
            false => self.queues.nodes.ask::<Usage>(host.node, name, Question::Usage).await?,
        };
        // A host has its queue before the cluster hears of it.
        let is_kept = || !is_wanted && self.queues.flags(name).is_some_and(|flags| flags.exclusive);
        if usage.map_or_else(is_kept, |of| of.host == Some(host)) {
            return Ok(true);
        }
        self.remove_orphan(name, host).await?;
        Ok(self.queues.host(name).is_some() || self.queues.service.has_queue(name))
    }

    async fn remove_orphan(&self, name: &QueueName, host: Host) -> Result<(), Error> {
        if self.queues.remove_lost(name, host).await? {
            return Ok(());
        }
        if self.dead_letters.pass_on(name).await != Letters::Moved {
            return Err(Fault::Unavailable(
                "an earlier queue of this name still has dead letters to pass on".into(),
            )
            .into());
        }
        match self.queues.own.delete(name, None).await {
            Err(error) if !is_no_queue(&error) => Err(error),
            _ => self.queues.service.catch_up().await,
        }
    }

    /// Ends a queue whose owner has left. One in memory is gone at once. `channels` counts those that the owner has open.
    pub(crate) fn release(self: &Arc<Self>, name: QueueName, channels: Weak<AtomicU64>) {
        if self.queues.delete_memory(&name).is_some() {
            return;
        }
        // It may have been deleted over HTTP, and be another queue by now.
        let host = self.queues.usage_here(&name).host;
        let Some(flags) =
            self.queues.flags(&name).filter(|flags| flags.exclusive && flags.host == host)
        else {
            return self.queues.forget(&name);
        };
        let (this, mut closing) = (Arc::clone(self), self.queues.marks.set(&name, Mark::Closing));
        tokio::spawn(async move {
            let queues = &this.queues;
            // Its channels may still have rejections to write.
            let has_work = || {
                queues.has_letters(&name)
                    && channels.upgrade().is_some_and(|open| open.load(Relaxed) > 0)
            };
            while has_work() && closing.age() < AGAIN {
                sleep(POLL).await;
            }
            let ownerless = queues.marks.set(&name, Mark::Ownerless);
            while ownerless.is_set() {
                if has_work() {
                    drop(closing);
                } else if this.delete(&flags, closing).await {
                    break;
                }
                sleep(AGAIN).await;
                closing = queues.marks.set(&name, Mark::Closing);
            }
        });
    }

    pub(crate) async fn leave(self: &Arc<Self>, name: &QueueName, place: Place) {
        if !self.queues.vacate(name, place) {
            return;
        }
        self.touch(name);
        let postponed = self.queues.marks.set(name, Mark::Postponed);
        if !self.auto_delete(name, Some(&postponed)).await {
            let (this, name) = (Arc::clone(self), name.clone());
            tokio::spawn(async move {
                sleep(AGAIN).await;
                while !this.auto_delete(&name, Some(&postponed)).await
                    && !*this.queues.stopping.borrow()
                {
                    sleep(AGAIN).await;
                }
            });
        }
    }

    /// Deletes an auto-delete queue unless it has consumers. False if that must wait: for its dead letters, or for a node that may have
    /// consumers.
    pub(crate) async fn auto_delete(&self, name: &QueueName, postponed: Option<&Marked>) -> bool {
        let Some(flags) = self.queues.flags(name).filter(|flags| flags.auto_delete) else {
            return true;
        };
        let closing = self.queues.marks.set(name, Mark::Closing);
        let elsewhere = self.queues.usage_elsewhere(name).await;
        if elsewhere.consumers + self.queues.usage_here(name).consumers > 0
            || postponed.is_some_and(|of| !of.is_set())
        {
            return true;
        } else if elsewhere.idle.is_zero() && !flags.in_memory {
            return false;
        }
        self.delete(&flags, closing).await
    }

    /// A queue was declared or used. The time until it expires begins again.
    pub(crate) fn touch(self: &Arc<Self>, name: &QueueName) {
        let Some(flags) = self.queues.flags(name) else { return };
        if let Some(after) = Asked(&flags).expires() {
            self.queues.set_expiry(name, Arc::clone(self).expire(name.clone(), after));
        }
    }

    /// Whether this node decides when a queue expires. The others only remember their last use of it.
    fn looks_after(&self, name: &QueueName) -> bool {
        match self.queues.site(name) {
            Site::Stored => self.queues.service.leads(name),
            Site::Here(_) => true,
            Site::There(_) => false,
        }
    }

    /// Deletes a queue if its time is over. Otherwise says when to look again, unless that is up to another task.
    async fn try_expiry(self: &Arc<Self>, name: &QueueName, after: Duration) -> Option<Duration> {
        // It may have been deleted over HTTP, and be another queue by now.
        let flags = self.queues.flags(name).filter(|of| Asked(of).expires().is_some())?;
        if !self.looks_after(name) || self.queues.usage_here(name).consumers > 0 {
            return None;
        }
        let closing = self.queues.marks.set(name, Mark::Closing);
        let usage = self.queues.usage(name).await;
        if usage.consumers > 0 || usage.idle.is_zero() {
            return Some(after.max(AGAIN));
        } else if usage.idle < after {
            return Some(after - usage.idle);
        }
        let has_messages = async || {
            self.queues.own.show(name).await.map_or(true, |of| {
                let counts = of.view.summary.counts;
                counts.ready + counts.delayed + counts.in_flight > 0
            })
        };
        if Asked(&flags).outlives_messages() && has_messages().await {
            return Some(AGAIN);
        }
        // A use of the queue aborts this task, and must not end the mark while the deletion goes on.
        let this = Arc::clone(self);
        let is_done = tokio::spawn(async move { this.delete(&flags, closing).await }).await;
        matches!(is_done, Ok(false)).then_some(AGAIN)
    }

    async fn expire(self: Arc<Self>, name: QueueName, after: Duration) {
        let mut next = Some(after);
        while let Some(left) = next {
            let due = Instant::now() + left;
            sleep(left).await;
            // After a stall, what clients have sent meanwhile comes first.
            sleep(due.elapsed().min(AGAIN)).await;
            next = Box::pin(self.try_expiry(&name, after)).await;
        }
        self.queues.end_expiry(&name);
    }

    /// Looks after queues that were declared in an earlier run, on another node, or not over AMQP.
    pub(crate) fn adopt(self: &Arc<Self>) {
        self.queues.drop_replaced();
        let all = self.queues.service.topology(|topology| {
            let read = |(name, flags): (&QueueName, &QueueFlags)| {
                (Asked(flags).expires().is_some() || flags.exclusive || flags.in_memory)
                    .then(|| (name.clone(), flags.host, flags.exclusive))
            };
            Vec::from_iter(topology.queues().filter_map(read))
        });
        let (living, mut orphans) = (self.queues.nodes.living(), Vec::new());
        let is_orphan = |name: &QueueName, host: Host| match self.queues.node == Some(host.node) {
            true => self.queues.usage_here(name).host != Some(host),
            false => !living.contains(&host.node),
        };
        for (name, host, is_exclusive) in all {
            match host {
                Some(host) if is_orphan(&name, host) => orphans.push((name, host)),
                _ if !self.looks_after(&name) => {}
                // Its connection has ended with an earlier run of the broker.
                None if is_exclusive && self.queues.owner(&name).is_none() => {
                    self.release(name, Weak::new())
                }
                _ if self.queues.lacks_expiry(&name) => self.touch(&name),
                _ => {}
            }
        }
        // Each removal is a change that leads here again.
        let Ok(only_one) = Arc::clone(&self.removing).try_lock_owned() else { return };
        let this = Arc::clone(self);
        tokio::spawn(async move {
            for (name, host) in orphans {
                if let Err(error) = this.remove_orphan(&name, host).await {
                    tracing::debug!(queue = %name, %error, "a queue whose node is gone cannot be deleted yet");
                }
            }
            drop(only_one);
        });
    }

    /// Waits while this node may be deleting a queue.
    pub(crate) async fn finish_closing(&self, name: &QueueName) {
        while self.queues.marks.has(name, Mark::Closing) {
            sleep(POLL).await;
        }
    }

    /// Notes a declaration, and waits for deletions that have missed it. If the queue exists after this, it stays.
    pub(crate) async fn keep(self: &Arc<Self>, name: &QueueName, is_passive: bool) -> Usage {
        let (begun, mut is_told) = (Instant::now(), is_passive);
        let may_go =
            |of: QueueFlags| !of.in_memory && (of.auto_delete || Asked(&of).expires().is_some());
        loop {
            self.touch(name);
            let usage = self.queues.usage(name).await;
            let is_unsure = usage.idle.is_zero()
                && begun.elapsed() < DECISION_MAX
                && self.queues.flags(name).is_some_and(may_go);
            if usage.is_postponed && !std::mem::replace(&mut is_told, true) {
                self.queues.marks.clear(name, Mark::Postponed);
                let tell = |(node, _)| self.queues.nodes.ask::<()>(node, name, Question::Keep);
                let _ = timeout(
                    DECISION_MAX,
                    join_all(self.queues.service.other_nodes().into_iter().map(tell)),
                )
                .await;
            } else if usage.is_closing || is_unsure {
                sleep(POLL).await;
            } else {
                return usage;
            }
        }
    }

    /// `flags` are those by which that was decided. False if it has to be decided again later.
    async fn delete(&self, flags: &QueueFlags, closing: Marked) -> bool {
        let name = closing.queue();
        let is_done = match self.queues.site(name) {
            // Another queue has taken its name meanwhile.
            _ if self.queues.flags(name).as_ref() != Some(flags) => return true,
            Site::Stored if flags.in_memory => return true,
            Site::Here(_) => {
                self.queues.delete_memory(name);
                return true;
            }
            // Consumers that leave because the broker stops will be back.
            _ if *self.queues.stopping.borrow() => return true,
            Site::There(node) => {
                self.queues.nodes.ask::<u64>(node, name, Question::Delete).await.map(|_| true)
            }
            Site::Stored => self.delete_stored(flags, &closing).await,
        };
        let is_done = is_done.unwrap_or_else(|error| {
            tracing::debug!(queue = %name, %error, "an unused queue was not deleted");
            !is_passing(&error)
        });
        if is_done {
            self.queues.forget(name);
        }
        is_done
    }

    async fn delete_stored(&self, flags: &QueueFlags, closing: &Marked) -> Result<bool, Error> {
        let name = closing.queue();
        // A restore needs all its queues to the end.
        if self.queues.own.show(name).await?.view.settings.restoring.is_some() {
            return Ok(true);
        } else if self.dead_letters.pass_on(name).await != Letters::Moved
            || self.queues.flags(name).as_ref() != Some(flags)
            || self.queues.node.is_some() && closing.age() >= DECISION_MAX
        {
            return Ok(false);
        }
        let left = self.queues.own.delete(name, None).await?.0.messages;
        self.queues.service.note_dropped(
            Dropped::QueueDeleted,
            left.ready + left.delayed + left.in_flight + left.dead,
        );
        Ok(true)
    }
}
