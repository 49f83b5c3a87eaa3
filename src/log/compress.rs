//! Which records are compressed: those that gain, as far as that is worth the processor's time.

use super::NewRecord;
use crate::format::compressed::{self, DICTIONARY_LEN, Dictionary, PLAIN_MAX};
use crate::format::record::record_len;
use crate::segment::FileId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A record with fewer bytes of headers and payload could gain too little for the fixed cost of a try.
const PLAIN_MIN: usize = 128;
/// A record must lose one of so many parts of its length.
const GAIN_PARTS: u64 = 8;
/// A log pauses when its last tries have missed that gain by so many bytes. Earlier gains beyond it make up for at most [`CREDIT_MAX`].
const DEBT_MAX: u64 = 256;
const CREDIT_MAX: u64 = 8 << 10;
/// It then stores so many times the missing bytes plainly, so that about one byte in 128 is tried.
const PAUSE_TIMES: u64 = 128 * GAIN_PARTS;
const PAUSE_MAX: u64 = 32 << 20;

/// Unless the disk is the limit, a data directory compresses one byte in so many nanoseconds: 2 MB a second, or a few percent of a processor.
const NANOS_A_BYTE: u64 = 500;
/// An idle directory saves up for so long.
const BURST: Duration = Duration::from_secs(4);
/// Space is the limit once one of so many parts of the most free space is gone.
const FILLING_PARTS: u64 = 16;
/// A commit of at least so many bytes tells how fast the device is.
const LARGE_COMMIT: u64 = 64 << 10;
/// One below so many bytes waits mostly for the device's latency, which compressing only adds to. It never counts as slow.
const BACKLOG_COMMIT: u64 = 512 << 10;
/// A commit was slow if it took this long, and a further microsecond for so many bytes: about the speed of compressing.
const SLOW: (Duration, u64) = (Duration::from_millis(1), 150);
/// Slow commits count up to this, and others down. The device is the limit from half of it on.
const SLOW_SCORE_MAX: u32 = 16;

/// What the logs of one data directory share.
#[derive(Debug, Default)]
pub(crate) struct Compression {
    pub(crate) is_on: AtomicBool,
    /// `LAYOUT` says 2, so no earlier version can meet a compressed record.
    pub(crate) has_layout: AtomicBool,
    /// A log would have compressed, but for the layout.
    pub(crate) wants_layout: AtomicBool,
    /// The nanosecond up to which the processor's share is spent.
    spent_until: AtomicU64,
    slow_score: AtomicU32,
    most_free: AtomicU64,
    is_filling: AtomicBool,
}

impl Compression {
    /// Whether so many bytes may be compressed now.
    pub(super) fn admits(&self, bytes: u64, now: Duration) -> bool {
        if !self.is_on.load(Relaxed) {
            return false;
        }
        if !self.has_layout.load(Relaxed) {
            self.wants_layout.store(true, Relaxed);
            return false;
        }
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let spend = |until: u64| {
            (until < nanos(now + BURST)).then(|| until.max(nanos(now)) + bytes * NANOS_A_BYTE)
        };
        self.is_filling.load(Relaxed)
            || self.slow_score.load(Relaxed) >= SLOW_SCORE_MAX / 2
            || self.spent_until.fetch_update(Relaxed, Relaxed, spend).is_ok()
    }

    /// Commits that end together may overwrite each other's scores, which only delays a change.
    pub(super) fn note_commit(&self, bytes: u64, took: Duration) {
        if bytes >= LARGE_COMMIT {
            let is_slow =
                bytes >= BACKLOG_COMMIT && took > SLOW.0 + Duration::from_micros(bytes / SLOW.1);
            let score = self.slow_score.load(Relaxed);
            let score = if is_slow { score + 1 } else { score.saturating_sub(1) };
            self.slow_score.store(score.min(SLOW_SCORE_MAX), Relaxed);
        }
    }

    /// Takes the bytes that the disk has left before level soft.
    pub(crate) fn note_free(&self, free: u64) {
        let most = self.most_free.fetch_max(free, Relaxed).max(free);
        self.is_filling.store(free <= most - most / FILLING_PARTS, Relaxed);
    }
}

/// One log's choice for each of its records. Pure.
#[derive(Debug, Default)]
pub(super) struct Compressor {
    /// So many more bytes are stored without a try.
    pause: u64,
    /// What its last tries have gained beyond the least gain, and what they have missed it by. One of the two is 0.
    credit: u64,
    debt: u64,
    file: Option<FileId>,
    /// The first bytes that were tried since the file began, or since the last pause.
    sample: Vec<u8>,
    /// The full sample. It becomes the file's dictionary with the first record that gains by it.
    pub(super) dictionary: Option<Arc<Dictionary>>,
    is_in_file: bool,
}

/// The bytes of a record's headers and payload, if it may be tried.
pub(super) fn len_to_try(record: &NewRecord<'_>) -> Option<usize> {
    Some(record.headers.len() + record.payload.len())
        .filter(|len| (PLAIN_MIN..=PLAIN_MAX).contains(len))
}

impl Compressor {
    /// Goes on in a file, which may have a dictionary already. No byte of another file's records gets into a new one.
    pub(super) fn enter_file(
        &mut self,
        file: FileId,
        dictionary: impl FnOnce() -> Option<Arc<Dictionary>>,
    ) {
        if self.file.replace(file) != Some(file) {
            self.sample.clear();
            self.dictionary = dictionary();
            self.is_in_file = self.dictionary.is_some();
        }
    }

    /// Whether a pause covers so many more bytes. They then count for it.
    #[inline]
    pub(super) fn skips(&mut self, bytes: u64) -> bool {
        self.pause.checked_sub(bytes).inspect(|left| self.pause = *left).is_some()
    }

    /// Gives the flags and the payload to store, unless the record stays plain. `scratch` is as for [`compressed::encode`].
    pub(super) fn compress<'a>(
        &mut self,
        record: &NewRecord<'_>,
        scratch: &'a mut [u8],
    ) -> Option<(u16, &'a [u8])> {
        let plain = record_len(0, len_to_try(record)?);
        if self.skips(plain) {
            return None;
        }
        self.pause = 0;
        let parts = (record.headers, record.payload);
        let (flags, stored) = compressed::encode(parts, self.dictionary.as_deref(), scratch)?;
        let (saved, least) =
            (plain.saturating_sub(record_len(0, stored.len())), plain.div_ceil(GAIN_PARTS));
        if self.dictionary.is_some() {
            self.is_in_file |= saved >= least;
            self.judge(saved, least);
        } else {
            self.add_to_sample(record);
        }
        (saved >= least).then_some((flags, stored))
    }

    fn add_to_sample(&mut self, record: &NewRecord<'_>) {
        self.sample.reserve_exact(DICTIONARY_LEN - self.sample.len());
        for part in [record.headers, record.payload] {
            let room = DICTIONARY_LEN - self.sample.len();
            self.sample.extend_from_slice(&part[..part.len().min(room)]);
        }
        if let Some(full) = self.sample.first_chunk() {
            (self.dictionary, self.sample) = (Some(Dictionary::new(full).into()), Vec::new());
        }
    }

    fn judge(&mut self, saved: u64, least: u64) {
        let (has, needs) = (self.credit + saved, self.debt + least);
        (self.credit, self.debt) =
            (has.saturating_sub(needs).min(CREDIT_MAX), needs.saturating_sub(has));
        if self.debt >= DEBT_MAX {
            self.pause = (std::mem::take(&mut self.debt) * PAUSE_TIMES).min(PAUSE_MAX);
            // Other records may follow, and deserve a sample of their own.
            self.dictionary.take_if(|_| !self.is_in_file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of 100 MB a second that is admitted over 20 s.
    fn admitted(compression: &Compression) -> f64 {
        let is_admitted = |milli: &u64| compression.admits(100_000, Duration::from_millis(*milli));
        (0..20_000).filter(is_admitted).count() as f64 / 20_000.0
    }

    #[test]
    fn all_is_compressed_only_while_the_disk_is_the_limit() {
        let limited = |change: &dyn Fn(&Compression)| {
            let on = Compression {
                is_on: true.into(),
                has_layout: true.into(),
                ..Compression::default()
            };
            on.note_free(1_600);
            change(&on);
            admitted(&on)
        };
        let commits = |on: &Compression, count, bytes, millis| {
            (0..count).for_each(|_| on.note_commit(bytes, Duration::from_millis(millis)));
        };
        assert_eq!(limited(&|on| on.note_free(1_500)), 1.0);
        assert_eq!(limited(&|on| commits(on, 8, 600_000, 6)), 1.0);
        for share in [
            limited(&|on| on.note_free(1_501)),
            limited(&|on| commits(on, 100, 4_096, 10)),
            limited(&|on| commits(on, 100, 400_000, 10)),
            limited(&|on| {
                [(100, 6), (9, 4)]
                    .into_iter()
                    .for_each(|(count, millis)| commits(on, count, 600_000, millis))
            }),
        ] {
            assert!((0.02..0.03).contains(&share), "{share}");
        }
    }

    #[test]
    fn a_log_that_gains_nothing_tries_about_one_byte_in_a_hundred() {
        let (mut compressor, mut random) = (Compressor::default(), fastrand::Rng::with_seed(1));
        let (mut payload, mut scratch, mut tried) = ([0; 1_000], [0; 4_000], 0);
        for _ in 0..10_000 {
            random.fill(&mut payload);
            scratch[0] = !payload[0];
            assert_eq!(compressor.compress(&NewRecord::new(&payload), &mut scratch), None);
            tried += u32::from(scratch[0] == payload[0]);
        }
        assert!((50..200).contains(&tried), "{tried}");
    }
}
