//! Declarations and deletions of queues.

use super::{Store, Unchanged};
use crate::api::{
    Counts, Declared, Deleted, Fault, Feature, Ignored, Position, QueueId, QueueSettings,
    QueueThrottle, RESTORING,
};
use crate::audit::{Action, counted};
use crate::broker::owners::{Told, answered, ask, tell};
use crate::catalogue::{Catalogue, QueueMeta, Record};
use crate::name::QueueName;
use crate::owner::{Change, Command};
use crate::share;
use crate::state::memory::{LOG, QUEUE, of_settings};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a deletion keeps the catalogue while it asks whether its queue is empty.
const CLOSE_WAIT: Duration = Duration::from_secs(2);

/// Who declares a queue.
#[derive(Clone, Copy, Debug)]
pub(in crate::broker) enum Declarer {
    /// With the length of its token's prefix, which the queue's name begins with. None if it is no tenant.
    Client(Option<usize>),
    /// With the shard for a new queue of a cluster, if one was named.
    Restore(Option<u8>),
}

impl Store {
    /// Loads a new script once. The queue's present script passes, so that a program without scripts can change other settings.
    pub(in crate::broker) async fn check_script(
        &self,
        name: &QueueName,
        settings: &QueueSettings,
    ) -> Result<(), Fault> {
        let Some(source) = &settings.on_enqueue else { return Ok(()) };
        settings.check().map_err(|error| Fault::Invalid(error.to_string().into()))?;
        match self.registry.find(name).ok().and_then(|listed| listed.script()) {
            Some(script) if script.source() == source => Ok(()),
            _ => self.registry.scripts.check(source).await,
        }
    }

    /// Refuses new throttles of a queue's settings that conflict with its sessions', or with other queues'.
    async fn check_throttles(
        &self,
        catalogue: &Catalogue,
        (id, name): (QueueId, &QueueName),
        settings: &QueueSettings,
    ) -> Result<(), Unchanged> {
        let old = catalogue.get_id(id).map_or(&[][..], |queue| &queue.settings.throttles);
        if settings.throttles.iter().all(|throttle| old.contains(throttle)) {
            return Ok(());
        }
        let all = Vec::from_iter(settings.throttles.iter().map(QueueThrottle::throttle));
        self.grantor.ledger().check_settings(id, name, &all)?;
        match &self.cluster {
            Some(cluster) => Arc::clone(cluster).claim_all(catalogue, (id, name), &all).await,
            None => Ok(()),
        }
    }

    /// Refuses a new queue, or larger settings, that would need more `bytes` of memory than there are.
    fn check_memory(&self, name: &QueueName, bytes: u64, is_tenant: bool) -> Result<(), Fault> {
        let account = &self.registry.memory;
        let free = account.balance().free_for_queues(false);
        let may_have_share = is_tenant && share::room(account.limit() / 4, free) < bytes;
        let used = may_have_share.then(|| self.registry.tenant_memory(name, |state| state.queues));
        if used.flatten().map_or(free, |used| share::room(used, free)) >= bytes {
            return Ok(());
        }
        let why = "there is no memory for another queue, or for larger settings; delete or purge a queue, or raise the memory limit";
        Err(share::short_of_memory(why.to_owned()).into())
    }

    /// Lists a queue that is declared or changed. Its owner is told before anybody can ask for it, and in the order of the catalogue.
    pub(super) fn enlist(&self, meta: &QueueMeta) -> Result<Told<()>, Fault> {
        let owner = self.owners.of(meta)?;
        let told = tell(owner, |answer| Change::Declare(Box::new(meta.clone()), answer));
        self.registry.put(meta, owner);
        told
    }

    /// The same for a queue that is deleted.
    pub(super) fn unlist(&self, meta: &QueueMeta) -> Result<Told<Deleted>, Fault> {
        self.registry.remove(&meta.name);
        self.audit.forget_trims(meta.name.as_str());
        tell(self.owners.of(meta)?, |answer| Change::Delete(meta.id, answer))
    }

    pub(in crate::broker) async fn declare(
        self: Arc<Self>,
        name: QueueName,
        settings: QueueSettings,
        if_match: Option<u64>,
        by: Declarer,
    ) -> Result<Declared, Unchanged> {
        self.check_script(&name, &settings).await?;
        let mut keeper = self.current().await?;
        if let Some(cluster) = self.cluster().filter(|_| !settings.is_queue())
            && !cluster.has(Feature::Topics).await
        {
            let why = "a topic can be declared only when all nodes of the cluster are upgraded";
            return Err(Fault::Invalid(why.into()).into());
        }
        let now = self.time.wall_ms();
        let catalogue = &keeper.catalogue;
        let is_restoring = catalogue.get(&name).is_some_and(|of| of.settings.restoring.is_some());
        let shard = match by {
            Declarer::Restore(shard) => shard,
            Declarer::Client(_) if is_restoring => {
                return Err(Fault::Unavailable(RESTORING.into()).into());
            }
            Declarer::Client(_) if settings.restoring.is_some() => {
                return Err(Fault::Invalid("restoring: only the broker sets this".into()).into());
            }
            Declarer::Client(_) => None,
        };
        let (declared, record) = match self.cluster() {
            Some(cluster) => {
                let shard = shard.unwrap_or_else(|| cluster.shard_for(catalogue, &name, &settings));
                catalogue.plan_declare_in(|of| of == shard, &name, &settings, if_match, now)?
            }
            None => {
                catalogue.plan_declare_among(self.shards_used, &name, &settings, if_match, now)?
            }
        };
        let Some(mut record) = record else { return Ok(declared) };
        if let Record::Declare { first_id, states_max_dead, .. } = &mut record {
            // An earlier version would leave both out of its compactions, which must agree with the records.
            let can_store = match self.cluster() {
                Some(cluster) => cluster.has(Feature::FirstIds).await,
                None => true,
            };
            *states_max_dead = can_store && settings.has_earlier_max_dead();
            let is_reused = declared == Declared::Created && catalogue.may_have_deleted(&name);
            // No queue takes a million messages a second, so its ids stay below the microseconds of the clock.
            *first_id = (can_store && is_reused).then(|| now.saturating_mul(1_000));
        }
        if declared == Declared::Created && keeper.catalogue.len() >= self.queues_max {
            let why =
                format!("no more queues are allowed: broker.queues_max is {}", self.queues_max);
            return Err(Fault::Invalid(why.into()).into());
        }
        if let (Declared::Created, Declarer::Client(Some(len))) = (declared, by) {
            let prefix = name.as_str().get(..len).unwrap_or_default();
            let own = || {
                let is_own = self.registry.tenancy.under(prefix);
                catalogue.with_prefix(prefix).filter(|of| is_own(of.name.as_str())).count()
            };
            if !share::fits(1, (catalogue.len(), self.queues_max), own) {
                return Err(Fault::Invalid(share::spent("broker.queues_max").into()).into());
            }
        }
        if let Declarer::Client(tenant) = by {
            let old =
                catalogue.get(&name).map_or(0, |old| QUEUE + LOG + of_settings(&old.settings));
            let bytes = (QUEUE + LOG + of_settings(&settings)).saturating_sub(old);
            self.check_memory(&name, bytes, tenant.is_some())?;
        }
        if let Some(account) = &keeper.account {
            account.admit_growth(match (keeper.catalogue.get(&name), &settings.subscription) {
                (Some(old), _) => crate::state::growth(&old.settings, &settings),
                // Only its shard knows how large its backlog is.
                (None, Some(new)) if new.start != Position::Latest => {
                    crate::state::backlog_growth(&settings, u64::MAX)
                }
                (None, _) => 0,
            })?;
        }
        if let Record::Declare { id, .. } = &record {
            self.check_throttles(&keeper.catalogue, (*id, &name), &settings).await?;
        }
        self.write(&mut keeper, &record).await?;
        let meta = keeper.catalogue.get(&name).cloned();
        let meta = meta.ok_or_else(|| Fault::NoQueue(name.clone()))?;
        // Its owner's answer is not waited for with the catalogue in hand: a shard whose disk fails would keep all others from being
        // declared.
        let told = self.enlist(&meta);
        let settings = meta.settings.clone().without_secrets();
        let settings = serde_json::to_string(&settings).unwrap_or_default();
        let said = format!("revision {}: {settings}", meta.revision);
        self.audit.note(Action::Declare, Some(name.as_str()), &said);
        drop(keeper);
        self.until_taken(&name, answered(told?)).await?;
        Ok(declared)
    }

    pub(in crate::broker) async fn delete(
        self: Arc<Self>,
        name: QueueName,
        if_match: Option<u64>,
        as_owner: bool,
        if_empty: Option<Ignored>,
    ) -> Result<Deleted, Unchanged> {
        let mut keeper = self.current().await?;
        let (meta, record) = keeper.catalogue.plan_delete(&name, if_match, self.time.wall_ms())?;
        // A later owner writes to the catalogue before it serves. If that comes first, this change is overtaken.
        if let Some(cluster) =
            self.cluster().filter(|_| as_owner && !planted!("deletion_not_fenced"))
        {
            cluster.check_owned(keeper.catalogue.shard(meta.id)).await?;
        }
        let closing = Arc::new(());
        if let Some(ignored) = if_empty {
            let close = |answer| {
                Command::close_if_empty(meta.id, ignored, Arc::downgrade(&closing), answer)
            };
            let closed = timeout(CLOSE_WAIT, ask(self.owners.of(&meta)?, close)).await;
            closed
                .map_err(|_| Fault::Unavailable("the queue's shard does not respond".into()))??;
        }
        let written = self.write(&mut keeper, &record).await;
        // The deletion may still take effect, so the queue stays closed until its shard is loaded again.
        if matches!(written, Err(Unchanged::Failed(Fault::Unknown(_)))) {
            std::mem::forget(Arc::clone(&closing));
        }
        written?;
        let troubled = self.registry.find(&name).is_ok_and(|listed| listed.is_troubled());
        let told = self.unlist(&meta);
        self.forget_routing(&name, false);
        drop(keeper);
        let deleted = match told {
            Ok(told) => answered(told).await,
            Err(fault) => Err(fault),
        };
        let said = match &deleted {
            Ok(Deleted { messages: Counts { ready, in_flight, dead, .. } }) if !troubled => {
                format!("{}, {in_flight} in flight, {dead} dead", counted(*ready, "ready message"))
            }
            _ => "its contents are unknown".to_owned(),
        };
        self.audit.note(Action::Delete, Some(name.as_str()), &said);
        Ok(deleted?)
    }
}
