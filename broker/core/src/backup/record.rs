//! The records of a backup. Their fields are a stored format, so they have types of their own.

use crate::access::Token;
use crate::api::{
    Attributes, Band, DeadLetter, DeadReason, Fault, NewMessage, QueueId, QueueSettings, Seq,
    StoredMessage, Turn, is_default,
};
use crate::event::ERROR_MAX;
use crate::message;
use crate::name::{ConsumerName, QueueName};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// No queue gets so far, and the ids after a restore do not overflow.
pub(crate) const ID_MAX: u64 = 1 << 62;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    Head(Head),
    Admin(Admin),
    Routing(crate::routing::Routing),
    Queue(Box<Queue>),
    Message(Box<Message>),
    Unfinished(Box<Unfinished>),
    Result(Outcome),
    Trace(Outcome),
    Schedule(Box<Scheduled>),
    Deleted(Deleted),
    Failed(Failed),
    End(End),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    /// Of the program that wrote it.
    pub version: String,
    pub created_ms: u64,
    /// The id of the broker or cluster.
    pub source: String,
}

impl Head {
    pub(crate) fn new(created_ms: u64, source: String) -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), created_ms, source }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Admin {
    pub tokens: Vec<Token>,
    pub needs_tokens: bool,
    pub limits: Map<String, Value>,
    pub rates: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Queue {
    pub name: QueueName,
    pub settings: QueueSettings,
    pub paused: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_until_ms: Option<u64>,
    pub next_id: u64,
    /// What it held when the backup began.
    pub bytes: u64,
    /// Their stored form, in base64.
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: Vec<String>,
    /// The id of the last message that a topic has deleted, and when that was published. The file has earlier ones only for subscriptions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deleted: (u64, u64),
}

/// A message of a topic that a subscription has not finished. A subscription's last record stands for all later messages too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unfinished {
    pub queue: QueueName,
    /// The id in the record before, or 0. The messages in between are finished.
    pub after: u64,
    pub id: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: Progress,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Message {
    pub queue: QueueName,
    pub id: u64,
    pub published_ms: u64,
    pub priority: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: crate::api::Headers,
    #[serde(default, skip_serializing_if = "is_default")]
    pub content_type: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub correlation_id: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub idempotency_key: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub fairness_key: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub tenant: Option<Arc<str>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub delay_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ttl_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub attributes: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub unclassified: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub dead_letter: Option<Origin>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: Progress,
}

/// Where a dead letter died.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    pub queue: QueueName,
    pub id: u64,
    #[serde(with = "Reason")]
    pub reason: DeadReason,
    pub attempts: u32,
    pub error: Option<Box<str>>,
}

/// What has happened to a message since its publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Progress {
    pub attempts: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub first_delivered_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<Box<str>>,
    #[serde(skip_serializing_if = "is_default")]
    pub retry_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub dead: Option<Dead>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dead {
    #[serde(with = "Reason")]
    pub reason: DeadReason,
    pub at_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "DeadReason", rename_all = "snake_case")]
enum Reason {
    Rejected,
    Attempts,
    Unreadable,
    Expired,
    Dropped,
}

/// The kept outcome of a finished message. The payload is its result. Or a failure, and its stack trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outcome {
    pub queue: QueueName,
    pub id: u64,
    pub how: String,
    pub at_ms: u64,
    pub attempts: u32,
    pub consumer: Option<ConsumerName>,
    pub reason: Option<String>,
    pub error: Option<Arc<str>>,
    pub kept_until_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub excerpt: Option<Arc<message::Excerpt>>,
}

/// A schedule of a queue. It comes before that queue's messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scheduled {
    pub queue: QueueName,
    pub name: QueueName,
    pub schedule: crate::timetable::Schedule,
}

/// A queue was deleted while it was saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deleted {
    pub queue: QueueName,
}

/// Ends a backup that could not be completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failed {
    /// `disk`, `storage` or `interrupted`.
    pub reason: String,
    pub message: String,
}

impl Failed {
    const INTERRUPTED: &str = "interrupted";

    pub(crate) fn try_anew(self) -> Self {
        if self.reason == "disk" {
            return self;
        }
        Self {
            reason: Self::INTERRUPTED.into(),
            message: self.message + "; a new backup may succeed",
        }
    }

    /// Whether its cause has probably passed.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.reason == Self::INTERRUPTED
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct End {
    /// Of the queues that have any.
    pub counts: BTreeMap<QueueName, Count>,
    /// The queues that lack messages, and why.
    pub damaged: BTreeMap<QueueName, String>,
    pub sha256: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Count {
    pub messages: u64,
    pub results: u64,
    /// Those of the messages that have priority 10 or above.
    #[serde(default, skip_serializing_if = "is_default")]
    pub top: u64,
}

fn check_error(error: Option<&str>) -> Result<(), String> {
    let fits = error.is_none_or(|error| (1..=ERROR_MAX).contains(&error.len()));
    if fits { Ok(()) } else { Err(format!("an error has 1 to {ERROR_MAX} bytes")) }
}

impl Progress {
    /// What a broker stores of it, with all times `shift_ms` later.
    pub(crate) fn restored(mut self, shift_ms: u64) -> Result<Self, String> {
        let times = self.first_delivered_ms.iter_mut().chain(&mut self.retry_at_ms);
        for time in times.chain(self.dead.iter_mut().map(|dead| &mut dead.at_ms)) {
            *time = time.saturating_add(shift_ms);
        }
        check_error(self.error.as_deref()).map(|()| self)
    }
}

impl Count {
    pub(crate) fn add_message(&mut self, message: &Message) {
        self.messages += 1;
        self.top += u64::from(message.priority >= Band::HIGH);
    }
}

impl Message {
    pub(crate) fn new(queue: QueueName, stored: StoredMessage, state: Progress) -> Self {
        let StoredMessage { seq, published_ms, content } = stored;
        // No `..`: a new field of messages must get its place in a backup.
        let NewMessage {
            payload: _,
            headers,
            content_type,
            correlation_id,
            key,
            priority,
            dead_letter,
            ttl_ms,
            fairness_key,
            delay_ms,
            moved_from: _,
            attributes,
            tenant,
        } = content;
        let origin = |letter: Box<DeadLetter>| {
            let DeadLetter { queue: _, name, seq, reason, attempts, error } = *letter;
            Origin { queue: name, id: seq.0, reason, attempts, error }
        };
        Self {
            queue,
            id: seq.0,
            published_ms,
            priority: priority.priority(),
            headers,
            content_type,
            correlation_id,
            idempotency_key: key,
            fairness_key,
            tenant,
            delay_ms,
            ttl_ms,
            attributes: attributes.stored().to_vec(),
            unclassified: attributes.is_unclassified(),
            dead_letter: dead_letter.map(origin),
            state,
        }
    }

    /// The lane that it goes to.
    #[must_use]
    pub fn lane(&self) -> Band {
        let has_key = self.fairness_key.is_some() || self.tenant.is_some();
        let turn = if has_key { Turn::Key } else { Turn::Arrival };
        Band::of_amqp(self.priority).by(if self.delay_ms > 0 { Turn::Due } else { turn })
    }

    /// Whether its time to live is over by then. A dead message stays.
    #[must_use]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        let end = |ttl| self.published_ms.saturating_add(self.delay_ms).saturating_add(ttl);
        self.state.dead.is_none() && self.ttl_ms.is_some_and(|ttl| end(ttl) <= now_ms)
    }

    /// What a broker stores of it, with all times `shift_ms` later.
    pub(crate) fn stored(
        self,
        payload: Bytes,
        shift_ms: u64,
        payload_max: usize,
    ) -> Result<(StoredMessage, Progress), Fault> {
        let id = self.id;
        let invalid = |why: &dyn std::fmt::Display| {
            Fault::Invalid(format!("message {id} of {:?}: {why}", self.queue.as_str()).into())
        };
        let error = self.dead_letter.as_ref().and_then(|origin| origin.error.as_deref());
        let state = check_error(error)
            .and_then(|()| self.state.restored(shift_ms))
            .map_err(|why| invalid(&why))?;
        let priority = (1..ID_MAX).contains(&id).then(|| Band::of_amqp(self.priority));
        let letter = |Origin { queue, id, reason, attempts, error }| {
            // No queue has this number. The old one may be another queue's here.
            DeadLetter { queue: QueueId(0), name: queue, seq: Seq(id), reason, attempts, error }
        };
        let content = NewMessage {
            payload,
            headers: self.headers,
            content_type: self.content_type,
            correlation_id: self.correlation_id,
            key: self.idempotency_key,
            priority: priority.ok_or_else(|| invalid(&"its id or priority is out of range"))?,
            dead_letter: self.dead_letter.map(letter).map(Box::new),
            ttl_ms: self.ttl_ms,
            fairness_key: self.fairness_key,
            delay_ms: self.delay_ms,
            moved_from: None,
            attributes: match self.unclassified {
                true => Attributes::Computed(self.attributes).unclassified(),
                false => Attributes::Computed(self.attributes),
            },
            tenant: self.tenant,
        };
        message::check_within(&content, payload_max).map_err(|why| invalid(&why))?;
        let mut stored = StoredMessage { seq: Seq(id), published_ms: self.published_ms, content };
        if shift_ms > 0 {
            crate::api::group::keep_first_id(&mut stored, &self.queue, false);
            stored.published_ms = stored.published_ms.saturating_add(shift_ms);
        }
        Ok((stored, state))
    }
}
