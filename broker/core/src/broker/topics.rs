//! Topics: the start of a subscription, replays, and reads of the log.

use super::Broker;
use crate::api::{Fault, LOG_PAGE_MAX, LogPage, Position, Replayed, bounds};
use crate::audit::Action;
use crate::name::QueueName;
use crate::owner::Command;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

#[doc(hidden)]
impl Broker {
    /// Returns when it is durable where a subscription starts. It gets every message that is published after that.
    pub(crate) async fn await_start(&self, name: &QueueName) -> Result<(), Fault> {
        self.ask(name, Command::await_start).await
    }

    /// The topic of a subscription. Reads memory only.
    pub(crate) fn topic_of(&self, name: &QueueName) -> Option<String> {
        Some(self.inner.registry.find(name).ok()?.summary(name).subscription?.topic)
    }

    /// Makes all messages from a position on new for a subscription.
    ///
    /// # Errors
    /// [`Fault::SubscriptionActive`], [`Fault::MessagesDeleted`], no such subscription, or of storage.
    pub async fn replay(&self, name: &QueueName, from: Position) -> Result<Replayed, Fault> {
        self.ask_audited(name, Action::Replay, move |queue, answer| {
            Command::replay(queue, from, answer)
        })
        .await
    }

    /// At most `max` messages of a topic from a position on. Waits at most so long for the first.
    ///
    /// # Errors
    /// [`Fault::MessagesDeleted`], no such topic, numbers out of bounds, or of storage.
    pub async fn read_log(
        &self,
        name: &QueueName,
        mut from: Position,
        wait: Duration,
        max: usize,
    ) -> Result<LogPage, Fault> {
        bounds::duration("wait_ms", wait, Duration::ZERO, self.bounds().wait_max)?;
        if !(1..=LOG_PAGE_MAX).contains(&max) {
            return Err(Fault::Invalid(
                format!("max is {max}; 1 to {LOG_PAGE_MAX} are allowed").into(),
            ));
        }
        let until = Instant::now() + wait;
        loop {
            let read = |queue, answer| Command::read_log(queue, (from, max), answer);
            let (mut page, mut more) = self.look(name, read).await?;
            if !matches!(from, Position::Id(_)) {
                // A leader that was replaced would take any other position for an earlier one.
                self.check_owned(name).await?;
            }
            if !page.messages.is_empty() || timeout_at(until, more.changed()).await.is_err() {
                page.messages
                    .iter_mut()
                    .for_each(|message| message.content.attributes.hide_tenant());
                return Ok(page);
            }
            from = Position::Id(page.next);
        }
    }
}
