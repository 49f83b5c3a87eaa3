//! One thing that happened to one message.

use crate::api::{DeadReason, QueueId, Seq};
use crate::event::Place;
use crate::feed::Kind;
use crate::message::Excerpt;
use crate::name::{ConsumerName, QueueName};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What happened, when, and by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The number of the message's queue.
    pub queue: QueueId,
    /// Its own number.
    pub seq: Seq,
    /// What happened to it.
    pub kind: Kind,
    /// Unix milliseconds.
    pub at_ms: u64,
    /// How often the message was delivered.
    pub attempts: u32,
    /// Who had it.
    pub consumer: Option<ConsumerName>,
    /// Why it died.
    pub reason: Option<DeadReason>,
    /// The error with which it died.
    pub error: Option<Arc<str>>,
}

/// What a notice is good for. A redrive can undo a death, so a death is kept only when its message leaves the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has just happened.
    News,
    /// A dead message was deleted, or moved to another queue.
    DeadLeaves,
    /// A dead message is ready again.
    Redriven,
}

/// An outcome as its owner announces it.
#[derive(Debug)]
pub(crate) struct Notice {
    pub(crate) role: Role,
    pub(crate) name: QueueName,
    pub(crate) outcome: Outcome,
    pub(crate) place: Place,
    /// The queue's `result_retention_ms`, or 0 once its shard has kept it.
    pub(crate) retention_ms: u64,
    /// The JSON that came with the ack.
    pub(crate) result: Option<Arc<str>>,
    pub(crate) excerpt: Option<Arc<Excerpt>>,
}

impl Notice {
    /// Its message has left the queue for good.
    pub(crate) fn is_final(&self) -> bool {
        match self.role {
            Role::News => self.outcome.kind.finishes() && self.outcome.kind != Kind::Dead,
            Role::DeadLeaves => true,
            Role::Redriven => false,
        }
    }
}
