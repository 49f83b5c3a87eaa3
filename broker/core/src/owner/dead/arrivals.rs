//! Messages that queues of other shards of a cluster send here: dead letters, and what a redrive moves.
//!
//! Sender and receiver change their owners by themselves. So each *arrival* is a record in a log of this shard, and its offset is its
//! number. Its messages are taken once, and only until somebody has looked for them. A request that comes late stores no second copy.

use super::{DeadLetters, Done, Sink};
use crate::api::{Band, Fault, NewMessage, PublishAnswer, QueueId};
use crate::logs::{self, Log, Store};
use crate::owner::command::{Command, Expected, ReplyTo};
use crate::owner::load::LoadError;
use crate::owner::shard::{Shard, append};
use plimsoll::{NewRecord, Offset};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// After so long the sender is asked whether an arrival still counts.
const OVERDUE: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Arrival {
    expected: Expected,
    overdue_at: Duration,
    /// Its messages may still come.
    is_open: bool,
    /// The publish of its messages, while that is under way.
    storing: Weak<()>,
}

impl Arrival {
    fn closed(expected: Expected) -> Self {
        Self { expected, overdue_at: Duration::ZERO, is_open: false, storing: Weak::new() }
    }

    /// Takes no messages any more, and says whether all that it has taken are stored or refused.
    fn close(&mut self) -> bool {
        self.is_open = false;
        self.storing.strong_count() == 0
    }
}

/// The arrivals of a shard. Without a cluster there are none.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    log: Option<Log>,
    all: BTreeMap<Offset, Arrival>,
    /// How many records are being written.
    writing: usize,
}

/// A record that was written, or not.
#[derive(Debug)]
pub(crate) struct Written(Expected, Result<Offset, String>, ReplyTo<(Offset, Expected)>);

impl Arrivals {
    /// All are closed and overdue. Some may have ended long ago. Blocks.
    pub(crate) fn load(store: &Store, shard: u8) -> Result<Self, LoadError> {
        let (log, mut all) = (store.open(&logs::arrivals(shard), true)?, BTreeMap::new());
        let read = |error| LoadError::Read { log: log.name().clone(), error };
        let mut reader = log.read_from(log.head()).map_err(read)?;
        while let Some(record) = reader.next().map_err(read)? {
            let expected = serde_json::from_slice(&record.payload).map_err(|why| {
                let (log, offset) = (log.name().clone(), record.offset);
                LoadError::Record { log, offset, why: why.to_string() }
            })?;
            all.insert(record.offset, Arrival::closed(expected));
        }
        Ok(Self { log: Some(log), all, writing: 0 })
    }
    fn keep_from(&self, queue: QueueId, band: Band) -> Offset {
        let expected = self.all.values().map(|of| &of.expected).filter(|of| of.to() == queue);
        expected.map(|of| of.end_of(band)).min().unwrap_or(Offset(u64::MAX))
    }

    /// Before messages of a queue are looked for. False while some are being stored.
    pub(super) fn close(&mut self, from: QueueId) -> bool {
        let sent = self.all.values_mut().filter(|of| of.expected.from() == from);
        sent.map(Arrival::close).filter(|is_over| !is_over).count() == 0
    }
}

impl DeadLetters {
    /// What is behind this must stay in a log, finished or not.
    pub(crate) fn keep_from(&self, queue: QueueId, band: Band) -> Offset {
        self.arrivals.keep_from(queue, band)
    }

    /// Answers with the arrival's number when its record is durable.
    pub(super) fn open_arrival(
        &mut self,
        shard: &mut Shard<impl Sink>,
        expected: Expected,
        answer: ReplyTo<(Offset, Expected)>,
    ) {
        let Some(log) = self.arrivals.log.clone() else { return };
        self.arrivals.writing += 1;
        let record = serde_json::to_vec(&expected).unwrap_or_default();
        let work = shard.block(move || append(&log, &[NewRecord::new(&record)]));
        shard.spawn(async move {
            let number = work.await.unwrap_or_else(|| Err("no thread".to_owned()));
            Done::Arrival(Box::new(Written(expected, number, answer)))
        });
    }

    pub(super) fn arrival_written(
        &mut self,
        shard: &Shard<impl Sink>,
        Written(expected, number, answer): Written,
    ) {
        self.arrivals.writing -= 1;
        let opened = number.map(|number| {
            let (overdue_at, closed) =
                (shard.time.elapsed() + OVERDUE, Arrival::closed(expected.clone()));
            self.arrivals.all.insert(number, Arrival { is_open: true, overdue_at, ..closed });
            (number, expected)
        });
        let _ = answer.send(opened.map_err(|why| Fault::Unavailable(why.into())));
    }

    pub(super) fn arrive(
        &mut self,
        queue: QueueId,
        number: Offset,
        copies: Vec<NewMessage>,
        answer: ReplyTo<Vec<PublishAnswer>>,
    ) -> Option<Command> {
        let Some(arrival) = self.arrivals.all.get_mut(&number).filter(|of| of.is_open) else {
            let why = "the queue no longer expects these messages";
            let _ = answer.send(Err(Fault::Unavailable(why.into())));
            return None;
        };
        let storing = Arc::new(());
        (arrival.is_open, arrival.storing) = (false, Arc::downgrade(&storing));
        Some(Command::Publish(
            queue,
            (copies, Vec::new(), Default::default()),
            Some(Box::new(storing)),
            answer,
        ))
    }

    pub(super) fn end_arrival(&mut self, shard: &mut Shard<impl Sink>, number: Offset) {
        if self.arrivals.all.get_mut(&number).is_some_and(Arrival::close)
            && let Some(arrival) = self.arrivals.all.remove(&number)
        {
            shard.touch(arrival.expected.to());
        }
    }

    /// Closes the arrivals whose sender may have forgotten them, and gives them. Frees the records of those that have ended.
    pub(crate) fn overdue_arrivals(
        &mut self,
        shard: &mut Shard<impl Sink>,
    ) -> Vec<(Offset, Expected)> {
        let (now, Arrivals { log, all, writing }) = (shard.time.elapsed(), &mut self.arrivals);
        all.retain(|_, of| shard.queues.contains_key(&of.expected.to()));
        let overdue = all.iter_mut().filter(|(_, of)| of.overdue_at <= now);
        let overdue =
            overdue.filter_map(|(number, of)| of.close().then(|| (*number, of.expected.clone())));
        let overdue = overdue.collect();
        if let Some(log) = log.clone().filter(|_| *writing == 0) {
            let before = all.keys().next().copied().unwrap_or(log.durable());
            if before > log.head() {
                let work = shard.block(move || log.truncate_before(before));
                shard.spawn(async move { drop(work.await) });
            }
        }
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_looked_for_only_when_none_can_arrive_any_more() {
        let (to, band, storing) = (QueueId(9), Band::DEFAULT, Arc::new(()));
        let open = |from, end| {
            let closed =
                Arrival::closed(Expected::new(QueueId(from), to, &vec![(band, Offset(end))]));
            (Offset(from), Arrival { is_open: true, ..closed })
        };
        let mut arrivals =
            Arrivals { all: [open(1, 70), open(2, 50)].into(), ..Arrivals::default() };
        arrivals.all.entry(Offset(1)).and_modify(|of| of.storing = Arc::downgrade(&storing));
        assert!(!arrivals.close(QueueId(1)));
        drop(storing);
        assert!(arrivals.close(QueueId(1)));
        assert_eq!(Vec::from_iter(arrivals.all.values().map(|of| of.is_open)), [false, true]);
        // A band without a log is kept from its beginning.
        let other = Band::all().find(|other| *other != band).unwrap();
        let kept = [(to, band), (to, other), (QueueId(1), band)];
        assert_eq!(kept.map(|(queue, band)| arrivals.keep_from(queue, band).0), [50, 0, u64::MAX]);
    }
}
