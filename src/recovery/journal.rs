//! Finds out what the entries of a journal hold for each log. No I/O.

use crate::error::Damage;
use crate::format::journal::{Entry, Kind, Label, Tag};
use crate::format::record::{RecordHeader, record_len};
use crate::planted::{self, Fault};
use crate::segment::Found;
use crate::types::{Generation, LogName, Offset};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

/// Where an entry is in the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    /// How many entries came before it.
    pub(crate) number: u64,
    /// How many bytes they took.
    pub(crate) bytes: u64,
}

/// A log's record that the journal holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JournalRecord {
    pub(crate) at: Position,
    pub(crate) millis: u64,
    pub(crate) headers_len: u16,
    /// Headers and payload. `None` if its entry is damaged.
    pub(crate) body: Option<Bytes>,
    /// What a damaged entry holds if one bit is flipped back. Only a repair may decide to take that.
    pub(crate) corrected: Option<Box<Self>>,
}

impl JournalRecord {
    pub(crate) const fn lost(at: Position) -> Self {
        Self { at, millis: 0, headers_len: 0, body: None, corrected: None }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.body.as_deref().unwrap_or_default()
    }

    /// What it takes in its log's file.
    pub(crate) fn len(&self) -> u64 {
        record_len(0, self.bytes().len())
    }

    /// As a reader gets it. It has no position yet.
    pub(crate) fn found(&self, offset: Offset) -> Found<'_> {
        let (headers, payload) = self.bytes().split_at(self.headers_len.into());
        let header = RecordHeader {
            payload_len: u32::try_from(payload.len()).unwrap_or(u32::MAX),
            headers_len: self.headers_len,
            flags: 0,
            generation: Generation::FIRST,
            unsynced: 0,
            relative: 0,
            millis: self.millis,
        };
        Found { position: 0, offset, header, headers, payload }
    }
}

/// The newest records of one log, which its files may lack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JournalRecords {
    pub(crate) tag: Tag,
    /// The offset of the first record. The others follow without a gap.
    pub(crate) first: Offset,
    pub(crate) list: VecDeque<JournalRecord>,
    /// The number of the log's newest entry, if the journal has one.
    pub(crate) newest: Option<u64>,
    /// The offset in its newest entry of the kind [`Kind::Head`].
    pub(crate) head: Option<Offset>,
}

impl JournalRecords {
    pub(crate) fn end(&self) -> Offset {
        self.first.plus(self.list.len() as u64)
    }

    /// How many records come before this offset.
    pub(crate) fn count_before(&self, offset: Offset) -> usize {
        let count = usize::try_from(offset.0.saturating_sub(self.first.0));
        count.unwrap_or(usize::MAX).min(self.list.len())
    }

    pub(crate) fn get(&self, offset: Offset) -> Option<&JournalRecord> {
        self.list.get(self.count_before(offset)).filter(|_| offset >= self.first)
    }

    /// Where the log begins, if files that end at `end` hold only truncated records.
    pub(crate) fn head_beyond(&self, end: Offset) -> Option<Offset> {
        self.head.filter(|head| *head > end && self.get(*head).is_some())
    }

    /// Whether records that were not truncated are missing between files that end at `end` and the first of these.
    pub(crate) fn lacks_before(&self, end: Offset) -> bool {
        self.first > self.head_beyond(end).unwrap_or(end)
    }

    /// The records from this offset on, with their offsets.
    pub(crate) fn from(&self, offset: Offset) -> impl Iterator<Item = (Offset, &JournalRecord)> {
        (self.first.max(offset).0..).map(Offset).zip(self.list.range(self.count_before(offset)..))
    }

    /// Gives the bytes that they take in a file.
    pub(crate) fn forget_before(&mut self, offset: Offset) -> u64 {
        let count = self.count_before(offset);
        self.first = self.first.plus(count as u64);
        self.list.drain(..count).map(|record| record.len()).sum()
    }

    /// How far these records continue files that end at `end`, and the damage that stands there. `log` is the log's directory.
    pub(crate) fn continuing(&self, end: Offset, log: &Path) -> (Offset, Option<Damage>) {
        let damage = |offset: Offset, detail: String| {
            let (file, detail) = (log.to_path_buf(), detail.into());
            (offset, Some(Damage { file, position: 0, offset: Some(offset), detail }))
        };
        if self.list.is_empty() {
            return (end, None);
        }
        if self.lacks_before(end) {
            let first = self.first;
            return damage(
                end,
                format!(
                    "the log's files end here, and the journal goes on at {first}: \
                         a file of the log or of the journal is missing"
                ),
            );
        }
        let end = self.head_beyond(end).unwrap_or(end);
        match self.from(end).find(|(_, record)| record.body.is_none()) {
            Some((lost, _)) => {
                damage(lost, "the record's entry in the journal is damaged".to_owned())
            }
            None => (self.end().max(end), None),
        }
    }

    /// Later records may have gone straight to the log's file. So only a gap that `unknown` lost entries explain is a loss.
    fn put(&mut self, offset: Offset, record: JournalRecord, unknown: u64) {
        if self.list.is_empty() || offset < self.first || offset.0 > self.end().0 + unknown {
            self.first = offset;
            self.list.clear();
        }
        while self.end() < offset {
            self.list.push_back(JournalRecord::lost(record.at));
        }
        match self.list.get_mut(self.count_before(offset)) {
            Some(earlier) if record.body.is_none() => earlier.at = record.at,
            Some(earlier) => *earlier = record,
            None => self.list.push_back(record),
        }
    }
}

/// An entry whose commit is not complete yet.
#[derive(Debug)]
struct Waiting {
    name: LogName,
    tag: Tag,
    kind: Kind,
    offset: Offset,
    record: JournalRecord,
}

/// Takes the entries of a journal in order.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    pub(crate) logs: BTreeMap<LogName, JournalRecords>,
    /// Behind the last entry.
    pub(crate) end: Position,
    /// The encoded label of the last entry.
    pub(crate) last_label: Vec<u8>,
    commit: Vec<Waiting>,
    /// The logs' files hold what entries before this number say.
    needed_from: u64,
    /// How many entries were damaged since the last good one, and how many of those no repair has declared lost.
    missing: (u64, u64),
    /// How many damaged entries have no known log.
    unknown: u64,
    /// The number of the last of them that no repair has declared lost.
    undeclared: Option<u64>,
}

impl Replay {
    /// The most damaged entries that can explain a gap in a log's offsets.
    const UNKNOWN_MAX: u64 = 1 << 16;

    /// Of a journal whose first entry has this number.
    pub(crate) fn new(first: u64) -> Self {
        Self { end: Position { number: first, bytes: 0 }, ..Self::default() }
    }

    /// The entries up to this number are damaged, or were declared lost by a repair.
    pub(crate) fn skip_to(&mut self, number: u64, is_declared: bool) {
        let count = number.saturating_sub(self.end.number);
        self.missing.0 += count;
        self.missing.1 += if is_declared { 0 } else { count };
        self.end.number += count;
    }

    /// Takes the next record of the journal. One that `is_corrected` says whose it is, and counts as lost.
    pub(crate) fn take(&mut self, headers: &[u8], body: &[u8], millis: u64, is_corrected: bool) {
        let (at, entry) = (self.end, Entry::parse(headers, body));
        let Some(entry) = entry else { return self.skip_to(at.number + 1, false) };
        if self.missing.0 > 0 {
            self.note_missing(entry.previous.is_some());
            let at = Position { number: at.number - 1, ..at };
            entry.previous.inspect(|label| self.add(label, JournalRecord::lost(at)));
        }
        let record = match entry.label.kind {
            Kind::Record => JournalRecord {
                at,
                millis,
                headers_len: entry.headers_len,
                body: Some(Bytes::copy_from_slice(body)),
                corrected: None,
            },
            Kind::Cut | Kind::Lost | Kind::Head => JournalRecord::lost(at),
        };
        let record = match is_corrected && record.body.is_some() {
            true => JournalRecord { corrected: Some(record.into()), ..JournalRecord::lost(at) },
            false => record,
        };
        self.add(&entry.label, record);
        self.needed_from = self.needed_from.max(at.number.saturating_sub(entry.needed.into()));
        self.end.number += 1;
        self.end.bytes += record_len(headers.len(), body.len());
        self.last_label.clear();
        entry.label.encode(&mut self.last_label);
    }

    fn note_missing(&mut self, is_last_known: bool) {
        let (missing, undeclared) = std::mem::take(&mut self.missing);
        let known = u64::from(is_last_known);
        if missing > known {
            self.unknown = (self.unknown + missing - known).min(Self::UNKNOWN_MAX);
            self.undeclared =
                (undeclared > 0).then(|| self.end.number - 1 - known).or(self.undeclared);
            // Nothing says that it was unfinished, so it may have been confirmed.
            self.end_commit();
        }
    }

    fn add(&mut self, label: &Label<'_>, record: JournalRecord) {
        if !label.continues {
            self.commit.clear();
        }
        if let Ok(name) = LogName::new(label.name) {
            let Label { tag, kind, offset, .. } = *label;
            self.commit.push(Waiting { name, tag, kind, offset, record });
        }
        if !label.is_continued || planted::is(Fault::UnfinishedCommitReplayed) {
            self.end_commit();
        }
    }

    fn end_commit(&mut self) {
        for Waiting { name, tag, kind, offset, record } in self.commit.drain(..) {
            let log = self.logs.entry(name).or_default();
            if log.tag != tag || kind == Kind::Cut {
                *log = JournalRecords { tag, ..JournalRecords::default() };
            }
            log.newest = Some(record.at.number);
            match kind {
                Kind::Record | Kind::Lost => log.put(offset, record, self.unknown),
                Kind::Head => log.head = Some(offset),
                Kind::Cut => {}
            }
        }
    }

    /// Frees the records that their logs' files are known to hold.
    pub(crate) fn forget_written(&mut self) {
        for log in self.logs.values_mut() {
            let is_written = |record: &&JournalRecord| record.at.number < self.needed_from;
            let count = log.list.iter().take_while(is_written).count();
            log.forget_before(log.first.plus(count as u64));
        }
    }

    /// After the last entry. Gives the number of a damaged entry that any log may need, if no repair has declared it lost.
    pub(crate) fn finish(&mut self) -> Option<u64> {
        if self.missing.0 > 0 {
            self.note_missing(false);
            self.last_label.clear();
        }
        self.forget_written();
        self.undeclared.filter(|number| *number >= self.needed_from)
    }
}
