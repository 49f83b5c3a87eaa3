//! A queue whose dead messages fill the disk stops its own publishers first, so that other queues go on.

use super::Sink;
use super::job::Job;
use super::prefix_bytes::is_moving;
use crate::api::{Fault, QueueId};
use crate::owner::shard::Shard;
use crate::share::StoredBytes;
use plimsoll::{Level, LimitReason, Limited, WriteClass};
use std::time::Duration;

const HINT: Duration = Duration::from_secs(5);
/// Fewer bytes of dead messages never matter, and are not worth a look at the disk.
const FEW_BYTES: u64 = 256 << 10;

/// Why the queue refuses publishes, if that is for its dead messages.
pub(crate) fn too_many_dead(shard: &Shard<impl Sink>, queue: QueueId) -> Option<String> {
    let state = shard.state.queue(queue).filter(|state| state.dead_bytes() > 0)?;
    let bytes =
        state.dead_bytes().saturating_add(state.dead_count().saturating_mul(StoredBytes::OVERHEAD));
    let pressure = (bytes > FEW_BYTES).then(|| shard.shared.node.pressure())?;
    let disk = pressure.disks.first()?;
    (disk.level >= Level::Soft && bytes > disk.free).then(|| {
        "the disk is running short, and the queue's dead messages take more space than is left; redrive or purge them".to_owned()
    })
}

/// Running jobs and moves go on, because they may free space.
pub(super) fn admit(shard: &Shard<impl Sink>, job: &Job) -> Result<(), Fault> {
    let is_new = || {
        job.class == WriteClass::Publish && !job.is_follow_up && !job.messages.iter().all(is_moving)
    };
    match too_many_dead(shard, job.queue).filter(|_| is_new()) {
        Some(why) => Err(Limited::new(LimitReason::Disk, job.class, Level::Soft, HINT, why).into()),
        None => Ok(()),
    }
}
