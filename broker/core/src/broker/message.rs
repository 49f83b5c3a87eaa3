//! One message by its number: looked at, cancelled, or run now.

use super::{Broker, detached, in_time, owners};
use crate::api::{Cancelled, Fault, FoundState, MessageView, RunNow, Seq, StoredMessage, bounds};
use crate::audit::Action;
use crate::name::QueueName;
use crate::outcome::{Missing, unread};
use crate::owner::{Command, Deed};

#[doc(hidden)]
impl Broker {
    /// A message with its payload, and where it stands.
    ///
    /// # Errors
    /// No such queue, [`Fault::NoMessage`], or of storage.
    pub async fn message(&self, name: &QueueName, seq: Seq) -> Result<MessageView, Fault> {
        let mut view = self.message_up_to(name, seq, None).await?;
        view.message.content.attributes.hide_tenant();
        Ok(view)
    }

    /// [`Broker::peek`] with at most so many bytes of each large payload.
    pub(crate) async fn peek_up_to(
        &self,
        name: &QueueName,
        max: usize,
        most: Option<usize>,
    ) -> Result<Vec<StoredMessage>, Fault> {
        bounds::max(max)?;
        let mut all =
            self.look(name, |queue, answer| Command::peek(queue, (max, most), answer)).await?;
        all.iter_mut().for_each(|of| of.content.attributes.hide_tenant());
        Ok(all)
    }

    /// [`Broker::message`] with at most so many bytes of a large payload.
    pub(crate) async fn message_up_to(
        &self,
        name: &QueueName,
        seq: Seq,
        most: Option<usize>,
    ) -> Result<MessageView, Fault> {
        match self.find_message(name, seq, most).await? {
            (view, false) => Ok(view),
            (_, true) => Err(Fault::NoMessage { queue: name.clone(), seq }),
        }
    }

    /// The same, also of one that has expired and is not removed yet; says whether it is such a one.
    pub(super) async fn find_message(
        &self,
        name: &QueueName,
        seq: Seq,
        most: Option<usize>,
    ) -> Result<(MessageView, bool), Fault> {
        let found = self
            .look(name, |queue, answer| Command::One(queue, seq, Deed::Look(most, answer)))
            .await;
        self.or_missing(name, found).await
    }

    /// The same without a large payload, for a token that may be confined to a tenant.
    pub(crate) async fn find_message_for(
        &self,
        name: &QueueName,
        seq: Seq,
        viewer: Option<&str>,
    ) -> Result<(MessageView, bool), Fault> {
        let (view, is_over) = self.find_message(name, seq, Some(0)).await?;
        if !self.tenancy().shows(viewer, name.as_str(), view.message.content.owner()) {
            return Err(Fault::NoMessage { queue: name.clone(), seq });
        }
        Ok((view, is_over))
    }

    /// Deletes a message that is ready, delayed or dead. Its idempotency key counts on for its five minutes, so that a late retry
    /// of its publish does not bring it back. Goes on when the caller leaves.
    ///
    /// # Errors
    /// No such queue, [`Fault::NoMessage`], [`Fault::MessageInFlight`], or of storage.
    pub async fn cancel(&self, name: &QueueName, seq: Seq) -> Result<Cancelled, Fault> {
        self.cancel_message(name, seq, false).await
    }

    /// With `running`, a message in flight is marked, and never delivered again.
    pub(crate) async fn cancel_message(
        &self,
        name: &QueueName,
        seq: Seq,
        running: bool,
    ) -> Result<Cancelled, Fault> {
        self.inner.owners.check_running()?;
        let listed = self.inner.registry.find(name)?;
        let (id, audit, of) = (listed.id, self.inner.audit.clone(), name.clone());
        let work = async move {
            let deed = |answer| Command::One(id, seq, Deed::Cancel(running, answer));
            let cancelled: Cancelled = owners::ask(&listed.owner, deed).await?;
            let said = format!("message {seq}, before {}", cancelled.was.name());
            audit.note(Action::Cancel, Some(of.as_str()), &said);
            Ok(cancelled)
        };
        let answer = in_time(self.inner.options.answer_max, detached(work)).await;
        self.or_missing(name, answer.map_err(|fault| self.or_deleted(name, id, fault))).await
    }

    /// Deletes the outcome, the result and the stack trace of a finished message. `viewer` is the tenant that the asker is confined to.
    pub(crate) async fn delete_finished(
        &self,
        name: &QueueName,
        seq: Seq,
        viewer: Option<&str>,
    ) -> Result<(), Fault> {
        // It may have finished a moment ago.
        self.look(name, Command::when_durable).await?;
        let excerpt = match self.outcomes().kept(self.inner.registry.find(name)?.id, seq) {
            Ok((entry, _)) => entry.excerpt,
            Err(Missing::NotKept) => None,
            Err(Missing::Unread) => return Err(unread()),
        };
        let tenant = excerpt.as_ref().and_then(|excerpt| excerpt.tenant.as_deref());
        let delete = move |queue, answer| Command::delete_finished(queue, seq, answer);
        let deleted = match self.tenancy().shows(viewer, name.as_str(), tenant) {
            true => self.ask_audited(name, Action::Cancel, delete).await,
            false => Err(Fault::NoMessage { queue: name.clone(), seq }),
        };
        self.or_missing(name, deleted).await
    }

    /// Makes a delayed or retrying message ready, and leaves any other as it is. Goes on when the caller leaves.
    pub(crate) async fn run_now(&self, name: &QueueName, seq: Seq) -> Result<RunNow, Fault> {
        self.inner.owners.check_running()?;
        let listed = self.inner.registry.find(name)?;
        let (id, audit, of) = (listed.id, self.inner.audit.clone(), name.clone());
        let work = async move {
            let deed = |answer| Command::One(id, seq, Deed::RunNow(answer));
            let was: FoundState = owners::ask(&listed.owner, deed).await?;
            if matches!(was, FoundState::Delayed | FoundState::Retrying) {
                let said = format!("message {seq}, before {}", was.name());
                audit.note(Action::Run, Some(of.as_str()), &said);
            }
            Ok(RunNow { id: seq.to_string(), was })
        };
        let answer = in_time(self.inner.options.answer_max, detached(work)).await;
        self.or_missing(name, answer.map_err(|fault| self.or_deleted(name, id, fault))).await
    }

    /// Only a queue's present owner may say that a message is not there.
    async fn or_missing<T>(&self, name: &QueueName, found: Result<T, Fault>) -> Result<T, Fault> {
        if let Err(Fault::NoMessage { .. }) = found {
            self.check_owned(name).await?;
        }
        found
    }
}
