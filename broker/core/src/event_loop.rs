//! A runtime on one thread that also syncs: a lone publish goes from its socket to the disk and back without waking another thread.
//!
//! The *runner* runs tasks until they wait for a commit. Then it leaves the runtime, commits, and comes back. If a commit takes long, the
//! *standby* enters the runtime and serves until the runner is back. So a disk that hangs stops nobody else.
//!
//! This relies on what tokio documents for `Runtime::block_on` with the current-thread scheduler: whichever thread calls it drives the
//! tasks, the sockets and the timers.

use parking_lot::{Condvar, Mutex, MutexGuard};
use plimsoll::{Commit, Node};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

/// Commits that usually take longer are left to the committers: the hand-over costs little beside them.
const QUICK: Duration = Duration::from_millis(1);
/// So are larger ones: their publisher is likely to have the next batch on its way.
const SMALL: usize = 32 << 10;
/// After commits that came together, so many lone ones are left to the committers too: they are part of the same load.
const CALM: u32 = 8;
/// Before those, so many go to the committers at once. The disk then works while the ready tasks run.
const AT_ONCE: u32 = 16;
/// So many ready tasks run before offered commits begin. With tokio's 61, a request for many queues is split over several syncs.
const TASKS_A_TURN: u32 = 400;
/// How often the standby looks while there are commits. It takes over when it sees the same one twice.
const LOOK: Duration = Duration::from_millis(3);
/// How long blocking calls may still take when the work is done.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// See the top of the module. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct EventLoop(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    turns: Mutex<Turns>,
    /// For the runner: commits were offered, or the work is done.
    offered: Notify,
    /// For the standby while it serves: the runner is back, or the work is done.
    back: Notify,
    /// For the standby while it sleeps.
    wake: Condvar,
}

#[derive(Debug, Default)]
struct Turns {
    offered: Vec<Commit>,
    /// How many commits the runner has begun.
    commits: u64,
    /// What is left of [`AT_ONCE`].
    at_once: u32,
    is_running: bool,
    is_committing: bool,
    standby_sleeps: bool,
}

/// Ends both threads when the work ends, also by a panic.
struct Running(Arc<Shared>);

impl Drop for Running {
    fn drop(&mut self) {
        let mut turns = self.0.lock();
        turns.is_running = false;
        turns.offered.clear();
        self.0.offered.notify_one();
        self.0.back.notify_one();
        self.0.wake.notify_one();
    }
}

impl EventLoop {
    /// Lets the loop make the small, quick commits of these nodes while it runs.
    pub fn commit_for(&self, nodes: &[Node]) {
        for node in nodes {
            let shared = Arc::clone(&self.0);
            node.offer_commits(move |commit| shared.take(commit));
        }
    }

    /// Runs `work`, and all tasks that it spawns, until `work` is done.
    ///
    /// # Errors
    /// The runtime or its thread cannot be started, or `work` has panicked.
    #[allow(clippy::disallowed_methods, reason = "the thread is this module's own")]
    pub fn run<T: Send + 'static>(
        self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let runtime = Arc::new(
            Builder::new_current_thread().event_interval(TASKS_A_TURN).enable_all().build()?,
        );
        self.0.lock().is_running = true;
        let running = Running(Arc::clone(&self.0));
        let work = runtime.spawn(async move {
            let _running = running;
            work.await
        });
        // The caller is the standby, so that it can return while the runner hangs.
        let (shared, own) = (Arc::clone(&self.0), Arc::clone(&runtime));
        let runner = std::thread::Builder::new().name("plimsoll-serve".to_owned());
        let runner = runner.spawn(move || shared.serve_and_commit(&own))?;
        self.0.stand_by(&runtime);
        let done = runtime.block_on(work).map_err(io::Error::other);
        if !self.0.lock().is_committing {
            let _ = runner.join();
        }
        if let Some(runtime) = Arc::into_inner(runtime) {
            runtime.shutdown_timeout(LAST_WAIT);
        }
        done
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock()
    }

    /// Keeps a commit for the runner, or leaves it to the committers.
    fn take(&self, commit: Commit) {
        let mut turns = self.lock();
        if turns.at_once > 0 {
            turns.at_once -= 1;
        } else if turns.is_running && !turns.is_committing && commit.usual_time() < QUICK {
            turns.offered.push(commit);
            self.offered.notify_one();
        }
    }

    fn serve_and_commit(&self, runtime: &Runtime) {
        let mut lone = CALM;
        loop {
            // Tasks that are ready run first, so it is known whether a request is alone.
            runtime.block_on(self.offered.notified());
            let mut turns = self.lock();
            if !turns.is_running {
                return;
            }
            // Under load the runner has better things to do than to wait for the disk, and many requests share a hand-over.
            lone = match &turns.offered[..] {
                [] => continue,
                [one] if one.tickets() <= 1 && one.bytes() < SMALL => lone.saturating_add(1),
                _ => {
                    turns.at_once = AT_ONCE;
                    0
                }
            };
            if lone <= CALM {
                turns.offered.clear();
            }
            let Some(own) = turns.offered.pop() else { continue };
            turns.commits += 1;
            turns.is_committing = true;
            if std::mem::take(&mut turns.standby_sleeps) {
                self.wake.notify_one();
            }
            drop(turns);
            own.run();
            self.lock().is_committing = false;
            self.back.notify_one();
        }
    }

    fn stand_by(&self, runtime: &Runtime) {
        let (mut turns, mut seen) = (self.lock(), 0);
        while turns.is_running {
            if std::mem::replace(&mut seen, turns.commits) != turns.commits {
                self.wake.wait_for(&mut turns, LOOK);
            } else if turns.is_committing {
                drop(turns);
                runtime.block_on(self.back.notified());
                turns = self.lock();
            } else {
                turns.standby_sleeps = true;
                self.wake.wait(&mut turns);
            }
        }
    }
}
