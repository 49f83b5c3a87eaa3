//! Waiting for a condition. The time limits only end a test that is stuck; they say nothing about speed.

use std::time::{Duration, Instant};

/// Far more than anything takes that is not stuck. No more than a default lease, whose end must not satisfy a test by accident.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The same for what takes many steps: elections, catching up, and filling a disk.
pub const LONG_PATIENCE: Duration = Duration::from_secs(120);

/// The result of one look: `true` or `Some` ends the wait.
pub trait Look {
    type Found;

    fn found(self) -> Option<Self::Found>;
}

impl Look for bool {
    type Found = ();

    fn found(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Look for Option<T> {
    type Found = T;

    fn found(self) -> Self {
        self
    }
}

/// The pause before the next look. It grows, so that a long wait leaves the processor to what it waits for.
#[track_caller]
fn pause(what: &str, waited: Duration, patience: Duration) -> Duration {
    assert!(waited < patience, "waited {patience:?} in vain for: {what}");
    (waited / 10).clamp(Duration::from_millis(2), Duration::from_millis(50))
}

#[track_caller]
fn within<L: Look>(patience: Duration, what: &str, mut look: impl FnMut() -> L) -> L::Found {
    let begun = Instant::now();
    loop {
        if let Some(found) = look().found() {
            return found;
        }
        std::thread::sleep(pause(what, begun.elapsed(), patience));
    }
}

/// Looks until it finds something, for [`PATIENCE`] at most.
#[track_caller]
pub fn until<L: Look>(what: &str, look: impl FnMut() -> L) -> L::Found {
    within(PATIENCE, what, look)
}

/// The same for [`LONG_PATIENCE`].
#[track_caller]
pub fn until_long<L: Look>(what: &str, look: impl FnMut() -> L) -> L::Found {
    within(LONG_PATIENCE, what, look)
}

/// The same functions for async tests.
#[cfg(feature = "net")]
pub mod asynchronous {
    use super::{Duration, Instant, LONG_PATIENCE, Look, PATIENCE, pause};

    async fn within<L: Look>(
        patience: Duration,
        what: &str,
        mut look: impl AsyncFnMut() -> L,
    ) -> L::Found {
        let begun = Instant::now();
        loop {
            if let Some(found) = look().await.found() {
                return found;
            }
            tokio::time::sleep(pause(what, begun.elapsed(), patience)).await;
        }
    }

    pub async fn until<L: Look>(what: &str, look: impl AsyncFnMut() -> L) -> L::Found {
        within(PATIENCE, what, look).await
    }

    pub async fn until_long<L: Look>(what: &str, look: impl AsyncFnMut() -> L) -> L::Found {
        within(LONG_PATIENCE, what, look).await
    }
}
