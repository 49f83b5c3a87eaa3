//! The bounds that all tenants have in common. Each tenant gets three quarters of what the others leave, so none can use one up.

pub mod allocator;
mod follow_ups;
mod memory;
mod pool;
mod stored;
mod tenancy;

pub(crate) use follow_ups::{Backlog, Disks, Growth, JobRoom, QueueGrowth};
pub(crate) use memory::{Balance, NO_MEMORY_FOR_QUEUES, StateBytes, short_of_memory};
pub use memory::{Charge, MemoryAccount, Step, Turn, Use};
pub use pool::{Oversize, Pool, Taken, Tenant};
pub(crate) use stored::StoredBytes;
pub(crate) use tenancy::{Sharer, Tenancy, Who};

/// How much more a tenant may take. One that has nothing may take the last.
pub const fn room(used: u64, free: u64) -> u64 {
    if used == 0 && free == 1 { 1 } else { free.saturating_mul(3).saturating_sub(used) / 4 }
}

/// Whether a tenant may take `more`, when `all` of `max` is used. Its `own` part is counted only if that could matter.
pub(crate) fn fits(more: usize, (all, max): (usize, usize), own: impl FnOnce() -> usize) -> bool {
    let fits = |used: usize| more as u64 <= room(used as u64, max.saturating_sub(all) as u64);
    fits(all) || fits(own())
}

/// Why a tenant gets no more of a bound.
pub(crate) fn spent(bound: impl std::fmt::Display) -> String {
    format!(
        "this tenant has used its share of {bound}: a tenant may use three quarters of what other tenants leave free"
    )
}

/// The most that each may keep of what it has `used`, so that all fit into `room`. Those that have the most lose first.
pub(crate) fn level(used: impl Iterator<Item = usize>, mut room: usize) -> usize {
    let mut used = Vec::from_iter(used);
    used.sort_unstable();
    for (left, own) in (1..=used.len()).rev().zip(used) {
        if own > room / left {
            return room / left;
        }
        room -= own;
    }
    usize::MAX
}

/// All prefixes of a name, from the empty one to the name itself.
fn prefixes(name: &str) -> impl Iterator<Item = &str> {
    (0..=name.len()).filter_map(|end| name.get(..end))
}
