//! Which queues a tick looks at. Its work is bounded, however many there are.

use crate::api::{ByQueue, QueueId};
use crate::bounds;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// How often an owner looks at leases, waits that are over, and what can be freed.
pub(crate) const TICK: Duration = Duration::from_millis(25);

/// A pass over queues, which may take several ticks.
#[derive(Debug, Default)]
pub(crate) struct Pass(VecDeque<QueueId>);

impl Pass {
    /// The queues for this tick. If the last pass is over, one over `all` begins.
    pub(crate) fn next(&mut self, all: impl FnOnce() -> VecDeque<QueueId>) -> Vec<QueueId> {
        if self.is_over() {
            self.0 = all();
        }
        self.0.drain(..self.0.len().min(bounds::queues_a_tick())).collect()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_empty()
    }
}

/// A queue is *awake* while the ticks look at it. It *rests* while nothing can happen in it before a known time, unless it is touched.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    awake: BTreeSet<QueueId>,
    resting: ByQueue<Duration>,
    by_time: BTreeSet<(Duration, QueueId)>,
    pass: Pass,
}

impl Watched {
    pub(super) fn new(awake: BTreeSet<QueueId>) -> Self {
        Self { awake, ..Self::default() }
    }

    pub(crate) fn insert(&mut self, queue: QueueId) {
        if self.awake.insert(queue) {
            self.end_rest(queue);
        }
    }

    pub(crate) fn remove(&mut self, queue: QueueId) {
        self.awake.remove(&queue);
        self.end_rest(queue);
    }

    pub(crate) fn rest(&mut self, queue: QueueId, until: Duration) {
        self.remove(queue);
        self.resting.insert(queue, until);
        self.by_time.insert((until, queue));
    }

    fn end_rest(&mut self, queue: QueueId) {
        if let Some(until) = self.resting.remove(&queue) {
            self.by_time.remove(&(until, queue));
        }
    }

    /// With those that rest.
    pub(crate) fn len(&self) -> usize {
        self.awake.len() + self.resting.len()
    }

    pub(crate) fn is_any_awake(&self) -> bool {
        !self.awake.is_empty()
    }

    pub(crate) fn first_rest_ends(&self) -> Option<Duration> {
        self.by_time.first().map(|(until, _)| *until)
    }

    /// The queues for this tick. Between two passes it wakes those that are `due`, and those whose rest is over.
    pub(crate) fn next(
        &mut self,
        due: impl Iterator<Item = QueueId>,
        now: Duration,
    ) -> Vec<QueueId> {
        if self.pass.is_over() {
            due.for_each(|queue| self.insert(queue));
            while let Some(&(_, queue)) = self.by_time.first().filter(|(until, _)| *until <= now) {
                self.insert(queue);
            }
        }
        self.pass.next(|| self.awake.iter().copied().collect())
    }

    pub(crate) fn is_within_pass(&self) -> bool {
        !self.pass.is_over()
    }
}
