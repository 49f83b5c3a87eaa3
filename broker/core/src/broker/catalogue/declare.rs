//! The catalogue: declarations and deletions, one after the other, each durable before it is told.

use super::Inner;
use super::cluster::{Agreed, shard_for};
use crate::api::{
    Counts, Declared, Deleted, ExtraSettings, Fault, QueueConfig, QueueId, QueueSettings,
    QueueThrottle, RESTORING,
};
use crate::audit::{Action, counted};
use crate::catalogue::{Catalogue, QueueEntry, QueueMeta, Record};
use crate::logs::{CATALOGUE, open_whole};
use crate::name::QueueName;
use crate::owner::{Change, Command, Handle, stopping};
use crate::reserve::{Account, Class};
use crate::task::{Boxed, boxed, spawn_blocking};
use plimsoll::error::{Outcome, Stopped};
use plimsoll::{Log, NewRecord, Node, Offset, WriteClass};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Records of a compaction that are appended at once, and their bytes.
const COMPACTION_PART: usize = 1_000;
const COMPACTION_PART_BYTES: usize = 800_000;

/// Who declares a queue.
#[derive(Clone, Copy, Debug)]
pub(super) enum Declarer {
    Client,
    /// With the shard for a new queue of a cluster, if one was named.
    Restore(Option<u8>),
}

/// The catalogue with its log.
#[derive(Debug)]
pub(super) struct Keeper {
    pub(super) catalogue: Catalogue,
    pub(super) log: Log,
    pub(super) node: Node,
    /// Records since the last compaction.
    pub(super) since: u64,
    /// The log holds a change that is not in the catalogue: only a start reads it.
    pub(super) is_behind: bool,
    /// The log ends with the mark of a cluster.
    pub(super) is_marked: bool,
    /// In a cluster, records go there and not to the log.
    pub(super) agreed: Option<Agreed>,
    /// That of its data directory, once the shards are loaded.
    pub(super) account: Option<Arc<Account>>,
}

impl Keeper {
    pub(super) const fn new(catalogue: Catalogue, log: Log, node: Node, since: u64) -> Self {
        Self {
            catalogue,
            log,
            node,
            since,
            is_behind: false,
            is_marked: false,
            agreed: None,
            account: None,
        }
    }

    /// Refuses what the reserve cannot pay for.
    pub(super) fn admit(&self, class: Class, bytes: usize) -> Result<(), Fault> {
        let Some(account) = &self.account else { return Ok(()) };
        account.set_catalogue(self.catalogue.records());
        account.admit_record(
            class,
            bytes as u64,
            if self.agreed.is_some() { 0 } else { self.log.room() },
        )
    }

    /// Writes a record and applies it.
    pub(super) fn write<'a>(&'a mut self, record: &'a Record) -> Boxed<'a, Result<(), Fault>> {
        boxed(async move {
            match &mut self.agreed {
                Some(agreed) => match agreed.append(vec![record.encode()], false).await {
                    // Few large records can fill the journal before a compaction is due.
                    Err(Fault::Invalid(_)) if self.since > 0 => {
                        self.compact().await;
                        return Box::pin(self.write(record)).await;
                    }
                    appended => appended?,
                },
                None => drop(self.append(vec![record.encode()]).await?),
            }
            let applied = self.catalogue.apply(record);
            applied.map_err(|error| Fault::Unavailable(error.to_string().into()))?;
            self.since += 1;
            if self.catalogue.wants_compaction(self.since) {
                self.compact().await;
            }
            Ok(())
        })
    }

    async fn append(&mut self, records: Vec<Vec<u8>>) -> Result<Offset, Fault> {
        // Closed is what a failed one is after it could not be opened again.
        if let Some(Stopped::Failed(_) | Stopped::Closed) = self.log.stopped() {
            self.reopen().await?;
        }
        let log = self.log.clone();
        let written = spawn_blocking(move || {
            let records: Vec<_> = records.iter().map(|record| NewRecord::new(record)).collect();
            log.publish(WriteClass::Coordination, &records)
        });
        let written = written.await.map_err(|error| Fault::Unknown(error.to_string().into()))?;
        match written {
            Ok(done) => Ok(done.first),
            Err(error) => Err(match error.outcome() {
                Outcome::NotWritten => {
                    Fault::Unavailable(format!("the catalogue cannot be written: {error}").into())
                }
                Outcome::Unknown => Fault::Unknown(error.to_string().into()),
            }),
        }
    }

    /// Opens the log again that has failed, so that a disk that failed for a while needs no restart.
    async fn reopen(&mut self) -> Result<(), Fault> {
        let node = self.node.clone();
        let opened = spawn_blocking(move || open_whole(&node, CATALOGUE, true));
        let opened = opened.await.map_err(|error| Fault::Unavailable(error.to_string().into()))?;
        let log = opened.map_err(|error| Fault::Unavailable(error.to_string().into()))?;
        // All that was confirmed is in the catalogue.
        if log.tail() != self.log.durable() {
            // A record whose outcome was not known is there.
            self.is_behind = true;
            let why = "the catalogue holds a change that was not confirmed: restart the broker";
            return Err(Fault::Unavailable(why.into()));
        }
        self.log = log;
        Ok(())
    }

    /// Writes what stands for all before it, and frees that. A failure costs nothing but space.
    async fn compact(&mut self) {
        self.since = 0;
        step!("catalogue_compact", return);
        let mut records: Vec<_> = self.catalogue.compaction().iter().map(Record::encode).collect();
        if self.admit(Class::Bookkeeping, records.iter().map(Vec::len).sum()).is_err() {
            return;
        }
        if let Some(agreed) = &mut self.agreed {
            if let Err(error) = agreed.append(records, true).await {
                tracing::warn!(%error, "the catalogue cannot be compacted");
            }
            return;
        }
        let mut begin = None;
        // A part at a time: the log takes no more at once. Nothing else is written between, as this holds the catalogue.
        while !records.is_empty() {
            let mut bytes = 0;
            let part = records.iter().take(COMPACTION_PART).take_while(|record| {
                bytes += record.len();
                bytes <= COMPACTION_PART_BYTES
            });
            let len = part.count().max(1);
            let rest = records.split_off(len);
            match self.append(std::mem::replace(&mut records, rest)).await {
                Ok(first) => begin = begin.or(Some(first)),
                Err(error) => {
                    tracing::warn!(%error, "the catalogue cannot be compacted");
                    return;
                }
            }
        }
        let Some(first) = begin else { return };
        step!("catalogue_free", return);
        let log = self.log.clone();
        let freed = spawn_blocking(move || log.truncate_before(first)).await;
        if let Ok(Err(error)) = freed {
            tracing::warn!(%error, "old records of the catalogue cannot be deleted");
        }
    }
}

impl Inner {
    /// Loads a new script once. The queue's present script passes, so that a program without scripts can change other settings.
    pub(super) async fn check_script(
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
    ) -> Result<(), Fault> {
        let old = catalogue.get_id(id).map_or(&[][..], |queue| &queue.settings.throttles);
        if settings.throttles.iter().all(|throttle| old.contains(throttle)) {
            return Ok(());
        }
        let all = Vec::from_iter(settings.throttles.iter().map(QueueThrottle::throttle));
        self.grantor.ledger().check_settings(id, name, &all)?;
        match &self.cluster {
            Some(cluster) => cluster.claim_settings(self, catalogue, (id, name), &all).await,
            None => Ok(()),
        }
    }

    /// Lists a queue that is declared or changed. Its owner is told before anybody can ask for it, and in the order of the catalogue.
    pub(super) fn enlist(&self, meta: &QueueEntry) -> Result<Told<()>, Fault> {
        let owner = self.owner_of(meta)?;
        let told = tell(owner, |answer| Change::Declare(Box::new(meta.clone()), answer));
        self.registry.put(meta, owner);
        told
    }

    /// The same for a queue that is deleted.
    pub(super) fn unlist(&self, meta: &QueueMeta) -> Result<Told<Deleted>, Fault> {
        self.registry.remove(&meta.name);
        self.audit.forget_trims(meta.name.as_str());
        tell(self.owner_of(meta)?, |answer| Change::Delete(meta.id, answer))
    }

    /// Without `extra`, the queue keeps those that it has.
    pub(super) async fn declare(
        self: Arc<Self>,
        name: QueueName,
        (base, extra): (QueueSettings, Option<ExtraSettings>),
        if_match: Option<u64>,
        by: Declarer,
    ) -> Result<Declared, Fault> {
        self.check_script(&name, &base).await?;
        let mut keeper = self.current().await?;
        let now = self.time.wall_ms();
        let catalogue = &keeper.catalogue;
        let settings = QueueConfig { base, extra: extra.unwrap_or_else(|| catalogue.extra(&name)) };
        let is_restoring = catalogue.get(&name).is_some_and(|of| of.settings.restoring.is_some());
        let shard = match by {
            Declarer::Restore(shard) => shard,
            Declarer::Client if is_restoring => return Err(Fault::Unavailable(RESTORING.into())),
            Declarer::Client if settings.restoring.is_some() => {
                return Err(Fault::Invalid("restoring: only the broker sets this".into()));
            }
            Declarer::Client => None,
        };
        let (declared, record) = match self.cluster() {
            Some(cluster) => {
                let shard = shard
                    .unwrap_or_else(|| shard_for(catalogue, &name, &settings, &cluster.choices()));
                catalogue.plan_declare_in(|of| of == shard, &name, &settings, if_match, now)?
            }
            None => {
                catalogue.plan_declare_among(self.shards_used, &name, &settings, if_match, now)?
            }
        };
        let Some(record) = record else { return Ok(declared) };
        if declared == Declared::Created && keeper.catalogue.len() >= self.queues_max {
            let why =
                format!("no more queues are allowed: broker.queues_max is {}", self.queues_max);
            return Err(Fault::Invalid(why.into()));
        }
        if let Some(cluster) = self.cluster() {
            let (all, mut newer) =
                (settings.all_fields(), QueueSettings::omitted_defaults().into_iter());
            if let Some((name, _)) = newer.find(|(name, default)| all[*name] != *default) {
                cluster.check_upgraded(&format!("a queue can have the setting {name}")).await?;
            }
            if settings.max_attempts == 0 {
                cluster.check_upgraded("max_attempts can be 0").await?;
            }
            cluster.check_extra(&settings.extra).await?;
        }
        if let (Some(account), Some(old)) = (&keeper.account, keeper.catalogue.get(&name)) {
            account.admit_growth(crate::state::growth(&old.settings, &settings))?;
        }
        if let Record::Declare { id, .. } = record.parts().0 {
            self.check_throttles(&keeper.catalogue, (*id, &name), &settings).await?;
        }
        self.stuck.write(&self.time, &mut keeper, &record).await?;
        let meta = keeper.catalogue.entry(&name).cloned();
        let meta = meta.ok_or_else(|| Fault::NoQueue(name.clone()))?;
        // Its owner's answer is not waited for with the catalogue in hand: a shard whose disk fails would keep all others from being
        // declared.
        let told = self.enlist(&meta);
        let settings = meta.config().without_secrets();
        let settings = serde_json::to_string(&settings).unwrap_or_default();
        let said = format!("revision {}: {settings}", meta.revision);
        self.audit.note(Action::Declare, Some(name.as_str()), &said);
        drop(keeper);
        self.stuck.take(&self.time, &name, answered(told?)).await.map(|()| declared)
    }

    pub(super) async fn delete(
        self: Arc<Self>,
        name: QueueName,
        if_match: Option<u64>,
        as_owner: bool,
    ) -> Result<Deleted, Fault> {
        let mut keeper = self.current().await?;
        let (meta, record) = keeper.catalogue.plan_delete(&name, if_match, self.time.wall_ms())?;
        // A later owner writes to the catalogue before it serves. If that comes first, this change is overtaken.
        if let Some(cluster) =
            self.cluster().filter(|_| as_owner && !planted!("deletion_not_fenced"))
        {
            cluster.check_owned(keeper.catalogue.shard(meta.id)).await?;
        }
        self.stuck.write(&self.time, &mut keeper, &record).await?;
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
        deleted
    }
}

/// Where an owner answers.
type Told<T> = oneshot::Receiver<Result<T, Fault>>;

/// Tells an owner of a change, and gives where it answers. Waits for nothing.
fn tell<T>(
    owner: &Handle,
    change: impl FnOnce(crate::owner::ReplyTo<T>) -> Change,
) -> Result<Told<T>, Fault> {
    let (answer, told) = oneshot::channel();
    owner.declared.send(change(answer)).map_err(|_| stopping())?;
    Ok(told)
}

async fn answered<T>(told: Told<T>) -> Result<T, Fault> {
    told.await.unwrap_or_else(|_| Err(Fault::Unknown("the queue's shard did not respond".into())))
}

/// Asks an owner. What it does not answer may have been done.
pub(super) async fn ask<T>(
    owner: &Handle,
    command: impl FnOnce(crate::owner::ReplyTo<T>) -> Command,
) -> Result<T, Fault> {
    let (answer, told) = oneshot::channel();
    let sent = owner.commands.send(command(answer)).await;
    sent.map_err(|_| stopping())?;
    answered(told).await
}
