//! Takes each record of a mirrored log from any node that has it. All calls block.

use crate::mirror::files::Local;
use crate::mirror::op;
use plimsoll::error::ReadError;
use plimsoll::permit::Decision;
use plimsoll::{Log, LogName, LogOptions, Node, Offset, Reader, Record, WriteClass};
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Range;

/// About the most bytes of one append.
const BATCH: u64 = 512 << 10;

/// The engine logs of a node that can be opened, each by the name that it has without its base.
pub(super) fn open_all(node: &Node) -> Result<BTreeMap<String, Vec<Local>>, String> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for full in node.logs().map_err(|why| why.to_string())? {
        let based = full.as_str().rsplit_once('_');
        let based = based.and_then(|(name, base)| Some((name, base.parse().ok()?)));
        let (name, base) = based.unwrap_or((full.as_str(), 0));
        let (parts, log) =
            (all.entry(name.to_owned()).or_default(), node.open_log(&full, LogOptions::default()));
        // Its last records are hidden, not lost.
        if let Ok(Some(why @ plimsoll::error::Stopped::ReadOnly(_))) =
            log.as_ref().map(Log::stopped)
        {
            return Err(format!("{full}: {why}"));
        }
        parts.extend(log.map(|log| Local { end: base + log.durable().0, log, base }));
        parts.sort_by_key(|part| part.base);
    }
    Ok(all)
}

/// The records of an engine log that can be read, with the base added to their offsets.
pub(super) struct Readable<'a> {
    local: &'a Local,
    next: Offset,
    reader: Option<Reader>,
}

pub(super) fn readable(local: &Local, from: u64) -> Readable<'_> {
    Readable { local, next: Offset(from.saturating_sub(local.base)), reader: None }
}

impl Iterator for Readable<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        let Local { log, base, .. } = self.local;
        loop {
            let reader = self.reader.take().map_or_else(|| log.read_from(self.next), Ok);
            self.next = match reader.and_then(|reader| self.reader.insert(reader).next()) {
                Ok(record) => {
                    let record = record?;
                    self.next = record.offset.plus(1);
                    return Some(Record { offset: record.offset.plus(*base), ..record });
                }
                Err(ReadError::Gone { next, .. }) if next > self.next => next,
                Err(_) => log.segments().iter().map(|of| of.base).find(|of| *of > self.next)?,
            };
            self.reader = None;
        }
    }
}

/// Where the records of one log are.
#[derive(Default)]
pub(super) struct Sources {
    pub(super) files: Vec<Local>,
    /// Those in entries, by offset.
    pub(super) entries: BTreeMap<u64, op::Record>,
}

impl Sources {
    /// From the first record that any of them has to the last.
    pub(super) fn extent(&self) -> Option<Range<u64>> {
        let stored = self.files.iter().flat_map(|of| readable(of, 0)).map(|of| of.offset.0);
        let all = stored.chain(self.entries.keys().copied()).map(|at| at..at + 1);
        all.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end))
    }

    /// An engine log with all of a range that the entries lack, if there is such a part, and how many records nobody has. Each of those
    /// is an empty record in a new log of `scratch`.
    pub(super) fn join(
        &self,
        name: &str,
        range: &Range<u64>,
        scratch: &Node,
    ) -> Result<(Option<Local>, u64), String> {
        let needed = range.clone().rfind(|at| !self.entries.contains_key(at)).map(|at| at + 1);
        for local in self.files.iter().filter(|of| of.log.stopped().is_none()) {
            let run = range.clone().zip(readable(local, range.start));
            let end = run.take_while(|(at, of)| of.offset.0 == *at).last().map(|(at, _)| at + 1);
            if let Some(end) = end.filter(|_| end >= needed) {
                return Ok((Some(Local { end, ..local.clone() }), 0));
            }
        }
        let Some(end) = needed else { return Ok((None, 0)) };
        let joined = self.rewrite(name, range.start..end, scratch);
        let (log, lost) = joined.map_err(|why| format!("{name} cannot be reassembled: {why}"))?;
        Ok((Some(Local { log, base: range.start, end }), lost))
    }

    fn rewrite(
        &self,
        name: &str,
        range: Range<u64>,
        scratch: &Node,
    ) -> Result<(Log, u64), Box<dyn std::error::Error>> {
        let name = LogName::new(&format!("salvaged/{name}"))?;
        let _ = scratch.delete_log(&name);
        let log = scratch.open_log(&name, LogOptions::default())?;
        let mut files =
            Vec::from_iter(self.files.iter().map(|of| readable(of, range.start).peekable()));
        let (mut batch, mut bytes, mut lost, mut millis) = (Vec::new(), 0, 0, 0);
        for at in range.clone() {
            let offset = Offset(at - range.start);
            let take = |of: &mut Peekable<Readable<'_>>| of.next_if(|of| of.offset.0 == at);
            let record = files.iter_mut().map(take).fold(None, Option::or).unwrap_or_else(|| {
                let entry = self.entries.get(&at);
                lost += u64::from(entry.is_none());
                let content = entry.map(op::Record::content);
                let (headers, payload) = content
                    .map(|of| (of.headers.to_vec(), of.payload.to_vec()))
                    .unwrap_or_default();
                Record { offset, millis: entry.map_or(millis, |of| of.millis), headers, payload }
            });
            millis = record.millis;
            bytes += 32 + (record.headers.len() + record.payload.len()) as u64;
            batch.push(Record { offset, ..record });
            if bytes >= BATCH || at + 1 == range.end {
                let permit = match log.admit(WriteClass::Acknowledge, std::mem::take(&mut bytes)) {
                    Decision::Admit(permit) | Decision::Delay { permit, .. } => permit,
                    Decision::Refuse(why) => return Err(why.to_string().into()),
                };
                log.append_copies(permit, &std::mem::take(&mut batch))?.wait()?;
            }
        }
        Ok((log, lost))
    }
}
