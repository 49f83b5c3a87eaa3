//! What the stored tokens say about tenants, for work that has no caller.

use crate::task::lock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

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
type Tiers = BTreeMap<(Arc<str>, TokenKey), Arc<str>>;

#[derive(Debug, Default)]
pub(crate) struct Tenancy {
    /// By account.
    tiers: Mutex<Tiers>,
    prefixes: Mutex<BTreeMap<String, BTreeSet<TokenKey>>>,
}

impl Tenancy {
    pub(crate) fn add(&self, token: TokenKey, who: Option<Who>, prefix: &str) {
        lock(&self.tiers).extend(who.and_then(|of| Some(((of.account, token), of.tier?))));
        if !prefix.is_empty() {
            lock(&self.prefixes).entry(prefix.to_owned()).or_default().insert(token);
        }
    }

    pub(crate) fn remove(&self, token: TokenKey, who: Option<Who>, prefix: &str) {
        if let Some(who) = who {
            lock(&self.tiers).remove(&(who.account, token));
        }
        let mut prefixes = lock(&self.prefixes);
        if prefixes.get_mut(prefix).is_some_and(|of| of.remove(&token) && of.is_empty()) {
            prefixes.remove(prefix);
        }
    }

    /// The same account with the tier of its newest token, if any names one.
    pub(crate) fn current(&self, Who { account, tier }: Who) -> Who {
        let own = (Arc::clone(&account), (0, 0))..=(Arc::clone(&account), (u64::MAX, u64::MAX));
        let newest = lock(&self.tiers).range(own).next_back().map(|(_, tier)| Arc::clone(tier));
        Who { account, tier: newest.or(tier) }
    }

    pub(crate) fn has_prefixes(&self) -> bool {
        !lock(&self.prefixes).is_empty()
    }

    /// The shortest prefix of a token that covers a name.
    pub(crate) fn prefix_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        let prefixes = lock(&self.prefixes);
        (1..=name.len()).filter_map(|end| name.get(..end)).find(|of| prefixes.contains_key(*of))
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
                used.filter(|of| of.0.starts_with(prefix)).map(|of| of.1).sum()
            })
        })
    }
}
