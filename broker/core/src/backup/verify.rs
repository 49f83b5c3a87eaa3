//! Checks a backup as its bytes come. Its memory grows only with the number of queues.

use super::record::ID_MAX;
use super::{Count, End, FIRST_LINE, Failed, Frame, Hash, Head, Record, split};
use crate::api::Band;
use crate::name::QueueName;
use std::collections::BTreeMap;

/// Why a file cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadBackup {
    #[error("at byte {at}: {why}")]
    Damaged { at: u64, why: String },
    /// The broker has given up, and said why.
    #[error("the backup has failed: {}", .0.message)]
    Failed(Failed),
}

/// What a whole file holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub head: Head,
    pub queues: u64,
    pub end: End,
    pub bytes: u64,
}

/// The order of a file's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    #[default]
    Nothing,
    FirstLine,
    Head,
    Queues,
    Contents,
    End,
}

/// What has come of one queue.
#[derive(Debug, Default)]
struct Seen {
    next_id: u64,
    count: Count,
    last_ids: BTreeMap<Band, u64>,
}

#[derive(Debug, Default)]
struct Checker {
    part: Part,
    hash: Hash,
    queues: BTreeMap<QueueName, Seen>,
    summary: Summary,
}

#[derive(Debug, Default)]
pub struct Verifier {
    buffer: Vec<u8>,
    /// How much of `buffer` is checked.
    taken: usize,
    checker: Checker,
}

impl Verifier {
    /// Takes the next bytes of the file.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.taken));
        self.buffer.extend_from_slice(bytes);
    }

    /// The next record. None until more bytes are pushed.
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, BadBackup> {
        let Self { buffer, taken, checker } = self;
        if checker.part == Part::Nothing {
            if !FIRST_LINE.starts_with(&buffer[..buffer.len().min(FIRST_LINE.len())]) {
                return Err(checker.damaged(match buffer.starts_with(b"plimsoll backup ") {
                    true => "its format is that of a later version",
                    false => "it does not begin with the first line of a backup",
                }));
            } else if buffer.len() < FIRST_LINE.len() {
                return Ok(None);
            }
            (checker.part, *taken) = (Part::FirstLine, FIRST_LINE.len());
            checker.pass(FIRST_LINE);
        }
        if checker.part == Part::End && *taken < buffer.len() {
            return Err(checker.damaged("there are extra bytes after the end of the backup"));
        }
        let Some(frame) = split(&buffer[*taken..]).map_err(|why| checker.damaged(why))? else {
            return Ok(None);
        };
        match &frame.record {
            Some(Record::Failed(failed)) => return Err(BadBackup::Failed(failed.clone())),
            Some(record) => checker.check(record).map_err(|why| checker.damaged(why))?,
            None => {}
        }
        checker.pass(frame.bytes);
        *taken += frame.bytes.len();
        Ok(Some(frame))
    }

    /// The file has no more bytes, and all its records were taken.
    pub fn finish(self) -> Result<Summary, BadBackup> {
        match self.checker.part {
            Part::End => Ok(self.checker.summary),
            _ => Err(self.checker.damaged("it is cut off")),
        }
    }
}

impl Checker {
    fn damaged(&self, why: impl Into<String>) -> BadBackup {
        BadBackup::Damaged { at: self.summary.bytes, why: why.into() }
    }

    fn pass(&mut self, bytes: &[u8]) {
        self.hash.add(bytes);
        self.summary.bytes += bytes.len() as u64;
    }

    fn queue(&mut self, name: &QueueName) -> Result<&mut Seen, &'static str> {
        self.queues.get_mut(name).ok_or("a record belongs to no queue")
    }

    fn check(&mut self, record: &Record) -> Result<(), &'static str> {
        let (after, part) = match record {
            Record::Head(_) => (Part::FirstLine..=Part::FirstLine, Part::Head),
            Record::Admin(_) => (Part::Head..=Part::Head, Part::Queues),
            Record::Routing(_) | Record::Queue(_) => (Part::Head..=Part::Queues, Part::Queues),
            Record::End(_) => (Part::Head..=Part::Contents, Part::End),
            _ => (Part::Queues..=Part::Contents, Part::Contents),
        };
        if !after.contains(&std::mem::replace(&mut self.part, part)) {
            return Err("a record is out of order");
        }
        match record {
            Record::Head(head) => self.summary.head = head.clone(),
            Record::Queue(queue) => {
                let seen = Seen { next_id: queue.next_id, ..Seen::default() };
                if queue.next_id > ID_MAX || self.queues.insert(queue.name.clone(), seen).is_some()
                {
                    return Err("a queue comes twice, or its next id is out of range");
                }
                self.summary.queues += 1;
            }
            Record::Message(message) => {
                let seen = self.queue(&message.queue)?;
                let lane = message.lane();
                let last = seen.last_ids.insert(lane, message.id).unwrap_or(0);
                if message.id <= last || message.id >= seen.next_id {
                    return Err("the id of a message is out of order");
                }
                seen.count.add_message(message);
            }
            Record::Unfinished(message) => {
                let last = self.queue(&message.queue)?.last_ids.insert(Band::DEFAULT, message.id);
                if last.unwrap_or(0) != message.after || message.id <= message.after {
                    return Err("the id of a subscription's message is out of order");
                }
            }
            Record::Result(outcome) => self.queue(&outcome.queue)?.count.results += 1,
            Record::Trace(failure) => drop(self.queue(&failure.queue)?),
            Record::Schedule(saved) => drop(self.queue(&saved.queue)?),
            Record::Deleted(deleted) => drop(self.queue(&deleted.queue)?),
            Record::End(end) => {
                let counts = self.queues.iter().map(|(name, seen)| (name, &seen.count));
                if end.sha256 != self.hash.hex() {
                    return Err("the contents do not match the backup's SHA-256 checksum");
                } else if !counts.filter(|(_, count)| **count != Count::default()).eq(&end.counts) {
                    return Err(
                        "the numbers of messages differ from the totals at the end of the backup",
                    );
                }
                self.summary.end = end.clone();
            }
            Record::Admin(_) | Record::Routing(_) | Record::Failed(_) => {}
        }
        Ok(())
    }
}
