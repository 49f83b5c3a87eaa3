//! Queues that are deleted without being asked: with their owner, their last consumer, their time, or their node.

use crate::arguments::Asked;
use crate::exception::{FORCED, is_no_queue};
use crate::nodes::{CUT_OFF_MAX, Question, SILENCE_MAX, Usage};
use crate::queues::{Place, Queues, Site};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::{Change, Host, QueueFlags};
use plimsoll_broker_core::service::{Error, RoutingRefusal};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Between two questions to other nodes, and two looks at the cluster.
const AGAIN: Duration = Duration::from_secs(1);
/// So often all queues of a cluster are looked at though nothing has changed, because a deletion may have failed.
const ALL_EVERY: u32 = 60;

impl Queues {
    /// Whether a queue exists. One that has ended with its host is removed first. A silent host keeps an exclusive queue, unless
    /// its name `is_wanted` for a new one.
    pub(crate) async fn exists(&self, name: &QueueName, is_wanted: bool) -> Result<bool, Error> {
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

    pub(crate) async fn remove_orphan(&self, name: &QueueName, host: Host) -> Result<(), Error> {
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
        match self.own.delete(name, None).await {
            Err(error) if !is_no_queue(&error) => Err(error),
            _ => self.service.catch_up().await,
        }
    }

    /// Ends a queue whose owner has left. One in memory is gone at once.
    pub(crate) fn release(self: &Arc<Self>, name: QueueName) {
        if self.delete_memory(&name).is_some() {
            return;
        }
        // It may have been deleted over HTTP, and be another queue by now.
        let host = self.usage_here(&name).host;
        let Some(flags) = self.flags(&name).filter(|flags| flags.exclusive && flags.host == host)
        else {
            return self.forget(&name);
        };
        let queues = Arc::clone(self);
        tokio::spawn(async move { queues.delete(&name, &flags).await });
    }

    /// `flags` are those by which that was decided.
    async fn delete(&self, name: &QueueName, flags: &QueueFlags) {
        let is_same = || self.flags(name).as_ref() == Some(flags);
        let deleted = match self.site(name) {
            // Another queue has taken its name meanwhile.
            _ if !is_same() => return,
            Site::Stored if flags.in_memory => return,
            Site::Here(_) => {
                self.delete_memory(name);
                return;
            }
            // Consumers that leave because the broker stops will be back.
            _ if *self.stopping.borrow() => return,
            Site::There(node) => self.ask::<u64>(node, name, Question::Delete).await.map(drop),
            // A restore needs all its queues to the end.
            Site::Stored => match self.own.show(name).await {
                Ok(of) if of.view.settings.restoring.is_none() && is_same() => {
                    self.own.delete(name, None).await.map(drop)
                }
                shown => shown.map(drop),
            },
        };
        if let Err(error) = deleted {
            tracing::debug!(queue = %name, %error, "an unused queue was not deleted");
        }
        self.forget(name);
    }

    pub(crate) async fn leave(self: &Arc<Self>, name: &QueueName, place: Place) {
        if !self.vacate(name, place) {
            return;
        }
        self.touch(name);
        if !self.auto_delete(name).await {
            let (queues, name) = (Arc::clone(self), name.clone());
            tokio::spawn(async move {
                sleep(AGAIN).await;
                while !queues.auto_delete(&name).await && !*queues.stopping.borrow() {
                    sleep(AGAIN).await;
                }
            });
        }
    }

    /// Deletes an auto-delete queue unless it has consumers. False if it is stored, and a node that may have some has not answered.
    async fn auto_delete(&self, name: &QueueName) -> bool {
        let Some(flags) = self.flags(name).filter(|flags| flags.auto_delete) else { return true };
        let elsewhere = self.usage_elsewhere(name).await;
        if elsewhere.consumers + self.usage_here(name).consumers > 0 {
            return true;
        } else if elsewhere.idle.is_zero() && !flags.in_memory {
            return false;
        }
        self.delete(name, &flags).await;
        true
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

    /// Ends with the queue's flags if it is to be deleted.
    async fn expired(&self, name: &QueueName, after: Duration) -> Option<QueueFlags> {
        let mut left = after;
        loop {
            sleep(left).await;
            // It may have been deleted over HTTP, and be another queue by now.
            let flags = self.flags(name).filter(|of| Asked(of).expires().is_some())?;
            if !self.looks_after(name) || self.usage_here(name).consumers > 0 {
                return None;
            }
            let usage = self.usage(name).await;
            let has_letters =
                Asked(&flags).dead_letters().is_some() && self.dead_letters.is_moving(name);
            left = match after.saturating_sub(usage.idle) {
                _ if usage.consumers > 0 || usage.idle.is_zero() => after.max(AGAIN),
                Duration::ZERO if has_letters => Duration::from_millis(100),
                Duration::ZERO => return Some(flags),
                left => left,
            };
        }
    }

    async fn expire(self: Arc<Self>, name: QueueName, after: Duration) {
        let expired = self.expired(&name, after).await;
        self.end_expiry(&name);
        if let Some(flags) = expired {
            self.delete(&name, &flags).await;
        }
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
                None if is_exclusive && self.owner(&name).is_none() => self.release(name),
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
                    tracing::debug!(queue = %name, %error, "a queue whose node has gone stays for now");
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
                    tokio::spawn(async move { queues.auto_delete(&name).await });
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
