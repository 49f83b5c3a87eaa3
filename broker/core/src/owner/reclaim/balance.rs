//! Keeps the files of a queue whose balance is wrong, until an operator says what to do with them.

use super::{Done, Sink};
use crate::api::{Balance, Fault, QueueId, Reconcile};
use crate::audit::{Action, counted};
use crate::event::Entry;
use crate::owner::command::ReplyTo;
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Mode, Shard, Sources};
use crate::state::balance::{KIND, Reconciled};
use plimsoll::error::ReadError;

/// A redelivery whose records were read.
#[derive(Debug)]
pub(crate) struct Redelivery {
    queue: QueueId,
    read: Result<(), Fault>,
    answer: ReplyTo<Balance>,
}

/// Checks a queue's balance, and raises or ends its alert. Says how many messages are missing.
pub(super) fn check(shard: &mut Shard<impl Sink>, queue: QueueId) -> i64 {
    let missing = shard.state.queue_mut(queue).map_or(0, |mut state| state.check_balance());
    // No event says that messages are missing. This asks for a snapshot, so that a start and `verify` know it too.
    shard.funds.is_reduced |=
        shard.shared.registry.report_missing(queue, missing, shard.time.wall_ms());
    missing
}

/// Ends a wrong balance. A right one stays as it is, so the command is safe to repeat.
pub(crate) fn reconcile(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    action: Reconcile,
    answer: ReplyTo<Balance>,
) {
    if action == Reconcile::Redeliver
        && check(shard, queue) != 0
        && let (Some(state), Some(sources)) = (shard.state.queue(queue), shard.sources(queue))
    {
        let suspect = state.plan_redelivery();
        let work = shard.block(move || read_through(&sources, &suspect).map_err(unreadable));
        return shard.spawn(async move {
            let read = work.await.unwrap_or(Err(Fault::Unavailable("no thread".into())));
            Done::Redelivery(Box::new(Redelivery { queue, read, answer }))
        });
    }
    finish(shard, deliveries, queue, action, answer);
}

/// A damaged record would stop the whole queue once the cursor is before it again. Blocks.
fn read_through(sources: &Sources, Reconciled(ranges): &Reconciled) -> Result<(), ReadError> {
    for (band, range) in ranges {
        let Some(log) = sources.log(*band).filter(|_| !range.is_empty()) else { continue };
        let mut reader = log.read_past_gap(range.start.max(log.head()))?;
        while reader.position() < range.end && reader.next_with(|_, _, _| ())?.is_some() {}
    }
    Ok(())
}

fn unreadable(error: ReadError) -> Fault {
    tracing::error!(%error, "missing messages cannot be delivered again");
    let why = "a record in the kept files cannot be read, so nothing was changed: release the missing messages, or first \
               restore the file from a copy";
    Fault::Invalid(why.into())
}

pub(super) fn redeliver(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    done: Redelivery,
) {
    let Redelivery { queue, read, answer } = done;
    let is_loading = Fault::Unavailable("the queue's shard is being loaded again".into());
    match read.and((shard.mode == Mode::Running).then_some(()).ok_or(is_loading)) {
        Ok(()) => finish(shard, deliveries, queue, Reconcile::Redeliver, answer),
        Err(fault) => drop(answer.send(Err(fault))),
    }
}

fn finish(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    action: Reconcile,
    answer: ReplyTo<Balance>,
) {
    if let Some(fault) = shard.queues.get(&queue).and_then(|runtime| runtime.unknown()) {
        return drop(answer.send(Err(fault)));
    }
    let missing = check(shard, queue);
    if missing != 0 {
        write(shard, queue, action, missing);
        deliveries.forget_all_reads(shard, queue);
        check(shard, queue);
    }
    let balance: Result<_, Fault> =
        shard.state.queue(queue).map(|state| state.balance()).ok_or_else(|| shard.no_queue(queue));
    shard.answer_when_durable(answer, balance);
}

fn write(shard: &mut Shard<impl Sink>, queue: QueueId, action: Reconcile, missing: i64) {
    let (Some(runtime), Some(mut state)) = (shard.queues.get(&queue), shard.state.queue_mut(queue))
    else {
        return;
    };
    let (mut event, done) = match action {
        Reconcile::Redeliver => (state.plan_redelivery(), "delivered again"),
        Reconcile::Release => (Reconciled::default(), "released"),
    };
    for (band, range) in &mut event.0 {
        let head = runtime.lanes.get(band).and_then(|lane| Some(lane.open()?.head()));
        range.start = range.start.max(head.unwrap_or(range.end));
    }
    state.reconcile(&event);
    drop(state);
    let mut rest = Vec::new();
    event.encode(&mut rest);
    let detail = format!("{} {done}", counted(missing.unsigned_abs(), "missing message"));
    let audited = shard.audited(queue);
    let then = move |durable: Result<_, Fault>| {
        if durable.is_ok() {
            audited(Action::Reconcile, &detail);
        }
    };
    shard.journal.push(&Entry::Newer { kind: KIND, queue, rest }, Some(Box::new(then)));
    if action == Reconcile::Redeliver {
        // Only a load reads the delays and the keys of messages that had left.
        shard.reload_after = Some(shard.journal.pushed());
    }
    shard.touch(queue);
}
