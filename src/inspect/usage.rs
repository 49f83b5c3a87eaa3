//! What the bytes of a data directory are used for. Each file counts with its blocks, as in `du`.

use crate::format::name::parse_segment_file;
use crate::fs::{FileKind, FileSystem};
use crate::segment::usage::{LogUsage, record_bytes};
use crate::types::Offset;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The bytes of a data directory. Each byte is in one part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// Records that are not truncated.
    pub live: u64,
    /// Truncated records and files, deleted logs, deleted files that a reader has open, and the journal.
    pub waiting: u64,
    /// The rest of the logs' files, with their headers.
    pub unused: u64,
    /// Files that are ready for a log, without the reserve.
    pub spares: u64,
    /// Files that are set aside for a full disk.
    pub reserve: u64,
    /// Directories, the quarantine, and all other files.
    pub other: u64,
    /// Each log's name, and the bytes of its records that are not truncated.
    pub logs: Vec<(String, u64)>,
    /// The same without compression, for the logs that it has saved bytes in.
    pub plain_logs: BTreeMap<String, u64>,
    /// About what the `live` records would take if none were compressed. It is not one of the parts.
    pub live_plain: u64,
    /// How many files and directories were counted.
    pub entries: u64,
}

/// A segment's base, its file, and what that takes on the disk.
type SegmentFile = (Offset, PathBuf, u64);

impl DiskUsage {
    /// Reads the files alone, which do not tell of a truncation within a file. Up to `reserve` bytes of spares count as the reserve.
    ///
    /// # Errors
    /// A directory of the engine cannot be listed.
    pub fn read(fs: &dyn FileSystem, dir: &Path, reserve: u64) -> io::Result<Self> {
        Self::walk(fs, dir, reserve, &|_| None)
    }

    /// The parts with their names.
    #[must_use]
    pub const fn parts(&self) -> [(&'static str, u64); 6] {
        [
            ("live", self.live),
            ("waiting", self.waiting),
            ("unused", self.unused),
            ("spares", self.spares),
            ("reserve", self.reserve),
            ("other", self.other),
        ]
    }

    pub(crate) fn walk(
        fs: &dyn FileSystem,
        dir: &Path,
        reserve: u64,
        open_log: &dyn Fn(&str) -> Option<LogUsage>,
    ) -> io::Result<Self> {
        let dir = fs.resolve(dir)?;
        let [logs, spares, trash, journal] =
            ["logs", "spares", "trash", crate::format::journal::DIR].map(|name| dir.join(name));
        let mut usage = Self { other: fs.metadata(&dir)?.disk_bytes, ..Self::default() };
        let mut folders = vec![dir.clone()];
        while let Some(folder) = folders.pop() {
            let log = folder.strip_prefix(&logs).ok().and_then(Path::to_str);
            // Files go while a node runs, and only root can list `lost+found`.
            let matters = |error: &io::Error| {
                error.kind() != io::ErrorKind::NotFound
                    && (log.is_some() || [&dir, &spares].contains(&&folder))
            };
            let entries = match fs.list(&folder) {
                Err(error) if matters(&error) => return Err(error),
                listed => listed.unwrap_or_default(),
            };
            let is_leaf = entries.iter().all(|entry| entry.kind != FileKind::Directory);
            let mut segments = Vec::new();
            for entry in entries {
                let path = folder.join(&entry.name);
                let bytes = match fs.metadata(&path) {
                    Err(error) if matters(&error) => return Err(error),
                    found => found.map_or(0, |found| found.disk_bytes),
                };
                usage.entries += 1;
                let is_next_file = log.is_some() && path.extension() == Some("tmp".as_ref());
                if entry.kind == FileKind::Directory {
                    usage.other += bytes;
                    folders.push(path);
                } else if let Some(base) = log.and(parse_segment_file(&entry.name)) {
                    segments.push((base, path, bytes));
                } else if folder == spares || is_next_file {
                    usage.spares += bytes;
                } else if folder.starts_with(&trash) || folder == journal {
                    usage.waiting += bytes;
                } else {
                    usage.other += bytes;
                }
            }
            if let Some(name) = log.filter(|_| is_leaf || !segments.is_empty()) {
                let files = segments.iter().map(|(_, _, bytes)| bytes).sum();
                usage.add(name, files, open_log(name).unwrap_or_else(|| read_log(fs, segments)));
            }
        }
        usage.reserve = reserve.min(usage.spares);
        usage.spares -= usage.reserve;
        Ok(usage)
    }

    /// The files decide the sum: the log may have grown since they were listed, and a file system may compress them.
    fn add(&mut self, name: &str, files: u64, log: LogUsage) {
        let live = log.live.min(files);
        let waiting = log.waiting.min(files - live);
        self.live += live;
        self.live_plain += live + log.saved;
        self.waiting += waiting + log.pinned;
        self.unused += files - live - waiting;
        self.plain_logs.extend((log.saved > 0).then(|| (name.to_owned(), live + log.saved)));
        self.logs.push((name.to_owned(), live));
    }
}

/// A file that cannot be read counts as full.
fn read_log(fs: &dyn FileSystem, mut segments: Vec<SegmentFile>) -> LogUsage {
    segments.sort_unstable_by_key(|(base, ..)| *base);
    let ends = segments.iter().skip(1).map(|(base, ..)| Some(*base)).chain([None]);
    let each = segments.iter().zip(ends);
    let mut usage = LogUsage::default();
    for ((_, path, bytes), end) in each {
        let (live, saved) = record_bytes(fs, path, end).unwrap_or((*bytes, 0));
        (usage.live, usage.saved) = (usage.live + live, usage.saved + saved);
    }
    usage
}
