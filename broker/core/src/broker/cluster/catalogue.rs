//! What a cluster does for the [catalogue](crate::broker::catalogue).

use super::{Cluster, place};
use crate::api::{Fault, Feature, QueueId, QueueSettings, Throttle};
use crate::broker::Inner;
use crate::broker::catalogue::{Keeper, Replication, Store, Unchanged, WAIT, no_majority};
use crate::catalogue::{AdminChange, Catalogue, Record};
use crate::logs::{self, SHARDS};
use crate::name::QueueName;
use crate::task::{Boxed, boxed};
use crate::throttle::Grantor;
use plimsoll_cluster::id::ShardId;
use plimsoll_cluster::meta::{Command, FORMAT};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A barrier is sent again after so long: its leader may have died.
const BARRIER_AGAIN: Duration = Duration::from_millis(400);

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

/// Runs work that takes the barrier or the catalogue's lock in a task of its own, until its caller leaves. A caller that is not polled,
/// because its client reads slowly, would keep those from the whole node.
pub(super) fn in_task<'a>(work: Boxed<'static, Result<(), Fault>>) -> Boxed<'a, Result<(), Fault>> {
    boxed(async move {
        let mut task = tokio::task::JoinSet::new();
        task.spawn(work);
        task.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(crate::owner::stopping()))
    })
}

/// Applies what other nodes write.
pub(super) async fn follow(cluster: Arc<Cluster>, inner: Arc<Inner>) {
    let mut revision = cluster.running.revision();
    revision.mark_changed();
    while revision.changed().await.is_ok() {
        let followed = match cluster.running.look(|member| member.meta().check_format(FORMAT)).await
        {
            Some(Err(why)) => Err(Fault::Unavailable(why.to_string().into())),
            _ => inner.catalogue.catch_up(&mut *inner.catalogue.lock().await).await,
        };
        if let Err(error) = followed {
            tracing::error!(%error, "this node has stopped serving requests");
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

/// The catalogue for a shard's new owner. It first writes a record that changes nothing, so that no deletion by an earlier owner can
/// follow: this one would go on storing messages in that queue.
pub(super) async fn taken_over(store: &Store, shard: u8) -> Result<MutexGuard<'_, Keeper>, Fault> {
    let mut first_end = None;
    loop {
        let mut keeper = store.current().await?;
        let (catalogue, end) =
            (&keeper.catalogue, keeper.agreed.as_ref().map(|agreed| agreed.next));
        // Any other record does as well.
        let has_grown = *first_end.get_or_insert(end) < end || planted!("deletion_not_fenced");
        if has_grown || catalogue.len_of_shard(shard) == 0 {
            return Ok(keeper);
        }
        let same = Record::Admin(AdminChange::Limits(catalogue.admin().limits.clone()));
        // Its leader may have died with the last owner, and a request would wait for seconds.
        match timeout(2 * BARRIER_AGAIN, keeper.write(&same)).await {
            Ok(Err(Unchanged::Overtaken)) => {}
            Ok(written) => return written.map(|()| keeper).map_err(Unchanged::fault),
            Err(_) => {}
        }
    }
}

impl Replication for Cluster {
    fn barrier(&self) -> Boxed<'_, Result<(), Fault>> {
        Self::barrier(self)
    }

    fn note_shared<'a>(&'a self, grantor: &'a Grantor, only: Option<Vec<String>>) -> Boxed<'a, ()> {
        boxed(async move {
            let Some(names) = only else { return Self::note_shared(self, grantor).await };
            for name in names {
                if self.is_shared(&name).await {
                    grantor.share(&name);
                }
            }
        })
    }

    fn shard_for(&self, catalogue: &Catalogue, name: &QueueName, settings: &QueueSettings) -> u8 {
        place::shard_for(catalogue, name, settings, &self.choices())
    }

    fn check_owned(&self, shard: u8) -> Boxed<'_, Result<(), Fault>> {
        boxed(async move {
            match self.mirrors.present_lead(ShardId(shard.into())) {
                Some(lead) if lead.holds().await => Ok(()),
                _ => Err(crate::owner::elsewhere()),
            }
        })
    }

    fn has(&self, feature: Feature) -> Boxed<'_, bool> {
        boxed(Self::has(self, feature))
    }

    fn claim_all<'a>(
        self: Arc<Self>,
        catalogue: &'a Catalogue,
        queue: (QueueId, &'a QueueName),
        throttles: &'a [Throttle],
    ) -> Boxed<'a, Result<(), Unchanged>> {
        boxed(async move {
            let inner = self.inner()?;
            for throttle in throttles {
                self.claim(&inner, Some(catalogue), queue.0, &throttle.name).await?;
                self.check(&inner, queue, throttle).await?;
            }
            Ok(())
        })
    }
}
