//! The checker: keeps what was confirmed and what was seen, and says where the broker broke a promise.
//!
//! It is told in the order in which its clients learn things, with times of one clock in milliseconds, and takes nothing
//! for a breach that an honest broker could have shown to clients that are slow. What it keeps is 32 bytes a message, taken
//! at the start; one bit for each number given out; and an entry for each lease that a client holds, each stream, and each
//! message that came out of turn.

mod dead;
mod deliver;
mod ids;
mod known;
mod lease;
mod publish;
#[cfg(test)]
mod rule_tests;
mod rules;
mod settle;
mod stream;
#[cfg(test)]
mod stream_tests;
#[cfg(test)]
mod tests;
mod undone;

pub use dead::Letter;
pub use rules::{Rules, Shape};
pub use settle::{Told, Verb};
pub use stream::StreamId;

use ids::Ids;
use known::{CONFIRMED, DELIVERED, Known, PERHAPS, UNKNOWN};
use lease::Lease;
use rules::{BANDS, Emptied};
use std::collections::HashMap;
use std::fmt;
use stream::Stream;
use undone::Undone;

/// So many breaches are told in words; the rest are counted.
const TOLD: usize = 20;
/// How much later than it ends a lease may be taken for running: the broker looks at its clock when it answers.
const GRACE_MS: u64 = 250;

/// A promise that was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Breach {
    /// Q1: confirmed and never delivered, or never to be acknowledged.
    Lost,
    /// Acknowledged, and delivered after it.
    Risen,
    /// Q2: refused, and there all the same.
    RefusedAppears,
    /// Never published, or with other bytes, or in another queue.
    Invented,
    /// Stored twice, or two messages with one number.
    Twice,
    /// An idempotency key answered wrongly.
    Key,
    /// Q5: attempts did not rise.
    Attempts,
    /// Q5: delivered while leased.
    Lease,
    /// Q6: a receipt answered wrongly.
    Settle,
    /// Not in the order of publishing, or not the highest priority first, or not the oldest dropped.
    Order,
    /// Q4: more is stored than a strict limit allows.
    Full,
    /// Delivered before its delay was over.
    Early,
    /// Delivered after its time to live.
    Expired,
    /// Delivered while its queue was paused.
    Paused,
    /// A dead letter that says something wrong, or should not be one.
    Dead,
    /// A stream exceeds its credit, or does not end as it was asked.
    Stream,
}

#[derive(Debug, Default)]
struct Queue {
    rules: Rules,
    ids: Ids,
    /// Of each band, the highest number whose first delivery was got; kept one higher.
    first: [u64; BANDS],
    /// Of each band, when one of a lower band was asked for at last, and got.
    passed: [u64; BANDS],
    /// When the newest message was sent that was dropped as the oldest, as far as is known.
    dropped_ms: u64,
    /// Of each publisher and band, the highest number that it was told; kept one higher.
    told: HashMap<(u32, u8), u64>,
    /// Messages and bytes that it must store.
    stored: (u64, u64),
    /// When its broker was killed, unless it was seen within its limits since.
    back_ms: Option<u64>,
    /// Since when it is paused.
    paused_ms: Option<u64>,
    emptied: Emptied,
    /// None until it has a stream.
    undone: Option<Undone>,
}

/// What was known when messages were asked for.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    queue: u8,
    ms: u64,
    first: [u64; BANDS],
    passed: [u64; BANDS],
    dropped_ms: u64,
}

/// A delivery, as its receiver got it.
#[derive(Clone, Copy, Debug)]
pub struct Got {
    /// Which message it says it is; none if its bytes are nobody's.
    pub slot: Option<u64>,
    /// Its number.
    pub id: u64,
    /// How often it was delivered.
    pub attempts: u32,
    /// How long it is leased.
    pub lease_ms: u64,
    /// When it came.
    pub at_ms: u64,
    /// Its priority.
    pub band: u8,
    /// Where it died, if it says so.
    pub letter: Option<Letter>,
}

impl Got {
    /// Its band's place in lists of all.
    fn place(&self) -> usize {
        usize::from(self.band).min(BANDS - 1)
    }
}

/// Counts of what was seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Publishes confirmed, without those told again.
    pub confirmed: u64,
    /// Publishes refused.
    pub refused: u64,
    /// Publishes without a definite answer.
    pub unknown: u64,
    /// Of those, the ones that were stored.
    pub unknown_stored: u64,
    /// Publishes answered as duplicates.
    pub duplicates: u64,
    /// Deliveries.
    pub delivered: u64,
    /// Of those, the ones after the first.
    pub again: u64,
    /// Answers to receipts: done, already, late, gone.
    pub answers: [u64; 4],
    /// Deliveries read by a slow client after a later one of the same message.
    pub read_late: u64,
    /// The longest time from the end of a lease to the next delivery.
    pub lease_overrun_ms: u64,
    /// Dead messages that arrived in another queue: rejected, out of attempts, expired, dropped.
    pub moved: [u64; 4],
    /// Dead messages that were redriven.
    pub redriven: u64,
    /// Messages that went without being consumed, as their queue's rules allow.
    pub gone: u64,
    /// Streams that were asked for.
    pub streams: u64,
    /// Messages that came out of turn, as the end of a stream allows.
    pub undone: u64,
}

/// See the module.
#[derive(Debug)]
pub struct Checker {
    known: Vec<Known>,
    per_publisher: u64,
    queues: Vec<Queue>,
    leases: HashMap<u64, Lease>,
    streams: HashMap<StreamId, Stream>,
    /// Messages that are stored for certain and not finished.
    open: u64,
    /// Of those, the ones that are perhaps finished, or may go.
    perhaps: u64,
    now_ms: u64,
    seen: Seen,
    breaches: HashMap<Breach, u64>,
    told: Vec<String>,
    is_cluster: bool,
    /// A receive that fails may have given its messages back.
    undoes_receives: bool,
    excused: Vec<Breach>,
}

impl Checker {
    /// For so many publishers with so many messages each, and so many queues (at most 256).
    #[must_use]
    pub fn new(publishers: u64, per_publisher: u64, queues: u8) -> Self {
        let messages = usize::try_from(publishers * per_publisher).unwrap_or(usize::MAX);
        Self {
            known: vec![Known::default(); messages],
            per_publisher,
            queues: (0..queues).map(|_| Queue::default()).collect(),
            leases: HashMap::new(),
            streams: HashMap::new(),
            open: 0,
            perhaps: 0,
            now_ms: 0,
            seen: Seen::default(),
            breaches: HashMap::new(),
            told: Vec::new(),
            is_cluster: false,
            undoes_receives: false,
            excused: Vec::new(),
        }
    }

    /// The broker is a cluster, whose manual allows more than that of a single broker.
    pub fn expect_cluster(&mut self) {
        (self.is_cluster, self.undoes_receives) = (true, true);
    }

    /// Connections are reset while the broker runs, so it gives back what it could not send on them.
    pub fn expect_resets(&mut self) {
        self.undoes_receives = true;
    }

    /// See [`Checker::expect_cluster`].
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    /// The run breaks a condition of this promise, so it is not checked.
    pub fn excuse(&mut self, breach: Breach) {
        self.excused.push(breach);
    }

    /// It is so late now. Whatever is told next was known before.
    pub fn now(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    fn breach(&mut self, breach: Breach, what: impl fmt::Display) {
        if self.excused.contains(&breach) {
            return;
        }
        *self.breaches.entry(breach).or_default() += 1;
        if self.told.len() < TOLD {
            self.told.push(format!("{breach:?}: {what}"));
        }
    }

    /// A breach that was found outside.
    pub fn found(&mut self, breach: Breach, what: impl fmt::Display) {
        self.breach(breach, what);
    }

    fn known(&mut self, slot: u64) -> &mut Known {
        let place = usize::try_from(slot).unwrap_or(usize::MAX);
        debug_assert!(place < self.known.len(), "the lab's own slots are within its count");
        &mut self.known[place]
    }

    /// Counts a message that has become certain, or finished.
    fn recount(&mut self, before: Known, after: Known) {
        let perhaps = |known: Known| known.is_open() && (known.is(PERHAPS) || self.may_go(&known));
        let (then, now) = (u64::from(perhaps(before)), u64::from(perhaps(after)));
        self.perhaps = self.perhaps + now - then;
        self.open = self.open + u64::from(after.is_open()) - u64::from(before.is_open());
        self.count_room(after.queue, before.room(), after.room());
    }

    fn set(&mut self, slot: u64, add: u16, take: u16) {
        let known = self.known(slot);
        let before = *known;
        known.flags = (known.flags | add) & !take;
        let after = *known;
        self.recount(before, after);
    }

    /// Messages that are stored for certain, and not finished for certain.
    #[must_use]
    pub fn open(&self) -> u64 {
        self.open
    }

    /// Of those, the ones that are perhaps finished: an acknowledgement of them had no answer, or they may go without one.
    #[must_use]
    pub fn perhaps(&self) -> u64 {
        self.perhaps
    }

    /// Counts.
    #[must_use]
    pub fn seen(&self) -> Seen {
        self.seen
    }

    /// Bytes that it takes, but for leases and streams.
    #[must_use]
    pub fn memory(&self) -> u64 {
        let known = self.known.len() * size_of::<Known>();
        let ids: usize = self.queues.iter().map(|queue| queue.ids.memory()).sum();
        (known + ids) as u64
    }

    /// The queues were found empty: what is stored for certain must be finished now. To be called once, at the end.
    pub fn finish(&mut self) {
        self.finish_streams();
        let mut gone = vec![(0, 0); self.queues.len()];
        for slot in 0..self.known.len() as u64 {
            let known = *self.known(slot);
            let unseen = known.is(UNKNOWN) && !known.is(CONFIRMED | DELIVERED);
            let may_be_gone = self.may_be_gone(&known);
            let (missing, perhaps) = &mut gone[usize::from(known.queue)];
            if unseen || (known.is_open() && known.is(PERHAPS)) {
                *perhaps += 1;
            } else if known.is_open() && may_be_gone {
                *missing += 1;
                self.seen.gone += 1;
            } else if known.is_open() {
                let said = if known.is(CONFIRMED) { "confirmed" } else { "delivered" };
                let id = known.id().unwrap_or(0);
                self.breach(Breach::Lost, format!("message {slot} (number {id}) was {said}, and is not to be had (attempts {})", known.attempts));
            }
        }
        for (queue, (missing, perhaps)) in (0..).zip(gone) {
            self.check_purged(queue, missing, perhaps);
        }
    }

    /// How many breaches there were.
    #[must_use]
    pub fn breaches(&self) -> u64 {
        self.breaches.values().sum()
    }

    /// How many of one kind.
    #[must_use]
    pub fn count(&self, breach: Breach) -> u64 {
        self.breaches.get(&breach).copied().unwrap_or(0)
    }

    /// Puts figures and breaches into a report.
    pub fn tell(&self, report: &mut crate::report::Report) {
        let seen = self.seen;
        let [done, already, late, gone] = seen.answers;
        report.line(
            "published",
            format!(
                "{} confirmed, {} refused, {} not known ({} of them stored), {} duplicates",
                seen.confirmed, seen.refused, seen.unknown, seen.unknown_stored, seen.duplicates
            ),
        );
        report.line(
            "delivered",
            format!(
                "{}, {} of them again, {} read late",
                seen.delivered, seen.again, seen.read_late
            ),
        );
        report
            .line("receipts", format!("{done} done, {already} already, {late} late, {gone} gone"));
        let [rejected, attempts, expired, dropped] = seen.moved;
        if seen.moved.iter().sum::<u64>() + seen.redriven + seen.gone > 0 {
            report.line(
                "died",
                format!(
                    "{rejected} rejected, {attempts} out of attempts, {expired} expired and {dropped} dropped were moved; {} redriven; {} expired or purged",
                    seen.redriven, seen.gone
                ),
            );
        }
        if seen.streams > 0 {
            report.line("out of turn after a stream's end", seen.undone);
        }
        report.line("longest wait after a lease", format!("{} ms", seen.lease_overrun_ms));
        report.line("perhaps acknowledged", self.perhaps);
        report.line("the checker's memory", crate::stats::Mib(self.memory()));
        if !self.breaches.is_empty() {
            report.line("broken, by kind", format!("{:?}", self.breaches));
        }
        for told in &self.told {
            report.broken(told);
        }
        for _ in self.told.len() as u64..self.breaches() {
            report.broken("more of the checker's");
        }
    }
}
