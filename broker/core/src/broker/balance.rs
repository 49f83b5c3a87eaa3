//! The balances of queues.

use super::Broker;
use crate::api::{Balance, Fault, Feature, Reconcile};
use crate::audit::Action;
use crate::name::QueueName;
use crate::owner::Command;

#[doc(hidden)]
impl Broker {
    /// What became of a queue's messages.
    ///
    /// # Errors
    /// No such queue.
    pub async fn balance(&self, name: &QueueName) -> Result<Balance, Fault> {
        Ok(self.show_all(name).await?.1)
    }

    /// Delivers the missing messages of a queue again, or releases them, and gives the new balance. A right balance stays as it is.
    ///
    /// # Errors
    /// No such queue, or of storage.
    pub async fn reconcile(&self, name: &QueueName, action: Reconcile) -> Result<Balance, Fault> {
        self.check_upgraded(Feature::Balances, "a queue can be reconciled").await?;
        let command = move |queue, answer| Command::reconcile(queue, action, answer);
        self.ask_audited(name, Action::Reconcile, command).await
    }

    /// Queues whose balance is wrong, by name: how many messages are missing, and since when in Unix milliseconds.
    pub(crate) fn unbalanced(&self) -> Vec<(QueueName, i64, u64)> {
        self.inner.registry.unbalanced()
    }

    /// Queues that hold damaged messages, by name, and how many.
    pub(crate) fn with_damaged(&self) -> Vec<(QueueName, u64)> {
        let all = self.inner.registry.with_damaged().into_iter();
        all.map(|(queue, damaged)| (queue, damaged.count)).collect()
    }
}
