//! The schedules of a shard's queues. A queue without any has no entry.

use super::Shard;
use crate::api::{Band, MessageState, QueueId};
use crate::name::QueueName;
use crate::timetable::{Change, Run, Schedule, Timetable};
use plimsoll::Offset;

impl Shard {
    pub(crate) fn timetable(&self, id: QueueId) -> Option<&Timetable> {
        self.timetables.get(&id)
    }

    pub(crate) fn timetables(&self) -> impl Iterator<Item = (QueueId, &Timetable)> {
        self.timetables.iter().map(|(id, timetable)| (*id, timetable))
    }

    pub(crate) fn schedule(&self, id: QueueId, name: &QueueName) -> Option<&Schedule> {
        self.timetable(id)?.schedules.get(name).map(|schedule| &**schedule)
    }

    /// One of a queue that is not there changes nothing.
    pub(crate) fn change_timetable(&mut self, id: QueueId, change: Change) {
        let timetable = self.timetables.entry(id).or_default();
        self.schedule_bytes -= timetable.bytes;
        timetable.apply(change);
        self.schedule_bytes += timetable.bytes;
        if timetable.is_empty() || !self.queues.contains_key(&id) {
            self.remove_timetable(id);
        }
    }

    pub(super) fn remove_timetable(&mut self, id: QueueId) {
        self.schedule_bytes -= self.timetables.remove(&id).map_or(0, |of| of.bytes);
    }

    /// From here on a lane's records may have to be searched for the messages of schedules.
    pub(crate) fn marked_from(&self, id: QueueId, band: Band) -> Offset {
        self.timetable(id).and_then(|of| of.keeps_from(band)).unwrap_or(Offset(u64::MAX))
    }

    /// A dead message counts as finished.
    pub(crate) fn is_unfinished(&self, id: QueueId, run: &Run, frame: &super::Frame) -> bool {
        let stands = || self.queue(id)?.stands(run.id, run.place()?, frame);
        stands().is_some_and(|of| !matches!(of.state, MessageState::Dead { .. }))
    }
}
