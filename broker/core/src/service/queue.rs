//! Queues: declared, shown, paused, deleted.

use super::caller::Local;
use super::{Error, Operation, lately, rights, settings};
use crate::access::Right;
use crate::api::{
    Balance, Declared, Deleted, Explained, Fault, Ignored, QueueSettings, QueueThrottles,
    QueueTotals, QueueView,
};
use crate::broker::QueueHistory;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How often a change is tried that others come before.
const TRIES: usize = 10;

/// Which revisions a change is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfMatch {
    /// Any, but there must be one.
    Any,
    /// One of these.
    OneOf(Vec<String>),
}

impl IfMatch {
    /// Whether it names this revision.
    #[must_use]
    pub fn holds(&self, tag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::OneOf(tags) => tags.iter().any(|wanted| wanted == tag),
        }
    }

    /// The single revision that it names, if it does.
    #[must_use]
    pub fn single(&self) -> Option<u64> {
        match self {
            Self::OneOf(tags) if tags.len() == 1 => tags.first()?.parse().ok(),
            _ => None,
        }
    }
}

/// All that can be seen of a queue.
#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct QueueReport {
    /// Its settings and counts.
    pub view: QueueView,
    /// What happened to its messages.
    pub totals: QueueTotals,
    /// What throttles do to it.
    pub throttles: QueueThrottles,
    /// Its shard, in a cluster.
    pub shard: Option<u8>,
    /// None while it cannot be read, and from a leader of 0.4.0.
    pub balance: Option<Balance>,
}

/// A queue's settings as the caller may see them.
struct View {
    settings: QueueSettings,
    revision: u64,
}

type Declaration = Result<(QueueSettings, Declared), Error>;

fn keeps_changing() -> Error {
    Fault::Unavailable("the queue's settings keep changing; try again".into()).into()
}

impl Local<'_> {
    async fn concealed(&self) -> Result<(QueueView, Balance), Fault> {
        let (mut view, balance) = self.broker.show_all(self.name).await?;
        view.settings = view.settings.without_secrets();
        view.settings.dead_letter_queue.take_if(|target| !self.grant.covers(target));
        self.caller.conceal_trouble(&mut view.summary);
        view.subscriptions.retain(|subscription| self.grant.covers(subscription.name.as_str()));
        view.subscriptions
            .iter_mut()
            .for_each(|subscription| self.caller.conceal_trouble(subscription));
        if !super::rights::sees_stored_sizes(self.grant) {
            view.bytes_on_disk = view.bytes;
        }
        Ok((view, balance))
    }

    async fn view(&self) -> Result<View, Fault> {
        let (QueueView { settings, summary, .. }, _) = self.concealed().await?;
        Ok(View { settings, revision: summary.revision })
    }

    async fn view_if_any(&self) -> Result<Option<View>, Fault> {
        match self.view().await {
            Err(Fault::NoQueue(_)) => Ok(None),
            view => view.map(Some),
        }
    }

    /// The revision that the queue has, if it is one of those that are wanted.
    fn revision(&self, wanted: Option<&IfMatch>, view: Option<&View>) -> Result<u64, Fault> {
        let revision = view.map(|view| view.revision);
        let holds = |revision: &u64| wanted.is_none_or(|of| of.holds(&revision.to_string()));
        revision.filter(holds).ok_or_else(|| Fault::OtherRevision {
            queue: self.name.clone(),
            revision: revision.unwrap_or_default(),
        })
    }

    /// A token may name only queues and throttles that it covers. It may leave a throttle as another token has set it.
    /// To divert the messages of an existing queue is to publish them elsewhere.
    async fn check_names(&self, settings: &QueueSettings) -> Result<(), Error> {
        settings.dead_letter_queue.iter().try_for_each(|of| rights::check_name(self.grant, of))?;
        if settings.dead_letter_queue.is_some()
            && self.grant.has(Right::Declare)
            && !self.grant.has(Right::Publish)
            && let Some(view) = self.view_if_any().await?
            && view.settings.dead_letter_queue != settings.dead_letter_queue
        {
            return Err(Error::forbidden(
                "changing dead_letter_queue needs a token with the right publish",
            ));
        }
        if let Some(topic) = settings.subscribed_to()
            && let Err(error) = self.check_reads(topic.as_str())
            && self.view_if_any().await?.is_none()
        {
            return Err(error);
        }
        for throttle in settings.throttles.iter().filter(|of| !self.grant.covers(&of.name)) {
            let view = self.view_if_any().await?;
            if view.is_none_or(|view| !view.settings.throttles.contains(throttle)) {
                rights::check_name(self.grant, &throttle.name)?;
            }
        }
        Ok(())
    }

    /// What the caller does not see stays, unless the settings name something else: a dead-letter queue.
    async fn store(&self, mut settings: QueueSettings, at: Option<u64>) -> Result<Declared, Fault> {
        if !self.grant.covers_all() && settings.dead_letter_queue.is_none() {
            settings.dead_letter_queue = match self.broker.show(self.name).await {
                Ok(view) => view.settings.dead_letter_queue.filter(|of| !self.grant.covers(of)),
                Err(Fault::NoQueue(_)) => None,
                Err(fault) => return Err(fault),
            };
        }
        let old_hook = self.broker.webhook(self.name);
        // Each node checks signatures itself.
        let concerns_peers = settings.webhook.as_deref() != old_hook.as_deref();
        let declared = self
            .broker
            .declare_with(self.name, settings, at, self.caller.principal.counted_prefix())
            .await;
        let declared = declared.map_err(|fault| self.conceal_queues(fault))?;
        if declared == Declared::Created || concerns_peers {
            self.caller.let_peers_catch_up().await;
        }
        Ok(declared)
    }

    pub(super) async fn declare(
        &self,
        asked: QueueSettings,
        named: Vec<String>,
        wanted: Option<IfMatch>,
    ) -> Declaration {
        let (settings, declared) = self.store_declaration(asked, named, wanted).await?;
        if settings.subscription.is_some() {
            // It is declared, so no error may say that nothing was done.
            self.caller
                .await_start(self.name)
                .await
                .map_err(|error| Fault::Unknown(error.message.into()))?;
        }
        Ok((settings, declared))
    }

    async fn store_declaration(
        &self,
        mut asked: QueueSettings,
        named: Vec<String>,
        wanted: Option<IfMatch>,
    ) -> Declaration {
        if let (Some(hook), Some(now), None) =
            (&mut asked.webhook, self.broker.webhook(self.name), &wanted)
        {
            hook.keep_earlier_rate(&now);
        }
        asked.check().map_err(|error| Error::invalid(error.to_string()))?;
        self.check_names(&asked).await?;
        let (kept, wanted) = (settings::left_out(&named), wanted.as_ref());
        // With a revision it would change the queue.
        if wanted.is_some() && self.grant.has(Right::Declare) {
            self.caller.check(Operation::ManageQueue, Some(self.name))?;
        }
        if !self.grant.has(Right::Declare) {
            if let Some(view) = self.view_if_any().await?
                && settings::keeping(&asked, &view.settings, &kept)?.without_secrets()
                    == view.settings
            {
                let revision = self.revision(wanted, Some(&view))?;
                return Ok((view.settings, Declared::Same(revision)));
            }
            return Err(Error::forbidden(
                "the queue is missing or has other settings, and the token lacks the right declare",
            ));
        }
        let single = wanted.and_then(IfMatch::single);
        for _ in 0..TRIES {
            // One revision is checked by the broker itself, with the change.
            let view = match (wanted, single) {
                (None, _) | (Some(_), Some(_)) if kept.is_empty() => None,
                _ => self.view_if_any().await?,
            };
            let at = match (wanted, single) {
                (Some(_), None) => Some(self.revision(wanted, view.as_ref())?),
                _ => single,
            };
            let mut settings = match &view {
                Some(view) => settings::keeping(&asked, &view.settings, &kept)?,
                None => asked.clone(),
            };
            self.complete_webhook(&mut settings).await?;
            match self.store(settings.clone(), at).await {
                Ok(declared) => return Ok((settings.without_secrets(), declared)),
                Err(Fault::OtherRevision { .. }) if single.is_none() => {}
                Err(fault @ Fault::OtherSettings { revision, .. }) => {
                    if view.is_none_or(|view| view.revision == revision) {
                        return Err(self.conflict(&settings.without_secrets(), fault.into()).await);
                    }
                }
                Err(fault) => return Err(fault.into()),
            }
        }
        Err(keeps_changing())
    }

    /// Says which settings differ.
    async fn conflict(&self, asked: &QueueSettings, mut error: Error) -> Error {
        // Without them it is still a conflict.
        let Ok(view) = self.view().await else { return error };
        let (said, values) = settings::told(&settings::differences(asked, &view.settings));
        if !said.is_empty() {
            error.extend(format_args!(": {said}"), "differs", values);
        }
        error
    }

    pub(super) async fn change(&self, patch: Value, wanted: Option<IfMatch>) -> Declaration {
        for _ in 0..TRIES {
            let view = self.view().await?;
            let at = self.revision(wanted.as_ref(), Some(&view))?;
            let mut settings = settings::patched(&view.settings, &patch)?;
            self.check_names(&settings).await?;
            self.complete_webhook(&mut settings).await?;
            match self.store(settings.clone(), Some(at)).await {
                Err(Fault::OtherRevision { .. }) => {}
                declared => return Ok((settings.without_secrets(), declared?)),
            }
        }
        Err(keeps_changing())
    }

    pub(super) async fn show(&self) -> Result<QueueReport, Error> {
        let (view, balance) = self.concealed().await?;
        Ok(QueueReport {
            balance: view.summary.trouble.is_none().then_some(balance),
            view,
            totals: self.broker.totals_of(self.name)?,
            throttles: self.broker.queue_throttles(self.name).await?,
            shard: self.broker.cluster().and_then(|_| self.broker.known_shard(self.name)),
        })
    }

    pub(super) async fn check_revision(&self, wanted: IfMatch) -> Result<(), Error> {
        self.revision(Some(&wanted), Some(&self.view().await?))?;
        Ok(())
    }

    pub(super) async fn delete(&self, wanted: Option<IfMatch>) -> Result<(Deleted, bool), Error> {
        self.delete_queue(wanted, None).await
    }

    pub(super) async fn delete_if_empty(
        &self,
        wanted: Option<IfMatch>,
        ignored: Ignored,
    ) -> Result<(Deleted, bool), Error> {
        self.delete_queue(wanted, Some(ignored)).await
    }

    async fn delete_queue(
        &self,
        wanted: Option<IfMatch>,
        if_empty: Option<Ignored>,
    ) -> Result<(Deleted, bool), Error> {
        // Asked before: a queue that is gone has no trouble.
        let is_known = !self.broker.is_troubled(self.name);
        let single = wanted.as_ref().and_then(IfMatch::single);
        for _ in 0..TRIES {
            let at = match (&wanted, single) {
                (Some(_), None) => Some(self.revision(wanted.as_ref(), Some(&self.view().await?))?),
                _ => single,
            };
            let deleted = match self.broker.delete_here(self.name, at, true, if_empty).await {
                Err(Fault::OtherRevision { .. }) if single.is_none() => continue,
                deleted => deleted?,
            };
            self.caller.let_peers_catch_up().await;
            return Ok((deleted, is_known));
        }
        Err(keeps_changing())
    }

    pub(super) async fn explain(&self) -> Result<Explained, Error> {
        // Only a survey finds out whether the queue falls behind.
        let (_, refusals) = tokio::join!(self.broker.survey(), self.caller.refusals());
        let mut explained = self.broker.explain(self.name).await?;
        lately::add(&refusals, self.name, &mut explained);
        self.caller.conceal_reasons(self.name, &mut explained);
        Ok(explained)
    }

    pub(super) async fn queue_history(&self, is_day: bool) -> Result<(QueueHistory, u64), Error> {
        let (history, refusals) =
            tokio::join!(self.broker.history(self.name, is_day), self.caller.refusals());
        let (mut history, since_ms) = history?;
        lately::add(&refusals, self.name, &mut history.figures.explained);
        Ok((
            QueueHistory { figures: self.caller.conceal_figures(history.figures), ..history },
            since_ms,
        ))
    }
}
