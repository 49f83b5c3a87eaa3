//! Older dead messages. Their entries are in *pages*, which are records of the side log, and memory has only a summary of each page.
//!
//! The messages themselves stay where they are. To read a page's entries, the owner *opens* it, which changes only memory. Before an
//! event names one of them, the page is *recalled*: an event of its own then has the entries, so that a replay never reads a page.

mod record;

pub(crate) use record::{Change, KIND, Row, Summary, decode, encode};

use super::balance::Cause;
use super::errors::Errors;
use super::queue::How;
use super::tracked::{State, Tracked};
use super::{Dead, Frame, Kept, Queue, Shard};
use crate::api::{Band, DeadReason, QueueId, Seq};
use crate::event::{DeliveryId, Place};
use plimsoll::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Those of one queue.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    all: BTreeMap<Offset, Summary>,
    /// Each page by the first offset that it needs of a log, with about how many bytes it needs there.
    keeps: BTreeMap<(Option<Band>, Offset, Offset), u64>,
    open: BTreeMap<Offset, Vec<Place>>,
    /// The errors of entries that came from pages.
    pub(super) errors: BTreeMap<Place, Arc<str>>,
    /// The entries of open pages. Snapshots leave them out.
    opened: BTreeMap<Place, Offset>,
    /// The messages of closed pages, and their bytes. Both wrap, because their terms may come from a disk.
    pub(super) count: u64,
    pub(super) bytes: u64,
    /// The next page goes on behind this number, so that few pages overlap.
    last: Option<Seq>,
}

impl Pages {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Summary> {
        self.all.values()
    }

    pub(crate) fn has(&self, page: Offset) -> bool {
        self.all.contains_key(&page)
    }

    pub(crate) fn is_open(&self, page: Offset) -> bool {
        self.open.contains_key(&page)
    }

    pub(crate) fn closed(&self) -> impl Iterator<Item = &Summary> {
        self.iter().filter(|page| !self.is_open(page.at()))
    }

    /// The open page that has this entry.
    pub(crate) fn page_of(&self, place: Place) -> Option<Offset> {
        self.opened.get(&place).copied()
    }

    /// The pages that keep files of a lane's log, or of the side log, in the order of that log.
    pub(crate) fn keeping(&self, log: Option<Band>) -> impl Iterator<Item = Kept> {
        let all = self.keeps.range((log, Offset::ZERO, Offset::ZERO)..);
        all.take_while(move |(key, _)| key.0 == log).map(move |(&(_, at, page), &bytes)| {
            let place = Place { band: log.unwrap_or_default(), offset: at };
            let id = DeliveryId { seq: Seq(0), place, attempt: 0 };
            Kept { id, at, bytes: bytes.try_into().unwrap_or(u32::MAX), page: Some(page) }
        })
    }

    /// Where the first closed page begins that has messages of a lane from this place on.
    pub(crate) fn first_closed(&self, from: Place) -> Option<Offset> {
        self.closed().filter_map(|page| Some(Offset(*page.from(from)?.start()))).min()
    }

    /// Adds a closed page.
    pub(super) fn insert(&mut self, page: Summary) {
        if !self.has(page.at()) {
            let keeps = page.keeps.iter();
            self.keeps.extend(keeps.map(|&(log, at, bytes)| ((log, Offset(at), page.at()), bytes)));
            self.count_closed(page.count, page.bytes, u64::wrapping_add);
            self.all.insert(page.at(), page);
        }
    }

    const fn sums(page: &Summary) -> (u64, u64) {
        (page.count, page.bytes)
    }

    fn count_closed(&mut self, count: u64, bytes: u64, change: fn(u64, u64) -> u64) {
        (self.count, self.bytes) = (change(self.count, count), change(self.bytes, bytes));
    }
}

impl Queue {
    pub(crate) const fn pages(&self) -> &Pages {
        &self.pages
    }

    /// How many dead messages have entries.
    pub(crate) fn dead_entries(&self) -> usize {
        self.index.dead.len()
    }

    /// The same without those of open pages.
    pub(crate) fn dead_in_memory(&self) -> usize {
        self.index.dead.len().saturating_sub(self.pages.opened.len())
    }

    /// Up to `max` full pages of `size` messages that may leave memory. `fits` is the owner's own condition.
    pub(crate) fn plan_pages(
        &self,
        (max, size): (usize, usize),
        fits: impl Fn(&Dead) -> bool,
    ) -> Vec<Vec<Place>> {
        // A group takes a follower or a parent without an entry for finished.
        let of_groups = self.needed_by_groups();
        let may_leave = |dead: &Dead| {
            dead.reason != DeadReason::Unreadable
                && self.pages.page_of(dead.place).is_none()
                && !of_groups.contains(&dead.seq)
                && !self.is_in_transfer(dead.place)
                && fits(dead)
        };
        let behind = |after| -> Vec<_> {
            let places = self.dead(after).filter(may_leave).map(|dead| dead.place);
            Vec::from_iter(places.take(max * size)).chunks_exact(size).map(<[_]>::to_vec).collect()
        };
        Some(behind(self.pages.last)).filter(|all| !all.is_empty()).unwrap_or_else(|| behind(None))
    }

    /// The event for a page that was written. None if its rows are out of date.
    pub(crate) fn plan_stored(&self, at: Offset, mut rows: Vec<Row>) -> Option<Change> {
        let is_current = |Row { place, relocated, entry, .. }: &Row| {
            self.tracked.get(place) == Some(entry)
                && self.relocated_at(*place) == *relocated
                && !self.is_in_transfer(*place)
        };
        rows.iter_mut().for_each(|row| row.error = None);
        rows.iter().all(is_current).then_some(Change::Stored(at, rows))
    }

    /// Gives entries to the rows that can have one, and says which places those are.
    fn insert_rows(&mut self, rows: &[Row], errors: &mut Errors) -> Vec<Place> {
        let mut places = Vec::with_capacity(rows.len());
        for Row { place, relocated, entry, error } in rows {
            if self.is_finished(*place) {
                let (error, text) = error.as_deref().map(|text| errors.keep_of_page(text)).unzip();
                self.insert(*place, Tracked { error: error.unwrap_or(0), ..entry.clone() });
                self.pages.errors.extend(text.map(|text| (*place, text)));
                relocated.iter().for_each(|at| self.relocated.put(*place, *at));
                places.push(*place);
            }
        }
        places
    }

    pub(crate) fn close_page(&mut self, at: Offset) {
        let Some(places) = self.pages.open.remove(&at) else { return };
        for place in places {
            self.pages.opened.remove(&place);
            self.drop_entry(place);
        }
        if let Some((count, bytes)) = self.pages.all.get(&at).map(Pages::sums) {
            self.pages.count_closed(count, bytes, u64::wrapping_add);
        }
    }

    pub(super) fn close_pages(&mut self) {
        while let Some(&at) = self.pages.open.keys().next() {
            self.close_page(at);
        }
    }

    /// Forgets a page, and says how many messages it had.
    pub(super) fn remove_page(&mut self, at: Offset) -> Option<u64> {
        self.close_page(at);
        let page = self.pages.all.remove(&at)?;
        for &(log, first, _) in &page.keeps {
            self.pages.keeps.remove(&(log, Offset(first), at));
        }
        self.pages.count_closed(page.count, page.bytes, u64::wrapping_sub);
        Some(page.count)
    }

    pub(super) fn delete_pages(&mut self, pages: &[Offset], cause: Cause) {
        for page in pages {
            let count = self.remove_page(*page).unwrap_or(0);
            self.ledger.book(cause, count);
        }
    }

    /// For receipts and idempotency keys its messages are as if they had been deleted.
    fn store_page(&mut self, at: Offset, rows: &[Row], finished: &mut Vec<Seq>) {
        if self.pages.has(at) {
            return;
        }
        let mut stored = Vec::with_capacity(rows.len());
        for row in rows {
            let entry = self.tracked.get(&row.place).filter(|entry| entry.seq == row.seq());
            if let Some(State::Dead(reason)) = entry.map(|entry| entry.state) {
                self.retire(row.place, How::Dead(reason), finished);
                stored.push(row.clone());
            }
        }
        if let Some(last) = stored.last() {
            self.pages.last = Some(last.seq());
            self.pages.insert(Summary::new(at, &stored));
        }
    }
}

impl Shard {
    /// Of these places, those that have dead messages.
    pub(crate) fn rows(&self, queue: &Queue, places: impl Iterator<Item = Place>) -> Vec<Row> {
        let row = |place| {
            let entry = queue.tracked.get(&place)?;
            let error = self.errors.get(entry.error).map(Into::into);
            matches!(entry.state, State::Dead(_)).then(|| Row {
                place,
                relocated: queue.relocated_at(place),
                entry: entry.clone(),
                error,
            })
        };
        places.filter_map(row).collect()
    }

    /// Opens a closed page. False if its rows no longer fit, as after a redelivery of missing messages: it must then be recalled.
    pub(crate) fn open_page(&mut self, id: QueueId, at: Offset, rows: &[Row]) -> bool {
        let Some(queue) = self.queues.get_mut(&id) else { return true };
        let page = queue.pages.all.get(&at).filter(|_| !queue.pages.is_open(at));
        let Some((count, bytes)) = page.map(Pages::sums) else { return true };
        let free = rows.iter().map(|row| row.place).filter(|place| queue.is_finished(*place));
        if rows.len() as u64 != count || BTreeSet::from_iter(free).len() != rows.len() {
            return false;
        }
        let places = queue.insert_rows(rows, &mut self.errors);
        queue.pages.count_closed(count, bytes, u64::wrapping_sub);
        queue.pages.opened.extend(places.iter().map(|place| (*place, at)));
        queue.pages.open.insert(at, places);
        true
    }

    /// The event that recalls an open page.
    pub(crate) fn plan_recall(&self, id: QueueId, at: Offset) -> Option<Change> {
        let queue = self.queue(id)?;
        Some(Change::Recalled(at, self.rows(queue, queue.pages.open.get(&at)?.iter().copied())))
    }

    /// Applies an event. As any other, it changes nothing where it does not fit.
    pub(crate) fn change_pages(&mut self, id: QueueId, change: &Change, frame: &Frame) {
        let (Some(queue), mut finished) = (self.queues.get_mut(&id), Vec::new()) else { return };
        match change {
            Change::Stored(at, rows) => queue.store_page(*at, rows, &mut finished),
            Change::Recalled(at, rows) => {
                let missing = queue.balance().missing;
                if queue.remove_page(*at).is_some() {
                    queue.insert_rows(rows, &mut self.errors);
                    queue.rebase(missing);
                    rows.iter().for_each(|row| self.buried.remove(id, row.seq()));
                }
            }
            Change::Deleted(pages, cause) => queue.delete_pages(pages, *cause),
            Change::Lost(at) => queue.ledger.is_excused |= queue.remove_page(*at).is_some(),
        }
        queue.assert_balance();
        let buried = std::mem::take(&mut queue.buried);
        self.note_gone(id, (finished, buried), frame);
    }
}
