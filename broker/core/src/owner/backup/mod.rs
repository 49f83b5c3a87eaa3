//! Backups: a queue is saved while it works, and restored before it does.

mod restore;
mod salvage;
mod save;

pub(super) use restore::{Done, stored};
pub(crate) use salvage::{lost, mend_events, pad_logs, salvage};

use super::command::BackupStep;
use super::deliver::{self, Deliveries};
use super::shard::Shard;
use crate::api::QueueId;

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: deliver::Sink + From<Box<Done>> {}

impl<D: deliver::Sink + From<Box<Done>>> Sink for D {}

pub(super) fn step(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    step: BackupStep,
) {
    match step {
        BackupStep::Pin(pin, answer) => {
            let cut = save::pin(shard, queue, &pin);
            shard.answer_when_durable(answer, cut);
        }
        BackupStep::Cut(cut, answer) => drop(answer.send(save::cut(shard, queue, *cut))),
        BackupStep::Open(answer) => drop(answer.send(save::open(shard, queue))),
        BackupStep::Restore(name, batch, answer) => {
            restore::store(shard, deliveries, queue, &name, *batch, answer)
        }
    }
}
