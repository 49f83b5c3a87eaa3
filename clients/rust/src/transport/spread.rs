//! Connections for requests that stay open: streams, and receives that wait. There are as many as these need, because one that had to wait
//! for a place would not get its queue's messages meanwhile.

use super::address::Pool;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A connection of HTTP/2 takes 128 requests at once, through some proxies 100.
const PLACES: usize = 100;

pub(super) struct Spread {
    new_pool: Box<dyn Fn() -> Pool + Send + Sync>,
    pools: Mutex<Vec<(Pool, Arc<Semaphore>)>>,
}

impl Spread {
    pub(super) fn new(new_pool: impl Fn() -> Pool + Send + Sync + 'static) -> Self {
        Self { new_pool: Box::new(new_pool), pools: Mutex::default() }
    }

    /// The first pool with a free place, and that place. So later ones go idle, and close their connections.
    pub(super) fn take(&self) -> (Pool, OwnedSemaphorePermit) {
        let mut pools = self.pools.lock();
        loop {
            for (pool, places) in &*pools {
                if let Ok(place) = Arc::clone(places).try_acquire_owned() {
                    return (Arc::clone(pool), place);
                }
            }
            pools.push(((self.new_pool)(), Arc::new(Semaphore::new(PLACES))));
        }
    }
}
