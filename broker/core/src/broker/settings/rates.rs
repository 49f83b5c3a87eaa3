//! The rates of tenants, read and changed while the broker runs.

use super::kept::without_nulls;
use super::limits::array_in;
use super::{Broker, Section, detached, in_time};
use crate::api::{AttentionItem, Fault, NewMessage, Rates, Setting};
use crate::audit::Action;
use crate::catalogue::{Admin, AdminChange, Record};
use crate::json;
use crate::name::QueueName;
use crate::owner::Command;
use crate::rates::Limiter;
use crate::tree::CollectTree;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Where the rates in force come from.
#[derive(Debug)]
pub(super) struct Sources {
    configured: Rates,
    /// A copy of the catalogue's patch. It is locked during each change, so that no change undoes another.
    kept: Mutex<Value>,
    /// Since when, and why, the kept patch is not used.
    misfit: Mutex<Option<(u64, String)>>,
    /// The live changes of its cluster, and the same about them.
    live: Mutex<Map<String, Value>>,
    live_misfit: Mutex<Option<(u64, String)>>,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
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
    pub(super) fn lasting(&self) -> Rates {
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

pub(super) fn patched(now: &Rates, patches: &[&Value]) -> Result<Rates, Fault> {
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

impl Broker {
    pub(crate) fn limiter(&self) -> &Arc<Limiter> {
        &self.inner.limiter
    }

    /// For each message, whether it repeats a known idempotency key.
    pub(crate) async fn repeats(
        &self,
        name: &QueueName,
        messages: &[NewMessage],
    ) -> Result<Vec<bool>, Fault> {
        let keys = messages.iter().map(|message| message.key.clone()).collect();
        self.look(name, |queue, answer| Command::KnowsKeys(queue, keys, answer)).await
    }

    /// The rates in force.
    #[must_use]
    pub fn rates(&self) -> Rates {
        self.inner.limiter.rates()
    }

    /// Changes them by a JSON merge patch, on this node and until its next start. The audit log has the change.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field.
    pub fn change_rates(&self, patch: &Value) -> Result<Rates, Fault> {
        let _one_at_a_time = lock(&self.inner.rates.kept);
        let rates = patched(&self.rates(), &[patch])?;
        self.inner.limiter.set(rates.clone());
        self.inner.audit.note(Action::Rates, None, &patch.to_string());
        Ok(rates)
    }

    /// The same for later starts too. Null forgets a kept value: the configured one counts again.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field, or of storage.
    pub async fn keep_rates(&self, patch: Value) -> Result<Rates, Fault> {
        let broker = self.clone();
        let work = async move {
            let (inner, sources) = (&broker.inner, &broker.inner.rates);
            let mut keeper = inner.current().await?;
            let before = broker.rates();
            let (kept, mut rates) = sources.plan(&before, &patch)?;
            if kept != keeper.catalogue.admin().rates {
                let record = Record::Admin(AdminChange::Rates(kept.clone()));
                inner.stuck.write(&inner.time, &mut keeper, &record).await?;
            }
            // A live change may have come during the write.
            if let Ok((_, later)) = sources.plan(&broker.rates(), &patch) {
                rates = later;
            }
            {
                let mut copy = lock(&sources.kept);
                (*copy, *lock(&sources.misfit)) = (kept.into(), None);
                if lock(&sources.live).is_empty() {
                    inner.limiter.set(rates);
                } else {
                    sources.apply(&copy, &inner.limiter, inner.time.wall_ms());
                }
            }
            inner.audit.note(Action::Rates, None, &format!("kept: {patch}"));
            drop(keeper);
            broker.end_live_changes(Section::Rates, &patch).await?;
            Ok(broker.rates())
        };
        in_time(self.inner.answer_max, detached(work)).await
    }

    /// The rates that are kept, or were changed since the start. One that was removed is null.
    pub(super) fn changed_rates(&self) -> Vec<Setting> {
        let sources = &self.inner.rates;
        let (configured, now) = (json!(sources.configured), json!(self.rates()));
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
