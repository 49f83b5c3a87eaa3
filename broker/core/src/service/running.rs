//! Cancelling a message in flight, and its progress. Nodes of earlier versions have neither.

use super::caller::Local;
use super::{Caller, Error, ErrorKind};
use crate::api::{Cancelled, Fault, FaultKind, Feature, Running, Seq, Settled, Verb};
use crate::name::QueueName;
use std::time::Duration;

impl Caller {
    /// As [`Caller::cancel`], but a message in flight is marked, and never delivered again.
    #[doc(hidden)]
    pub async fn cancel_running(&self, name: &QueueName, seq: Seq) -> Result<Cancelled, Error> {
        match self.cancel(name, seq).await {
            Err(error) if error.kind == ErrorKind::Fault(FaultKind::MessageInFlight) => {
                self.broker().check_cancels_running().await?;
                self.cancel_or_mark(name, seq).await
            }
            other => other,
        }
    }

    /// What is known of a message beside its lease.
    #[doc(hidden)]
    pub async fn running(&self, name: &QueueName, seq: Seq) -> Result<Running, Error> {
        if !self.leader_has(name, Feature::RunningJobs).await {
            return Ok(Running::default());
        }
        self.show_running(name, seq).await
    }

    /// The error of the last failed attempt of a message that has not finished.
    #[doc(hidden)]
    pub async fn last_error(&self, name: &QueueName, seq: Seq) -> Result<Option<String>, Error> {
        match self.show_error(name, seq).await {
            Err(error) if error.is_lacking() => Ok(None),
            found => found,
        }
    }

    /// Extends leases, keeps progress, or both. Also gives the indexes of the receipts that are cancelled.
    #[doc(hidden)]
    pub async fn renew(
        &self,
        name: &QueueName,
        receipts: &[String],
        lease: Option<Duration>,
        progress: &[Option<String>],
    ) -> Result<(Vec<Settled>, Vec<usize>), Error> {
        let mut results = match lease {
            Some(lease) => self.settle(name, Verb::Extend(lease), receipts.to_vec(), None).await?,
            None => vec![Settled::Done; receipts.len()],
        };
        let mut cancelled = Vec::new();
        if (!progress.is_empty() || results.contains(&Settled::Gone))
            && self.leader_has(name, Feature::RunningJobs).await
        {
            let later = self.note_progress(name, receipts.to_vec(), progress.to_vec()).await?;
            for (nth, (result, (now, is_cancelled))) in results.iter_mut().zip(later).enumerate() {
                if *result == Settled::Done {
                    *result = now;
                }
                cancelled.extend(is_cancelled.then_some(nth));
            }
        }
        Ok((results, cancelled))
    }
}

impl Local<'_> {
    pub(super) async fn cancel_or_mark(&self, seq: Seq) -> Result<Cancelled, Error> {
        self.check_own(seq).await?;
        Ok(self.broker.cancel_message(self.name, seq, true).await?)
    }

    pub(super) async fn show_error(&self, seq: Seq) -> Result<Option<String>, Error> {
        Ok(self.broker.last_error(self.name, seq, self.grant.confined_to()).await?)
    }

    pub(super) async fn show_running(&self, seq: Seq) -> Result<Running, Error> {
        match self.check_own(seq).await {
            Err(Fault::NoMessage { .. }) => return Ok(Running::default()),
            checked => checked?,
        }
        Ok(self.broker.running(self.name, vec![seq]).await?.pop().unwrap_or_default())
    }

    pub(super) async fn note_progress(
        &self,
        receipts: Vec<String>,
        progress: Vec<Option<String>>,
    ) -> Result<Vec<(Settled, bool)>, Error> {
        Ok(self.broker.note_progress(self.name, receipts, progress).await?)
    }
}
