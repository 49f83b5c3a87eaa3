//! The rates of tenants, read and changed while the broker runs.

use super::Settings;
use super::kept::without_nulls;
use super::limits::array_in;
use crate::api::{Fault, Rates, Setting};
use crate::json;
use crate::task::lock;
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
    /// Puts all layers in force.
    pub(super) fn set_rates(&self, kept: &Value) {
        let (rates, misfits) = self.rates.merged(kept, self.time.wall_ms());
        *lock(&self.rates_misfits) = misfits;
        self.limiter.set(rates);
    }

    pub(in crate::broker) fn change_rates(&self, patch: &Value) -> Result<Rates, Fault> {
        let _one_at_a_time = lock(&self.rates.kept);
        patched(&self.limiter.rates(), &[patch]).inspect(|rates| self.limiter.set(rates.clone()))
    }

    /// What is to be persisted after a patch, and the rates from then on. Both must be valid.
    pub(in crate::broker) fn plan_rates(
        &self,
        patch: &Value,
    ) -> Result<(Map<String, Value>, Rates), Fault> {
        let (now, configured) = (self.limiter.rates(), &self.rates.configured);
        let mut kept = self.rates.kept();
        json::merge(&mut kept, patch);
        let lasting = patched(configured, &[&kept])?;
        let were_unused = lock(&self.rates_misfits)[0].is_some();
        let rates = match were_unused {
            true => lasting,
            false => patched(&now, &[patch, &without_nulls(patch, &json!(configured))])?,
        };
        Ok((kept.as_object().cloned().unwrap_or_default(), rates))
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
        (*copy, lock(&self.rates_misfits)[0]) = (kept.into(), None);
        if lock(&self.rates.live).is_empty() {
            self.limiter.set(rates);
        } else {
            self.set_rates(&copy);
        }
    }

    /// The rates that are kept, or were changed since the start. One that was removed is null.
    pub(super) fn changed_rates(&self) -> Vec<Setting> {
        let (configured, now) = (json!(self.rates.configured), json!(self.limiter.rates()));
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
