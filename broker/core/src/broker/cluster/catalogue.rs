//! The catalogue of a cluster: the records of a single broker, in the journal of the meta group.
//!
//! Any node plans a change on the catalogue as it knows it, and appends it only if the journal still ends there. Every node applies what
//! the others have appended.

use super::Cluster;
use crate::api::Fault;
use crate::broker::Inner;
use crate::broker::declare::Keeper;
use crate::catalogue::{Admin, AdminChange, Catalogue, QueueEntry, Record};
use crate::logs::{self, SHARDS};
use crate::task::{Boxed, boxed};
use plimsoll::Offset;
use plimsoll_cluster::id::ShardId;
use plimsoll_cluster::member::RequestError;
use plimsoll_cluster::meta::{Command, FORMAT, Journal, Refused};
use plimsoll_cluster::mirror::Replica;
use plimsoll_cluster::net::Running;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a request waits for a majority.
pub(super) const WAIT: Duration = Duration::from_secs(5);
/// A barrier is sent again after so long: its leader may have died.
const BARRIER_AGAIN: Duration = Duration::from_millis(400);
const OVERTAKEN: &str = "other nodes keep changing the catalogue; try again";

pub(super) fn no_majority() -> Fault {
    Fault::Unavailable("this node does not reach a majority of its cluster".into())
}

pub(super) fn fault_of(error: RequestError) -> Fault {
    match error {
        RequestError::Refused(Refused::OtherRevision(_)) => Fault::Unavailable(OVERTAKEN.into()),
        RequestError::Refused(why) => Fault::Invalid(why.to_string().into()),
        RequestError::Unavailable => no_majority(),
        RequestError::Unknown => Fault::Unknown(error.to_string().into()),
    }
}

/// Where a keeper writes.
#[derive(Debug)]
pub(in crate::broker) struct Agreed {
    pub(super) running: Running<Replica>,
    /// The keeper's catalogue has all records before this one.
    pub(super) next: u64,
}

impl Agreed {
    pub(in crate::broker) async fn append(
        &mut self,
        records: Vec<Vec<u8>>,
        replaces: bool,
    ) -> Result<(), Fault> {
        let (at, count) = (self.next, records.len() as u64);
        let records = records.into_iter().map(Into::into).collect();
        self.running.request(Command::Append { at, records, replaces }).await.map_err(fault_of)?;
        self.next += count;
        Ok(())
    }
}

/// It begins with a compaction, which no log has at offset 0.
pub(in crate::broker) fn load(journal: &Journal) -> Result<Catalogue, String> {
    let offsets = (journal.first + 1..).map(Offset);
    let catalogue =
        Catalogue::load(offsets.zip(&journal.records)).map_err(|why| why.to_string())?;
    let newer = catalogue.iter().find_map(|queue| Some(catalogue.newer(queue.id)?.why()));
    newer.map_or(Ok(catalogue), Err)
}

impl Cluster {
    /// Returns when this node's meta group has all that was agreed before the call. Callers share barriers.
    pub(super) fn barrier(&self) -> Boxed<'_, Result<(), Fault>> {
        boxed(async move {
            let asked = Instant::now();
            let pass = async {
                let mut last = self.barrier.lock().await;
                while last.is_none_or(|begun| begun < asked) {
                    let begun = Instant::now();
                    // Anybody can ask for a queue that does not exist, so this must usually write nothing.
                    if !planted!("not_found_writes") && self.is_up_to_date().await {
                        *last = Some(begun);
                        continue;
                    }
                    // The earlier ones go on, for a disk that is slower than that.
                    let one = || Box::pin(self.running.request(Command::Barrier));
                    let mut sent = futures_util::stream::FuturesUnordered::from_iter([one()]);
                    loop {
                        match timeout(BARRIER_AGAIN, futures_util::StreamExt::next(&mut sent)).await
                        {
                            Ok(Some(Ok(_))) => break,
                            Ok(_) => sleep(BARRIER_AGAIN).await,
                            Err(_) => {}
                        }
                        sent.push(one());
                    }
                    *last = Some(begun);
                }
            };
            timeout_at(asked + WAIT, pass).await.map_err(|_| no_majority())
        })
    }
}

/// Applies what other nodes write.
pub(super) async fn follow(cluster: Arc<Cluster>, inner: Arc<Inner>) {
    let mut revision = cluster.running.revision();
    revision.mark_changed();
    while revision.changed().await.is_ok() {
        let followed = match cluster.running.look(|member| member.meta().check_format(FORMAT)).await
        {
            Some(Err(why)) => Err(Fault::Unavailable(why.to_string().into())),
            _ => inner.catch_up(&mut *inner.keeper.lock().await).await,
        };
        if let Err(error) = followed {
            tracing::error!(%error, "this node serves nothing any more");
            return cluster.refuse_work(error);
        }
        if !inner.registry.scripts.can_run() {
            let with_scripts = inner.registry.with_scripts();
            for shard in 0..SHARDS {
                let own = with_scripts.iter().find(|(id, _)| logs::shard(*id, SHARDS) == shard);
                let why = own.map(|(_, name)| {
                    format!(
                        "queue {:?} has a script, and this program cannot run scripts",
                        name.as_str()
                    )
                });
                cluster.mirrors.set_shard_trouble(ShardId(shard.into()), why);
            }
        }
    }
}

impl Inner {
    /// The catalogue, with all that was confirmed anywhere before the call.
    pub(in crate::broker) fn current(&self) -> Boxed<'_, Result<MutexGuard<'_, Keeper>, Fault>> {
        boxed(async move {
            if let Some(cluster) = self.cluster() {
                cluster.barrier().await?;
            }
            let mut keeper = self.keeper.lock().await;
            self.check_running()?;
            self.catch_up(&mut keeper).await?;
            Ok(keeper)
        })
    }

    /// The same for a shard's new owner. It first writes a record that changes nothing, so that no deletion by an earlier owner can
    /// follow: this one would go on storing messages in that queue.
    pub(super) async fn taken_over(&self, shard: u8) -> Result<MutexGuard<'_, Keeper>, Fault> {
        let mut first_end = None;
        loop {
            let mut keeper = self.current().await?;
            let (catalogue, end) =
                (&keeper.catalogue, keeper.agreed.as_ref().map(|agreed| agreed.next));
            // Any other record does as well.
            let has_grown = *first_end.get_or_insert(end) < end || planted!("deletion_not_fenced");
            if has_grown || catalogue.iter().all(|queue| catalogue.shard(queue.id) != shard) {
                return Ok(keeper);
            }
            let same = Record::Admin(AdminChange::Limits(catalogue.admin().limits.clone()));
            // Its leader may have died with the last owner, and a request would wait for seconds.
            match timeout(2 * BARRIER_AGAIN, keeper.write(&same)).await {
                Ok(Err(fault)) if is_overtaken(&fault) => {}
                Ok(written) => return written.map(|()| keeper),
                Err(_) => {}
            }
        }
    }

    /// Makes a change again that another node's has overtaken.
    pub(in crate::broker) async fn again<T, F: Future<Output = Result<T, Fault>>>(
        self: Arc<Self>,
        change: impl Fn(Arc<Self>) -> F,
    ) -> Result<T, Fault> {
        let until = Instant::now() + WAIT;
        loop {
            match change(Arc::clone(&self)).await {
                Err(fault) if is_overtaken(&fault) && Instant::now() < until => {}
                done => return done,
            }
        }
    }

    async fn catch_up(&self, keeper: &mut Keeper) -> Result<(), Fault> {
        let Keeper { agreed: Some(agreed), catalogue, since, .. } = keeper else { return Ok(()) };
        let next = agreed.next;
        let new = agreed.running.look(move |member| {
            let Journal { first, records } = &member.meta().journal;
            let known = usize::try_from(next.saturating_sub(*first)).unwrap_or(usize::MAX);
            Journal {
                first: next.max(*first),
                records: records.get(known..).unwrap_or_default().to_vec(),
            }
        });
        let Some(new) = new.await.filter(|new| !new.records.is_empty()) else { return Ok(()) };
        let unreadable = |why: String| {
            Fault::Unavailable(
                format!(
                    "this node cannot read the cluster's catalogue, and may need an upgrade: {why}"
                )
                .into(),
            )
        };
        // A queue's owner must know that a throttle is shared before it hears of the queue.
        let note_shared = || async {
            if let Some(cluster) = self.cluster() {
                cluster.note_shared(self).await;
            }
        };
        if new.first > next {
            note_shared().await;
            let old = std::mem::replace(catalogue, load(&new).map_err(unreadable)?);
            self.topology().clone_from(catalogue.topology());
            let deleted = old.iter().filter(|queue| catalogue.get_id(queue.id).is_none());
            deleted.for_each(|queue| drop(self.unlist(queue)));
            let changed = |queue: &&QueueEntry| old.entry(&queue.name) != Some(queue);
            catalogue.entries().filter(changed).for_each(|queue| drop(self.enlist(queue)));
            self.follow_admin(old.admin(), catalogue.admin());
            (agreed.next, *since) = (new.end(), 0);
            return Ok(());
        }
        for record in &new.records {
            let record = Record::decode(record).map_err(unreadable)?;
            if matches!(record.parts().0, Record::Declare { settings, .. } if !settings.throttles.is_empty())
            {
                note_shared().await;
            }
            *since = if matches!(record, Record::End { .. }) { 0 } else { *since + 1 };
            self.follow_record(catalogue, &record).map_err(unreadable)?;
            agreed.next += 1;
        }
        Ok(())
    }

    fn follow_record(&self, catalogue: &mut Catalogue, record: &Record) -> Result<(), String> {
        let apply = |to: &mut Catalogue| to.apply(record).map_err(|why| why.to_string());
        let (known, newer) = record.parts();
        if let Some(newer) = newer.filter(|of| of.has_unknown()) {
            return Err(newer.why());
        }
        match known {
            Record::Declare { name, .. } => {
                apply(catalogue)?;
                drop(catalogue.entry(name).map(|queue| self.enlist(queue)));
            }
            Record::Delete { id, .. } => {
                if let Some(queue) = catalogue.get_id(*id) {
                    drop(self.unlist(queue));
                    self.topology().delete_queue(&queue.name, false);
                }
                apply(catalogue)?;
            }
            Record::Admin(AdminChange::Routing(change)) => {
                apply(catalogue)?;
                self.topology().apply(change.clone());
            }
            Record::Admin(AdminChange::Token(token)) => {
                apply(catalogue)?;
                self.keyring.add(token.clone());
            }
            Record::Admin(AdminChange::Revoke(digest)) => {
                apply(catalogue)?;
                self.keyring.revoke(&digest.id());
                self.keyring.remove(digest);
            }
            Record::Admin(_) => {
                let old = catalogue.admin().clone();
                apply(catalogue)?;
                self.follow_admin(&old, catalogue.admin());
            }
            // A compaction says what is known already.
            _ => {}
        }
        Ok(())
    }

    pub(in crate::broker) fn follow_admin(&self, old: &Admin, new: &Admin) {
        for (digest, _) in old.tokens.iter().filter(|(digest, _)| !new.tokens.contains_key(digest))
        {
            self.keyring.revoke(&digest.id());
            self.keyring.remove(digest);
        }
        let added = new.tokens.values().filter(|token| !old.tokens.contains_key(&token.sha256));
        added.for_each(|token| self.keyring.add(token.clone()));
        if new.needs_tokens {
            self.keyring.require_tokens();
        }
        if old.limits != new.limits {
            self.kept.follow(&new.limits, &self.nodes);
        }
        if old.rates != new.rates {
            self.rates.follow(new, &self.limiter, self.time.wall_ms());
        }
    }
}

pub(in crate::broker) fn is_overtaken(fault: &Fault) -> bool {
    matches!(fault, Fault::Unavailable(why) if **why == *OVERTAKEN)
}
