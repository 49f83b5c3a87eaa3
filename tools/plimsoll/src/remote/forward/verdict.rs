//! What a response means for its message. Pure.

use http::Response;
use http::header::RETRY_AFTER;
use plimsoll_client::QueueSettings;
use serde::Serialize;
use std::time::Duration;

/// The first back-off in a queue that has none. Retries at once would use up all attempts in the shortest outage.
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

pub(super) fn of<T>(response: &Response<T>) -> Verdict {
    let headers = response.headers();
    let is_used_up = headers.get("x-ratelimit-remaining").is_some_and(|left| left == "0");
    match response.status().as_u16() {
        200..300 => Verdict::Done,
        429 => Verdict::Held,
        // So GitHub tells a rate limit.
        403 if is_used_up || headers.contains_key(RETRY_AFTER) => Verdict::Held,
        408 | 500.. => Verdict::Failed,
        _ => Verdict::Rejected,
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
        for (status, left, verdict) in [
            (204, "0", Verdict::Done),
            (301, "9", Verdict::Rejected),
            (400, "0", Verdict::Rejected),
            (403, "9", Verdict::Rejected),
            (403, "0", Verdict::Held),
            (408, "9", Verdict::Failed),
            (429, "9", Verdict::Held),
            (503, "9", Verdict::Failed),
        ] {
            let response = Response::builder().status(status).header("X-RateLimit-Remaining", left);
            assert_eq!(of(&response.body(()).unwrap()), verdict, "{status}, {left} left");
        }
    }

    #[test]
    fn the_back_off_doubles_up_to_the_longest_unless_the_queue_has_its_own() {
        let plain = QueueSettings::default();
        let seconds = |attempt, chance| back_off(&plain, attempt, chance).unwrap().as_secs();
        assert_eq!([1, 2, 3, 1000].map(|attempt| seconds(attempt, 1.0)), [5, 10, 20, 3600]);
        assert_eq!(seconds(2, 0.0), 5);
        assert_eq!(back_off(&QueueSettings { retry_delay_ms: 1, ..plain }, 1, 1.0), None);
    }
}
