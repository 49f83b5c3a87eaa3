//! Keeps the files of a queue whose balance is wrong, until an operator says what to do with them.

use super::Sink;
use crate::api::{Balance, Fault, QueueId, Reconcile};
use crate::audit::{Action, counted};
use crate::event::Entry;
use crate::owner::command::ReplyTo;
use crate::owner::deliver::Deliveries;
use crate::owner::shard::Shard;
use crate::state::balance::{KIND, Reconciled};

/// Checks a queue's balance, and raises or ends its alert. Says how many messages are missing.
pub(super) fn check(shard: &mut Shard<impl Sink>, queue: QueueId) -> i64 {
    let missing = shard.state.queue_mut(queue).map_or(0, |mut state| state.check_balance());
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
        let head = runtime.lanes.get(band).and_then(|lane| Some(lane.own()?.head()));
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
    match action {
        // Only a load reads the delays and the keys of messages that had left.
        Reconcile::Redeliver => shard.reload_after = Some(shard.journal.pushed()),
        // A replay may not miss the same messages, so this asks for a snapshot.
        Reconcile::Release => shard.funds.is_reduced = true,
    }
    shard.touch(queue);
}
