//! An owner's end: the broker stops, or another node of a cluster takes the shard over. The inbox outlasts a failover.

use super::Owner;
use super::command::{Inbox, elsewhere, stopping};
use super::shard::{Mode, STOP_MAX};
use crate::logs;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long an owner that is deposed waits for reads. Its writes end at once.
const LEAVE_MAX: Duration = Duration::from_millis(500);

impl Owner {
    /// What was asked before is still done, if the disk lets it.
    pub(super) fn begin_stop(&mut self, answer: oneshot::Sender<()>) {
        self.shard.stopping = Some(self.shard.time.elapsed() + STOP_MAX);
        self.stopped = Some(answer);
        self.inbox.commands.close();
        while let Ok(command) = self.inbox.commands.try_recv() {
            match self.shard.mode {
                Mode::Running => self.command(command),
                Mode::Draining | Mode::Loading => command.refuse(&stopping()),
            }
        }
    }

    pub(super) fn begin_leaving(&mut self) {
        self.shard.stopping = Some(self.shard.time.elapsed() + LEAVE_MAX);
        self.shard.mode = Mode::Draining;
    }

    /// It was stopped or deposed, and all that was under way is answered.
    pub(super) fn ended(&mut self) -> bool {
        let Self { shard, loader, publishes, deliveries, .. } = self;
        let Some(until) = shard.stopping else { return false };
        let fault = if shard.store.is_deposed() { elsewhere() } else { stopping() };
        publishes.turn_away(deliveries, &fault);
        loader.note_last_ends(shard);
        let owes = !shard.is_drained() || (shard.mode == Mode::Running && !shard.journal.is_idle());
        !owes || shard.time.elapsed() >= until
    }

    /// Gives the inbox back, unless the broker stops.
    pub(super) fn leave(mut self) -> Option<Inbox> {
        let stopped = self.stopped.take();
        let Self { shard, observer, deliveries, .. } = &mut self;
        if let Some(answer) = stopped {
            shard.journal.drop_pending("the broker has stopped");
            let _ = answer.send(());
            return None;
        }
        shard.journal.drop_pending("this node no longer leads the shard");
        // Before the sessions end here: the lender must keep their limits for the next leader.
        shard.shared.grantor.ledger().end_leasing(shard.layout.shard);
        for queue in shard.queues.keys().copied().collect::<Vec<_>>() {
            deliveries.end_sessions(shard, queue);
            shard.shared.outcomes.wake_all(queue);
        }
        let is_own = |queue| logs::shard(queue, logs::SHARDS) == shard.layout.shard;
        shard.shared.grantor.ledger().forget(&shard.state.history, is_own);
        // This node will not hear of deletions.
        let own = shard.layout.shard;
        shard.forget_errors(|queue, _| logs::shard(queue, logs::SHARDS) == own);
        observer.withdraw(shard);
        Some(self.inbox)
    }
}
