//! Which [pages of dead messages](crate::state::pages) are open, and for how long.

use super::announce::each_delivery;
use super::{Shard, Sink};
use crate::api::QueueId;
use crate::bounds;
use crate::event::{Entry, Event};
use crate::state::Queue;
use crate::state::balance::Cause;
use crate::state::memory::ENTRY;
use crate::state::pages::{Change, KIND, Summary};
use plimsoll::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A page stays open for so long after its last use, unless many are open.
const IDLE: Duration = Duration::from_secs(2);
/// Pages that nobody waits for take at most this part of the memory.
const MEMORY_PARTS: u64 = 256;

pub(crate) type PageId = (QueueId, Offset);
/// Keeps a page open.
pub(crate) type PagePin = Arc<()>;

#[derive(Debug, Default)]
pub(crate) struct OpenPages {
    /// Each with the time of its last use, which may be yet to come.
    open: BTreeMap<PageId, (Duration, PagePin)>,
    /// Those that work in the background needs, and until when.
    pub(crate) wanted: BTreeMap<PageId, Duration>,
}

impl OpenPages {
    pub(crate) fn pin(&mut self, page: PageId, until: Duration) -> PagePin {
        let (used, pin) = self.open.entry(page).or_default();
        *used = until.max(*used);
        Arc::clone(pin)
    }
}

impl<D: Sink> Shard<D> {
    /// Writes an event about pages, and applies it.
    pub(crate) fn change_pages(&mut self, queue: QueueId, change: &Change) {
        self.journal.push(&Entry::Newer { kind: KIND, queue, rest: change.encode() }, None);
        self.state.change_pages(queue, change, &self.time.stamp().into());
        self.touched.insert(queue);
    }

    /// Has a page opened soon, and keeps it open for so long.
    pub(crate) fn want_page(&mut self, page: PageId, time: Duration) {
        self.pages.wanted.insert(page, self.time.elapsed() + time);
    }

    /// Does nothing to a closed page.
    pub(crate) fn recall_page(&mut self, (queue, at): PageId) {
        if let Some(change) = self.state.plan_recall(queue, at) {
            self.change_pages(queue, &change);
        }
    }

    /// Recalls the open pages of the messages that an event names.
    pub(super) fn recall_pages_of(&mut self, event: &Event) {
        let (queue, mut pages) = (event.queue(), BTreeSet::new());
        if !self.pages.open.is_empty()
            && let Some(state) = self.state.queue(queue)
        {
            each_delivery(event, |id| pages.extend(state.pages().page_of(id.place)));
            pages.into_iter().for_each(|at| self.recall_page((queue, at)));
        }
    }

    /// Deletes whole pages without reading them, and says how many messages they had.
    pub(crate) fn delete_pages(
        &mut self,
        queue: QueueId,
        cause: Cause,
        goes: impl Fn(&Summary) -> bool,
    ) -> u64 {
        let dead = |shard: &Self| shard.state.queue(queue).map_or(0, Queue::dead_count);
        let all = self.state.queue(queue).into_iter().flat_map(|state| state.pages().iter());
        let (pages, before) =
            (Vec::from_iter(all.filter(|page| goes(page)).map(Summary::at)), dead(self));
        for some in pages.chunks(bounds::event_messages()) {
            self.change_pages(queue, &Change::Deleted(some.to_vec(), cause));
        }
        before - dead(self)
    }

    /// Closes the pages that nobody needs, the least recently used first.
    pub(crate) fn close_pages(&mut self) {
        if self.pages.open.is_empty() {
            return;
        }
        let now = self.time.elapsed();
        let free = self.pages.open.iter();
        let free = free.filter(|(_, (used, pin))| *used <= now && Arc::strong_count(pin) == 1);
        let mut free = Vec::from_iter(free.map(|(page, (used, _))| (*used, *page)));
        free.sort_unstable();
        let most = self.memory.account().part(MEMORY_PARTS * ENTRY) / bounds::page_messages();
        let surplus = free.len().saturating_sub(most.clamp(1, bounds::open_pages()));
        let idle = free.partition_point(|(used, _)| *used + IDLE < now);
        for (_, (queue, at)) in free.into_iter().take(surplus.max(idle)) {
            self.pages.open.remove(&(queue, at));
            self.state.queue_mut(queue).into_iter().for_each(|mut state| state.close_page(at));
            self.touched.insert(queue);
        }
        if surplus.max(idle) > 0 {
            self.state.forget_unused_errors();
        }
    }
}
