//! The node and its cluster: shown and changed. What only shows works without a majority, when an operator needs it most.

use super::{Caller, Error, ErrorKind, HistoryResponse, IfMatch, Operation, metrics};
use crate::access::{Grant, Secret, Token};
use crate::api::{FaultKind, Rates, Setting};
use crate::broker::{BrokerStats, ClusterChange, ClusterView, Section};
use crate::machine::Usage;
use crate::task::spawn_blocking;
use plimsoll::{Limits, Node, Pressure};
use serde_json::Value;
use siphasher::sip::SipHasher13;
use std::sync::Arc;

/// How a node is.
#[derive(Debug)]
pub struct NodeState {
    /// Of each data directory.
    pub pressures: Vec<Pressure>,
    /// What the broker did since its start.
    pub stats: BrokerStats,
    /// What the machine and this process use.
    pub usage: Usage,
}

/// The revision of the limits, for [`IfMatch`]. It is the same for the same limits.
#[must_use]
pub fn limits_tag(limits: &Limits) -> String {
    let text = serde_json::to_vec(limits).unwrap_or_default();
    format!("{:016x}", SipHasher13::new().hash(&text))
}

/// All of these fail as [`Caller::check`] does, and those that change something as the [broker](crate::broker::Broker) does.
impl Caller {
    /// Levels, space, memory and counters.
    pub async fn node(&self) -> Result<NodeState, Error> {
        self.check(Operation::ShowNode, None)?;
        let usage = self.service.usage().await;
        let pressures = self.broker().nodes().iter().map(Node::pressure).collect();
        Ok(NodeState { pressures, stats: self.broker().stats(), usage })
    }

    /// The last ten minutes of the node, after this time in Unix milliseconds.
    pub fn node_history(&self, after: Option<u64>) -> Result<HistoryResponse, Error> {
        self.check(Operation::ShowNode, None)?;
        Ok(HistoryResponse {
            since_ms: self.service.started_ms(),
            ..self.service.history.after(after)
        })
    }

    /// The same of the last day.
    pub fn node_day(&self, after: Option<u64>) -> Result<HistoryResponse, Error> {
        self.check(Operation::ShowNode, None)?;
        Ok(HistoryResponse {
            since_ms: self.service.started_ms(),
            ..self.service.history.day_after(after)
        })
    }

    /// Numbers in Prometheus's text format, with the queues whose names begin with `prefix` if one is given.
    pub async fn metrics(&self, prefix: Option<&str>) -> Result<String, Error> {
        self.check(Operation::Monitor, None)?;
        Ok(metrics::text(&self.service, self.grant(), prefix).await)
    }

    /// The settings in force, each with its source.
    pub fn settings(&self) -> Result<Vec<Setting>, Error> {
        self.check(Operation::Administer, None)?;
        let mut settings = self.service.options.settings.clone();
        for changed in self.broker().changed_limits() {
            match settings.iter_mut().find(|setting| setting.name == changed.name) {
                Some(setting) => *setting = changed,
                None => settings.push(changed),
            }
        }
        Ok(settings)
    }

    /// The storage's limits.
    pub fn limits(&self) -> Result<Limits, Error> {
        self.check(Operation::ShowNode, None)?;
        Ok(self.broker().limits())
    }

    /// Changes them by a JSON merge patch. With `persist` that outlasts restarts.
    pub async fn change_limits(
        &self,
        patch: Value,
        persist: bool,
        wanted: Option<IfMatch>,
    ) -> Result<Limits, Error> {
        self.check_serving(Operation::Administer).await?;
        let (one_at_a_time, broker) = (self.service.limits.lock().await, self.broker().clone());
        if wanted.is_some_and(|wanted| !wanted.holds(&limits_tag(&broker.limits()))) {
            let said = "If-Match does not name the current ETag of the limits";
            return Err(Error::new(ErrorKind::Fault(FaultKind::OtherRevision), said));
        }
        let actor = self.actor();
        let limits = if persist {
            actor.does(broker.keep_limits(patch)).await?
        } else if broker.cluster().is_some() {
            actor.does(broker.change_on_all_nodes(Section::Limits, patch)).await?;
            broker.limits()
        } else {
            // Locks of the pool, under which others call the disk: not on a thread of the runtime.
            let change = move || actor.does_blocking(|| broker.change_limits(&patch));
            let changed = spawn_blocking(change).await;
            let said = "internal error; the limits may have been changed";
            changed.map_err(|_| Error::new(ErrorKind::Internal, said))??
        };
        drop(one_at_a_time);
        self.let_peers_catch_up().await;
        Ok(limits)
    }

    /// The rates in force.
    pub async fn rates(&self) -> Result<Rates, Error> {
        self.check_serving(Operation::ShowNode).await?;
        Ok(self.broker().rates())
    }

    /// At most `limit` of the tenants whose names contain `text`.
    pub async fn tenants(&self, text: &str, limit: usize) -> Result<super::Tenants, Error> {
        self.check_serving(Operation::ShowNode).await?;
        Ok(self.broker().limiter().tenants(text, limit))
    }

    /// Changes the rates by a JSON merge patch. With `persist` that outlasts restarts.
    pub async fn change_rates(&self, patch: Value, persist: bool) -> Result<Rates, Error> {
        self.patch_rates(patch, persist, false).await.map(Arc::unwrap_or_clone)
    }

    /// The same without a copy. If it `is_brief`, the result has only the tenants that the patch names.
    pub async fn patch_rates(
        &self,
        patch: Value,
        persist: bool,
        is_brief: bool,
    ) -> Result<Arc<Rates>, Error> {
        self.check_serving(Operation::Administer).await?;
        let (broker, actor) = (self.broker(), self.actor());
        if persist {
            actor.does(broker.keep(Section::Rates, patch.clone())).await?;
        } else if broker.cluster().is_some() {
            actor.does(broker.change_on_all_nodes(Section::Rates, patch.clone())).await?;
        } else {
            actor.does_blocking(|| broker.change_own_rates(&patch))?;
        }
        let mut rates = broker.limiter().rates();
        if is_brief {
            let named = patch["tenants"].as_object().into_iter().flatten();
            rates = rates.part(Some(&Vec::from_iter(named.map(|(name, _)| name.as_str())))).into();
        }
        self.let_peers_catch_up().await;
        Ok(rates)
    }

    /// The stored tokens, the oldest first.
    pub async fn tokens(&self) -> Result<Vec<Token>, Error> {
        self.check_serving(Operation::Administer).await?;
        Ok(self.broker().tokens())
    }

    /// Creates a token. Also says whether it is the first, from which on every client needs one.
    pub async fn create_token(&self, grant: Grant) -> Result<(Token, Secret, bool), Error> {
        self.check_serving(Operation::Administer).await?;
        let is_first = !self.service.needs_tokens();
        let (token, secret) = self.actor().does(self.broker().create_token(grant)).await?;
        if is_first {
            self.await_peers().await
        } else {
            self.let_peers_catch_up().await
        }
        Ok((token, secret, is_first))
    }

    /// Ends a token, with its sessions and open requests.
    pub async fn revoke_token(&self, id: &str) -> Result<Token, Error> {
        self.check_serving(Operation::Administer).await?;
        let revoked = self.actor().does(self.broker().revoke_token(id)).await?;
        // Also before a 404, which answers the repeat of a revocation whose outcome was unknown.
        self.await_peers().await;
        // Without the id: it may be the text of a token by mistake.
        revoked.ok_or_else(|| Error::new(ErrorKind::NoToken, "no token has this id"))
    }

    /// The cluster, as this node sees it.
    pub async fn cluster(&self) -> Result<ClusterView, Error> {
        self.check(Operation::ShowNode, None)?;
        Ok(self.cluster_view().await)
    }

    /// Returns the cluster when it has agreed to a change. Replicas move afterwards.
    pub async fn change_cluster(&self, change: ClusterChange) -> Result<ClusterView, Error> {
        self.check_serving(Operation::Administer).await?;
        match change {
            ClusterChange::Leave(node) => self.cluster_view().await.check_leave(node)?,
            ClusterChange::Move { shard, to, .. } => {
                self.cluster_view().await.check_move(shard, to)?;
            }
            ClusterChange::Drain(_) | ClusterChange::Activate(_) => {}
        }
        self.actor().does(self.broker().change_cluster(change)).await?;
        Ok(self.cluster_view().await)
    }
}
