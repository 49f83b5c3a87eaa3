//! What a queue stores, and what its events have freed. Until such an event is durable, a crash brings that back.

use super::{Shard, Sink};
use crate::api::QueueId;
use crate::state::Queue;
use std::collections::VecDeque;

/// Messages, and their bytes by the one rule of size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

impl Amount {
    /// All that a queue stores and that is not dead.
    pub(crate) fn stored_in(state: &Queue) -> Self {
        Self {
            messages: state.counts().stored(),
            bytes: state.bytes().saturating_sub(state.dead_bytes()),
        }
    }

    pub(crate) const fn is_nothing(self) -> bool {
        self.messages == 0 && self.bytes == 0
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_add(other.messages),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(crate) const fn at_most(self, other: Self) -> Self {
        self.less(self.less(other))
    }

    pub(crate) const fn less(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(other.messages),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

/// What events have freed, and how many journal entries there were then.
#[derive(Debug, Default)]
pub(crate) struct Freed(VecDeque<(u64, Amount)>);

impl Freed {
    /// An event, the last of `pushed` journal entries, has freed so much; `durable` of them are durable.
    fn note(&mut self, freed: Amount, pushed: u64, durable: u64) {
        while self.0.front().is_some_and(|(at, _)| *at <= durable) {
            self.0.pop_front();
        }
        self.0.push_back((pushed, freed));
    }

    /// What was freed by events that are not among the first `durable` entries of the journal.
    pub(crate) fn pending(&self, durable: u64) -> Amount {
        let pending = self.0.iter().rev().take_while(|(at, _)| *at > durable);
        pending.fold(Amount::default(), |sum, (_, freed)| sum.plus(*freed))
    }
}

impl<D: Sink> Shard<D> {
    /// What a queue with strict limits stores.
    pub(super) fn strictly_stored(&self, queue: QueueId) -> Option<Amount> {
        self.queues.get(&queue).filter(|runtime| runtime.is_strict())?;
        self.state.queue(queue).map(Amount::stored_in)
    }

    /// An event was queued that may have freed something. Until it is durable a crash brings that back: what takes its place must
    /// not be confirmed before.
    pub(super) fn note_freed(&mut self, queue: QueueId, before: Amount) {
        let Some(now) = self.strictly_stored(queue) else { return };
        let (freed, pushed, durable) =
            (before.less(now), self.journal.pushed(), self.journal.durable());
        let Some(runtime) = self.queues.get_mut(&queue).filter(|_| !freed.is_nothing()) else {
            return;
        };
        runtime.freed.note(freed, pushed, durable);
    }

    /// Something is freed that a crash could bring back.
    pub(crate) fn is_freeing(&self, queue: QueueId) -> bool {
        let durable = self.journal.durable();
        self.queues.get(&queue).is_some_and(|of| !of.freed.pending(durable).is_nothing())
    }
}
