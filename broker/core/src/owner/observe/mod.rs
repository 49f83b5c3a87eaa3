//! What can be seen of a shard: by a request, and by those who read figures without asking.

mod explain;
mod peek;
mod report;
mod search;
mod survey;

pub(super) use explain::{explain, show};
pub(super) use peek::peek;
pub(super) use search::window;

use super::command::{ReplyTo, Tally};
use super::deliver::Deliveries;
use super::publish::{self, Publishes};
use super::shard::{Blocked, Shard};
use crate::api::{QueueId, Waits};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use survey::{Oldest, SurveyTurn};

/// What this part's work gives.
pub(super) enum Done {
    Surveyed(Box<SurveyTurn>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: publish::Sink + From<Done> {}

impl<D: publish::Sink + From<Done>> Sink for D {}

#[derive(Debug, Default)]
pub(super) struct Observer {
    tally: Arc<Mutex<Tally>>,
    /// Who waits for the survey that is under way.
    surveying: Option<ReplyTo<()>>,
    /// The queues that the survey has not reached yet.
    unsurveyed: Vec<QueueId>,
    /// What disks and memory did to publishes when that began.
    pressure: Option<Waits>,
    /// As the last survey found them.
    oldest: BTreeMap<QueueId, Oldest>,
    /// What was last reported: the trouble of each queue that has one, whether the event log takes nothing, why workers are
    /// refused, and the bytes of idempotency keys.
    troubles: BTreeMap<QueueId, String>,
    events_fail: bool,
    blocked: Option<Blocked>,
    dedup_bytes: u64,
}

impl Observer {
    pub(super) fn new(tally: Arc<Mutex<Tally>>) -> Self {
        Self { tally, ..Self::default() }
    }

    /// After the shard was loaded again. What was reported still stands.
    pub(super) fn reset(&mut self) {
        let Self {
            oldest,
            tally: _,
            surveying: _,
            unsurveyed: _,
            pressure: _,
            troubles: _,
            events_fail: _,
            blocked: _,
            dedup_bytes: _,
        } = self;
        oldest.clear();
    }

    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.oldest.remove(&queue);
        self.troubles.remove(&queue);
    }

    pub(super) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        done: Done,
    ) {
        match done {
            Done::Surveyed(turn) => self.surveyed(shard, publishes, deliveries, *turn),
        }
    }
}
