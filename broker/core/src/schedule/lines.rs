//! The order of classes, among those that are ready and at each bucket: by tier, then by turns between flows, then by offset.
//!
//! A *flow* is all messages of one tier with one tenant and fairness key. Flows take turns by self-clocked fair queueing: each delivery moves
//! the flow's tag ahead by the inverse of its weight, and the lowest tag is next. The flows of a tenant divide its weight, so
//! more keys give it no more turns.

use super::table::Table;
use crate::api::Band;
use crate::throttle::ByHash;
use plimsoll::Offset;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How far a delivery of weight 1 moves a tag. All weights up to 16 divide it.
const TURN: u64 = 720_720;

/// What goes first within a priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Stage {
    Again,
    Due,
    New,
}

/// Priority and stage. The lowest tier goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Tier(Reverse<u8>, Stage);

impl Tier {
    /// Before that of any message.
    pub(super) const FIRST: Self = Self(Reverse(u8::MAX), Stage::Again);

    pub(super) const fn new(band: Band, stage: Stage) -> Self {
        Self(Reverse(band.priority()), stage)
    }

    pub(super) const fn stage(self) -> Stage {
        self.1
    }

    /// Only new messages take turns, and each priority does so by itself.
    fn clock(self) -> Option<u8> {
        (self.1 == Stage::New).then_some(self.0.0)
    }
}

#[derive(Debug)]
struct Flow {
    tier: Tier,
    tag: u64,
    classes: u32,
    weight: u16,
    /// Its tenant, and the weight of that.
    tenant: Option<(u64, u16)>,
}

impl Flow {
    /// How far a delivery moves its tag.
    fn step(&self, tenants: &ByHash<u64>) -> u64 {
        let (all, weight) = self.tenant.map_or((1, 1), |(tenant, weight)| {
            (tenants.get(&tenant).copied().unwrap_or(1), u64::from(weight.max(1)))
        });
        TURN * all / (u64::from(self.weight) * weight)
    }
}

/// A flow in a line. Its tag is old if the flow was served from another line meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    line: u64,
    tier: Tier,
    tag: u64,
    oldest: Offset,
    flow: u64,
}

/// A class in a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Seat {
    pub(super) line: u64,
    pub(super) flow: u64,
    pub(super) first: Offset,
    pub(super) class: u64,
}

/// All lines share two ordered sets, because most have only one class.
#[derive(Debug, Default)]
pub(super) struct Lines {
    flows: Table<Flow>,
    /// For each tenant the sum of the weights of its flows.
    tenants: ByHash<u64>,
    turns: BTreeSet<Turn>,
    seats: BTreeSet<Seat>,
    /// For each priority the highest tag that was served.
    clocks: BTreeMap<u8, u64>,
}

impl Lines {
    /// A flow has one more class.
    pub(super) fn join(&mut self, flow: u64, tier: Tier, weight: u16, tenant: Option<(u64, u16)>) {
        let new = || {
            let new = Flow { tier, tag: 0, classes: 0, weight: weight.max(1), tenant };
            if let Some((tenant, _)) = tenant {
                *self.tenants.entry(tenant).or_default() += u64::from(new.weight);
            }
            let tag = tier
                .clock()
                .map_or(0, |clock| self.clocks.get(&clock).unwrap_or(&0) + new.step(&self.tenants));
            Flow { tag, ..new }
        };
        self.flows.get_or_insert_with(flow, new).classes += 1;
    }

    /// A flow has one class less, which is in no line.
    pub(super) fn leave(&mut self, flow: u64) {
        let Some(of) = self.flows.get_mut(flow) else { return };
        of.classes -= 1;
        if of.classes > 0 {
            return;
        }
        if let Some((tenant, _)) = of.tenant
            && let Some(all) = self.tenants.get_mut(&tenant)
        {
            *all -= u64::from(of.weight);
            if *all == 0 {
                self.tenants.remove(&tenant);
            }
        }
        self.flows.remove(flow);
    }

    /// A flow has had its turn.
    pub(super) fn serve(&mut self, flow: u64) {
        // A single flow takes turns with nobody.
        if self.flows.len() > 1
            && let Some(of) = self.flows.get_mut(flow)
            && let Some(clock) = of.tier.clock()
        {
            let clock = self.clocks.entry(clock).or_default();
            *clock = of.tag.max(*clock);
            of.tag = *clock + of.step(&self.tenants);
        }
    }

    fn seat(&self, line: u64, flow: u64) -> Option<Seat> {
        let next = self.seats.range(Seat { line, flow, ..Seat::default() }..).next();
        next.filter(|seat| (seat.line, seat.flow) == (line, flow)).copied()
    }

    pub(super) fn push(&mut self, seat: Seat) {
        let Seat { line, flow, first, .. } = seat;
        if let (None, Some(of)) = (self.seat(line, flow), self.flows.get(flow)) {
            self.turns.insert(Turn { line, tier: of.tier, tag: of.tag, oldest: first, flow });
        }
        self.seats.insert(seat);
    }

    fn next(&mut self, line: u64) -> Option<(Turn, Seat)> {
        let from = Turn { line, tier: Tier::FIRST, tag: 0, oldest: Offset(0), flow: 0 };
        loop {
            let turn = *self.turns.range(from..).next().filter(|turn| turn.line == line)?;
            let (tag, seat) = (self.flows.get(turn.flow)?.tag, self.seat(line, turn.flow)?);
            if tag == turn.tag {
                return Some((turn, seat));
            }
            self.turns.remove(&turn);
            self.turns.insert(Turn { tag, oldest: seat.first, ..turn });
        }
    }

    pub(super) fn first(&mut self, line: u64) -> Option<Seat> {
        self.next(line).map(|(_, seat)| seat)
    }

    /// Whether the first class of a line would go before that of another.
    pub(super) fn goes_before(&mut self, line: u64, other: u64) -> bool {
        let mut rank = |line| self.next(line).map(|(turn, seat)| (turn.tier, turn.tag, seat.first));
        rank(line).is_some_and(|first| rank(other).is_none_or(|second| first < second))
    }

    pub(super) fn pop(&mut self, line: u64) -> Option<Seat> {
        let (turn, seat) = self.next(line)?;
        self.seats.remove(&seat);
        if self.seat(line, seat.flow).is_none() {
            self.turns.remove(&turn);
        }
        Some(seat)
    }

    /// The first class of a line has another first message. Its flow stays in the line.
    pub(super) fn advance(&mut self, seat: Seat, first: Offset) {
        self.seats.remove(&seat);
        self.seats.insert(Seat { first, ..seat });
    }

    /// About what it takes. Nodes and tables are two thirds full on average.
    pub(super) fn bytes(&self) -> usize {
        let sets = self.turns.len() * size_of::<Turn>() + self.seats.len() * size_of::<Seat>();
        (sets + self.flows.len() * size_of::<(u64, Flow)>()) * 3 / 2
    }
}
