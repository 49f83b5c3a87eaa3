//! Topics: their retention, where their subscriptions start, replays, and reads without a subscription.
//!
//! Each begins with a search in the topic's log, which runs beside the owner. What it has found is checked again before it counts.

mod subscription;
mod tail;
mod trim;

pub(super) use subscription::{begin_replay, replay, start};
pub(super) use tail::read_log;
pub(super) use trim::purge;

use super::command::{Command, ReplyTo};
use super::deliver::{self, Deliveries};
use super::shard::{Mode, Retained, Shard};
use crate::api::{ByQueue, Fault, Position, Purged, QueueId, Replayed};
use crate::state::position::Boundary;
use plimsoll::error::ReadError;
use std::time::Duration;

/// Between two looks at all topics.
const ROUND: Duration = Duration::from_secs(1);

/// A search that has ended.
#[derive(Debug)]
pub(super) struct Done {
    queue: QueueId,
    purpose: Purpose,
    /// With the boundary after the next message, if there is one.
    found: Result<(Boundary, Option<Boundary>), Fault>,
}

#[derive(Debug)]
enum Purpose {
    Start(ReplyTo<()>),
    Replay(Position, ReplyTo<Replayed>),
    /// With `true`, it goes beyond the retention for lack of space.
    Trim(bool),
    Purge(ReplyTo<Purged>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: deliver::Sink + From<Box<Done>> {}

impl<D: deliver::Sink + From<Box<Done>>> Sink for D {}

#[derive(Debug, Default)]
pub(super) struct Topics {
    trimming: ByQueue<trim::Trimming>,
    round_at: Duration,
}

impl Topics {
    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.trimming.remove(&queue);
    }

    pub(super) fn tick(&mut self, shard: &mut Shard<impl Sink>, now: Duration) {
        if now < self.round_at || !shard.takes_commands() {
            return;
        }
        self.round_at = now + ROUND;
        for topic in Vec::from_iter(shard.topics.values().copied()) {
            // A crash may have come between a declaration and its start.
            let new = shard
                .subscriptions(topic)
                .filter(|(runtime, state)| runtime.is_readable() && !state.is_positioned());
            for subscription in Vec::from_iter(new.map(|(runtime, _)| runtime.meta.id)) {
                start(shard, subscription, tokio::sync::oneshot::channel().0);
            }
            self.trimming.entry(topic).or_default().look(shard, topic);
        }
    }

    /// Gives a command that is to be taken next.
    #[must_use]
    pub(super) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        Done { queue, purpose, mut found }: Done,
    ) -> Option<Command> {
        if !shard.queues.contains_key(&queue) {
            found = Err(shard.no_queue(queue));
        } else if shard.mode != Mode::Running {
            found = Err(Fault::Unavailable("the queue's shard is being loaded again".into()));
        }
        match (purpose, found) {
            (Purpose::Trim(shrinks), found) => {
                self.trimming.get_mut(&queue)?.found(shard, deliveries, queue, shrinks, found);
            }
            (Purpose::Start(answer), Ok((at, _))) => {
                subscription::started(shard, queue, at, answer)
            }
            (Purpose::Replay(from, answer), Ok((at, _))) => {
                return Some(Command::Replay(queue, from, at, answer));
            }
            (Purpose::Purge(answer), Ok((to, _))) => {
                trim::purged(shard, deliveries, queue, to, answer)
            }
            (Purpose::Start(answer), Err(fault)) => drop(answer.send(Err(fault))),
            (Purpose::Replay(_, answer), Err(fault)) => drop(answer.send(Err(fault))),
            (Purpose::Purge(answer), Err(fault)) => drop(answer.send(Err(fault))),
        }
        None
    }
}

/// Searches the log of a topic, or of a subscription's topic.
fn search(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    purpose: Purpose,
    find: impl FnOnce(Retained) -> Result<Boundary, ReadError> + Send + 'static,
) {
    let topic = shard.queues.get(&queue).and_then(|runtime| runtime.topic);
    let retained = shard.retained(topic.unwrap_or(queue));
    let work = shard.block(move || {
        let retained = retained?;
        let found = find(retained.clone()).map_err(unreadable)?;
        Ok((found, retained.after_first(found.offset).map_err(unreadable)?))
    });
    shard.spawn(async move {
        let found = work.await.unwrap_or_else(|| Err(unreadable("no thread has read it")));
        Box::new(Done { queue, purpose, found })
    });
}

fn unreadable(error: impl std::fmt::Display) -> Fault {
    Fault::Unavailable(format!("the topic's log cannot be read: {error}").into())
}
