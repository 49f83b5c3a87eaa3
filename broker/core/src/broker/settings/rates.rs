//! The rates of tenants, read and changed while the broker runs.
//!
//! There may be thousands of tenants. So a change is worked out on a [part](Rates::part) of each layer, with only those that it names.

use super::Settings;
use super::kept::without_nulls;
use super::layers::Layers;
use super::limits::array_in;
use crate::api::{Fault, Rates, Setting, merge_patch};
use crate::json;
use crate::tree::CollectTree;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(in crate::broker) fn patched(now: &Rates, patches: &[&Value]) -> Result<Rates, Fault> {
    let invalid = |why: String| Fault::Invalid(why.into());
    let mut value = json!(now);
    for patch in patches {
        if !patch.is_object() {
            return Err(invalid("the body must be a JSON object of rates".to_owned()));
        }
        if let Some(field) = array_in(patch) {
            return Err(invalid(format!(
                "rates.{}: an array is not allowed",
                field.escape_debug()
            )));
        }
        merge_patch::merge(&mut value, patch);
    }
    let rates: Rates = serde_path_to_error::deserialize(value).map_err(|error| {
        let (path, why) = (error.path().to_string(), error.inner().to_string());
        invalid(format!("rates.{}: {}", path.escape_debug(), json::plain(&why)))
    })?;
    rates.check().map_err(|error| invalid(error.to_string()))?;
    Ok(rates)
}

/// A merge patch with only these tenants, or with all for `None`.
fn part(patch: &Map<String, Value>, tenants: Option<&[&str]>) -> Map<String, Value> {
    let field = |(name, value): (&String, &Value)| match (value, tenants) {
        (Value::Object(all), Some(names)) if name == "tenants" => {
            let found = names.iter().filter_map(|of| Some((*of, all.get(*of)?.clone())));
            (name.clone(), found.collect())
        }
        _ => (name.clone(), value.clone()),
    };
    patch.iter().map(field).collect()
}

pub(in crate::broker) fn take_tenants(patch: &mut Map<String, Value>) -> Map<String, Value> {
    let tenants = patch.get_mut("tenants").and_then(Value::as_object_mut).map(std::mem::take);
    tenants.inspect(|_| drop(patch.remove("tenants"))).unwrap_or_default()
}

pub(in crate::broker) fn put_tenants(patch: &mut Map<String, Value>, tenants: Map<String, Value>) {
    if !tenants.is_empty() {
        patch.insert("tenants".to_owned(), tenants.into());
    }
}

/// The tenants that a patch names. None if it may concern others, as when it removes a tier.
pub(in crate::broker) fn named(patch: &Value) -> Option<Vec<&str>> {
    if let Some(tiers) = patch.get("tiers")
        && tiers.as_object()?.values().any(Value::is_null)
    {
        return None;
    }
    let Some(tenants) = patch.get("tenants") else { return Some(Vec::new()) };
    Some(tenants.as_object()?.keys().map(String::as_str).collect())
}

/// A part of the rates as it is to be, and its tenants.
type Planned<'a> = (Option<Vec<&'a str>>, Rates);

impl Settings {
    /// The tenants to look at for a patch. None for all.
    fn touched<'a>(&self, kept: &Value, patch: &'a Value) -> Option<Vec<&'a str>> {
        named(patch).filter(|names| self.suffice(kept, names))
    }

    /// Whether a change of these tenants needs no look at others. It does while a layer is not used, or if there could be too many.
    fn suffice(&self, kept: &Value, names: &[&str]) -> bool {
        let (now, configured, kept) =
            (self.limiter.rates(), &self.rates.configured.tenants, &kept["tenants"]);
        let lasting = configured.len() + kept.as_object().map_or(0, Map::len);
        let is_new = |name: &str| {
            !now.tenants.contains_key(name)
                || !configured.contains_key(name) && kept.get(name).is_none()
        };
        let most = lasting.max(now.tenants.len()) + names.iter().filter(|of| is_new(of)).count();
        let all_fit = self.rates_misfits.lock().iter().all(Option::is_none);
        all_fit && most <= Rates::TENANTS_MAX
    }

    /// The caller passes the kept patch, as it holds its lock.
    fn layers(&self, kept: &Value, tenants: Option<&[&str]>) -> Layers<Rates> {
        let kept = kept.as_object().map(|of| part(of, tenants)).unwrap_or_default();
        let layers = Layers::new(
            "rates",
            self.rates.patched,
            self.rates.configured.part(tenants),
            kept.into(),
        );
        *layers.live.lock() = part(&self.rates.live.lock(), tenants);
        layers
    }

    /// The tenants that it takes to check a patch, and that part of the layers.
    pub(in crate::broker) fn rates_for<'a>(
        &self,
        patch: &'a Value,
    ) -> (Option<Vec<&'a str>>, Layers<Rates>) {
        let kept = self.rates.kept.lock();
        let tenants = self.touched(&kept, patch);
        let layers = self.layers(&kept, tenants.as_deref());
        (tenants, layers)
    }

    /// Takes the live changes of a cluster. Of the tenants, only these have changed, and `new` has no others.
    pub(in crate::broker) fn follow_live_rates(
        &self,
        changed: &[&str],
        mut new: Map<String, Value>,
    ) {
        let kept = self.rates.kept.lock();
        let mut live = self.rates.live.lock();
        let mut tenants = take_tenants(&mut live);
        for name in changed {
            tenants.remove(*name);
        }
        tenants.extend(take_tenants(&mut new));
        let is_same = changed.is_empty() && *live == new;
        *live = new;
        put_tenants(&mut live, tenants);
        drop(live);
        if !is_same {
            self.set_rates(&kept, self.suffice(&kept, changed).then_some(changed));
        }
    }

    /// Puts all layers in force. Of the tenants, only these have changed.
    pub(super) fn set_rates(&self, kept: &Value, tenants: Option<&[&str]>) {
        let (rates, misfits) = self.layers(kept, tenants).merged(self.time.wall_ms());
        let loses_tier = self.limiter.rates().tiers.keys().any(|of| !rates.tiers.contains_key(of));
        if tenants.is_some() && (loses_tier || misfits.iter().any(Option::is_some)) {
            return self.set_rates(kept, None);
        }
        *self.rates_misfits.lock() = misfits;
        self.limiter.set(tenants, rates);
    }

    pub(in crate::broker) fn change_rates(&self, patch: &Value) -> Result<(), Fault> {
        let kept = self.rates.kept.lock();
        let tenants = self.touched(&kept, patch);
        let rates = patched(&self.limiter.rates().part(tenants.as_deref()), &[patch])?;
        self.limiter.set(tenants.as_deref(), rates);
        Ok(())
    }

    /// The rates after a patch is persisted. They must be valid with the live changes and without.
    pub(in crate::broker) fn plan_rates<'a>(&self, patch: &'a Value) -> Result<Planned<'a>, Fault> {
        self.plan(&self.rates.kept.lock(), patch)
    }

    fn plan<'a>(&self, kept: &Value, patch: &'a Value) -> Result<Planned<'a>, Fault> {
        let tenants = self.touched(kept, patch);
        let layers = self.layers(kept, tenants.as_deref());
        let (now, mut kept) = (self.limiter.rates().part(tenants.as_deref()), layers.kept());
        merge_patch::merge(&mut kept, patch);
        let lasting = patched(&layers.configured, &[&kept])?;
        let were_unused = self.rates_misfits.lock()[0].is_some();
        let rates = match were_unused {
            true => lasting,
            false => patched(&now, &[patch, &without_nulls(patch, &json!(layers.configured))])?,
        };
        Ok((tenants, rates))
    }

    pub(in crate::broker) fn keep_rates<'a>(&self, patch: &'a Value, planned: Planned<'a>) {
        let mut kept = self.rates.kept.lock();
        // A live change may have come during the write.
        let (tenants, rates) = self.plan(&kept, patch).unwrap_or(planned);
        merge_patch::merge(&mut kept, patch);
        self.rates_misfits.lock()[0] = None;
        if self.rates.live.lock().is_empty() {
            self.limiter.set(tenants.as_deref(), rates);
        } else {
            self.set_rates(&kept, tenants.as_deref());
        }
    }

    /// Another node or a restore has persisted it.
    pub(in crate::broker) fn follow_rates_patch(&self, patch: &Value) {
        let mut kept = self.rates.kept.lock();
        let tenants = self.touched(&kept, patch);
        merge_patch::merge(&mut kept, patch);
        self.set_rates(&kept, tenants.as_deref());
    }

    /// The rates that are kept, or were changed since the start. One that was removed is null.
    pub(super) fn changed_rates(&self) -> Vec<Setting> {
        let (configured, now) = (json!(self.rates.configured), json!(*self.limiter.rates()));
        let lasting = json!(self.rates.lasting());
        let [configured, lasting, mut now] = [&configured, &lasting, &now]
            .map(|of| json::leaves("rates", of).into_iter().collect_tree::<BTreeMap<_, _>>());
        for name in configured.keys() {
            now.entry(name.clone()).or_insert(&Value::Null);
        }
        let changed = now.into_iter().filter(|(name, value)| configured.get(name) != Some(value));
        let setting = |(name, value): (String, &Value)| {
            let source = if lasting.get(&name) == Some(&value) { "kept" } else { "live" };
            Setting { name, value: value.clone(), source: source.to_owned() }
        };
        changed.map(setting).collect()
    }
}
