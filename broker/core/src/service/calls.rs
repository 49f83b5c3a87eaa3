//! The operations on one queue or throttle that take and return plain data.
//!
//! Each line of the table becomes a method of [`Caller`] that checks and forwards, and a method of the RPC. The method of the same
//! name of [`Local`](super::caller::Local) does the work. Nodes of two versions call each other, so name and arguments of a line stay.
//! `as` gives the name in the RPC, where that differs.

use super::forward::{Effect, LACKS_OPERATION, Target};
use super::serve::unless_deposed;
use super::tries::Tries;
use super::{Caller, Charged, Error, IfMatch, Operation, Purge, QueueReport, Redrive};
use crate::api::{
    ActiveThrottle, Balance, BucketView, Cancelled, Consumer, DeadFilter, DeadGroups, DeadMessages,
    DeadPage, Declaration, Declared, Deleted, Explained, Hits, HoldScope, Ignored, MessageView,
    Moved, PAYLOAD_CEILING, Paused, Purged, Query, QueueConfig, Reconcile, RunNow, Running,
    ScheduleDefinition, ScheduleSelection, ScheduleView, Seq, Settled, StoredMessage, ThrottleView,
    Trace, Verb,
};
use crate::broker::{QueueHistory, RestorePart, Standing};
use crate::name::{ConsumerName, QueueName};
use crate::rpc::Packet;
use crate::task::on_other_thread;
use futures_util::future::BoxFuture;
use serde_json::Value;
use std::io;
use std::time::Duration;

/// Whether a reply can have a large message, whose JSON would hold up all other requests.
macro_rules! has_payloads {
    ($method:ident) => {
        const { matches!(stringify!($method).as_bytes(), b"peek" | b"peek_dead" | b"message") }
    };
}

/// The second argument of a call that waits says for how long.
macro_rules! deduct_wait {
    (Wait, $tries:ident, $arguments:ident) => {
        $tries.deduct_wait(&mut $arguments.1)
    };
    ($effect:ident, $tries:ident, $arguments:ident) => {};
}

macro_rules! calls {
    ($($(#[$doc:meta])+ $operation:ident, $effect:ident, $target:ident: $method:ident $(as $rpc:ident)? ($($argument:ident: $type:ty),*) -> $result:ty;)+) => {
        // The futures are boxed, so that their code is compiled once, and not again for each protocol.
        impl Caller {$(
            $(#[$doc])+
            pub fn $method<'a>(&'a self, name: &'a QueueName, $($argument: $type),*) -> BoxFuture<'a, Result<$result, Error>> {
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
                                self.actor().does(self.local(name).$method($($argument),*)).await.map_err(|error| self.present(error))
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
    /// [`Caller::declare`] with all settings.
    #[doc(hidden)]
    Declare, Write, Queue: declare_config as declare(settings: QueueConfig, named: Vec<String>, wanted: Option<IfMatch>) -> (QueueConfig, Declared);
    /// [`Caller::change`] with all settings.
    #[doc(hidden)]
    ManageQueue, Write, Queue: change_config as change(patch: Value, wanted: Option<IfMatch>) -> (QueueConfig, Declared);
    /// [`Caller::show`] with all settings.
    #[doc(hidden)]
    ShowQueues, Read, Queue: report as show() -> QueueReport;
    /// Fails unless a queue has one of these revisions.
    ShowQueues, Read, Queue: check_revision(wanted: IfMatch) -> ();
    /// Deletes a queue. Also says whether it is known what the queue held.
    ManageQueue, Write, Queue: delete(wanted: Option<IfMatch>) -> (Deleted, bool);
    /// Deletes a queue if it holds no messages but those that are ignored. None can arrive in between.
    ManageQueue, Write, Queue: delete_if_empty(wanted: Option<IfMatch>, ignored: Ignored) -> (Deleted, bool);
    /// Stops delivery, or lets it go on.
    ManageQueue, Write, Queue: pause(is_paused: bool) -> Paused;
    /// Delivers the missing messages of a queue again, or releases them.
    ManageQueue, Write, Queue: reconcile(action: Reconcile) -> Balance;
    /// Why publishers and receivers wait.
    ShowQueues, Read, Queue: explain() -> Explained;
    /// Who received lately.
    Monitor, Read, Queue: consumers() -> Vec<Consumer>;
    /// The last ten minutes of a queue.
    ShowQueues, Read, Queue: queue_history() -> QueueHistory;
    /// A part of [`Caller::queue_history_since`].
    #[doc(hidden)]
    ShowQueues, Read, Queue: queue_history_of(is_day: bool) -> (QueueHistory, u64);
    /// Counts a webhook against its rate. The leader does, so that the rate holds over all nodes.
    Publish, Read, Queue: take_webhook_turn() -> ();

    /// Ready messages in the order of delivery, without leasing them.
    Consume, Read, Queue: peek(max: usize) -> Charged<Vec<StoredMessage>>;
    /// Dead messages without their payloads. With a filter, also how many match it.
    ListDead, Read, Queue: dead(filter: Option<DeadFilter>, after: Option<Seq>, max: usize) -> Charged<(DeadPage, Option<u64>)>;
    /// Dead messages with their payloads.
    Consume, Read, Queue: peek_dead(after: Option<Seq>, max: usize) -> Charged<DeadMessages>;
    /// One message, and where it stands.
    Consume, Read, Queue: message(seq: Seq) -> MessageView;
    /// [`Caller::find`], of which a leader of an earlier version ignores the newer fields.
    #[doc(hidden)]
    ListDead, Read, Queue: search_step as search(query: Query) -> Charged<Hits>;
    /// The same under a name that a leader lacks if it would ignore `group` and `is_newest_first`.
    #[doc(hidden)]
    ListDead, Read, Queue: search_strictly(query: Query) -> Charged<Hits>;
    /// Dead messages by error.
    ListDead, Read, Queue: dead_groups() -> Charged<DeadGroups>;
    /// The stack trace that this queue keeps of a message. [`Caller::trace`] also follows a dead letter to where it died.
    Consume, Read, Queue: own_trace(seq: Seq) -> Trace;
    /// Makes a delayed or retrying message ready.
    Manage, Write, Queue: run_now(seq: Seq) -> RunNow;
    /// What became of a message. Waits for it to finish, at most so long.
    Outcome, Wait, Queue: outcome(seq: Seq, wait: Duration) -> Standing;
    /// Deletes one message that is not in flight.
    Manage, Write, Queue: cancel(seq: Seq) -> Cancelled;
    /// A part of [`Caller::cancel_running`].
    #[doc(hidden)]
    Manage, Write, Queue: cancel_or_mark(seq: Seq) -> Cancelled;
    /// A part of [`Caller::running`].
    #[doc(hidden)]
    Outcome, Read, Queue: show_running(seq: Seq) -> Running;
    /// A part of [`Caller::last_error`].
    #[doc(hidden)]
    Outcome, Read, Queue: show_error(seq: Seq) -> Option<String>;
    /// Makes dead messages ready again, in the queue `to` if one is named.
    ManageQueue, Write, Queue: redrive(which: Redrive, to: Option<QueueName>) -> Moved;
    /// Deletes messages.
    ManageQueue, Write, Queue: purge(which: Purge) -> Purged;
    /// Stores records of a backup in a queue that [`Caller::restore`] has declared.
    Administer, Write, Queue: restore_part(part: RestorePart) -> ();

    /// Settles deliveries by their receipts. `error` is kept for those who look at the messages later.
    Consume, Settle, Queue: settle(verb: Verb, receipts: Vec<String>, error: Option<String>) -> Vec<Settled>;
    /// The same with a stack trace. Nodes of earlier versions lack it, so use [`Caller::fail`].
    Consume, Settle, Queue: settle_with_trace(verb: Verb, receipts: Vec<String>, error: Option<String>, trace: String) -> Vec<Settled>;
    /// Acknowledges a delivery with a result, which is JSON. Also says whether the message has a result now.
    Consume, Settle, Queue: ack_with_result(receipt: String, result: String) -> (Vec<Settled>, bool);
    /// Gives deliveries back without counting their attempts, and closes their buckets or their queue for so long.
    Consume, Settle, Queue: nack_and_hold(receipts: Vec<String>, scope: HoldScope, time: Duration) -> Vec<Settled>;
    /// Delays messages without using their attempts. Only if [`Caller::leader_has`] that feature.
    #[doc(hidden)]
    Consume, Settle, Queue: postpone(receipts: Vec<String>, error: String, time: Duration) -> Vec<Settled>;
    /// Keeps the cause of a hold for `explain`. Nodes of earlier versions lack it.
    #[doc(hidden)]
    Consume, Settle, Queue: note_hold(error: String, time: Duration) -> ();
    /// A part of [`Caller::renew`].
    #[doc(hidden)]
    Consume, Settle, Queue: note_progress(receipts: Vec<String>, progress: Vec<Option<String>>) -> Vec<(Settled, bool)>;
    /// A part of [`Caller::return_lost_deliveries`].
    #[doc(hidden)]
    Consume, Write, Queue: undo_others(consumer: ConsumerName, receipts: Vec<String>) -> ();
    /// Ends a subscription, and says whether there was one. With `keep`, only so many of its deliveries stay leased.
    Consume, Settle, Queue: end_subscription(subscription: String, keep: Option<u64>) -> bool;

    /// Creates or replaces a schedule, and says whether it is new. It needs the right `publish` too.
    Manage, Write, Queue: set_schedule(schedule: QueueName, definition: ScheduleDefinition) -> (ScheduleView, bool);
    /// A schedule with so many next times, if it exists.
    ShowQueues, Read, Queue: schedule(schedule: QueueName, next: usize) -> Option<ScheduleView>;
    /// Pauses a schedule, or lets it go on. That needs the right `publish` too.
    Manage, Write, Queue: pause_schedule(schedule: QueueName, is_paused: bool) -> Option<ScheduleView>;
    /// Deletes a schedule.
    Manage, Write, Queue: delete_schedule(schedule: QueueName) -> Option<ScheduleView>;
    /// Publishes a schedule's message now, at the caller's cost. It needs the right `publish` too.
    Manage, Write, Queue: run_schedule(schedule: QueueName) -> Option<Seq>;
    /// A part of [`Caller::run_schedule_now`].
    #[doc(hidden)]
    Manage, Write, Queue: run_schedule_once(schedule: QueueName) -> Option<(Seq, bool)>;
    /// A part of [`Caller::schedules`]: those of this queue, or of all queues of its shard.
    ShowQueues, Read, Queue: list_schedules(selection: ScheduleSelection, of_shard: bool) -> Vec<ScheduleView>;

    /// Replaces or renews a session's throttles on a queue, and returns all throttles of that queue.
    Consume, Write, Queue: declare_throttles(declaration: Declaration) -> Vec<ActiveThrottle>;
    /// One throttle, with the `top` buckets at which the most messages wait.
    ShowThrottles, Read, Throttle: throttle(top: usize) -> ThrottleView;
    /// One bucket of a throttle. An empty key names the shared one.
    ShowThrottles, Read, Throttle: bucket(key: Vec<String>) -> BucketView;
    /// Closes a bucket for so long from now. Zero opens it.
    HoldBucket, Write, Throttle: hold_bucket(key: Vec<String>, time: Duration) -> BucketView;
}
