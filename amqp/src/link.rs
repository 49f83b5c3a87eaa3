//! What the channels of one connection share.

use crate::exception::{Exception, LOCKED};
use crate::lock;
use crate::output::Output;
use crate::queues::Queues;
use crate::wire::{self, Id};
use plimsoll_broker_core::name::{BadName, QueueName};
use plimsoll_broker_core::service::Caller;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// What the handshake has settled.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(crate) user: String,
    /// Stands before every name: the virtual host and a slash, or nothing.
    pub(crate) prefix: String,
    pub(crate) frame_max: usize,
    pub(crate) channel_max: u16,
    pub(crate) heartbeat: Option<Duration>,
    /// The client understands `connection.blocked`.
    pub(crate) takes_blocked: bool,
    /// The client understands `basic.cancel`.
    pub(crate) takes_cancel: bool,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) queues: Arc<Queues>,
    pub(crate) caller: Caller,
    pub(crate) client: SocketAddr,
    pub(crate) terms: Terms,
    pub(crate) output: Output,
    /// It has one of the places that are kept for those who do not publish.
    pub(crate) is_reserved: bool,
    /// Its exclusive queues.
    pub(crate) owned: Mutex<BTreeSet<QueueName>>,
    /// The broker has closed the connection.
    pub(crate) failed: Notify,
    /// How many [`Blocked`] there are.
    pub(crate) blocks: Mutex<usize>,
}

/// While there is one, the client knows that its publishes wait.
#[derive(Debug)]
pub(crate) struct Blocked(Arc<Link>);

impl Link {
    /// The broker's name for a queue or an exchange of this virtual host.
    pub(crate) fn name(&self, name: &str) -> Result<QueueName, BadName> {
        QueueName::new(&if name.is_empty() {
            String::new()
        } else {
            format!("{}{name}", self.terms.prefix)
        })
    }

    pub(crate) fn check_owner(&self, name: &QueueName) -> Result<(), Exception> {
        let is_exclusive = self.queues.memory(name).is_some_and(|queue| queue.is_exclusive);
        if is_exclusive && !lock(&self.owned).contains(name) {
            let name = name.as_str();
            return Err(
                LOCKED.because(format_args!("queue {name:?} is exclusive to another connection"))
            );
        }
        Ok(())
    }

    /// Closes the connection.
    pub(crate) fn fail(&self, exception: &Exception, cause: Id) {
        tracing::debug!(client = %self.client, why = ?exception.text, "closing an AMQP connection");
        self.output.close(|out| exception.write(out, 0, cause));
        self.failed.notify_one();
    }

    pub(crate) fn block(self: &Arc<Self>, why: &str) -> Blocked {
        let mut blocks = lock(&self.blocks);
        *blocks += 1;
        if *blocks == 1 && self.terms.takes_blocked {
            self.output.send(|out| drop(wire::method(out, 0, wire::CONNECTION_BLOCKED).short(why)));
        }
        Blocked(Arc::clone(self))
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        let mut blocks = lock(&self.0.blocks);
        *blocks -= 1;
        if *blocks == 0 && self.0.terms.takes_blocked {
            self.0.output.send(|out| drop(wire::method(out, 0, wire::CONNECTION_UNBLOCKED)));
        }
    }
}
