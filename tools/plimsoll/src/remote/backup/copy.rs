//! A copy of a data directory for salvage, in which all that is whole can be read.

use crate::output::failure::Failure;
use crate::storage::store;
use plimsoll::clock::SystemClock;
use plimsoll::format::checkpoint::Checkpoint;
use plimsoll::format::header::Header;
use plimsoll::format::journal::END_FILE;
use plimsoll::format::{BLOCK_LEN, CHECKPOINT_POSITION, SECTOR_LEN};
use plimsoll::fs::{FileSystem, OsFileSystem};
use plimsoll::inspect::{self, Item};
use plimsoll::repair::{self, RepairError};
use plimsoll::{LogName, Node, NodeOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::{fs, io};

/// Not `fs::copy`, which would keep a file read-only, and give up at a bad sector.
fn copy_file(mut from: &fs::File, mut to: &fs::File) -> io::Result<()> {
    if io::copy(&mut from, &mut to).is_ok() {
        return Ok(());
    }
    let len = from.metadata()?.len();
    for at in (0..len).step_by(4096) {
        // Zeros could pass for the end of a log.
        let mut block = [0xff; 4096];
        let _ = from.read_at(&mut block, at);
        to.write_all_at(&block, at)?;
    }
    to.set_len(len)
}

/// Makes the records behind damage readable. A log that cannot be repaired is read as far as that goes.
fn mend(dir: &Path) -> Result<(), RepairError> {
    let run =
        |log: Option<LogName>| match repair::repair(&OsFileSystem, &SystemClock, dir, log.as_ref())
        {
            Err(RepairError::StillDamaged { .. } | RepairError::Recover(_)) => Ok(false),
            done => done.map(|_| true),
        };
    if !run(None)? {
        for plan in repair::plan(&OsFileSystem, dir, None)?.logs {
            run(LogName::new(&plan.log).ok())?;
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return copy_file(&fs::File::open(from)?, &fs::File::create(to)?);
    }
    fs::create_dir(to)?;
    let mut last = None;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))?;
        last = last.max(Some(to.join(name)).filter(|of| of.extension() == Some("seg".as_ref())));
    }
    let Some((block, path)) = last.as_deref().and_then(vouch).zip(last) else { return Ok(()) };
    // The rest of the block may have the last good copy of the dictionary.
    let sector = &block.encode()[..SECTOR_LEN];
    fs::File::options().write(true).open(path)?.write_all_at(sector, CHECKPOINT_POSITION)
}

/// A checkpoint after the last record of a log's last file, if that follows damage. Without it, damage in the last write looks like a
/// crash, and the rest of that write is dropped.
fn vouch(path: &Path) -> Option<Checkpoint> {
    let mut block = [0; BLOCK_LEN];
    fs::File::open(path).ok()?.read_exact_at(&mut block, 0).ok()?;
    let Header { generation, in_use, .. } = Header::parse(&block).ok()?;
    let (log, mut millis) = in_use.map(|of| (of.log, of.previous_millis))?;
    let (mut is_broken, mut end) = (false, None);
    for item in inspect::records(&OsFileSystem, path).ok()?.flatten() {
        match item {
            Item::Break { .. } => is_broken = true,
            Item::Record(record) => {
                millis = millis.max(record.millis);
                end = is_broken.then_some((record.position + record.len, record.offset?.plus(1)));
            }
        }
    }
    end.map(|(position, next)| Checkpoint { generation, log, position, next, millis })
}

/// Opens a copy of a directory: a recovery writes.
pub(super) fn open_copy(dir: &Path, to: &Path) -> Result<Node, Failure> {
    store::check_ours(dir)?;
    if OsFileSystem.lock_held(&dir.join("LOCK")).is_ok_and(|held| held == Some(true)) {
        return Err(Failure::usage(format!("{} is in use: stop its node first", dir.display())));
    }
    let copied = fs::create_dir(to).and_then(|()| {
        // A repair makes its files there.
        fs::create_dir(to.join("spares"))?;
        // The trash says which of the journal's logs are deleted.
        let journal = ["journal", "trash"].into_iter().filter(|_| dir.join("journal").is_dir());
        let end = [END_FILE].into_iter().filter(|name| dir.join(name).is_file());
        let mut names = ["LAYOUT", "logs"].into_iter().chain(journal).chain(end);
        names.try_for_each(|name| copy(&dir.join(name), &to.join(name)))
    });
    copied.map_err(|error| Failure::io("copy", dir.display(), &error))?;
    mend(to)?;
    Ok(Node::open(to, NodeOptions::default())?)
}
