//! The webhooks that this node has refused lately. Their senders are not the operator's programs, so nobody else would tell of them.

use super::Service;
use super::lately::{Refusing, WEBHOOK, without_hint};
use crate::api::{Waits, Webhook};
use crate::name::QueueName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Webhooks may be rare, and not every sender tries again.
const SHOWN_FOR: Duration = Duration::from_secs(3_600);
/// Nodes send all to each other.
const TOLD_MAX: usize = 1_000;

/// By queue and status of the response, so that forged requests hide no other cause.
pub(super) type RefusedWebhooks = BTreeMap<(QueueName, u16), Entry>;

#[derive(Debug)]
pub(super) struct Entry {
    /// The setting at that time. Another one may let the sender in.
    hook: Arc<Webhook>,
    since_ms: u64,
    count: u64,
    /// In elapsed time.
    last_at: Duration,
    why: String,
}

impl Entry {
    fn lasts(&self, hook: &Arc<Webhook>, now: Duration) -> bool {
        now < self.last_at + SHOWN_FOR && self.hook == *hook
    }
}

impl Service {
    /// Notes a refusal, if the queue takes webhooks. Every token that sees the queue can read `why`.
    pub fn note_refused_webhook(&self, queue: &QueueName, status: u16, why: &str) {
        let Some(hook) = self.broker.webhook(queue) else { return };
        let (key, last_at) = ((queue.clone(), status), self.broker.time().elapsed());
        let mut all = self.lately.webhooks.lock();
        let before = all.get(&key).filter(|of| of.lasts(&hook, last_at));
        let (since_ms, count) =
            before.map_or((self.wall_ms(), 1), |of| (of.since_ms, of.count + 1));
        all.insert(
            key,
            Entry { hook, since_ms, count, last_at, why: without_hint(why).to_owned() },
        );
    }

    pub(super) fn forget_refused_webhooks(&self, now: Duration) {
        self.lately.webhooks.lock().retain(|(queue, _), of| {
            self.broker.webhook(queue).is_some_and(|hook| of.lasts(&hook, now))
        });
    }

    /// Tenants take turns in it, so that one with many queues hides no other.
    pub(super) fn refused_webhooks(&self, node: &str, now: Duration) -> Vec<Refusing> {
        let (all, mut turns) = (self.lately.webhooks.lock(), BTreeMap::new());
        let mut turn = |of: &Entry| {
            *turns.entry(of.hook.tenant()).and_modify(|turn| *turn += 1).or_insert(0_usize)
        };
        let mut ordered = Vec::from_iter(all.iter().map(|(key, of)| (turn(of), key, of)));
        ordered.sort_by_key(|of| of.0);
        let told = ordered.into_iter().take(TOLD_MAX).map(|(_, (queue, status), of)| {
            let webhooks = if of.count == 1 { "webhook" } else { "webhooks" };
            let (count, ago) = (of.count, now.saturating_sub(of.last_at).as_secs());
            let detail = format!(
                "{node} has answered {count} {webhooks} with {status}, the last {ago} s ago: {}",
                of.why
            );
            Refusing {
                queue: Some(queue.clone()),
                since_ms: of.since_ms,
                waits: Waits::new(WEBHOOK, detail),
            }
        });
        told.collect()
    }
}
