//! Changes of limits that outlast a restart, and where each limit comes from.

use super::Settings;
use super::limits::patched;
use crate::api::{Fault, Setting, merge_patch};
use crate::json;
use crate::task::{Blocking, spawn_blocking};
use serde_json::{Map, Value, json};
use std::sync::Arc;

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
    /// Puts all layers in force. On another thread: it may wait for locks that are held during disk calls.
    pub(super) fn set_limits(self: &Arc<Self>) -> Blocking<()> {
        let settings = Arc::clone(self);
        spawn_blocking(move || {
            let _alone = settings.applying.lock();
            let (mut limits, _) = settings.limits.merged(settings.started_ms);
            for node in &settings.nodes {
                limits.memory.limit = node.limits().memory.limit;
                if let Err(error) = node.set_limits(limits.clone()) {
                    tracing::warn!(%error, "the cluster's limits are not used");
                }
            }
        })
    }

    /// What is to be persisted after a patch, and what is then applied. Both must give valid limits.
    pub(in crate::broker) fn plan_limits(
        &self,
        patch: &Value,
    ) -> Result<(Map<String, Value>, Value), Fault> {
        if patch.pointer("/memory/limit").is_some() {
            return Err(Fault::Invalid("limits.memory.limit can only be set at the start".into()));
        }
        let mut kept = self.limits.kept();
        let were_unused = patched(&self.limits.configured, &kept).is_err();
        merge_patch::merge(&mut kept, patch);
        patched(&self.limits.configured, &kept)?;
        let mut live = if were_unused { kept.clone() } else { json!({}) };
        merge_patch::merge(&mut live, &without_nulls(patch, &json!(self.limits.configured)));
        patched(&self.limits(), &live)?;
        let mut kept = kept.as_object().cloned().unwrap_or_default();
        kept.retain(|name, section| !json::leaves(name, section).is_empty());
        Ok((kept, live))
    }

    pub(in crate::broker) async fn keep_limits(
        self: &Arc<Self>,
        kept: Map<String, Value>,
        live: Value,
    ) -> Result<(), Fault> {
        *self.limits.kept.lock() = kept.into();
        self.apply_blocking(live).await
    }

    /// The broker starts even if they do not fit: only a running one can change them.
    pub(in crate::broker) async fn apply_kept_limits(self: &Arc<Self>) {
        let patch = self.limits.kept();
        if patch != json!({})
            && let Err(error) = self.apply_blocking(patch).await
        {
            tracing::warn!(%error, "the persisted limits are not used");
        }
    }

    async fn apply_blocking(self: &Arc<Self>, patch: Value) -> Result<(), Fault> {
        let settings = Arc::clone(self);
        let applied = spawn_blocking(move || settings.apply_limits(&patch)).await;
        applied.map_err(|error| Fault::Unknown(error.to_string().into()))?
    }

    /// The limits and rates that are kept, or were changed since the start.
    pub(in crate::broker) fn changed(&self) -> Vec<Setting> {
        let (configured, kept) = (&self.limits.configured, self.limits.kept());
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
