//! Messages that are not taken in the order of their band's log: some wait for their time, some take turns by key, some are
//! cancelled or move to another queue.
//!
//! Nothing is kept of one that waits but when it is due, 16 bytes, and a bit for one that was taken before those in front of
//! it. When its turn comes its record is read, and it has an entry from then on, as a message that is ready again.

use super::offsets::Offsets;
use super::queue::{BandState, Queue, places};
use super::tracked::{State, Tracked};
use crate::api::{Band, Seq, Turn};
use crate::event::{DeliveredItem, DeliveryId, Place};
use plimsoll::Offset;
use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

/// A message that waits for its time: when that is, in the boot clock's milliseconds, where it is, and its size. Ordered by these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiting {
    /// The time, above the highest bits of the offset.
    high: u64,
    /// The rest of the offset above the size, which no message's exceeds.
    place: u64,
}

const SIZE_BITS: u32 = 26;
/// So an offset has 44 bits in all.
const HIGH_BITS: u32 = 6;
/// The time of a member whose delay has ended, and whose group holds it.
const HELD: u64 = u64::MAX >> HIGH_BITS;

impl Waiting {
    /// Of a message in its band's log.
    #[must_use]
    pub fn new(offset: Offset, due_ms: u64, bytes: u32) -> Self {
        let bytes = u64::from(bytes).min((1 << SIZE_BITS) - 1);
        let high = (offset.0 >> (64 - SIZE_BITS)) % (1 << HIGH_BITS);
        let high = due_ms.min(HELD - 1) << HIGH_BITS | high;
        Self { high, place: offset.0 << SIZE_BITS | bytes }
    }

    const fn due_ms(self) -> u64 {
        self.high >> HIGH_BITS
    }

    const fn due_at(self, due_ms: u64) -> Self {
        Self { high: (due_ms << HIGH_BITS) | (self.high % (1 << HIGH_BITS)), ..self }
    }

    const fn offset(self) -> u64 {
        (self.high % (1 << HIGH_BITS)) << (64 - SIZE_BITS) | self.place >> SIZE_BITS
    }

    const fn bytes(self) -> u64 {
        self.place & ((1 << SIZE_BITS) - 1)
    }
}

/// See the top of the file.
#[derive(Debug, Default)]
pub(super) struct Unordered {
    /// Behind the cursor, what was taken.
    pub(super) taken: Offsets,
    /// What waits for its time.
    waiting: BinaryHeap<Reverse<Waiting>>,
    /// Its bytes.
    waiting_bytes: u64,
    /// What is due, in the order in which it became so.
    due: VecDeque<u64>,
    /// How many of these were taken before those in front of them.
    early: u64,
    /// What was read, in the order of its turns, until it is delivered.
    turns: VecDeque<u64>,
    /// What waits before this was found by a load.
    found: Offset,
}

impl Unordered {
    fn is_taken(&self, offset: u64) -> bool {
        self.taken.contains(Offset(offset))
    }

    fn sum(&mut self) {
        self.waiting_bytes = self.waiting.iter().map(|Reverse(one)| one.bytes()).sum();
    }

    /// A message that may be due was taken: it leaves with those behind it that were taken before.
    fn forget_due(&mut self, offset: u64, cursor: Offset) {
        if self.due.front() != Some(&offset) {
            self.early += u64::from(!self.due.is_empty());
            return;
        }
        self.due.pop_front();
        while self.due.front().is_some_and(|at| *at < cursor.0 || self.is_taken(*at)) {
            self.due.pop_front();
            self.early -= 1;
        }
    }
}

impl Queue {
    /// A message was delivered, or left, at least once: nothing is known of it but by its entry, if it has one.
    #[must_use]
    pub(crate) fn was_taken(&self, place: Place) -> bool {
        place.offset < self.cursor(place.band)
            || self
                .unordered
                .get(&place.band)
                .is_some_and(|unordered| unordered.taken.contains(place.offset))
    }

    /// The end of what was taken from a band.
    #[must_use]
    pub fn taken_to(&self, band: Band) -> Offset {
        let last = self.unordered.get(&band).and_then(|unordered| unordered.taken.last());
        last.map_or(Offset(0), |last| last.plus(1)).max(self.cursor(band))
    }

    /// Takes a message out of its band, and nothing that stands in front of it.
    pub(super) fn take_out(&mut self, place: Place) {
        self.index.note(place, false);
        let state = self.bands.entry(place.band).or_default();
        let is_next = state.cursor == place.offset;
        state.cursor = state.cursor.plus(is_next.into());
        if is_next && state.taken == 0 && place.band.turn() == Turn::Arrival {
            return;
        }
        let unordered = self.unordered.entry(place.band).or_default();
        if !is_next {
            unordered.taken.insert(place.offset);
        }
        state.cursor = unordered.taken.take_run(state.cursor);
        state.taken = unordered.taken.len();
        unordered.forget_due(place.offset.0, state.cursor);
    }

    /// A message is delivered: when it comes again it waits for no turn.
    pub(super) fn take_turn(&mut self, place: Place) {
        if let Some(unordered) = self.unordered.get_mut(&place.band) {
            unordered.turns.retain(|at| *at != place.offset.0);
        }
    }

    /// Messages were taken though it was not their turn.
    pub(crate) fn tidy_due(&mut self) {
        for (band, unordered) in &mut self.unordered {
            let cursor = self.bands.get(band).map_or(Offset(0), |state| state.cursor);
            let taken = &unordered.taken;
            let stays = |at: u64| at >= cursor.0 && !taken.contains(Offset(at));
            unordered.due.retain(|at| stays(*at));
            unordered.waiting.retain(|Reverse(one)| stays(one.offset()));
            unordered.early = 0;
            unordered.sum();
        }
    }

    /// The cursor of a band was set, or its end: what is known of others than those between counts no longer.
    pub(super) fn tidy(&mut self, band: Band, end: Offset) {
        let (Some(unordered), Some(state)) =
            (self.unordered.get_mut(&band), self.bands.get_mut(&band))
        else {
            return;
        };
        let cursor = state.cursor;
        unordered.taken.retain(cursor..end);
        state.cursor = unordered.taken.take_run(cursor);
        state.taken = unordered.taken.len();
        self.tidy_due();
    }

    /// What a band's log holds from its cursor on, in order. What is missing there up to the end cannot be read, and is passed
    /// over.
    pub(crate) fn restore_waiting(&mut self, band: Band, mut found: Vec<Waiting>) {
        let (mut next, end) =
            self.band(band).map_or_else(Default::default, |of| (of.cursor, of.end));
        // A publish may have been confirmed since the log was read.
        if let Some(known) = self.unordered.get(&band) {
            let due = known.due.iter().map(|at| Waiting::new(Offset(*at), 0, 0));
            let mut newer = Vec::from_iter(known.waiting.iter().map(|one| one.0).chain(due));
            newer.retain(|one| found.last().is_none_or(|last| last.offset() < one.offset()));
            newer.sort_unstable_by_key(|one| one.offset());
            found.append(&mut newer);
        }
        for one in &found {
            let offset = Offset(one.offset());
            self.pass_gap(band, next..offset);
            next = next.max(offset.plus(1));
        }
        self.pass_gap(band, next..end);
        let from = self.cursor(band);
        let unordered = self.unordered.entry(band).or_default();
        let waits = |offset: u64| (from.0..end.0).contains(&offset) && !unordered.is_taken(offset);
        found.retain(|one| waits(one.offset()));
        // In place, as there may be many.
        let waiting: Vec<_> = found.into_iter().map(Reverse).collect();
        (unordered.waiting, unordered.due, unordered.found) =
            (waiting.into(), VecDeque::new(), end);
        unordered.early = 0;
        unordered.sum();
    }

    /// Passes over offsets at which a reader has found no message: a repair has declared them lost, or they hold stubs. Kept in memory
    /// only, and by the next snapshot.
    pub fn pass_gap(&mut self, band: Band, gap: Range<Offset>) {
        let Some(&BandState { cursor, end, .. }) = self.band(band) else { return };
        let gap = gap.start.max(cursor)..gap.end.min(end);
        // One step for a long gap, such as all that a log has freed.
        if gap.start == cursor && gap.end > cursor.plus(1) {
            self.ledger.book_gaps(self.fresh_before(band, gap.end));
            return self.skip(band, gap.end);
        }
        for offset in (gap.start.0..gap.end.0).map(Offset) {
            let was_fresh = self.pass_fresh(Place { band, offset });
            self.ledger.book_gaps(was_fresh.into());
        }
    }

    /// How many messages before an offset were never taken.
    pub(super) fn fresh_before(&self, band: Band, end: Offset) -> u64 {
        let taken = self.unordered.get(&band).map_or(0, |unordered| unordered.taken.below(end));
        end.0.saturating_sub(self.cursor(band).0).saturating_sub(taken)
    }

    /// Passes over a damaged record, which then counts as missing. Kept in memory only, and by the next snapshot.
    pub fn pass(&mut self, place: Place) {
        self.ledger.is_excused |= self.pass_fresh(place);
    }

    fn pass_fresh(&mut self, place: Place) -> bool {
        let is_fresh = !self.was_taken(place);
        if is_fresh {
            self.take_out(place);
            self.note_skipped();
        }
        is_fresh
    }

    /// A message that was published is due then, in the boot clock's milliseconds.
    pub fn wait(&mut self, place: Place, due_ms: u64, bytes: u32) {
        // A purge may have taken it before its publish was heard of.
        if self.was_taken(place) {
            return;
        }
        let unordered = self.unordered.entry(place.band).or_default();
        let one = Waiting::new(place.offset, due_ms, bytes);
        // What a load has found before its publish was heard of is there.
        if place.offset >= unordered.found {
            unordered.waiting.push(Reverse(one));
            unordered.waiting_bytes += one.bytes();
        }
    }

    /// Until when a message waits for its time that was never delivered, in the boot clock's milliseconds.
    pub(super) fn waits_until(&self, place: Place) -> Option<u64> {
        let waiting = &self.unordered.get(&place.band)?.waiting;
        let one = waiting.iter().find(|Reverse(one)| one.offset() == place.offset.0);
        one.map(|Reverse(one)| if one.due_ms() == HELD { 0 } else { one.due_ms() })
    }

    /// When the next message is due that was never delivered.
    pub(super) fn next_waiting(&self) -> Option<u64> {
        let first =
            |unordered: &Unordered| unordered.waiting.peek().map(|Reverse(one)| one.due_ms());
        self.unordered.values().filter_map(first).min().filter(|due_ms| *due_ms != HELD)
    }

    /// The delays of all held members end once more.
    pub(super) fn end_holds(&mut self) {
        for unordered in self.unordered.values_mut() {
            let mut all = std::mem::take(&mut unordered.waiting).into_vec();
            for Reverse(one) in all.iter_mut().filter(|Reverse(one)| one.due_ms() == HELD) {
                *one = one.due_at(0);
            }
            unordered.waiting = all.into();
        }
    }

    /// Notes at most `max` messages as due whose time has come, and says how many.
    pub(super) fn end_waits(&mut self, now_ms: u64, max: usize) -> usize {
        let (mut ended, incomplete) = (0, OnceCell::new());
        for (band, unordered) in &mut self.unordered {
            while ended < max
                && let Some(Reverse(one)) = unordered.waiting.peek().copied()
                && one.due_ms() <= now_ms.min(HELD - 1)
            {
                unordered.waiting.pop();
                ended += 1;
                let place = Place { band: *band, offset: Offset(one.offset()) };
                if self.groups.as_mut().is_some_and(|groups| groups.hold(place, &incomplete)) {
                    unordered.waiting.push(Reverse(one.due_at(HELD)));
                    continue;
                }
                unordered.waiting_bytes -= one.bytes();
                unordered.due.push_back(one.offset());
                if let Some(changes) = &mut self.index.changes {
                    changes.due.push(place);
                }
            }
            // Memory of many that waited is given back as they go.
            let len = unordered.waiting.len();
            if unordered.waiting.capacity() > 1_024.max(len * 4) {
                unordered.waiting.shrink_to(len * 2);
            }
        }
        ended
    }

    /// How many never delivered messages of a band are ready.
    #[must_use]
    pub(crate) fn fresh_ready(&self, band: Band) -> u64 {
        let fresh = self.band(band).map_or(0, BandState::fresh);
        match band.turn() {
            Turn::Arrival | Turn::Key => fresh,
            Turn::Due => self
                .unordered
                .get(&band)
                .map_or(0, |unordered| unordered.due.len() as u64 - unordered.early),
        }
    }

    /// Of those, the one that has been ready for the longest time.
    pub(super) fn first_fresh_ready(&self, band: Band) -> Option<Offset> {
        match band.turn() {
            _ if self.fresh_ready(band) == 0 => None,
            Turn::Arrival | Turn::Key => Some(self.cursor(band)),
            Turn::Due => self.unordered.get(&band)?.due.front().copied().map(Offset),
        }
    }

    /// Bytes of those that are not ready.
    pub(super) fn waiting_bytes(&self) -> u64 {
        self.unordered.values().map(|unordered| unordered.waiting_bytes).sum()
    }

    /// At most `max` messages that are due and have no entry yet, those first that became so first.
    pub(crate) fn due(&self, band: Band, max: usize) -> Vec<Place> {
        self.all_due(band).take(max).collect()
    }

    pub(super) fn all_due(&self, band: Band) -> impl Iterator<Item = Place> {
        let due = self.unordered.get(&band).into_iter().flat_map(|unordered| &unordered.due);
        let due = due.map(move |at| Place { band, offset: Offset(*at) });
        // Those that left before their turn are among them until those in front of them go.
        due.filter(|place| !self.was_taken(*place))
    }

    /// A message's turn has come, and its record was read: it is ready from now on, until it expires. `false` if it was taken
    /// meanwhile. In memory only: after a restart its turn comes again.
    pub(crate) fn promote(&mut self, seq: Seq, place: Place, bytes: u32, expires_ms: u64) -> bool {
        let id = DeliveryId { seq, place, attempt: 0 };
        if !self.take_fresh(&DeliveredItem { id, bytes }) {
            return false;
        }
        self.insert(place, Tracked { expires_ms, ..Tracked::new(seq, bytes, State::Untouched) });
        let again = &self.index.redeliveries;
        let waits = |at: &u64| again.contains(&Place { offset: Offset(*at), ..place });
        let unordered = self.unordered.entry(place.band).or_default();
        // Some are dropped, or expire.
        unordered.turns.retain(waits);
        unordered.turns.push_back(place.offset.0);
        true
    }

    /// What of a band is ready, and was delivered before or came back otherwise: it goes before all that has its first turn.
    pub(super) fn before_turns(&self, band: Band) -> impl Iterator<Item = Place> {
        let turns = self
            .unordered
            .get(&band)
            .map_or(const { &VecDeque::new() }, |unordered| &unordered.turns);
        let again = self.index.redeliveries.range(places(band));
        again.filter(|place| !turns.contains(&place.offset.0)).copied()
    }

    /// What was read of a band that is not delivered in order, by turns.
    pub(super) fn in_turn(&self, band: Band) -> impl Iterator<Item = Place> {
        let turns = self.unordered.get(&band).into_iter().flat_map(|unordered| &unordered.turns);
        let turns = turns.map(move |at| Place { band, offset: Offset(*at) });
        turns.filter(|place| self.index.redeliveries.contains(place))
    }

    /// At most `max` of the oldest messages of a band that are ready and have no entry, whosoever turn it is.
    #[must_use]
    pub(crate) fn oldest_ready(&self, band: Band, max: usize) -> Vec<Place> {
        if band.turn() != Turn::Due {
            let oldest = self.untaken(band).take(max);
            return oldest.map(|offset| Place { band, offset }).collect();
        }
        if max == 1 {
            return self.all_due(band).min().into_iter().collect();
        }
        let mut due: Vec<_> = self.all_due(band).collect();
        if due.len() > max && max > 0 {
            due.select_nth_unstable(max - 1);
            due.truncate(max);
        }
        due.sort_unstable();
        due
    }

    /// Messages of a band that were never taken, from its cursor on.
    pub(crate) fn untaken(&self, band: Band) -> impl Iterator<Item = Offset> {
        let range = self.band(band).map_or_else(Default::default, |of| of.cursor..of.end);
        let all = range.start.0..range.end.0;
        let unordered = self.unordered.get(&band);
        // Before the first one is taken, nothing is known of any.
        let all = unordered.is_none().then(|| all.map(Offset)).into_iter().flatten();
        unordered
            .into_iter()
            .flat_map(move |unordered| unordered.taken.missing(range.clone()))
            .chain(all)
    }
}
