//! Tells a data directory from the directory of another program.

use crate::error::{DiskContext, DiskError};
use crate::format::name::SEGMENT_SUFFIX;
use crate::fs::{DirEntry, FileKind, FileSystem, list_visible};
use std::path::{Path, PathBuf};

/// The folders of a data directory.
pub(crate) const DIRS: [&str; 4] = ["logs", "spares", "trash", "quarantine"];

/// Whose files a directory holds.
///
/// Only `LAYOUT` or a segment file shows that the files are ours. Other programs have a `LOCK` or a folder `logs` too, and a start
/// would empty their `spares`.
#[derive(Debug, PartialEq, Eq)]
pub enum Contents {
    /// Nobody's.
    Empty,
    /// The engine's, perhaps of a first start that did not finish.
    Ours,
    /// Another program's. The path names one of them, relative to the directory.
    Foreign(PathBuf),
}

impl Contents {
    /// Looks at a directory, and changes nothing.
    ///
    /// # Errors
    /// A folder cannot be listed.
    pub fn of(fs: &dyn FileSystem, dir: &Path) -> Result<Self, DiskError> {
        let mut entries = list_visible(fs, dir).disk("list", dir)?;
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        if has("LAYOUT") {
            return Ok(Self::Ours);
        }
        let has_logs = has("logs");
        let has_begun = has_logs || has("LOCK");
        // A file system that was just made has `lost+found`.
        entries.retain(|entry| {
            !["LOCK", "LAYOUT.tmp", "lost+found"].iter().any(|name| entry.name == *name)
        });
        // The segment files below are those of a data directory that is itself named `logs`.
        let inner = Path::new("logs").join("LAYOUT");
        if has_logs
            && fs.metadata(&dir.join(&inner)).is_ok_and(|found| found.kind == FileKind::File)
        {
            return Ok(Self::Foreign(inner));
        }
        for entry in entries.iter().filter(|entry| {
            ["logs", "spares", crate::format::journal::DIR].iter().any(|name| entry.name == *name)
        }) {
            if find_file(fs, dir, entry, &is_segment)?.is_some() {
                return Ok(Self::Ours);
            }
        }
        // A power cut in a first start may keep any of the folders, but they are empty then.
        for entry in &entries {
            if !has_begun && !DIRS.iter().any(|name| entry.name == *name) {
                return Ok(Self::Foreign(PathBuf::from(&entry.name)));
            }
            if let Some(file) = find_file(fs, dir, entry, &|_| true)? {
                // A first start that runs meanwhile writes `LAYOUT` before any other file.
                let is_ours = fs.metadata(&dir.join("LAYOUT")).is_ok();
                return Ok(if is_ours { Self::Ours } else { Self::Foreign(file) });
            }
        }
        Ok(if has_begun { Self::Ours } else { Self::Empty })
    }

    /// Says why a directory with this foreign file is refused.
    #[must_use]
    pub fn refusal(file: &Path) -> String {
        format!(
            "not a data directory: it has no LAYOUT or logs of its own, and holds {}",
            file.display()
        )
    }
}

/// Whether it is named as a segment or a spare is: a number, and the suffix.
fn is_segment(entry: &DirEntry) -> bool {
    let number = entry.name.to_str().and_then(|name| name.strip_suffix(SEGMENT_SUFFIX));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Finds a wanted file or link: `entry` itself, or one below it. The result is relative to `dir`, which holds `entry`.
fn find_file(
    fs: &dyn FileSystem,
    dir: &Path,
    entry: &DirEntry,
    is_wanted: &dyn Fn(&DirEntry) -> bool,
) -> Result<Option<PathBuf>, DiskError> {
    if entry.kind != FileKind::Directory {
        return Ok(is_wanted(entry).then(|| PathBuf::from(&entry.name)));
    }
    let dir = dir.join(&entry.name);
    for inner in list_visible(fs, &dir).disk("list", &dir)? {
        if let Some(found) = find_file(fs, &dir, &inner, is_wanted)? {
            return Ok(Some(Path::new(&entry.name).join(found)));
        }
    }
    Ok(None)
}
