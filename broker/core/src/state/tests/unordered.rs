//! Messages that are not delivered in the order of their log, against a plain list of them.

use super::bench::{Bench, QUEUE, SIZE, audit, id, seq_at};
use crate::api::{Band, Counts, Turn, Verb};
use crate::event::{DeadReason, DeliveredItem, DeliveryId, End, Entry, Event, Place};
use crate::state::{Frame, NEVER, Shard, Waiting};
use plimsoll::Offset;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::BTreeSet;

const LATER: Band = Band::DEFAULT.by(Turn::Due);

fn place(offset: u64) -> Place {
    Place { band: LATER, offset: Offset(offset) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Is {
    Waiting,
    /// Its record was read: it has an entry.
    Promoted,
    Leased,
    Done,
}

struct World {
    bench: Bench,
    /// Of each offset, when it is due, and how it is.
    all: Vec<(u64, Is)>,
    unreadable: Vec<u64>,
    /// What is in the side log. Its own log may have lost it.
    relocated: BTreeSet<u64>,
    /// Where the side log ends.
    side: u64,
}

#[derive(Clone, Debug)]
enum Command {
    Publish(Vec<u64>),
    Pass(u64),
    Promote(usize),
    /// The oldest, whosoever turn it is.
    PromoteOldest(usize),
    /// Waiting ones leave without a turn.
    Remove(Index),
    Deliver(usize),
    Finish(Index),
    Defer(Vec<Index>),
    /// The first so many that have an entry are copied to the side log.
    Relocate(usize),
    Lose(Index),
    Purge,
    Snapshot,
    Restart(bool),
}

impl World {
    fn publish(&mut self, delays: &[u64]) {
        self.bench.publish(LATER, delays.len() as u64);
        for delay in delays {
            let (at, due) = (self.all.len() as u64, self.bench.frame.now_ms + delay);
            self.bench.queue_mut().wait(place(at), due, SIZE);
            self.all.push((due, Is::Waiting));
        }
    }

    fn run(&mut self, command: Command) {
        match command {
            Command::Publish(delays) => self.publish(&delays),
            Command::Pass(ms) => {
                self.bench.pass(ms);
                let now = self.bench.frame.now_ms;
                self.bench.queue_mut().wake(now, usize::MAX);
            }
            Command::Promote(max) => {
                let due = self.bench.queue().due(LATER, max);
                self.promote(due);
            }
            Command::PromoteOldest(max) => {
                let oldest = self.bench.queue().oldest_ready(LATER, max);
                self.promote(oldest);
            }
            Command::Remove(which) => {
                let waiting = self.offsets(Is::Waiting).into_iter().map(place);
                let waiting = waiting.filter(|at| !self.bench.queue().was_taken(*at));
                let waiting: Vec<_> = waiting.collect();
                if !waiting.is_empty() {
                    let at = waiting[which.index(waiting.len())];
                    let id = DeliveryId { attempt: 0, ..id(LATER, at.offset.0, 1) };
                    self.bench.apply(Event::Removed {
                        queue: QUEUE,
                        at_ms: 5,
                        reason: DeadReason::Dropped,
                        keep: false,
                        next_seq: self.bench.queue().next_seq(),
                        items: vec![DeliveredItem { id, bytes: SIZE }],
                    });
                    self.at(at).1 = Is::Done;
                }
            }
            Command::Deliver(max) => {
                for id in self.bench.take(max) {
                    assert_eq!(self.at(id.place).1, Is::Promoted);
                    self.at(id.place).1 = Is::Leased;
                }
            }
            Command::Finish(which) => {
                let leased = self.offsets(Is::Leased);
                if !leased.is_empty() {
                    let at = place(leased[which.index(leased.len())]);
                    self.bench.settle(Verb::Ack, self.last(at));
                    self.at(at).1 = Is::Done;
                }
            }
            Command::Defer(which) => {
                let waiting = self.offsets(Is::Waiting);
                let which = which.iter().filter(|_| !waiting.is_empty());
                let items = which.map(|which| {
                    let at = waiting[which.index(waiting.len())];
                    let left = self.all[usize::try_from(at).unwrap()].0;
                    let left = left.saturating_sub(self.bench.frame.now_ms);
                    let id = DeliveryId { attempt: 0, ..id(LATER, at, 1) };
                    (DeliveredItem { id, bytes: SIZE }, u32::try_from(left).unwrap())
                });
                let (at, items) = (self.bench.at(), items.collect());
                let next_seq = self.bench.queue().next_seq();
                self.bench.apply(Event::PutOff { queue: QUEUE, at, next_seq, items });
                let now = self.bench.frame.now_ms;
                self.bench.queue_mut().wake(now, usize::MAX);
            }
            Command::Relocate(count) => {
                let items: Vec<_> =
                    self.bench.queue().kept(LATER).take(count).map(|one| one.id).collect();
                let (first, at) = (Offset(self.side), self.bench.at());
                self.side += items.len() as u64;
                self.relocated.extend(items.iter().map(|id| id.place.offset.0));
                let queue = self.bench.queue();
                for event in queue.plan_relocation(QUEUE, at, first, items) {
                    self.bench.apply(event);
                }
            }
            Command::Lose(which) => {
                // A record is read when its turn comes.
                let due = self.bench.queue().due(LATER, 1);
                if !due.is_empty() {
                    let at = due[which.index(due.len())];
                    self.bench.queue_mut().pass(at);
                    self.at(at).1 = Is::Done;
                    self.unreadable.push(at.offset.0);
                }
            }
            Command::Purge => {
                self.bench.purge(false);
                let left = |(_, is): &&mut (u64, Is)| *is != Is::Leased;
                self.all.iter_mut().filter(left).for_each(|one| one.1 = Is::Done);
            }
            Command::Snapshot => self.bench.log = Entry::snapshot(self.bench.shard.snapshot()),
            Command::Restart(same_boot) => self.restart(same_boot),
        }
    }

    fn promote(&mut self, places: Vec<Place>) {
        for at in places {
            assert!(self.bench.queue_mut().promote(seq_at(at), at, SIZE, NEVER));
            assert!(!self.bench.queue_mut().promote(seq_at(at), at, SIZE, NEVER), "twice");
            self.at(at).1 = Is::Promoted;
        }
    }

    /// As a load does it: what waits is read from the log again.
    fn restart(&mut self, same_boot: bool) {
        let was = self.bench.frame;
        let frame = if same_boot { was } else { Frame { boot: was.boot + 1, now_ms: 5, ..was } };
        for one in &mut self.all {
            one.0 = (one.0 + frame.now_ms).saturating_sub(was.now_ms);
        }
        self.bench.restart(frame);
        let from = self.bench.queue().cursor(LATER).0;
        let lost = |at: &u64| self.unreadable.contains(at) || self.relocated.contains(at);
        let all = (from..self.all.len() as u64).filter(|at| !lost(at));
        let wait = |at| Waiting::new(Offset(at), self.all[usize::try_from(at).unwrap()].0, SIZE);
        let found = all.map(wait).collect();
        self.bench.queue_mut().restore_waiting(LATER, found);
        self.bench.queue_mut().wake(frame.now_ms, usize::MAX);
        // What was read is in memory only, unless a snapshot had it.
        for offset in self.offsets(Is::Promoted) {
            if !self.bench.queue().was_taken(place(offset)) {
                self.at(place(offset)).1 = Is::Waiting;
            }
        }
    }

    fn at(&mut self, at: Place) -> &mut (u64, Is) {
        &mut self.all[usize::try_from(at.offset.0).unwrap()]
    }

    fn last(&self, at: Place) -> DeliveryId {
        self.bench.queue().last_delivery(at).unwrap()
    }

    fn offsets(&self, want: Is) -> Vec<u64> {
        let all = (0..).zip(&self.all);
        all.filter(|(_, (_, is))| *is == want).map(|(at, _)| at).collect()
    }

    fn check(&mut self) {
        audit(&self.bench.shard);
        let now = self.bench.frame.now_ms;
        // One that was deferred has an entry when it is ready, without having been read.
        for offset in self.offsets(Is::Waiting) {
            let taken = self.bench.queue().was_taken(place(offset));
            if taken && self.all[usize::try_from(offset).unwrap()].0 <= now {
                self.at(place(offset)).1 = Is::Promoted;
            }
        }
        let count = |which: &dyn Fn(&(u64, Is)) -> bool| {
            self.all.iter().filter(|one| which(one)).count() as u64
        };
        let want = Counts {
            ready: count(&|(due, is)| *is == Is::Promoted || (*is == Is::Waiting && *due <= now)),
            in_flight: count(&|(_, is)| *is == Is::Leased),
            delayed: count(&|(due, is)| *is == Is::Waiting && *due > now),
            ..Counts::default()
        };
        let queue = self.bench.queue();
        assert_eq!(queue.counts(), want);
        let keeps =
            |(at, (_, is)): (u64, &(u64, Is))| *is != Is::Done && !self.relocated.contains(&at);
        let first = (0..).zip(&self.all).position(keeps).unwrap_or(self.all.len());
        assert_eq!(queue.floor(LATER), Offset(first as u64), "what may be freed");
        if self.unreadable.is_empty() {
            assert_eq!(queue.bytes(), want.stored() * u64::from(SIZE));
        }
        let held = want.in_flight + want.delayed;
        assert_eq!(queue.held_bytes(), held * u64::from(SIZE), "what cannot give way");
        let next = self.all.iter().filter(|(due, is)| *is == Is::Waiting && *due > now);
        if let Some(next) = next.map(|(due, _)| *due).min() {
            assert!(queue.next_due().is_some_and(|at| at <= next), "nobody would wake up for it");
        }
    }
}

fn commands() -> impl Strategy<Value = Command> {
    prop_oneof![
        6 => vec(1..2_000u64, 1..12).prop_map(Command::Publish),
        6 => (0..1_000u64).prop_map(Command::Pass),
        6 => (1..6usize).prop_map(Command::Promote),
        3 => (1..6usize).prop_map(Command::PromoteOldest),
        1 => any::<Index>().prop_map(Command::Remove),
        6 => (1..6usize).prop_map(Command::Deliver),
        6 => any::<Index>().prop_map(Command::Finish),
        2 => vec(any::<Index>(), 1..4).prop_map(Command::Defer),
        3 => (1..6usize).prop_map(Command::Relocate),
        1 => any::<Index>().prop_map(Command::Lose),
        1 => Just(Command::Purge),
        2 => Just(Command::Snapshot),
        3 => any::<bool>().prop_map(Command::Restart),
    ]
}

proptest! {
    #[test]
    fn q1_q4_q5_what_waits_for_its_time_is_a_plain_list(commands in vec(commands(), 1..60)) {
        let (bench, all, unreadable) = (Bench::new(), Vec::new(), Vec::new());
        let mut world = World { bench, all, unreadable, relocated: BTreeSet::new(), side: 0 };
        for command in commands {
            world.run(command);
            world.check();
        }
    }
}

/// Version 0.1 wrote only where the copies are: a start looked for these messages in files that were gone.
#[test]
fn q1_what_only_the_event_of_its_copy_names_is_found_in_the_side_log() {
    let mut bench = Bench::new();
    bench.publish(LATER, 6);
    (0..6).for_each(|at| bench.queue_mut().wait(place(at), 0, SIZE));
    bench.queue_mut().wake(1, usize::MAX);
    (0..6).for_each(|at| {
        assert!(bench.queue_mut().promote(seq_at(place(at)), place(at), SIZE, NEVER))
    });
    let items = (0..5).map(|at| DeliveryId { attempt: 0, ..id(LATER, at, 1) }).collect();
    bench.apply(Event::SetAside { queue: QUEUE, first: Offset(70), items });
    let taken = bench.take(3);
    bench.settle(Verb::Ack, taken[0]);
    for head in [0, 4, 6] {
        bench.restart(bench.frame);
        let mut queue = bench.queue_mut();
        let unnamed = queue.take_unnamed(LATER, Offset(head));
        let copies = unnamed.iter().map(|one| (one.place.offset.0, one.seq, one.at.0));
        let want = (1..head.min(5)).map(|at| (at, seq_at(place(at)), 70 + at));
        assert_eq!(
            copies.collect::<Vec<_>>(),
            want.collect::<Vec<_>>(),
            "what its own log holds is read there"
        );
        unnamed.into_iter().for_each(|one| queue.restore_relocated(one, SIZE));
        assert!(queue.take_unnamed(LATER, Offset(head)).is_empty());
        drop(queue);
        audit(&bench.shard);
        assert_eq!(bench.counts().in_flight, 2);
        let kept: Vec<_> = bench.queue().kept_relocated().map(|one| one.at.0).collect();
        assert_eq!(kept, (71..70 + head.clamp(1, 5)).collect::<Vec<_>>());
    }
}

/// Many that wait have no entries, and a snapshot does not grow with them.
#[test]
#[ignore = "second tier"]
fn q4_a_million_that_wait_cost_sixteen_bytes_each() {
    let count = 1_000_000;
    let mut bench = Bench::new();
    bench.publish(LATER, count);
    for at in 0..count {
        bench.queue_mut().wait(place(at), 1 << 40, SIZE);
    }
    assert_eq!((bench.counts().delayed, bench.queue().tracked.len()), (count, 0));
    assert!(bench.shard.snapshot()[0].len() < 60);
    // Those that were taken before all others: a bit each, in memory and on the disk.
    for at in (1..count).filter(|at| at % 2 == 1) {
        bench.queue_mut().pass(place(at));
    }
    let bytes: usize = bench.shard.snapshot().iter().map(Vec::len).sum();
    assert!(bytes < 150_000, "{bytes} bytes");
    let restored = Shard::restore(&bench.shard.snapshot(), &bench.frame).unwrap();
    assert!(restored.queue(QUEUE).unwrap().was_taken(place(count - 1)));
}

#[test]
fn keys_and_those_without_one_take_turns() {
    let (plain, keyed) = (Band::DEFAULT, Band::DEFAULT.by(Turn::Key));
    let mut bench = Bench::with(10);
    bench.publish(keyed, 10);
    assert_eq!(bench.counts().ready, 20);
    for offset in [7, 3, 9] {
        let at = Place { band: keyed, offset: Offset(offset) };
        assert!(bench.queue_mut().promote(seq_at(at), at, SIZE, NEVER));
    }
    let order: Vec<_> = (0..4).map(|_| bench.take(1)[0].place).collect();
    let at = |band, offset| Place { band, offset: Offset(offset) };
    // Those with keys in the order of their turns, and not of their log.
    assert_eq!(order, [at(keyed, 7), at(plain, 0), at(keyed, 3), at(plain, 1)]);
    assert_eq!(bench.queue().floor(keyed), Offset(0), "what was not delivered stays");
    let first = bench.take(1)[0];
    bench.end(first, End::Nacked);
    assert_eq!(bench.planned(1)[0].place, first.place, "what comes again comes first");
}

/// Of two publishes on their way the later one may be heard of first. What a purge then took stood among those that are due for
/// ever, and was read again and again.
#[test]
fn q8_what_a_purge_took_before_it_was_heard_of_is_never_due() {
    let mut bench = Bench::new();
    bench.publish(LATER, 2);
    bench.purge(false);
    bench.queue_mut().wait(place(0), 1, SIZE);
    bench.pass(10);
    let now = bench.frame.now_ms;
    assert_eq!(bench.queue_mut().wake(now, 9), 0);
    assert!(bench.queue().due(LATER, 9).is_empty() && bench.queue().held_bytes() == 0);
}
