//! Which messages an event deletes on request. Only those that were delivered can have left a trace or an error.

use super::Queue;
use super::balance::Cause;
use super::tracked::State;
use crate::api::Seq;
use crate::event::Event;
use std::ops::RangeInclusive;

/// Sorted ranges of ids that do not touch.
#[derive(Debug, Default)]
pub(crate) struct Ids(Vec<RangeInclusive<Seq>>);

impl Ids {
    pub(crate) fn new(mut ranges: Vec<RangeInclusive<Seq>>) -> Self {
        ranges.sort_unstable_by_key(|range| *range.start());
        ranges.dedup_by(|next, range| {
            let touches = next.start().0 <= range.end().0.saturating_add(1);
            if touches {
                *range = *range.start()..=*range.end().max(next.end());
            }
            touches
        });
        Self(ranges)
    }

    pub(crate) fn ranges(&self) -> &[RangeInclusive<Seq>] {
        &self.0
    }

    pub(crate) fn contains(&self, seq: Seq) -> bool {
        let at = self.0.partition_point(|range| *range.end() < seq);
        self.0.get(at).is_some_and(|range| range.contains(&seq))
    }
}

impl Queue {
    /// The state must not have the event yet.
    pub(crate) fn deleted_by(&self, event: &Event) -> Ids {
        let items = match event {
            Event::Withdrawn { to: None, items, .. } => items,
            Event::Removed { reason, items, .. } if Cause::of_removal(*reason) == Cause::Purged => {
                items
            }
            Event::Purged { ends, dead, .. } if !ends.is_empty() => return self.purged(*dead),
            _ => return Ids::default(),
        };
        let delivered = items.iter().filter(|item| item.id.attempt > 0);
        Ids::new(delivered.map(|item| item.id.seq..=item.id.seq).collect())
    }

    fn purged(&self, with_dead: bool) -> Ids {
        let delayed = self.index.delayed.iter().map(|(_, place)| place);
        let dead = self.index.dead.iter().filter(|_| with_dead).map(|(_, place)| place);
        let places = self.index.redeliveries.iter().chain(delayed).chain(dead);
        let entries = places.filter_map(|place| self.tracked.get(place));
        let delivered = entries.filter(|entry| entry.attempts > 0);
        let paged = if with_dead { self.paged().0 } else { Vec::new() };
        Ids::new(delivered.map(|entry| entry.seq..=entry.seq).chain(paged).collect())
    }

    /// The dead messages in pages. Pages are deleted unread, so this has the finished messages between them too.
    pub(crate) fn paged(&self) -> Ids {
        if self.pages.len() == 0 {
            return Ids::default();
        }
        let live = self.tracked.values().filter(|entry| !matches!(entry.state, State::Dead(_)));
        let mut live = Vec::from_iter(live.map(|entry| entry.seq.0));
        live.sort_unstable();
        let mut ranges = Vec::new();
        for page in self.pages.iter() {
            let (mut first, end) = (*page.seqs.start(), page.seqs.end().saturating_add(1));
            let later = &live[live.partition_point(|seq| *seq < first)..];
            for gap in later.iter().copied().take_while(|seq| *seq < end).chain([end]) {
                ranges.extend((first < gap).then(|| Seq(first)..=Seq(gap - 1)));
                first = gap.saturating_add(1);
            }
        }
        Ids::new(ranges)
    }
}
