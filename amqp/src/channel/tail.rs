//! Where a consumer of a stream is in its topic's log. The broker stores nothing of that, and reads nothing ahead.

use super::source::UNREAD_MAX;
use crate::arguments::{AN_AGE, STREAM_OFFSET, age_ms};
use crate::exception::{Exception, PRECONDITION};
use crate::link::Link;
use crate::queues::Queues;
use crate::wire::Field;
use plimsoll_broker_core::api::{FaultKind, LOG_PAGE_MAX, LogPage, Position, Seq, StoredMessage};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{Error, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// About the memory of a delivery that is not settled.
pub(super) const DELIVERY: u64 = 256;

#[derive(Clone, Copy)]
pub(super) struct Tail {
    from: Position,
    /// Its last read got all that it asked for, without waiting.
    is_behind: bool,
}

/// What one read has got.
pub(super) struct Page {
    log: LogPage,
    is_behind: bool,
    _turn: Option<OwnedSemaphorePermit>,
}

/// Ids begin with 1, and RabbitMQ's offsets with 0.
pub(super) fn offset(id: Seq) -> i64 {
    id.0.saturating_sub(1).try_into().unwrap_or(i64::MAX)
}

/// Where to go on, if a read has failed because its messages are deleted.
fn first_left(error: &Error) -> Option<Seq> {
    let is_deleted = error.kind == ErrorKind::Fault(FaultKind::MessagesDeleted);
    error.details.as_ref().filter(|_| is_deleted)?["first_id"].as_str()?.parse().ok()
}

/// The id at which a position is now.
async fn locate(queues: &Queues, stream: &QueueName, position: Position) -> Result<Seq, Error> {
    // A tenant's rate must not refuse the consumer; its reads pay.
    let read = queues.own.read_log(stream, position, Duration::ZERO, 1).await;
    match read.and_then(|charged| charged.result) {
        Ok(page) => Ok(page.messages.first().map_or(page.next, |first| first.seq)),
        Err(error) => first_left(&error).ok_or(error),
    }
}

impl Tail {
    /// What is published after this counts as after the start, also through a change of leader.
    pub(super) async fn start(
        queues: &Queues,
        stream: &QueueName,
        asked: Option<Field<'_>>,
    ) -> Result<Self, Exception> {
        let at = |from| Ok(Self { from, is_behind: false });
        let Some(asked) = asked.filter(|field| !field.json().is_null()) else {
            return at(Position::Id(locate(queues, stream, Position::Latest).await?));
        };
        let position = match (asked.as_text(), asked.as_timestamp(), asked.json().as_i64()) {
            (_, Some(seconds), _) => Position::Time(seconds.saturating_mul(1_000)),
            (Some("first"), ..) | (.., Some(..0)) => return at(Position::Earliest),
            (.., Some(offset)) => return at(Position::Id(Seq(offset.unsigned_abs() + 1))),
            (Some("next"), ..) => Position::Latest,
            (Some("last"), ..) => {
                let Seq(next) = locate(queues, stream, Position::Latest).await?;
                Position::Id(Seq(next.saturating_sub(1)))
            }
            (text, ..) => {
                let age = text.and_then(age_ms).ok_or_else(|| {
                    PRECONDITION.because(format_args!(
                        "{STREAM_OFFSET}: expected first, last, next, a whole number, a timestamp, or {AN_AGE}"
                    ))
                })?;
                Position::Time(queues.service.wall_ms().saturating_sub(age))
            }
        };
        at(Position::Id(locate(queues, stream, position).await?))
    }

    /// One publish wakes all that wait, so those ask for one message. Whole pages are read in turns, and without waiting.
    pub(super) async fn read(
        self,
        link: &Link,
        stream: &QueueName,
        max: usize,
        mut wait: Duration,
    ) -> Result<Page, Error> {
        let (mut asked, mut _turn) = (1, None);
        if self.is_behind {
            (asked, wait) = (max.min(LOG_PAGE_MAX), Duration::ZERO);
            _turn = Arc::clone(&link.pages).acquire_owned().await.ok();
            // The pages before it may have used the room.
            link.output.below(UNREAD_MAX).await;
        }
        let begun_ms = link.queues.service.wall_ms();
        let read = link.caller.read_log(stream, self.from, wait, asked).await;
        let log = read.and_then(|charged| charged.result).or_else(|error| {
            let next = first_left(&error).ok_or(error)?;
            link.queues.service.note_stream_gap();
            if let Position::Id(wanted) = self.from {
                let (wanted, first) = (offset(wanted), offset(next));
                tracing::warn!(client = %link.client, %stream, wanted, first, "a consumer of a stream goes on after deleted messages");
            }
            Ok::<_, Error>(LogPage { messages: Vec::new(), next })
        })?;
        let is_behind =
            log.messages.get(asked - 1).is_some_and(|last| last.published_ms <= begun_ms);
        Ok(Page { log, is_behind, _turn })
    }
}

impl Page {
    pub(super) fn messages(&self) -> &[StoredMessage] {
        &self.log.messages
    }

    /// Where the consumer is when at most so many are delivered. The others are read again.
    pub(super) fn tail_after(&self, delivered: usize) -> Tail {
        let next = self.messages().get(delivered).map_or(self.log.next, |message| message.seq);
        Tail { from: Position::Id(next), is_behind: self.is_behind }
    }
}
