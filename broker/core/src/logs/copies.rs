//! Second copies of the logs that nothing else could rebuild. A copy has the same offsets, and follows its log within seconds.

use super::background::Failed;
use super::{CATALOGUE, DIRECTORY};
use plimsoll::error::{OpenError, Stopped};
use plimsoll::permit::Decision;
use plimsoll::{Level, Log, LogName, LogOptions, Node, Offset, Record, WriteClass};

/// Each such log, and its copy.
const NAMES: [(&str, &str); 2] =
    [(CATALOGUE, "broker/copies/catalogue"), (DIRECTORY, "broker/copies/directory")];

/// The most bytes of one append, but for its last record.
const BATCH: usize = 512 << 10;

/// The name of a log's copy, if it has one.
pub(super) fn name_of(log: &str) -> Option<&'static str> {
    NAMES.iter().find(|(name, _)| *name == log).map(|(_, copy)| *copy)
}

/// Whether a log is such a copy.
pub(super) fn is_copy(log: &str) -> bool {
    NAMES.iter().any(|(_, copy)| *copy == log)
}

fn open(node: &Node, name: &str, create: bool) -> Result<Log, Failed> {
    let mut options = LogOptions::default();
    (options.small, options.compress, options.create) = (true, false, create);
    Ok(node.open_log(&LogName::new(name)?, options)?)
}

fn record_at(log: &Log, offset: Offset) -> Option<Record> {
    log.read_from(offset).ok()?.next().ok()?.filter(|record| record.offset == offset)
}

/// A record of a log, as its copy has it. Blocks.
pub(super) fn read(node: &Node, log: &Log, offset: Offset) -> Option<Record> {
    record_at(&open(node, name_of(log.name().as_str())?, false).ok()?, offset)
}

/// Brings the copies of a node up to date, unless its disk is short of space. Blocks.
pub(super) fn update(node: &Node) -> Result<(), Failed> {
    if node.pressure().disks.iter().any(|disk| disk.level > Level::Ok) {
        return Ok(());
    }
    for (name, copy) in NAMES {
        match open(node, name, false) {
            Err(error) if matches!(error.downcast_ref(), Some(OpenError::Missing(_))) => {}
            log => follow(&log?, &open(node, copy, true)?)?,
        }
    }
    Ok(())
}

fn follow(log: &Log, copy: &Log) -> Result<(), Failed> {
    // The log may have been restored from an earlier state, or compacted beyond the copy's end.
    let last = copy.durable().0.checked_sub(1).map(Offset).filter(|last| *last >= copy.head());
    let differs = last.is_some_and(|last| record_at(copy, last) != record_at(log, last));
    if differs
        || matches!(copy.stopped(), Some(Stopped::Damaged(_)))
        || !(copy.head()..=copy.durable()).contains(&log.head())
    {
        copy.reset(log.head())?;
    }
    let mut reader = log.read_from(copy.durable())?;
    loop {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH
            && let Some(record) = reader.next()?
        {
            bytes += record.payload.len();
            batch.push(record);
        }
        if batch.is_empty() {
            return Ok(copy.truncate_before(log.head()).map(drop)?);
        }
        match copy.admit(WriteClass::Replicate, bytes as u64) {
            Decision::Admit(permit) | Decision::Delay { permit, .. } => {
                copy.append_copies(permit, &batch)?.wait()?
            }
            Decision::Refuse(limited) => return Err(limited.into()),
        };
    }
}
