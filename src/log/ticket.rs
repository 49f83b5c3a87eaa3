//! Tickets: how an appender learns that its batch is durable.

use super::stage::Caller;
use super::state::{Epoch, State, parity};
use super::{Appended, Commit, Guard, Shared};
use crate::error::{AppendError, CommitError};
use crate::types::Offset;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll};

/// A staged batch that a later [`AtomicCommit`](super::AtomicCommit) can depend on. See [`Ticket::dependency`].
#[derive(Clone, Debug)]
pub struct Dependency {
    /// The log that commits it, which may be the journal's, and where it is there.
    pub(super) log: Arc<Shared>,
    pub(super) appended: Appended,
    pub(super) epoch: Arc<Epoch>,
    /// The number of its last chunk.
    pub(super) seq: u64,
}

impl Dependency {
    /// Whether the batch is confirmed by now.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        matches!(self.verdict_unlocked(), Some(Ok(())))
    }

    /// Whether it is in the journal, so that a commit which depends on it can share its sync.
    #[must_use]
    pub fn is_journaled(&self) -> bool {
        self.log.is_journal
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.epoch.verdict(self.appended.first, self.end()), Some(Err(_)))
    }

    pub(super) fn end(&self) -> Offset {
        self.appended.first.plus(self.appended.count)
    }

    pub(super) fn is_in(&self, log: &Arc<Shared>) -> bool {
        Arc::ptr_eq(&self.log, log)
    }

    /// `None` also where only the lock tells.
    fn verdict_unlocked(&self) -> Option<Result<(), CommitError>> {
        // Before the epoch is looked at: what is durable now is so in this ticket's epoch if that has not ended afterwards
        // either. In a later one the same offsets are others' records.
        self.verdict(Offset(self.log.durable_seen.load(Ordering::Acquire)))
    }

    fn verdict(&self, durable: Offset) -> Option<Result<(), CommitError>> {
        let failed = self.epoch.verdict(self.appended.first, self.end());
        failed.or((durable >= self.end()).then_some(Ok(())))
    }

    /// Blocks until it is durable, and commits it if nobody else does.
    pub(super) fn wait_durable(self) -> Result<(), CommitError> {
        let appended = self.appended;
        Ticket::new(self, appended).wait().map(drop)
    }

    /// Waits until it is confirmed or has failed.
    pub(super) fn wait(&self, caller: Caller<'_>) -> Result<(), AppendError> {
        let Caller::Polls(waker) = caller else {
            return self.clone().wait_durable().or(Ok(()));
        };
        let mut state = self.log.lock();
        if self.verdict(state.durable).is_some() {
            return Ok(());
        }
        state.wakers.extend(waker.cloned());
        self.log.schedule_commit(&mut state);
        Err(AppendError::Busy)
    }
}

/// A staged batch on its way to the disk. Wait for it, poll it, or drop it: it is committed in any case.
///
/// Its offsets are final only once it is confirmed. A ticket that is held without being started, waited for, polled or
/// dropped is committed together with the next one that is.
#[derive(Debug)]
#[must_use = "a batch is durable only when its ticket says so"]
pub struct Ticket {
    staged: Dependency,
    /// Where the batch is in its own log.
    appended: Appended,
    settled: bool,
    guard: Guard,
}

impl Ticket {
    pub(super) fn new(staged: Dependency, appended: Appended) -> Self {
        Self { staged, appended, settled: false, guard: None }
    }

    /// For [`AtomicCommit::after`](super::AtomicCommit::after).
    #[must_use]
    pub fn dependency(&self) -> Dependency {
        self.staged.clone()
    }

    pub(super) fn keeping(mut self, guard: Guard) -> Self {
        self.guard = guard;
        self
    }

    /// The offset that the first record will have if nothing fails before it.
    #[must_use]
    pub fn expected_offset(&self) -> Offset {
        self.appended.first
    }

    /// After a failed commit: how many of the first records are durable all the same, and stay in the log. A batch that goes on
    /// in a new segment is committed in parts. Await `&mut ticket` to keep the ticket for this.
    #[must_use]
    pub fn durable_before_failure(&self) -> u64 {
        let Dependency { log, appended: Appended { first, count }, epoch, .. } = &self.staged;
        // An append to the journal counts only as a whole.
        let failure = epoch.failure.get().filter(|_| !log.is_journal);
        failure.map_or(0, |failure| failure.durable.0.saturating_sub(first.0).min(*count))
    }

    /// Has one of the node's committers commit it, without waiting: the caller can get the next batch ready meanwhile. Does
    /// nothing if that is under way.
    pub fn start(&self) {
        self.staged.log.schedule_commit(&mut self.staged.log.lock());
    }

    /// Says that its writer is likely to append again once it is confirmed, so the next commit may wait briefly, as for a thread that blocks.
    #[doc(hidden)]
    pub fn count_as_writer(&self) {
        let mut guard = self.staged.log.lock();
        let state = &mut *guard;
        state.tasks[parity(self.staged.seq)] +=
            u32::from(state.durable <= self.staged.appended.first);
        state.gather.came_back(state.sync_time, || self.staged.log.clock.elapsed());
        let is_last = state.want_room > 0 && state.gather.are_all_back();
        drop(guard);
        if is_last {
            self.staged.log.room.notify_all();
        }
    }

    fn resolve(&mut self, state: &State) -> Option<Result<Appended, CommitError>> {
        self.settle(self.staged.verdict(state.durable))
    }

    /// The same without the lock; `None` also where only the lock tells.
    fn resolve_unlocked(&mut self) -> Option<Result<Appended, CommitError>> {
        self.settle(self.staged.verdict_unlocked())
    }

    fn settle(
        &mut self,
        verdict: Option<Result<(), CommitError>>,
    ) -> Option<Result<Appended, CommitError>> {
        self.settled = verdict.is_some();
        Some(verdict?.map(|()| self.appended))
    }

    /// Blocks until the batch is durable; commits it, and what others have staged, if nobody else is about to.
    ///
    /// # Errors
    /// [`CommitError`] says whether it may have been written.
    pub fn wait(mut self) -> Result<Appended, CommitError> {
        if let Some(result) = self.resolve_unlocked() {
            return result;
        }
        let log = Arc::clone(&self.staged.log);
        let state = log.lock();
        self.wait_in(&log, state)
    }

    /// The same for whoever has the lock.
    pub(super) fn wait_locked(
        mut self,
        log: &Arc<Shared>,
        state: MutexGuard<'_, State>,
    ) -> Result<Appended, CommitError> {
        self.wait_in(log, state)
    }

    fn wait_in<'a>(
        &mut self,
        log: &'a Arc<Shared>,
        mut state: MutexGuard<'a, State>,
    ) -> Result<Appended, CommitError> {
        let (parity, mut gathers) = (parity(self.staged.seq), None);
        loop {
            if let Some(result) = self.resolve(&state) {
                return result;
            }
            let waited = gathers.take();
            if !state.leader && !state.chunks.is_empty() {
                // A clock that stands still must not make it wait for ever.
                gathers = log.gathers(&mut state).filter(|left| Some(*left) != waited);
                if gathers.is_none() {
                    // Only the next commit is surely its own; a later one leads again.
                    state.leader_waits =
                        state.chunks.front().is_some_and(|chunk| chunk.seq == self.staged.seq);
                    state = log.lead(state);
                    continue;
                }
            }
            let released = state.released[parity];
            state.waiting[parity] += 1;
            let turn = log.committed[parity].turn();
            drop(state);
            log.committed[parity].wait(turn, gathers);
            // Who is released is not counted as waiting any more.
            if let Some(result) = self.resolve_unlocked() {
                return result;
            }
            state = log.lock();
            if state.released[parity] == released {
                state.waiting[parity] -= 1;
            }
        }
    }
}

impl Future for Ticket {
    type Output = Result<Appended, CommitError>;

    /// Never blocks: one of the node's committers does the work, or whoever takes the [`Commit`].
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let log = Arc::clone(&self.staged.log);
        let mut state = log.lock();
        if let Some(result) = self.resolve(&state) {
            return Poll::Ready(result);
        }
        state.wakers.push(context.waker().clone());
        if Shared::claim_commit(&mut state) {
            let commit = Commit::new(Arc::clone(&log), state.sync_time);
            drop(state);
            log.helper.offer(commit);
        }
        Poll::Pending
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.settled {
            return;
        }
        let log = Arc::clone(&self.staged.log);
        let mut state = log.lock();
        if self.resolve(&state).is_none() {
            log.schedule_commit(&mut state);
        }
    }
}
