//! One queue: what it holds, and what can be asked of it.

use super::balance::Ledger;
use super::index::Index;
use super::pacing::Pacing;
use super::pages::Pages;
use super::relocated::Relocated;
use super::retention::Seen;
use super::running::Attempt;
use super::tracked::{State, Tracked};
use super::transfer::Transfer;
use super::unordered::Unordered;
use crate::api::{Band, Counts, QueueSettings, Seq, Turn};
use crate::event::{DeadReason, DeliveryId, Place};
use crate::name::ConsumerName;
use plimsoll::Offset;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The range of one band's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BandState {
    pub(super) cursor: Offset,
    pub(super) end: Offset,
    pub(super) total: u64,
    pub(super) consumed: u64,
    /// The end is known: the log said so.
    pub(super) known: bool,
    /// How many behind the cursor were taken, where that is not done in order.
    pub(super) taken: u64,
    /// When the message at an offset expires: good while the cursor is there.
    pub(super) head: (Offset, u64),
    /// From where to where missing messages can be.
    pub(super) suspect: (Offset, Offset),
}

impl BandState {
    /// The first message that was never delivered, or the end.
    #[must_use]
    pub(crate) const fn cursor(&self) -> Offset {
        self.cursor
    }

    /// The end of what is durably published; 0 until the log says it.
    #[must_use]
    pub(crate) const fn end(&self) -> Offset {
        self.end
    }

    /// Bytes of all messages that were ever published to it, up to the end.
    #[must_use]
    pub(crate) const fn total(&self) -> u64 {
        self.total
    }

    /// How many were never delivered; a record that cannot be read counts until it is passed.
    #[must_use]
    pub(crate) const fn fresh(&self) -> u64 {
        self.end.0.saturating_sub(self.cursor.0).saturating_sub(self.taken)
    }

    /// Their bytes.
    #[must_use]
    pub(crate) const fn fresh_bytes(&self) -> u64 {
        // Where nothing is left, nothing is: what was skipped does not stay behind.
        if self.fresh() == 0 { 0 } else { self.total.saturating_sub(self.consumed) }
    }
}

/// How a message was finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    Acked,
    /// While it was ready again.
    Purged,
    /// It was dead, and then purged.
    Dead(DeadReason),
}

/// A finished message that is still remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Finished {
    /// Its last delivery.
    pub(super) attempt: u32,
    pub(super) how: How,
}

/// A dead message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dead {
    /// The message.
    pub seq: Seq,
    /// Where it is.
    pub place: Place,
    /// Why it is dead.
    pub reason: DeadReason,
    /// How often it was delivered.
    pub attempts: u32,
    /// Its size.
    pub bytes: u32,
    /// When it died, Unix milliseconds.
    pub died_ms: u64,
    /// See [`Shard::error`](super::Shard::error).
    pub(super) error: u32,
}

/// A queue's state.
#[derive(Debug, Default)]
pub struct Queue {
    pub(super) settings: QueueSettings,
    pub(super) paused: bool,
    /// See [`Shard::still`](super::Shard::still).
    pub(super) still: bool,
    /// Its expired messages are being looked for, so they do not make it due.
    pub(crate) is_sweeping: bool,
    pub(super) next_seq: u64,
    pub(super) bands: BTreeMap<Band, BandState>,
    pub(super) unordered: BTreeMap<Band, Unordered>,
    pub(super) tracked: BTreeMap<Place, Tracked>,
    pub(super) index: Index,
    pub(super) ledger: Ledger,
    pub(super) relocated: Relocated,
    pub(super) pages: Pages,
    pub(super) finished: BTreeMap<Seq, Finished>,
    pub(super) transfer: Option<Transfer>,
    /// Messages that were dead and left by the event that is being applied.
    pub(super) buried: Vec<Seq>,
    /// Of which priorities a message with a fairness key was delivered last, a bit each, modulo 64: one without has the next turn.
    /// In memory only.
    pub(super) keyed_last: u64,
    pub(super) pacing: Option<Box<Pacing>>,
    pub(super) groups: Option<Box<super::groups::Groups>>,
    pub(super) held_keys: super::held_keys::HeldKeys,
    /// Of a topic or a subscription, from its first move on.
    pub(super) position: Option<Box<super::position::Record>>,
    /// Empty unless the broker has a retention.
    pub(super) seen: BTreeMap<Place, Seen>,
    /// Only of deliveries that are cancelled, or have reported progress.
    pub(super) running: BTreeMap<Place, Attempt>,
}

/// All places of a band.
pub(super) const fn places(band: Band) -> std::ops::RangeInclusive<Place> {
    Place { band, offset: Offset::ZERO }..=Place { band, offset: Offset(u64::MAX) }
}

impl Queue {
    pub(super) fn new(settings: &QueueSettings) -> Self {
        Self { settings: settings.clone(), ..Self::default() }
    }

    /// Its settings.
    #[must_use]
    pub const fn settings(&self) -> &QueueSettings {
        &self.settings
    }

    /// Delivery is stopped.
    #[must_use]
    pub(crate) const fn paused(&self) -> bool {
        self.paused
    }

    /// The number that its next message has at least.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        Seq(self.next_seq)
    }

    /// The bands in use, the high ones first.
    pub(crate) fn bands(&self) -> impl Iterator<Item = (Band, &BandState)> {
        self.bands.iter().rev().map(|(band, state)| (*band, state))
    }

    /// A band, if it is in use.
    #[must_use]
    pub(crate) fn band(&self, band: Band) -> Option<&BandState> {
        self.bands.get(&band)
    }

    pub(super) fn band_mut(&mut self, band: Band) -> &mut BandState {
        self.bands.entry(band).or_default()
    }

    /// Where a reader of a band begins: the first message that was never delivered.
    #[must_use]
    pub(crate) fn cursor(&self, band: Band) -> Offset {
        self.band(band).map_or(Offset::ZERO, BandState::cursor)
    }

    /// All of a band before this is finished or moved, and can be truncated. A dead message holds it as any other does.
    #[must_use]
    pub fn floor(&self, band: Band) -> Offset {
        let cursor = self.cursor(band);
        let page =
            self.pages.keeping(Some(band)).next().filter(|_| !planted!("page_keeps_no_files"));
        let firsts = self.kept(band).take(1).chain(page);
        firsts.map(|first| first.at).fold(cursor, Offset::min)
    }

    /// The message at this place was taken, and is gone or in a closed [page](super::pages).
    pub(crate) fn is_finished(&self, place: Place) -> bool {
        self.was_taken(place) && !self.tracked.contains_key(&place)
    }

    /// How many messages it holds.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let (mut ready, mut delayed) = (0_u64, 0_u64);
        for (band, state) in self.bands() {
            let of = if band.turn() == Turn::Due { self.fresh_ready(band) } else { state.fresh() };
            ready = ready.saturating_add(of);
            delayed = delayed.saturating_add(state.fresh() - of);
        }
        Counts {
            ready: ready.saturating_add(self.index.redeliveries.len() as u64),
            in_flight: self.index.in_flight,
            delayed: delayed.saturating_add(self.index.delayed.len() as u64),
            redelivered: self.index.redelivered,
            dead: self.dead_count(),
        }
    }

    /// The same as users see them. No message of a topic is ready for delivery.
    pub(crate) fn delivery_counts(&self) -> Counts {
        if self.settings.topic.is_some() { Counts::default() } else { self.counts() }
    }

    /// Bytes of all messages that it holds, the dead ones too.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let taken = self.index.bytes.saturating_add(self.pages.bytes);
        self.bands().map(|(_, band)| band.fresh_bytes()).fold(taken, u64::saturating_add)
    }

    /// Bytes of those in flight or delayed.
    #[must_use]
    pub(crate) fn held_bytes(&self) -> u64 {
        self.index.held_bytes.saturating_add(self.waiting_bytes())
    }

    pub(crate) fn dead_count(&self) -> u64 {
        self.pages.count.saturating_add(self.index.dead.len() as u64)
    }

    /// Bytes of the dead ones.
    #[must_use]
    pub(crate) const fn dead_bytes(&self) -> u64 {
        self.index.dead_bytes.saturating_add(self.pages.bytes)
    }

    /// How many a consumer has in flight: one of this name, or those without a name together.
    #[must_use]
    pub(crate) fn in_flight_of(&self, consumer: Option<&ConsumerName>) -> u64 {
        self.index.held_by(consumer)
    }

    /// How many consumers have messages in flight. Those without a name count as one.
    pub(crate) fn holders(&self) -> usize {
        self.index.holders()
    }

    /// How many deliveries of a message count, who had the last one, and whether it is dead.
    pub(crate) fn last_attempt(&self, place: Place) -> (u32, Option<&ConsumerName>, bool) {
        self.tracked.get(&place).map_or((0, None, false), |of| {
            (of.counted(), of.consumer.as_ref(), matches!(of.state, State::Dead(_)))
        })
    }

    /// The first ready messages of each band, new and given back. The oldest ready message is among them.
    pub(crate) fn first_ready_places(&self) -> Vec<Place> {
        let firsts = self.bands().flat_map(|(band, _)| {
            let fresh = self.first_fresh_ready(band).map(|offset| Place { band, offset });
            let again = self.index.redeliveries.range(places(band)).next().copied();
            [fresh, again, self.in_turn(band).next()].into_iter().flatten()
        });
        firsts.collect()
    }

    /// The dead messages that have entries, in the order of their numbers, from the first above `after` on.
    pub fn dead(&self, after: Option<Seq>) -> impl Iterator<Item = Dead> {
        let last = Place { band: Band::LAST, offset: Offset(u64::MAX) };
        let from = after.map_or(Bound::Unbounded, |seq| Bound::Excluded((seq, last)));
        self.index.dead.range((from, Bound::Unbounded)).filter_map(|(_, place)| {
            let tracked = self.tracked.get(place)?;
            let State::Dead(reason) = tracked.state else { return None };
            let Tracked { seq, bytes, at_ms, error, .. } = *tracked;
            let attempts = tracked.counted();
            Some(Dead { seq, place: *place, reason, attempts, bytes, died_ms: at_ms, error })
        })
    }

    /// The size of a live message, and when it was first delivered in Unix milliseconds, if it was.
    #[must_use]
    pub fn known(&self, id: &DeliveryId) -> Option<(u32, Option<u64>)> {
        let tracked = self.tracked.get(&id.place).filter(|tracked| tracked.seq == id.seq)?;
        Some((tracked.bytes, tracked.first()))
    }

    /// Publishes to a band are durable up to `end`. `total` is the bytes of all that was ever published to it before `end`,
    /// `next_seq` the number that the queue's next message has at least. The band is in use from now on. Older news than
    /// what is known changes nothing.
    ///
    /// At a load, call it after the events were applied, with the log's end: what they say of messages beyond it, which the
    /// log lost, is forgotten, since other messages will stand there.
    pub fn confirmed(&mut self, band: Band, end: Offset, total: u64, next_seq: Seq) {
        self.next_seq = self.next_seq.max(next_seq.0);
        let state = self.band_mut(band);
        let first = !std::mem::replace(&mut state.known, true);
        if !first && end <= state.end {
            return;
        }
        // Nothing was left before: then all that there was is consumed, what was skipped too.
        if !first && state.fresh() == 0 {
            state.consumed = state.total;
        }
        // A log whose newest records are freed or lost does not say how much there was. Were it taken for nothing, the sizes of what is published
        // next would be counted as consumed after another start.
        let is_too_low = first && (total == 0 || end >= state.cursor);
        let total = if is_too_low { total.max(state.consumed) } else { total };
        (state.end, state.total) = (end, total);
        if first {
            self.forget_from(Place { band, offset: end });
        }
    }

    fn forget_from(&mut self, from: Place) {
        let missing = self.balance().missing;
        let state = self.band_mut(from.band);
        if state.cursor >= from.offset {
            (state.cursor, state.consumed) = (from.offset, state.total);
        }
        self.tidy(from.band, from.offset);
        self.forget_members_from(from);
        let lost = self.tracked.range(from..=*places(from.band).end());
        for place in lost.map(|(place, _)| *place).collect::<Vec<_>>() {
            self.drop_entry(place);
        }
        self.rebase(missing);
    }

    /// Sets the bytes before a band's cursor, where a load has read them from the record there. Messages that were skipped
    /// as unreadable are missing in what the events say.
    #[cfg(test)]
    pub(crate) fn correct(&mut self, band: Band, consumed: u64) {
        self.band_mut(band).consumed = consumed;
    }

    /// Moves a cursor, and books nothing: messages before `to` that were not taken count as missing. Kept in memory only, and by the next
    /// snapshot.
    pub fn skip(&mut self, band: Band, to: Offset) {
        self.note_skipped();
        let state = self.band_mut(band);
        state.cursor = state.cursor.max(to.min(state.end));
        self.tidy(band, Offset(u64::MAX));
    }

    /// Changes an entry, and all orders and sums with it.
    pub(super) fn update(&mut self, place: Place, change: impl FnOnce(&mut Tracked)) {
        if let Some(tracked) = self.tracked.get_mut(&place) {
            self.index.unlink(place, tracked);
            change(tracked);
            self.index.link(place, tracked);
        }
    }

    pub(super) fn insert(&mut self, place: Place, tracked: Tracked) {
        self.drop_entry(place);
        self.index.link(place, &tracked);
        self.tracked.insert(place, tracked);
    }

    pub(super) fn drop_entry(&mut self, place: Place) -> Option<Tracked> {
        let tracked = self.tracked.remove(&place)?;
        self.index.unlink(place, &tracked);
        self.relocated.remove(place);
        if !self.pages.errors.is_empty() {
            self.pages.errors.remove(&place);
        }
        self.end_attempt(place);
        Some(tracked)
    }
}
