//! What a response means for its message.

use super::vendors;
use http::header::RETRY_AFTER;
use http::{HeaderMap, Response};
use plimsoll_client::{Pacer, QueueSettings};
use serde::Serialize;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The first back-off in a queue that has none. Retries at once would use up all attempts in a moment.
const RETRY_DELAY_MS: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Done,
    /// It comes again, and has used no attempt.
    Held,
    /// It comes again if it has attempts left.
    Failed,
    Rejected,
}

/// What one call shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// A success, or a status of `--message-error`. It never counts as a failure of the API.
    Sure(Verdict),
    /// The API asks for a pause.
    Limited,
    Failed(Verdict),
    /// Nothing was sent, so it cannot be the message.
    Unreachable,
}

/// Some APIs send `Retry-After` with every response, beside a budget that is far from empty. GitHub has limits beside its budget.
pub(super) fn asks_for_pause(headers: &HeaderMap) -> bool {
    let has_calls_left = || {
        let pacer = Pacer::new(1, Duration::ZERO);
        pacer.observe(200, headers);
        pacer.remaining() > Some(0)
    };
    headers.contains_key(RETRY_AFTER) && (vendors::is_github(headers) || !has_calls_left())
}

/// `own` are the statuses of `--message-error`.
pub(super) fn of(
    response: &Response<impl AsRef<[u8]>>,
    attempt: u32,
    own: &[RangeInclusive<u16>],
) -> Outcome {
    let (status, headers) = (vendors::meaning(response), response.headers());
    let is_used_up = headers.get("x-ratelimit-remaining").is_some_and(|left| left == "0");
    let is_own = own.iter().any(|named| named.contains(&status));
    match status {
        420 | 429 => Outcome::Limited,
        403 if is_used_up || asks_for_pause(headers) => Outcome::Limited,
        // 303 names what the call has made (RFC 9110, 15.4.4).
        200..=299 | 303 => Outcome::Sure(Verdict::Done),
        408 | 500.. if is_own => Outcome::Sure(Verdict::Failed),
        _ if is_own => Outcome::Sure(Verdict::Rejected),
        400..500 | 503 if asks_for_pause(headers) => Outcome::Limited,
        // An earlier call with the same `Idempotency-Key` may still be running.
        409 if attempt > 1 => Outcome::Failed(Verdict::Held),
        // The API has done nothing, and blames the credentials, the URL or itself.
        301 | 307 | 308 | 401..=405 | 407 | 410 | 503 => Outcome::Failed(Verdict::Held),
        400 | 409 | 413 | 415 | 422 => Outcome::Failed(Verdict::Rejected),
        // The call may have had an effect.
        _ => Outcome::Failed(Verdict::Failed),
    }
}

/// The wait after a failed attempt, by the broker's rule. None if the queue sets its own. `chance` is from 0 to 1.
pub(super) fn back_off(queue: &QueueSettings, attempt: u32, chance: f64) -> Option<Duration> {
    let doubled = RETRY_DELAY_MS << attempt.saturating_sub(1).min(32);
    let most = Duration::from_millis(doubled.min(queue.retry_delay_max_ms));
    (queue.retry_delay_ms == 0).then(|| most.mul_f64(0.5 + chance / 2.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_decides_and_a_403_may_be_a_rate_limit() {
        for (status, left, outcome) in [
            (204, "0", Outcome::Sure(Verdict::Done)),
            (301, "9", Outcome::Failed(Verdict::Held)),
            (302, "9", Outcome::Failed(Verdict::Failed)),
            (303, "9", Outcome::Sure(Verdict::Done)),
            (400, "0", Outcome::Failed(Verdict::Rejected)),
            (403, "9", Outcome::Failed(Verdict::Held)),
            (403, "0", Outcome::Limited),
            (408, "9", Outcome::Failed(Verdict::Failed)),
            (422, "9", Outcome::Failed(Verdict::Rejected)),
            (429, "9", Outcome::Limited),
            (502, "9", Outcome::Failed(Verdict::Failed)),
            (503, "9", Outcome::Failed(Verdict::Held)),
        ] {
            let response = Response::builder().status(status).header("X-RateLimit-Remaining", left);
            assert_eq!(of(&response.body("").unwrap(), 1, &[]), outcome, "{status}, {left} left");
        }
    }

    #[test]
    fn the_back_off_doubles_up_to_the_longest_unless_the_queue_has_its_own() {
        let plain = QueueSettings { retry_delay_ms: 0, ..QueueSettings::default() };
        let seconds = |attempt, chance| back_off(&plain, attempt, chance).unwrap().as_secs();
        assert_eq!([1, 2, 3, 1000].map(|attempt| seconds(attempt, 1.0)), [5, 10, 20, 3600]);
        assert_eq!(seconds(2, 0.0), 5);
        assert_eq!(back_off(&QueueSettings { retry_delay_ms: 1, ..plain }, 1, 1.0), None);
    }
}
