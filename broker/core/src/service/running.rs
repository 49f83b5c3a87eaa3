//! Messages in flight: cancelled, and looked at.

use super::caller::Local;
use super::{Caller, Error, ErrorKind};
use crate::api::{Cancelled, Fault, FaultKind, Running, Seq};
use crate::name::QueueName;

impl Caller {
    /// As [`Caller::cancel`], but a message in flight is marked, and never delivered again.
    pub async fn cancel_running(&self, name: &QueueName, seq: Seq) -> Result<Cancelled, Error> {
        match self.cancel(name, seq).await {
            Err(error) if error.kind == ErrorKind::Fault(FaultKind::MessageInFlight) => {
                self.cancel_or_mark(name, seq).await
            }
            other => other,
        }
    }
}

impl Local<'_> {
    pub(super) async fn cancel_or_mark(&self, seq: Seq) -> Result<Cancelled, Error> {
        self.check_own(seq).await?;
        Ok(self.broker.cancel_message(self.name, seq, true).await?)
    }

    pub(super) async fn last_error(&self, seq: Seq) -> Result<Option<String>, Error> {
        Ok(self.broker.last_error(self.name, seq, self.grant.confined_to()).await?)
    }

    pub(super) async fn running(&self, seq: Seq) -> Result<Running, Error> {
        match self.check_own(seq).await {
            Err(Fault::NoMessage { .. }) => return Ok(Running::default()),
            checked => checked?,
        }
        Ok(self.broker.running(self.name, vec![seq]).await?.pop().unwrap_or_default())
    }
}
