//! The ready messages that were looked at, by class.
//!
//! The messages of a *class* may go together or not at all. A class is ready, or waits in one line: at a bucket or for its ordering
//! group. A line that is woken gives up only its first class. That class wakes the next one when it is served or stopped elsewhere.

use super::STEPS_MAX;
use super::lines::{Lines, Seat, Stage, Tier};
use super::runs::Runs;
use super::table::Table;
use crate::api::Band;
use crate::event::{BucketId, Place};
use crate::throttle::{Buckets, HANDOFF_US, Label, Mixer};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::hash::{Hash, Hasher};

/// The line of the ready classes.
const READY: u64 = 0;
/// The most lines that are woken for one look at the first class, so that one receive does not pay for a hundred thousand.
const TIMERS_AT_ONCE: usize = 256;
/// The timer of a line that only [`Index::wake_buckets`] wakes.
pub(super) const NEVER: u64 = u64::MAX;
/// Of more buckets with waiting messages, only the fullest are named.
const NAMED_MAX: usize = 16_384;

/// A message that may be delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) place: Place,
    pub(super) stage: Stage,
    pub(super) label: Label,
    /// It is a class by itself, because it came back.
    pub(super) is_single: bool,
}

pub(super) fn mix(of: impl Hash) -> u64 {
    let mut mixer = Mixer::default();
    of.hash(&mut mixer);
    mixer.finish()
}

impl Candidate {
    pub(super) const fn tier(&self) -> Tier {
        Tier::new(self.place.band, self.stage)
    }

    /// An ordering group is one class, whatever its messages draw from. If they differ in that, its label names no bucket. So only
    /// their records tell their buckets for sure.
    pub(super) const fn knows_buckets(&self) -> bool {
        self.label.group == 0
    }

    /// The buckets that its class keeps. A message that expires must be read before it holds its group up, to learn when.
    fn buckets(&self) -> &[u64] {
        if self.label.expires && !self.is_single {
            return &[];
        }
        let all = &self.label.buckets;
        &all[..all.iter().rposition(|hash| *hash != 0).map_or(0, |last| last + 1)]
    }

    fn flow(&self) -> u64 {
        let Label { tenant, flow, .. } = self.label;
        mix((self.tier(), if self.stage == Stage::New { flow ^ tenant } else { 0 }))
    }

    /// What its flow shares with the other flows of its tenant and tier.
    fn tenant(&self) -> Option<(u64, u16)> {
        let Label { tenant, tenant_weight, .. } = self.label;
        let takes_turns = tenant != 0 && self.stage == Stage::New;
        takes_turns.then(|| (mix((self.tier(), tenant)), tenant_weight))
    }

    pub(super) fn class(&self) -> u64 {
        let Label { buckets, group, slot, is_unclassified, .. } = self.label;
        if self.is_single {
            return mix(self.place);
        }
        if group != 0 {
            return mix((group, self.place.band));
        }
        let seed = mix((self.flow(), self.place.band, is_unclassified)) ^ slot;
        buckets.iter().filter(|hash| **hash != 0).fold(seed, |all, hash| mix((all, hash)))
    }
}

/// Why a class cannot go.
#[derive(Clone, Copy, Debug)]
pub(super) struct Obstacle {
    pub(super) line: u64,
    /// 0 for an ordering group or a concurrency key.
    pub(super) throttle: u64,
    /// When the line is woken by itself.
    pub(super) until: Option<u64>,
    /// It waits only for the lender's answer, so it does not count as limited.
    pub(super) is_asked: bool,
}

#[derive(Debug)]
struct Class {
    offsets: Runs,
    band: Band,
    stage: Stage,
    is_single: bool,
    /// The parts of a [`Label`], which would take more memory as a whole.
    buckets: Box<[u64]>,
    group: u64,
    slot: u64,
    flow: u64,
    weight: u16,
    tenant: u64,
    tenant_weight: u16,
    is_unclassified: bool,
    line: u64,
    /// The line whose next class it has to wake.
    woken_from: u64,
    /// So many of its first messages are counted as limited.
    limited: u64,
}

impl Class {
    fn new(of: &Candidate) -> Self {
        let Label { group, flow, weight, tenant, tenant_weight, is_unclassified, .. } = of.label;
        Self {
            offsets: Runs::new(of.place.offset),
            band: of.place.band,
            stage: of.stage,
            is_single: of.is_single,
            buckets: of.buckets().into(),
            group,
            slot: of.label.slot,
            flow,
            weight,
            tenant,
            tenant_weight,
            is_unclassified,
            line: READY,
            woken_from: READY,
            limited: 0,
        }
    }

    fn first(&self) -> Candidate {
        let Self { band, stage, is_single, group, flow, weight, is_unclassified, .. } = *self;
        let Self { tenant, tenant_weight, .. } = *self;
        let mut buckets = Buckets::default();
        buckets[..self.buckets.len()].copy_from_slice(&self.buckets);
        let label = Label {
            buckets,
            group,
            slot: self.slot,
            flow,
            weight,
            tenant,
            tenant_weight,
            is_unclassified,
            expires: false,
        };
        Candidate { place: Place { band, offset: self.offsets.first() }, stage, label, is_single }
    }
}

#[derive(Debug)]
struct Line {
    throttle: u64,
    messages: u64,
    timer: Option<u64>,
}

/// Messages of a band in the index.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BandCount {
    pub(super) all: u64,
    /// Those in ready classes.
    pub(super) hopeful: u64,
}

/// Messages that a throttle holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Held {
    pub(crate) waiting: u64,
    /// Those that began to wait since the last report.
    pub(crate) limited: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    classes: Table<Box<Class>>,
    order: Lines,
    lines: Table<Line>,
    timers: BTreeSet<(u64, u64)>,
    /// Timers that are all due, since any bucket may have room. None of the sets is empty.
    called: Vec<BTreeSet<(u64, u64)>>,
    /// The lines that timers have woken since the scheduler's last break.
    pub(super) woken: usize,
    bands: BTreeMap<Band, BandCount>,
    held: BTreeMap<u64, Held>,
    unclassified: u64,
    offset_bytes: usize,
}

impl Index {
    pub(super) fn add(&mut self, one: &Candidate) {
        let id = one.class();
        let class = match self.classes.get_mut(id) {
            Some(_) if one.is_single => return,
            Some(class) => {
                if !one.knows_buckets() && *class.buckets != *one.buckets() {
                    class.buckets = Box::default();
                }
                self.offset_bytes -= class.offsets.bytes();
                class.offsets.push(one.place.offset);
                self.offset_bytes += class.offsets.bytes();
                class
            }
            None => {
                self.order.join(one.flow(), one.tier(), one.label.weight, one.tenant());
                self.order.push(Seat {
                    line: READY,
                    flow: one.flow(),
                    first: one.place.offset,
                    class: id,
                });
                self.classes.get_or_insert_with(id, || Box::new(Class::new(one)))
            }
        };
        self.unclassified += u64::from(class.is_unclassified);
        let band = self.bands.entry(class.band).or_default();
        band.all += 1;
        let Some(line) = self.lines.get_mut(class.line) else {
            band.hopeful += 1;
            return;
        };
        let held = self.held.entry(line.throttle).or_default();
        line.messages += 1;
        class.limited += 1;
        held.waiting += 1;
        held.limited += 1;
    }

    /// Older messages of its class are here.
    pub(super) fn has_class(&self, of: &Candidate) -> bool {
        self.classes.contains_key(of.class())
    }

    /// The messages of its class that are here.
    pub(super) fn class_len(&self, of: &Candidate) -> u64 {
        self.classes.get(of.class()).map_or(0, |class| class.offsets.len())
    }

    pub(super) fn has_single(&self, place: Place) -> bool {
        self.classes.contains_key(mix(place))
    }

    /// The first message of the first ready class. [`Self::pop`] and [`Self::park`] are about this one.
    pub(super) fn first(&mut self, now: u64) -> Option<Candidate> {
        for _ in 0..TIMERS_AT_ONCE.min(STEPS_MAX - self.woken) {
            let Some(&(_, line)) = self.timers.first().filter(|(at, _)| *at <= now) else { break };
            self.woken += 1;
            self.wake(line);
        }
        Some(self.classes.get(self.order.first(READY)?.class)?.first())
    }

    /// Wakes a class that waits at a bucket of the first one, and goes before it. Says whether there was one. A bucket can have
    /// room before its line has heard of that.
    pub(super) fn wake_earlier(&mut self, first: &Candidate) -> bool {
        let mut lines = first.buckets().iter().filter(|hash| self.lines.contains_key(**hash));
        let earlier = lines.find(|line| self.order.goes_before(**line, READY)).copied();
        earlier.map(|line| self.wake(line)).is_some()
    }

    /// Removes the first message. If it `is_served`, its flow has had a turn.
    pub(super) fn pop(&mut self, is_served: bool) {
        let Some(seat) = self.order.first(READY) else { return };
        let Some(class) = self.classes.get_mut(seat.class) else { return };
        if class.offsets.len() == 1 {
            self.order.pop(READY);
        }
        if is_served {
            self.order.serve(seat.flow);
        }
        let band = self.bands.entry(class.band).or_default();
        band.all -= 1;
        band.hopeful -= 1;
        self.unclassified -= u64::from(class.is_unclassified);
        self.offset_bytes -= class.offsets.bytes();
        class.offsets.pop();
        class.limited = class.limited.saturating_sub(1);
        let woken_from = std::mem::replace(&mut class.woken_from, READY);
        if class.offsets.len() > 0 {
            self.offset_bytes += class.offsets.bytes();
            self.order.advance(seat, class.offsets.first());
        } else {
            self.classes.remove(seat.class);
            self.order.leave(seat.flow);
        }
        if !planted!("baton_dropped") {
            self.wake(woken_from);
        }
    }

    /// The first class waits.
    pub(super) fn park(&mut self, at: Obstacle) {
        let Some(seat) = self.order.pop(READY) else { return };
        let Some(class) = self.classes.get_mut(seat.class) else { return };
        let len = class.offsets.len();
        self.bands.entry(class.band).or_default().hopeful -= len;
        let held = self.held.entry(at.throttle).or_default();
        held.waiting += len;
        if !at.is_asked {
            held.limited += len - std::mem::replace(&mut class.limited, len);
        }
        let line = self.lines.get_or_insert_with(at.line, || Line {
            throttle: at.throttle,
            messages: 0,
            timer: None,
        });
        line.messages += len;
        if let Some(old) = std::mem::replace(&mut line.timer, at.until) {
            self.timers.remove(&(old, at.line));
        }
        self.timers.extend(at.until.map(|until| (until, at.line)));
        class.line = at.line;
        self.order.push(Seat { line: at.line, ..seat });
        let woken_from = std::mem::replace(&mut class.woken_from, READY);
        if woken_from != at.line {
            self.wake(woken_from);
        }
    }

    /// The first class of a line is ready again.
    pub(super) fn wake(&mut self, id: u64) {
        let Some(line) = self.lines.get_mut(id) else { return };
        if let Some(at) = line.timer.take() {
            self.timers.remove(&(at, id));
        }
        let Some(seat) = self.order.pop(id) else { return };
        let Some(class) = self.classes.get_mut(seat.class) else { return };
        let len = class.offsets.len();
        (class.line, class.woken_from) = (READY, id);
        self.order.push(Seat { line: READY, ..seat });
        self.bands.entry(class.band).or_default().hopeful += len;
        self.held.entry(line.throttle).or_default().waiting -= len;
        line.messages -= len;
        if line.messages == 0 {
            self.lines.remove(id);
        }
        if planted!("all_woken") {
            self.wake(id);
        }
    }

    /// Goes on waking the lines of all buckets. That begins anew if `any` may have room.
    pub(super) fn wake_buckets(&mut self, any: bool) {
        if any && !self.timers.is_empty() {
            self.called.push(std::mem::take(&mut self.timers));
        }
        while self.woken < STEPS_MAX
            && let Some((at, id)) = self.called.last_mut().and_then(BTreeSet::pop_first)
        {
            self.woken += 1;
            self.called.pop_if(|rest| rest.is_empty());
            if self.lines.get(id).is_some_and(|line| line.timer == Some(at)) {
                self.wake(id);
            }
        }
    }

    /// When a bucket may have room.
    pub(crate) fn next_timer(&self, now: u64) -> Option<u64> {
        if !self.called.is_empty() {
            return Some(now);
        }
        let (first, last) = (self.timers.first()?.0, self.timers.last()?.0);
        Some(if last == NEVER { first.min(now + HANDOFF_US) } else { first })
    }

    /// The first message of each class, and how many the class has.
    pub(super) fn classes(&self) -> impl Iterator<Item = (Candidate, u64)> {
        self.classes.iter().map(|(_, class)| (class.first(), class.offsets.len()))
    }

    /// How many classes it has.
    pub(super) const fn len(&self) -> usize {
        self.classes.len()
    }

    pub(super) fn band(&self, band: Band) -> BandCount {
        self.bands.get(&band).copied().unwrap_or_default()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.classes.len() == 0
    }

    pub(crate) const fn unclassified(&self) -> u64 {
        self.unclassified
    }

    /// Messages that wait at any bucket.
    pub(crate) fn throttled(&self) -> u64 {
        self.held.range(1..).map(|(_, held)| held.waiting).sum()
    }

    pub(crate) fn report(&mut self, throttle: u64) -> Held {
        let held = self.held.entry(throttle).or_default();
        Held { waiting: held.waiting, limited: std::mem::take(&mut held.limited) }
    }

    pub(crate) fn waiting_at(&self, bucket: BucketId) -> u64 {
        self.lines.get(bucket.hash).map_or(0, |line| line.messages)
    }

    pub(crate) fn waiting_in_all(&self, throttle: u64) -> u64 {
        self.held.get(&throttle).map_or(0, |held| held.waiting)
    }

    /// For the buckets of a throttle at which the most messages wait: the hash, and how many.
    pub(crate) fn waiting_for(&self, throttle: u64) -> Vec<(u64, u64)> {
        let mut fullest = BinaryHeap::new();
        for (id, line) in self.lines.iter().filter(|(_, line)| line.throttle == throttle) {
            let one = (Reverse(line.messages), *id);
            if fullest.len() < NAMED_MAX {
                fullest.push(one);
            } else if let Some(mut least) = fullest.peek_mut().filter(|least| one < **least) {
                *least = one;
            }
        }
        fullest.into_iter().map(|(Reverse(messages), id)| (id, messages)).collect()
    }

    /// The first message that waits at a bucket.
    pub(crate) fn first_at(&mut self, hash: u64) -> Option<Place> {
        Some(self.classes.get(self.order.first(hash)?.class)?.first().place)
    }

    /// About what it takes.
    pub(crate) fn bytes(&self) -> usize {
        /// Its place in the table, its buckets, and what the allocator adds.
        const BESIDE_CLASS: usize = 72;
        let lines = self.lines.len() * size_of::<(u64, Line, (u64, u64))>() * 3 / 2;
        self.classes.len() * (size_of::<Class>() + BESIDE_CLASS)
            + self.offset_bytes
            + lines
            + self.order.bytes()
    }
}
