//! A live change of limits or rates holds on all nodes, and nodes compare what they were started with.

mod stored;
mod value;

use super::Cluster;
use crate::api::bounds::Bounds;
use crate::api::{AttentionItem, Fault, Feature, merge_patch};
use crate::audit::Action;
use crate::broker::catalogue::{Unchanged, again};
use crate::broker::settings::layers::Layers;
use crate::broker::settings::{limits, rates};
use crate::broker::{Broker, BrokerOptions, Inner, detached, in_time};
use crate::json;
use crate::tree::CollectTree;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use plimsoll_cluster::meta::Command;
use serde::Serialize;
use serde_json::{Map, Value, json};
use siphasher::sip::SipHasher13;
use std::sync::Arc;
use std::time::Duration;
use stored::{Stored, Unparsed};
use tokio::sync::Notify;
use tokio::time::sleep;
use value::Digests;

/// How many partitions are written at a time.
const AT_ONCE: usize = 32;
/// Between two tries to note this node's start.
const AGAIN: Duration = Duration::from_secs(1);

/// The settings that can change while a broker runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Section {
    Limits,
    Rates,
}

impl Section {
    pub(in crate::broker) const fn action(self) -> Action {
        match self {
            Self::Limits => Action::Limits,
            Self::Rates => Action::Rates,
        }
    }
}

/// What this node has made of the cluster's settings.
#[derive(Debug, Default)]
pub(in crate::broker) struct Following {
    digests: Digests,
    /// Whether the cluster knows of this start. Held during a change.
    has_started: tokio::sync::Mutex<bool>,
    /// Held while they are applied.
    applied: tokio::sync::Mutex<Stored>,
    move_due: Notify,
    differences: Mutex<Vec<AttentionItem>>,
}

impl Following {
    pub(in crate::broker) fn new(options: &BrokerOptions) -> Self {
        let Bounds { payload_max, publish_max, receive_max, wait_max } = options.bounds();
        let broker = json!({
            "payload_max": payload_max, "publish_max": publish_max, "receive_max": receive_max, "wait_max": wait_max,
            "key_window": options.key_window_ms(), "queues_max": options.queues_max,
        });
        let (limits, rates) = (json!(options.node.limits), json!(options.rates));
        let rates = rates.as_object().into_iter().flatten();
        let all = rates.map(|(name, value)| (format!("rates.{name}"), value));
        let all = all.chain(json::leaves("limits", &limits)).chain(json::leaves("broker", &broker));
        // These describe the machine.
        let alike =
            all.filter(|(name, _)| !matches!(&**name, "limits.memory.limit" | "rates.node"));
        let hash = |value: &Value| SipHasher13::new().hash(value.to_string().as_bytes());
        Self {
            digests: alike.map(|(name, value)| (name, hash(value))).collect_tree(),
            ..Self::default()
        }
    }

    pub(in crate::broker) fn attention(&self) -> Vec<AttentionItem> {
        self.differences.lock().clone()
    }
}

/// Reads any bytes as the values, for fuzzing.
pub(in crate::broker) fn parse(bytes: &[u8]) {
    let mut stored = Stored::default().updated(Unparsed::any(bytes));
    stored.main.differences(1);
    drop(limits::patched(&Default::default(), &json!(stored.main.limits)));
    drop(rates::patched(&Default::default(), &[&stored.rates(None).into()]));
    stored.move_tenants();
}

/// Notes this node's start, and applies what any node changes.
pub(super) async fn run(cluster: Arc<Cluster>, inner: Arc<Inner>) {
    cluster.wait_for(Feature::Queues).await;
    inner.begin_retention();
    let note_start = async {
        while cluster.change_settings(&inner, |_| Ok(())).await.is_err() {
            sleep(AGAIN).await;
        }
    };
    let follow = async {
        let mut revision = cluster.running.revision();
        revision.mark_changed();
        while revision.changed().await.is_ok() {
            cluster.follow_settings(&inner).await;
        }
    };
    let move_tenants = async {
        loop {
            cluster.following.move_due.notified().await;
            // The next change tries again.
            let _ = cluster.move_tenants(&inner).await;
        }
    };
    tokio::select! {
        biased;
        _ = async { tokio::join!(note_start, follow) } => {}
        () = move_tenants => {}
    }
}

impl Cluster {
    pub(super) async fn follow_settings(&self, inner: &Inner) {
        let mut applied = self.following.applied.lock().await;
        let known = applied.version.clone();
        let look = self.running.look(move |member| {
            (stored::version(member.meta()) != known).then(|| Unparsed::of(member.meta()))
        });
        if let Some(new) = look.await.flatten() {
            self.apply_settings(inner, &mut applied, new).await;
        }
    }

    /// Applies and gives all that was agreed on before the call.
    async fn current_settings(&self, inner: &Inner) -> Result<Stored, Unchanged> {
        self.barrier().await?;
        let mut applied = self.following.applied.lock().await;
        let new = self.running.look(|member| Unparsed::of(member.meta())).await;
        self.apply_settings(inner, &mut applied, new.ok_or_else(crate::owner::stopping)?).await;
        Ok(applied.clone())
    }

    async fn apply_settings(&self, inner: &Inner, applied: &mut Stored, new: Unparsed) {
        let (new, now_ms) = (applied.updated(new), inner.time.wall_ms());
        let item = |detail| {
            let noted = self.following.differences.lock();
            let since_ms =
                noted.iter().find(|old| old.detail == detail).map_or(now_ms, |old| old.since_ms);
            AttentionItem::of_settings(since_ms, detail)
        };
        let differences = new.main.differences(self.node()).into_iter().map(item).collect();
        *self.following.differences.lock() = differences;
        let changed = new.changed_tenants(applied);
        inner.settings.follow_live_rates(&changed, new.rates(Some(&changed)));
        // Before any wait: the caller may leave, and the next difference must be from what is in force.
        *applied = new;
        inner.settings.follow_live_limits(&applied.main.limits).await;
    }

    async fn put_setting(&self, put: Command) -> Result<(), Unchanged> {
        self.running.request(put).await.map(drop).map_err(Unchanged::of)
    }

    /// Returns when the change is agreed on, and applied on this node.
    async fn change_settings(
        &self,
        inner: &Inner,
        change: impl Fn(&mut Stored) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut has_started = self.following.has_started.lock().await;
        let attempt = || async {
            let mut new = self.current_settings(inner).await?;
            let old = new.main.clone();
            // Before any change of this node, which its own start must not end.
            if !*has_started {
                let mut digests = self.following.digests.clone();
                digests.insert(
                    "broker.retention".to_owned(),
                    inner.options.retention_ms().unwrap_or(0),
                );
                new.main.note_start(self.node(), &digests);
            }
            change(&mut new)?;
            if new.main == old { Ok(()) } else { self.put_setting(new.put()).await }
        };
        let changed = match again(attempt).await {
            // The meta group has changed its leader. A merge patch may be applied twice, and the revision keeps a late first try out.
            Err(doubt @ Fault::Unknown(_)) => again(attempt).await.map_err(|_| doubt),
            changed => changed,
        };
        *has_started |= changed.is_ok();
        self.follow_settings(inner).await;
        // Also after a refusal: the main value may be full.
        if self.following.applied.lock().await.is_move_due() {
            self.following.move_due.notify_one();
        }
        changed
    }

    async fn move_tenants(&self, inner: &Inner) -> Result<(), Fault> {
        // Changes through this node wait, or they would overtake it for ever.
        let _one_at_a_time = self.following.has_started.lock().await;
        again(|| async {
            let mut stored = self.current_settings(inner).await?;
            if !stored.is_move_due() {
                return Ok(());
            }
            for puts in stored.move_tenants().chunks(AT_ONCE) {
                try_join_all(puts.iter().map(|put| self.put_setting(put.clone()))).await?;
            }
            self.put_setting(stored.put()).await
        })
        .await
    }
}

/// Adds a patch to the live changes of a section.
fn add_live<T: Clone + Serialize>(
    layers: &Layers<T>,
    live: &mut Map<String, Value>,
    patch: &Value,
) -> Result<(), Fault> {
    let old = layers.with_live(live).unwrap_or_else(|_| layers.lasting());
    let new = (layers.patched)(&old, patch)?;
    value::add(live, &json!(old), &json!(new), patch);
    Ok(())
}

impl Broker {
    /// Makes a live change on all nodes of a cluster. Goes on when the caller leaves.
    pub(crate) async fn change_on_all_nodes(
        &self,
        section: Section,
        patch: Value,
    ) -> Result<(), Fault> {
        let inner = Arc::clone(&self.inner);
        let work = async move {
            let Some(cluster) = inner.cluster() else { return Ok(()) };
            drop(inner.catalogue.current().await?);
            if !cluster.has(Feature::Queues).await {
                return Err(crate::api::outdated_cluster());
            }
            let change = |stored: &mut Stored| {
                stored.main.holders.clone_from(&stored.version.1);
                // With the live changes, the settings must be valid on this node.
                match section {
                    Section::Limits => {
                        let limits = &mut stored.main.limits;
                        add_live(&inner.settings.limits, limits, &patch)?;
                        merge_patch::subtract(limits, &json!({ "memory": { "limit": null } }));
                        inner.settings.limits.with_live(limits).map(drop)
                    }
                    Section::Rates => {
                        let (tenants, layers) = inner.settings.rates_for(&patch);
                        let mut rates = stored.rates(tenants.as_deref());
                        add_live(&layers, &mut rates, &patch)?;
                        layers.with_live(&rates)?;
                        stored.set_rates(tenants.as_deref(), rates)
                    }
                }
            };
            cluster.change_settings(&inner, change).await?;
            inner.audit.note(section.action(), None, &patch.to_string());
            Ok(())
        };
        in_time(self.inner.options.answer_max, detached(work)).await
    }

    /// Ends the live changes that would hide a patch that has just been persisted.
    pub(in crate::broker) async fn end_live_changes(
        &self,
        section: Section,
        patch: &Value,
    ) -> Result<(), Fault> {
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let change = |stored: &mut Stored| match section {
            Section::Limits => {
                merge_patch::subtract(&mut stored.main.limits, patch);
                Ok(())
            }
            Section::Rates => {
                let tenants = rates::named(patch);
                let mut rates = stored.rates(tenants.as_deref());
                merge_patch::subtract(&mut rates, patch);
                stored.set_rates(tenants.as_deref(), rates)
            }
        };
        let changed = cluster.change_settings(&self.inner, change).await;
        changed.map_err(|why| {
            why.leaves_unknown(
                "the change is persisted, but an earlier live change may still override it",
            )
        })
    }

    /// Applies the live changes that this node has heard of.
    pub(crate) async fn follow_live_changes(&self) {
        if let Some(cluster) = self.cluster() {
            cluster.follow_settings(&self.inner).await;
        }
    }
}
