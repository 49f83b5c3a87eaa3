//! How far restored queues that drop their oldest messages are above their limits. Held messages come back as ready ones.

use plimsoll_broker_core::api::Overflow;
use plimsoll_broker_core::backup::{Message, Queue};
use plimsoll_broker_core::name::QueueName;
use std::collections::BTreeMap;

struct Limit {
    setting: &'static str,
    max: Option<u64>,
    ready: u64,
}

/// For each queue, in messages and in bytes.
#[derive(Default)]
pub(super) struct Excess(BTreeMap<QueueName, [Limit; 2]>);

impl Excess {
    pub(super) fn add_queue(&mut self, queue: &Queue) {
        if queue.settings.overflow == Overflow::DropOldest {
            let bytes =
                (queue.settings.max_ready_bytes > 0).then_some(queue.settings.max_ready_bytes);
            let limits = [("max_ready", queue.settings.max_ready), ("max_ready_bytes", bytes)];
            self.0.insert(
                queue.name.clone(),
                limits.map(|(setting, max)| Limit { setting, max, ready: 0 }),
            );
        }
    }

    pub(super) fn add_message(&mut self, of: &Message, payload: usize, now_ms: u64) {
        let Some([messages, bytes]) = self.0.get_mut(&of.queue) else { return };
        let due_ms = (of.delay_ms > 0).then(|| of.published_ms.saturating_add(of.delay_ms));
        let is_due = of.state.retry_at_ms.or(due_ms).is_none_or(|at| at <= now_ms);
        if is_due && of.state.dead.is_none() && !of.has_expired(now_ms) {
            let texts =
                [&of.content_type, &of.correlation_id, &of.idempotency_key, &of.fairness_key];
            let headers = of.headers.iter().map(|(name, value)| name.len() + value.len());
            let beside: usize = texts.into_iter().flatten().map(String::len).chain(headers).sum();
            messages.ready += 1;
            bytes.ready += (payload + beside) as u64;
        }
    }

    /// Each queue and setting that is exceeded, and by how much.
    pub(super) fn found(&self) -> impl Iterator<Item = (&QueueName, &'static str, u64)> {
        self.0.iter().flat_map(|(queue, limits)| {
            limits.iter().filter_map(move |of| {
                let over = of.ready.saturating_sub(of.max?);
                (over > 0).then_some((queue, of.setting, over))
            })
        })
    }
}
