//! Changes of limits that outlast a restart, and where each limit comes from.

use super::limits::patched;
use super::{Settings, lock};
use crate::api::{AttentionItem, Fault, Setting};
use crate::boot::Time;
use crate::catalogue::Admin;
use crate::json;
use crate::task::{Blocking, spawn_blocking};
use plimsoll::{Limits, Node};
use serde_json::{Map, Value, json};
use std::sync::{Arc, Mutex};

#[derive(Debug)]
pub(in crate::broker) struct Kept {
    /// The limits that the broker was started with.
    configured: Limits,
    /// A copy of the catalogue's, which may be locked while a disk hangs.
    patch: Mutex<Map<String, Value>>,
    /// The live changes of its cluster.
    live: Mutex<Map<String, Value>>,
    /// Held while all these are put in force, so that the last to do so has the latest.
    applying: Mutex<()>,
    started_ms: u64,
}

impl Kept {
    pub(super) fn new(configured: &Limits, admin: &Admin, time: &Time) -> Self {
        let patch = admin.limits.clone().into();
        let (live, applying) = Default::default();
        Self { configured: configured.clone(), patch, live, applying, started_ms: time.wall_ms() }
    }

    fn patch(&self) -> Value {
        lock(&self.patch).clone().into()
    }

    /// The limits without live changes.
    pub(in crate::broker) fn lasting(&self) -> Limits {
        patched(&self.configured, &self.patch()).unwrap_or_else(|_| self.configured.clone())
    }

    pub(in crate::broker) fn with_live(&self, live: &Map<String, Value>) -> Result<Limits, Fault> {
        patched(&self.lasting(), &json!(live))
    }

    pub(super) fn attention(&self) -> impl Iterator<Item = AttentionItem> {
        let live = lock(&self.live).clone();
        let layers =
            [("kept", patched(&self.configured, &self.patch())), ("live", self.with_live(&live))];
        layers.into_iter().filter_map(|(layer, limits)| {
            let why = limits.err()?;
            let detail =
                format!("the {layer} limits do not fit the settings, and are not used: {why}");
            Some(AttentionItem::of_settings(self.started_ms, detail))
        })
    }

    /// Another node has changed what is kept. That replaces the live changes that only this node has.
    pub(super) fn follow(self: &Arc<Self>, kept: &Map<String, Value>, nodes: &[Node]) {
        lock(&self.patch).clone_from(kept);
        drop(self.apply(nodes));
    }

    pub(super) async fn follow_live(self: &Arc<Self>, live: Map<String, Value>, nodes: &[Node]) {
        if std::mem::replace(&mut *lock(&self.live), live.clone()) != live {
            let _ = self.apply(nodes).await;
        }
    }

    /// On another thread: it may wait for locks that are held during disk calls.
    fn apply(self: &Arc<Self>, nodes: &[Node]) -> Blocking<()> {
        let (kept, nodes) = (Arc::clone(self), nodes.to_vec());
        spawn_blocking(move || {
            let (_alone, live) = (lock(&kept.applying), lock(&kept.live).clone());
            let mut limits = kept.with_live(&live).unwrap_or_else(|_| kept.lasting());
            for node in nodes {
                limits.memory.limit = node.limits().memory.limit;
                if let Err(error) = node.set_limits(limits.clone()) {
                    tracing::warn!(%error, "the cluster's limits are not used");
                }
            }
        })
    }

    /// What is kept after this patch, and what is to be applied now. Both must give valid limits.
    fn plan(&self, now: &Limits, patch: &Value) -> Result<(Map<String, Value>, Value), Fault> {
        if patch.pointer("/memory/limit").is_some() {
            return Err(Fault::Invalid("limits.memory.limit can only be set at the start".into()));
        }
        let mut kept = self.patch();
        let were_unused = patched(&self.configured, &kept).is_err();
        json::merge(&mut kept, patch);
        patched(&self.configured, &kept)?;
        let mut live = if were_unused { kept.clone() } else { json!({}) };
        json::merge(&mut live, &without_nulls(patch, &json!(self.configured)));
        patched(now, &live)?;
        let mut kept = kept.as_object().cloned().unwrap_or_default();
        kept.retain(|name, section| !json::leaves(name, section).is_empty());
        Ok((kept, live))
    }
}

/// The patch with the configured value in place of each null.
pub(super) fn without_nulls(patch: &Value, configured: &Value) -> Value {
    match patch {
        Value::Null => configured.clone(),
        Value::Object(fields) => {
            fields.iter().map(|(name, of)| (name, without_nulls(of, &configured[name]))).collect()
        }
        other => other.clone(),
    }
}

impl Settings {
    /// What is to be persisted after a patch, and what is then applied.
    pub(in crate::broker) fn plan_limits(
        &self,
        patch: &Value,
    ) -> Result<(Map<String, Value>, Value), Fault> {
        self.kept.plan(&self.limits(), patch)
    }

    pub(in crate::broker) async fn keep_limits(
        self: &Arc<Self>,
        kept: Map<String, Value>,
        live: Value,
    ) -> Result<(), Fault> {
        *lock(&self.kept.patch) = kept;
        self.apply_blocking(live).await
    }

    /// The broker starts even if they do not fit: only a running one can change them.
    pub(in crate::broker) async fn apply_kept_limits(self: &Arc<Self>) {
        let patch = self.kept.patch();
        if patch != json!({})
            && let Err(error) = self.apply_blocking(patch).await
        {
            tracing::warn!(%error, "the kept limits are not used");
        }
    }

    async fn apply_blocking(self: &Arc<Self>, patch: Value) -> Result<(), Fault> {
        let settings = Arc::clone(self);
        let applied = spawn_blocking(move || settings.apply_limits(&patch)).await;
        applied.map_err(|error| Fault::Unknown(error.to_string().into()))?
    }

    /// The limits and rates that are kept, or were changed since the start.
    pub(in crate::broker) fn changed(&self) -> Vec<Setting> {
        let (configured, kept) = (&self.kept.configured, self.kept.patch());
        let (lasting, kept) = match patched(configured, &kept) {
            Ok(lasting) => (json!(lasting), kept),
            Err(_) => (json!(configured), json!({})),
        };
        let now = json!(self.limits());
        let [now, lasting, kept] = [&now, &lasting, &kept].map(|of| json::leaves("limits", of));
        let changed = |leaf: (String, &Value)| {
            let source = match lasting.contains(&leaf) {
                true => kept.iter().any(|(name, _)| *name == leaf.0).then_some("kept")?,
                false => "live",
            };
            Some(Setting { name: leaf.0, value: leaf.1.clone(), source: source.to_owned() })
        };
        now.into_iter().filter_map(changed).chain(self.changed_rates()).collect()
    }
}
