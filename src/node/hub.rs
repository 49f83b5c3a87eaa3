//! What logs ask the node to do: commits and preparations, taken by threads or by a simulator's steps.

use super::timer::Timer;
use crate::format::name::LogName;
use crate::log::{Commit, Helper, Journal, Shared};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicIsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// Something to do for a log.
#[derive(Debug)]
pub(super) enum Job {
    Commit(Arc<Shared>),
    Prepare(Arc<Shared>),
    WriteOut(Arc<Shared>),
    KeepUp(Arc<Journal>),
}

impl Job {
    pub(super) fn run(self) {
        match self {
            Self::Commit(log) => log.commit_staged(),
            Self::Prepare(log) => log.prepare(),
            Self::WriteOut(log) => log.write_out_scheduled(),
            // The worker's next turn opens the closed logs.
            Self::KeepUp(journal) => drop(journal.keep_up()),
        }
    }
}

/// So many committers work for journals at once. More would let a commit wait behind them in the device.
const BACKGROUND_MAX: usize = 4;

#[derive(Debug, Default)]
struct Queues {
    commits: VecDeque<Arc<Shared>>,
    prepares: VecDeque<Arc<Shared>>,
    /// What committers do for journals when no commit waits, and how many are at that.
    background: VecDeque<Job>,
    in_background: usize,
    closing: bool,
    ended: bool,
    /// Threads that wait for a commit and for a preparation: to wake nobody is a system call too.
    idle_commit: usize,
    idle_prepare: usize,
    /// A committer was woken and has not looked yet. It wakes the next one, so that the caller of many commits pays for one only.
    is_waking: bool,
}

impl Queues {
    fn can_begin_background(&self) -> bool {
        !self.background.is_empty() && self.in_background < BACKGROUND_MAX && !self.closing
    }

    /// Committers that wait for a commit, without those that one is there for; negative if commits wait for them.
    fn spare_committers(&self) -> isize {
        self.idle_commit.cast_signed() - self.commits.len().cast_signed()
    }
}

/// Who is offered commits before the committers.
pub(super) struct Taker(pub(super) Box<dyn Fn(Commit) + Send + Sync>);

impl std::fmt::Debug for Taker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Taker")
    }
}

/// The queues.
#[derive(Debug)]
pub(super) struct Hub {
    pub(super) timer: Arc<Timer>,
    in_use: Mutex<BTreeSet<LogName>>,
    /// The unused bytes that the logs are about to give back, for each device that is short.
    unused: Mutex<BTreeMap<u64, u64>>,
    queues: Mutex<Queues>,
    /// [`Queues::spare_committers`], for who has not got the lock.
    spare_committers: AtomicIsize,
    commit: Condvar,
    prepare: Condvar,
    closing: Condvar,
    pub(super) taker: OnceLock<Taker>,
}

impl Hub {
    pub(super) fn new(timer: Arc<Timer>) -> Self {
        let (in_use, unused, queues, spare_committers, commit, prepare, closing, taker) =
            Default::default();
        Self { timer, in_use, unused, queues, spare_committers, commit, prepare, closing, taker }
    }

    /// The logs that the worker has to look at. No other lock is taken under this one.
    pub(super) fn in_use(&self) -> std::sync::MutexGuard<'_, BTreeSet<LogName>> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_unused(&self, by_device: BTreeMap<u64, u64>) {
        *self.unused.lock().unwrap_or_else(PoisonError::into_inner) = by_device;
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, queues: &Queues) {
        self.spare_committers.store(queues.spare_committers(), Ordering::Relaxed);
    }

    fn wake_committer(&self, mut queues: std::sync::MutexGuard<'_, Queues>) {
        if queues.idle_commit > 0
            && (!queues.commits.is_empty() || queues.can_begin_background())
            && !queues.is_waking
        {
            queues.is_waking = true;
            // Or the committer wakes up only to wait for this lock.
            drop(queues);
            self.commit.notify_one();
        }
    }

    /// The next job of a committer; blocks for one. `None` when the node closes. `is_background` says what its last job was, and then
    /// what this one is.
    pub(super) fn next_for_committer(&self, is_background: &mut bool) -> Option<Job> {
        let mut queues = self.lock();
        queues.in_background -= usize::from(*is_background);
        loop {
            *is_background = queues.commits.is_empty() && queues.can_begin_background();
            queues.in_background += usize::from(*is_background);
            let job = if *is_background {
                queues.background.pop_front()
            } else {
                queues.commits.pop_front().map(Job::Commit)
            };
            if job.is_some() {
                self.note(&queues);
                self.wake_committer(queues);
                return job;
            }
            if queues.closing {
                return None;
            }
            queues.idle_commit += 1;
            self.note(&queues);
            queues = self.commit.wait(queues).unwrap_or_else(PoisonError::into_inner);
            queues.idle_commit -= 1;
            queues.is_waking = false;
            self.note(&queues);
        }
    }

    fn in_background(&self, add: impl FnOnce(&mut VecDeque<Job>)) {
        let mut queues = self.lock();
        if !queues.ended {
            add(&mut queues.background);
            self.wake_committer(queues);
        }
    }

    /// The next preparation; blocks for one, at most `timeout`. The flag says that the node closes.
    pub(super) fn next_prepare(&self, timeout: Duration) -> (Option<Arc<Shared>>, bool) {
        let mut queues = self.lock();
        if queues.prepares.is_empty() && !queues.closing {
            queues.idle_prepare += 1;
            let waited = self.prepare.wait_timeout(queues, timeout);
            queues = waited.unwrap_or_else(PoisonError::into_inner).0;
            queues.idle_prepare -= 1;
        }
        (queues.prepares.pop_front(), queues.closing)
    }

    /// The next job of any kind, without waiting.
    pub(super) fn try_next(&self) -> Option<Job> {
        let mut queues = self.lock();
        let prepare = queues.prepares.pop_front().map(Job::Prepare);
        let job = prepare.or_else(|| queues.commits.pop_front().map(Job::Commit));
        self.note(&queues);
        job.or_else(|| queues.background.pop_front())
    }

    /// Whether the node closes.
    pub(super) fn is_closing(&self) -> bool {
        self.lock().closing
    }

    /// Waits until the node closes, at most `timeout`.
    pub(super) fn wait_to_close(&self, timeout: Duration) {
        let queues = self.lock();
        let open = |queues: &mut Queues| !queues.closing;
        drop(self.closing.wait_timeout_while(queues, timeout, open));
    }

    /// Lets the threads end once their queues are empty.
    pub(super) fn close(&self) {
        let mut queues = self.lock();
        queues.closing = true;
        if queues.idle_commit > 0 {
            self.commit.notify_all();
        }
        if queues.idle_prepare > 0 {
            self.prepare.notify_all();
        }
        self.closing.notify_all();
    }

    /// Lets go of what nobody will do any more, and takes nothing from now on: a queue that is left holds logs, which hold
    /// the queue, and none of them would ever be freed.
    pub(super) fn end(&self) {
        let mut queues = self.lock();
        queues.ended = true;
        let left = (
            std::mem::take(&mut queues.commits),
            std::mem::take(&mut queues.prepares),
            std::mem::take(&mut queues.background),
        );
        drop(queues);
        // A log's last handle may be among them, and closing files is no work for under a lock.
        drop(left);
    }
}

impl Helper for Hub {
    fn wake_at(&self, at: Duration, waker: &std::task::Waker) {
        self.timer.wake_at(at, waker);
    }

    fn offer(&self, commit: Commit) {
        if let Some(Taker(take)) = self.taker.get() {
            take(commit);
        }
    }

    fn write_out(&self, log: Arc<Shared>) {
        self.in_background(|jobs| jobs.push_back(Job::WriteOut(log)));
    }

    fn keep_up_journal(&self, journal: Arc<Journal>) {
        self.in_background(|jobs| jobs.push_front(Job::KeepUp(journal)));
    }

    fn look_after(&self, log: &LogName) {
        self.in_use().insert(log.clone());
    }

    fn missing_on(&self, device: u64, lacking: u64) -> u64 {
        let unused = self.unused.lock().unwrap_or_else(PoisonError::into_inner);
        unused.get(&device).map_or(0, |unused| lacking.saturating_sub(*unused))
    }

    fn has_idle_committer(&self) -> bool {
        self.spare_committers.load(Ordering::Relaxed) > 0
    }

    fn commits_wait(&self) -> bool {
        self.spare_committers.load(Ordering::Relaxed) < 0
    }

    fn commit(&self, log: Arc<Shared>) -> bool {
        let mut queues = self.lock();
        let spare = queues.spare_committers() > 0;
        if !queues.ended {
            queues.commits.push_back(log);
            self.note(&queues);
            self.wake_committer(queues);
        }
        spare
    }

    fn prepare(&self, log: Arc<Shared>) {
        let mut queues = self.lock();
        if !queues.ended {
            queues.prepares.push_back(log);
            if queues.idle_prepare > 0 {
                self.prepare.notify_one();
            }
        }
    }
}
