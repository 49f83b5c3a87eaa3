//! The operations on one queue or throttle that take and return plain data.
//!
//! Each line of the table becomes a method of [`Caller`] that checks and forwards, and a method of the RPC. On the leader, the method of
//! the same name of [`Local`](super::caller::Local) does the work, or the method of [`Broker`](crate::broker::Broker) behind `=>`. Nodes
//! of two versions call each other, so the arguments of a line stay, and so does its name in the RPC. `as` gives that where it differs.

use super::forward::{Effect, LACKS_OPERATION, Target};
use super::serve::unless_deposed;
use super::tries::Tries;
use super::{Caller, Charged, Error, IfMatch, Operation, Purge, QueueReport, Redrive};
use crate::api::{
    ActiveThrottle, Balance, BucketView, Cancelled, Consumer, DeadFilter, DeadGroups, DeadMessages,
    DeadPage, Declaration, Declared, Deleted, Explained, Found, HeldRows, HoldKeys, HoldScope,
    Ignored, LogPage, MessageView, Moved, PAYLOAD_CEILING, Paused, Position, Purged, QueueSettings,
    Reconcile, Replayed, RunNow, Running, ScheduleDefinition, ScheduleSelection, ScheduleView,
    Search, Seq, Settle, Settled, Settlement, StoredMessage, ThrottleView, Trace, Verb,
};
use crate::broker::{QueueHistory, RestorePart, Standing};
use crate::name::{ConsumerName, QueueName};
use crate::rpc::Packet;
use crate::task::on_other_thread;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use serde_json::Value;
use std::io;
use std::time::Duration;

/// Whether a reply can have a large message, whose JSON would hold up all other requests.
macro_rules! has_payloads {
    ($method:ident) => {
        const {
            matches!(
                stringify!($method).as_bytes(),
                b"peek" | b"read_log" | b"peek_dead" | b"message"
            )
        }
    };
}

/// The second argument of a call that waits says for how long.
macro_rules! deduct_wait {
    (Wait, $tries:ident, $arguments:ident) => {
        $tries.deduct_wait(&mut $arguments.1)
    };
    ($effect:ident, $tries:ident, $arguments:ident) => {};
}

macro_rules! on_leader {
    ($caller:ident, $name:ident, $method:ident($($argument:ident),*)) => {
        $caller.local($name).$method($($argument),*)
    };
    ($caller:ident, $name:ident, $method:ident($($argument:ident),*), $of_broker:ident) => {
        $caller.broker().$of_broker($name, $($argument),*).map_err(Error::from)
    };
}

macro_rules! calls {
    ($($(#[$doc:meta])* $operation:ident, $effect:ident, $target:ident: $visible:vis fn $method:ident $(as $rpc:ident)? ($($argument:ident: $type:ty),*) -> $result:ty $(=> $of_broker:ident)?;)+) => {
        // The futures are boxed, so that their code is compiled once, and not again for each protocol.
        impl Caller {$(
            $(#[$doc])*
            $visible fn $method<'a>(&'a self, name: &'a QueueName, $($argument: $type),*) -> BoxFuture<'a, Result<$result, Error>> {
                Box::pin(async move {
                    self.check(Operation::$operation, Some(name))?;
                    let mut tries = Tries::new(self, Target::$target(name), Effect::$effect);
                    let mut arguments = ($($argument,)*);
                    loop {
                        let (spare, mut forwarded) = (tries.spare(&arguments), Ok(None));
                        if !self.is_local(tries.target) {
                            let method = [$(stringify!($rpc),)? stringify!($method)][0];
                            forwarded = tries.forward(method, &|packet| packet.push_json(&arguments)).await;
                        }
                        let result = match forwarded {
                            Ok(Some(mut reply)) if has_payloads!($method) && reply.packet.size() > PAYLOAD_CEILING => {
                                on_other_thread(move || reply.result(Packet::take_json)).await
                            }
                            Ok(Some(mut reply)) => reply.result(Packet::take_json),
                            Ok(None) if planted!("calls_hang") => std::future::pending().await,
                            Ok(None) => {
                                let ($($argument,)*) = arguments;
                                self.actor().does(on_leader!(self, name, $method($($argument),*) $(, $of_broker)?)).await.map_err(|error| self.present(error))
                            }
                            Err(error) => Err(error),
                        };
                        let (Err(error), Some(spare)) = (&result, spare) else { return result };
                        arguments = spare;
                        deduct_wait!($effect, tries, arguments);
                        if !tries.again_after(error).await {
                            return result;
                        }
                    }
                })
            }
        )+}

        #[cfg(test)]
        pub(super) const NAMES: &[&str] = &[$([$(stringify!($rpc),)? stringify!($method)][0],)+];

        /// Does a call that another node has forwarded. Fails before it begins if the call cannot be read.
        pub(super) async fn serve(
            caller: &Caller,
            method: &[u8],
            name: &QueueName,
            mut packet: Packet,
        ) -> io::Result<Packet> {
            // Nodes of format 3 have two names for it.
            let method = if method == b"search_strictly" { b"search" } else { method };
            $(if method == [$(stringify!($rpc),)? stringify!($method)][0].as_bytes() {
                let ($($argument,)*) = packet.take_json()?;
                let result = unless_deposed(caller.$method(name, $($argument),*).await)?;
                if has_payloads!($method) {
                    return Ok(on_other_thread(move || Packet::keeping(result)).await);
                }
                return Ok(Packet::of(&result));
            })+
            Err(io::Error::other(LACKS_OPERATION))
        }
    };
}

calls! {
    /// Declares a queue, and returns its settings. `named` are the settings that the client has given, with inner ones as in `topic/retention_ms`.
    Declare, Write, Queue: pub fn declare(settings: QueueSettings, named: Vec<String>, wanted: Option<IfMatch>) -> (QueueSettings, Declared);
    /// Changes a queue's settings by a JSON merge patch, and returns them.
    ManageQueue, Write, Queue: pub fn change(patch: Value, wanted: Option<IfMatch>) -> (QueueSettings, Declared);
    /// All that can be seen of a queue.
    ShowQueues, Read, Queue: pub fn show() -> QueueReport;
    /// Fails unless a queue has one of these revisions.
    ShowQueues, Read, Queue: pub fn check_revision(wanted: IfMatch) -> ();
    /// Deletes a queue. Also says whether it is known what the queue held.
    ManageQueue, Write, Queue: pub fn delete(wanted: Option<IfMatch>) -> (Deleted, bool);
    /// Deletes a queue if it holds no messages but those that are ignored. None can arrive in between.
    ManageQueue, Write, Queue: pub fn delete_if_empty(wanted: Option<IfMatch>, ignored: Ignored) -> (Deleted, bool);
    /// Stops delivery, or lets it go on.
    ManageQueue, Write, Queue: pub fn pause(is_paused: bool) -> Paused => pause;
    /// Delivers the missing messages of a queue again, or releases them.
    ManageQueue, Write, Queue: pub fn reconcile(action: Reconcile) -> Balance => reconcile;
    /// A part of [`Caller::declare`].
    Declare, Read, Queue: pub(super) fn await_start() -> () => await_start;
    /// Makes all messages from a position on new for a paused subscription. It needs the right `consume` too.
    ManageQueue, Write, Queue: pub fn replay(from: Position) -> Replayed;
    /// Messages of a topic from a position on. Waits at most so long for the first.
    Consume, Wait, Queue: pub fn read_log(from: Position, wait: Duration, max: usize) -> Charged<LogPage>;
    /// Why publishers and receivers wait.
    ShowQueues, Read, Queue: pub fn explain() -> Explained;
    /// Who received lately.
    Monitor, Read, Queue: pub fn consumers() -> Vec<Consumer> => consumers;
    /// A part of [`Caller::finished`].
    Monitor, Read, Queue: pub(super) fn finished_in(before: u64, max: usize) -> Vec<(u64, QueueName, super::Outcome)>;
    /// The last day or the last ten minutes of a queue, and when its history began.
    ShowQueues, Read, Queue: pub fn queue_history as queue_history_of(is_day: bool) -> (QueueHistory, u64);
    /// Counts a webhook against its rate. The leader does, so that the rate holds over all nodes.
    Publish, Read, Queue: pub(super) fn take_webhook_turn() -> ();
    /// Keeps idempotency keys until they are released.
    Publish, Write, Queue: pub fn hold_keys(request: HoldKeys) -> HeldRows;

    /// Ready messages in the order of delivery, without leasing them.
    Consume, Read, Queue: pub fn peek(max: usize) -> Charged<Vec<StoredMessage>>;
    /// Dead messages without their payloads. With a filter, also how many match it.
    ListDead, Read, Queue: pub fn dead(filter: Option<DeadFilter>, after: Option<Seq>, max: usize) -> Charged<(DeadPage, Option<u64>)>;
    /// Dead messages with their payloads.
    Consume, Read, Queue: pub fn peek_dead(after: Option<Seq>, max: usize) -> Charged<DeadMessages>;
    /// One message, and where it stands.
    Consume, Read, Queue: pub fn message(seq: Seq) -> MessageView;
    /// One step of a list or a search. What messages hold is searched and shown only with the right `consume`.
    ListDead, Read, Queue: pub fn search(search: Search) -> Charged<Found>;
    /// Dead messages by error.
    ListDead, Read, Queue: pub fn dead_groups() -> Charged<DeadGroups>;
    /// The stack trace that this queue keeps of a message. [`Caller::trace`] also follows a dead letter to where it died.
    Consume, Read, Queue: pub(super) fn own_trace(seq: Seq) -> Trace => trace;
    /// Makes a delayed or retrying message ready.
    Manage, Write, Queue: pub fn run_now(seq: Seq) -> RunNow;
    /// What became of a message. Waits for it to finish, at most so long.
    Outcome, Wait, Queue: pub fn outcome(seq: Seq, wait: Duration) -> Standing;
    /// Deletes one message that is not in flight.
    Manage, Write, Queue: pub fn cancel(seq: Seq) -> Cancelled;
    /// Deletes the outcome, the result and the stack trace of a finished message.
    Manage, Write, Queue: pub fn delete_finished(seq: Seq) -> ();
    /// A part of [`Caller::cancel_running`].
    Manage, Write, Queue: pub(super) fn cancel_or_mark(seq: Seq) -> Cancelled;
    /// What is known of a message in flight beside its lease.
    Outcome, Read, Queue: pub fn running as show_running(seq: Seq) -> Running;
    /// The error of the last failed attempt of a message that has not finished.
    Outcome, Read, Queue: pub fn last_error as show_error(seq: Seq) -> Option<String>;
    /// Makes dead messages ready again, in the queue `to` if one is named.
    ManageQueue, Write, Queue: pub fn redrive(which: Redrive, to: Option<QueueName>) -> Moved;
    /// Deletes messages.
    ManageQueue, Write, Queue: pub fn purge(which: Purge) -> Purged;
    /// Stores records of a backup in a queue that [`Caller::restore`] has declared.
    Administer, Write, Queue: pub(super) fn restore_part(part: RestorePart) -> ();

    /// A part of [`Caller::settle`].
    Consume, Settle, Queue: pub(super) fn settle_at_once(request: Settle) -> Settlement => settle;
    /// A part of [`Caller::return_lost_deliveries`].
    Consume, Write, Queue: pub(super) fn undo_others(consumer: ConsumerName, receipts: Vec<String>) -> () => undo_others;
    /// Ends a subscription, and says whether there was one. With `keep`, only so many of its deliveries stay leased.
    Consume, Settle, Queue: pub fn end_subscription(subscription: String, keep: Option<u64>) -> bool;

    /// Creates or replaces a schedule, and says whether it is new. It needs the right `publish` too.
    Manage, Write, Queue: pub fn set_schedule(schedule: QueueName, definition: ScheduleDefinition) -> (ScheduleView, bool);
    /// A schedule with so many next times, if it exists.
    ShowQueues, Read, Queue: pub fn schedule(schedule: QueueName, next: usize) -> Option<ScheduleView>;
    /// Pauses a schedule, or lets it go on. That needs the right `publish` too.
    Manage, Write, Queue: pub fn pause_schedule(schedule: QueueName, is_paused: bool) -> Option<ScheduleView>;
    /// Deletes a schedule.
    Manage, Write, Queue: pub fn delete_schedule(schedule: QueueName) -> Option<ScheduleView>;
    /// Publishes a schedule's message now, at the caller's cost. Also says whether a unique key has dropped it. It needs the right `publish` too.
    Manage, Write, Queue: pub fn run_schedule as run_schedule_once(schedule: QueueName) -> Option<(Seq, bool)>;
    /// A part of [`Caller::schedules`]: those of this queue, or of all queues of its shard.
    ShowQueues, Read, Queue: pub(super) fn list_schedules(selection: ScheduleSelection, of_shard: bool) -> Vec<ScheduleView>;

    /// Replaces or renews a session's throttles on a queue, and returns all throttles of that queue.
    Consume, Write, Queue: pub fn declare_throttles(declaration: Declaration) -> Vec<ActiveThrottle>;
    /// One throttle, with the `top` buckets at which the most messages wait.
    ShowThrottles, Read, Throttle: pub fn throttle(top: usize) -> ThrottleView;
    /// One bucket of a throttle. An empty key names the shared one.
    ShowThrottles, Read, Throttle: pub fn bucket(key: Vec<String>) -> BucketView;
    /// Closes a bucket for so long from now. Zero opens it.
    HoldBucket, Write, Throttle: pub fn hold_bucket(key: Vec<String>, time: Duration) -> BucketView;

    // For nodes of cluster format 3.
    Consume, Settle, Queue: pub(super) fn settle_plainly as settle(verb: Verb, receipts: Vec<String>, error: Option<String>) -> Vec<Settled>;
    Consume, Settle, Queue: pub(super) fn settle_with_trace(verb: Verb, receipts: Vec<String>, error: Option<String>, trace: String) -> Vec<Settled>;
    Consume, Settle, Queue: pub(super) fn ack_with_result(receipt: String, result: String) -> (Vec<Settled>, bool);
    Consume, Settle, Queue: pub(super) fn nack_and_hold(receipts: Vec<String>, scope: HoldScope, time: Duration) -> Vec<Settled>;
    Consume, Settle, Queue: pub(super) fn postpone(receipts: Vec<String>, error: String, time: Duration) -> Vec<Settled>;
    Consume, Settle, Queue: pub(super) fn note_hold(error: String, time: Duration) -> () => note_hold;
    Consume, Settle, Queue: pub(super) fn note_progress(receipts: Vec<String>, progress: Vec<Option<String>>) -> Vec<(Settled, bool)> => note_progress;
}
