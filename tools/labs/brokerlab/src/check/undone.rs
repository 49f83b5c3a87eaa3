//! First deliveries that come out of turn.
//!
//! A stream that ends may have been assigned messages that it never sent. They come again with no attempt counted. Meanwhile they were in
//! flight: others overtook them, and purges and drops spared them. A client may see that before the stream's end, so it is judged last.
//! In a cluster, a receive that fails does the same: its node gives back what it has not passed on. So does a single broker
//! whose connection is reset.

use super::{Asked, Breach, Checker};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

/// Of a queue that has had streams, or is in a cluster.
#[derive(Debug, Default)]
pub(super) struct Undone {
    unused: Vec<Unused>,
    /// By message.
    late: BTreeMap<u64, Late>,
}

/// Credit that a stream had left at its end.
#[derive(Debug)]
struct Unused {
    credit: usize,
    during_ms: RangeInclusive<u64>,
}

/// A breach, unless a delivery of its message was undone.
#[derive(Debug)]
struct Late {
    breach: Breach,
    what: String,
    /// From its publish to its delivery.
    during_ms: RangeInclusive<u64>,
}

impl Unused {
    fn explains(&self, late: &Late) -> bool {
        self.during_ms.start() <= late.during_ms.end()
            && late.during_ms.start() <= self.during_ms.end()
    }
}

impl Checker {
    /// A message comes for the first time, and should have been delivered or removed earlier.
    pub(super) fn out_of_turn(&mut self, queue: u8, slot: u64, breach: Breach, what: String) {
        let during_ms = u64::from(self.known(slot).sent_ms)..=self.now_ms;
        let queue = &mut self.queues[usize::from(queue)];
        if self.undoes_receives {
            queue.undone.get_or_insert_default();
        }
        // A deletion does not spare what is in flight.
        match queue.undone.as_mut().filter(|_| !queue.rules.reborn) {
            Some(undone) => drop(undone.late.insert(slot, Late { breach, what, during_ms })),
            None => self.breach(breach, what),
        }
    }

    /// A stream ends now with this credit left.
    pub(super) fn may_undo(&mut self, credit: &VecDeque<Asked>) {
        let Some(oldest) = credit.front() else { return };
        let undone = self.queues[usize::from(oldest.queue)].undone.get_or_insert_default();
        undone.unused.push(Unused { credit: credit.len(), during_ms: oldest.ms..=self.now_ms });
    }

    /// A receive of up to `max` messages was sent, and has failed.
    pub fn receive_failed(&mut self, asked: Asked, max: usize) {
        if self.undoes_receives {
            self.may_undo(&vec![asked; max].into());
        }
    }

    /// Each message out of turn needs a stream that may have held it, and these streams need enough credit for all.
    pub(super) fn check_undone(&mut self) {
        let all: Vec<_> = self.queues.iter_mut().filter_map(|queue| queue.undone.take()).collect();
        for Undone { mut unused, late } in all {
            unused.retain(|unused| late.values().any(|late| unused.explains(late)));
            let mut credit: usize = unused.iter().map(|unused| unused.credit).sum();
            for late in late.into_values() {
                if credit > 0 && unused.iter().any(|unused| unused.explains(&late)) {
                    credit -= 1;
                    self.seen.undone += 1;
                } else {
                    self.breach(late.breach, late.what);
                }
            }
        }
    }
}
