//! What the stored tokens say about tenants, for work that has no caller.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Who pays for a publish.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Who {
    pub(crate) account: Arc<str>,
    /// The tier that its token names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tier: Option<Arc<str>>,
}

/// When a token was created, and its id.
type TokenKey = (u64, u64);
type ByToken = BTreeMap<(Arc<str>, TokenKey), Arc<str>>;

/// Whose share something uses that a message has left behind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sharer<T> {
    Tenant(T),
    /// Empty for the queues that no prefix covers.
    Prefix(String),
}

#[derive(Debug, Default)]
pub(crate) struct Tenancy {
    /// By account.
    tiers: Mutex<ByToken>,
    /// The empty one stands for the tenants that may declare or consume without a prefix.
    prefixes: Mutex<BTreeMap<String, BTreeSet<TokenKey>>>,
    /// By prefix.
    tenants: Mutex<ByToken>,
    /// The name of each queue, and whether it is being restored.
    queues: Mutex<BTreeMap<u64, (Box<str>, bool)>>,
    /// The prefixes of a backup. Its tokens are restored last.
    expected: Mutex<Vec<String>>,
}

impl Tenancy {
    pub(crate) fn add(&self, token: TokenKey, who: Option<Who>, prefix: &str) {
        self.tiers.lock().extend(who.and_then(|of| Some(((of.account, token), of.tier?))));
        if !prefix.is_empty() {
            self.prefixes.lock().entry(prefix.to_owned()).or_default().insert(token);
        }
    }

    /// Follows [`Self::add`] for a token with a tenant.
    pub(crate) fn add_tenant(
        &self,
        token: TokenKey,
        tenant: Arc<str>,
        prefix: &str,
        may_take: bool,
    ) {
        self.tenants.lock().insert((prefix.into(), token), tenant);
        if may_take {
            self.prefixes.lock().entry(prefix.to_owned()).or_default().insert(token);
        }
    }

    pub(crate) fn add_queue(&self, id: u64, name: &str, is_restoring: bool) {
        self.queues.lock().insert(id, (name.into(), is_restoring));
    }

    pub(crate) fn remove_queue(&self, id: u64) {
        self.queues.lock().remove(&id);
    }

    pub(crate) fn expect_prefixes(&self, mut prefixes: Vec<String>) {
        prefixes.sort_unstable();
        *self.expected.lock() = prefixes;
    }

    pub(crate) fn remove(&self, token: TokenKey, who: Option<Who>, prefix: &str) {
        self.tenants.lock().remove(&(prefix.into(), token));
        if let Some(who) = who {
            self.tiers.lock().remove(&(who.account, token));
        }
        let mut prefixes = self.prefixes.lock();
        if prefixes.get_mut(prefix).is_some_and(|of| of.remove(&token) && of.is_empty()) {
            prefixes.remove(prefix);
        }
    }

    /// The same account with the tier of its newest token, if any names one.
    pub(crate) fn current(&self, Who { account, tier }: Who) -> Who {
        let own = (Arc::clone(&account), (0, 0))..=(Arc::clone(&account), (u64::MAX, u64::MAX));
        let newest = self.tiers.lock().range(own).next_back().map(|(_, tier)| Arc::clone(tier));
        Who { account, tier: newest.or(tier) }
    }

    pub(crate) fn is_used(&self) -> bool {
        !self.prefixes.lock().is_empty() || !self.tenants.lock().is_empty()
    }

    /// Whether tokens of several tenants cover a queue.
    pub(crate) fn is_shared(&self, name: &str) -> bool {
        let tenants = self.tenants.lock();
        let mut all = super::prefixes(name).flat_map(|prefix| {
            tenants.range((Arc::from(prefix), (0, 0))..=(Arc::from(prefix), (u64::MAX, u64::MAX)))
        });
        all.next().is_some_and(|first| all.any(|other| other.1 != first.1))
    }

    /// Whether a token that is confined to `viewer`, if to any tenant, may see all that is in a queue.
    pub(crate) fn shows_all(&self, viewer: Option<&str>, queue: &str) -> bool {
        viewer.is_none() || !self.is_shared(queue)
    }

    /// The same for one message or schedule of this `owner`.
    pub(crate) fn shows(&self, viewer: Option<&str>, queue: &str, owner: Option<&str>) -> bool {
        viewer.is_none() || viewer == owner || (owner.is_none() && !self.is_shared(queue))
    }

    /// The shortest prefix of a token that covers a name. It is empty for the other names, if tenants with and without one compete.
    pub(crate) fn prefix_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        let prefixes = self.prefixes.lock();
        let rest = (prefixes.len() > 1).then_some("");
        super::prefixes(name).skip(1).chain(rest).find(|of| prefixes.contains_key(*of))
    }

    /// Tells the names that count under a prefix. Under the empty one, those are all that have no other.
    pub(crate) fn under<'a>(&self, prefix: &'a str) -> impl Fn(&str) -> bool + use<'a> {
        let mut others = Vec::<String>::new();
        if prefix.is_empty() {
            others.extend(self.prefixes.lock().keys().filter(|of| !of.is_empty()).cloned());
            others.dedup_by(|longer, shorter| longer.starts_with(shorter.as_str()));
        }
        move |name| {
            let nearest = others[..others.partition_point(|of| of.as_str() <= name)].last();
            name.starts_with(prefix) && nearest.is_none_or(|of| !name.starts_with(of))
        }
    }

    /// The message's tenant, or else its queue's prefix.
    pub(crate) fn sharer<T>(&self, queue: u64, tenant: Option<T>) -> Sharer<T> {
        let by_prefix = || {
            let (name, is_restoring) = self.queues.lock().get(&queue).cloned().unwrap_or_default();
            let known = self.prefix_of(&name).unwrap_or_default();
            if !is_restoring || !known.is_empty() {
                return Sharer::Prefix(known.to_owned());
            }
            let expected = self.expected.lock();
            let is_expected = |of: &&str| expected.binary_search_by_key(of, String::as_str).is_ok();
            // A node that has not heard of the backup's tokens takes each queue for a tenant.
            Sharer::Prefix(
                super::prefixes(&name).skip(1).find(is_expected).unwrap_or(&name).to_owned(),
            )
        };
        tenant.map_or_else(by_prefix, Sharer::Tenant)
    }

    /// Whether the tenant of a name may take `more` of a bound. `used` has what each name takes.
    pub(crate) fn fits<'a>(
        &self,
        (name, more): (&str, usize),
        bound: (usize, usize),
        used: impl Iterator<Item = (&'a str, usize)>,
    ) -> bool {
        self.prefix_of(name).is_none_or(|prefix| {
            super::fits(more, bound, || {
                let is_own = self.under(prefix);
                used.filter(|of| is_own(of.0)).map(|of| of.1).sum()
            })
        })
    }
}
