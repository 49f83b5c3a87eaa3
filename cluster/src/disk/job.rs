//! The disk work that a member asks for. All calls block.
//!
//! A group's log is one engine log, unless it had to go on in a new one: see [`Writer::begin_part`](crate::store::Writer::begin_part).
//! Each of these *parts* has a base that is added to its offsets.

use super::{Disk, DiskFault, Record, read_last, write_last};
use crate::id::{GroupId, LogId};
use crate::planted::{self, Fault};
use crate::store::{Ends, Kept, Loader, Store};
use crate::wire::Unreadable;
use bytes::Bytes;
use std::ops::{ControlFlow, Range};

/// A read ends after so many bytes, once it has what it must have.
const READ_BYTES: usize = 1 << 20;

/// What becomes of a log that has lost entries. Each has the highest term that the copy may have been in.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Loss {
    /// The loss is noted, so that a restart knows of it.
    Note(u64),
    /// A leader can fill the log again, so it is deleted.
    Delete(u64),
}

#[derive(Debug)]
pub(crate) enum Work {
    Open(Option<Loss>),
    /// Into the part with this base.
    Write {
        base: u64,
        first: u64,
        records: Vec<Record>,
    },
    Note(Ends),
    /// The entries from `index` on, which has these offsets.
    Read {
        base: u64,
        index: u64,
        offsets: Range<u64>,
    },
    /// In the parts with these bases. The last of them is never deleted.
    Free {
        bases: Vec<u64>,
        before: u64,
    },
    Delete,
}

/// Why a log is not open.
#[derive(Debug)]
pub(crate) enum Unopened {
    Disk(DiskFault),
    /// It lacks what it has held, or may. Its copy was in no term after this one.
    Lost(u64, String),
    /// The same, with its note gone too.
    BeyondRepair(String),
}

impl From<DiskFault> for Unopened {
    fn from(fault: DiskFault) -> Self {
        Self::Disk(fault)
    }
}

#[derive(Debug)]
pub(crate) enum Outcome {
    Opened(Result<Box<Store>, Unopened>),
    /// With the first offset in the newest file.
    Written(Result<u64, DiskFault>),
    Noted(Result<Ends, DiskFault>),
    Read {
        index: u64,
        records: Result<Vec<(u64, Record)>, DiskFault>,
    },
    Freed,
    Deleted(Result<(), DiskFault>),
}

/// Disk work. Jobs may run at the same time and in any order, but each must run once and be [given back](crate::Member::done).
#[derive(Debug)]
pub struct Job {
    pub(crate) log: LogId,
    pub(crate) work: Work,
}

/// What became of a [`Job`].
#[derive(Debug)]
pub struct Done {
    pub(crate) log: LogId,
    pub(crate) outcome: Outcome,
}

impl Job {
    /// Does it. Blocks.
    pub fn run(self, disk: &dyn Disk) -> Done {
        let log = self.log;
        let outcome = match self.work {
            Work::Open(loss) => Outcome::Opened(open(disk, log, loss).map(Box::new)),
            Work::Write { base, first, records } => {
                let written = write(disk, &log.part(base), first - base, &records);
                Outcome::Written(written.map(|newest_file| base + newest_file))
            }
            Work::Note(ends) => Outcome::Noted(write_last(disk, &log.ends(), &ends).map(|()| ends)),
            Work::Read { base, index, offsets } => {
                Outcome::Read { index, records: read(disk, log, base, &offsets) }
            }
            Work::Free { bases, before } => {
                // That costs only space, and the next snapshot or start tries again.
                let _ = free(disk, log, &bases, before);
                Outcome::Freed
            }
            // Without its log, the note would tell of a loss.
            Work::Delete => {
                Outcome::Deleted(disk.delete(&log.ends()).and_then(|()| delete_parts(disk, log)))
            }
        };
        Done { log, outcome }
    }
}

fn write(disk: &dyn Disk, part: &str, first: u64, records: &[Record]) -> Result<u64, DiskFault> {
    if first == 0 {
        disk.open(part)?;
    }
    disk.append(part, first, records)?;
    disk.newest_file(part)
}

fn free(disk: &dyn Disk, log: LogId, bases: &[u64], before: u64) -> Result<(), DiskFault> {
    for (nth, base) in bases.iter().enumerate().filter(|(_, base)| **base < before) {
        match bases.get(nth + 1).is_some_and(|next| *next <= before) {
            true => disk.delete(&log.part(*base))?,
            false => disk.free(&log.part(*base), before - base)?,
        }
    }
    Ok(())
}

/// The bases of a log's parts, in order. There is at least one.
fn bases(disk: &dyn Disk, log: LogId) -> Result<Vec<u64>, DiskFault> {
    let names = if log.group == GroupId::Meta { Vec::new() } else { disk.list()? };
    let base = |name: &String| {
        let base = name.split_once('_').map_or(Ok(0), |(_, base)| base.parse()).ok()?;
        (log.part(base) == *name).then_some(base)
    };
    let mut bases: Vec<_> = names.iter().filter_map(base).collect();
    bases.sort_unstable();
    Ok(if bases.is_empty() { vec![0] } else { bases })
}

fn delete_parts(disk: &dyn Disk, log: LogId) -> Result<(), DiskFault> {
    bases(disk, log)?.into_iter().try_for_each(|base| disk.delete(&log.part(base)))
}

/// A note that is damaged is made again from its log.
fn noted(disk: &dyn Disk, log: LogId) -> Result<Option<Ends>, DiskFault> {
    let name = &log.ends();
    read_last(disk, name).or_else(|fault| match disk.damage(name) {
        Some(_) => disk.delete(name).map(|()| None),
        None => Err(fault),
    })
}

fn open(disk: &dyn Disk, log: LogId, loss: Option<Loss>) -> Result<Store, Unopened> {
    let mut noted = noted(disk, log)?;
    if let Some(loss) = loss {
        let old = noted.unwrap_or_default();
        let ends = match loss {
            Loss::Note(term) => Ends { end: u64::MAX, term: term.max(old.term), ..old },
            Loss::Delete(term) => {
                delete_parts(disk, log)?;
                Ends { end: 0, term, lost_through: term }
            }
        };
        write_last(disk, &log.ends(), noted.insert(ends))?;
    }
    let bases = bases(disk, log)?;
    // Without a note, nobody knows how this copy has voted.
    let lost = |why: String, is_damaged: bool| match noted {
        Some(ends) => Unopened::Lost(ends.term, why),
        None if is_damaged || log.group == GroupId::Meta => Unopened::BeyondRepair(why),
        // A crash in the deletion of a shard's copy leaves this too.
        None => DiskFault::Failed(why).into(),
    };
    let mut store = match load(disk, log, &bases) {
        Ok((store, has_lost)) => store.map_err(|why| lost(why.0, has_lost))?,
        Err(fault) => {
            let damage = bases.iter().find_map(|base| disk.damage(&log.part(*base)));
            return Err(damage.map_or(fault.into(), |why| lost(why, true)));
        }
    };
    let ends = noted.unwrap_or_default();
    if store.writer.end() < ends.end && !planted::is(Fault::ShortLogTakenForWhole) {
        return Err(lost(format!("{log} is shorter than it was before"), false));
    }
    let newest = bases.last().copied().unwrap_or(0);
    store.resume(bases, newest + disk.newest_file(&log.part(newest))?, ends);
    Ok(store)
}

/// The inner error is about the log's content. Beside it stands whether a record was lost to damage.
fn load(
    disk: &dyn Disk,
    log: LogId,
    bases: &[u64],
) -> Result<(Result<Store, Unreadable>, bool), DiskFault> {
    let (mut loader, mut kept, mut end) = (Loader::new(0), Kept::default(), 0);
    for base in bases {
        let (part, mut result) = (&log.part(*base), Ok(()));
        let held = disk.open(part)?;
        // What comes before freed records is only kept for the machine.
        if base + held.start != end {
            loader = Loader::new(base + held.start);
            kept.skip();
        }
        disk.read(part, held.start, &mut |offset, head, body| {
            result = loader.push(base + offset, head, body);
            if bases.len() > 1 && result.is_ok() {
                result = kept.push(base + offset, head, body);
            }
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if let Err(why) = result {
            return Ok((Err(why), loader.has_lost));
        }
        end = base + held.end;
    }
    let has_lost = loader.has_lost;
    Ok((loader.finish(end).map(|store| store.keeping(kept)), has_lost))
}

fn read(
    disk: &dyn Disk,
    log: LogId,
    base: u64,
    least: &Range<u64>,
) -> Result<Vec<(u64, Record)>, DiskFault> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    disk.read(&log.part(base), least.start - base, &mut |offset, head, body| {
        let record = Record { head: head.to_vec(), body: Bytes::copy_from_slice(body) };
        records.push((base + offset, record));
        bytes += head.len() + body.len();
        let has_enough = base + offset + 1 >= least.end && bytes >= READ_BYTES;
        if has_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(records)
}
