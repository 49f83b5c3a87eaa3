//! What the meta group holds about settings: the live changes, and what each node was started with. Pure.

use crate::api::merge_patch;
use crate::broker::settings::rates::take_tenants;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// A hash of each setting that all nodes should have alike, by its name.
pub(super) type Digests = BTreeMap<String, u64>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    /// Merge patches on top of the persisted ones.
    pub(super) limits: Map<String, Value>,
    pub(super) rates: Map<String, Value>,
    /// The tenants of `rates` that have not moved to a partition yet.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub(super) tenants: Map<String, Value>,
    /// Only partitions from later revisions of this value count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) since: Option<u64>,
    #[serde(skip)]
    revision: u64,
    /// The nodes that have not been started since the last live change. The changes end with the last of them.
    pub(super) holders: BTreeSet<u32>,
    configured: BTreeMap<u32, Digests>,
}

impl Settings {
    /// Without the nodes that have left. What cannot be read counts as nothing.
    pub(super) fn read(bytes: &[u8], revision: u64, members: &BTreeSet<u32>) -> Self {
        let mut settings: Self = serde_json::from_slice(bytes).unwrap_or_default();
        settings.revision = revision;
        settings.tenants.append(&mut take_tenants(&mut settings.rates));
        settings.configured.retain(|node, _| members.contains(node));
        settings.keep_holders(|node| members.contains(&node));
        settings
    }

    fn keep_holders(&mut self, holds: impl Fn(u32) -> bool) {
        self.holders.retain(|node| holds(*node));
        if self.holders.is_empty() {
            (self.limits, self.rates) = Default::default();
            self.forget_tenants();
        }
    }

    pub(super) fn forget_tenants(&mut self) {
        self.tenants.clear();
        self.since = self.since.map(|_| self.revision);
    }

    pub(super) fn note_start(&mut self, node: u32, digests: &Digests) {
        self.configured.insert(node, digests.clone());
        self.keep_holders(|holder| holder != node);
    }

    /// A sentence for each node that was started with other settings than this one.
    pub(super) fn differences(&self, node: u32) -> Vec<String> {
        let Some(own) = self.configured.get(&node) else { return Vec::new() };
        let of_node = |(other, theirs): (&u32, &Digests)| {
            // Another version may have other settings.
            let differ =
                own.iter().filter(|(name, own)| theirs.get(*name).is_some_and(|of| of != *own));
            let names = Vec::from_iter(differ.map(|(name, _)| name.as_str())).join(", ");
            (!names.is_empty()).then(|| {
                format!(
                    "node {node} and node {other} were started with different settings: {names}"
                )
            })
        };
        self.configured.iter().filter_map(of_node).collect()
    }
}

/// Adds the patch `named`, which has made `new` of `old`, to the live changes of a section.
pub(super) fn add(live: &mut Map<String, Value>, old: &Value, new: &Value, named: &Value) {
    let mut all = Value::Object(std::mem::take(live));
    merge_patch::extend(&mut all, old, new, named);
    if let Value::Object(fields) = all {
        *live = fields;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn live_changes_end_when_all_nodes_were_restarted_or_have_left() {
        let bytes = br#"{"rates":{"default_tier":"t"},"holders":[1,2,3]}"#;
        assert!(Settings::read(bytes, 1, &[4].into()).rates.is_empty());
        let mut settings = Settings::read(bytes, 1, &[1, 2, 4].into());
        for (node, lasts) in [(1, true), (1, true), (4, true), (2, false)] {
            settings.note_start(node, &Digests::new());
            assert_eq!(!settings.rates.is_empty(), lasts, "{node}");
        }
    }

    #[test]
    fn only_settings_that_both_nodes_know_can_differ() {
        let bytes = br#"{"configured":{"1":{"a":1,"b":1,"c":1},"2":{"a":1},"3":{"a":2,"b":1,"c":2},"4":{"a":4}}}"#;
        let found = Settings::read(bytes, 1, &[1, 2, 3].into()).differences(1);
        assert_eq!(found, ["node 1 and node 3 were started with different settings: a, c"]);
    }

    #[test]
    fn changes_add_up_to_one_patch_that_also_sets_what_this_node_had_already() {
        let (mut live, mut now) =
            (Map::new(), json!({ "a": 1, "b": 1, "tiers": { "x": { "n": 1 } } }));
        for named in [json!({ "tiers": { "x": null, "y": { "n": 2, "m": 2 } } }), json!({ "a": 1 })]
        {
            let old = now.clone();
            merge_patch::merge(&mut now, &named);
            add(&mut live, &old, &now, &named);
        }
        assert_eq!(json!(live), json!({ "a": 1, "tiers": { "x": null, "y": { "n": 2, "m": 2 } } }));
        merge_patch::subtract(
            &mut live,
            &json!({ "a": null, "tiers": { "x": { "n": 3 }, "y": { "n": 3 } } }),
        );
        assert_eq!(json!(live), json!({ "tiers": { "y": { "m": 2 } } }));
    }
}
