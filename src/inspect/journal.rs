//! Reads the journal of a data directory, and goes on past damage.

use super::cursor::{Cursor, Next};
use super::records::records;
use super::segment::read_header;
use super::view::LOOKS_MAX;
use crate::error::{Damage, DiskContext, DiskError};
use crate::format::journal::{DIR, END_FILE, END_LEN, Tag, parse_end};
use crate::format::name::parse_segment_file;
use crate::format::record::Parsed;
use crate::fs::{DirEntry, FileSystem};
use crate::planted::{self, Fault};
use crate::recovery;
use crate::recovery::journal::{JournalRecords, Replay};
use crate::segment::{Body, Examined};
use crate::types::{LogId, Offset};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// What reports call the journal. No log can have this name.
pub(crate) const JOURNAL: &str = "(journal)";

/// What the journal of a data directory holds for its logs, at one moment.
#[derive(Debug, Default)]
pub struct JournalView {
    /// The data directory.
    data: PathBuf,
    pub(crate) replay: Replay,
    /// Entries before this number are known to be durable.
    vouched: u64,
    /// Damage that may have hit any log.
    pub(crate) damage: Option<Damage>,
    /// Entries that were durable, and are missing at the journal's end.
    pub(crate) lost_end: Option<Range<u64>>,
    /// Of each deleted log that has entries: its number in the trash, and that of its newest entry.
    pub(crate) deleted: Vec<(u64, u64)>,
}

/// The records of one log in the journal.
#[derive(Clone, Debug, Default)]
pub(super) struct JournalPart {
    pub(super) records: JournalRecords,
    /// Where the log begins, if its files are no longer part of it.
    pub(super) head: Option<Offset>,
    /// Behind the last record that continues the log's files, and behind the last of those that is known to be durable.
    pub(super) end: Offset,
    pub(super) vouched: Offset,
    pub(super) damage: Option<Damage>,
}

impl JournalPart {
    /// What its records take from this offset on.
    pub(super) fn bytes_from(&self, offset: Offset) -> u64 {
        self.records.from(offset).map(|(_, record)| record.len()).sum()
    }
}

fn list_if_there(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
    match fs.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.disk("list", dir),
    }
}

/// The journal has had all entries before this number.
pub(crate) fn noted_end(fs: &dyn FileSystem, data: &Path) -> Result<u64, DiskError> {
    let (path, mut bytes) = (data.join(END_FILE), [0; END_LEN]);
    match fs.open_read(&path).and_then(|file| file.read_at(0, &mut bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        read => read.disk("read", &path).map(|_| parse_end(&bytes)),
    }
}

impl JournalView {
    /// Reads the journal of a data directory. Without a journal the view is empty. Blocks on reads.
    ///
    /// # Errors
    /// A file cannot be read. Damage is no error.
    pub fn read(fs: &dyn FileSystem, data: &Path) -> Result<Self, DiskError> {
        let (dir, mut looks) = (data.join(DIR), 1..LOOKS_MAX);
        loop {
            let (noted, names) = (noted_end(fs, data)?, list_if_there(fs, &dir)?);
            let view = Self::read_files(fs, data, noted, &names)?;
            // A running node may have freed files meanwhile, and their entries then seem to be missing.
            if view.damage.is_none() || list_if_there(fs, &dir)? == names || looks.next().is_none()
            {
                return Ok(view);
            }
        }
    }

    fn read_files(
        fs: &dyn FileSystem,
        data: &Path,
        noted: u64,
        names: &[DirEntry],
    ) -> Result<Self, DiskError> {
        let dir = data.join(DIR);
        let mut view = Self { data: data.to_path_buf(), ..Self::default() };
        if noted == 0 && names.is_empty() {
            return Ok(view);
        }
        let mut files = Vec::new();
        for entry in names {
            let Some(base) = parse_segment_file(&entry.name) else { continue };
            let path = dir.join(&entry.name);
            let previous_end = match fs.open_read(&path).and_then(|file| read_header(&*file)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => match read.disk("read", &path)?.map(|header| header.in_use) {
                    Ok(Some(in_use)) if in_use.base == base => in_use.previous_end,
                    // It is just being taken.
                    Ok(_) => continue,
                    Err(_) => base,
                },
            };
            files.push((path, previous_end, base));
        }
        // Only the checkpoint shows that the last entry was durable.
        let last = recovery::look(fs, &dir).ok().and_then(|look| look.damage?.offset);
        let durable = noted.max(last.map_or(0, |last| last.0 + 1));
        view.replay = Replay::new(files.first().map_or(0, |(.., base)| base.0));
        for (at, (path, previous_end, base)) in files.iter().enumerate() {
            view.replay.skip_to(previous_end.0, false);
            view.replay.skip_to(base.0, true);
            view.vouched = base.0;
            let end = files.get(at + 1).map(|(_, end, _)| end.0);
            match records(fs, path).map(|records| records.cursor) {
                // A running node frees only what the logs' files hold.
                Err(error) if error.io().kind() == io::ErrorKind::NotFound => {}
                Ok(None) => {}
                Ok(Some(cursor)) => {
                    view.read_file(cursor, base.0, end, durable).disk("read", path)?
                }
                Err(error) => return Err(error),
            }
            view.replay.forget_written();
        }
        let end = view.replay.end;
        if last == Some(Offset(end.number)) && end.bytes > 0 {
            view.replay.skip_to(end.number + 1, false);
        }
        // A running node may have given up files meanwhile.
        if end.number < noted && list_if_there(fs, &dir)? == names && noted_end(fs, data)? >= noted
        {
            view.lost_end = Some(end.number..noted);
            view.replay.skip_to(noted, false);
        }
        let detail = "entries of the journal are damaged or missing, and any log may have lost \
                      records: bring its files back, or run the command `repair` on the whole data directory";
        view.damage = view.replay.finish().map(|number| Damage {
            file: dir,
            position: 0,
            offset: Some(Offset(view.lost_end.as_ref().map_or(number, |lost| lost.start))),
            detail: detail.into(),
        });
        view.leave_out_deleted(fs)?;
        Ok(view)
    }

    /// The same for the data directory that holds the log in `dir`. The view is empty if there is none.
    ///
    /// # Errors
    /// As [`JournalView::read`].
    pub fn around(fs: &dyn FileSystem, dir: &Path) -> Result<Self, DiskError> {
        Self::data_dir_of(fs, dir).map_or_else(|| Ok(Self::default()), |data| Self::read(fs, &data))
    }

    /// The data directory with a journal that holds the log in `dir`.
    #[must_use]
    pub fn data_dir_of(fs: &dyn FileSystem, dir: &Path) -> Option<PathBuf> {
        let dir = fs.resolve(dir).ok()?;
        let logs = dir.ancestors().skip(1).filter(|folder| folder.ends_with("logs"));
        let has = |data: &Path, name: &str| fs.metadata(&data.join(name)).is_ok();
        let is_it = |data: &&Path| (has(data, DIR) || has(data, END_FILE)) && has(data, "LOCK");
        logs.filter_map(Path::parent).find(is_it).map(Path::to_path_buf)
    }

    /// Reads up to the entry `end`. The last file ends at the first gap from the entry `durable` on that no later record calls durable.
    fn read_file(
        &mut self,
        mut cursor: Cursor,
        base: u64,
        end: Option<u64>,
        durable: u64,
    ) -> io::Result<()> {
        let (mut ends, mut searched_from) = (Vec::new(), None);
        while end.is_none_or(|end| base + cursor.next_relative() < end) {
            let (position, expected) = (cursor.position(), cursor.next_relative());
            match cursor.step()? {
                Next::Record(at) => {
                    let Some((headers, payload)) = cursor.read_plain(&at)? else { break };
                    self.replay.skip_to(base + expected, false);
                    self.replay.take(&headers, &payload, at.header.millis, false);

                    ends.push((at.end(), self.replay.end.number));
                }
                // It then looks here again, because a running node may have written meanwhile.
                Next::Stop(_)
                    if end.is_none()
                        && base + expected >= durable
                        && searched_from != Some(position) =>
                {
                    let mut from = *searched_from.insert(position);
                    while let Some(at) = cursor.find(from)? {
                        from = at.end();
                    }
                    if cursor.claim().is_none_or(|(claim, _)| claim <= position) {
                        break;
                    }
                }
                Next::Stop(_) if let Some(found) = cursor.examine()? => {
                    let Examined { parsed: Parsed { header, .. }, headers, payload, body, .. } =
                        found;
                    self.replay.skip_to(base + expected, false);
                    self.replay.take(&headers, &payload, header.millis, body == Body::Corrected);
                    cursor.seek(position + header.record_len(), expected + 1);
                    ends.push((cursor.position(), self.replay.end.number));
                }
                Next::Stop(_) => match cursor.find_fitting(position, expected, &mut 0)? {
                    Some(at) => cursor.seek(at.position, at.header.relative.into()),
                    None => break,
                },
            }
        }
        let claim = cursor.claim().map_or(0, |(claim, _)| claim);
        self.vouched = ends.iter().rfind(|(end, _)| *end <= claim).map_or(base, |(_, next)| *next);
        Ok(())
    }

    /// A deleted log's directory stays in the trash for as long as the journal has entries of it.
    fn leave_out_deleted(&mut self, fs: &dyn FileSystem) -> Result<(), DiskError> {
        if self.replay.logs.is_empty() || planted::is(Fault::DeletedLogReplayed) {
            return Ok(());
        }
        let entries = list_if_there(fs, &self.data.join("trash"))?;
        let number = |name: &Path| u64::from_str_radix(name.file_stem()?.to_str()?, 16).ok();
        let numbers = entries.iter().filter_map(|entry| number(entry.name.as_ref()));
        let numbers = std::collections::BTreeSet::from_iter(numbers);
        self.replay.logs.retain(|name, log| {
            let number = numbers.get(&log.tag.in_trash(name.as_str()));
            self.deleted.extend(number.copied().zip(log.newest));
            number.is_none()
        });
        Ok(())
    }

    /// The records of a log whose files have this identity.
    pub(crate) fn records_of(&self, name: &str, id: Option<LogId>) -> Option<&JournalRecords> {
        self.replay.logs.get(name).filter(|log| id.is_none_or(|id| Tag::of(id) == log.tag))
    }

    /// What it has for the log in `dir`, whose files end at `end`.
    pub(super) fn part(
        &self,
        fs: &dyn FileSystem,
        dir: &Path,
        files @ (id, _): (Option<LogId>, Offset),
    ) -> Option<JournalPart> {
        let part = self.part_as_read(fs, dir, files)?;
        // A running node may have given up the log's files since, and says so in a newer entry.
        if id.is_none()
            && part.damage.is_some()
            && let Ok(newer) = Self::read(fs, &self.data)
        {
            return newer.part_as_read(fs, dir, files);
        }
        Some(part)
    }

    fn part_as_read(
        &self,
        fs: &dyn FileSystem,
        dir: &Path,
        (id, end): (Option<LogId>, Offset),
    ) -> Option<JournalPart> {
        if self.replay.logs.is_empty() {
            return None;
        }
        let shown_as = dir;
        let (dir, logs) = (fs.resolve(dir).ok()?, fs.resolve(&self.data.join("logs")).ok()?);
        let records = self.records_of(dir.strip_prefix(logs).ok()?.to_str()?, id)?;
        if records.list.is_empty() || records.end() < end {
            return None;
        }
        let (mut records, head) = (records.clone(), records.head_beyond(end));
        records.forget_before(head.unwrap_or_default());
        let (end, damage) = records.continuing(end, shown_as);
        let durable = records.list.iter().take_while(|record| record.at.number < self.vouched);
        // A record is put into the journal only when all before it are durable, or are there too.
        let vouched = records.first.plus(durable.count() as u64).min(end);
        Some(JournalPart { records, head, end, vouched, damage })
    }
}
