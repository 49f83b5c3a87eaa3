//! A queue *claims* a throttle before it declares it: the meta group has a value with the numbers of those queues. While they are in one
//! shard, its leader counts the throttle. With a second shard the throttle is *shared* for good, and the [lender](super::lending) counts.

use super::Cluster;
use super::catalogue::in_task;
use super::lending::{LENDER, ask};
use crate::api::{Declaration, Fault, QueueId, Throttle};
use crate::broker::catalogue::{Unchanged, again};
use crate::broker::{Broker, Inner};
use crate::catalogue::Catalogue;
use crate::logs::{SHARDS, shard};
use crate::name::QueueName;
use crate::task::boxed;
use crate::throttle::Grantor;

use parking_lot::Mutex;
use plimsoll_cluster::Member;
use plimsoll_cluster::meta::{Command, Value};
use plimsoll_cluster::mirror::Replica;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// The most names of throttles. They share the room of the catalogue.
const CLAIMS_MAX: usize = 10_000;
/// So many claims of deleted queues are tried, to make room for one.
const DROP_TRIES: usize = 8;
/// Beyond so many, this node forgets which claims it has seen.
const KNOWN_MAX: usize = 100_000;
/// With more queues a claim lasts for good, so that a further queue does not rewrite the list of all.
const LISTED_MAX: usize = 256;
/// Numbers from here on stand for all queues of their shards. To every version they are queues that are yet to be declared.
const WHOLE_SHARDS: u64 = (1 << 56) * SHARDS as u64;
const PREFIX: &str = "throttle/";

/// The claims that this node has seen.
pub(super) type Known = Mutex<HashSet<(QueueId, String)>>;

fn queues(value: &Value) -> impl Iterator<Item = QueueId> {
    value.bytes.as_chunks().0.iter().map(|id| QueueId(u64::from_le_bytes(*id)))
}

fn shards(queues: impl IntoIterator<Item = QueueId>) -> BTreeSet<u8> {
    queues.into_iter().map(|queue| shard(queue, SHARDS)).collect()
}

fn claims(member: &Member<Replica>) -> impl Iterator<Item = (&str, &Value)> {
    member
        .meta()
        .values
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value)))
}

/// How many throttles have claims.
pub(super) fn count(member: &Member<Replica>) -> usize {
    let values = &member.meta().values;
    // There are few others, and there may be very many claims.
    let is_other = |name: &&String| !name.starts_with(PREFIX);
    let before = values.keys().take_while(is_other).count();
    let after = values.keys().rev().take_while(is_other).count();
    values.len().saturating_sub(before + after)
}

/// A queue claims the throttles of its settings before it is in the catalogue.
fn lives(catalogue: &Catalogue, queue: QueueId) -> bool {
    queue >= catalogue.next_id() || catalogue.get_id(queue).is_some()
}

fn whole_shard(shard: u8) -> QueueId {
    QueueId(WHOLE_SHARDS + u64::from(shard))
}

/// The queues of a claim that `queue` joins. A deleted queue stays as the last of its shard: that still has counts.
fn joined(old: &[QueueId], queue: QueueId, lives: impl Fn(QueueId) -> bool) -> Vec<QueueId> {
    let mut all: Vec<_> = old.iter().copied().filter(|of| lives(*of)).chain([queue]).collect();
    let mut has = shards(all.iter().copied());
    all.extend(old.iter().filter(|of| has.insert(shard(**of, SHARDS))));
    if all.len() > LISTED_MAX { has.into_iter().map(whole_shard).collect() } else { all }
}

/// Sets the queues of a throttle, if its value has that revision.
pub(super) fn put<'a>(
    throttle: &str,
    expected: Option<u64>,
    queues: impl IntoIterator<Item = &'a QueueId>,
) -> Command {
    let bytes: Vec<_> = queues.into_iter().flat_map(|id| id.0.to_le_bytes()).collect();
    Command::Put { name: format!("{PREFIX}{throttle}"), expected, value: Some(bytes.into()) }
}

impl Cluster {
    /// The value of a throttle, and how many there are.
    async fn claim_of(&self, throttle: &str) -> (Option<Value>, usize) {
        let name = format!("{PREFIX}{throttle}");
        let look = self
            .running
            .look(move |member| (member.meta().values.get(&name).cloned(), count(member)));
        look.await.unwrap_or_default()
    }

    /// The shards that have used a throttle.
    pub(in crate::broker) async fn shards_of_throttle(&self, throttle: &str) -> BTreeSet<u8> {
        shards(self.claim_of(throttle).await.0.iter().flat_map(queues))
    }

    pub(in crate::broker) async fn is_shared(&self, throttle: &str) -> bool {
        self.shards_of_throttle(throttle).await.len() > 1
    }

    /// The shard whose leader counts a throttle.
    pub(crate) async fn shard_of_throttle(&self, throttle: &str) -> Option<u8> {
        let shards = self.shards_of_throttle(throttle).await;
        if shards.len() > 1 { Some(LENDER) } else { shards.first().copied() }
    }

    /// Tells this node's ledger which throttles are shared.
    pub(super) async fn note_shared(&self, grantor: &Grantor) {
        let shared = self.running.look(|member| {
            let shared = claims(member).filter(|(_, value)| shards(queues(value)).len() > 1);
            Vec::from_iter(shared.map(|(name, _)| name.to_owned()))
        });
        for name in shared.await.unwrap_or_default() {
            grantor.share(&name);
        }
    }

    /// Claims a throttle for a queue. `catalogue` is given if the caller holds it.
    pub(super) async fn claim(
        self: &Arc<Self>,
        inner: &Inner,
        catalogue: Option<&Catalogue>,
        queue: QueueId,
        throttle: &str,
    ) -> Result<(), Unchanged> {
        // Before the catalogue, so that no queue that the value names is missing because it is new.
        let (value, count) = self.claim_of(throttle).await;
        let mut all = Vec::from_iter(value.iter().flat_map(queues));
        if !all.contains(&queue) && !all.contains(&whole_shard(shard(queue, SHARDS))) {
            let keeper =
                if catalogue.is_none() { Some(inner.catalogue.current().await?) } else { None };
            let catalogue = catalogue.or(keeper.as_ref().map(|keeper| &keeper.catalogue));
            let lives = |queue| catalogue.is_none_or(|catalogue| lives(catalogue, queue));
            all = joined(&all, queue, lives);
            let (tenancy, name) = (Arc::clone(&inner.registry.tenancy), throttle.to_owned());
            let fits = move |of: &Member<Replica>| {
                tenancy.fits((&name, 1), (count, CLAIMS_MAX), claims(of).map(|of| (of.0, 1)))
            };
            let dead = match value.is_none()
                && (count >= CLAIMS_MAX || !self.running.look(fits).await.unwrap_or(true))
            {
                true => Some(self.dead_claims(lives).await),
                false => None,
            };
            drop(keeper);
            if let Some(dead) = dead {
                self.drop_a_claim(dead).await?;
            }
            let put = put(throttle, value.map(|value| value.revision), &all);
            self.running.request(put).await.map_err(Unchanged::of)?;
        }
        if shards(all).len() > 1 {
            inner.grantor.share(throttle);
        }
        Ok(())
    }

    /// Some claims of single shards whose queues are all deleted, the oldest first.
    async fn dead_claims(&self, lives: impl Fn(QueueId) -> bool) -> Vec<(String, Value)> {
        let all = self.running.look(|member| {
            Vec::from_iter(claims(member).map(|(name, value)| (name.to_owned(), value.clone())))
        });
        let mut all = all.await.unwrap_or_default();
        all.retain(|(_, value)| shards(queues(value)).len() == 1 && !queues(value).any(&lives));
        all.sort_unstable_by_key(|(_, value)| value.revision);
        all.truncate(DROP_TRIES);
        all
    }

    /// Makes room for a claim, by one under which nothing counts any more.
    async fn drop_a_claim(self: &Arc<Self>, dead: Vec<(String, Value)>) -> Result<(), Unchanged> {
        for (name, value) in dead {
            if let Some(shard) = shards(queues(&value)).first() {
                let question = ask::Counts(name.clone(), 0, None);
                if !self.keep_asking(*shard, question).await?.is_empty() {
                    continue;
                }
            }
            let (name, expected) = (format!("{PREFIX}{name}"), Some(value.revision));
            let put = Command::Put { name, expected, value: None };
            return self.running.request(put).await.map(drop).map_err(Unchanged::of);
        }
        let why = format!(
            "the queues of this cluster have used {CLAIMS_MAX} names of throttles, or this tenant has used its share of them; delete some of those queues"
        );
        Err(Fault::ThrottlesFull(why.into()).into())
    }

    /// Has a claimed throttle checked by the node that counts it.
    pub(super) async fn check(
        self: &Arc<Self>,
        inner: &Inner,
        (queue, name): (QueueId, &QueueName),
        throttle: &Throttle,
    ) -> Result<(), Fault> {
        let counter = self.shard_of_throttle(&throttle.name).await.unwrap_or(LENDER);
        let question = ask::Check(queue, name.clone(), throttle.clone());
        let merged: Option<Throttle> = self.keep_asking(counter, question).await?;
        merged.inspect(|merged| inner.grantor.ledger().set_merged(merged));
        Ok(())
    }
}

impl Broker {
    /// Claims the throttles of a declaration, and refuses one that conflicts with another shard's.
    pub(in crate::broker) async fn claim(
        &self,
        name: &QueueName,
        declaration: &Declaration,
    ) -> Result<(), Fault> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let queue = self.inner.registry.find(name)?.id;
        for throttle in &declaration.throttles {
            let claim = (queue, throttle.name.clone());
            let owned = || (Arc::clone(cluster), Arc::clone(&self.inner), throttle.clone());
            if !cluster.claims.lock().contains(&claim) {
                let (own, inner, throttle) = owned();
                in_task(boxed(async move {
                    again(|| own.claim(&inner, None, queue, &throttle.name)).await
                }))
                .await?;
                let mut known = cluster.claims.lock();
                if known.len() >= KNOWN_MAX {
                    known.clear();
                }
                known.insert(claim);
            }
            if self.inner.grantor.ledger().needs_check(queue, throttle) {
                let ((own, inner, throttle), name) = (owned(), name.clone());
                in_task(boxed(async move { own.check(&inner, (queue, &name), &throttle).await }))
                    .await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_stays_in_a_claim_when_its_queues_are_deleted() {
        let join = |old: &[u64]| {
            let old = Vec::from_iter(old.iter().copied().map(QueueId));
            let all = joined(&old, QueueId(20), |queue| queue.0 == 2);
            Vec::from_iter(all.into_iter().map(|queue| queue.0))
        };
        assert_eq!(join(&[1, 9, 2, 10, 12]), [2, 20, 1]);
    }

    #[test]
    fn a_long_claim_lists_only_its_shards() {
        let old = Vec::from_iter((0..LISTED_MAX as u64).map(|nth| QueueId(1 + 8 * nth)));
        let all = joined(&old, QueueId(20), |_| true);
        assert_eq!(all, [1, 4].map(whole_shard));
        assert_eq!(shards(all), [1, 4].into());
    }
}
