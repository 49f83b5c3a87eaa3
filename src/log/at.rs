//! Appends that name their offset.
//!
//! After a failed commit a log goes on from its durable end. So an ordinary append may become durable although the one before it is
//! lost. An append that names its offset is refused then, and a single writer can have many in flight without risking a hole.

use super::stage::Terms;
use super::{AppendFuture, Log, NewRecord, Record, Ticket};
use crate::error::AppendError;
use crate::permit::Permit;
use crate::types::Offset;

impl Log {
    /// As [`Log::try_append`], but only if the first record gets the offset `first`. If the only writer of a log names the end of
    /// its last batch each time, no batch is durable without all those before it.
    ///
    /// # Errors
    /// [`AppendError`], such as [`AppendError::WrongOffset`]: nothing was written.
    pub fn try_append_at(
        &self,
        first: Offset,
        permit: &Permit,
        records: &[NewRecord<'_>],
    ) -> Result<Ticket, AppendError> {
        self.counted(self.shared.try_append(permit, records, Some(first), None))
    }

    /// As [`Log::append_async`], with the condition of [`Log::try_append_at`].
    pub fn append_at_async<'a>(
        &self,
        first: Offset,
        permit: Permit,
        records: &'a [NewRecord<'a>],
    ) -> AppendFuture<'a> {
        AppendFuture { first: Some(first), ..self.append_async(permit, records) }
    }

    /// As [`Log::append`], for records that were first written elsewhere: each keeps its offset and its time.
    ///
    /// # Errors
    /// [`AppendError`]: nothing was written. [`AppendError::WrongOffset`] if the offsets do not continue the log one by one.
    pub fn append_copies(&self, permit: Permit, records: &[Record]) -> Result<Ticket, AppendError> {
        for pair in records.windows(2) {
            let (next, expected) = (Offset(pair[0].offset.0.saturating_add(1)), pair[1].offset);
            if expected != next {
                return Err(AppendError::WrongOffset { expected, next });
            }
        }
        let millis: Vec<_> = records.iter().map(|record| record.millis).collect();
        let terms = Terms { first: records.first().map(|record| record.offset), millis: &millis };
        let new =
            records.iter().map(|one| NewRecord { headers: &one.headers, payload: &one.payload });
        self.counted(self.shared.append(permit, &new.collect::<Vec<_>>(), terms))
    }
}
