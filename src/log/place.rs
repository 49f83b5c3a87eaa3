//! Which files a batch needs: pure arithmetic, so that every case can be tried.

use crate::format::RECORDS_POSITION;
use crate::format::layout::ClassSizes;
use crate::types::SizeClass;
use std::time::Duration;

/// Under pressure a log's last file has at most this part of what the log holds.
const HELD_PART: u64 = 8;
/// Under pressure a batch takes so many files before it gets a larger one.
const BATCH_FILES: usize = 4;
/// The time over which a log's rate is averaged.
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// How much of `bytes` counts as written lately after `time`. Applied file by file, it gives the bytes of one [`RATE_WINDOW`].
pub(super) fn decayed(bytes: u64, time: Duration) -> u64 {
    let left = u128::from(bytes) * RATE_WINDOW.as_millis() / (RATE_WINDOW + time).as_millis();
    u64::try_from(left).unwrap_or(bytes)
}

/// How large a file a log has use for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Demand {
    bytes: u64,
    is_short: bool,
}

impl Demand {
    /// On a disk that is short of space, for a log that holds so many bytes.
    pub(super) const fn short(held: u64) -> Self {
        Self { bytes: held / HELD_PART, is_short: true }
    }

    /// On a disk with room. Of what the log holds, `grown` came after it was last shrunk. A fast log saves many changes of file with
    /// a large one, unless its owner only keeps `retained` bytes.
    pub(super) fn at_ok(held: u64, grown: u64, lately: u64, retained: Option<u64>) -> Self {
        let by_rate = (2 * lately).min(retained.unwrap_or(u64::MAX));
        // Less one, so that a single full file does not earn another of its size.
        Self { bytes: by_rate.max(grown.saturating_sub(1)).max(held / HELD_PART), is_short: false }
    }

    pub(super) const fn is_exceeded_by(self, capacity: u64, sizes: ClassSizes) -> bool {
        capacity > sizes.tiny && capacity - RECORDS_POSITION > self.bytes
    }
}

/// What a log may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ladder {
    pub(crate) sizes: ClassSizes,
    /// The log stops at small segments.
    pub(crate) small: bool,
}

impl Ladder {
    fn largest(&self) -> SizeClass {
        if self.small { SizeClass::Small } else { SizeClass::Main }
    }

    /// The most that one record may take.
    pub(crate) fn room_max(&self) -> u64 {
        self.sizes.room(self.largest())
    }

    /// The largest class of the file that comes after one of `last`, and that holds a record of `len` bytes.
    pub(crate) fn next(&self, last: Option<SizeClass>, len: u64) -> SizeClass {
        let mut class = last.map_or(SizeClass::Tiny, SizeClass::up).min(self.largest());
        // The log may have become small since the record was checked.
        while self.sizes.room(class) < len && class < SizeClass::Main {
            class = class.up();
        }
        class
    }

    /// The class to take for a missing file: the largest within the log's demand, or else the smallest that suits the batch.
    pub(crate) fn to_take(self, missing: Missing, demand: Demand) -> SizeClass {
        // Large records would leave much of each file unused, and a large batch would wait for many files.
        let suits = |class: &SizeClass| match demand.is_short {
            true => missing.at < BATCH_FILES && missing.room <= self.sizes.room(*class),
            false => missing.at == 0 && missing.room * 4 <= self.sizes.room(*class) && !self.small,
        };
        let mut class = missing.class;
        while demand.is_exceeded_by(self.sizes.of(class), self.sizes)
            && let Some(smaller) = class.down().filter(suits)
        {
            class = smaller;
        }
        class
    }
}

/// A file that a batch lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Missing {
    /// Its place among the reserved ones; what is reserved from there on does not serve.
    pub(crate) at: usize,
    /// The class that the log is at.
    pub(crate) class: SizeClass,
    /// Bytes of records that it must hold at least.
    pub(crate) room: u64,
}

impl Missing {
    /// The next file, before there is a record for it: nobody waits.
    pub(crate) const fn early(class: SizeClass) -> Self {
        Self { at: 0, class, room: 0 }
    }

    pub(crate) const fn is_early(&self) -> bool {
        self.room == 0
    }
}

/// How records of some lengths lie in the last file and in reserved ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// They fit, and begin so many of the reserved files.
    Begins(usize),
    /// They do not.
    Lacks(Missing),
}

/// Lays out records of these lengths. `active` is the class of the last file and the bytes that it has left; `reserved`
/// the classes of the files that are ready, in order, and the bytes for records that each has.
///
/// A reserved file need not be of the class that the log is at: with a full disk it may be smaller, and after a batch
/// that was not staged larger.
pub(crate) fn fit(
    ladder: &Ladder,
    active: Option<(SizeClass, u64)>,
    reserved: impl IntoIterator<Item = (SizeClass, u64)>,
    lens: impl IntoIterator<Item = u64>,
) -> Fit {
    let mut reserved = reserved.into_iter();
    let mut begun = 0;
    let (mut class, mut left) = active.map_or((None, 0), |(class, left)| (Some(class), left));
    for len in lens {
        if len > left {
            match reserved.next() {
                Some((next, room)) if room >= len => (class, left) = (Some(next), room),
                _ => {
                    let class = ladder.next(class, len);
                    return Fit::Lacks(Missing { at: begun, class, room: len });
                }
            }
            begun += 1;
        }
        left -= len;
    }
    Fit::Begins(begun)
}

/// So many bytes of records [`fit`] in any order, if none is longer than `longest`: less than that stays unused in each file but the last.
pub(crate) fn certain_room(
    active: Option<(SizeClass, u64)>,
    reserved: impl IntoIterator<Item = (SizeClass, u64)>,
    longest: u64,
) -> u64 {
    let rooms = reserved.into_iter().map(|(_, room)| room).take_while(|room| *room >= longest);
    let left = active.map_or(0, |(_, left)| left);
    rooms.fold(left, |before, room| before.saturating_sub(longest) + room)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LADDER: Ladder =
        Ladder { sizes: ClassSizes { tiny: 16384, small: 65536, main: 524_288 }, small: false };

    /// The classes of the files that records need, if each is to be had as it is asked for.
    fn files_needed(
        ladder: &Ladder,
        active: Option<(SizeClass, u64)>,
        lens: impl IntoIterator<Item = u64> + Clone,
    ) -> Vec<SizeClass> {
        let mut had = Vec::new();
        loop {
            let reserved = had.iter().map(|&class| (class, ladder.sizes.room(class)));
            match fit(ladder, active, reserved, lens.clone()) {
                Fit::Begins(begun) => {
                    assert_eq!(begun, had.len());
                    return had;
                }
                Fit::Lacks(missing) => {
                    assert_eq!(missing.at, had.len());
                    had.push(missing.class);
                }
            }
        }
    }

    #[test]
    fn records_within_the_certain_room_fit() {
        let (mut random, mut across_files) = (fastrand::Rng::with_seed(1), 0);
        for _ in 0..20_000 {
            let file = |random: &mut fastrand::Rng| (SizeClass::Tiny, random.u64(0..100));
            let active = random.bool().then(|| file(&mut random));
            let reserved = Vec::from_iter((0..random.usize(0..4)).map(|_| file(&mut random)));
            let lens = Vec::from_iter((0..random.usize(1..12)).map(|_| random.u64(1..40)));
            let longest = lens.iter().copied().max().unwrap_or(0);
            if lens.iter().sum::<u64>() <= certain_room(active, reserved.clone(), longest) {
                let fit = fit(&LADDER, active, reserved.clone(), lens.clone());
                assert!(matches!(fit, Fit::Begins(_)), "{active:?} {reserved:?} {lens:?}");
                across_files += u32::from(matches!(fit, Fit::Begins(2..)));
            }
        }
        assert!(across_files > 100, "{across_files}");
    }

    #[test]
    fn a_log_starts_tiny_then_small_then_main() {
        let fill = [8192, 57344, 516_096, 516_096];
        let all = [SizeClass::Tiny, SizeClass::Small, SizeClass::Main, SizeClass::Main];
        assert_eq!(files_needed(&LADDER, None, fill), all);
    }

    #[test]
    fn a_record_that_does_not_fit_takes_the_class_that_holds_it() {
        assert_eq!(files_needed(&LADDER, None, [8200]), [SizeClass::Small]);
        assert_eq!(files_needed(&LADDER, None, [57352]), [SizeClass::Main]);
        assert_eq!(files_needed(&LADDER, Some((SizeClass::Tiny, 8)), [8]), []);
    }

    #[test]
    fn large_records_and_batches_and_small_logs_take_no_second_tiny_file() {
        let ladder = Ladder { sizes: ClassSizes::from_main(64 << 20), small: false };
        let next = Missing::early(SizeClass::Small);
        let new = Demand::at_ok(0, 0, 0, None);
        assert_eq!(ladder.to_take(next, new), SizeClass::Tiny);
        assert_eq!(ladder.to_take(Missing { room: 64 << 10, ..next }, new), SizeClass::Small);
        assert_eq!(ladder.to_take(Missing { at: 1, ..next }, new), SizeClass::Small);
        assert_eq!(Ladder { small: true, ..ladder }.to_take(next, new), SizeClass::Small);
    }

    #[test]
    fn the_next_file_follows_what_the_log_holds_or_writes() {
        const MIB: u64 = 1 << 20;
        let ladder = Ladder { sizes: ClassSizes::from_main(64 * MIB), small: false };
        let one_file = ladder.sizes.room(SizeClass::Main);
        for (demand, class) in [
            (Demand::at_ok(7 * MIB, 7 * MIB, 3 * MIB, None), SizeClass::Tiny),
            (Demand::at_ok(0, 0, 4 * MIB, None), SizeClass::Small),
            (Demand::at_ok(one_file, one_file, 0, None), SizeClass::Small),
            (Demand::at_ok(64 * MIB, 64 * MIB, 0, None), SizeClass::Main),
            (Demand::at_ok(500 * MIB, MIB, 0, None), SizeClass::Small),
            (Demand::at_ok(0, 0, 32 * MIB, None), SizeClass::Main),
            (Demand::at_ok(0, 0, 32 * MIB, Some(10 * MIB)), SizeClass::Small),
            (Demand::short(63 * MIB), SizeClass::Tiny),
            (Demand::short(511 * MIB), SizeClass::Small),
            (Demand::short(512 * MIB), SizeClass::Main),
        ] {
            assert_eq!(
                ladder.to_take(Missing::early(SizeClass::Main), demand),
                class,
                "{demand:?}"
            );
        }
        let large = Missing { at: 0, class: SizeClass::Main, room: MIB };
        assert_eq!(ladder.to_take(large, Demand::short(0)), SizeClass::Small);
    }

    #[test]
    fn a_steady_log_counts_the_bytes_of_one_minute() {
        for seconds in [1, 10, 3_600] {
            let file = |before, _| decayed(before + seconds * 1_000, Duration::from_secs(seconds));
            assert!((0..1_000).fold(0, file).abs_diff(60_000) < 100, "{seconds}");
        }
    }

    #[test]
    fn a_small_log_stops_at_small() {
        let small = Ladder { small: true, ..LADDER };
        assert_eq!(small.room_max(), 57344);
        assert_eq!(
            files_needed(&small, Some((SizeClass::Small, 0)), [57344, 8]),
            [SizeClass::Small; 2]
        );
    }

    #[test]
    fn the_rest_of_a_file_is_used_before_the_next_is_taken() {
        assert_eq!(
            files_needed(&LADDER, Some((SizeClass::Main, 64)), [32, 32, 32]),
            [SizeClass::Main]
        );
    }

    #[test]
    fn a_reserved_file_of_another_class_serves_if_it_holds_the_record() {
        let tiny = (SizeClass::Tiny, 8192);
        assert_eq!(fit(&LADDER, Some((SizeClass::Main, 0)), [tiny], [8192]), Fit::Begins(1));
        let lacks = Missing { at: 0, class: SizeClass::Main, room: 8200 };
        assert_eq!(fit(&LADDER, Some((SizeClass::Main, 0)), [tiny], [8200]), Fit::Lacks(lacks));
        // Behind the small file that it got, a log begins its way up again.
        let lacks = Missing { at: 1, class: SizeClass::Small, room: 8 };
        assert_eq!(fit(&LADDER, Some((SizeClass::Main, 0)), [tiny], [8192, 8]), Fit::Lacks(lacks));
    }
}
