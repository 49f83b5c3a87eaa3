//! Forgets what is kept of deleted messages. Their records stay in the log until its files are freed, and an [`Erasure`] hides them.

use super::{Outcomes, State, Subject};
use crate::api::{QueueId, Seq};
use crate::event::Erasure;
use crate::logs::{self, SHARDS};
use std::ops::RangeInclusive;

impl State {
    /// Says whether the log may have records of these messages.
    fn erase(&mut self, erasure: &mut Erasure) -> bool {
        let (queue, shard) = (erasure.queue, logs::shard(erasure.queue, SHARDS));
        let logs = self.shards.get_mut(&shard).into_iter().chain([&mut self.kept]);
        let had_any = logs.fold(false, |had, kept| kept.forget_some(queue, &erasure.ids) | had);
        let is_unread = self.unread.contains(&shard);
        if erasure.until == Erasure::UNTIL_UNKNOWN && !is_unread {
            erasure.until = self.shards.get(&shard).unwrap_or(&self.kept).end_when_written();
        }
        had_any || is_unread
    }

    /// For a log that was just read.
    pub(super) fn erase_again(&mut self, subject: Subject, erasures: &mut [Erasure]) {
        for erasure in erasures.iter_mut().filter(|one| one.is_of_traces == subject.is_of_traces) {
            self.erase(erasure);
        }
    }
}

impl Outcomes {
    /// Gives what the shard must store, so that they do not come back at the next start.
    pub(crate) fn erase(&self, queue: QueueId, ids: RangeInclusive<Seq>) -> Option<Erasure> {
        let (is_of_traces, until) = (self.subject.is_of_traces, Erasure::UNTIL_UNKNOWN);
        let mut erasure = Erasure { queue, ids, is_of_traces, until };
        self.hold().erase(&mut erasure).then_some(erasure)
    }

    /// For a shard that was just loaded.
    pub(crate) fn erase_again(&self, erasures: &mut [Erasure]) {
        self.hold().erase_again(self.subject, erasures);
    }

    /// Drops a shard's erasures whose records have left the log.
    pub(crate) fn drop_needless(&self, shard: u8, erasures: &mut Vec<Erasure>) {
        let state = self.hold();
        let head = state.shards.get(&shard).unwrap_or(&state.kept).offsets.start;
        erasures.retain(|one| one.is_of_traces != self.subject.is_of_traces || one.until > head);
    }

    /// Takes the error texts of some messages out of the list of finished ones.
    pub(crate) fn forget_errors(&self, is_gone: impl Fn(QueueId, Seq) -> bool) {
        for listed in &mut self.hold().recent {
            let outcome = &mut listed.outcome;
            outcome.error.take_if(|_| is_gone(outcome.queue, outcome.seq));
        }
    }

    /// The list answers no more questions about this message. Says whether it did.
    pub(crate) fn forget_listed(&self, queue: QueueId, seq: Seq) -> bool {
        let mut state = self.hold();
        let mut latest = state.recent.iter_mut().rev();
        let found =
            latest.find(|listed| (listed.outcome.queue, listed.outcome.seq) == (queue, seq));
        found.is_some_and(|listed| !std::mem::replace(&mut listed.is_undone, true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::boot::Time;
    use crate::outcome::kept::tests::entry;
    use plimsoll::Offset;
    use std::sync::Arc;

    #[test]
    fn an_erasure_lasts_while_the_log_may_have_a_record_and_no_longer() {
        let dir = tempfile::tempdir().unwrap();
        let node = plimsoll::Node::builder(dir.path().join("data")).open().unwrap();
        let (time, budget) =
            (Time::new(Arc::new(plimsoll::clock::SystemClock)), (2_500, &Arc::default()));
        let (outcomes, _) = Outcomes::open(crate::outcome::RESULTS, &node, time, budget, |_| true);
        // The first one is written, and then evicted. The others wait.
        outcomes.restore(None, vec![entry(1, u64::MAX)]);
        outcomes.hold().kept.written(0, 1, Offset(10));
        outcomes.restore(None, vec![entry(2, u64::MAX), entry(3, u64::MAX)]);
        let erase = |seq| outcomes.erase(QueueId(1), Seq(seq)..=Seq(seq));
        let mut erasures = Vec::from_iter([1, 3, 3, 4].into_iter().filter_map(erase));
        for (head, left) in [(12, 2), (13, 0)] {
            outcomes.hold().kept.offsets.start = Offset(head);
            outcomes.drop_needless(1, &mut erasures);
            assert_eq!(erasures.len(), left);
        }

        // A new leader does not know yet what its log has.
        outcomes.hold().unread.insert(1);
        let mut erasures = [erase(4).unwrap()];
        outcomes.restore(None, vec![entry(4, u64::MAX)]);
        outcomes.hold().unread.clear();
        outcomes.erase_again(&mut erasures);
        assert!(outcomes.kept(QueueId(1), Seq(4)).is_err() && erasures[0].until == Offset(14));
    }
}
