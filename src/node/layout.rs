//! The file `LAYOUT` of a data directory. It says 2 before the directory has a journal or a compressed record.

use super::data_dir::{foreign, sync_own_name};
use super::{Node, NodeOptions};
use crate::error::{DiskContext, DiskError, OpenError};
use crate::format::header::Header;
use crate::format::layout::{self, ClassSizes, LayoutError};
use crate::format::name::parse_segment_file;
use crate::format::{JOURNAL_VERSION, LAYOUT_VERSION, SECTOR_LEN, correct, journal};
use crate::fs::{FileKind, FileSystem, Write};
use crate::log::Compression;
use crate::types::SizeClass;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Debug)]
pub(super) struct Layout {
    path: PathBuf,
    pub(super) sizes: ClassSizes,
    pub(super) compression: Arc<Compression>,
    /// Held while the file is replaced.
    writing: Mutex<()>,
}

impl Node {
    /// Switches [`NodeOptions::compress`] on, for a program that had to wait until no earlier version would open the directory again.
    pub fn start_compressing(&self) {
        self.inner.dirs.iter().for_each(|dir| dir.layout.compression.is_on.store(true, Relaxed));
    }
}

impl Layout {
    /// Also says whether there is a journal.
    pub(super) fn open(
        fs: &dyn FileSystem,
        path: &Path,
        options: &NodeOptions,
    ) -> Result<(Self, bool), OpenError> {
        let (sizes, version, has_journal) = read_layout(fs, path, options)?;
        let compression = Arc::new(Compression::default());
        compression.is_on.store(options.compress, Relaxed);
        compression.has_layout.store(version == JOURNAL_VERSION, Relaxed);
        Ok((
            Self { path: path.to_path_buf(), sizes, compression, writing: Mutex::default() },
            has_journal,
        ))
    }

    /// Makes it say 2, so that no version which would misread the directory opens it.
    fn raise(&self, fs: &dyn FileSystem) -> Result<(), DiskError> {
        let _alone = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.compression.has_layout.load(Relaxed) {
            // An earlier try may have left it.
            let _ = fs.remove_file(&self.path.join("LAYOUT.tmp"));
            write_layout(fs, &self.path, &self.sizes, JOURNAL_VERSION)?;
            self.compression.has_layout.store(true, Relaxed);
        }
        Ok(())
    }

    /// For the worker. After a failure, such as on a full disk, records stay plain and the next one asks again.
    pub(super) fn raise_if_wanted(&self, fs: &dyn FileSystem) {
        if self.compression.wants_layout.swap(false, Relaxed)
            && let Err(error) = self.raise(fs)
        {
            tracing::debug!(%error, "records are not compressed yet");
        }
    }

    /// Makes the journal's directory.
    pub(super) fn make_journal(&self, fs: &dyn FileSystem) -> Result<(), DiskError> {
        self.raise(fs)?;
        let dir = self.path.join(journal::DIR);
        match fs.create_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            made => made.disk("make", &dir)?,
        }
        fs.sync_dir(&self.path).disk("sync", &self.path)
    }
}

/// Reads `LAYOUT`; makes it in a new directory, and again where it is missing or empty beside good segments. Gives the sizes, the
/// version, and whether there is a journal.
fn read_layout(
    fs: &dyn FileSystem,
    path: &Path,
    options: &NodeOptions,
) -> Result<(ClassSizes, u16, bool), OpenError> {
    let file = path.join("LAYOUT");
    let temporary = path.join("LAYOUT.tmp");
    match fs.remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(DiskError::new("remove", &temporary, error).into());
        }
        _ => {}
    }
    let mut text = match fs.open_read(&file) {
        Ok(open) => {
            let mut text = vec![0; 4096];
            let read = open.read_at(0, &mut text).disk("read", &file)?;
            text.truncate(read);
            text
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(DiskError::new("open", &file, error).into()),
    };
    let has_journal = || match fs.metadata(&path.join(journal::DIR)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.disk("look at", &path.join(journal::DIR)).map(|_| true),
    };
    let is_right = |text: &[u8]| layout::parse_version(text).is_ok();
    if !is_right(&text) && correct::by_trying(&mut text, is_right) {
        let write = [Write { position: 0, bytes: &text }];
        let written = fs.open_write(&file).and_then(|open| open.write_and_sync(&write));
        tracing::warn!(path = %file.display(), ?written, "a flipped bit was corrected");
    }
    match layout::parse_version(&text) {
        Ok((sizes, version)) => {
            return Ok((sizes, version, version == JOURNAL_VERSION && has_journal()?));
        }
        Err(LayoutError::Empty) => {}
        Err(error) => return Err(foreign(&file, error.to_string())),
    }
    let sizes = match largest_main(fs, &path.join("logs"))? {
        Some(main) => {
            tracing::warn!(path = %file.display(), "the layout file is rebuilt from the segment files");
            ClassSizes::from_main(main)
        }
        None => {
            let total = fs.space(path).disk("ask for the free space of", path)?.total;
            ClassSizes::for_file_system(options.segment_size, total)
        }
    };
    sync_own_name(fs, path)?;
    let has_journal = has_journal()?;
    let version = if has_journal || options.compress { JOURNAL_VERSION } else { LAYOUT_VERSION };
    write_layout(fs, path, &sizes, version)?;
    Ok((sizes, version, has_journal))
}

fn write_layout(
    fs: &dyn FileSystem,
    path: &Path,
    sizes: &ClassSizes,
    version: u16,
) -> Result<(), DiskError> {
    let temporary = path.join("LAYOUT.tmp");
    let new = fs.create(&temporary).disk("make", &temporary)?;
    let text = layout::encode_version(sizes, version);
    new.write_and_sync(&[Write { position: 0, bytes: text.as_bytes() }])
        .disk("write", &temporary)?;
    fs.rename(&temporary, &path.join("LAYOUT")).disk("rename", &temporary)?;
    fs.sync_dir(path).disk("sync", path)
}

/// The size of main files as the headers below `dir` tell it.
fn largest_main(fs: &dyn FileSystem, dir: &Path) -> Result<Option<u64>, OpenError> {
    let mut main = None;
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(dir) = dirs.pop() {
        for entry in fs.list(&dir).disk("list", &dir)? {
            let path = dir.join(&entry.name);
            if entry.kind == FileKind::Directory {
                dirs.push(path);
            } else if entry.kind == FileKind::File && parse_segment_file(&entry.name).is_some() {
                let mut sector = [0; SECTOR_LEN];
                let open = fs.open_read(&path).disk("open", &path)?;
                open.read_at(0, &mut sector).disk("read", &path)?;
                if let Ok(header) = Header::parse(&sector) {
                    let scale = match header.class {
                        SizeClass::Tiny => 256,
                        SizeClass::Small => 8,
                        SizeClass::Main => 1,
                    };
                    // Classes below 64 KiB are raised to it, so the largest answer is the nearest.
                    let floor = crate::format::layout::TINY_MIN;
                    let exact = scale == 1 || header.capacity > floor;
                    main = main.max(exact.then_some(header.capacity * scale));
                }
            }
        }
    }
    Ok(main)
}
