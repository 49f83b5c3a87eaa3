//! Where a subscription starts, and its replays.

use super::{Purpose, Sink, search};
use crate::api::{Fault, Position, QueueId, Replayed};
use crate::audit::{Action, counted};
use crate::event::Place;
use crate::owner::command::ReplyTo;
use crate::owner::deliver::Deliveries;
use crate::owner::load::share_log;
use crate::owner::shard::{Retained, Shard};
use crate::reserve::Class;
use crate::state::backlog_growth;
use crate::state::pages::Summary;
use crate::state::position::{Boundary, Move, TOPIC_BAND};
use plimsoll::Offset;

/// Answers when a subscription's start is durable.
pub(crate) fn start(shard: &mut Shard<impl Sink>, queue: QueueId, answer: ReplyTo<()>) {
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue)) else {
        return drop(answer.send(Err(shard.no_queue(queue))));
    };
    let Some(settings) =
        runtime.meta.settings.subscription.as_ref().filter(|_| !state.is_positioned())
    else {
        return shard.answer_when_durable(answer, Ok(()));
    };
    let position = match settings.start {
        // Its start may have been lost to a crash or to damage, with a backlog behind it.
        Position::Latest if !runtime.is_newly_declared => Position::Time(runtime.meta.created_ms),
        position => position,
    };
    search(shard, queue, Purpose::Start(answer), move |retained| retained.locate(position));
}

pub(super) fn started(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    at: Boundary,
    answer: ReplyTo<()>,
) {
    if shard.state.queue(queue).is_some_and(|state| !state.is_positioned()) {
        shard.reposition(queue, Move::Pass(Offset::ZERO), at);
        share_log(&mut shard.state, &mut shard.queues, queue);
    }
    shard.answer_when_durable(answer, Ok(()));
}

/// The messages of its topic, if a subscription can be replayed now.
fn check_replay(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    from: Position,
) -> Result<Retained, Fault> {
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue)) else {
        return Err(shard.no_queue(queue));
    };
    let no_subscription = || Fault::Invalid("only a subscription can be replayed".into());
    let retained = shard.retained(runtime.topic.ok_or_else(no_subscription)?)?;
    Err(if retained.lacks(from) {
        Fault::MessagesDeleted(retained.first.next_id())
    } else if !state.paused() || !state.is_positioned() {
        Fault::SubscriptionActive("this one is not paused")
    } else if state.counts().in_flight > 0 {
        Fault::SubscriptionActive("workers still have messages of this one")
    } else if state.transfer().is_some() {
        Fault::SubscriptionActive("dead messages of this one are moving to another queue")
    } else {
        return Ok(retained);
    })
}

/// Searches the boundary. [`replay`] follows when the pages of dead messages around it are open.
pub(crate) fn begin_replay(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    from: Position,
    answer: ReplyTo<Replayed>,
) {
    match check_replay(shard, queue, from) {
        Ok(_) => search(shard, queue, Purpose::Replay(from, answer), move |retained| {
            retained.locate(from)
        }),
        Err(fault) => drop(answer.send(Err(fault))),
    }
}

pub(crate) fn replay(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    (from, at): (Position, Boundary),
    answer: ReplyTo<Replayed>,
) {
    let checked = check_replay(shard, queue, from).and_then(|retained| {
        // Only `earliest` can have moved without an error.
        let at = if at.offset < retained.first.offset { retained.first } else { at };
        let count = retained.end.0.saturating_sub(at.offset.0);
        let growth =
            shard.state.queue(queue).map_or(0, |state| backlog_growth(state.settings(), count));
        shard.admit(Class::NewWork, growth).map(|()| (at, count))
    });
    let (at, replayed) = match checked {
        Ok(checked) => checked,
        Err(fault) => return drop(answer.send(Err(fault))),
    };
    // The dead messages before the boundary stay, so they leave the pages that go.
    let first = Place { band: TOPIC_BAND, offset: at.offset };
    let is_split = |page: &&Summary| page.from(first).is_some_and(|all| *all.start() < at.offset.0);
    let pages = shard.state.queue(queue).into_iter().flat_map(|state| state.pages().iter());
    for page in Vec::from_iter(pages.filter(is_split).map(Summary::at)) {
        shard.recall_page((queue, page));
    }
    shard.reposition(queue, Move::Replay, at);
    deliveries.forget_all_reads(shard, queue);
    let audited = shard.audited(queue);
    shard.journal.when_durable(Box::new(move |durable| {
        if durable.is_ok() {
            audited(Action::Replay, &format!("{} from {from}", counted(replayed, "message")));
        }
        let _ = answer.send(durable.map(|()| Replayed { replayed }));
    }));
}
