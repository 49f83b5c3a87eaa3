//! Makes durable what recovery is about to show, and removes what must not come back. The only step that writes.
//!
//! The order is the point:
//!
//! 1. Names are synced. What is seen may be in the page cache only: a process died, and the power may fail next [R].
//! 2. Trailing files are given up, and the directory is synced. An unfinished cut is finished.
//! 3. What nothing vouches for is written again from what was read, what could come back to life beyond the end is
//!    zeroed, and one sync covers both: see `rewrite`. Nothing is shown before it has returned [R].
//! 4. If that fails, the log goes on in another file that carries the unvouched records: see `heal`.
//! 5. If that fails too, the log opens for reading, up to the vouched end, and nothing is cut.
//!
//! A crash between any two of them leaves a log of which recovery makes the same (I10): 2 only takes files that are
//! trailing again next time, 3 only rewrites bytes with themselves and zeroes what is beyond the end.

use super::look::{Look, TrailingFate, look_once};
use super::rewrite::{Needs, make_durable};
use super::tail::TailFacts;
use super::{Context, RecoverError, Recovered, RecoveryReport, SegmentInfo, Tail, heal};
use crate::format::header::Header;
use crate::format::{RECORDS_POSITION, SECTOR_LEN};
use crate::fs::{File, FileSystem};
use crate::planted::{self, Fault};
use crate::segment::{Cut, GivenUp, Reuse};
use crate::types::{LogId, Offset};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Recovers the log in `dir`, which nobody else uses.
///
/// `sync_above` makes the names in the directories above `dir` durable, up to the one that holds all logs; many logs share
/// them, so their owner knows which have been. See [`sync_dirs`]. Blocks on reads, writes and syncs.
///
/// # Errors
/// [`RecoverError`]: the log cannot be read, is none, or was written by a newer release; nothing was changed. Damage, and a disk
/// that takes no writes, are no errors: see [`Tail`].
pub fn recover(
    ctx: &Context<'_>,
    dir: &Path,
    sync_above: impl FnOnce() -> Result<(), NotSynced>,
) -> Result<Recovered, RecoverError> {
    recover_and_show(ctx, dir, || sync_dirs(ctx.fs, [dir]).and_then(|()| sync_above()), |_| {})
}

/// The same; `sync_names` syncs `dir` too. `show` sees the log before anything is changed, and may know of damage.
pub(crate) fn recover_and_show(
    ctx: &Context<'_>,
    dir: &Path,
    sync_names: impl FnOnce() -> Result<(), NotSynced>,
    show: impl FnOnce(&mut Look),
) -> Result<Recovered, RecoverError> {
    // A file may be seen under a name that only the page cache has; a power cut would take it away after it was shown [R].
    let names = sync_names();
    let mut look = look_once(ctx.fs, dir)?;
    show(&mut look);
    if let Some(path) = look.folder {
        return Err(RecoverError::Folder { path });
    }
    let mut report = RecoveryReport {
        bytes_read: look.bytes_read,
        records_past_vouched: look.tail.map_or(0, |tail| tail.records_past_vouched),
        stop: look.tail.and_then(|tail| tail.stop),
        ..RecoveryReport::default()
    };
    if let Some(damage) = look.damage.clone() {
        // Whatever is wrong, it is not made worse: nothing is written, nothing is removed (I4).
        let (position, next) = readable(&look, damage.offset);
        let tail = Tail::Damaged { position, next, damage };
        return Ok(Recovered { id: look.id, segments: look.segments, tail, report });
    }
    let tidied = names
        .map_err(|(path, error)| failed("sync of", &path, &error))
        .and_then(|()| tidy(ctx, dir, &look, &mut report))
        .and_then(|()| finish_cut(ctx, dir, &mut look));
    let Some(tail) = look.tail else {
        let tail = match tidied {
            Ok(()) => Tail::Empty,
            Err(reason) => {
                Tail::ReadOnly { position: RECORDS_POSITION, next: Offset::ZERO, reason }
            }
        };
        return Ok(Recovered { id: None, segments: Vec::new(), tail, report });
    };
    let mut segments = look.segments;
    let tail = match (tidied, look.id) {
        (Ok(()), Some(log)) => settle(ctx, dir, log, &mut segments, &tail, &mut report),
        (Err(reason), _) => read_only(&tail, reason),
        (Ok(()), None) => read_only(&tail, "the log's identity is not known".into()),
    };
    Ok(Recovered { id: look.id, segments, tail, report })
}

fn finish_cut(ctx: &Context<'_>, dir: &Path, look: &mut Look) -> Result<(), Arc<str>> {
    if let Some(last) = look.segments.last_mut()
        && let Some(cut) = Cut::of_file(&last.path)
    {
        let replaced =
            super::scan::gather(ctx.fs, dir).map_err(|error| error.to_string())?.replaced;
        last.path =
            cut.finish(ctx.fs, ctx.source, dir, &replaced).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The end of what is readable of a damaged log.
fn readable(look: &Look, damaged: Option<Offset>) -> (u64, Offset) {
    match look.tail {
        Some(tail) => (tail.end.position, tail.end.next),
        None => (RECORDS_POSITION, damaged.unwrap_or_default()),
    }
}

fn failed(what: &str, path: &Path, error: &dyn Display) -> Arc<str> {
    format!("{what} {} failed: {error}", path.display()).into()
}

/// Readers may only be shown what stays: what is vouched for.
fn read_only(tail: &TailFacts, reason: Arc<str>) -> Tail {
    Tail::ReadOnly { position: tail.vouched.position, next: tail.vouched.next, reason }
}

/// A directory whose names could not be made durable, and why.
pub type NotSynced = (PathBuf, io::Error);

/// Makes the names in `dirs` durable, one directory after the other. Blocks until the device has them.
///
/// # Errors
/// The first that fails; those behind it are not tried.
pub fn sync_dirs<'a>(
    fs: &dyn FileSystem,
    dirs: impl IntoIterator<Item = &'a Path>,
) -> Result<(), NotSynced> {
    if planted::is(Fault::NamesNotSyncedAtOpen) {
        return Ok(());
    }
    dirs.into_iter().try_for_each(|dir| fs.sync_dir(dir).map_err(|error| (dir.into(), error)))
}

/// Gives up trailing files, the last one first, and deletes temporary ones.
fn tidy(
    ctx: &Context<'_>,
    dir: &Path,
    look: &Look,
    report: &mut RecoveryReport,
) -> Result<(), Arc<str>> {
    let mut given_up = Vec::new();
    let tidied = move_out(ctx, dir, look, report, &mut given_up);
    for file in given_up {
        match tidied {
            // Only now may the pool write to it.
            Ok(()) => ctx.source.given_up(file),
            Err(_) => ctx.source.lost(file),
        }
    }
    tidied
}

fn move_out(
    ctx: &Context<'_>,
    dir: &Path,
    look: &Look,
    report: &mut RecoveryReport,
    given_up: &mut Vec<GivenUp>,
) -> Result<(), Arc<str>> {
    for trailing in look.trailing.iter().rev() {
        let reuse = match trailing.fate {
            TrailingFate::BackToPool => Reuse::Allowed,
            TrailingFate::Remove => Reuse::Never,
        };
        let gone = ctx.source.give_up(&trailing.path, reuse);
        given_up.push(gone.map_err(|error| failed("giving up", &trailing.path, &error))?);
        match reuse {
            Reuse::Allowed => report.files_given_up += 1,
            Reuse::Never => report.files_removed += 1,
        }
    }
    for path in &look.temporary {
        match ctx.fs.remove_file(path) {
            // The worker may be giving back a file of this log from before it was closed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other.map_err(|error| failed("removing", path, &error))?,
        }
        report.files_removed += 1;
    }
    if report.files_given_up + report.files_removed > 0 {
        // Before anything is appended: a name that came back would stand behind, or in the place of, the next segment.
        // A rename is durable for sure when both its directories are; the new name first, or there may be none.
        for dir in [ctx.source.spares_dir(), dir] {
            ctx.fs.sync_dir(dir).map_err(|error| failed("sync of", dir, &error))?;
        }
    }
    Ok(())
}

/// Makes the end of the last segment durable, in place or in another file.
fn settle(
    ctx: &Context<'_>,
    dir: &Path,
    log: LogId,
    segments: &mut Vec<SegmentInfo>,
    tail: &TailFacts,
    report: &mut RecoveryReport,
) -> Tail {
    let open =
        Tail::Open { position: tail.end.position, next: tail.end.next, millis: tail.end.millis };
    let Some(last) = segments.last().cloned() else { return Tail::Empty };
    let needs = Needs::of(tail, last.capacity);
    if needs.nothing() {
        return open;
    }
    // Nothing was written to the file yet, so failing here says nothing against it: no reason to heal.
    let opened = ctx.fs.open_write(&last.path).and_then(|file| Ok((header_of(&*file)?, file)));
    let (header, file) = match opened {
        Ok(opened) => opened,
        Err(error) => return read_only(tail, failed("opening", &last.path, &error)),
    };
    let error = match make_durable(&*file, &last, log, &header, needs, tail, report) {
        Ok(()) => return open,
        Err(error) => failed("writing again", &last.path, &error),
    };
    match heal::heal(ctx, dir, log, &last, tail) {
        Ok(healed) => {
            report.bytes_written_again += healed.bytes_written;
            report.healed = Some(error);
            if healed.segment.base == last.base {
                segments.pop();
            } else if let Some(last) = segments.last_mut() {
                last.failed = true;
            }
            segments.push(healed.segment);
            healed.tail
        }
        Err(second) => read_only(tail, format!("{error}; healing failed too: {second}").into()),
    }
}

fn header_of(file: &dyn File) -> io::Result<Header> {
    let mut sector = [0; SECTOR_LEN];
    let read = file.read_at(0, &mut sector)?;
    Header::parse(&sector[..read])
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
