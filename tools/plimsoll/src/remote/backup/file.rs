//! The file of a backup, read and written. Both verify it, and show progress.

use crate::output;
use crate::output::failure::{Exit, Failure};
use indicatif::{ProgressBar, ProgressFinish};
use plimsoll_broker::backup::{BadBackup, CHUNK, Frame, Summary, Verifier};
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, TempPath};

/// A file that is saved is synced after so many bytes. One large sync at the end would hold up a broker on the same disk.
const SYNC_EVERY: u64 = 8 << 20;

pub(super) fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

fn progress(len: Option<u64>, as_json: bool) -> ProgressBar {
    if as_json || !output::is_watched() {
        return ProgressBar::hidden();
    }
    let template = match len {
        Some(_) => {
            "{wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} eta {eta}"
        }
        None => "{binary_bytes} {binary_bytes_per_sec}",
    };
    output::bar(len, template).with_finish(ProgressFinish::AndClear)
}

fn refusal(name: &str, bad: BadBackup) -> Failure {
    match &bad {
        BadBackup::Damaged { at, .. } => Failure::new(Exit::Damage, format!("{name}, {bad}"))
            .with("file", name)
            .with("position", *at),
        BadBackup::Failed(failed) => {
            let exit = if failed.reason == "disk" { Exit::Limited } else { Exit::Io };
            Failure::new(exit, bad.to_string()).with("reason", failed.reason.as_str())
        }
    }
}

/// A backup that is read.
pub(super) struct Input {
    name: String,
    file: File,
    buffer: Vec<u8>,
    verifier: Verifier,
    progress: ProgressBar,
    /// It is a plain file, and can be read a second time.
    pub(super) is_file: bool,
}

impl Input {
    pub(super) fn open(path: &Path, as_json: bool) -> Result<Self, Failure> {
        let (name, file) = match is_stream(path) {
            true => (
                "standard input".to_owned(),
                io::stdin().as_fd().try_clone_to_owned().map(File::from),
            ),
            false => (path.display().to_string(), File::open(path)),
        };
        let file = file.map_err(|error| Failure::io("read", &name, &error))?;
        let len =
            file.metadata().ok().filter(|of| of.is_file() && !is_stream(path)).map(|of| of.len());
        let (buffer, verifier, progress) =
            (vec![0; CHUNK], Verifier::default(), progress(len, as_json));
        Ok(Self { name, file, buffer, verifier, progress, is_file: len.is_some() })
    }

    /// Reads more; `false` at the end.
    pub(super) fn fill(&mut self) -> Result<bool, Failure> {
        let len = self
            .file
            .read(&mut self.buffer)
            .map_err(|error| Failure::io("read", &self.name, &error))?;
        self.verifier.push(&self.buffer[..len]);
        self.progress.inc(len as u64);
        Ok(len > 0)
    }

    /// The next record of what was read.
    pub(super) fn frame(&mut self) -> Result<Option<Frame<'_>>, Failure> {
        self.verifier.next_frame().map_err(|bad| damaged(&self.name, bad))
    }

    pub(super) fn finish(self) -> Result<Summary, Failure> {
        self.verifier.finish().map_err(|bad| damaged(&self.name, bad))
    }

    /// Reads all of it.
    pub(super) fn verify(mut self, mut each: impl FnMut(&Frame<'_>)) -> Result<Summary, Failure> {
        while self.fill()? {
            while let Some(frame) = self.frame()? {
                each(&frame);
            }
        }
        self.finish()
    }
}

/// To whoever reads it, a backup that has failed is a damaged one.
fn damaged(name: &str, bad: BadBackup) -> Failure {
    match bad {
        BadBackup::Failed(_) => {
            Failure::new(Exit::Damage, format!("{name}: {bad}")).with("file", name)
        }
        bad => refusal(name, bad),
    }
}

/// A backup that is written.
pub(super) struct Output {
    name: String,
    file: File,
    /// Where it is until it is whole, and where it goes then. None for a pipe or a device.
    rename: Option<(TempPath, PathBuf)>,
    verifier: Verifier,
    progress: ProgressBar,
    unsynced: u64,
}

/// The directory of a file.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl Output {
    pub(super) fn create(path: &Path, as_json: bool) -> Result<Self, Failure> {
        if is_stream(path) && io::stdout().is_terminal() {
            return Err(Failure::usage("a backup is not text: name a file, or use a pipe"));
        }
        let name =
            if is_stream(path) { "standard output".to_owned() } else { path.display().to_string() };
        let open = || {
            if is_stream(path) {
                return Ok((io::stdout().as_fd().try_clone_to_owned()?.into(), None));
            } else if path.metadata().is_ok_and(|of| !of.is_file()) {
                return Ok((File::options().write(true).open(path)?, None));
            }
            // A link stays a link. Only the owner can read the new file.
            let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
            let (file, temporary) =
                NamedTempFile::with_suffix_in(".partial", parent(&path))?.into_parts();
            Ok((file, Some((temporary, path))))
        };
        let (file, rename) =
            open().map_err(|error: io::Error| Failure::io("write", &name, &error))?;
        Ok(Self {
            name,
            file,
            rename,
            verifier: Verifier::default(),
            progress: progress(None, as_json),
            unsynced: 0,
        })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let failed = |error| Failure::io("write", &self.name, &error);
        self.verifier.push(bytes);
        while self.verifier.next_frame().map_err(|bad| refusal("the new backup", bad))?.is_some() {}
        self.file.write_all(bytes).map_err(failed)?;
        self.progress.inc(bytes.len() as u64);
        self.unsynced += bytes.len() as u64;
        if self.rename.is_some() && self.unsynced >= SYNC_EVERY {
            self.unsynced = 0;
            self.file.sync_data().map_err(failed)?;
        }
        Ok(())
    }

    /// Gives the file its name, if it is whole. A mistyped `prefix` must not replace a good backup with an empty one.
    pub(super) fn finish(self, prefix: &str) -> Result<Summary, Failure> {
        let summary = self.verifier.finish().map_err(|bad| refusal("the new backup", bad))?;
        if summary.queues == 0 && !prefix.is_empty() {
            return Err(Failure::usage(format!("no queue begins with {prefix:?}")));
        }
        if let Some((temporary, path)) = self.rename {
            let keep = || {
                self.file.sync_all()?;
                temporary.persist(&path)?;
                File::open(parent(&path))?.sync_all()
            };
            keep().map_err(|error: io::Error| Failure::io("write", &self.name, &error))?;
        }
        Ok(summary)
    }
}
