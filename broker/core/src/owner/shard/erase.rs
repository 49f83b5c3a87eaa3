//! What a deleted message has left outside its queue: its stack trace, its result, and its error texts.

use super::{Shard, Sink};
use crate::api::{Fault, Feature, QueueId, Seq};
use crate::audit::Action;
use crate::event::{Entry, Erasure};
use crate::outcome::{Missing, unread};
use crate::owner::command::ReplyTo;
use crate::reserve::Class;
use crate::state::Ids;

impl<D: Sink> Shard<D> {
    /// These messages are cancelled or purged by the event that is written next.
    pub(crate) fn erase_failures(&mut self, queue: QueueId, ids: &Ids) {
        if ids.ranges().is_empty() {
            return;
        }
        let ranges = ids.ranges().iter().cloned();
        self.store_erasures(
            ranges.filter_map(|ids| self.shared.traces.erase(queue, ids)).collect(),
        );
        self.forget_errors(|other, seq| other == queue && ids.contains(seq));
        self.queues.entry(queue).and_modify(|runtime| runtime.deletions += 1);
    }

    /// Deletes all that is kept of a finished message.
    pub(crate) fn delete_finished(&mut self, queue: QueueId, seq: Seq, answer: ReplyTo<()>) {
        if let Err(fault) = self.erase_finished(queue, seq) {
            return self.answer_when_durable(answer, Err(fault));
        }
        let audited = self.audited(queue);
        self.journal.when_durable(Box::new(move |durable| {
            if durable.is_ok() {
                audited(Action::Cancel, &format!("message {seq}, before finished"));
            }
            drop(answer.send(durable));
        }));
    }

    fn erase_finished(&mut self, queue: QueueId, seq: Seq) -> Result<(), Fault> {
        if self.shared.registry.may_have_format_3() {
            Feature::DeletingFinished.check(3, "a finished message can be deleted")?;
        }
        if self.funds.is_low {
            // It adds to snapshots, and frees nothing.
            self.admit(Class::NewWork, 1)?;
        }
        let runtime = self.queues.get(&queue).ok_or_else(|| self.no_queue(queue))?;
        let missing = Fault::NoMessage { queue: runtime.meta.name.clone(), seq };
        let kept = [&self.shared.outcomes, &self.shared.traces].map(|log| log.kept(queue, seq));
        if kept.iter().any(|found| matches!(found, Err(Missing::Unread))) {
            return Err(unread());
        }
        let is_open = self.state.queue(queue).is_some_and(|state| state.find(seq).is_some());
        if is_open
            || !(self.shared.outcomes.forget_listed(queue, seq) | kept.iter().any(Result::is_ok))
        {
            return Err(missing);
        }
        self.store_erasures(Vec::from_iter(self.shared.outcomes.erase(queue, seq..=seq)));
        self.erase_failures(queue, &Ids::new(vec![seq..=seq]));
        Ok(())
    }

    fn store_erasures(&mut self, new: Vec<Erasure>) {
        // A node of format 3 would refuse the queue. The first snapshot after the upgrade has them.
        if !self.shared.registry.may_have_format_3() {
            for (queue, rest) in Erasure::encode(&new) {
                self.journal.push(&Entry::Newer { kind: Erasure::KIND, queue, rest }, None);
            }
        }
        self.state.erasures.extend(new);
    }

    /// The error texts that only this node's memory has.
    pub(crate) fn forget_errors(&mut self, is_gone: impl Fn(QueueId, Seq) -> bool) {
        self.announcer.forget_errors(&is_gone);
        self.shared.outcomes.forget_errors(&is_gone);
        self.shared.registry.jobs.lock().forget_errors(&is_gone);
    }

    /// After a load: the logs of results and traces may still have records of deleted messages.
    pub(crate) fn erase_again(&mut self) {
        for log in [&self.shared.outcomes, &self.shared.traces] {
            log.erase_again(&mut self.state.erasures);
        }
    }

    pub(crate) fn drop_needless_erasures(&mut self) {
        for log in [&self.shared.outcomes, &self.shared.traces] {
            log.drop_needless(self.layout.shard, &mut self.state.erasures);
        }
    }
}
