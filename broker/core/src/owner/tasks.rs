//! The operations that are [tasks](Task). Each says here which queue it works on, what it may take of the reserve, and what it does.

use super::command::{
    Batch, Command, Credit, Cut, Expected, Leased, Pin, Records, ReplyTo, Report, Saved, Startable,
    Task,
};
use super::deliver::{self, FollowUp};
use super::shard::{Damaged, Runtime};
use super::{Owner, backup, observe, publish, reclaim, topic};
use crate::api::{
    ActiveThrottle, Balance, Consumer, Declaration, Explained, HeldRows, Hold, HoldKeys, Ignored,
    LogPage, Paused, Position, QueueId, QueueThrottles, QueueView, Reconcile, Replayed, Running,
    Seq, Settled, StoredMessage, Worker,
};
use crate::dedup::Publisher;
use crate::event::{BucketId, Place};
use crate::name::ConsumerName;
use crate::reserve::Class;
use crate::throttle::Counts;
use plimsoll::{NewRecord, Offset};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// `queue` is None if it only looks at what the owner knows: that works for a queue that is not served, too.
fn task_of_class<T: Send + 'static>(
    class: Class,
    queue: Option<QueueId>,
    answer: ReplyTo<T>,
    work: impl FnOnce(&mut Owner, ReplyTo<T>) + Send + Sync + 'static,
) -> Command {
    Command::Task(Task {
        queue,
        class,
        run: Box::new(|owner| match owner {
            Ok(owner) => work(owner.downcast_mut().expect("only an owner runs tasks"), answer),
            Err(fault) => drop(answer.send(Err(fault.clone()))),
        }),
    })
}

/// One that frees space, or writes nothing.
fn task<T: Send + 'static>(
    queue: Option<QueueId>,
    answer: ReplyTo<T>,
    work: impl FnOnce(&mut Owner, ReplyTo<T>) + Send + Sync + 'static,
) -> Command {
    task_of_class(Class::FreesSpace, queue, answer, work)
}

/// One that takes deliveries back, and is answered when that is durable.
fn undoing(
    queue: QueueId,
    answer: ReplyTo<()>,
    undo: impl FnOnce(&mut Owner) -> FollowUp + Send + Sync + 'static,
) -> Command {
    task(Some(queue), answer, |owner, answer| {
        let next = undo(owner);
        owner.shard.answer_when_durable(answer, Ok(()));
        owner.publishes.follow_up(&mut owner.shard, &mut owner.deliveries, next);
    })
}

impl Command {
    /// For each idempotency key, whether a publish with it would store nothing new.
    pub(crate) fn knows_keys(
        queue: QueueId,
        publisher: Publisher,
        keys: Vec<Option<String>>,
        answer: ReplyTo<Vec<bool>>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, .. }, answer| {
            drop(answer.send(Ok(publish::knows_keys(shard, queue, publisher, &keys))));
        })
    }

    /// It is admitted where it is known what it writes.
    pub(crate) fn hold_keys(
        queue: QueueId,
        publisher: Publisher,
        request: HoldKeys,
        answer: ReplyTo<HeldRows>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, .. }, answer| {
            let held = publish::hold_keys(shard, queue, publisher, &request);
            shard.answer_when_durable(answer, held);
        })
    }

    /// If the queue is empty, it takes no message for as long as the sender keeps the other end of `closing`.
    pub(crate) fn close_if_empty(
        queue: QueueId,
        ignored: Ignored,
        closing: Weak<()>,
        answer: ReplyTo<()>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, publishes, .. }, answer| {
            drop(answer.send(publishes.close_if_empty(shard, queue, ignored, closing)));
        })
    }

    /// For a damaged message that the scrub has met. Nobody waits for it.
    pub(crate) fn end_damaged(queue: QueueId, place: Place, record: NewRecord<'_>) -> Self {
        let damaged = Damaged::of(place, record.headers, record.payload);
        task(
            Some(queue),
            tokio::sync::oneshot::channel().0,
            move |Owner { shard, deliveries, .. }, _: ReplyTo<()>| {
                let Some(Damaged { item, headers }) = damaged else { return };
                let subscriptions = shard
                    .subscriptions(queue)
                    .filter(|(runtime, state)| runtime.is_readable() && state.is_positioned());
                for queue in
                    Vec::from_iter(subscriptions.map(|(runtime, _)| runtime.meta.id).chain([queue]))
                {
                    deliveries.end_early(shard, queue, Damaged { item, headers: headers.clone() });
                }
            },
        )
    }

    /// A nack with a hold.
    pub(crate) fn hold(
        queue: QueueId,
        receipts: Vec<String>,
        hold: Hold,
        error: String,
        answer: ReplyTo<Vec<Settled>>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, publishes, deliveries, .. }, answer| {
            let next = deliveries.nack_and_hold(shard, queue, &receipts, hold, error, answer);
            publishes.follow_up(shard, deliveries, next);
        })
    }

    pub(crate) fn note_hold(
        queue: QueueId,
        error: String,
        time: Duration,
        answer: ReplyTo<()>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, deliveries, .. }, answer| {
            deliveries.note_hold(shard, queue, error, time);
            drop(answer.send(Ok(())));
        })
    }

    /// Also says which deliveries are cancelled.
    pub(crate) fn progress(
        queue: QueueId,
        reports: Vec<Report>,
        answer: ReplyTo<Vec<(Settled, bool)>>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, .. }, answer| {
            let results = deliver::note_progress(shard, queue, reports);
            shard.answer_when_durable(answer, results.ok_or_else(|| shard.no_queue(queue)));
        })
    }

    pub(crate) fn running(
        queue: QueueId,
        messages: Vec<Seq>,
        answer: ReplyTo<Vec<Running>>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, .. }, answer| {
            drop(answer.send(deliver::show_running(shard, queue, &messages)));
        })
    }

    /// So many messages, and at most so many bytes of each large payload.
    pub(crate) fn peek(
        queue: QueueId,
        max: (usize, Option<usize>),
        answer: ReplyTo<Vec<StoredMessage>>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, deliveries, .. }, answer| {
            observe::peek(shard, deliveries, queue, max, answer);
        })
    }

    pub(crate) fn reconcile(queue: QueueId, action: Reconcile, answer: ReplyTo<Balance>) -> Self {
        task(Some(queue), answer, move |Owner { shard, deliveries, .. }, answer| {
            reclaim::reconcile(shard, deliveries, queue, action, answer);
        })
    }

    pub(crate) fn pause(queue: QueueId, is_paused: bool, answer: ReplyTo<Paused>) -> Self {
        task_of_class(Class::Bookkeeping, Some(queue), answer, move |owner, answer| {
            if is_paused && let Err(fault) = owner.shard.refuse_topic(queue, "pause") {
                return drop(answer.send(Err(fault)));
            }
            let next = deliver::pause(&mut owner.shard, queue, is_paused, answer);
            owner.publishes.follow_up(&mut owner.shard, &mut owner.deliveries, next);
        })
    }

    pub(crate) fn delete_finished(queue: QueueId, seq: Seq, answer: ReplyTo<()>) -> Self {
        task_of_class(Class::Bookkeeping, Some(queue), answer, move |owner, answer| {
            owner.shard.delete_finished(queue, seq, answer);
        })
    }

    /// Answered when all that was done before is durable.
    pub(crate) fn when_durable(queue: QueueId, answer: ReplyTo<()>) -> Self {
        task(Some(queue), answer, |owner, answer| owner.shard.answer_when_durable(answer, Ok(())))
    }

    /// Undoes the deliveries of a stream with these numbers.
    pub(crate) fn take_back(
        queue: QueueId,
        credit: Arc<Credit>,
        numbers: Range<u64>,
        answer: ReplyTo<()>,
    ) -> Self {
        undoing(queue, answer, move |Owner { shard, deliveries, .. }| {
            deliveries.take_back(shard, queue, &credit, &numbers)
        })
    }

    /// Deliveries that another node, or an earlier leader, has not passed on.
    pub(crate) fn undo(leased: Leased, answer: ReplyTo<()>) -> Self {
        undoing(leased.queue, answer, |Owner { shard, deliveries, .. }| {
            deliveries.undo(shard, leased)
        })
    }

    /// A consumer's deliveries, except those with these receipts.
    pub(crate) fn undo_others(
        queue: QueueId,
        consumer: ConsumerName,
        receipts: Vec<String>,
        answer: ReplyTo<()>,
    ) -> Self {
        undoing(queue, answer, move |Owner { shard, deliveries, .. }| {
            deliveries.undo_others(shard, queue, &consumer, &receipts)
        })
    }

    pub(crate) fn show(queue: QueueId, answer: ReplyTo<(QueueView, Balance)>) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            observe::show(shard, deliveries, queue, answer);
        })
    }

    pub(crate) fn explain(queue: QueueId, answer: ReplyTo<Explained>) -> Self {
        task(None, answer, move |Owner { shard, publishes, deliveries, .. }, answer| {
            observe::explain(shard, publishes, deliveries, queue, answer);
        })
    }

    pub(crate) fn consumers(queue: QueueId, answer: ReplyTo<Vec<Consumer>>) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            deliveries.consumers(shard, queue, answer)
        })
    }

    /// Of those of these queues that the shard has.
    pub(crate) fn workers(queues: Arc<[QueueId]>, answer: ReplyTo<Vec<Worker>>) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            drop(answer.send(Ok(deliveries.workers(shard, &queues))));
        })
    }

    /// Of those of these queues that the shard serves.
    pub(crate) fn startable(queues: Arc<[QueueId]>, answer: ReplyTo<Vec<Startable>>) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            let is_served = |runtime: &Runtime| runtime.newer.is_none() && !runtime.is_restoring();
            let mut own = queues.to_vec();
            own.retain(|queue| shard.queues.get(queue).is_some_and(is_served));
            let counts = own.into_iter().map(|queue| deliveries.startable(shard, queue));
            drop(answer.send(Ok(counts.collect())));
        })
    }

    pub(crate) fn survey(answer: ReplyTo<()>) -> Self {
        task(None, answer, |Owner { shard, observer, publishes, deliveries, .. }, answer| {
            observer.begin_survey(shard, publishes, deliveries, answer);
        })
    }

    pub(crate) fn needed_bytes(answer: ReplyTo<u64>) -> Self {
        task(None, answer, |Owner { shard, .. }, answer| {
            // The state lacks the backlog of a queue whose logs are not open.
            let is_known = shard.queues.values().all(|queue| queue.unreadable.is_none());
            drop(answer.send(Ok(if is_known { shard.state.needed_bytes() } else { u64::MAX })));
        })
    }

    /// The arrivals whose sender may have forgotten them, by number.
    pub(crate) fn overdue(answer: ReplyTo<Vec<(Offset, Expected)>>) -> Self {
        task(None, answer, |Owner { shard, dead_letters, .. }, answer| {
            drop(answer.send(Ok(dead_letters.overdue_arrivals(shard))));
        })
    }
}

/// Topics.
impl Command {
    /// Answered when the start of a subscription is durable.
    pub(crate) fn await_start(queue: QueueId, answer: ReplyTo<()>) -> Self {
        task(Some(queue), answer, move |owner, answer| {
            topic::start(&mut owner.shard, queue, answer)
        })
    }

    /// It is admitted where its backlog is known.
    pub(crate) fn replay(queue: QueueId, from: Position, answer: ReplyTo<Replayed>) -> Self {
        task(Some(queue), answer, move |owner, answer| {
            topic::begin_replay(&mut owner.shard, queue, from, answer);
        })
    }

    /// The receiver ends when there may be more.
    pub(crate) fn read_log(
        queue: QueueId,
        wanted: (Position, usize),
        answer: ReplyTo<(LogPage, tokio::sync::watch::Receiver<()>)>,
    ) -> Self {
        task(Some(queue), answer, move |owner, answer| {
            topic::read_log(&mut owner.shard, queue, wanted, answer);
        })
    }
}

/// Throttles.
impl Command {
    /// It is admitted where it is known what it writes.
    pub(crate) fn declare_throttles(
        queue: QueueId,
        declaration: Declaration,
        answer: ReplyTo<Vec<ActiveThrottle>>,
    ) -> Self {
        task(Some(queue), answer, move |Owner { shard, publishes, deliveries, .. }, answer| {
            if !shard.queues.contains_key(&queue) {
                return drop(answer.send(Err(shard.no_queue(queue))));
            }
            let declared = shard
                .refuse_topic(queue, "declare throttles on")
                .and_then(|()| deliveries.declare_set(shard, queue, &declaration));
            let active = shard.shared.grantor.ledger().of_queue(queue);
            shard.answer_when_durable(answer, declared.map(|()| active));
            publishes.dispatch(shard, deliveries, queue);
        })
    }

    pub(crate) fn throttles(queue: QueueId, answer: ReplyTo<QueueThrottles>) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            let view =
                shard.queues.contains_key(&queue).then(|| deliveries.throttles_view(shard, queue));
            drop(answer.send(view.ok_or_else(|| shard.no_queue(queue))));
        })
    }

    /// The lender has answered for these queues.
    pub(crate) fn leased(queues: Vec<QueueId>) -> Self {
        let (unheard, _) = tokio::sync::oneshot::channel();
        task::<()>(None, unheard, |Owner { shard, publishes, deliveries, .. }, _| {
            for queue in queues {
                publishes.dispatch(shard, deliveries, queue);
                deliveries.end_waits(shard, queue, shard.time.elapsed());
            }
        })
    }

    /// What counts under a throttle, from a bucket on; with a term, for the lender of that term.
    pub(crate) fn counts(
        name: String,
        from: u64,
        term: Option<u64>,
        answer: ReplyTo<Counts>,
    ) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            let counts = deliveries.counts(shard, &name, from, term);
            shard.answer_when_durable(answer, counts);
        })
    }

    pub(crate) fn replace_hold(bucket: BucketId, time: Duration, answer: ReplyTo<()>) -> Self {
        task_of_class(Class::Bookkeeping, None, answer, move |owner, answer| {
            let held = owner.deliveries.replace_hold(&mut owner.shard, bucket, time);
            owner.shard.answer_when_durable(answer, held);
        })
    }
}

/// Backups.
impl Command {
    /// Copies the queue's state, and frees nothing that it names or that comes later. Answered when that state is durable.
    pub(crate) fn pin(queue: QueueId, pin: Arc<Pin>, answer: ReplyTo<Box<Cut>>) -> Self {
        task(None, answer, move |Owner { shard, .. }, answer| {
            let cut = backup::pin(shard, queue, &pin);
            shard.answer_when_durable(answer, cut);
        })
    }

    /// Adds to that copy where the queue's logs end.
    pub(crate) fn cut(queue: QueueId, cut: Box<Cut>, answer: ReplyTo<Saved>) -> Self {
        task(None, answer, move |owner, answer| {
            drop(answer.send(backup::cut(&owner.shard, queue, *cut)))
        })
    }

    /// Gives the logs, for a cut that an earlier leader has made.
    pub(crate) fn open_logs(queue: QueueId, answer: ReplyTo<Arc<dyn Records>>) -> Self {
        task(None, answer, move |owner, answer| {
            drop(answer.send(backup::open(&owner.shard, queue)))
        })
    }

    /// Stores a part of the backup with this name. Answered with `false` while its log cannot take it yet.
    pub(crate) fn restore(
        queue: QueueId,
        name: String,
        batch: Batch,
        answer: ReplyTo<bool>,
    ) -> Self {
        task(None, answer, move |Owner { shard, deliveries, .. }, answer| {
            backup::store(shard, deliveries, queue, &name, batch, answer);
        })
    }
}
