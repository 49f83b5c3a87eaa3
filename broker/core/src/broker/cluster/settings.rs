//! From format 2 on, a live change of limits or rates holds on all nodes, and nodes compare what they were started with.

mod value;

use super::{Cluster, lock};
use crate::api::bounds::Bounds;
use crate::api::{AttentionItem, Fault, merge_patch};
use crate::audit::Action;
use crate::broker::catalogue::{Unchanged, again};
use crate::broker::settings::layers::Layers;
use crate::broker::settings::{limits, rates};
use crate::broker::{Broker, BrokerOptions, Inner, detached, in_time};
use crate::json;
use crate::tree::CollectTree;
use plimsoll_cluster::meta::{Command, Role};
use serde::Serialize;
use serde_json::{Map, Value, json};
use siphasher::sip::SipHasher13;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use value::{Digests, Settings};

/// Of the meta group's value.
pub(super) const NAME: &str = "settings";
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

/// The value's revision, and the nodes that have not left.
type Version = (Option<u64>, BTreeSet<u32>);

/// What this node has made of the cluster's settings.
#[derive(Debug, Default)]
pub(in crate::broker) struct Following {
    digests: Digests,
    /// Whether the cluster knows of this start. Held during a change.
    has_started: tokio::sync::Mutex<bool>,
    /// Held while they are applied.
    applied: tokio::sync::Mutex<Version>,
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
        lock(&self.differences).clone()
    }
}

/// Reads any bytes as the value, for fuzzing.
pub(in crate::broker) fn parse(bytes: &[u8]) {
    let settings = Settings::read(bytes, &[1, 2].into());
    settings.differences(1);
    drop(limits::patched(&Default::default(), &settings.limits.into()));
    drop(rates::patched(&Default::default(), &[&settings.rates.into()]));
}

/// Notes this node's start, and applies what any node changes.
pub(super) async fn run(cluster: Arc<Cluster>, inner: Arc<Inner>) {
    cluster.reaches_format(2).await;
    let note_start = async {
        while cluster.change_settings(&inner, |_, _| Ok(())).await.is_err() {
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
    let retain = async {
        // Earlier versions refuse a queue whose snapshot has the times of its messages.
        cluster.reaches_format(3).await;
        inner.begin_retention();
    };
    tokio::join!(note_start, follow, retain);
}

impl Cluster {
    async fn settings(&self) -> Option<(Version, bytes::Bytes)> {
        let look = self.running.look(|member| {
            let (meta, value) = (member.meta(), member.meta().values.get(NAME));
            let members = meta.nodes.iter().filter(|(_, node)| node.role != Role::Left);
            let version = (value.map(|of| of.revision), members.map(|(id, _)| id.0).collect());
            (version, value.map(|of| of.bytes.clone()).unwrap_or_default())
        });
        look.await
    }

    async fn follow_settings(&self, inner: &Inner) {
        let mut applied = self.following.applied.lock().await;
        let Some((version, bytes)) = self.settings().await.filter(|(new, _)| *new != *applied)
        else {
            return;
        };
        let (settings, now_ms) = (Settings::read(&bytes, &version.1), inner.time.wall_ms());
        let item = |detail| {
            let noted = lock(&self.following.differences);
            let since_ms =
                noted.iter().find(|old| old.detail == detail).map_or(now_ms, |old| old.since_ms);
            AttentionItem::of_settings(since_ms, detail)
        };
        let differences = settings.differences(self.node()).into_iter().map(item).collect();
        *lock(&self.following.differences) = differences;
        inner.settings.follow_live(settings.limits, settings.rates).await;
        *applied = version;
    }

    /// Returns when the change is agreed on, and applied on this node. `change` also gets the members.
    async fn change_settings(
        &self,
        inner: &Inner,
        change: impl Fn(&mut Settings, BTreeSet<u32>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut has_started = self.following.has_started.lock().await;
        again(|| async {
            self.barrier().await?;
            let ((expected, members), bytes) =
                self.settings().await.ok_or_else(crate::owner::stopping)?;
            let old = Settings::read(&bytes, &members);
            let mut new = old.clone();
            // Before any change of this node, which its own start must not end.
            if !*has_started {
                let mut digests = self.following.digests.clone();
                digests
                    .insert("broker.retention".to_owned(), inner.extra.retention_ms().unwrap_or(0));
                new.note_start(self.node(), &digests);
            }
            change(&mut new, members)?;
            if new == old {
                return Ok(());
            }
            let value = Some(json!(new).to_string().into());
            let put = Command::Put { name: NAME.to_owned(), expected, value };
            self.running.request(put).await.map(drop).map_err(Unchanged::of)
        })
        .await?;
        *has_started = true;
        self.follow_settings(inner).await;
        Ok(())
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
    /// Whether it is in a cluster whose nodes share their live changes.
    pub(crate) async fn shares_live_changes(&self) -> bool {
        match self.cluster() {
            Some(cluster) => cluster.format().await >= 2,
            None => false,
        }
    }

    /// Makes a live change on all nodes of such a cluster. Goes on when the caller leaves.
    pub(crate) async fn change_on_all_nodes(
        &self,
        section: Section,
        patch: Value,
    ) -> Result<(), Fault> {
        let inner = Arc::clone(&self.inner);
        let work = async move {
            let Some(cluster) = inner.cluster() else { return Ok(()) };
            drop(inner.catalogue.current().await?);
            let change = |settings: &mut Settings, members| {
                settings.holders = members;
                let Settings { limits, rates, .. } = settings;
                // With the live changes, the settings must be valid on this node.
                match section {
                    Section::Limits => {
                        add_live(&inner.settings.limits, limits, &patch)?;
                        merge_patch::subtract(limits, &json!({ "memory": { "limit": null } }));
                        inner.settings.limits.with_live(limits).map(drop)
                    }
                    Section::Rates => {
                        let layers = inner.settings.rates_for(&[&json!(rates), &patch]);
                        add_live(&layers, rates, &patch)?;
                        layers.with_live(rates).map(drop)
                    }
                }
            };
            cluster.change_settings(&inner, change).await?;
            inner.audit.note(section.action(), None, &patch.to_string());
            Ok(())
        };
        in_time(self.inner.answer_max, detached(work)).await
    }

    /// Ends the live changes that would hide a patch that has just been persisted.
    pub(in crate::broker) async fn end_live_changes(
        &self,
        section: Section,
        patch: &Value,
    ) -> Result<(), Fault> {
        let (Some(cluster), true) = (self.cluster(), self.shares_live_changes().await) else {
            return Ok(());
        };
        let change = |settings: &mut Settings, _| {
            match section {
                Section::Limits => merge_patch::subtract(&mut settings.limits, patch),
                Section::Rates => merge_patch::subtract(&mut settings.rates, patch),
            }
            Ok(())
        };
        let changed = cluster.change_settings(&self.inner, change).await;
        changed.map_err(|why| {
            Fault::Unknown(
                format!("it is persisted, but a live change may still hide it: {why}").into(),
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
