//! Wakes tasks whose publishes are delayed, so that they need no timer of a runtime.

use crate::clock::Clock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(1);

/// Its thread makes no disk calls, and runs only while a task waits.
#[derive(Debug)]
pub(super) struct Timer {
    clock: Arc<dyn Clock>,
    has_thread: bool,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    wakers: BTreeMap<Duration, Vec<Waker>>,
    is_running: bool,
}

impl Timer {
    pub(super) fn new(clock: Arc<dyn Clock>, has_thread: bool) -> Arc<Self> {
        Arc::new(Self { clock, has_thread, waiting: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[allow(clippy::disallowed_methods, reason = "the module that owns the threads")]
    pub(super) fn wake_at(self: &Arc<Self>, at: Duration, waker: &Waker) {
        let mut waiting = self.lock();
        if self.has_thread && !waiting.is_running {
            let this = Arc::clone(self);
            let run = move || while this.tick() {};
            waiting.is_running =
                std::thread::Builder::new().name("plimsoll-timer".to_owned()).spawn(run).is_ok();
            if !waiting.is_running {
                // The task then looks again at once.
                drop(waiting);
                return waker.wake_by_ref();
            }
        }
        let wakers = waiting.wakers.entry(at).or_default();
        if !wakers.last().is_some_and(|last| last.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }

    /// Says whether any task still waits.
    fn tick(&self) -> bool {
        self.clock.sleep(TICK);
        self.wake_due();
        let mut waiting = self.lock();
        waiting.is_running = !waiting.wakers.is_empty();
        waiting.is_running
    }

    pub(super) fn wake_due(&self) {
        let next = || {
            Some(
                self.lock()
                    .wakers
                    .first_entry()
                    .filter(|of| *of.key() <= self.clock.elapsed())?
                    .remove(),
            )
        };
        std::iter::from_fn(next).flatten().for_each(Waker::wake);
    }
}
