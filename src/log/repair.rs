//! Repairs damaged records where they stand, while the node is open. That needs no space, and no offset changes.

use super::damaged::{End, Layout, Run};
use super::state::{Segment, Status};
use super::{Log, Record, Shared};
use crate::error::{Damage, DiskContext, DiskError, ReadError, RecordRepairError, Stopped};
use crate::format::header::Header;
use crate::format::{RECORDS_POSITION, SECTOR_LEN, correct};
use crate::fs::Write;
use crate::recovery::journal::JournalRecord;
use crate::types::{Level, Offset, WriteClass};
use std::path::Path;
use std::sync::{Arc, MutexGuard, PoisonError};

/// A record that needs a [`Replacement`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedRecord {
    /// As it stands in the file, or decompressed if it `is_corrected`. Of any other compressed record the stored bytes count as payload;
    /// their first 16 are those of the record. So they do if its own header is lost, and its length is then a share of the place.
    pub record: Record,
    /// One flipped bit explains the damage, and `record` has that bit flipped back. Other damage is taken for that with a chance of
    /// 1 in 500,000 for each KiB of the record.
    pub is_corrected: bool,
}

/// What takes the place of a damaged record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// The same record, such as a replica's. It is ignored if it lacks the stored checksum.
    Copy(Record),
    /// Another record, by which readers will know of the loss. Its headers and payload together must be as long as those of the
    /// [`DamagedRecord`]. If that was decompressed, it is sure to fit only if it differs within the first 16 bytes. The damaged bytes are kept in `quarantine/`, unless the disk is short of space.
    Substitute(Record),
}

impl Replacement {
    /// A substitute that has `mark` as its headers, and the rest of the damaged bytes as its payload. `None` if they are fewer.
    #[must_use]
    pub fn marked(damaged: Record, mark: &[u8]) -> Option<Self> {
        let payload = [damaged.headers, damaged.payload].concat().get(mark.len()..)?.to_vec();
        Some(Self::Substitute(Record { headers: mark.to_vec(), payload, ..damaged }))
    }

    pub(super) const fn record(&self) -> &Record {
        let (Self::Copy(record) | Self::Substitute(record)) = self;
        record
    }

    pub(super) const fn is_substitute(&self) -> bool {
        matches!(self, Self::Substitute(_))
    }
}

/// What a node has repaired and [scrubbed](crate::Scrub) since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamageStats {
    /// Damaged records and file headers that are whole again.
    pub restored: u64,
    /// Damaged records that got a substitute.
    pub lost: u64,
    /// When the last of either was repaired, in Unix milliseconds.
    pub repaired_millis: u64,
    /// How often the scrub has met damage.
    pub scrub_findings: u64,
    /// The bytes that it has read.
    pub scrubbed_bytes: u64,
    /// About how many are left in its present pass.
    pub scrub_bytes_left: u64,
    /// How often it has read all logs.
    pub scrub_passes: u64,
}

type Repaired = Result<Vec<DamagedRecord>, RecordRepairError>;

impl Log {
    /// Repairs damage that a reader, the [scrub](crate::Scrub) or [`Log::stopped`] has reported. Works on a full disk. Blocks.
    ///
    /// Gives the records that lack a replacement, and changes nothing while there are any. So call it without replacements first:
    /// that is enough for a flipped bit in a header. When it gives none, read again with a new reader. A log that had stopped must be
    /// [opened](crate::Node::open_log) again.
    ///
    /// # Errors
    /// [`RecordRepairError`].
    pub fn repair(&self, damage: &Damage, replacements: &[Replacement]) -> Repaired {
        let log = &self.shared;
        let _no_cut = log.pausing.lock().unwrap_or_else(PoisonError::into_inner);
        // The caller's finding may be outdated, and its position in the midst of good records by now.
        let Some(damage) = log.damage_at(damage.offset.unwrap_or(Offset(u64::MAX)))? else {
            return Ok(Vec::new());
        };
        let segment = log.peek().segments.iter().find(|file| file.path == damage.file).cloned();
        match segment.filter(|_| damage.position >= RECORDS_POSITION) {
            Some(segment) => log.repair_records(&segment, damage, replacements),
            None if damage.file == log.dir => log.repair_journaled(damage, replacements),
            None => log.correct_header(damage),
        }
    }
}

impl Shared {
    pub(crate) fn damage_stats(&self) -> MutexGuard<'_, DamageStats> {
        self.damage_stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn damage_at(self: &Arc<Self>, offset: Offset) -> Result<Option<Damage>, RecordRepairError> {
        self.recent.forget();
        let offset = offset.min(self.peek().confirmed());
        match self.reader(offset).and_then(|mut reader| reader.next_with(|_| ())) {
            Err(ReadError::Damaged(damage)) => Ok(Some(damage)),
            Err(ReadError::Disk(error)) => Err(error.into()),
            _ => Ok(None),
        }
    }

    fn repair_records(
        self: &Arc<Self>,
        segment: &Arc<Segment>,
        damage: Damage,
        replacements: &[Replacement],
    ) -> Repaired {
        let (path, first) = (&segment.path, damage.offset.unwrap_or(segment.base));
        let file = self.open_to_read(segment).disk("open", path)?;
        let end = self.end_of(segment, file.len().disk("read the length of", path)?);
        let run = Run::read(&*file, segment, (damage.position, first), end).disk("read", path)?;
        let Some(run) = run else { return Err(RecordRepairError::NotInPlace(damage)) };
        let bytes = match run.lay_out(replacements) {
            Layout::Whole(bytes) => bytes,
            Layout::Lacks(records) => return Ok(records),
            Layout::DoesNotFit => return Err(RecordRepairError::WrongLength(damage)),
        };
        let used = Vec::from_iter(replacements.iter().filter(|one| run.takes(one)));
        let lost = used.iter().filter(|one| one.is_substitute()).count();
        if lost > 0 {
            self.keep_aside(first, &run.bytes[..bytes.len()]);
        }
        self.overwrite(segment, Write { position: damage.position, bytes: &bytes })?;
        self.note_repaired(&damage, used.len().max(1) - lost, lost);
        Ok(Vec::new())
    }

    /// `len` is the length of the segment's file.
    fn end_of(&self, segment: &Segment, len: u64) -> End {
        let state = self.peek();
        let next =
            state.segments.iter().find(|file| file.base > segment.base && file.is_committed());
        let position = len.min(segment.capacity);
        match (next, &state.status) {
            (Some(next), _) => End { position, offset: Some(next.previous_end), is_exact: false },
            (None, Status::Stopped(_)) => End { position, offset: None, is_exact: false },
            (None, _) => {
                End { position: segment.durable(), offset: Some(state.durable), is_exact: true }
            }
        }
    }

    /// The record is durable once it is written out. Until then a crash brings the damage back.
    fn repair_journaled(&self, damage: Damage, replacements: &[Replacement]) -> Repaired {
        let offset = damage.offset.unwrap_or_default();
        let found = self.peek().journaled.records.get(offset).cloned();
        let Some(JournalRecord { at, body: None, corrected, .. }) = found else {
            return Err(RecordRepairError::NotInPlace(damage));
        };
        let is_for_it = |one: &&Replacement| one.record().offset == offset;
        let Some(replacement) = replacements.iter().find(is_for_it) else {
            return Ok(vec![damaged_entry(offset, corrected.as_deref())]);
        };
        let Record { millis, headers, payload, .. } = replacement.record();
        let Ok(headers_len) = u16::try_from(headers.len()) else {
            return Err(RecordRepairError::WrongLength(damage));
        };
        if let Some(corrected) = corrected.filter(|_| replacement.is_substitute()) {
            self.keep_aside(offset, corrected.bytes());
        }
        let body = Some([headers.as_slice(), payload].concat().into());
        let record = JournalRecord { at, millis: *millis, headers_len, body, corrected: None };
        self.lock().journaled.replace(offset, record);
        let lost = usize::from(replacement.is_substitute());
        self.note_repaired(&damage, 1 - lost, lost);
        Ok(Vec::new())
    }

    /// For a file that recovery has not taken. The keys of its records will prove the header right.
    fn correct_header(&self, damage: Damage) -> Repaired {
        let (path, mut sector) = (&damage.file, [0; SECTOR_LEN]);
        self.fs.open_read(path).and_then(|file| file.read_at(0, &mut sector)).disk("read", path)?;
        if !correct::by_trying(&mut sector, |tried| Header::parse(tried).is_ok()) {
            return Err(RecordRepairError::NotInPlace(damage));
        }
        self.write_in_place(path, Write { position: 0, bytes: &sector })?;
        self.note_repaired(&damage, 1, 0);
        Ok(Vec::new())
    }

    /// Writes a damaged header, or a copy of a dictionary, that the scrub has found.
    pub(super) fn restore(
        self: &Arc<Self>,
        segment: &Arc<Segment>,
        write: Write<'_>,
        damage: &Damage,
    ) {
        self.damage_stats().scrub_findings += 1;
        let _no_cut = self.pausing.lock().unwrap_or_else(PoisonError::into_inner);
        match self.overwrite(segment, write) {
            Ok(()) => self.note_repaired(damage, 1, 0),
            Err(error) => {
                tracing::error!(%damage, %error, "the damaged bytes cannot be written again")
            }
        }
    }

    /// Does nothing if the log has given the segment up. The caller holds `pausing`.
    fn overwrite(
        self: &Arc<Self>,
        segment: &Arc<Segment>,
        write: Write<'_>,
    ) -> Result<(), RecordRepairError> {
        let work = || {
            let _stays = self.truncating.lock().unwrap_or_else(PoisonError::into_inner);
            if !self.peek().segments.contains(segment) {
                return Ok(());
            }
            let written = self.write_in_place(&segment.path, write);
            self.recent.forget();
            self.indexes.forget(segment.id);
            segment.bookmark.set(0, 0);
            let mut state = self.lock();
            // The next commit writes the last block again, and must not bring the damage back.
            state.active.iter_mut().for_each(|active| active.tail.forget());
            if let Err(error) = &written
                && !matches!(state.status, Status::Stopped(_))
            {
                drop(self.stop(state, Stopped::Failed(error.to_string().into())));
            }
            Ok(written?)
        };
        let is_damaged = self.peek().damage().is_some();
        if is_damaged { work() } else { self.paused(WriteClass::Recovery, work) }
    }

    fn write_in_place(&self, path: &Path, write: Write<'_>) -> Result<(), DiskError> {
        self.fs.open_write(path).and_then(|file| file.write_and_sync(&[write])).disk("repair", path)
    }

    /// Keeps the bytes of the records from this offset on in `quarantine/`, if it can.
    fn keep_aside(&self, offset: Offset, bytes: &[u8]) {
        if self.level() > Level::Ok {
            return;
        }
        let dir = self.source.spares_dir().with_file_name("quarantine");
        let path = dir.join(format!("{}-{offset}", self.name.as_str().replace('/', "-")));
        let file = self.fs.create(&path);
        let kept = file.and_then(|file| file.write_and_sync(&[Write { position: 0, bytes }]));
        match kept.and_then(|()| self.fs.sync_dir(&dir)) {
            Ok(()) => tracing::warn!(path = %path.display(), "damaged bytes are kept"),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "damaged bytes cannot be kept")
            }
        }
    }

    fn note_repaired(&self, damage: &Damage, restored: usize, lost: usize) {
        tracing::warn!(log = %self.name, %damage, restored, lost, "damaged records were repaired");
        let mut stats = self.damage_stats();
        stats.restored += restored as u64;
        stats.lost += lost as u64;
        stats.repaired_millis = self.clock.unix_millis();
        drop(stats);
        let mut state = self.lock();
        // Only recovery can tell what stands behind the damage.
        if state.damage().is_some() {
            state.readers.had_unvouched = true;
            let why = Stopped::ReadOnly("it was repaired, and must be opened again".into());
            drop(self.stop_quietly(state, why));
        }
    }
}

/// A record whose entry in the journal is damaged. Its replacement may have any length.
fn damaged_entry(offset: Offset, corrected: Option<&JournalRecord>) -> DamagedRecord {
    let record = corrected.map(|corrected| Record::from(&corrected.found(offset)));
    let unknown = || Record { offset, millis: 0, headers: Vec::new(), payload: vec![0; 32] };
    DamagedRecord { is_corrected: record.is_some(), record: record.unwrap_or_else(unknown) }
}
