//! Streams and their credit.
//!
//! Each unit of credit asks for one message: at the opening, or when a settlement is sent. A delivery uses the oldest unit. Whichever the
//! broker used, it cannot have chosen the n-th message before the n-th unit was sent.

use super::rules::BANDS;
use super::{Asked, Breach, Checker, Got};
use std::collections::{HashSet, VecDeque};

/// Names a stream to the checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StreamId(u64);

#[derive(Debug)]
pub(super) struct Stream {
    /// What was known when each unused unit of credit was given, the oldest first.
    credit: VecDeque<Asked>,
    /// What was known after its latest delivery.
    latest: Asked,
    /// Receipts that nobody has begun to settle.
    held: HashSet<String>,
    /// It was asked to end.
    ending: bool,
}

impl Checker {
    /// A stream is about to be opened.
    pub fn opening(&mut self, queue: u8, credit: usize) -> StreamId {
        let (id, latest) = (StreamId(self.seen.streams), self.asking(queue, self.now_ms));
        self.seen.streams += 1;
        self.queues[usize::from(queue)].undone.get_or_insert_default();
        let (credit, held) = (vec![latest; credit].into(), HashSet::new());
        self.streams.insert(id, Stream { credit, latest, held, ending: false });
        id
    }

    /// As [`Checker::delivered`], for the next message of a stream.
    pub fn streamed(&mut self, id: StreamId, receipt: &str, got: Got) -> Option<u32> {
        let mut stream = self.streams.remove(&id)?;
        stream.held.insert(receipt.to_owned());
        let mut asked = stream.credit.pop_front().unwrap_or_else(|| {
            let (number, held) = (got.id, stream.held.len());
            let what = format!("number {number} comes without credit: {held} are not settled");
            self.breach(Breach::Stream, what);
            stream.latest
        });
        // However old its credit is, it comes after what this stream has brought before.
        for band in 0..BANDS {
            asked.first[band] = asked.first[band].max(stream.latest.first[band]);
            asked.passed[band] = asked.passed[band].max(stream.latest.passed[band]);
        }
        let attempts = self.delivered(&mut asked, got);
        self.streams.insert(id, Stream { latest: asked, ..stream });
        attempts
    }

    /// An ack, nack or reject of a stream's delivery is about to be sent. The first one gives its credit back.
    pub fn crediting(&mut self, id: StreamId, receipt: &str) {
        let Some(mut stream) = self.streams.remove(&id) else { return };
        if stream.held.remove(receipt) {
            stream.credit.push_back(self.asking(stream.latest.queue, self.now_ms));
        }
        self.streams.insert(id, stream);
    }

    /// A stream is about to be asked to end.
    pub fn ending(&mut self, id: StreamId) {
        self.streams.entry(id).and_modify(|stream| stream.ending = true);
    }

    /// A stream was refused, or its request was never sent.
    pub fn not_opened(&mut self, id: StreamId) {
        self.streams.remove(&id);
    }

    /// A stream has ended or was cut off. `requested` is what its last line says.
    pub fn ended(&mut self, id: StreamId, requested: bool) {
        let Some(stream) = self.streams.remove(&id) else { return };
        if requested && !stream.ending {
            self.breach(Breach::Stream, "a stream ends as requested, and nobody asked");
        }
        self.may_undo(&stream.credit);
    }

    /// Streams that seem open at the end of a run may have their last line on its way.
    pub(super) fn finish_streams(&mut self) {
        let unused: Vec<_> = self.streams.values().map(|stream| stream.credit.clone()).collect();
        unused.iter().for_each(|credit| self.may_undo(credit));
        self.check_undone();
    }
}
