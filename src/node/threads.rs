//! The threads of a node: each is a loop round one step.

use super::Inner;
use super::pressure::SAMPLE_EVERY;
use crate::error::{DiskError, OpenError};
use crate::pool::Step;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How often the worker takes a turn, however busy it is.
pub(super) const TURN: Duration = Duration::from_millis(250);

/// How long the pool waits between two parts of a file that it makes ahead: 250 MB a second at most.
const PACE: Duration = Duration::from_millis(4);
/// Ends the threads when it is dropped. Public handles share it; the threads and the node's own handles of logs do not.
pub(super) struct Guard {
    inner: Arc<Inner>,
    threads: Mutex<Threads>,
}

impl Guard {
    pub(super) fn start(inner: &Arc<Inner>) -> Result<Self, OpenError> {
        let threads = if inner.threads { Threads::start(inner)? } else { Threads::default() };
        Ok(Self { inner: Arc::clone(inner), threads: threads.into() })
    }

    pub(super) fn end(&self) {
        self.inner.hub.close();
        self.inner.watch.close();
        self.inner.pool.hurry();
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        // A waker may drop the last handle on one of these threads, which cannot wait for itself.
        if threads.0.iter().any(|of| of.thread().id() == std::thread::current().id()) {
            return;
        }
        for thread in threads.0.drain(..) {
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
struct Threads(Vec<JoinHandle<()>>);

impl Threads {
    fn start(inner: &Arc<Inner>) -> Result<Self, OpenError> {
        let mut threads = Self::default();
        for number in 0..inner.options.committers {
            let this = Arc::clone(inner);
            let body = move || {
                while let Some(log) = this.hub.next_commit() {
                    log.commit_staged();
                }
            };
            threads.spawn(inner, format!("plimsoll-commit-{number}"), body)?;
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
            while !this.hub.is_closing() {
                this.watch.sample_memory(this.buffers.bytes());
                this.hub.wait_to_close(SAMPLE_EVERY);
            }
        };
        threads.spawn(inner, "plimsoll-memory".to_owned(), body)?;
        for disk in inner.watch.disks() {
            inner.start_sampler(&disk)?;
        }
        Ok(threads)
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
                self.0.push(thread);
                Ok(())
            }
            Err(error) => {
                inner.hub.close();
                let path = inner.dirs.first().map_or(Path::new(""), |dir| &dir.path);
                Err(DiskError::new("start a thread for", path, error).into())
            }
        }
    }
}
