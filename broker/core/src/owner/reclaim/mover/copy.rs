//! One round of moving: the reads and writes. All of it blocks.

use super::pace::Pace;
use crate::dedup::{self, CarriedEntry};
use crate::event::{Place, STUBS_MAX, Stamp, YoungEntry};
use crate::logs::{Log, Ticket};
use crate::owner::shard::{EntryReader, LaneId, append_all, stub};
use crate::young::Slot;
use plimsoll::error::{AppendError, ReadError};
use plimsoll::permit::Decision;
use plimsoll::{Offset, Record, WriteClass};

/// About what a stub takes in memory.
const STUB_BYTES: u64 = 128;
/// The most bytes of one append.
const APPEND_BYTES: u64 = 1 << 20;

/// An unmoved message.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) offset: Offset,
    pub(super) slot: Slot,
    /// A stub may take its place.
    pub(super) is_finished: bool,
}

impl Item {
    const fn is_stub(&self) -> bool {
        self.is_finished || self.slot.is_stub()
    }

    pub(super) fn bytes(&self) -> u64 {
        if self.is_stub() { STUB_BYTES } else { self.slot.bytes.into() }
    }
}

/// What a round does for one band.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) id: LaneId,
    /// The band's log. Without one the messages are to be written again in the shard's log.
    pub(super) to: Option<Log>,
    pub(super) items: Vec<Item>,
}

impl Task {
    fn bytes(&self) -> u64 {
        self.items.iter().map(Item::bytes).sum()
    }
}

#[derive(Debug)]
pub(super) struct Round {
    pub(super) shard: Log,
    pub(super) dedup: Log,
    /// Idempotency keys that must be in the dedup log before their messages become stubs, and when their ages were taken.
    pub(super) keys: Vec<CarriedEntry>,
    pub(super) at: Stamp,
    pub(super) tasks: Vec<Task>,
}

#[derive(Debug)]
pub(super) enum Failure {
    Append(AppendError),
    Other(String),
}

/// What a round did.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// These are in the dedup log.
    pub(super) keys: Vec<CarriedEntry>,
    /// The durable end of each band's log, and why that is not all.
    pub(super) bands: Vec<(LaneId, Offset, Option<Failure>)>,
    /// Entries for the end of the shard's log.
    pub(super) rewritten: Vec<YoungEntry>,
    /// How many were moved whole, and as stubs.
    pub(super) messages: u64,
    pub(super) stubs: u64,
}

/// The records of a task, up to the first that cannot be read.
#[derive(Debug, Default)]
struct Read {
    records: Vec<Record>,
    error: Option<ReadError>,
}

impl Round {
    fn items(&self) -> impl Iterator<Item = &Item> {
        self.tasks.iter().flat_map(|task| &task.items)
    }

    pub(super) fn has_stubs(&self) -> bool {
        self.items().any(|item| item.is_finished)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.items().map(Item::bytes).sum()
    }

    pub(super) fn run(mut self, mut pace: Pace) -> Outcome {
        let mut outcome = Outcome::default();
        blocking_step!("move_copy", |_| Outcome::default());
        match append_all(&self.dedup, &dedup::encode(&self.at, &self.keys)) {
            Ok(()) => outcome.keys = std::mem::take(&mut self.keys),
            Err(error) => {
                tracing::warn!(
                    error,
                    "idempotency keys cannot be written, so finished messages are kept whole"
                );
                self.tasks.retain(|task| task.to.is_some());
                let items = self.tasks.iter_mut().flat_map(|task| &mut task.items);
                items.for_each(|item| item.is_finished = false);
            }
        }
        let mut reads = self.read(&mut pace).into_iter();
        let mut left = &self.tasks[..];
        while let Some(tasks) = left.split_off(..pace.logs_at_once(left.iter().map(Task::bytes))) {
            let mut staged = Vec::new();
            for (task, read) in tasks.iter().zip(&mut reads) {
                match &task.to {
                    Some(to) => staged.push((task, to, stage(to, &task.items, read, &pace))),
                    None => rewrite(task, read, &mut outcome.rewritten),
                }
            }
            for (task, to, (ticket, failure)) in staged {
                // The last append is durable only with all before it.
                let failure = ticket.and_then(wait).or(failure);
                let end = to.durable();
                for item in task.items.iter().take_while(|item| item.offset < end) {
                    *(if item.is_stub() { &mut outcome.stubs } else { &mut outcome.messages }) += 1;
                }
                outcome.bands.push((task.id, end, failure));
            }
        }
        outcome
    }

    /// Reads the messages of all tasks in one pass over the shard's log.
    fn read(&self, pace: &mut Pace) -> Vec<Read> {
        let mut order = Vec::new();
        for (of, task) in self.tasks.iter().enumerate() {
            // Entries that were written again stand behind later ones, and a band is read in order.
            let mut at = Offset(0);
            for item in &task.items {
                at = at.max(item.slot.at);
                order.push((at, of, item));
            }
        }
        order.sort_by_key(|(at, ..)| *at);
        let mut reads: Vec<_> = self.tasks.iter().map(|_| Read::default()).collect();
        let mut reader = EntryReader::new(&self.shard);
        for (_, of, item) in order {
            let (read, place) =
                (&mut reads[of], Place { band: self.tasks[of].id.1, offset: item.offset });
            if read.error.is_some() {
                continue;
            }
            match if item.is_stub() {
                Ok(stub(place, &item.slot))
            } else {
                reader.read(place, &item.slot)
            } {
                Ok(record) => read.records.push(record),
                Err(error) => read.error = Some(error),
            }
            pace.after_read(item.bytes());
        }
        reads
    }
}

/// Waits until an append is durable. Gives the failure if it is not.
fn wait(ticket: Ticket) -> Option<Failure> {
    ticket.wait().err().map(|error| Failure::Other(error.reason.to_string()))
}

/// Stages what was read of `items`. Gives the last ticket, and why that is not all.
fn stage(to: &Log, items: &[Item], read: Read, pace: &Pace) -> (Option<Ticket>, Option<Failure>) {
    let (mut last, mut from) = (None, 0);
    while from < read.records.len() {
        let most = pace.write_max().min(APPEND_BYTES);
        if let Some(failure) = last.take_if(|_| most < APPEND_BYTES).and_then(wait) {
            return (None, Some(failure));
        }
        let (mut end, mut bytes) = (from, 0);
        while end < read.records.len() && bytes < most {
            bytes += items[end].bytes();
            end += 1;
        }
        // They are confirmed, so they pass where publishes are refused. But the reserved files are for acks.
        let staged = match to.admit(WriteClass::Replicate, bytes) {
            Decision::Admit(permit) | Decision::Delay { permit, .. } => {
                to.append_copies(permit, &read.records[from..end])
            }
            Decision::Refuse(limited) => Err(limited.into()),
        };
        match staged {
            Ok(ticket) => {
                ticket.start();
                (last, from) = (Some(ticket), end);
            }
            // It waited too long for a file.
            Err(AppendError::Permit(plimsoll::permit::PermitError::Expired)) => {}
            Err(error) => return (last, Some(Failure::Append(error))),
        }
    }
    (last, read.error.map(|error| Failure::Other(format!("a message cannot be read: {error}"))))
}

/// Adds the entries for what was read of a task. Consecutive stubs become one entry.
fn rewrite(task: &Task, read: Read, entries: &mut Vec<YoungEntry>) {
    let (queue, band) = task.id;
    for (item, record) in task.items.iter().zip(read.records) {
        if !item.is_stub() {
            entries.push(YoungEntry::Publish { queue, band, record });
            continue;
        }
        let (mut first, mut count) = (Place { band, offset: item.offset }, 1);
        if let Some(&YoungEntry::Stubs { queue: of, first: from, count: before, .. }) =
            entries.last()
            && (of, from.band, from.offset.plus(before.into())) == (queue, band, item.offset)
            && before < STUBS_MAX
        {
            (first, count) = (from, before + 1);
            entries.pop();
        }
        let Slot { millis, total, .. } = item.slot;
        entries.push(YoungEntry::Stubs {
            queue,
            first,
            millis,
            count,
            seq: item.slot.seq(),
            total,
        });
    }
}
