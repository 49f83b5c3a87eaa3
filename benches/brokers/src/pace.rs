//! An open loop: messages are due at times that do not depend on any answer.

use crate::ledger::micros;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

/// Arrivals of a Poisson process, the same for each system. Even gaps would never let two publishes meet.
fn schedule(rate: usize, length: Duration) -> Vec<Duration> {
    let (mut random, count) = (fastrand::Rng::with_seed(0), rate as f64 * length.as_secs_f64());
    let mut times: Vec<_> =
        (0..count.ceil() as usize).map(|_| length.mul_f64(random.f64())).collect();
    times.sort_unstable();
    times
}

/// Calls `send` with each due time, even one that is long past. Returns by how many microseconds each call was late.
///
/// It blocks its thread: tokio's timer rounds up to a millisecond, which is more than a delivery takes.
pub(crate) fn run(
    rate: usize,
    length: Duration,
    mut send: impl FnMut(Instant) -> ControlFlow<()>,
) -> Vec<u32> {
    // Or Linux adds up to 50 µs to each sleep.
    let _ = nix::sys::prctl::set_timerslack(1);
    let (times, begun, mut late) = (schedule(rate, length), Instant::now(), Vec::new());
    for due in times.into_iter().map(|time| begun + time) {
        std::thread::sleep(due - Instant::now());
        late.push(micros(due, Instant::now()));
        if send(due).is_break() {
            break;
        }
    }
    late
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_neither_moves_nor_drops_due_times() {
        let (length, mut dues) = (Duration::from_millis(10), Vec::new());
        let late = run(1_000, length, |due| {
            assert!(due <= Instant::now());
            dues.push(due);
            std::thread::sleep(length);
            ControlFlow::Continue(())
        });
        assert_eq!(dues.len(), 10);
        assert!(dues.is_sorted() && dues[9] - dues[0] <= length);
        assert!(late[9] >= 80_000);
    }
}
