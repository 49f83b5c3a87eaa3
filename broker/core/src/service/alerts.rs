//! What an operator should know now of this node, with the reasons of the queues that it leads.

use super::Service;
use super::lately::Refusing;
use crate::activity::{Concern, Figures};
use crate::api::AttentionItem;
use crate::share::NO_MEMORY_FOR_QUEUES;
use crate::task::{Boxed, boxed, spawn_blocking};
use crate::tree::CollectTree;
use std::collections::{BTreeMap, BTreeSet};

/// In a queue that works, ready messages wait for a moment all the time.
const READY_FOR_MS: u64 = 2_000;
/// The most items for each concern. The list of queues has all.
const QUEUES_MAX: usize = 100;

impl Service {
    pub(super) fn attention(&self) -> Boxed<'_, Vec<AttentionItem>> {
        boxed(async move {
            let (all, broker) = (self.broker.survey().await, self.broker.clone());
            let mut items = self.broker.attention();
            items.extend(self.options.certificates.iter().flat_map(|of| of.attention()));
            items.extend(self.refusals().into_iter().map(Refusing::into_alert));
            items.extend(self.loss_attention());
            let known =
                items.iter().filter_map(|of| Some((of.reason, of.queue.clone()?))).collect_tree();
            // Many queues take milliseconds: not on a thread that carries publishes.
            let more = spawn_blocking(move || {
                let is_own = |of: &&Figures| broker.leads(&of.summary.name);
                of_queues(all.iter().filter(is_own), known, broker.time().wall_ms())
            });
            items.extend(more.await.unwrap_or_default());
            items
        })
    }
}

/// An item for each reason of a queue that is not `known` yet.
fn of_queues<'a>(
    all: impl Iterator<Item = &'a Figures>,
    mut known: BTreeSet<(&'static str, String)>,
    now_ms: u64,
) -> Vec<AttentionItem> {
    let mut items: BTreeMap<Concern, Vec<AttentionItem>> = BTreeMap::new();
    for queue in all {
        for (concern, waits) in queue.explained.problems() {
            // Only a queue's own share has no time to retry. The broker has its own item for the level.
            if concern == Concern::Memory && waits.ends_in.is_some() {
                continue;
            }
            let since_ms = match &queue.summary.subscription {
                Some(subscription) if waits.reason == "missed" => subscription.missed_ms,
                _ => alert_since(concern, queue, now_ms),
            };
            let Some(since_ms) = since_ms else { continue };
            let (alike, name) = (items.entry(concern).or_default(), queue.summary.name.as_str());
            // One item stands for all queues that are not the cause.
            let name = (waits.detail != NO_MEMORY_FOR_QUEUES).then(|| name.to_owned());
            if alike.len() < QUEUES_MAX
                && known.insert((waits.reason, name.clone().unwrap_or_default()))
            {
                let item = AttentionItem::new(
                    waits.reason,
                    concern.level(),
                    since_ms,
                    waits.detail.clone(),
                );
                alike.push(AttentionItem { queue: name, ..item });
            }
        }
    }
    items.into_values().flatten().collect()
}

fn alert_since(concern: Concern, queue: &Figures, now_ms: u64) -> Option<u64> {
    use Concern as C;
    match concern {
        // The broker has its own items for these, one for a whole disk.
        C::Storage | C::Disk | C::Slowed | C::DeadLetters => None,
        // These hold nothing up.
        C::Dying | C::FallingBehind => None,
        C::Memory | C::Full | C::Schedule | C::Retrying | C::Settings => {
            Some(queue.concerned_since_ms)
        }
        _ => Some(now_ms.saturating_sub(queue.oldest_ready_ms.filter(|ms| *ms >= READY_FOR_MS)?)),
    }
}
