//! Transactions. As in RabbitMQ, a commit is a batch and not atomic: its publishes are stored as if with confirms, and its acks follow.

use super::publish::Routed;
use super::{Channel, Held};
use crate::envelope::Envelope;
use crate::exception::{Exception, PRECONDITION};
use crate::link::Link;
use crate::wire::{self, Tx};
use plimsoll_broker_core::service::Error;
use plimsoll_broker_core::share::Taken;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a publish waits for other transactions to free memory. They may all be waiting for each other.
const MEMORY_WAIT: Duration = Duration::from_secs(5);

/// A publish that is checked and routed, and waits for its commit.
struct Staged {
    routed: Routed,
    is_mandatory: bool,
    memory: Taken,
}

#[derive(Default)]
pub(super) struct Transaction {
    staged: VecDeque<Staged>,
    is_committing: bool,
}

/// About the memory that a publish takes until it is stored.
fn size(Routed { message, targets }: &Routed) -> u64 {
    let targets: usize = targets.iter().map(|of| of.queue.as_str().len() + 64).sum();
    message.size() + (message.headers.packed_len() + targets + 512) as u64
}

async fn take_memory(link: &Link, bytes: u64) -> Taken {
    let pool = &link.shared.transactions;
    loop {
        // The pool alone would let a tenant's first publish exceed its share.
        if pool.room(&link.tenant) >= bytes
            && let Some(taken) = pool.try_take(&link.tenant, bytes)
        {
            return taken;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

impl Channel {
    pub(super) fn is_committing(&self) -> bool {
        self.transaction.as_ref().is_some_and(|of| of.is_committing)
    }

    pub(super) fn transact(&mut self, step: Tx) -> Result<(), Exception> {
        match (step, &mut self.transaction) {
            (Tx::Select, None) if self.publishes.has_confirms() => {
                return Err(
                    PRECONDITION.because("a channel with confirms cannot have transactions")
                );
            }
            (Tx::Select, transaction) => {
                transaction.get_or_insert_default();
                self.publishes.confirm();
            }
            (_, None) => return Err(PRECONDITION.because("send tx.select on this channel first")),
            (Tx::Commit, Some(open)) => open.is_committing = true,
            (Tx::Rollback, Some(open)) => **open = Transaction::default(),
        }
        Ok(())
    }

    /// Its memory is not that of other publishes: they would wait for a commit that may never come, or that is not read.
    pub(super) async fn stage(
        &mut self,
        routed: Routed,
        is_mandatory: bool,
    ) -> Result<(), Exception> {
        let Ok(memory) = timeout(MEMORY_WAIT, take_memory(&self.link, size(&routed))).await else {
            return Err(PRECONDITION.because(
                "open transactions have used up the memory for uncommitted messages; commit sooner, or raise http.body_budget",
            ));
        };
        self.transaction.get_or_insert_default().staged.push_back(Staged {
            routed,
            is_mandatory,
            memory,
        });
        Ok(())
    }

    /// Takes a commit as far as it can go, and answers it at its end.
    pub(super) fn advance_commit(&mut self) -> Result<(), Exception> {
        while !self.is_paused
            && let Some(Staged { routed, is_mandatory, memory }) =
                self.transaction.as_mut().and_then(|of| of.staged.pop_front())
        {
            let message = &routed.message;
            let returned = is_mandatory
                .then(|| Box::new((Envelope::of(message, ""), message.payload.clone())));
            self.accept(routed, returned, Held { _share: Some(memory), ..Held::default() });
        }
        self.release_acks();
        if self.is_paused || !self.is_written() {
            return Ok(());
        } else if *self.link.queues.stopping.borrow() {
            // Acks that have failed were not tried again.
            return Err(Error::stopping().into());
        } else if self.publishes.has_lost(u64::MAX) {
            return Err(PRECONDITION
                .because("partial tx completion: a queue is full, over a limit or unavailable"));
        }
        self.transaction = Some(Box::default());
        self.method(wire::reply_to(wire::COMMIT), |to| to);
        Ok(())
    }
}
