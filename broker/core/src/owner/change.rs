//! A queue is declared or deleted, which every part hears of.

use super::Owner;
use super::command::{Change, NOTHING, ReplyTo};
use crate::api::{Deleted, QueueId};
use crate::catalogue::QueueMeta;

impl Owner {
    pub(super) fn change(&mut self, change: Change) {
        match change {
            Change::Declare(meta, answer) => self.declare(*meta, answer),
            Change::Delete(queue, answer) => self.delete(queue, answer),
        }
    }

    /// A queue is declared, which is durable already.
    fn declare(&mut self, meta: QueueMeta, answer: ReplyTo<()>) {
        let Self { shard, publishes, deliveries, .. } = self;
        let id = meta.id;
        shard.declare(meta);
        super::load::share_log(&mut shard.state, &mut shard.queues, id);
        publishes.declare(id);
        deliveries.declare(shard, id);
        self.timetables.declare(shard, id);
        shard.touch(id);
        publishes.dispatch(shard, deliveries, id);
        let _ = answer.send(Ok(()));
    }

    /// A queue is deleted, which is durable already: nobody gets anything of it any more, and its logs go.
    fn delete(&mut self, queue: QueueId, answer: ReplyTo<Deleted>) {
        let Self {
            shard, loader, observer, reclaimer, dead_letters, publishes, deliveries, ..
        } = self;
        // Nothing may begin to open a log of the queue after this.
        loader.open_logs(shard);
        dead_letters.remove_queue(shard, queue);
        deliveries.end_sessions(shard, queue);
        let (messages, runtime) = shard.remove_queue(queue);
        publishes.remove_queue(shard, deliveries, queue);
        if let Some(runtime) = runtime {
            loader.give_up(shard, queue, runtime.bands().collect());
        }
        let _ = answer.send(Ok(Deleted { messages: messages.unwrap_or(NOTHING) }));
        deliveries.remove_queue(queue);
        observer.remove_queue(queue);
        self.timetables.remove_queue(shard, queue);
        reclaimer.remove_queue(queue);
        self.topics.remove_queue(queue);
    }
}
