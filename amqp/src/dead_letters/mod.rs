//! Dead-letter exchanges, to which the core's mover hands dead messages. A copy is stored before the original is deleted, so a crash in
//! between gives two copies, and never none.

mod pass;

use crate::exception::is_passing;
use crate::nodes::Question;
use crate::queues::Queues;
use pass::Passes;
use plimsoll_broker_core::api::{Letters, Receive, Seq};
use plimsoll_broker_core::broker::{Exchange, Exchanges};
use plimsoll_broker_core::name::QueueName;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How long a client waits for letters to move.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// So many queues have a page of letters in memory at once.
const PAGES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct DeadLetters {
    queues: Arc<Queues>,
    pages: Semaphore,
}

impl Exchanges for DeadLetters {
    fn of(self: Arc<Self>, queue: QueueName) -> Box<dyn Exchange> {
        Box::new(Passes::new(Arc::downgrade(&self), queue))
    }
}

impl DeadLetters {
    pub(crate) const fn new(queues: Arc<Queues>) -> Self {
        Self { queues, pages: Semaphore::const_new(PAGES_MAX) }
    }

    /// Moves what is dead or has expired in a queue that is about to be deleted. Waits for that for about a second.
    pub(crate) async fn pass_on(&self, name: &QueueName) -> Letters {
        if !self.queues.has_letters(name) {
            return Letters::Moved;
        } else if self.queues.service.leads(name) {
            return self.pass_on_here(name).await;
        }
        let own = self.queues.own.clone();
        let Some(leader) = own.show(name).await.ok().and_then(|_| own.forwarded_to()) else {
            return Letters::Waiting;
        };
        self.queues
            .nodes
            .ask(leader, name, Question::PassOn)
            .await
            .ok()
            .flatten()
            .unwrap_or(Letters::Waiting)
    }

    pub(crate) async fn pass_on_here(&self, name: &QueueName) -> Letters {
        let moved = async {
            // A receive first removes what has expired. Its own delivery is undone.
            let ask = Receive {
                max: 1,
                wait: Duration::ZERO,
                lease: None,
                consumer: None,
                concurrency: None,
            };
            let has_failed =
                self.queues.own.receive(name, ask, None).await.is_err_and(|of| is_passing(&of));
            let letters = self.queues.service.move_letters(name, Seq(0)).await;
            if has_failed || !self.queues.service.leads(name) { Letters::Waiting } else { letters }
        };
        timeout(WAIT_MAX, moved).await.unwrap_or(Letters::Moving)
    }

    /// Waits for about a second for a queue's letters from this message on, if this node moves them. True if that has ended.
    pub(crate) async fn await_letters(&self, name: &QueueName, from: Seq) -> bool {
        let is_mover = self.queues.has_letters(name) && self.queues.service.leads(name);
        is_mover && timeout(WAIT_MAX, self.queues.service.move_letters(name, from)).await.is_ok()
    }
}
