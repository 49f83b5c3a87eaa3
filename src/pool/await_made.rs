//! A log that is to get a large file which is still being made goes on in a smaller one: the writers would else all wait while
//! 64 MiB are written, as in each new data directory.

use super::device::DeviceState;
use super::shelf::Shelf;
use crate::planted::{self, Fault};
use crate::segment::{Spare, TakeError, Want};
use crate::types::{Fraction, SizeClass};
use std::io;
use std::time::Duration;

/// Files are made ahead only while this much of the device stays free: below it they would be released again.
const FREE_FOR_MAKING: Fraction = Fraction::percent(10);

/// A file of up to so many bytes is made at once by the log that needs it. That takes some 50 ms, and to begin one tiny file after
/// another meanwhile costs more.
const AT_ONCE: u64 = 8 << 20;

/// So many smaller files are given until the worker has made one: after that logs make their own. So none stays in smaller ones
/// for good where the worker is stuck, or cannot make as many files as are needed.
const MEANWHILE_MAX: u32 = 64;

impl DeviceState {
    /// Whether a file of `size` bytes may be made ahead now.
    pub(super) fn has_room_ahead(&self, size: u64, now: Duration) -> bool {
        self.space.is_some_and(|space| {
            let left = space.available.saturating_sub(size);
            now >= self.retry_at && left >= FREE_FOR_MAKING.of(space.total)
        })
    }

    /// Whether the worker is to make a file of `class` ahead, and has what it needs for it.
    fn is_due(&self, at: usize, class: SizeClass, now: Duration) -> bool {
        let holding = self.holding(at);
        let short = holding.counted(class) < *holding.wanted.of(class) && holding.keeps(class);
        // A device that is short keeps a freed file as a substitute, but none is made for that.
        short && !holding.short && self.has_room_ahead(holding.sizes.of(class), now)
    }

    /// Whether a log that lacks a file of `class` need not make it: the worker does, or does next, as this tells it to. `needed`
    /// says that the log cannot go on without a file.
    fn comes(&mut self, at: usize, class: SizeClass, needed: bool, now: Duration) -> bool {
        let begun = *self.books[at].coming.of(class) > 0;
        if !begun && !self.is_due(at, class, now) {
            return false;
        }
        let book = &mut self.books[at];
        match &mut book.meanwhile {
            // Nobody makes files ahead yet, or at all.
            None => return false,
            Some(given) if needed && *given == MEANWHILE_MAX => return false,
            Some(given) => *given += u32::from(needed),
        }
        if !begun {
            book.awaited = Some(class);
        }
        true
    }

    /// The class that a log waits for, if it can be made now.
    pub(super) fn take_awaited(&mut self, at: usize, now: Duration) -> Option<SizeClass> {
        let class = self.books[at].awaited.take()?;
        self.is_due(at, class, now).then_some(class)
    }
}

impl Shelf {
    /// What a log gets while a file of the class that it is at is made without it; `None` if it has to make one.
    ///
    /// # Errors
    /// `WouldBlock` where the file is only to be there early: the log asks again.
    pub(super) fn meanwhile(&self, want: &Want<'_>) -> Result<Option<Spare>, TakeError> {
        let Some(smaller) = want.class.down() else { return Ok(None) };
        let large = self.sizes.of(want.class) > AT_ONCE;
        let fits = self.sizes.room(smaller) >= want.room;
        if !large || !fits || planted::is(Fault::LargeFileAwaited) {
            return Ok(None);
        }
        let (now, needed) = (self.clock.elapsed(), want.room > 0);
        if !self.with(|state| state.comes(self.at, want.class, needed, now)) {
            return Ok(None);
        }
        self.bell.ring();
        if !needed {
            return Err(io::Error::from(io::ErrorKind::WouldBlock).into());
        }
        if let Some(spare) = self.find(smaller, false, want.purpose) {
            return Ok(Some(spare));
        }
        // One that cannot be made says what is wrong when the larger one is tried.
        Ok(self.take_fresh(&self.dir, smaller, want.purpose).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::layout::ClassSizes;
    use crate::fs::Space;
    use crate::limits::PoolLimits;
    use crate::pool::device::{Book, Device};

    const NOW: Duration = Duration::from_secs(5);

    /// A device with one data directory, whose worker has looked at it, and where a log has asked for a main file.
    fn device() -> Device {
        let device = Device::new(7, PoolLimits::default());
        let mut state = device.lock();
        let mut book = Book::new(ClassSizes { tiny: 256 << 10, small: 8 << 20, main: 64 << 20 });
        (book.in_use.main, book.meanwhile) = (true, Some(0));
        state.books.push(book);
        let (total, available) = (100 << 30, 50 << 30);
        state.space = Some(Space { total, available, ..Space::default() });
        drop(state);
        device
    }

    /// How many smaller files logs are given for a main one that does not come.
    fn given(state: &mut DeviceState) -> usize {
        (0..1000).take_while(|_| state.comes(0, SizeClass::Main, true, NOW)).count()
    }

    #[test]
    fn no_log_stays_in_smaller_files_for_good() {
        let device = device();
        let mut state = device.lock();
        assert_eq!(given(&mut state), 64, "the worker is stuck");
        assert!(state.comes(0, SizeClass::Main, false, NOW), "nobody needs it yet");
        state.books[0].meanwhile = Some(0);
        state.retry_at = NOW + Duration::from_secs(1);
        assert_eq!(given(&mut state), 0, "it cannot make one");
        state.retry_at = Duration::ZERO;
        state.books[0].meanwhile = None;
        assert_eq!(given(&mut state), 0, "there is none");
    }

    #[test]
    fn a_log_makes_its_file_where_none_is_made_ahead() {
        let changes: [fn(&mut DeviceState); 5] = [
            |state| state.options.prepared = 0,
            |state| state.options.budget_cap.0 = 63 << 20,
            |state| state.books[0].short = true,
            |state| state.space = None,
            |state| state.space = state.space.map(|all| Space { available: all.total / 10, ..all }),
        ];
        for (case, change) in changes.into_iter().enumerate() {
            let device = device();
            let mut state = device.lock();
            change(&mut state);
            assert_eq!(given(&mut state), 0, "case {case}");
            // Unless one was begun before.
            state.books[0].coming.main = 1;
            assert_eq!(given(&mut state), 64, "case {case}");
        }
    }

    #[test]
    fn what_a_log_waits_for_is_made_next_if_it_still_can_be() {
        let device = device();
        let mut state = device.lock();
        assert_eq!(state.take_awaited(0, NOW), None);
        assert!(state.comes(0, SizeClass::Main, true, NOW));
        assert_eq!(state.take_awaited(0, NOW), Some(SizeClass::Main));
        assert!(state.comes(0, SizeClass::Main, true, NOW));
        state.books[0].short = true;
        assert_eq!(state.take_awaited(0, NOW), None);
    }
}
