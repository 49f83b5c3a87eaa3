//! Appends that see to their own permits.

use super::{Appended, Log, NewRecord, Ticket};
use crate::error::{AppendError, PublishError};
use crate::permit::{Decision, Permit, PermitError};
use crate::types::WriteClass;
use std::task::Poll;
use std::time::Duration;

pub(super) fn size(records: &[NewRecord<'_>]) -> u64 {
    records.iter().map(|new| (new.headers.len() + new.payload.len()) as u64).sum()
}

impl Log {
    /// Appends records, and blocks until they are durable. Threads that publish at the same time share a sync.
    ///
    /// Under pressure it first waits, 50 ms at most by default, or is refused with a time to try again. One record is atomic. A batch is
    /// not: a crash may leave only its first records.
    ///
    /// # Errors
    /// [`PublishError::outcome`] says whether anything may have been written.
    pub fn publish(
        &self,
        class: WriteClass,
        records: &[NewRecord<'_>],
    ) -> Result<Appended, PublishError> {
        self.with_permit(class, size(records), |permit| {
            self.shared.append_and_wait(permit, records)
        })
    }

    /// Calls `append` with a permit, after any delay, and again if that has expired.
    #[inline]
    pub(super) fn with_permit<T>(
        &self,
        class: WriteClass,
        bytes: u64,
        append: impl Fn(Permit) -> Result<T, PublishError>,
    ) -> Result<T, PublishError> {
        loop {
            let permit = match self.admit(class, bytes) {
                Decision::Admit(permit) => permit,
                Decision::Delay { wait, permit } => {
                    self.gate.wait(wait);
                    permit
                }
                Decision::Refuse(limited) => return Err(limited.into()),
            };
            match append(permit) {
                // It stood before a full staging buffer, or slept, for longer than what was said then is good for.
                Err(PublishError::Append(AppendError::Permit(PermitError::Expired))) => {}
                Err(PublishError::Append(AppendError::Limited(limited))) => {
                    self.gate.refused(&limited);
                    return Err(limited.into());
                }
                other => return other,
            }
        }
    }

    /// [`Log::publish`] for a task of any runtime. It never blocks.
    ///
    /// If the future is dropped before the records are staged, nothing is written. If it is dropped later, they are committed.
    ///
    /// # Errors
    /// As [`Log::publish`].
    pub async fn publish_async(
        &self,
        class: WriteClass,
        records: &[NewRecord<'_>],
    ) -> Result<Appended, PublishError> {
        let ticket = self.stage_async(class, records).await?;
        ticket.count_as_writer();
        Ok(ticket.await?)
    }

    /// The first half of [`Log::publish_async`]: ready when the records have their place in the log. Await the ticket for the sync. So one
    /// task can have many batches in flight, in order.
    ///
    /// # Errors
    /// Nothing was written.
    pub async fn stage_async(
        &self,
        class: WriteClass,
        records: &[NewRecord<'_>],
    ) -> Result<Ticket, PublishError> {
        self.with_permit_async(class, size(records), |permit| self.append_async(permit, records))
            .await
    }

    /// As [`Self::with_permit`]. `append` counts its own refusals.
    pub(super) async fn with_permit_async<T, F: Future<Output = Result<T, AppendError>>>(
        &self,
        class: WriteClass,
        bytes: u64,
        append: impl Fn(Permit) -> F,
    ) -> Result<T, PublishError> {
        loop {
            let permit = match self.admit(class, bytes) {
                Decision::Admit(permit) => permit,
                Decision::Delay { wait, permit } => {
                    self.sleep(wait).await;
                    permit
                }
                Decision::Refuse(limited) => return Err(limited.into()),
            };
            match append(permit).await {
                Err(AppendError::Permit(PermitError::Expired)) => {}
                Err(AppendError::Limited(limited)) => return Err(limited.into()),
                other => return Ok(other?),
            }
        }
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        let until = self.shared.clock.elapsed() + time;
        std::future::poll_fn(move |context| {
            if self.shared.clock.elapsed() >= until {
                return Poll::Ready(());
            }
            self.shared.helper.wake_at(until, context.waker());
            Poll::Pending
        })
    }
}
