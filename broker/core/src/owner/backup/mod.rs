//! Backups: a queue is saved while it works, and restored before it does.

mod restore;
mod save;

pub(super) use restore::{Done, stored};
pub(crate) use save::{lost, salvage};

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
        BackupStep::Pin(answer) => {
            let pin = save::pin(shard, queue);
            shard.answer_when_durable(answer, pin);
        }
        BackupStep::Cut(pin, answer) => drop(answer.send(save::cut(shard, queue, pin))),
        BackupStep::Restore(name, batch, answer) => {
            restore::store(shard, deliveries, queue, &name, *batch, answer)
        }
    }
}
