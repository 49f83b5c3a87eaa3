//! Topics: who may subscribe, replay and read.

use super::caller::Local;
use super::messages::Page;
use super::{Caller, Charged, Error, Operation, rights};
use crate::api::{LogPage, Position, Replayed};
use crate::name::QueueName;
use std::time::Duration;

impl Caller {
    /// Whether one queue is a subscription of the other.
    #[must_use]
    pub fn is_subscribed(&self, subscription: &QueueName, topic: &QueueName) -> bool {
        self.broker().topic_of(subscription).is_some_and(|name| name == topic.as_str())
    }
}

impl Local<'_> {
    /// To subscribe or to replay is to read the topic.
    pub(super) fn check_reads(&self, topic: &str) -> Result<(), Error> {
        rights::check_operation(self.grant, Operation::Consume)?;
        rights::check_name(self.grant, topic)
    }

    pub(super) async fn replay(&self, from: Position) -> Result<Replayed, Error> {
        self.check_reads(self.broker.topic_of(self.name).as_deref().unwrap_or(self.name.as_str()))?;
        Ok(self.broker.replay(self.name, from).await?)
    }

    pub(super) async fn read_log(
        &self,
        from: Position,
        wait: Duration,
        max: usize,
    ) -> Page<LogPage> {
        let read = self.page(self.broker.read_log(self.name, from, wait, max));
        // As an error of the call, it is tried again through a change of leader.
        let Charged { result, budget } = self.caller.until_ended(read).await?;
        match result {
            Err(error) if error.refusal.is_none() => Err(error),
            result => Ok(Charged { result, budget }),
        }
    }
}
