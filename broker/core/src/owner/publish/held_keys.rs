//! Holding idempotency keys, and releasing them.

use super::Sink;
use crate::api::{Fault, HELD_KEYS_MAX, HeldRows, HoldKeys, QueueId};
use crate::dedup::{Key, Publisher};
use crate::owner::shard::Shard;
use crate::reserve::Class;
use crate::share::short_of_memory;
use crate::state::held_keys::{Change, Holder, KEY_STORED};

/// The releases count also if the holds are refused, because they make room.
pub(crate) fn hold_keys(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    publisher: Publisher,
    request: &HoldKeys,
) -> Result<HeldRows, Fault> {
    let id = |text: &str| shard.dedup.id(queue, Key { publisher, ..text.into() });
    let short = |hash: u128| (hash >> 64) as u64;
    let holder = Holder { tenant: short(id("")), name: short(id(&request.holder)) };
    let mut wanted = Vec::from_iter(request.hold.iter().map(|(row, key)| (*row, id(key))));

    let held = state(shard, queue)?.held_keys();
    let released = request.release.iter().filter(|row| held.key(holder, **row).is_some());
    shard.change_held_keys(queue, &Change::releases(holder, &Vec::from_iter(released.copied())));

    let held = state(shard, queue)?.held_keys();
    wanted.retain(|(row, key)| held.key(holder, *row) != Some(*key));
    if !wanted.is_empty() {
        admit(shard, queue, holder, wanted.len())?;
        let ends = state(shard, queue)?.ends();
        shard.change_held_keys(queue, &Change::holds(holder, &ends, &wanted));
    }
    Ok(HeldRows { held: state(shard, queue)?.held_keys().rows(holder).collect() })
}

fn state(shard: &Shard<impl Sink>, queue: QueueId) -> Result<&crate::state::Queue, Fault> {
    shard.state.queue(queue).ok_or_else(|| shard.no_queue(queue))
}

fn admit(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    holder: Holder,
    count: usize,
) -> Result<(), Fault> {
    let state = state(shard, queue)?;
    let bytes = state.memory_for_held_keys(count);
    let why = if state.held_keys().count_of(holder.tenant) + count > HELD_KEYS_MAX {
        format!("a tenant holds at most {HELD_KEYS_MAX} idempotency keys in a queue")
    } else if shard.room_for_state(queue, bytes, false) < bytes {
        "the queue has used up its share of the memory, and holds no more idempotency keys".into()
    } else {
        return shard.admit(Class::NewWork, KEY_STORED * count as u64);
    };
    Err(short_of_memory(why).into())
}
