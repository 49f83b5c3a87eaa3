//! Applies what other nodes have appended.

use super::{Keeper, Store, load};
use crate::api::Fault;
use crate::catalogue::{Admin, AdminChange, Catalogue, QueueMeta, Record};
use crate::task::{Boxed, boxed};
use plimsoll_cluster::meta::Journal;
use tokio::sync::MutexGuard;

impl Store {
    /// The catalogue, with all that was confirmed anywhere before the call.
    pub(in crate::broker) fn current(&self) -> Boxed<'_, Result<MutexGuard<'_, Keeper>, Fault>> {
        boxed(async move {
            if let Some(cluster) = self.cluster() {
                cluster.barrier().await?;
            }
            let mut keeper = self.keeper.lock().await;
            self.owners.check_running()?;
            self.catch_up(&mut keeper).await?;
            Ok(keeper)
        })
    }

    pub(in crate::broker) async fn catch_up(&self, keeper: &mut Keeper) -> Result<(), Fault> {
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
        let note_shared = |only| async move {
            if let Some(cluster) = self.cluster() {
                cluster.note_shared(&self.grantor, only).await;
            }
        };
        if new.first > next {
            note_shared(None).await;
            let old = std::mem::replace(catalogue, load(&new).map_err(unreadable)?);
            self.topology_mut().clone_from(catalogue.topology());
            let deleted = old.iter().filter(|queue| catalogue.get_id(queue.id).is_none());
            deleted.for_each(|queue| drop(self.unlist(queue)));
            let changed = |queue: &&QueueMeta| old.get(&queue.name) != Some(queue);
            // An owner must know a topic before its subscriptions.
            let mut changed = Vec::from_iter(catalogue.iter().filter(changed));
            changed.sort_by_key(|queue| queue.id);
            changed.into_iter().for_each(|queue| drop(self.enlist(queue)));
            self.follow_admin(old.admin(), catalogue.admin());
            (agreed.next, *since) = (new.end(), 0);
            return Ok(());
        }
        for record in &new.records {
            let record = Record::decode(record).map_err(unreadable)?;
            if let Record::Declare { settings, .. } = record.parts().0 {
                let names = Vec::from_iter(settings.throttles.iter().map(|of| of.name.clone()));
                note_shared(Some(names)).await;
            }
            *since =
                if matches!(record, Record::End { .. }) { 0 } else { *since + record.weight() };
            self.follow_record(catalogue, &record).map_err(unreadable)?;
            agreed.next += 1;
        }
        Ok(())
    }

    fn follow_record(&self, catalogue: &mut Catalogue, record: &Record) -> Result<(), String> {
        let apply = |to: &mut Catalogue| to.apply(record).map_err(|why| why.to_string());
        let (known, newer) = record.parts();
        if let Some(newer) = newer {
            return Err(newer.why());
        }
        match known {
            Record::Declare { name, .. } => {
                apply(catalogue)?;
                drop(catalogue.get(name).map(|queue| self.enlist(queue)));
            }
            Record::Delete { id, .. } => {
                if let Some(queue) = catalogue.get_id(*id) {
                    drop(self.unlist(queue));
                    self.topology_mut().delete_queue(&queue.name, false);
                }
                apply(catalogue)?;
            }
            Record::Admin(change) => {
                apply(catalogue)?;
                self.follow_change(change);
            }
            // A compaction says what is known already.
            _ => {}
        }
        Ok(())
    }

    /// Puts in force what the catalogue has just got.
    pub(in crate::broker) fn follow_change(&self, change: &AdminChange) {
        match change {
            AdminChange::Routing(change) => drop(self.topology_mut().apply(change.clone())),
            AdminChange::Token(token) => self.keyring.add(token.clone()),
            AdminChange::Revoke(digest) => {
                self.keyring.revoke(&digest.id());
                self.keyring.remove(digest);
            }
            AdminChange::NeedsTokens => self.keyring.require_tokens(),
            AdminChange::Limits(limits) => self.settings.follow_limits(limits),
            AdminChange::Rates(rates) => self.settings.follow_rates(rates),
            AdminChange::RatesPatch(patch) => {
                self.settings.follow_rates_patch(&patch.clone().into())
            }
        }
    }

    fn follow_admin(&self, old: &Admin, new: &Admin) {
        let revoked = old.tokens.keys().filter(|digest| !new.tokens.contains_key(digest));
        revoked.for_each(|digest| self.follow_change(&AdminChange::Revoke(*digest)));
        let added = new.tokens.values().filter(|token| !old.tokens.contains_key(&token.sha256));
        added.for_each(|token| self.keyring.add(token.clone()));
        if new.needs_tokens {
            self.keyring.require_tokens();
        }
        self.settings.follow_limits(&new.limits);
        self.settings.follow_rates(&new.rates);
    }
}
