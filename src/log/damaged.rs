//! The damaged records at one place of a file: where they end, and how their replacements fit there.

use super::Record;
use super::repair::{DamagedRecord, Replacement};
use super::state::Segment;
use super::stored::{Stored, fill};
use crate::format::checkpoint::Checkpoint;
use crate::format::compressed::{Dictionary, PLAIN, needs_dictionary};
use crate::format::record::{self, HEADER_LEN, RecordHeader};
use crate::format::{CHECKPOINT_POSITION, RECORD_ALIGN, SECTOR_LEN};
use crate::fs::File;
use crate::segment::{Body, Examined, dictionary, examine};
use crate::types::Offset;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The most bytes of consecutive records without a header that are repaired in place.
const RUN_MAX: u64 = 16 << 20;
/// What such a record gets at most, where nothing says how long it was.
const ASSUMED_MAX: u64 = 4096;

/// How far the records of a segment are known to reach.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) position: u64,
    /// Unknown if recovery has stopped in this segment.
    pub(super) offset: Option<Offset>,
    /// Otherwise they may end before the position.
    pub(super) is_exact: bool,
}

/// One record whose header is known, or several without one.
#[derive(Debug)]
pub(super) struct Run<'a> {
    segment: &'a Segment,
    position: u64,
    offsets: Range<u64>,
    /// As they stand in the file.
    pub(super) bytes: Vec<u8>,
    /// Otherwise the records may end before the bytes do.
    is_exact: bool,
    examined: Option<Examined>,
    dictionary: Option<Arc<Dictionary>>,
}

/// What can be done with the replacements at hand.
#[derive(Debug)]
pub(super) enum Layout {
    /// The run's new bytes.
    Whole(Vec<u8>),
    Lacks(Vec<DamagedRecord>),
    DoesNotFit,
}

fn index(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

impl<'a> Run<'a> {
    /// The run that begins with the record `first` at `position`. `None` if it is too long, or nothing shows where it ends.
    pub(super) fn read(
        file: &dyn File,
        segment: &'a Segment,
        (position, first): (u64, Offset),
        end: End,
    ) -> io::Result<Option<Self>> {
        let read_at = |at, into: &mut [u8]| file.read_at(at, into);
        let (frame, relative) = ((segment.key(), segment.generation), first.0 - segment.base.0);
        let examined = examine(read_at, frame, (position, relative), end.position)?;
        let len = match &examined {
            Some(examined) => examined.parsed.header.record_len(),
            None => end.position.saturating_sub(position).min(RUN_MAX),
        };
        let mut bytes = vec![0; index(len)];
        let read = file.read_at(position, &mut bytes)?;
        bytes.truncate(read);
        let offsets = first.0..first.0 + 1;
        let dictionary = dictionary::read(&read_at, segment.key())?;
        let mut run =
            Self { segment, position, offsets, bytes, is_exact: true, examined, dictionary };
        if run.examined.is_none() {
            let mut sector = [0; SECTOR_LEN];
            file.read_at(CHECKPOINT_POSITION, &mut sector)?;
            let Some(end) = run.find_end(Checkpoint::parse(&sector), end) else { return Ok(None) };
            run.bytes.truncate(index(end.position - position));
            (run.offsets.end, run.is_exact) = (end.offset.unwrap_or(first).0, end.is_exact);
        }
        let count = run.offsets.end - run.offsets.start;
        Ok((count <= (run.bytes.len() / HEADER_LEN) as u64).then_some(run))
    }

    /// The nearest place behind its start whose offset is known: from a record's header, the checkpoint, or the segment's end.
    fn find_end(&self, checkpoint: Option<Checkpoint>, end: End) -> Option<End> {
        let (segment, reach) = (self.segment, self.position + self.bytes.len() as u64);
        let exact = |position, offset| End { position, offset: Some(offset), is_exact: true };
        let is_behind = |found: &End| {
            let offsets = Offset(self.offsets.end)..=end.offset.unwrap_or(Offset(u64::MAX));
            found.offset.is_some_and(|offset| offsets.contains(&offset))
                && found.position > self.position
                && (found.position <= reach || !found.is_exact)
        };
        let key = segment.key();
        let headers = (self.position..reach).step_by(index(RECORD_ALIGN)).filter_map(|at| {
            let head = &self.bytes[index(at - self.position)..];
            let parsed =
                record::parse(head, end.position - at, key, at, segment.generation).ok()?;
            Some(exact(at, segment.base.plus(parsed.header.relative.into())))
        });
        let checkpoint = checkpoint.filter(|found| found.belongs_to(&segment.header()));
        let checkpoint = checkpoint.map(|found| exact(found.position, found.next));
        let known = headers.filter(is_behind).take(1).chain(checkpoint).chain([end]);
        known.filter(is_behind).min_by_key(|found| found.position)
    }

    /// Puts the replacements into the run's place, or says which records still need one.
    pub(super) fn lay_out(&self, replacements: &[Replacement]) -> Layout {
        let given = replacements.iter().filter(|one| self.takes(one)).map(Replacement::record);
        let given = BTreeMap::from_iter(given.map(|record| (record.offset.0, record)));
        if let Some(Examined { parsed, headers, payload, body, .. }) = &self.examined
            && (given.is_empty() || *body == Body::Intact)
        {
            let (offset, millis) = (Offset(self.offsets.start), parsed.header.millis);
            let record =
                Record { offset, millis, headers: headers.clone(), payload: payload.clone() };
            return match body {
                Body::Intact => self.whole(&[&record]),
                _ => Layout::Lacks(vec![DamagedRecord {
                    record,
                    is_corrected: *body == Body::Corrected,
                }]),
            };
        }
        let mut lacking = self.offsets.end - self.offsets.start - given.len() as u64;
        if lacking == 0 {
            return self.whole(&Vec::from_iter(given.into_values()));
        }
        let lens = BTreeMap::from_iter(
            given.iter().map(|(offset, record)| (*offset, self.shortest(record).len())),
        );
        let Some(mut free) = (self.bytes.len() as u64).checked_sub(lens.values().sum()) else {
            return Layout::DoesNotFit;
        };
        if !self.is_exact {
            free = free.min(lacking * ASSUMED_MAX) / RECORD_ALIGN * RECORD_ALIGN;
        }
        if free / lacking < HEADER_LEN as u64 {
            return Layout::DoesNotFit;
        }
        // Those that lack share the free bytes evenly.
        let (mut damaged, mut at) = (Vec::new(), 0);
        for offset in self.offsets.clone() {
            if let Some(len) = lens.get(&offset) {
                at += index(*len);
                continue;
            }
            let len = free / lacking / RECORD_ALIGN * RECORD_ALIGN;
            let payload = self.bytes[at + HEADER_LEN..at + index(len)].to_vec();
            let (offset, millis) = (Offset(offset), self.segment.previous_millis);
            let record = Record { offset, millis, headers: Vec::new(), payload };
            damaged.push(DamagedRecord { record, is_corrected: false });
            (at, free, lacking) = (at + index(len), free - len, lacking - 1);
        }
        Layout::Lacks(damaged)
    }

    /// Whether a replacement is for one of its records. A copy must have the stored checksum, if that is known.
    pub(super) fn takes(&self, replacement: &Replacement) -> bool {
        let record = replacement.record();
        let is_same = |Examined { parsed, headers, .. }: &Examined| {
            let stored = match parsed.header.flags {
                PLAIN => {
                    Some(Stored::plain(record)).filter(|_| record.headers.len() == headers.len())
                }
                flags => self.compressed(record, flags),
            };
            let body = stored.map(|stored| [stored.headers, stored.payload].concat());
            body.is_some_and(|body| {
                body.len() as u64 == parsed.header.body_len()
                    && record::check_body(parsed, self.segment.key(), self.position, &body).is_ok()
            })
        };
        self.offsets.contains(&record.offset.0)
            && u16::try_from(record.headers.len()).is_ok()
            && (replacement.is_substitute() || self.examined.as_ref().is_none_or(is_same))
    }

    /// The record compressed as one with these flags was.
    fn compressed(&self, record: &Record, flags: u16) -> Option<Stored> {
        let dictionary = self.dictionary.as_deref().filter(|_| needs_dictionary(flags));
        let same_block =
            self.examined.as_ref().and_then(|damaged| Stored::with_block_of(damaged, record));
        same_block.or_else(|| Stored::compressed(record, dictionary))
    }

    /// The shortest way to store a record here. A file that shows no sign of compression gets none: its directory may have layout 1.
    fn shortest(&self, record: &Record) -> Stored {
        let own = self.examined.as_ref().map(|damaged| damaged.parsed.header.flags);
        let flags = own
            .or(self.dictionary.as_deref().map(Dictionary::flags))
            .filter(|flags| *flags != PLAIN);
        let plain = Stored::plain(record);
        flags
            .and_then(|flags| self.compressed(record, flags))
            .filter(|stored| stored.len() < plain.len())
            .unwrap_or(plain)
    }

    /// Lays out a replacement for each of its records.
    #[allow(clippy::cast_possible_truncation, reason = "the records fit into a file")]
    fn whole(&self, records: &[&Record]) -> Layout {
        let forms = records.iter().map(|record| (self.shortest(record), Stored::plain(record)));
        let Some(forms) = fill(forms.collect(), self.bytes.len() as u64, self.is_exact) else {
            return Layout::DoesNotFit;
        };
        let (segment, mut bytes) = (self.segment, Vec::new());
        for (Record { offset, millis, .. }, stored) in records.iter().zip(forms) {
            let header = RecordHeader {
                payload_len: stored.payload.len() as u32,
                headers_len: stored.headers.len() as u16,
                generation: segment.generation,
                // Damage is found only in durable bytes, so all before them is durable too.
                unsynced: 0,
                relative: (offset.0 - segment.base.0) as u32,
                flags: stored.flags,
                millis: *millis,
            };
            let at = bytes.len();
            bytes.resize(at + index(stored.len()), 0);
            let position = self.position + at as u64;
            record::encode(
                &mut bytes[at..],
                segment.key(),
                position,
                &header,
                &stored.headers,
                &stored.payload,
            );
        }
        Layout::Whole(bytes)
    }
}
