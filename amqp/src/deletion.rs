//! Deletes a queue that nobody uses, while clients may be about to.
//!
//! Whoever deletes first marks the queue as closing, and then asks all nodes for its last use. Whoever declares first notes that use, and
//! then asks all nodes for the mark. So at least one sees the other.

use crate::arguments::Asked;
use crate::dead_letters::Letters;
use crate::exception::is_passing;
use crate::marks::{Mark, Marked};
use crate::nodes::{Question, Usage};
use crate::queues::{Queues, Site};
use futures_util::future::join_all;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::QueueFlags;
use plimsoll_broker_core::service::{Dropped, Error};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Between two looks at work that another task is about to finish.
pub(crate) const POLL: Duration = Duration::from_millis(5);
/// In a cluster, a decision to delete holds for so long. A declaration waits as long for a node that does not answer.
const DECISION_MAX: Duration = Duration::from_millis(2_500);

impl Queues {
    /// Waits while this node may be deleting a queue.
    pub(crate) async fn finish_closing(&self, name: &QueueName) {
        while self.marks.has(name, Mark::Closing) {
            sleep(POLL).await;
        }
    }

    /// Notes a declaration, and waits for deletions that have missed it. If the queue exists after this, it stays.
    pub(crate) async fn keep(self: &Arc<Self>, name: &QueueName, is_passive: bool) -> Usage {
        let (begun, mut is_told) = (Instant::now(), is_passive);
        let may_go =
            |of: QueueFlags| !of.in_memory && (of.auto_delete || Asked(&of).expires().is_some());
        loop {
            self.touch(name);
            let usage = self.usage(name).await;
            let is_unsure = usage.idle.is_zero()
                && begun.elapsed() < DECISION_MAX
                && self.flags(name).is_some_and(may_go);
            if usage.is_postponed && !std::mem::replace(&mut is_told, true) {
                self.marks.clear(name, Mark::Postponed);
                let tell = |(node, _)| self.ask::<()>(node, name, Question::Keep);
                let _ = timeout(
                    DECISION_MAX,
                    join_all(self.service.other_nodes().into_iter().map(tell)),
                )
                .await;
            } else if usage.is_closing || is_unsure {
                sleep(POLL).await;
            } else {
                return usage;
            }
        }
    }

    /// `flags` are those by which that was decided. False if it has to be decided again later.
    pub(crate) async fn delete(self: &Arc<Self>, flags: &QueueFlags, closing: Marked) -> bool {
        let name = closing.queue();
        let is_done = match self.site(name) {
            // Another queue has taken its name meanwhile.
            _ if self.flags(name).as_ref() != Some(flags) => return true,
            Site::Stored if flags.in_memory => return true,
            Site::Here(_) => {
                self.delete_memory(name);
                return true;
            }
            // Consumers that leave because the broker stops will be back.
            _ if *self.stopping.borrow() => return true,
            Site::There(node) => self.ask::<u64>(node, name, Question::Delete).await.map(|_| true),
            Site::Stored => self.delete_stored(flags, &closing).await,
        };
        let is_done = is_done.unwrap_or_else(|error| {
            tracing::debug!(queue = %name, %error, "an unused queue was not deleted");
            !is_passing(&error)
        });
        if is_done {
            self.forget(name);
        }
        is_done
    }

    async fn delete_stored(
        self: &Arc<Self>,
        flags: &QueueFlags,
        closing: &Marked,
    ) -> Result<bool, Error> {
        let name = closing.queue();
        // A restore needs all its queues to the end.
        if self.own.show(name).await?.view.settings.restoring.is_some() {
            return Ok(true);
        } else if self.pass_on(name).await != Letters::Moved
            || self.flags(name).as_ref() != Some(flags)
            || self.node.is_some() && closing.age() >= DECISION_MAX
        {
            return Ok(false);
        }
        let left = self.own.delete(name, None).await?.0.messages;
        self.service.note_dropped(
            Dropped::QueueDeleted,
            left.ready + left.delayed + left.in_flight + left.dead,
        );
        Ok(true)
    }
}
