//! Dead messages: looked at, and made ready again.

use super::transfer::Redrive;
use super::{Broker, detached, in_time};
use crate::api::{DeadMessages, DeadPage, Fault, Moved, Purged, Seq, bounds};
use crate::audit::Action;
use crate::event::ERROR_MAX;
use crate::name::QueueName;
use crate::owner::Command;
use crate::task::{Boxed, boxed};

/// The most messages that are redriven by name.
pub(crate) const REDRIVE_MAX: usize = 1_000;
/// The most dead messages of one page.
pub(super) const PAGE_MAX: usize = 1_000;

#[doc(hidden)]
impl Broker {
    /// Dead messages by number, those above `after`, at most `max` (1 to 1,000): why and when each died. Reads no disk.
    ///
    /// # Errors
    /// No such queue, or `max` out of bounds.
    pub async fn dead(
        &self,
        name: &QueueName,
        after: Option<Seq>,
        max: usize,
    ) -> Result<DeadPage, Fault> {
        if !(1..=PAGE_MAX).contains(&max) {
            return Err(Fault::Invalid("limit: 1 to 1000 are allowed".into()));
        }
        self.look(name, |queue, answer| Command::Dead(queue, after, max, answer)).await
    }

    /// The same with payloads, at most `max` (1 to 32) and 1 MiB of them.
    ///
    /// # Errors
    /// No such queue, `max` out of bounds, or of storage.
    pub async fn peek_dead(
        &self,
        name: &QueueName,
        after: Option<Seq>,
        max: usize,
    ) -> Result<DeadMessages, Fault> {
        bounds::max(max)?;
        let mut page =
            self.look(name, |queue, answer| Command::PeekDead(queue, after, max, answer)).await?;
        page.messages.iter_mut().for_each(|of| of.content.attributes.hide_tenant());
        Ok(page)
    }

    /// Makes dead messages ready again, and gives dead letters back: [`Broker::redrive_to`] without another queue.
    ///
    /// # Errors
    /// As there.
    pub async fn redrive(&self, name: &QueueName, ids: Option<Vec<Seq>>) -> Result<Moved, Fault> {
        self.redrive_to(name, ids, None).await
    }

    /// Makes dead messages ready again, those with these numbers (1 to 1,000) or all of them: they are delivered in the order of
    /// their numbers, before newer ones, and their attempts start anew. A queue that is full takes them all the same, unless it
    /// has strict limits: they are stored in it already.
    ///
    /// Dead letters, messages that came here from the queue in which they died, move back to that queue. With `to`, they and the
    /// dead messages of this queue move there instead. A message that moves starts anew, with its payload, headers and priority:
    /// without attempts, without its idempotency key, and with no time to live but that of its queue. What is in flight stays,
    /// and so does what the other queue does not take; the answer says how many and why. Numbers of other messages count for
    /// nothing.
    ///
    /// # Errors
    /// No such queue, too many numbers, or of storage.
    pub async fn redrive_to(
        &self,
        name: &QueueName,
        ids: Option<Vec<Seq>>,
        to: Option<QueueName>,
    ) -> Result<Moved, Fault> {
        self.redrive_within(name, ids, to, "").await
    }

    /// The same, but messages move only to queues whose names begin with `prefix`.
    pub(crate) fn redrive_within<'a>(
        &'a self,
        name: &'a QueueName,
        ids: Option<Vec<Seq>>,
        to: Option<QueueName>,
        prefix: &'a str,
    ) -> Boxed<'a, Result<Moved, Fault>> {
        boxed(async move {
            if ids.as_ref().is_some_and(|ids| !(1..=REDRIVE_MAX).contains(&ids.len())) {
                return Err(Fault::Invalid("ids: 1 to 1000 are allowed".into()));
            }
            // Each number would move a copy.
            let mut named = std::collections::HashSet::new();
            let ids = ids.map(|ids| ids.into_iter().filter(|id| named.insert(*id)).collect());
            self.inner.owners.check_running()?;
            let source = self.inner.registry.find(name)?;
            if let Some(to) = &to {
                self.inner.registry.find(to)?;
            }
            let id = source.id;
            let (prefix, time) = (prefix.to_owned(), self.inner.options.answer_max / 2);
            let ask = Redrive { name: name.clone(), ids, to, prefix, time };
            let way = self.inner.transfers.mover(source);
            let work = detached(ask.run(way, self.inner.audit.clone()));
            let answer = in_time(self.inner.options.answer_max, work).await;
            answer.map_err(|fault| self.or_deleted(name, id, fault))
        })
    }

    /// Deletes all dead messages and no others. What is just moving to another queue stays.
    ///
    /// # Errors
    /// No such queue, or of storage.
    pub async fn purge_dead(&self, name: &QueueName) -> Result<Purged, Fault> {
        self.ask_audited(name, Action::Purge, |queue, answer| {
            Command::PurgeDead(queue, None, answer)
        })
        .await
    }

    pub(crate) async fn remove_dead(&self, name: &QueueName, ids: Vec<Seq>) -> Result<(), Fault> {
        self.ask(name, |queue, answer| Command::RemoveMoved(queue, ids, answer)).await.map(drop)
    }
}

/// As much of an error as is kept. A long one must not keep its message from being given back, so it is cut and not refused.
pub(super) fn shortened(error: &str) -> Option<Box<str>> {
    let error = &error[..error.floor_char_boundary(ERROR_MAX)];
    (!error.is_empty()).then(|| error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_is_cut_between_two_characters() {
        assert_eq!(shortened(""), None);
        assert_eq!(shortened("no route").as_deref(), Some("no route"));
        let long = format!("{}é", "x".repeat(255));
        assert_eq!(shortened(&long).as_deref(), Some(&long[..255]));
    }
}
