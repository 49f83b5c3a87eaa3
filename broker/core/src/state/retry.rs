//! Messages that are not ready at once: given back, or published with a delay.

use super::queue::Queue;
use super::tracked::State;
use crate::api::QueueSettings;

/// Of messages that were never delivered, so many times as many are made ready at once: they have no entries.
const WAITS_TIMES: usize = 16;

/// How long a message waits whose delivery was given back, in milliseconds: what its queue says, doubled for each delivery
/// before, at most the queue's longest; of that between half and all, by `chance`, so that what failed together does not
/// come back together.
#[must_use]
pub fn delay_ms(settings: &QueueSettings, attempt: u32, chance: u64) -> u32 {
    let doubled = 1u64.checked_shl(attempt.saturating_sub(1)).unwrap_or(u64::MAX);
    let full = settings.retry_delay_ms.saturating_mul(doubled).min(settings.longest_retry_ms());
    u32::try_from(full - chance % (full / 2 + 1)).unwrap_or(u32::MAX)
}

impl Queue {
    /// When the next delayed message is ready, in the boot clock's milliseconds.
    #[must_use]
    pub(crate) fn next_due(&self) -> Option<u64> {
        let retry = self.index.delayed.first().map(|(due, _)| *due);
        retry.into_iter().chain(self.next_waiting()).min()
    }

    /// The same, if any message waits for a retry.
    pub(crate) fn next_retry(&self) -> Option<u64> {
        self.index.delayed.first().filter(|_| self.index.retries > 0).map(|(due, _)| *due)
    }

    /// When the next lease or delay ends.
    #[must_use]
    pub(crate) fn next_change(&self) -> Option<u64> {
        self.next_deadline().into_iter().chain(self.next_due()).min()
    }

    /// How many messages were given back or lost their lease, and wait for another delivery.
    pub(crate) fn retrying(&self) -> u64 {
        self.index.retries + self.index.redelivered
    }

    /// As many messages wait for their retry as the disk's reserve is made for. On a full disk no others are delivered.
    #[must_use]
    pub fn is_held_up(&self) -> bool {
        self.index.retries >= super::size::RETRIES_RESERVED
    }

    /// Makes at most `max` messages ready that were given back and whose time has come by `now_ms`, and more that were never
    /// delivered, which costs less; says how many. In memory only.
    pub fn wake(&mut self, now_ms: u64, max: usize) -> usize {
        let due = self.index.delayed.iter().take_while(|(due, _)| *due <= now_ms).take(max);
        let due: Vec<_> = due.map(|(_, place)| *place).collect();
        for place in &due {
            self.update(*place, |tracked| {
                let never = tracked.counted() == 0;
                tracked.state = if never { State::Untouched } else { State::Returned };
            });
        }
        due.len() + self.end_waits(now_ms, max.saturating_mul(WAITS_TIMES))
    }
}
