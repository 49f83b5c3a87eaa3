//! What a member needs of a disk, and the engine as that disk. All calls block.

mod job;

pub use job::{Done, Job};
pub(crate) use job::{Loss, Outcome, Unopened, Work};

use crate::store::LOST;
use crate::wire::{self, Unreadable};
use bytes::Bytes;
use plimsoll::error::{AppendError, Damage, OpenError, PublishError, ReadError, Stopped};
use plimsoll::{
    DamagedRecord, Log, LogName, LogOptions, NewRecord, Node, Offset, Replacement, WriteClass,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::ops::{ControlFlow, Range};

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
    /// The first offset in a log's newest file. That file can get lost without a trace in the others.
    fn newest_file(&self, _log: &str) -> Result<u64, DiskFault> {
        Ok(0)
    }
    /// Why a log cannot be read to its end, if its files are damaged. Reads all of it.
    fn damage(&self, _log: &str) -> Option<String> {
        None
    }
}

fn failed(why: impl Display) -> DiskFault {
    DiskFault::Failed(why.to_string())
}

fn is_of_shard(log: &LogName) -> bool {
    log.as_str().starts_with("cluster/shard/")
}

fn open(node: &Node, name: &LogName) -> Result<Log, OpenError> {
    let mut options = LogOptions::default();
    (options.small, options.refuse_cut) = (!is_of_shard(name), true);
    options.use_reserve = true;
    node.open_log(name, options)
}

/// A log that shows less than it holds is refused: its copy would deny what it has confirmed.
pub(crate) fn whole(node: &Node, name: &str) -> Result<Log, DiskFault> {
    let (name, mut last) = (LogName::new(name).map_err(failed)?, None);
    loop {
        let log = open(node, &name).map_err(|why| match why {
            OpenError::Disk(why) if why.is_no_space() => DiskFault::NoRoom(why.to_string()),
            other => failed(other),
        })?;
        match log.stopped() {
            Some(Stopped::Damaged(damage))
                if last.as_ref() != Some(&damage) && correct(&log, &damage) =>
            {
                last = Some(damage)
            }
            stopped => return stopped.map_or(Ok(log), |why| Err(failed(why))),
        }
    }
}

/// Says whether it has repaired the damage. No other copy has the same records, so it flips a single bit back. After greater damage a
/// shard's record is marked as lost, which does no harm if a later snapshot covers it.
pub(crate) fn correct(log: &Log, damage: &Damage) -> bool {
    let replace = |DamagedRecord { record, is_corrected, .. }| match is_corrected {
        true => Some(Replacement::Copy(record)),
        false => Replacement::marked(record, &LOST).filter(|_| is_of_shard(log.name())),
    };
    let replacements =
        Vec::from_iter(log.repair(damage, &[]).into_iter().flatten().filter_map(replace));
    log.repair(damage, &replacements).is_ok_and(|lacking| lacking.is_empty())
}

pub(crate) fn newest_file(log: &Log) -> u64 {
    log.segments().last().map_or(0, |file| file.base.0)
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
        let (log, mut from, mut last) = (whole(self, log)?, Offset(from), None);
        loop {
            let mut reader = log.read_from(from).map_err(failed)?;
            match reader.scan(|found| each(found.offset.0, found.headers, found.payload)) {
                Err(ReadError::Damaged(damage))
                    if last.as_ref() != Some(&damage) && correct(&log, &damage) =>
                {
                    (from, last) = (reader.position(), Some(damage))
                }
                read => return read.map(drop).map_err(failed),
            }
        }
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

    fn newest_file(&self, log: &str) -> Result<u64, DiskFault> {
        whole(self, log).map(|log| newest_file(&log))
    }

    fn damage(&self, log: &str) -> Option<String> {
        let log = match open(self, &LogName::new(log).ok()?) {
            Err(why @ OpenError::Cut { .. }) => return Some(why.to_string()),
            opened => opened.ok()?,
        };
        if let Some(Stopped::Damaged(damage)) = log.stopped() {
            return Some(damage.to_string());
        }
        let read = log.read_from(log.head());
        match read.and_then(|mut reader| reader.scan(|_| ControlFlow::<()>::Continue(()))) {
            Err(ReadError::Damaged(damage)) => Some(damage.to_string()),
            _ => None,
        }
    }
}

/// The value of a log whose last record counts.
pub(crate) fn read_last<T: DeserializeOwned>(
    disk: &dyn Disk,
    log: &str,
) -> Result<Option<T>, DiskFault> {
    let (held, mut last) = (disk.open(log)?, None);
    disk.read(log, held.end.saturating_sub(1).max(held.start), &mut |_, head, _| {
        last = Some(wire::decode(log, head));
        ControlFlow::Continue(())
    })?;
    Ok(last.transpose()?)
}

/// Gives such a log its next value.
pub(crate) fn write_last(
    disk: &dyn Disk,
    log: &str,
    value: &impl Serialize,
) -> Result<(), DiskFault> {
    let record = Record { head: wire::encode(value, Vec::new()), body: Bytes::new() };
    let end = disk.open(log)?.end;
    disk.append(log, end, &[record])?;
    // That costs only space.
    let _ = disk.free(log, end);
    Ok(())
}
