//! Follows the broker's token bucket by its rate headers, so that publishes wait instead of being refused.
//!
//! Gathered requests mostly get no such headers. So while tokens are short, publishes take their queue's own route.

use crate::error::Error;
use crate::pacer::TokenBucket;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const BYTES_A_TOKEN: usize = 16 << 10;

#[derive(Debug, Default)]
pub(crate) struct Allowance {
    /// A client without a rate reads only this.
    is_limited: AtomicBool,
    /// Held by the first publish in line.
    front: tokio::sync::Mutex<()>,
    estimate: Mutex<Estimate>,
}

/// Pure: time is handed in.
#[derive(Debug, Default)]
struct Estimate {
    /// The last headers, and when `left` was right.
    told: Option<(TokenBucket, Instant)>,
    left: f64,
    per_second: f64,
    /// The rate that a refusal has named.
    exact: Option<f64>,
    /// The tokens of requests without a response, which the headers may not count yet.
    unanswered: f64,
    /// The request that has brought the last headers is among them.
    is_fresh: bool,
}

/// The tokens of one request, until it is answered or given up.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    of: &'a Allowance,
    tokens: f64,
    has_waited: bool,
    /// How many messages may go.
    pub(crate) count: usize,
    pub(crate) needs_headers: bool,
}

impl Allowance {
    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    /// Waits until the first of the messages with these sizes may go. A wait beyond `end` is left to the broker to refuse, with its reason.
    pub(crate) async fn turn(&self, sizes: Vec<usize>, end: Instant) -> Turn<'_> {
        let cost = |size: &usize| {
            f64::from(u32::try_from(size.div_ceil(BYTES_A_TOKEN)).unwrap_or(u32::MAX))
        };
        let (first, mut has_waited) = (sizes.first().map_or(1.0, cost), false);
        let _front = timeout_at(end, self.front.lock()).await;
        let is_late = loop {
            let now = Instant::now();
            let wait = self.estimate.lock().wait(first, now);
            if wait.is_zero() || wait >= end - now {
                break wait >= end - now;
            }
            sleep(wait).await;
            has_waited = true;
        };
        let mut estimate = self.estimate.lock();
        let (left, mut tokens, mut count) = (estimate.refill(Instant::now()), 0.0, 0);
        for cost in sizes.iter().map(cost) {
            if count > 0 && !is_late && tokens + cost > left {
                break;
            }
            (tokens, count) = (tokens + cost, count + 1);
        }
        estimate.left -= tokens;
        estimate.unanswered += tokens;
        let needs_headers = has_waited || estimate.told.is_none() || estimate.left < 1.0;
        Turn { of: self, tokens, has_waited, count, needs_headers }
    }

    /// Takes the headers of a response on a queue's own route.
    pub(crate) fn hear(&self, bucket: Option<TokenBucket>) {
        if bucket.is_some() || self.is_limited() {
            self.estimate.lock().hear(bucket, Instant::now());
            self.is_limited.store(bucket.is_some(), Ordering::Relaxed);
        }
    }

    pub(crate) fn note_refusal(&self, error: &Error) {
        let is_rate = |setting: &String| setting.ends_with("per_second");
        let Some(refusal) = error.refusal().filter(|of| of.setting.as_ref().is_some_and(is_rate))
        else {
            return;
        };
        let mut estimate = self.estimate.lock();
        estimate.refill(Instant::now());
        estimate.left = estimate.left.min(0.0);
        estimate.exact = refusal.limit.and_then(|of| u32::try_from(of.max(1)).ok()).map(f64::from);
        estimate.per_second = estimate.exact.unwrap_or(estimate.per_second);
        self.is_limited.store(true, Ordering::Relaxed);
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut estimate = self.of.estimate.lock();
        estimate.unanswered -= self.tokens;
        if std::mem::take(&mut estimate.is_fresh) {
            // The headers have counted it, and it was still among the unanswered.
            estimate.left += self.tokens;
            if self.has_waited {
                estimate.speed_up(self.tokens);
            }
        }
    }
}

impl Estimate {
    fn refill(&mut self, now: Instant) -> f64 {
        let Some((bucket, at)) = &mut self.told else { return f64::INFINITY };
        let more = (now - std::mem::replace(at, now)).as_secs_f64() * self.per_second;
        self.left = (self.left + more).min(bucket.burst.into());
        self.left
    }

    fn wait(&mut self, tokens: f64, now: Instant) -> Duration {
        let Some((bucket, _)) = self.told else { return Duration::ZERO };
        let missing = tokens.min(bucket.burst.into()) - self.refill(now);
        Duration::try_from_secs_f64(missing / self.per_second).unwrap_or_default()
    }

    fn hear(&mut self, bucket: Option<TokenBucket>, now: Instant) {
        let before = std::mem::replace(&mut self.told, bucket.map(|of| (of, now)));
        let Some(TokenBucket { left, burst, seconds }) = bucket else { return };
        if before.is_none_or(|(of, _)| (of.burst, of.seconds) != (burst, seconds)) {
            (self.per_second, self.exact) = (f64::from(burst) / f64::from(seconds), None);
        }
        (self.left, self.is_fresh) = (f64::from(left) - self.unanswered, self.unanswered > 0.0);
    }

    /// The window is rounded up to whole seconds. So a bucket that was full after a wait may refill faster than it says.
    fn speed_up(&mut self, spent: f64) {
        let Some((TokenBucket { left, burst, seconds }, _)) = self.told else { return };
        if f64::from(left) + spent >= f64::from(burst) {
            let most = f64::from(burst) / f64::from(seconds - 1).max(0.001);
            self.per_second = (self.per_second * 2.0).min(self.exact.unwrap_or(most));
        }
    }
}
