//! The rates of tenants, read and changed while the broker runs.

use super::kept::without_nulls;
use super::limits::array_in;
use super::{Settings, lock};
use crate::api::{AttentionItem, Fault, Rates, Setting};
use crate::catalogue::Admin;
use crate::json;
use crate::rates::Limiter;
use crate::tree::CollectTree;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Where the rates in force come from.
#[derive(Debug)]
pub(in crate::broker) struct Sources {
    configured: Rates,
    /// A copy of the catalogue's patch. It is locked during each change, so that no change undoes another.
    kept: Mutex<Value>,
    /// Since when, and why, the kept patch is not used.
    misfit: Mutex<Option<(u64, String)>>,
    /// The live changes of its cluster, and the same about them.
    live: Mutex<Map<String, Value>>,
    live_misfit: Mutex<Option<(u64, String)>>,
}

impl Sources {
    /// Sets the first rates. The broker starts even if the kept ones do not fit: only a running one can change them.
    pub(super) fn new(configured: Rates, admin: &Admin, limiter: &Limiter, now_ms: u64) -> Self {
        let (kept, misfit, live, live_misfit) = Default::default();
        let sources = Self { configured, kept, misfit, live, live_misfit };
        sources.follow(admin, limiter, now_ms);
        sources
    }

    /// Sets the rates that the catalogue keeps, in the place of the live changes that only this node has.
    pub(super) fn follow(&self, admin: &Admin, limiter: &Limiter, now_ms: u64) {
        let mut kept = lock(&self.kept);
        *kept = admin.rates.clone().into();
        self.apply(&kept, limiter, now_ms);
    }

    pub(super) fn follow_live(&self, live: Map<String, Value>, limiter: &Limiter, now_ms: u64) {
        let kept = lock(&self.kept);
        if std::mem::replace(&mut *lock(&self.live), live.clone()) != live {
            self.apply(&kept, limiter, now_ms);
        }
    }

    fn apply(&self, kept: &Value, limiter: &Limiter, now_ms: u64) {
        let mut rates = self.configured.clone();
        let live = json!(*lock(&self.live));
        for (patch, misfit) in [(kept, &self.misfit), (&live, &self.live_misfit)] {
            let fits = patched(&rates, &[patch]).map(|new| rates = new);
            *lock(misfit) = fits.err().map(|why| (now_ms, why.to_string()));
        }
        limiter.set(rates);
    }

    /// The rates without live changes.
    pub(in crate::broker) fn lasting(&self) -> Rates {
        patched(&self.configured, &[&lock(&self.kept)]).unwrap_or_else(|_| self.configured.clone())
    }

    pub(super) fn attention(&self) -> impl Iterator<Item = AttentionItem> {
        [("kept", &self.misfit), ("live", &self.live_misfit)].into_iter().filter_map(
            |(layer, misfit)| {
                let (since_ms, why) = lock(misfit).clone()?;
                let detail =
                    format!("the {layer} rates do not fit the settings, and are not used: {why}");
                Some(AttentionItem::of_settings(since_ms, detail))
            },
        )
    }

    /// What is kept after this patch, and the rates from then on. Both must be valid.
    fn plan(&self, now: &Rates, patch: &Value) -> Result<(Map<String, Value>, Rates), Fault> {
        let mut kept = lock(&self.kept).clone();
        json::merge(&mut kept, patch);
        let lasting = patched(&self.configured, &[&kept])?;
        let rates = match lock(&self.misfit).is_some() {
            true => lasting,
            false => patched(now, &[patch, &without_nulls(patch, &json!(self.configured))])?,
        };
        Ok((kept.as_object().cloned().unwrap_or_default(), rates))
    }
}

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
        json::merge(&mut value, patch);
    }
    let rates: Rates = serde_path_to_error::deserialize(value).map_err(|error| {
        let (path, why) = (error.path().to_string(), error.inner().to_string());
        invalid(format!("rates.{}: {}", path.escape_debug(), json::plain(&why)))
    })?;
    rates.check().map_err(|error| invalid(error.to_string()))?;
    Ok(rates)
}

impl Settings {
    pub(in crate::broker) fn change_rates(&self, patch: &Value) -> Result<Rates, Fault> {
        let _one_at_a_time = lock(&self.rates.kept);
        patched(&self.limiter.rates(), &[patch]).inspect(|rates| self.limiter.set(rates.clone()))
    }

    /// What is to be persisted after a patch, and the rates from then on.
    pub(in crate::broker) fn plan_rates(
        &self,
        patch: &Value,
    ) -> Result<(Map<String, Value>, Rates), Fault> {
        self.rates.plan(&self.limiter.rates(), patch)
    }

    pub(in crate::broker) fn keep_rates(
        &self,
        patch: &Value,
        kept: Map<String, Value>,
        planned: Rates,
    ) {
        // A live change may have come during the write.
        let rates = self.plan_rates(patch).map_or(planned, |(_, later)| later);
        let mut copy = lock(&self.rates.kept);
        (*copy, *lock(&self.rates.misfit)) = (kept.into(), None);
        if lock(&self.rates.live).is_empty() {
            self.limiter.set(rates);
        } else {
            self.rates.apply(&copy, &self.limiter, self.time.wall_ms());
        }
    }

    /// The rates that are kept, or were changed since the start. One that was removed is null.
    pub(super) fn changed_rates(&self) -> Vec<Setting> {
        let sources = &self.rates;
        let (configured, now) = (json!(sources.configured), json!(self.limiter.rates()));
        let lasting = json!(sources.lasting());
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
