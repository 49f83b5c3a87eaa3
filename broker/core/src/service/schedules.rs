//! Schedules, as far as a caller may see them.

use super::caller::Local;
use super::{Caller, Error, ErrorKind, Operation, rights};
use crate::access::Right;
use crate::api::{
    Fault, FaultKind, ScheduleDefinition, SchedulePage, ScheduleSelection, ScheduleView, Seq,
};
use crate::broker::Shown;
use crate::name::QueueName;
use crate::share::Who;
use futures_util::future::try_join_all;

/// The most next times of one schedule, and the most schedules of one page.
const NEXT_MAX: usize = 100;
const PAGE_MAX: usize = 1_000;
/// Parts the two names of [`SchedulePage::next`]. No name has it.
const SEPARATOR: char = '\n';

impl Caller {
    /// A page of the schedules of one queue, or of all queues whose names have a prefix. `after` is from the page before.
    ///
    /// # Errors
    /// As [`Caller::check_serving`], or a shard does not answer: a list is never short in silence.
    pub async fn schedules(
        &self,
        (queue, prefix): (Option<&QueueName>, &str),
        after: Option<&str>,
        limit: usize,
    ) -> Result<SchedulePage, Error> {
        self.check_serving(Operation::ShowQueues).await?;
        let cursor = |text: &str| {
            let (queue, name) = text.split_once(SEPARATOR)?;
            QueueName::new(queue).ok().zip(QueueName::new(name).ok())
        };
        let wrong = || Error::invalid("after must be the value of next from a page of schedules");
        let after = after.map(|text| cursor(text).ok_or_else(wrong)).transpose()?;
        let (own, limit) = (&self.grant().prefix, limit.clamp(1, PAGE_MAX));
        let prefix = if own.starts_with(prefix) { own } else { prefix }.to_owned();
        if !prefix.starts_with(own) {
            return Ok(SchedulePage::default());
        }
        // One more says whether there is another page.
        let selection = ScheduleSelection { prefix, after, limit: limit + 1 };
        let mut schedules = match queue {
            Some(queue) => self.list_schedules(queue, selection, false).await?,
            None => self.schedules_of_all(&selection).await?,
        };
        let last = schedules.get(limit - 1).filter(|_| schedules.len() > limit);
        let next = last.map(|last| format!("{}{SEPARATOR}{}", last.queue, last.name));
        schedules.truncate(limit);
        Ok(SchedulePage { schedules, next })
    }

    /// Each shard is reached through one of its queues.
    async fn schedules_of_all(
        &self,
        selection: &ScheduleSelection,
    ) -> Result<Vec<ScheduleView>, Error> {
        let ask = async || {
            self.broker().catch_up().await?;
            let queues = self.broker().queue_of_each_shard(&selection.prefix);
            try_join_all(queues.iter().map(|of| self.list_schedules(of, selection.clone(), true)))
                .await
        };
        let mut all = match ask().await {
            // That queue was deleted meanwhile.
            Err(error) if error.kind == ErrorKind::Fault(FaultKind::NoQueue) => ask().await,
            all => all,
        }?
        .concat();
        all.sort_unstable_by(|one, other| {
            (&one.queue, &one.name).cmp(&(&other.queue, &other.name))
        });
        Ok(all)
    }
}

impl Local<'_> {
    fn told(&self, (mut view, fault, _): Shown) -> ScheduleView {
        view.message
            .take_if(|_| !self.grant.has(Right::Consume) && !self.grant.has(Right::Declare));
        view.error = fault.map(|fault| match fault {
            Fault::RateLimited(of)
                if self.caller.account_name() != Some(&*of.tenant)
                    && rights::check_operation(self.grant, Operation::ShowNode).is_err() =>
            {
                "its tenant is above a rate or a quota".to_owned()
            }
            fault => self.caller.conceal(fault.into()).message.into(),
        });
        view
    }

    /// Whether a schedule of this name exists, and belongs to another tenant than the caller is confined to.
    async fn is_foreign(&self, name: &QueueName) -> Result<bool, Error> {
        let viewer @ Some(_) = self.grant.confined_to() else { return Ok(false) };
        let shown = self.broker.schedule(self.name, name.clone(), 0).await?;
        let tenancy = self.broker.tenancy();
        Ok(shown.is_some_and(|(.., owner)| {
            !tenancy.shows(viewer, self.name.as_str(), owner.as_deref())
        }))
    }

    /// Who pays for what the caller makes a schedule publish, if it may do that.
    fn publisher(&self) -> Result<Option<Who>, Error> {
        rights::check_operation(self.grant, Operation::Publish)?;
        Ok((!self.caller.is_own).then(|| self.caller.who()))
    }

    pub(super) async fn set_schedule(
        &self,
        name: QueueName,
        mut definition: ScheduleDefinition,
    ) -> Result<(ScheduleView, bool), Error> {
        let by = (&*self.caller.principal, self.publisher()?);
        if self.is_foreign(&name).await? {
            return Err(Error::forbidden("a schedule of another tenant has this name"));
        }
        let mut headers = crate::api::Headers::from_iter(definition.message.headers);
        self.caller.check_envelope(&mut headers)?;
        let owned = headers.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        definition.message.headers = crate::tree::CollectTree::collect_tree(owned);
        let (shown, is_new) = self.broker.set_schedule(self.name, name, definition, by).await?;
        Ok((self.told(shown), is_new))
    }

    pub(super) async fn schedule(
        &self,
        name: QueueName,
        next: usize,
    ) -> Result<Option<ScheduleView>, Error> {
        if self.is_foreign(&name).await? {
            return Ok(None);
        }
        Ok(self.broker.schedule(self.name, name, next.min(NEXT_MAX)).await?.map(|of| self.told(of)))
    }

    pub(super) async fn pause_schedule(
        &self,
        name: QueueName,
        is_paused: bool,
    ) -> Result<Option<ScheduleView>, Error> {
        if !is_paused {
            rights::check_operation(self.grant, Operation::Publish)?;
        }
        if self.is_foreign(&name).await? {
            return Ok(None);
        }
        Ok(self.broker.pause_schedule(self.name, name, is_paused).await?.map(|of| self.told(of)))
    }

    pub(super) async fn delete_schedule(
        &self,
        name: QueueName,
    ) -> Result<Option<ScheduleView>, Error> {
        if self.is_foreign(&name).await? {
            return Ok(None);
        }
        Ok(self.broker.delete_schedule(self.name, name).await?.map(|of| self.told(of)))
    }

    pub(super) async fn run_schedule(&self, name: QueueName) -> Result<Option<(Seq, bool)>, Error> {
        if self.is_foreign(&name).await? {
            return Ok(None);
        }
        let stored = self.broker.run_schedule(self.name, name, self.publisher()?).await?;
        Ok(stored.map(|stored| (stored.seq, stored.duplicate)))
    }

    pub(super) async fn list_schedules(
        &self,
        selection: ScheduleSelection,
        of_shard: bool,
    ) -> Result<Vec<ScheduleView>, Error> {
        rights::check_name(self.grant, &selection.prefix)?;
        let all =
            self.broker.schedules(self.name, selection, of_shard, self.grant.confined_to()).await?;
        Ok(all.into_iter().map(|of| self.told(of)).collect())
    }
}
