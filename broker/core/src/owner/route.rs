//! Hands each command, and all work that has ended, to its part.

use super::command::{Command, Credit, Deed, HandoffOutcome, Notes, Received, ReplyTo};
use super::load::{self, Opened};
use super::shard::{JournalDone, ReadExcerpts, Runtime};
use super::{Owner, backup, dead, deliver, observe, publish, reclaim, topic};
use crate::api::{Counts, Declaration, Fault, QueueId, RESTORING, Receive};
use crate::bounds;
use crate::state::Queue;
use crate::state::balance::Cause;
use std::sync::Arc;

/// What an owner's work gives when it is done.
pub(super) enum Done {
    Journal(JournalDone),
    Load(load::Done),
    Deliver(deliver::Done),
    Publish(publish::Done),
    Dead(dead::Done),
    Observe(observe::Done),
    Reclaim(reclaim::Done),
    Backup(Box<backup::Done>),
    Topic(Box<topic::Done>),
    Excerpts(Box<ReadExcerpts>),
    Nothing(()),
}

macro_rules! done_from {
    ($($variant:ident($of:ty)),*) => {$(
        impl From<$of> for Done {
            fn from(done: $of) -> Self {
                Self::$variant(done)
            }
        }
    )*};
}

done_from! {
    Journal(JournalDone), Load(load::Done), Deliver(deliver::Done), Publish(publish::Done), Dead(dead::Done),
    Observe(observe::Done), Reclaim(reclaim::Done), Backup(Box<backup::Done>), Topic(Box<topic::Done>),
    Excerpts(Box<ReadExcerpts>), Nothing(())
}

impl Owner {
    pub(super) fn command(&mut self, command: Command) {
        // A queue is told of before anything is asked of it, but by another way.
        while let Ok(change) = self.inbox.declared.try_recv() {
            self.change(change);
        }
        // So is a handoff. Whoever ends one and then asks something relies on that order.
        while let Ok(handed) = self.inbox.handed.try_recv() {
            self.handed(handed);
        }
        let runtime = command.works_on().and_then(|queue| self.shard.queues.get(&queue));
        if let Some(why) = runtime.and_then(|runtime| runtime.newer.as_deref()) {
            return command.refuse(&Fault::NotServed(why.into()));
        } else if runtime.is_some_and(Runtime::is_restoring) {
            return command.refuse(&Fault::Unavailable(RESTORING.into()));
        }
        if self.shard.funds.used_up.is_some()
            && let Err(fault) = self.shard.admit(command.class(), 1)
        {
            return command.refuse(&fault);
        }
        let has_pages = |queue: &QueueId| {
            self.shard.state.queue(*queue).is_some_and(|state| state.pages().len() > 0)
        };
        let command = match command.may_need_pages().filter(has_pages) {
            Some(queue) => self.dead_letters.open_pages_first(&mut self.shard, queue, command),
            None => Some(command),
        };
        let Some(command) = command else { return };
        let is_long = self.visits(&command) > bounds::long_command();
        if is_long && self.long.is_none() && self.shard.stopping.is_none() {
            self.long = Some(command);
        } else if let Some(command) = self.shard.read_excerpts_first(command) {
            self.perform(command);
        }
    }

    /// How many messages a command may visit, if that grows with its queue.
    fn visits(&self, command: &Command) -> u64 {
        let (queue, count): (_, fn(&Queue) -> u64) = match command {
            Command::Purge(queue, ..) => (queue, |of| {
                let Counts { ready, delayed, dead, .. } = of.delivery_counts();
                ready + delayed + dead
            }),
            Command::PurgeDead(queue, ..)
            | Command::Replay(queue, ..)
            | Command::RemoveMoved(queue, ..)
            | Command::Redrive(queue, ..) => (queue, |of| of.counts().dead),
            Command::Waiting(queue, ..) => {
                (queue, |of| if of.has_throttles() { of.counts().ready } else { 0 })
            }
            _ => return 0,
        };
        self.shard.state.queue(*queue).map_or(0, count)
    }

    pub(super) fn perform(&mut self, command: Command) {
        let Self { shard, dead_letters, publishes, deliveries, .. } = self;
        match command {
            Command::Publish(queue, messages, held, answer) => {
                publishes.accept(shard, deliveries, queue, messages, held, answer)
            }
            Command::Receive(queue, ask, credit, declaration, answer) => {
                self.receive(queue, ask, credit, declaration, answer)
            }
            Command::Settle(queue, verb, receipts, Notes { error, trace, result }, answer) => {
                let next = shard.with_notes(result, trace, |shard| {
                    deliveries.settle(shard, queue, verb, &receipts, error, answer)
                });
                publishes.follow_up(shard, deliveries, next);
            }
            Command::Search(queue, from, state, answer) => {
                drop(answer.send(observe::window(shard, queue, from, state)))
            }
            Command::Dead(queue, after, max, answer) => {
                dead::list(shard, queue, after, max, answer)
            }
            Command::PeekDead(queue, after, max, answer) => {
                dead::peek_dead(shard, queue, after, max, answer)
            }
            Command::Redrive(queue, ids, answer) => {
                dead::redrive(shard, publishes, deliveries, queue, ids, answer)
            }
            Command::Purge(queue, _, answer)
                if shard.queues.get(&queue).is_some_and(Runtime::is_topic) =>
            {
                topic::purge(shard, queue, answer)
            }
            Command::Replay(queue, from, at, answer) => {
                topic::replay(shard, deliveries, queue, (from, at), answer)
            }
            Command::One(queue, _, deed @ Deed::Cancel(..))
                if let Err(fault) = shard.refuse_topic(queue, "cancel the message in") =>
            {
                deed.refuse(&fault)
            }
            Command::Purge(queue, dead, answer) => deliveries.purge(shard, queue, dead, answer),
            Command::PurgeDead(queue, ids, answer) => {
                dead::purge_dead(shard, queue, ids.as_deref(), Cause::Purged, answer)
            }
            Command::RemoveMoved(queue, ids, answer) => {
                dead::purge_dead(shard, queue, Some(&ids), Cause::Moved, answer)
            }
            Command::One(queue, seq, deed) => {
                dead::seek(shard, publishes, deliveries, queue, seq, deed)
            }
            Command::Transfer(queue, step) => {
                if let Some(publish) = dead_letters.transfer(shard, deliveries, queue, step) {
                    self.command(publish);
                }
            }
            Command::Waiting(queue, _, answer) if !shard.queues.contains_key(&queue) => {
                drop(answer.send(Err(shard.no_queue(queue))))
            }
            Command::Waiting(queue, select, answer) => {
                deliveries.show_waiting(shard, queue, &select, answer)
            }
            Command::Task(task) => (task.run)(Ok(self)),
            Command::Schedule(queue, command) => self.timetables.command(shard, queue, command),
        }
    }

    fn receive(
        &mut self,
        queue: QueueId,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
        answer: ReplyTo<Received>,
    ) {
        let Self { shard, publishes, deliveries, .. } = self;
        if let Err(fault) = shard.refuse_topic(queue, "receive from") {
            return drop(answer.send(Err(fault)));
        }
        let too_late = declaration.as_ref().filter(|_| planted!("set_after_delivery")).cloned();
        if let (Some(declaration), None) = (&declaration, &too_late)
            && let Err(fault) = deliveries.declare_set(shard, queue, declaration)
        {
            let _ = answer.send(Err(fault));
            return;
        }
        let is_immediate = ask.wait.is_zero();
        let Some(now) = deliveries.join(shard, queue, ask, credit, declaration, answer) else {
            return;
        };
        publishes.dispatch(shard, deliveries, queue);
        too_late.inspect(|declaration| drop(deliveries.declare_set(shard, queue, declaration)));
        // That looks at all who wait, and a tick does it for the others.
        if is_immediate {
            deliveries.end_waits(shard, queue, now);
        }
    }

    pub(super) fn done(&mut self, done: Done) {
        let Self {
            shard, loader, observer, reclaimer, dead_letters, publishes, deliveries, ..
        } = self;
        match done {
            Done::Journal(done) => shard.journal_done(done),
            Done::Load(load::Done::Opened(queue, band, result)) => {
                let opened = loader.opened(shard, queue, band, *result);
                for subscription in
                    Vec::from_iter(shard.subscriptions(queue).map(|(runtime, _)| runtime.meta.id))
                {
                    load::share_log(&mut shard.state, &mut shard.queues, subscription);
                    shard.touch(subscription);
                }
                match opened {
                    Opened::Open => publishes.advance_waiting(shard, deliveries, queue),
                    Opened::Failed(fault) => publishes.refuse_waiting(queue, &fault),
                    Opened::Shrunk(fault) => return publishes.refuse_waiting(queue, &fault),
                    Opened::Deleted => return,
                }
                publishes.dispatch(shard, deliveries, queue);
            }
            Done::Load(load::Done::Loaded(result)) => self.loaded(*result),
            Done::Load(load::Done::Noted(noted)) => loader.noted(shard, *noted),
            Done::Deliver(done) => {
                let next = deliveries.done(shard, done);
                publishes.follow_up(shard, deliveries, next);
            }
            Done::Publish(done) => publishes.done(shard, deliveries, done),
            Done::Dead(done) => {
                if let Some(command) = dead_letters.done(shard, publishes, deliveries, done) {
                    self.command(command);
                }
            }
            Done::Observe(done) => observer.done(shard, publishes, deliveries, done),
            Done::Reclaim(done) => reclaimer.done(shard, publishes, deliveries, done),
            Done::Backup(done) => backup::done(shard, deliveries, *done),
            Done::Topic(done) => {
                if let Some(command) = self.topics.done(shard, deliveries, *done) {
                    self.command(command);
                }
            }
            Done::Excerpts(read) => {
                if let Some(ack) = shard.excerpts_read(*read) {
                    self.perform(ack);
                }
            }
            Done::Nothing(()) => {}
        }
    }

    /// Deliveries have reached their receiver, or have not.
    pub(super) fn handed(&mut self, handed: HandoffOutcome) {
        let Self { shard, publishes, deliveries, .. } = self;
        let next = deliveries.end_handoff(shard, handed);
        publishes.follow_up(shard, deliveries, next);
    }
}
