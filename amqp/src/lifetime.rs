//! Queues that are deleted without being asked: with their owner, their last consumer, their time, or their node.

use crate::arguments::Asked;
use crate::dead_letters::Letters;
use crate::deletion::POLL;
use crate::exception::{FORCED, is_no_queue};
use crate::link::Link;
use crate::marks::{Mark, Marked};
use crate::nodes::{CUT_OFF_MAX, Question, SILENCE_MAX, Usage};
use crate::queues::{Place, Queues, Site};
use plimsoll_broker_core::api::Fault;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Change, Host, QueueFlags};
use plimsoll_broker_core::service::{Error, RoutingRefusal};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Between two questions to other nodes, and two looks at the cluster.
const AGAIN: Duration = Duration::from_secs(1);
/// So often all queues of a cluster are looked at though nothing has changed, because a deletion may have failed.
const ALL_EVERY: u32 = 60;

impl Queues {
    /// Whether a queue exists. One that has ended with its host is removed first. A silent host keeps an exclusive queue, unless
    /// its name `is_wanted` for a new one.
    pub(crate) async fn exists(
        self: &Arc<Self>,
        name: &QueueName,
        is_wanted: bool,
    ) -> Result<bool, Error> {
        self.drop_if_replaced(name);
        if self.memory(name).is_some() {
            return Ok(true);
        }
        let Some(host) = self.host(name) else {
            return Ok(self.service.has_queue(name) || self.ready_in_memory(name).await?.is_some());
        };
        let usage = match self.node == Some(host.node) {
            true => Some(self.usage_here(name)),
            false => self.ask::<Usage>(host.node, name, Question::Usage).await?,
        };
        // A host has its queue before the cluster hears of it.
        let is_kept = || !is_wanted && self.flags(name).is_some_and(|flags| flags.exclusive);
        if usage.map_or_else(is_kept, |of| of.host == Some(host)) {
            return Ok(true);
        }
        self.remove_orphan(name, host).await?;
        Ok(self.host(name).is_some() || self.service.has_queue(name))
    }

    pub(crate) async fn remove_orphan(
        self: &Arc<Self>,
        name: &QueueName,
        host: Host,
    ) -> Result<(), Error> {
        self.service.catch_up().await?;
        let Some(flags) = self.flags(name).filter(|of| of.host == Some(host)) else {
            return Ok(());
        };
        if flags.in_memory {
            return match self.own.change_routing(Change::DeleteQueue(name.clone(), host)).await {
                Err(RoutingRefusal::Other(error)) => Err(error),
                _ => Ok(()),
            };
        }
        if self.pass_on(name).await != Letters::Moved {
            return Err(Fault::Unavailable(
                "an earlier queue of this name still has dead letters to pass on".into(),
            )
            .into());
        }
        match self.own.delete(name, None).await {
            Err(error) if !is_no_queue(&error) => Err(error),
            _ => self.service.catch_up().await,
        }
    }

    /// Ends a queue whose owner has left. One in memory is gone at once.
    pub(crate) fn release(self: &Arc<Self>, name: QueueName, owner: Weak<Link>) {
        if self.delete_memory(&name).is_some() {
            return;
        }
        // It may have been deleted over HTTP, and be another queue by now.
        let host = self.usage_here(&name).host;
        let Some(flags) = self.flags(&name).filter(|flags| flags.exclusive && flags.host == host)
        else {
            return self.forget(&name);
        };
        let (queues, mut closing) = (Arc::clone(self), self.marks.set(&name, Mark::Closing));
        tokio::spawn(async move {
            // Its channels may still have rejections to write.
            let has_work = || {
                queues.has_letters(&name)
                    && owner.upgrade().is_some_and(|of| of.channels.load(Relaxed) > 0)
            };
            while has_work() && closing.age() < AGAIN {
                sleep(POLL).await;
            }
            let ownerless = queues.marks.set(&name, Mark::Ownerless);
            while ownerless.is_set() {
                if has_work() {
                    drop(closing);
                } else if queues.delete(&flags, closing).await {
                    break;
                }
                sleep(AGAIN).await;
                closing = queues.marks.set(&name, Mark::Closing);
            }
        });
    }

    pub(crate) async fn leave(self: &Arc<Self>, name: &QueueName, place: Place) {
        if !self.vacate(name, place) {
            return;
        }
        self.touch(name);
        let postponed = self.marks.set(name, Mark::Postponed);
        if !self.auto_delete(name, Some(&postponed)).await {
            let (queues, name) = (Arc::clone(self), name.clone());
            tokio::spawn(async move {
                sleep(AGAIN).await;
                while !queues.auto_delete(&name, Some(&postponed)).await
                    && !*queues.stopping.borrow()
                {
                    sleep(AGAIN).await;
                }
            });
        }
    }

    /// Deletes an auto-delete queue unless it has consumers. False if that must wait: for its dead letters, or for a node that may have
    /// consumers.
    async fn auto_delete(self: &Arc<Self>, name: &QueueName, postponed: Option<&Marked>) -> bool {
        let Some(flags) = self.flags(name).filter(|flags| flags.auto_delete) else { return true };
        let closing = self.marks.set(name, Mark::Closing);
        let elsewhere = self.usage_elsewhere(name).await;
        if elsewhere.consumers + self.usage_here(name).consumers > 0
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
        let Some(flags) = self.flags(name) else { return };
        if Asked(&flags).dead_letters().is_some() {
            self.dead_letters.watch(self);
        }
        if let Some(after) = Asked(&flags).expires() {
            self.set_expiry(name, Arc::clone(self).expire(name.clone(), after));
        }
    }

    /// Whether this node decides when a queue expires. The others only remember their last use of it.
    fn looks_after(&self, name: &QueueName) -> bool {
        match self.site(name) {
            Site::Stored => self.service.leads(name),
            Site::Here(_) => true,
            Site::There(_) => false,
        }
    }

    /// Deletes a queue if its time is over. Otherwise says when to look again, unless that is up to another task.
    async fn try_expiry(self: &Arc<Self>, name: &QueueName, after: Duration) -> Option<Duration> {
        // It may have been deleted over HTTP, and be another queue by now.
        let flags = self.flags(name).filter(|of| Asked(of).expires().is_some())?;
        if !self.looks_after(name) || self.usage_here(name).consumers > 0 {
            return None;
        }
        let closing = self.marks.set(name, Mark::Closing);
        let usage = self.usage(name).await;
        if usage.consumers > 0 || usage.idle.is_zero() {
            return Some(after.max(AGAIN));
        } else if usage.idle < after {
            return Some(after - usage.idle);
        }
        let has_messages = async || {
            self.own.show(name).await.map_or(true, |of| {
                let counts = of.view.summary.counts;
                counts.ready + counts.delayed + counts.in_flight > 0
            })
        };
        if Asked(&flags).outlives_messages() && has_messages().await {
            return Some(AGAIN);
        }
        // A use of the queue aborts this task, and must not end the mark while the deletion goes on.
        let queues = Arc::clone(self);
        let is_done = tokio::spawn(async move { queues.delete(&flags, closing).await }).await;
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
        self.end_expiry(&name);
    }

    /// Looks after queues that were declared in an earlier run, on another node, or not over AMQP.
    pub(crate) fn adopt(self: &Arc<Self>) {
        self.drop_replaced();
        let all = self.service.topology(|topology| {
            let read = |(name, flags): (&QueueName, &QueueFlags)| {
                let has_work =
                    Asked(flags).expires().is_some() || Asked(flags).dead_letters().is_some();
                (has_work || flags.exclusive || flags.in_memory)
                    .then(|| (name.clone(), flags.host, flags.exclusive))
            };
            Vec::from_iter(topology.queues().filter_map(read))
        });
        let (living, mut orphans) = (self.living_nodes(), Vec::new());
        let is_orphan = |name: &QueueName, host: Host| match self.node == Some(host.node) {
            true => self.usage_here(name).host != Some(host),
            false => !living.contains(&host.node),
        };
        for (name, host, is_exclusive) in all {
            match host {
                Some(host) if is_orphan(&name, host) => orphans.push((name, host)),
                _ if !self.looks_after(&name) => {}
                // Its connection has ended with an earlier run of the broker.
                None if is_exclusive && self.owner(&name).is_none() => {
                    self.release(name, Weak::new())
                }
                _ if self.lacks_expiry(&name) => self.touch(&name),
                _ => {}
            }
        }
        // Each removal is a change that leads here again.
        let Ok(only_one) = Arc::clone(&self.removing).try_lock_owned() else { return };
        let queues = Arc::clone(self);
        tokio::spawn(async move {
            for (name, host) in orphans {
                if let Err(error) = queues.remove_orphan(&name, host).await {
                    tracing::debug!(queue = %name, %error, "a queue whose node is gone cannot be deleted yet");
                }
            }
            drop(only_one);
        });
    }

    /// Follows the cluster until the server stops.
    pub(crate) async fn follow(self: Arc<Self>) {
        let (mut seen, mut led, mut cut_off) = (None, Vec::new(), Duration::ZERO);
        for round in (1..=ALL_EVERY).cycle() {
            sleep(AGAIN).await;
            if let Err(error) = self.service.check_ready() {
                // Other nodes are about to take its clients for gone.
                cut_off += AGAIN;
                if cut_off >= CUT_OFF_MAX {
                    self.all_links()
                        .iter()
                        .for_each(|link| link.fail(&FORCED.because(&error), (0, 0)));
                }
                continue;
            }
            cut_off = Duration::ZERO;
            self.check_priorities().await;
            let now =
                (self.service.topology_revision(), self.living_nodes(), self.service.led_shards());
            if round == ALL_EVERY || seen.as_ref() != Some(&now) {
                self.adopt();
            }
            if now.2.iter().any(|shard| !led.contains(shard)) {
                crate::dead_letters::wake_all(&self);
            }
            led.clone_from(&now.2);
            seen = Some(now);
            if round == ALL_EVERY {
                // Their last consumer may have ended with its node.
                for name in self.consumed_from_elsewhere() {
                    let queues = Arc::clone(&self);
                    tokio::spawn(async move { queues.auto_delete(&name, None).await });
                }
            }
        }
    }

    /// The other nodes that may have clients.
    fn living_nodes(&self) -> Vec<u32> {
        let others = self.service.other_nodes().into_iter();
        others
            .filter(|(_, silence)| silence.is_none_or(|of| of < SILENCE_MAX))
            .map(|of| of.0)
            .collect()
    }
}
