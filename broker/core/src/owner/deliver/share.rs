//! How many messages one of AMQP's consumers gets in its turn. Pure.
//!
//! A burst is shared among those that wait, so that no slow job waits behind another. While jobs are many and quick, that would only
//! multiply the writes to sockets.

const WINDOW_MS: u64 = 50;
/// Jobs are many and quick if a window has so many deliveries, and they are held for so long on average at most.
const MANY: u64 = 50;
const QUICK_MS: u64 = 10;
/// Then a turn may have so many.
const BATCH: u64 = 8;

/// A queue's deliveries in the last two windows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Throughput {
    window: u64,
    current: u64,
    previous: u64,
}

impl Throughput {
    const fn at(self, now_ms: u64) -> Self {
        let window = now_ms / WINDOW_MS;
        match window.saturating_sub(self.window) {
            0 => self,
            1 => Self { window, current: 0, previous: self.current },
            _ => Self { window, current: 0, previous: 0 },
        }
    }

    pub(super) const fn add(&mut self, now_ms: u64, deliveries: u64) {
        *self = self.at(now_ms);
        self.current += deliveries;
    }

    pub(super) fn share(self, now_ms: u64, ready: u64, in_flight: u64, waiting: usize) -> u64 {
        let delivered = self.at(now_ms).previous;
        // Little's law.
        let are_quick = delivered >= MANY && in_flight * WINDOW_MS <= delivered * QUICK_MS;
        ready.div_ceil(waiting.max(1) as u64).max(if are_quick { BATCH } else { 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_of_quick_jobs_is_batched() {
        for (delivered, now_ms, in_flight, share, case) in [
            (300, 1_050, 20, 8, "many and quick"),
            (300, 1_000, 0, 2, "the burst has only begun"),
            (300, 1_100, 0, 2, "after a pause"),
            (300, 1_050, 61, 2, "slow"),
            (49, 1_050, 0, 2, "few"),
        ] {
            let mut throughput = Throughput::default();
            throughput.add(1_000, delivered);
            assert_eq!(throughput.share(now_ms, 8, in_flight, 4), share, "{case}");
        }
    }
}
