//! The open AMQP channels of this node. AMQP knows no leases, so the lease of a delivery does not end while its channel has it.

use crate::name::ConsumerName;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Each channel, with the boot time before which none of its leases ends. An earlier lease in its name has never reached it.
#[derive(Debug, Default)]
pub(crate) struct Holders(Mutex<BTreeMap<ConsumerName, Arc<AtomicU64>>>);

impl Holders {
    pub(crate) fn enter(&self, name: ConsumerName, earliest_ms: u64) -> Arc<AtomicU64> {
        let earliest = Arc::new(AtomicU64::new(earliest_ms));
        self.0.lock().insert(name, Arc::clone(&earliest));
        earliest
    }

    /// A later channel may have taken the name.
    pub(crate) fn leave(&self, name: &ConsumerName, entered: &Arc<AtomicU64>) {
        let mut all = self.0.lock();
        if all.get(name).is_some_and(|of| Arc::ptr_eq(of, entered)) {
            all.remove(name);
        }
    }

    pub(crate) fn holds(&self, name: &ConsumerName, until_ms: u64) -> bool {
        self.0.lock().get(name).is_some_and(|earliest| until_ms >= earliest.load(Relaxed))
    }
}
