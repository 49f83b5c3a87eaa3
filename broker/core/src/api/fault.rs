//! One family of refusals and errors.

use crate::api::{RateLimited, Seq, ThrottleConflict};
use crate::name::{BadName, QueueName};
use plimsoll::Limited;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A queue that takes no more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Full {
    /// The queue.
    pub queue: QueueName,
    /// Which limit: a setting's name.
    pub limit: &'static str,
    /// What there is.
    pub depth: u64,
    /// What is allowed.
    pub max: u64,
    /// When to try again.
    pub retry_after: Duration,
}

impl Full {
    /// The `limit` of a topic that is too large for its disk, because of its retention.
    pub(crate) const RETENTION: &str = "retention";
    /// The same because of a subscription.
    pub(crate) const SUBSCRIPTION: &str = "subscription";
}

impl fmt::Display for Full {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { limit, depth, max, .. }, queue) = (self, self.queue.as_str());
        let cause = match *limit {
            Self::RETENTION => "its retention keeps them, so shorten that, or purge the topic",
            Self::SUBSCRIPTION => {
                "a subscription has them waiting or dead, so serve or delete it, or purge it with its dead messages"
            }
            _ => {
                let whose = if *limit == "broker.prefix_bytes" { "the prefix of " } else { "" };
                return write!(
                    to,
                    "{whose}queue {queue:?} holds {depth} of at most {max} ({limit})"
                );
            }
        };
        write!(
            to,
            "disk space is low, and the messages of topic {queue:?} take more than is left; {cause}"
        )
    }
}

/// Why something was not done, or perhaps not done.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// An invalid name. 400.
    #[error(transparent)]
    Name(#[from] BadName),
    /// The request is invalid; the text says why. 400.
    #[error("{0}")]
    Invalid(Arc<str>),
    /// There is no such queue. 404.
    #[error("there is no queue {:?}", .0.as_str())]
    NoQueue(QueueName),
    /// There is no such message in the queue: it never was, or is finished. 404.
    #[error("there is no message {seq} in queue {:?}", .queue.as_str())]
    NoMessage {
        /// The queue.
        queue: QueueName,
        /// The message.
        seq: Seq,
    },
    /// The message is in flight, and so cannot be cancelled. 409.
    #[error("message {seq} of queue {:?} is in flight: {why}", .queue.as_str())]
    MessageInFlight {
        /// The queue.
        queue: QueueName,
        /// The message.
        seq: Seq,
        /// Who has it.
        why: &'static str,
    },
    /// It is declared with other settings; the revision it has. 409.
    #[error("queue {:?} has other settings, at revision {revision}", .queue.as_str())]
    OtherSettings {
        /// The queue.
        queue: QueueName,
        /// Its revision.
        revision: u64,
    },
    /// `If-Match` names another revision than it has. 412.
    #[error("queue {:?} is at revision {revision}", .queue.as_str())]
    OtherRevision {
        /// The queue.
        queue: QueueName,
        /// Its revision; 0 if there is no such queue.
        revision: u64,
    },
    /// The idempotency key was used for another content. 409.
    #[error("the idempotency key was used for other content, in message {0}")]
    KeyReused(Seq),
    /// A redrive leaves a message where it is, because it would be a repeat.
    #[error("an unfinished message has the same unique key; redrive again when that one is done")]
    UniqueKeyTaken,
    /// A payload over the limit. 413.
    #[error(
        "the payload has {len} bytes, at most {max} are allowed (the queue's max_payload_bytes, or else broker.payload_max)"
    )]
    PayloadTooLarge {
        /// Its length.
        len: u64,
        /// What is allowed.
        max: u64,
    },
    /// More than all that the queue may hold: there will never be room for it. 413.
    #[error("the message has {len} bytes, and queue {:?} holds at most {max} bytes (max_bytes)", .queue.as_str())]
    LargerThanQueue {
        /// The queue.
        queue: QueueName,
        /// The message's size.
        len: u64,
        /// The queue's limit.
        max: u64,
    },
    /// Headers over the limit. 400.
    #[error("the headers have {len} bytes, at most {max} are allowed")]
    HeadersTooLarge {
        /// Their length.
        len: u64,
        /// What is allowed.
        max: u64,
    },
    /// Refused for disk or memory; nothing was applied. 429 `ERR_LIMITED`.
    #[error(transparent)]
    Limited(#[from] Limited),
    /// Refused for the queue's own limits; nothing was applied. 429 `QUEUE_FULL`.
    #[error("{0}")]
    Full(Box<Full>),
    /// Not done: the storage cannot, or the broker is starting or stopping. Nothing was applied. 503.
    #[error("{0}")]
    Unavailable(Arc<str>),
    /// Not done: the queue is not served until the next start, as files of it are missing or a later version has written to it. A
    /// retry does not help. 503.
    #[error("{0}")]
    NotServed(Arc<str>),
    /// Perhaps done. 504.
    #[error("it is not known whether this was done: {0}")]
    Unknown(Arc<str>),
    /// No worker declares this throttle, and no queue has it as a setting. 404.
    #[error("there is no throttle {0:?}")]
    NoThrottle(Arc<str>),
    /// A throttle is declared with another key; nothing was applied. 409.
    #[error("throttle {:?} is declared with another key: use that key, or another name", .0.throttle)]
    ThrottleConflict(Box<ThrottleConflict>),
    /// There are too many throttles, limits, sessions or holds; nothing was applied. 429.
    #[error("{0}")]
    ThrottlesFull(Arc<str>),
    /// Refused for a rate or a daily quota; nothing was applied. 429 `rate_limited`.
    #[error("{0}")]
    RateLimited(Box<RateLimited>),
    /// More than a whole day's quota: there will never be room for it. 413.
    #[error("the message has {len} bytes, and its tier allows {max} in a day (bytes_per_day)")]
    LargerThanQuota {
        /// The message's size.
        len: u64,
        /// The quota.
        max: u64,
    },
    /// More than one message may take of the disk: there will never be room for it. 413.
    #[error(
        "the payload has {len} bytes, and a disk of this size takes at most {max} in one message"
    )]
    LargerThanDisk {
        /// The payload's length.
        len: u64,
        /// An eighth of the disk.
        max: u64,
    },
    /// As [`Self::LargerThanQueue`], for the limit on ready messages.
    #[error("the message has {len} bytes, and queue {:?} holds at most {max} bytes (max_ready_bytes)", .queue.as_str())]
    LargerThanReady {
        /// The queue.
        queue: QueueName,
        /// The message's size.
        len: u64,
        /// The queue's limit.
        max: u64,
    },
    /// A topic takes no large messages. 413.
    #[error("the message has {len} bytes, and a topic takes payloads of at most {max}")]
    LargerThanTopic {
        /// The message's size.
        len: u64,
        /// The largest payload that is stored as one record.
        max: u64,
    },
    /// A follower or a member for a queue without the setting `groups`. 400.
    #[error("groups are turned off for this queue: set its setting groups to true")]
    GroupsOff,
    /// A member whose follower is finished or dead. 409.
    #[error("group {0} has ended")]
    GroupEnded(Seq),
    /// A follower whose name a different group has. 409.
    #[error(
        "group {0} already has this name, but its size or its check (a hash of its members) is different"
    )]
    OtherGroup(Seq),
    /// The same, but the follower's own job has published that group. 409.
    #[error(
        "group {id} already has this name, but its size or its check (a hash of its members) is different"
    )]
    #[non_exhaustive]
    OwnGroup {
        /// The group.
        id: Seq,
        /// All its members were stored.
        is_complete: bool,
    },
    /// A queue that was to be deleted only if it is empty. 409.
    #[error("queue {:?} is not empty", .0.as_str())]
    NotEmpty(QueueName),
    /// A topic that was to be deleted. 409.
    #[error("topic {:?} has subscriptions; delete those first", .0.as_str())]
    HasSubscriptions(QueueName),
    /// A subscription that was to be replayed; the text says what to wait for. 409.
    #[error("a replay needs a paused subscription with nothing in flight, and {0}")]
    SubscriptionActive(&'static str),
    /// Messages of a topic from a position on; no message from this id on is missing. 410.
    #[error("messages from that position on are deleted; the first id is {0}")]
    MessagesDeleted(Seq),
}

/// A fault's kind: what its code and status follow from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FaultKind {
    /// See [`Fault::Name`].
    Name,
    /// See [`Fault::Invalid`].
    Invalid,
    /// See [`Fault::NoQueue`].
    NoQueue,
    /// See [`Fault::NoMessage`].
    NoMessage,
    /// See [`Fault::MessageInFlight`].
    MessageInFlight,
    /// See [`Fault::OtherSettings`].
    OtherSettings,
    /// See [`Fault::OtherRevision`].
    OtherRevision,
    /// See [`Fault::KeyReused`].
    KeyReused,
    /// See [`Fault::PayloadTooLarge`].
    PayloadTooLarge,
    /// See [`Fault::HeadersTooLarge`].
    HeadersTooLarge,
    /// See [`Fault::Limited`].
    Limited,
    /// See [`Fault::Full`].
    Full,
    /// See [`Fault::Unavailable`].
    Unavailable,
    /// See [`Fault::NotServed`].
    NotServed,
    /// See [`Fault::Unknown`].
    Unknown,
    /// See [`Fault::NoThrottle`].
    NoThrottle,
    /// See [`Fault::ThrottleConflict`].
    ThrottleConflict,
    /// See [`Fault::ThrottlesFull`].
    ThrottlesFull,
    /// See [`Fault::RateLimited`].
    RateLimited,
    /// See [`Fault::NotEmpty`].
    NotEmpty,
    /// See [`Fault::HasSubscriptions`].
    HasSubscriptions,
    /// See [`Fault::SubscriptionActive`].
    SubscriptionActive,
    /// See [`Fault::MessagesDeleted`].
    MessagesDeleted,
}

impl Fault {
    /// The fault of an operation that this one interrupted when it was partly done.
    pub(crate) fn leaves_unknown(&self, state: &str) -> Self {
        match self {
            Self::Unknown(why) => Self::Unknown(format!("{state}: {why}").into()),
            other => Self::Unknown(format!("{state}: {other}").into()),
        }
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> FaultKind {
        match self {
            Self::Name(_) => FaultKind::Name,
            Self::Invalid(_) | Self::GroupsOff => FaultKind::Invalid,
            Self::NoQueue(_) => FaultKind::NoQueue,
            Self::NoMessage { .. } => FaultKind::NoMessage,
            Self::MessageInFlight { .. } => FaultKind::MessageInFlight,
            Self::OtherSettings { .. } => FaultKind::OtherSettings,
            Self::OtherRevision { .. } => FaultKind::OtherRevision,
            Self::KeyReused(_)
            | Self::UniqueKeyTaken
            | Self::GroupEnded(_)
            | Self::OtherGroup(_)
            | Self::OwnGroup { .. } => FaultKind::KeyReused,
            Self::PayloadTooLarge { .. }
            | Self::LargerThanDisk { .. }
            | Self::LargerThanQueue { .. }
            | Self::LargerThanReady { .. }
            | Self::LargerThanTopic { .. }
            | Self::LargerThanQuota { .. } => FaultKind::PayloadTooLarge,
            Self::HeadersTooLarge { .. } => FaultKind::HeadersTooLarge,
            Self::Limited(_) => FaultKind::Limited,
            Self::Full(_) => FaultKind::Full,
            Self::Unavailable(_) => FaultKind::Unavailable,
            Self::NotServed(_) => FaultKind::NotServed,
            Self::Unknown(_) => FaultKind::Unknown,
            Self::NoThrottle(_) => FaultKind::NoThrottle,
            Self::ThrottleConflict(_) => FaultKind::ThrottleConflict,
            Self::ThrottlesFull(_) => FaultKind::ThrottlesFull,
            Self::RateLimited(_) => FaultKind::RateLimited,
            Self::NotEmpty(_) => FaultKind::NotEmpty,
            Self::HasSubscriptions(_) => FaultKind::HasSubscriptions,
            Self::SubscriptionActive(_) => FaultKind::SubscriptionActive,
            Self::MessagesDeleted(_) => FaultKind::MessagesDeleted,
        }
    }
}

impl FaultKind {
    /// The message for a token with a prefix, if the real one may tell of the machine: its paths, disks and memory.
    pub(crate) const fn concealed(self) -> Option<&'static str> {
        Some(match self {
            Self::Limited => {
                "refused: the broker is short of disk space or memory; try again later"
            }
            Self::Unavailable => "not done: the broker cannot do this now; try again later",
            Self::NotServed => "the queue is not served; use a token without a prefix to see why",
            Self::Unknown => "it is not known whether this was done",
            _ => return None,
        })
    }

    /// The code that programs go by.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Name => "INVALID_NAME",
            Self::Invalid => "INVALID_REQUEST",
            Self::NoQueue => "QUEUE_NOT_FOUND",
            Self::NoMessage => "MESSAGE_NOT_FOUND",
            Self::MessageInFlight => "MESSAGE_IN_FLIGHT",
            Self::NotEmpty => "QUEUE_NOT_EMPTY",
            Self::HasSubscriptions => "TOPIC_HAS_SUBSCRIPTIONS",
            Self::SubscriptionActive => "SUBSCRIPTION_ACTIVE",
            Self::MessagesDeleted => "MESSAGES_DELETED",
            Self::OtherSettings => "QUEUE_EXISTS",
            Self::OtherRevision => "REVISION_MISMATCH",
            Self::KeyReused => "IDEMPOTENCY_KEY_REUSED",
            Self::PayloadTooLarge => "PAYLOAD_TOO_LARGE",
            Self::HeadersTooLarge => "HEADERS_TOO_LARGE",
            Self::Limited => Limited::CODE,
            Self::Full => "QUEUE_FULL",
            Self::Unavailable => "ERR_UNAVAILABLE",
            Self::NotServed => "QUEUE_NOT_SERVED",
            Self::Unknown => "ERR_OUTCOME_UNKNOWN",
            Self::NoThrottle => "THROTTLE_NOT_FOUND",
            Self::ThrottleConflict => "THROTTLE_CONFLICT",
            Self::ThrottlesFull => "THROTTLES_FULL",
            Self::RateLimited => "rate_limited",
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_is_stated_once() {
        for cause in [Fault::Unknown("no answer".into()), Fault::NotServed("no answer".into())] {
            let said = cause.leaves_unknown("it has begun").to_string();
            assert_eq!(said, "it is not known whether this was done: it has begun: no answer");
        }
    }

    #[test]
    fn a_fault_names_its_queue_as_it_is_called() {
        let queue = QueueName::new("orders/eu").unwrap();
        let full = Full {
            queue: queue.clone(),
            limit: "max_queue_depth",
            depth: 2,
            max: 2,
            retry_after: Duration::from_secs(5),
        };
        let faults = [
            Fault::NoQueue(queue.clone()),
            Fault::NoMessage { queue: queue.clone(), seq: Seq(1) },
            Fault::MessageInFlight { queue: queue.clone(), seq: Seq(1), why: "a consumer has it" },
            Fault::OtherSettings { queue: queue.clone(), revision: 1 },
            Fault::OtherRevision { queue: queue.clone(), revision: 1 },
            Fault::LargerThanQueue { queue, len: 2, max: 1 },
            Fault::Full(Box::new(full)),
        ];
        for fault in faults {
            let said = fault.to_string();
            assert!(said.contains("queue \"orders/eu\""), "{said}");
        }
    }
}
