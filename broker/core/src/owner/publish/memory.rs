//! Publishes that take memory while they wait in their queue. A plain backlog takes none.

use super::Sink;
use super::job::Job;
use super::prefix_bytes::is_moving;
use crate::api::group::{Role, has_role};
use crate::api::{Fault, NewMessage, QueueId};
use crate::owner::shard::Shard;
use crate::share::{NO_MEMORY_FOR_QUEUES, short_of_memory};
use crate::state::memory::ENTRY;

/// Why such publishes are refused. Purging helps only a queue whose own messages take memory.
pub(crate) fn no_memory(shard: &Shard<impl Sink>, queue: QueueId) -> String {
    let has_own = shard.state.queue(queue).is_some_and(|state| state.memory().queues > 0);
    let why = match has_own {
        true => {
            "the queue has used up its share of the memory, and takes no more messages with a delay, a unique key, a group or a new \
             priority; finish or purge messages, or raise the memory limit"
        }
        false => NO_MEMORY_FOR_QUEUES,
    };
    why.to_owned()
}

fn bytes(shard: &Shard<impl Sink>, queue: QueueId, message: &NewMessage) -> u64 {
    let Some(state) = shard.state.queue(queue) else { return 0 };
    let role = has_role(message).then(|| Role::of(message, 0).ok()).flatten();
    let bytes = match role {
        Some(Role { follower: Some(group), .. }) => {
            2 * ENTRY + state.memory_for_members(group.size)
        }
        Some(Role { member: Some(_), .. }) => 0,
        _ => state.memory_for(message),
    };
    // A dead letter frees its source's memory, and a group that others wait for lets those finish.
    let frees = || is_moving(message) || role.is_some_and(|role| state.nesting(&role) > 0);
    if bytes == 0 || frees() { 0 } else { bytes }
}

/// Leaves the picks for which there is memory, and fails if that is none of them.
pub(super) fn admit(
    shard: &Shard<impl Sink>,
    job: &Job,
    picks: &mut Vec<(usize, u64)>,
) -> Result<(), Fault> {
    let keeps_dropped = shard
        .queues
        .get(&job.queue)
        .is_some_and(|runtime| runtime.drops() && runtime.keeps_dropped());
    if keeps_dropped && shard.room_for_entries(job.queue, 1) == 0 {
        let why = "the queue has used up its share of the memory, and cannot keep more dropped messages as dead";
        return Err(short_of_memory(why.to_owned()).into());
    }
    let sizes = picks.iter().map(|(index, _)| bytes(shard, job.queue, &job.messages[*index]));
    let wanted = sizes.clone().sum();
    if wanted == 0 {
        return Ok(());
    }
    let room = shard.room_for_state(job.queue, wanted, job.is_follow_up);
    if room < wanted {
        let fit = sizes.scan(room, |left, size| left.checked_sub(size).map(|rest| *left = rest));
        let fit = fit.count();
        picks.truncate(fit);
    }
    if picks.is_empty() { Err(short_of_memory(no_memory(shard, job.queue)).into()) } else { Ok(()) }
}
