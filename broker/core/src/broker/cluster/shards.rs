//! One task for each shard: it waits until this node leads, loads the shard as a start would, and is its owner for that term.

use super::{Cluster, Vacant, lending};
use crate::api::{Band, Fault, Feature, QueueId, Settled};
use crate::broker::catalogue::Replication;
use crate::broker::{Broker, Inner};
use crate::catalogue::QueueMeta;
use crate::logs::{self, Store};
use crate::name::QueueName;
use crate::owner::{self, Arrivals, Files, Layout, LoadedShard, Owner, Shared};
use crate::task::spawn_blocking;
use plimsoll_cluster::id::ShardId;
use plimsoll_cluster::mirror::Lead;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Between two tries to load a shard.
const AGAIN: Duration = Duration::from_secs(1);

pub(super) async fn run(
    cluster: Arc<Cluster>,
    inner: Arc<Inner>,
    shard: Vacant,
    gate: plimsoll::Log,
) {
    let Vacant { shared, layout, files, mut inbox } = shard;
    let serve = |is_served| {
        cluster.routes.send_modify(|of| of.served[usize::from(layout.shard)] = is_served)
    };
    let Some(()) = inbox.stand_in(cluster.wait_for(Feature::Queues)).await else { return };
    loop {
        let Some(lead) = inbox.stand_in(cluster.mirrors.lead(ShardId(layout.shard.into()))).await
        else {
            return;
        };
        let begun = tokio::time::Instant::now();
        // The events of a queue that the catalogue lacks would be dropped, so it must be as new as they are.
        let Some(keeper) =
            inbox.stand_in(super::catalogue::taken_over(&inner.catalogue, layout.shard)).await
        else {
            return;
        };
        let Ok(keeper) = keeper else {
            sleep(AGAIN / 10).await;
            continue;
        };
        let is_own = |queue: &&QueueMeta| keeper.catalogue.shard(queue.id) == layout.shard;
        let queues: Vec<_> = keeper.catalogue.iter().filter(is_own).cloned().collect();
        let next_id = keeper.catalogue.next_id();
        // A lender may have gathered from the last owner.
        let shared_throttles = async {
            if !planted!("mode_without_barrier") {
                cluster.note_shared(&inner.grantor).await;
            }
        };
        // The changes that wait are in the catalogue, and those from here on are for the owner.
        let Some(()) = inbox.stand_in(shared_throttles).await else { return };
        drop(keeper);
        let files = Files { store: Store::Replicated(lead.clone(), gate.clone()), ..files.clone() };
        let (of, at) = (Arc::clone(&shared), lead.clone());
        let loading = spawn_blocking(move || load(&of, layout, &at, (queues, next_id), files));
        let Some(loaded) = inbox.hold(loading).await else { return };
        match loaded.unwrap_or_else(|error| Err(error.to_string())) {
            Ok((loaded, arrivals)) => {
                let owner = Owner::new(Arc::clone(&shared), layout, loaded, inbox);
                let mut owner = std::pin::pin!(owner.expecting(arrivals).run());
                let mut leasing = JoinSet::new();
                leasing.spawn(lending::lease(
                    Arc::clone(&cluster),
                    Arc::clone(&inner),
                    layout.shard,
                ));
                let took = begun.elapsed();
                tracing::info!(shard = layout.shard, ?took, "this node serves the shard");
                serve(true);
                let deposed = async {
                    lead.ended().await;
                    serve(false);
                    std::future::pending().await
                };
                let back = tokio::select! {
                    biased;
                    back = deposed => back,
                    back = &mut owner => back,
                };
                serve(false);
                leasing.shutdown().await;
                let Some(back) = back else { return };
                inbox = back;
                cluster.finish_handoffs(lead, inbox.take_handoffs());
            }
            Err(_) if lead.has_ended() => {}
            Err(error) => {
                tracing::error!(shard = layout.shard, error, "the shard cannot be loaded");
                lead.fail(error);
                let Some(()) = inbox.stand_in(sleep(AGAIN)).await else { return };
            }
        }
    }
}

/// Deletes what deleted queues have left, and loads the rest. Blocks.
fn load(
    shared: &Shared,
    layout: Layout,
    lead: &Lead,
    (queues, next_id): (Vec<QueueMeta>, QueueId),
    files: Files,
) -> Result<(LoadedShard, Arrivals), String> {
    let ids: HashSet<_> = queues.iter().map(|queue| queue.id).collect();
    let all = lead.logs();
    let present = all.iter().filter_map(|name| logs::parse_queue(name));
    let present: HashSet<(QueueId, Band)> = present.filter(|(id, _)| ids.contains(id)).collect();
    let is_deleted = |id| id < next_id && !ids.contains(&id);
    let left =
        Vec::from_iter(all.into_iter().filter(|of| logs::queue_of(of).is_some_and(is_deleted)));
    if !left.is_empty() {
        owner::forget(&files.store, layout.shard, left.iter().cloned());
        left.iter().try_for_each(|name| files.store.delete(name))?;
    }
    let arrivals = Arrivals::load(&files.store, layout.shard).map_err(|why| why.to_string())?;
    let listed = queues.into_iter().map(|queue| (queue, None)).collect();
    let memory = Arc::clone(&files.memory);
    let mut loaded = owner::load(&shared.time, layout, listed, &present, files)
        .map_err(|why| why.to_string())?;
    // As at a start, but only if memory is short: other shards wait for the allocator meanwhile.
    if memory.balance().free() < memory.limit() / 2 {
        plimsoll::fs::trim_allocator();
    }
    owner::expect_again([&mut loaded].into_iter());
    Ok((loaded, arrivals))
}

impl Broker {
    /// Refuses unless this node still owns a queue. An owner that is cut off knows nothing of what its successor has stored and
    /// delivered, so it must ask before it says that there is no such thing.
    pub(in crate::broker) async fn check_owned(&self, name: &QueueName) -> Result<(), Fault> {
        let Some((cluster, shard)) = self.cluster().zip(self.known_shard(name)) else {
            return Ok(());
        };
        cluster.check_owned(shard).await
    }

    /// The same for the results of receipts. If one of them has changed something, that commit has shown it.
    pub(in crate::broker) async fn checked(
        &self,
        name: &QueueName,
        results: Vec<Settled>,
    ) -> Result<Vec<Settled>, Fault> {
        if self.cluster().is_some()
            && results.contains(&Settled::Foreign)
            && !results.contains(&Settled::Done)
        {
            Box::pin(self.check_owned(name)).await.map_err(|fault| {
                match results.iter().all(|of| *of == Settled::Foreign) {
                    true => fault,
                    false => Fault::Unknown(fault.to_string().into()),
                }
            })?;
        }
        Ok(results)
    }
}
