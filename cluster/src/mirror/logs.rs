//! What a shard's entries add up to: for each log its range, and its newest records. Pure.

use super::op::{self, Op, Record};
use crate::wire;
use crate::witness::Shortfall;
use bytes::Bytes;
use plimsoll::LogName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

pub(super) type Name = Arc<str>;

/// A snapshot: the list of what to fetch.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct List {
    /// The index of the last entry that has changed a log.
    pub(super) version: u64,
    pub(super) logs: Vec<(String, Range<u64>)>,
}

impl List {
    pub(super) fn decode(state: &[u8]) -> Result<Self, String> {
        let list: Self = wire::decode("a list of logs", state).map_err(|why| why.0)?;
        for (name, range) in &list.logs {
            LogName::new(name).map_err(|why| why.to_string())?;
            if range.start > range.end {
                return Err(format!("{name} has a start offset greater than its end offset"));
            }
        }
        Ok(list)
    }

    pub(super) fn encode(&self) -> Bytes {
        wire::encode(self, Vec::new()).into()
    }
}

/// One log.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// All before it is truncated.
    pub(super) floor: u64,
    pub(super) end: u64,
    /// The records just before `end` that were not written to an engine log yet.
    tail: VecDeque<Record>,
    pub(super) tail_bytes: u64,
    /// Unwritten records before a gap, which a snapshot on a full disk has left. Each run is the tail that the log had then.
    earlier: Vec<Self>,
    /// It is in [`Logs::changed`].
    is_changed: bool,
}

impl Held {
    pub(super) fn tail_start(&self) -> u64 {
        self.end - self.tail.len() as u64
    }

    /// Bytes of all records in memory.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        self.tail_bytes + self.earlier.iter().map(|run| run.tail_bytes).sum::<u64>()
    }

    /// The records in memory from an offset on, up to a gap; none if that one is not among them.
    pub(super) fn tail_from(&self, offset: u64) -> impl Iterator<Item = &Record> {
        let run = self.earlier.iter().find(|run| offset < run.end).unwrap_or(self);
        let nth = offset.checked_sub(run.tail_start()).and_then(|nth| usize::try_from(nth).ok());
        run.tail.range(nth.unwrap_or(usize::MAX).min(run.tail.len())..)
    }

    /// Moves the end without the records in between. An earlier end belongs to another log of this name.
    fn skip_to(&mut self, end: u64) {
        if end != self.end {
            let mut run = std::mem::replace(self, Self { end, ..Self::default() });
            if run.end < end {
                self.earlier = std::mem::take(&mut run.earlier);
                self.earlier.push(run);
            }
        }
    }

    fn append(&mut self, records: Vec<Record>) {
        self.end += records.len() as u64;
        self.tail_bytes += records.iter().map(Record::size).sum::<u64>();
        self.tail.extend(records);
    }

    /// Drops records from memory.
    pub(super) fn forget_before(&mut self, offset: u64) {
        self.earlier.retain_mut(|run| {
            run.forget_before(offset);
            !run.tail.is_empty()
        });
        while self.tail_start() < offset
            && let Some(record) = self.tail.pop_front()
        {
            self.tail_bytes -= record.size();
        }
        if self.tail.is_empty() {
            self.tail = VecDeque::new();
        }
    }

    /// About how many bytes of writes a truncation before `offset` saves. The engine log has the records `written`, and its last file
    /// has `file` bytes.
    ///
    /// Records that are passed over leave a gap, so that log is deleted, and a file has to be made in place of its last one. That does not
    /// count if there is a gap already, or if the log has taken so much that it hardly matters.
    pub(super) fn saved_by_truncating(&self, offset: u64, written: Range<u64>, file: u64) -> u64 {
        let each = self.tail_bytes.checked_div(self.tail.len() as u64).unwrap_or(0);
        let unwritten = each * offset.min(self.end).saturating_sub(self.tail_start());
        let taken = each.saturating_mul(written.end.saturating_sub(written.start));
        let is_paid = self.floor > written.end || taken / 16 >= file;
        unwritten.saturating_sub(if is_paid { 0 } else { file })
    }

    /// Whether records are neither in memory nor in an engine log that ends at `written`.
    pub(super) fn has_gap(&self, written: u64) -> bool {
        written.max(self.floor) < self.tail_start()
    }
}

/// All logs of a shard.
#[derive(Debug, Default)]
pub(super) struct Logs {
    pub(super) version: u64,
    pub(super) all: BTreeMap<Name, Held>,
    /// Those that the disk has to follow, deleted ones too.
    changed: BTreeSet<Name>,
    /// Bytes of records that were truncated while they were in memory, since the last [`Logs::take_changed`].
    pub(super) skipped: u64,
}

impl Logs {
    pub(super) fn new(list: List) -> Self {
        let held = |(name, range): (String, Range<u64>)| {
            let (floor, end) = (range.start, range.end);
            (Name::from(name), Held { floor, end, is_changed: true, ..Held::default() })
        };
        let all: BTreeMap<_, _> = list.logs.into_iter().map(held).collect();
        Self { version: list.version, changed: all.keys().cloned().collect(), all, skipped: 0 }
    }

    pub(super) fn list(&self) -> List {
        let logs = self.all.iter().map(|(name, held)| (name.to_string(), held.floor..held.end));
        List { version: self.version, logs: logs.collect() }
    }

    /// Applies an entry, and says whether it frees something. `appends` is told the name of each log that gets records.
    ///
    /// # Errors
    /// It cannot be read, or does not fit. Some of it may be applied.
    pub(super) fn apply(
        &mut self,
        index: u64,
        mut entry: Bytes,
        mut appends: impl FnMut(&str),
    ) -> Result<bool, String> {
        let unreadable = || format!("entry {index} is damaged, or was written by a newer version");
        let mut frees = false;
        self.version = index;
        while let Some(&kind) = entry.first() {
            if kind == op::NOTHING {
                entry = entry.slice(1..);
                continue;
            }
            let (name, op) = op::take_op(&mut entry).ok_or_else(unreadable)?;
            let name = std::str::from_utf8(&name).map_err(|_| unreadable())?;
            match op {
                Op::Append { .. } => appends(name),
                _ => frees = true,
            }
            self.apply_op(name, op).map_err(|why| format!("entry {index}: {name} {why}"))?;
        }
        Ok(frees)
    }

    fn apply_op(&mut self, name: &str, op: Op) -> Result<(), &'static str> {
        let held = match (self.all.get_mut(name), &op) {
            (Some(held), _) => held,
            (None, Op::Append { first: 0, .. }) if LogName::new(name).is_ok() => {
                self.all.entry(name.into()).or_default()
            }
            (None, _) => return Err("is not a known log"),
        };
        if !std::mem::replace(&mut held.is_changed, true) {
            self.changed.insert(name.into());
        }
        match op {
            Op::Append { first, .. } if first != held.end => {
                return Err("does not end at the offset where the entry appends");
            }
            Op::Append { records, .. } => held.append(records),
            Op::Truncate { before } => {
                held.floor = before.clamp(held.floor, held.end);
                let bytes = held.tail_bytes;
                held.forget_before(held.floor);
                self.skipped += bytes - held.tail_bytes;
            }
            Op::Delete => drop(self.all.remove(name)),
        }
        Ok(())
    }

    /// Takes records from entries before the snapshot, as far as they are not `written` to their log.
    pub(super) fn recover(&mut self, entries: &[Bytes], written: impl Fn(&str) -> u64) {
        let mut found = BTreeMap::<Bytes, Held>::new();
        for (name, first, records) in appends(entries) {
            let held = found.entry(name).or_default();
            held.skip_to(first);
            held.append(records);
        }
        self.take_tails(|name| found.remove(name.as_bytes()), written);
    }

    /// The same with the records that were `found` for each log. Says whether it has taken any.
    pub(super) fn take_tails(
        &mut self,
        mut found: impl FnMut(&str) -> Option<Held>,
        written: impl Fn(&str) -> u64,
    ) -> bool {
        for (name, held) in &mut self.all {
            if let Some(mut found) = found(name) {
                found.skip_to(held.end);
                *held = Held { floor: held.floor, is_changed: held.is_changed, ..found };
                held.forget_before(held.floor.max(written(name)));
            }
        }
        self.all.values().any(|held| held.unwritten_bytes() > 0)
    }

    /// What would be lacking after a snapshot, if the engine logs lack these ends of its ranges.
    pub(super) fn shortfall(&self, lacking: &[(Name, Range<u64>)]) -> Shortfall {
        let is_in_memory = |(name, range): &(Name, Range<u64>)| {
            self.all
                .get(name)
                .is_some_and(|of| of.end == range.end && of.tail_start() <= range.start)
        };
        if lacking.iter().all(is_in_memory) { Shortfall::Unwritten } else { Shortfall::Missing }
    }

    /// The logs that have changed since the last [`Logs::take_changed`].
    pub(super) const fn changed(&self) -> &BTreeSet<Name> {
        &self.changed
    }

    /// The same, for a round that writes them.
    pub(super) fn take_changed(&mut self) -> BTreeSet<Name> {
        self.skipped = 0;
        let changed = std::mem::take(&mut self.changed);
        for name in &changed {
            self.all.get_mut(name).into_iter().for_each(|held| held.is_changed = false);
        }
        changed
    }

    /// The disk has to look at this log again.
    pub(super) fn touch(&mut self, name: Name) {
        self.changed.insert(name);
    }
}

/// The appends of entries: the log, the first offset, and the records.
fn appends(entries: &[Bytes]) -> impl Iterator<Item = (Bytes, u64, Vec<Record>)> {
    entries.iter().cloned().flat_map(|mut entry| {
        std::iter::from_fn(move || {
            loop {
                if *entry.first()? == op::NOTHING {
                    entry = entry.slice(1..);
                } else if let (name, Op::Append { first, records }) = op::take_op(&mut entry)? {
                    return Some((name, first, records));
                }
            }
        })
    })
}

/// Gives any bytes to the parsers of a mirror, for fuzzing.
#[doc(hidden)]
pub fn parse(bytes: &[u8]) {
    let mut logs = Logs::new(List::decode(bytes).unwrap_or_default());
    let entry = Bytes::copy_from_slice(bytes);
    let _ = logs.apply(1, entry.clone(), |_| ());
    logs.recover(&[entry], |_| 0);
    for held in logs.all.values() {
        assert!(held.floor <= held.tail_start());
        assert_eq!(
            held.tail_from(held.tail_start()).map(Record::size).sum::<u64>(),
            held.tail_bytes
        );
    }
    assert!(List::decode(&logs.list().encode()).is_ok());
}
