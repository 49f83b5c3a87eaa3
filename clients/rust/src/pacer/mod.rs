//! Paces a worker's own calls to a third party. `hints` reads responses and `schedule` decides; both are pure. This file waits.

mod hints;
mod schedule;
#[cfg(test)]
mod tests;

pub(crate) use hints::TokenBucket;

use hints::Hints;
use parking_lot::Mutex;
use schedule::{FAR, Schedule};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Spaces the calls of one process to an API evenly, and holds them when the API says that its limit is reached.
///
/// Clones share one rate. Callers get their turns in the order in which they came, and a pause saves up no burst. For a limit
/// that several processes share there is the [`Throttle`](crate::Throttle).
///
/// ```
/// use plimsoll_client::{Pacer, PacedBy};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// # let call_the_api = async || http::Response::builder()
/// #     .header("X-RateLimit-Remaining", 0).header("X-RateLimit-Reset", 60).body(()).unwrap();
/// let pacer = Pacer::new(10, Duration::from_secs(1));
///
/// pacer.ready().await;
/// let response = call_the_api().await;
/// pacer.observe(response.status().as_u16(), response.headers());
///
/// // That was the last call for a minute. A worker now gives its message back with a hold of `held.wait`.
/// let held = pacer.ready_within(Duration::from_secs(5)).await.unwrap_err();
/// assert_eq!((held.by, pacer.remaining()), (PacedBy::Budget, Some(0)));
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Pacer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    schedule: Mutex<Schedule>,
    /// Held by the first caller in line. Tokio's mutex is fair, and only its holder needs a timer.
    front: tokio::sync::Mutex<()>,
    waiting: AtomicU32,
    /// A response has changed the schedule.
    changed: Notify,
}

/// What holds a call back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PacedBy {
    /// The pacer's own rate, with the callers that came earlier.
    Rate,
    /// The API asked for a pause: with `Retry-After`, or with a refusal that names no time.
    RetryAfter,
    /// No call remains of those that the API allows.
    Budget,
}

/// A [`Pacer`] has no turn in time. The attempt has cost nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotReady {
    /// When a turn is expected. It is not reserved.
    pub until: Instant,
    /// How far away that was when this error was made.
    pub wait: Duration,
    /// Why.
    pub by: PacedBy,
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.by {
            PacedBy::Rate => "the pacer's own rate limit is reached",
            PacedBy::RetryAfter => "the API asked for a pause",
            PacedBy::Budget => "the API's budget is used up",
        };
        write!(f, "no call for {:.3} s: {why}", self.wait.as_secs_f64())
    }
}

impl std::error::Error for NotReady {}

/// Counts a caller as waiting until it has its turn or is dropped.
struct InLine<'a>(&'a AtomicU32);

impl<'a> InLine<'a> {
    fn join(waiting: &'a AtomicU32) -> Self {
        waiting.fetch_add(1, Ordering::Relaxed);
        Self(waiting)
    }
}

impl Drop for InLine<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pacer {
    /// At most `calls` in each `period`; 0 calls count as 1. With a period of zero only the API's responses hold calls back.
    ///
    /// Two calls are never closer than `period / calls`. Timers are up to 2 ms late, so rates of hundreds a second are not
    /// reached in full.
    #[must_use]
    pub fn new(calls: u32, period: Duration) -> Self {
        Self(Arc::new(Shared {
            schedule: Schedule::new(calls, period, Instant::now()).into(),
            front: ().into(),
            waiting: AtomicU32::new(0),
            changed: Notify::new(),
        }))
    }

    /// Waits for the turn of one call.
    ///
    /// # Cancel safety
    /// The turn is taken at the moment of return. If the future is dropped, the next caller moves up.
    pub async fn ready(&self) {
        let _in_line = InLine::join(&self.0.waiting);
        let _front = self.0.front.lock().await;
        loop {
            // Made before the look at the schedule, so that no change is missed.
            let changed = self.0.changed.notified();
            let Err(held) = self.0.schedule.lock().take(Instant::now(), 0) else { return };
            let _ = timeout_at(held.until, changed).await;
        }
    }

    /// As [`ready`](Self::ready), but waits at most `limit`.
    ///
    /// # Errors
    /// The turn would come later. This is told as soon as it is known, without waiting for the limit.
    pub async fn ready_within(&self, limit: Duration) -> Result<(), NotReady> {
        let now = Instant::now();
        let end = now + limit.min(FAR);
        let turn = self.0.schedule.lock().turn(now, self.waiting());
        if turn.until > end {
            return Err(turn);
        }
        tokio::select! {
            biased;
            () = self.ready() => Ok(()),
            () = self.too_late(end) => {
                Err(self.0.schedule.lock().turn(Instant::now(), self.waiting()))
            }
        }
    }

    /// Takes the turn of one call, if that is now.
    ///
    /// # Errors
    /// It is later, or other callers are waiting.
    pub fn try_ready(&self) -> Result<(), NotReady> {
        self.0.schedule.lock().take(Instant::now(), self.waiting())
    }

    /// Learns from the response to a call. Call it once for each response. What it learns also holds callers that wait already.
    ///
    /// `headers` is a `&http::HeaderMap`, or pairs of name and value such as `[("Retry-After", "30")]`.
    ///
    /// | header | effect |
    /// |---|---|
    /// | `Retry-After`, in seconds or as a date | With a status of 400 or more: no call until then. |
    /// | `X-RateLimit-Remaining` | So many calls until `X-RateLimit-Reset-After` or `X-RateLimit-Reset`. A reset is in seconds from now; above 10⁹ it is a Unix time, and above 10¹² one in milliseconds. |
    /// | `RateLimit-Remaining`, `X-RateLimit-Remaining-Requests` | The same with `RateLimit-Reset` or `X-RateLimit-Reset-Requests`, which may be a duration such as `6m0s`. |
    /// | `X-RateLimit-Remaining-Tokens` | If it is 0: no call until `X-RateLimit-Reset-Tokens`. |
    /// | `Age` | Above 0, the response is from a cache, and its budgets are ignored. |
    /// | `RateLimit` | `remaining` calls in `reset` seconds. Or `r` calls in `t` seconds, or `a` in `w`, for each policy. One with another unit than requests in `RateLimit-Policy` is ignored. |
    ///
    /// Calls that have no response yet are taken off what remains. Values that make no sense are ignored. A budget without
    /// a usable time lasts a second, and nothing lasts longer than a day.
    ///
    /// A 429 without a time stops calls for a second. A 429 or 403 that leaves calls in a budget, or is from GitHub, is taken for a
    /// secondary rate limit, and stops them for a minute. Both pauses double with each refusal in a row, up to an hour.
    pub fn observe<N: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        status: u16,
        headers: impl IntoIterator<Item = (N, V)>,
    ) {
        #[allow(
            clippy::disallowed_methods,
            reason = "not the engine: no simulator replays a client"
        )]
        let hints = Hints::read(status, headers, SystemTime::now());
        self.0.schedule.lock().learn(&hints, Instant::now());
        if hints != Hints::default() {
            self.0.changed.notify_waiters();
        }
    }

    /// How many calls are left of the API's tightest budget; none if it has named none, or that one has been reset since.
    #[must_use]
    pub fn remaining(&self) -> Option<u64> {
        self.0.schedule.lock().remaining(Instant::now())
    }

    fn waiting(&self) -> u32 {
        self.0.waiting.load(Ordering::Relaxed)
    }

    /// Returns at `end`, or when a response has put every turn behind it.
    async fn too_late(&self, end: Instant) {
        loop {
            let changed = self.0.changed.notified();
            let turn = self.0.schedule.lock().turn(Instant::now(), 0);
            if turn.until > end {
                return;
            }
            tokio::select! {
                () = changed => {}
                () = sleep_until(end) => return,
            }
        }
    }
}
