//! The disk work that a member asks for, and the engine as its disk. All calls block.

use crate::id::LogId;
use crate::store::{Loader, Store};
use crate::wire::Unreadable;
use bytes::Bytes;
use plimsoll::error::{AppendError, OpenError, PublishError};
use plimsoll::{Log, LogName, LogOptions, NewRecord, Node, Offset, WriteClass};
use std::fmt::Display;
use std::ops::{ControlFlow, Range};

/// A read ends after so many bytes, once it has what it must have.
const READ_BYTES: usize = 1 << 20;

/// A record of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// What it is.
    pub head: Vec<u8>,
    /// Data, or a piece of it.
    pub body: Bytes,
}

impl Record {
    pub(crate) fn as_new(&self) -> NewRecord<'_> {
        NewRecord { headers: &self.head, payload: &self.body }
    }
}

/// Why a disk did not do something; a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskFault {
    /// Nothing was written, and the same may work later.
    #[error("{0}")]
    NoRoom(String),
    /// Something may have been written. The log must be opened again.
    #[error("{0}")]
    Failed(String),
}

impl From<Unreadable> for DiskFault {
    fn from(why: Unreadable) -> Self {
        Self::Failed(why.0)
    }
}

/// Gets the offset, head and body of one record after the other.
pub type Visitor<'a> = &'a mut dyn FnMut(u64, &[u8], &[u8]) -> ControlFlow<()>;

/// Logs that can only be appended to. The lab has a second one in memory, which keeps nothing but the promises below.
#[allow(clippy::missing_errors_doc, reason = "each call fails as its disk does")]
pub trait Disk {
    /// The names of all logs.
    fn list(&self) -> Result<Vec<String>, DiskFault>;
    /// Makes a log or recovers it, and gives the offsets that it holds.
    fn open(&self, log: &str) -> Result<Range<u64>, DiskFault>;
    /// Makes records durable from the offset `first` on. A crash may leave any prefix of them.
    fn append(&self, log: &str, first: u64, records: &[Record]) -> Result<(), DiskFault>;
    /// Shows the durable records from an offset on.
    fn read(&self, log: &str, from: u64, each: Visitor<'_>) -> Result<(), DiskFault>;
    /// Frees some or all of the records before an offset, from the oldest on.
    fn free(&self, log: &str, before: u64) -> Result<(), DiskFault>;
    /// Deletes a log, if it is there.
    fn delete(&self, log: &str) -> Result<(), DiskFault>;
}

fn failed(why: impl Display) -> DiskFault {
    DiskFault::Failed(why.to_string())
}

/// A log that shows less than it holds is refused: its copy would deny what it has confirmed.
pub(crate) fn whole(node: &Node, name: &str) -> Result<Log, DiskFault> {
    let mut options = LogOptions::default();
    options.small = !name.starts_with("cluster/shard/");
    let log = node.open_log(&LogName::new(name).map_err(failed)?, options).map_err(failed)?;
    log.stopped().map_or(Ok(log), |why| Err(failed(why)))
}

impl Disk for Node {
    fn list(&self) -> Result<Vec<String>, DiskFault> {
        Ok(self.logs().map_err(failed)?.iter().map(|name| name.as_str().to_owned()).collect())
    }

    fn open(&self, log: &str) -> Result<Range<u64>, DiskFault> {
        whole(self, log).map(|log| log.head().0..log.durable().0)
    }

    fn append(&self, log: &str, first: u64, records: &[Record]) -> Result<(), DiskFault> {
        let log = whole(self, log)?;
        if log.tail().0 != first {
            return Err(failed(format!("the log ends at {}, and not at {first}", log.tail())));
        }
        let records: Vec<_> = records.iter().map(Record::as_new).collect();
        // The leader has admitted them for all copies.
        match log.publish(WriteClass::Acknowledge, &records) {
            Ok(_) => Ok(()),
            Err(PublishError::Append(AppendError::Disk(why))) if why.is_no_space() => {
                Err(DiskFault::NoRoom(why.to_string()))
            }
            Err(why @ PublishError::Limited(_)) => Err(DiskFault::NoRoom(why.to_string())),
            Err(why) => Err(failed(why)),
        }
    }

    fn read(&self, log: &str, from: u64, each: Visitor<'_>) -> Result<(), DiskFault> {
        let mut reader = whole(self, log)?.read_from(Offset(from)).map_err(failed)?;
        let read = reader.scan(|found| each(found.offset.0, found.headers, found.payload));
        read.map(drop).map_err(failed)
    }

    fn free(&self, log: &str, before: u64) -> Result<(), DiskFault> {
        whole(self, log)?.truncate_before(Offset(before)).map(drop).map_err(failed)
    }

    fn delete(&self, log: &str) -> Result<(), DiskFault> {
        match self.delete_log(&LogName::new(log).map_err(failed)?) {
            Ok(()) | Err(OpenError::Missing { .. }) => Ok(()),
            Err(why) => Err(failed(why)),
        }
    }
}

#[derive(Debug)]
pub(crate) enum Work {
    Open,
    Write {
        first: u64,
        records: Vec<Record>,
    },
    /// The entries from `index` on, which has these offsets.
    Read {
        index: u64,
        offsets: Range<u64>,
    },
    Free {
        before: u64,
    },
    Delete,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    Opened(Result<Box<Store>, DiskFault>),
    Written(Result<(), DiskFault>),
    Read { index: u64, records: Result<Vec<(u64, Record)>, DiskFault> },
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
        let name = &self.log.to_string();
        let outcome = match self.work {
            Work::Open => Outcome::Opened(load(disk, name).map(Box::new)),
            Work::Write { first, records } => Outcome::Written(disk.append(name, first, &records)),
            Work::Read { index, offsets } => {
                Outcome::Read { index, records: read(disk, name, &offsets) }
            }
            Work::Free { before } => {
                // That costs only space, and the next snapshot tries again.
                let _ = disk.free(name, before);
                Outcome::Freed
            }
            Work::Delete => Outcome::Deleted(disk.delete(name)),
        };
        Done { log: self.log, outcome }
    }
}

pub(crate) fn load(disk: &dyn Disk, log: &str) -> Result<Store, DiskFault> {
    let held = disk.open(log)?;
    let (mut loader, mut result) = (Loader::new(held.start), Ok(()));
    disk.read(log, held.start, &mut |offset, head, body| {
        result = loader.push(offset, head, body);
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(result.and_then(|()| loader.finish(held.end))?)
}

fn read(disk: &dyn Disk, log: &str, least: &Range<u64>) -> Result<Vec<(u64, Record)>, DiskFault> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    disk.read(log, least.start, &mut |offset, head, body| {
        records.push((offset, Record { head: head.to_vec(), body: Bytes::copy_from_slice(body) }));
        bytes += head.len() + body.len();
        let has_enough = offset + 1 >= least.end && bytes >= READ_BYTES;
        if has_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(records)
}
