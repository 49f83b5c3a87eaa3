//! How large a payload may be. Every node of a cluster knows that of each queue.

use super::Broker;
use crate::api::{AMQP_PAYLOAD_MAX, LARGE_PAYLOAD_MAX, PAYLOAD_FLOOR, PAYLOAD_MAX};
use crate::name::QueueName;
use std::sync::atomic::Ordering::Relaxed;

impl Broker {
    /// The limit for a payload of this length. One that every queue takes costs no look at its queue.
    #[inline]
    pub(crate) fn payload_max(&self, name: &QueueName, len: usize) -> usize {
        let usual = self.inner.bounds.payload_max;
        if len <= usual.min(PAYLOAD_FLOOR) {
            usual
        } else {
            self.own_payload_max(name).unwrap_or(usual)
        }
    }

    pub(crate) fn own_payload_max(&self, name: &QueueName) -> Option<usize> {
        self.inner.registry.find(name).ok()?.payload_max()
    }

    /// No queue takes more over HTTP.
    pub(crate) fn highest_payload_max(&self) -> usize {
        self.inner.registry.highest_payload_max.load(Relaxed).max(self.inner.bounds.payload_max)
    }

    pub(crate) fn amqp_payload_max(&self) -> usize {
        let max = self.inner.options.amqp_payload_max.or(self.lowered_payload_max());
        max.unwrap_or(AMQP_PAYLOAD_MAX).min(LARGE_PAYLOAD_MAX)
    }

    pub(crate) fn webhook_payload_max(&self, name: &QueueName) -> usize {
        self.own_payload_max(name).or(self.lowered_payload_max()).unwrap_or(LARGE_PAYLOAD_MAX)
    }

    /// An operator who has lowered the limit means every way in.
    fn lowered_payload_max(&self) -> Option<usize> {
        Some(self.inner.bounds.payload_max).filter(|max| *max < PAYLOAD_MAX)
    }
}
