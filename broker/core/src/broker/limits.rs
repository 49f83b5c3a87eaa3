//! Limits and rates, as the broker's callers see them.

use super::catalogue::{Unchanged, again};
use super::{Broker, Section, detached, in_time};
use crate::api::{Fault, Feature, HeldRows, HoldKeys, NewMessage, Rates, Setting, merge_patch};
use crate::audit::Action;
use crate::catalogue::{AdminChange, Record, tenants_of};
use crate::name::QueueName;
use crate::owner::Command;
use crate::rates::Limiter;
use crate::task::{Boxed, boxed};
use plimsoll::Limits;
use serde_json::Value;
use std::sync::Arc;

/// Kept rates with at most so many tenants are written whole.
const WHOLE_TENANTS: usize = 100;

#[doc(hidden)]
impl Broker {
    /// The limits in force, which all data directories share.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.inner.settings.limits()
    }

    /// Changes them on this node by a JSON merge patch: none if one is refused. The audit log has the change. May wait for locks that are held during
    /// disk calls, so that it belongs on a thread that may block.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field.
    pub fn change_limits(&self, patch: &Value) -> Result<Limits, Fault> {
        self.inner.settings.apply_limits(patch)?;
        self.inner.audit.note(Action::Limits, None, &patch.to_string());
        Ok(self.limits())
    }

    /// Changes limits by a JSON merge patch, now and for later starts. Null forgets a kept value: the configured one counts again.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field, or of storage.
    pub async fn keep_limits(&self, patch: Value) -> Result<Limits, Fault> {
        self.keep(Section::Limits, patch).await.map(|()| self.limits())
    }

    /// The limits and rates that are kept, or were changed since the start.
    pub(crate) fn changed_limits(&self) -> Vec<Setting> {
        self.inner.settings.changed()
    }

    pub(crate) fn limiter(&self) -> &Arc<Limiter> {
        &self.inner.settings.limiter
    }

    /// For each message of one tenant, whether it repeats a known idempotency key.
    pub(crate) async fn repeats(
        &self,
        name: &QueueName,
        messages: &[NewMessage],
    ) -> Result<Vec<bool>, Fault> {
        let keys = messages.iter().map(|message| message.key.clone()).collect();
        let publisher = self.inner.digests.publisher(messages.first().and_then(NewMessage::owner));
        self.look(name, |queue, answer| Command::knows_keys(queue, publisher, keys, answer)).await
    }

    /// Keeps idempotency keys of one tenant until they are released.
    pub async fn hold_keys(
        &self,
        name: &QueueName,
        tenant: Option<&str>,
        request: HoldKeys,
    ) -> Result<HeldRows, Fault> {
        request.check()?;
        // Nothing is wrong with the request, so its sender should try again.
        let upgraded = self.check_upgraded(Feature::HeldKeys, "keys can be held").await;
        upgraded.map_err(|fault| Fault::Unavailable(fault.to_string().into()))?;
        let publisher = self.inner.digests.publisher(tenant);
        self.ask(name, |queue, answer| Command::hold_keys(queue, publisher, request, answer)).await
    }

    /// The rates in force.
    #[must_use]
    pub fn rates(&self) -> Rates {
        Rates::clone(&self.limiter().rates())
    }

    /// Changes them by a JSON merge patch, on this node and until its next start. The audit log has the change.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field.
    pub fn change_rates(&self, patch: &Value) -> Result<Rates, Fault> {
        self.change_own_rates(patch).map(|()| self.rates())
    }

    pub(crate) fn change_own_rates(&self, patch: &Value) -> Result<(), Fault> {
        self.inner.settings.change_rates(patch)?;
        self.inner.audit.note(Action::Rates, None, &patch.to_string());
        Ok(())
    }

    /// The same for later starts too. Null forgets a kept value: the configured one counts again.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field, or of storage.
    pub async fn keep_rates(&self, patch: Value) -> Result<Rates, Fault> {
        self.keep(Section::Rates, patch).await.map(|()| self.rates())
    }

    pub(crate) fn keep(&self, section: Section, patch: Value) -> Boxed<'_, Result<(), Fault>> {
        let broker = self.clone();
        let work = async move {
            again(|| broker.persist(section, &patch)).await?;
            broker.end_live_changes(section, &patch).await
        };
        boxed(in_time(self.inner.options.answer_max, detached(work)))
    }

    async fn persist(&self, section: Section, patch: &Value) -> Result<(), Unchanged> {
        let (store, settings) = (&self.inner.catalogue, &self.inner.settings);
        let mut keeper = store.current().await?;
        match section {
            Section::Limits => {
                let (kept, live) = settings.plan_limits(patch)?;
                let change = AdminChange::Limits(kept.clone());
                if !keeper.catalogue.admin().has(&change) {
                    store.write(&mut keeper, &Record::Admin(change)).await?;
                }
                settings.keep_limits(kept, live).await?;
            }
            Section::Rates => {
                let (planned, kept) =
                    (settings.plan_rates(patch)?, &keeper.catalogue.admin().rates);
                if let Some(patch) = patch.as_object().filter(|of| !merge_patch::has(kept, of)) {
                    let change = if tenants_of(kept).is_some_and(|of| of.len() > WHOLE_TENANTS) {
                        AdminChange::RatesPatch(patch.clone())
                    } else {
                        let mut whole = kept.clone();
                        merge_patch::merge_fields(&mut whole, patch);
                        AdminChange::Rates(whole)
                    };
                    store.write(&mut keeper, &Record::Admin(change)).await?;
                }
                settings.keep_rates(patch, planned);
            }
        }
        self.inner.audit.note(section.action(), None, &format!("kept: {patch}"));
        Ok(())
    }
}
