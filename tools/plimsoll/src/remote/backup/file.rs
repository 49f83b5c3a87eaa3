//! The file of a backup, read and written. Both verify it, and show progress.

use super::temporary::Unnamed;
use super::writer::Writer;
use crate::output;
use crate::output::failure::{Exit, Failure};
use indicatif::{ProgressBar, ProgressFinish};
use plimsoll_broker_core::backup::{BadBackup, CHUNK, Frame, Summary, Verifier};
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::path::Path;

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
    writer: Writer,
    /// None for a pipe or a device.
    unnamed: Option<Unnamed>,
    verifier: Verifier,
    progress: ProgressBar,
    /// The broker has given up for a cause that has probably passed.
    pub(super) is_worth_repeating: bool,
}

/// The directory of a file.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

impl Output {
    pub(super) fn create(path: &Path, rate: Option<u64>, as_json: bool) -> Result<Self, Failure> {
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
            // A link stays a link.
            let unnamed = Unnamed::new(path.canonicalize().unwrap_or_else(|_| path.to_owned()))?;
            Ok((unnamed.file.try_clone()?, Some(unnamed)))
        };
        let failed = |error: io::Error| Failure::io("write", &name, &error);
        let (file, unnamed) = open().map_err(failed)?;
        let writer = Writer::start(file, rate).map_err(failed)?;
        let (verifier, progress) = (Verifier::default(), progress(None, as_json));
        Ok(Self { name, writer, unnamed, verifier, progress, is_worth_repeating: false })
    }

    /// Whether nobody has seen any of its bytes.
    pub(super) fn can_be_repeated(&self) -> bool {
        self.unnamed.is_some() || self.progress.position() == 0
    }

    pub(super) fn write(
        &mut self,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> Result<(), Failure> {
        let mut refuse = |bad| {
            self.is_worth_repeating = matches!(&bad, BadBackup::Failed(of) if of.has_passed());
            refusal("the new backup", bad)
        };
        self.verifier.push(bytes.as_ref());
        while self.verifier.next_frame().map_err(&mut refuse)?.is_some() {}
        self.progress.inc(bytes.as_ref().len() as u64);
        self.writer.write(Box::new(bytes)).map_err(|error| Failure::io("write", &self.name, &error))
    }

    /// Gives the file its name, if it is whole. A mistyped `prefix` must not replace a good backup with an empty one.
    pub(super) fn finish(mut self, prefix: &str) -> Result<Summary, Failure> {
        let summary = self.verifier.finish().map_err(|bad| refusal("the new backup", bad))?;
        if summary.queues == 0 && !prefix.is_empty() {
            return Err(Failure::usage(format!("no queue begins with {prefix:?}")));
        }
        let kept = self.writer.finish().and_then(|()| self.unnamed.map_or(Ok(()), Unnamed::keep));
        kept.map_err(|error| Failure::io("write", &self.name, &error))?;
        Ok(summary)
    }
}
