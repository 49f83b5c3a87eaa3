//! What operators see of the ledger: figures for metrics, and what needs attention. Pure.

use super::account::Allowance;
use super::ledger::{Ledger, Surface, tier_of};
use crate::api::{AttentionItem, RateLimit};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most tenants with a label of their own in a metric, and with an item of attention.
const NAMED_MAX: usize = 100;
/// The label of all other tenants.
pub(crate) const OTHER: &str = "other";
/// The upper bounds of the histogram of how full buckets are.
pub(crate) const FILL_BOUNDS: [f64; 6] = [0.0, 0.1, 0.25, 0.5, 0.75, 1.0];

/// The buckets of one tier's active tenants.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fill {
    /// How many are at most as full as each of [`FILL_BOUNDS`].
    pub(crate) counts: [u64; FILL_BOUNDS.len()],
    pub(crate) sum: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Refused messages by surface and tier.
    pub(crate) refused: BTreeMap<(Surface, String), u64>,
    /// The busiest tenants, with the cost that they have paid and their refused messages.
    pub(crate) tenants: Vec<(Arc<str>, u64, u64)>,
    pub(crate) refused_others: u64,
    pub(crate) fills: BTreeMap<String, Fill>,
    /// The tenants that have used most of a quota, with their tier and that share.
    pub(crate) quotas: Vec<(Arc<str>, String, f64)>,
    /// By tier and quota: the used shares of its tenants added up, and how many have used some.
    pub(crate) tier_quotas: BTreeMap<(String, &'static str), (f64, u32)>,
    /// The cost of all publishes.
    pub(crate) paid: u64,
    pub(crate) node_per_second: u64,
    pub(crate) demotions: u64,
    pub(crate) demoted: usize,
}

fn share_left(of: &Allowance) -> f64 {
    of.remaining as f64 / of.limit as f64
}

impl Ledger {
    pub(super) fn report(&mut self, now: u64) -> Report {
        self.reported_paid = self.reported_paid.max(self.paid);
        let mut report = Report {
            paid: self.reported_paid,
            refused: self.refused.clone(),
            node_per_second: self.rates.node.per_second,
            demotions: self.demotions,
            ..Report::default()
        };
        // A counter that begins at 1 has no rate for its first refusal.
        for tier in self.rates.tiers.keys() {
            for surface in [Surface::Publish, Surface::Read] {
                report.refused.entry((surface, tier.clone())).or_default();
            }
        }
        let mut quotas = Vec::new();
        for (name, account) in &mut self.accounts {
            account.quota.expire(now);
            report.demoted += usize::from(account.bucket.slow_until > now);
            let found = tier_of(&self.rates, name, account.token_tier.as_deref());
            let Some((tier_name, tier)) = found else { continue };
            let mut used = None;
            for allowance in account.allowances(now, tier).into_iter().flatten() {
                let left = share_left(&allowance);
                if allowance.of != RateLimit::PerSecond {
                    used = Some(f64::max(1.0 - left, used.unwrap_or(0.0)));
                    if left < 1.0 {
                        let is_bytes = allowance.of == RateLimit::BytesPerDay;
                        let quota = if is_bytes { "bytes_per_day" } else { "messages_per_day" };
                        let all =
                            report.tier_quotas.entry((tier_name.to_owned(), quota)).or_default();
                        *all = (all.0 + 1.0 - left, all.1 + 1);
                    }
                    continue;
                }
                let fill = report.fills.entry(tier_name.to_owned()).or_default();
                fill.sum += left;
                let bounds = fill.counts.iter_mut().zip(FILL_BOUNDS);
                bounds.for_each(|(count, bound)| *count += u64::from(left <= bound));
            }
            quotas.extend(used.map(|used| (Arc::clone(name), tier_name, used)));
        }
        quotas.sort_unstable_by(|one, other| other.2.total_cmp(&one.2));
        let most = quotas.into_iter().take(NAMED_MAX);
        report.quotas = most.map(|(name, tier, used)| (name, tier.to_owned(), used)).collect();
        let accounts = self.accounts.iter_mut().filter(|(name, _)| ***name != *OTHER);
        let mut busiest: Vec<_> = accounts.collect();
        busiest.sort_unstable_by_key(|(_, account)| Reverse(account.activity));
        // A refusal is reported under one label for good, so that no counter falls.
        for (rank, (name, account)) in busiest.into_iter().enumerate() {
            let new = std::mem::take(&mut account.unreported);
            if rank < NAMED_MAX {
                account.refused += new;
                self.refused_named += new;
                account.reported_paid = account.reported_paid.max(account.paid);
                report.tenants.push((Arc::clone(name), account.reported_paid, account.refused));
            }
        }
        report.refused_others = self.refused.values().sum::<u64>() - self.refused_named;
        report
    }

    pub(super) fn attention(&self, now: u64, wall_ms: u64) -> Vec<AttentionItem> {
        let item = |reason, since: u64, detail| {
            let since_ms = wall_ms.saturating_sub(now.saturating_sub(since) / 1_000);
            AttentionItem::new(reason, "soft", since_ms, detail)
        };
        let demoted = self.demoted.iter().filter_map(|(name, since)| {
            let until = self.accounts.get(name)?.bucket.slow_until;
            let left = until.checked_sub(now).filter(|left| *left > 0)?.div_ceil(1_000_000);
            let detail = format!("{name:?} stayed above its rate, and has half of it for {left} s");
            Some(item("demoted", *since, detail))
        });
        let unknown = self.unknown_tiers.iter().map(|(name, since)| {
            let instead = match &self.rates.default_tier {
                Some(tier) => format!("it has the default tier {tier:?}"),
                None => "it has no tier".to_owned(),
            };
            let detail =
                format!("a token names the tier {name:?}, which does not exist; {instead}");
            item("settings", *since, detail)
        });
        demoted.take(NAMED_MAX).chain(unknown.take(NAMED_MAX)).collect()
    }
}
