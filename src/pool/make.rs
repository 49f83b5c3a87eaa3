//! Makes a segment file: allocated, filled with zeros where that is needed, and durable with its first header.

use crate::format::RECORDS_POSITION;
use crate::format::header::Header;
use crate::fs::{File, FileSystem, Write, zeros};
use crate::planted::{self, Fault};
use crate::types::{Generation, SizeClass};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How much is written between two syncs, and in one step of the worker.
const STRIDE: u64 = 1 << 20;

/// A file that is being made, under a temporary name: whatever ends this life, the next start removes it.
#[derive(Debug)]
pub(super) struct Making {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    pub(super) class: SizeClass,
    pub(super) capacity: u64,
    /// The device that it is on.
    pub(super) device: u64,
    /// All of its space was had at once.
    pub(super) reserved: bool,
    written: u64,
    /// How far it is filled with zeros.
    fill_to: u64,
}

impl Making {
    /// Makes the file at `path` and allocates its space, as far as the file system can.
    ///
    /// # Errors
    /// Of creating it.
    pub(super) fn begin(
        fs: &dyn FileSystem,
        path: PathBuf,
        class: SizeClass,
        capacity: u64,
        device: u64,
    ) -> io::Result<Self> {
        let file = fs.create(&path)?;
        // Where blocks are copied when they are overwritten, a file that is there would be no space that is there.
        if let Err(error) = file.no_copy_on_write() {
            tracing::debug!(path = %path.display(), %error, "blocks may be copied when they are overwritten");
        }
        // Growing by writing says whether the disk takes the file, also where reserving is refused for whatever reason.
        let reserved = file.allocate(capacity);
        if let Err(error) = &reserved {
            tracing::debug!(path = %path.display(), %error, "no space is reserved, the file grows by writing");
        }
        let reserved = reserved.is_ok();
        // Its log writes zeros if they pay (`log::fill`). But a tiny file may join the reserve, which must work on a thin device too.
        let is_left_to_log = reserved
            && (class > SizeClass::Tiny || planted::is(Fault::ReserveNotFilled))
            && file.first_unwritten(0).is_some();
        let fill_to = if is_left_to_log { RECORDS_POSITION } else { capacity };
        Ok(Self { path, file, class, capacity, device, reserved, written: 0, fill_to })
    }

    /// Lets it be filled with zeros in any case.
    pub(super) const fn fill_all(&mut self) {
        self.fill_to = self.capacity;
    }

    /// Writes the next zeros; `true` after the last. On some file systems space that was only allocated is not there when it is needed.
    ///
    /// # Errors
    /// Of the write, or of the sync that follows it where the file is large: so much at once would hold up the syncs of
    /// commits.
    pub(super) fn step(&mut self) -> io::Result<bool> {
        let end = self.fill_to.min(self.written + STRIDE);
        zeros(self.written..end)
            .try_for_each(|part| self.file.write_at(part.position, part.bytes))?;
        self.written = end;
        if end < self.fill_to {
            self.file.sync()?;
        }
        Ok(end == self.fill_to)
    }

    /// Writes the header, and makes the whole file durable: its length and all of its content, before it gets a name in
    /// a log.
    ///
    /// # Errors
    /// Of the write or the sync.
    pub(super) fn finish(&self, generation: Generation, now: u64) -> io::Result<()> {
        let header = Header {
            generation,
            class: self.class,
            capacity: self.capacity,
            created_millis: now,
            in_use: None,
        };
        let block = header.encode();
        if planted::is(Fault::MadeWithoutSync) {
            return self.file.write_at(0, &block);
        }
        self.file.write_and_sync(&[Write { position: 0, bytes: &block }])
    }

    /// Removes it.
    pub(super) fn discard(self, fs: &dyn FileSystem) {
        let Self { path, file, .. } = self;
        drop(file);
        remove(fs, &path);
    }
}

/// Removes a file of the pool's own; what cannot be removed now is removed, or stamped again, at the next start.
pub(super) fn remove(fs: &dyn FileSystem, path: &Path) {
    if let Err(error) = fs.remove_file(path) {
        tracing::debug!(path = %path.display(), %error, "a file cannot be removed; it stays until the next start");
    }
}
