//! Files and directories that an interrupted command does not leave behind.

use super::file::parent;
use crate::output::failure::{Exit, Failure};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const PREFIX: &str = "plimsoll-backup-";
/// Locked for as long as the directory's command runs.
const LOCK: &str = "plimsoll-scratch.lock";

static MADE: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// From now on a signal deletes every [`Scratch`], and ends the command.
pub(super) fn clean_up_on_interrupt() -> Result<(), Failure> {
    crate::signals::on_interrupt(|signal| {
        let made = MADE.lock();
        for dir in &*made {
            // The other threads may still be adding files.
            while fs::remove_dir_all(dir)
                .is_err_and(|of| of.kind() == io::ErrorKind::DirectoryNotEmpty)
            {}
        }
        std::process::exit(Exit::Signal(signal).code().into())
    })
}

/// A directory that only its owner can read.
pub(super) struct Scratch {
    dir: TempDir,
    _lock: File,
}

impl Scratch {
    /// Also deletes those of commands that were killed.
    pub(super) fn new(within: &Path) -> io::Result<Self> {
        use std::os::unix::fs::PermissionsExt;
        for entry in fs::read_dir(within).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && File::open(entry.path().join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok())
            {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        // The error of the library would name a directory that the user has never heard of.
        rustix::fs::access(within, rustix::fs::Access::WRITE_OK)?;
        let (mut made, private) = (MADE.lock(), fs::Permissions::from_mode(0o700));
        let dir =
            tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(within)?;
        made.push(dir.path().to_owned());
        let lock = File::create(dir.path().join("lock"))?;
        if lock.try_lock().is_ok() {
            fs::rename(dir.path().join("lock"), dir.path().join(LOCK))?;
        }
        Ok(Self { dir, _lock: lock })
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

impl Drop for Scratch {
    /// After a signal this waits for the end, so that the deleted files are not reported as an error.
    fn drop(&mut self) {
        drop(MADE.lock());
    }
}

/// A file that gets its name when it is whole. Only its owner can read it.
pub(super) struct Unnamed {
    pub(super) file: File,
    path: PathBuf,
    /// Where it is, if the file system has no files without a name.
    scratch: Option<Scratch>,
}

impl Unnamed {
    pub(super) fn new(path: PathBuf) -> io::Result<Self> {
        use std::os::unix::fs::OpenOptionsExt;
        let mut options = File::options();
        options.write(true).mode(0o600);
        #[cfg(target_os = "linux")]
        if let Ok(file) = options
            .clone()
            .custom_flags(rustix::fs::OFlags::TMPFILE.bits().cast_signed())
            .open(parent(&path))
            && link_to(&file).exists()
        {
            return Ok(Self { file, path, scratch: None });
        }
        let scratch = Scratch::new(parent(&path))?;
        let file = options.create_new(true).open(scratch.join("partial"))?;
        Ok(Self { file, path, scratch: Some(scratch) })
    }

    pub(super) fn keep(self) -> io::Result<()> {
        use rustix::fs::{AtFlags, CWD, linkat};
        self.file.sync_all()?;
        // A link cannot replace a file.
        let linked = || {
            let scratch = Scratch::new(parent(&self.path))?;
            linkat(
                CWD,
                link_to(&self.file),
                CWD,
                scratch.join("partial"),
                AtFlags::SYMLINK_FOLLOW,
            )?;
            io::Result::Ok(scratch)
        };
        fs::rename(self.scratch.map_or_else(linked, Ok)?.join("partial"), &self.path)?;
        File::open(parent(&self.path))?.sync_all()
    }
}

fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(file)).into()
}
