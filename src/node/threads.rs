//! The threads of a node: each is a loop round one step.

use super::Inner;
use super::pressure::SAMPLE_EVERY;
use crate::error::{DiskError, OpenError};
use crate::log::Helper;
use crate::pool::Step;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How often the worker takes a turn, however busy it is.
pub(super) const TURN: Duration = Duration::from_millis(250);

/// How long the pool waits between two parts of a file that it makes ahead: 250 MB a second at most.
const PACE: Duration = Duration::from_millis(4);
/// Commit threads that start with the node. The others start when all are busy.
const FIRST_COMMITTERS: usize = 8;

/// Ends the threads when it is dropped. Public handles share it; the threads and the node's own handles of logs do not.
pub(super) struct Guard {
    inner: Arc<Inner>,
    threads: Arc<Mutex<Threads>>,
    /// Held while they are waited for.
    ending: Mutex<()>,
}

impl Guard {
    pub(super) fn start(inner: &Arc<Inner>) -> Result<Self, OpenError> {
        let threads = Arc::default();
        if inner.threads {
            Threads::start(inner, &threads).inspect_err(|_| inner.hub.close())?;
        }
        Ok(Self { inner: Arc::clone(inner), threads, ending: Mutex::default() })
    }

    pub(super) fn end(&self) {
        self.inner.hub.close();
        self.inner.watch.close();
        self.inner.pool.hurry();
        let _ending = self.ending.lock();
        let threads = || self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        // A waker may drop the last handle on one of these threads, which cannot wait for itself.
        if threads().all.iter().any(|of| of.thread().id() == std::thread::current().id()) {
            return;
        }
        // One that still commits may start another.
        for thread in std::iter::from_fn(|| threads().all.pop()) {
            // A thread that panicked has reported itself.
            let _ = thread.join();
        }
        self.inner.hub.end();
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.end();
    }
}

#[derive(Default)]
struct Threads {
    all: Vec<JoinHandle<()>>,
    committers: usize,
}

impl Threads {
    fn start(inner: &Arc<Inner>, all: &Arc<Mutex<Self>>) -> Result<(), OpenError> {
        let mut threads = all.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..inner.options.committers.min(FIRST_COMMITTERS) {
            threads.add_committer(inner, all)?;
        }
        let this = Arc::clone(inner);
        let body = move || {
            loop {
                let (log, closing) = this.hub.next_prepare(TURN);
                match log {
                    Some(log) => log.prepare(),
                    None if closing => break,
                    None => this.take_turn(),
                }
                this.take_overdue_turn();
            }
        };
        threads.spawn(inner, "plimsoll-worker".to_owned(), body)?;
        let this = Arc::clone(inner);
        let body = move || {
            while !this.hub.is_closing() {
                match this.pool.step() {
                    Step::Done => {}
                    Step::Paced => this.clock.sleep(PACE),
                    Step::Idle => this.pool.wait(TURN),
                }
            }
        };
        threads.spawn(inner, "plimsoll-pool".to_owned(), body)?;
        let this = Arc::clone(inner);
        let body = move || {
            let mut trim_at = Duration::ZERO;
            while !this.hub.is_closing() {
                let (memory, now) = (this.watch.pressure().memory, this.clock.elapsed());
                let is_high = memory.used > memory.soft / 2;
                if is_high && now >= trim_at {
                    crate::fs::trim_allocator();
                    // A large heap takes long, and other threads wait for it.
                    let took = this.clock.elapsed().saturating_sub(now);
                    trim_at = now + (20 * took).clamp(SAMPLE_EVERY / 4, 3 * SAMPLE_EVERY);
                }
                this.watch.sample_memory();
                // A heap that does not grow still takes memory when it uses trimmed pages again.
                this.hub.wait_to_close(if is_high { SAMPLE_EVERY / 20 } else { SAMPLE_EVERY });
            }
        };
        threads.spawn(inner, "plimsoll-memory".to_owned(), body)?;
        for disk in inner.watch.disks() {
            inner.start_sampler(&disk)?;
        }
        Ok(())
    }

    fn add_committer(
        &mut self,
        inner: &Arc<Inner>,
        all: &Arc<Mutex<Self>>,
    ) -> Result<(), OpenError> {
        let (this, all) = (Arc::clone(inner), Arc::clone(all));
        let body = move || {
            let mut is_background = false;
            while let Some(job) = this.hub.next_for_committer(&mut is_background) {
                if !this.hub.has_idle_committer()
                    && let Ok(mut threads) = all.lock()
                    && threads.committers < this.options.committers
                    && let Err(error) = threads.add_committer(&this, &all)
                {
                    tracing::debug!(%error, "the node goes on with fewer commit threads");
                }
                job.run();
            }
        };
        self.committers += 1;
        self.spawn(inner, format!("plimsoll-commit-{}", self.committers - 1), body)
    }

    #[allow(clippy::disallowed_methods, reason = "the room that owns the threads")]
    fn spawn(
        &mut self,
        inner: &Inner,
        name: String,
        body: impl FnOnce() + Send + 'static,
    ) -> Result<(), OpenError> {
        let started = std::thread::Builder::new().name(name).spawn(body);
        match started {
            Ok(thread) => {
                self.all.push(thread);
                Ok(())
            }
            Err(error) => {
                let path = inner.dirs.first().map_or(Path::new(""), |dir| &dir.path);
                Err(DiskError::new("start a thread for", path, error).into())
            }
        }
    }
}
