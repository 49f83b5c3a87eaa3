//! Limits on how fast tenants publish, and what a refusal by them says.

use plimsoll::limits::Size;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The most bytes of the name of a tenant or a tier.
pub(crate) const TENANT_MAX: usize = 64;
/// The highest rate and the largest burst.
pub const RATE_MAX: u64 = 1_000_000_000;
const TIERS_MAX: usize = 100;
const TENANTS_MAX: usize = 10_000;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Limits on publishing. By default there are none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Rates {
    /// The tier of publishers without a token, or whose token names no tier that exists. Null leaves them without a limit.
    pub default_tier: Option<String>,
    /// At most 100 tiers. A name has 1 to 64 of `a-z`, `0-9`, `_` and `-`.
    pub tiers: BTreeMap<String, Tier>,
    /// At most 10,000 tenants, each with a tier that replaces the one in its tokens.
    pub tenants: BTreeMap<String, String>,
    /// The rate of all publishers together.
    pub node: Rate,
    /// A tenant is demoted if, for this long, it is refused more than twice as often as its rate allows: 1s to 1d, or 0s for never.
    #[serde(serialize_with = "write_time", deserialize_with = "read_time")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub demote_after: Duration,
    /// How long a demoted tenant has half of its rate, 1s to 1d.
    #[serde(serialize_with = "write_time", deserialize_with = "read_time")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub demote_for: Duration,
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            default_tier: None,
            tiers: BTreeMap::new(),
            tenants: BTreeMap::new(),
            node: Rate::default(),
            demote_after: Duration::from_secs(5 * 60),
            demote_for: Duration::from_secs(5 * 60),
        }
    }
}

impl Rates {
    pub(crate) const TENANTS_MAX: usize = TENANTS_MAX;

    /// A copy with only these tenants, or with all for `None`.
    #[must_use]
    pub fn part(&self, tenants: Option<&[&str]>) -> Self {
        let Some(names) = tenants else { return self.clone() };
        let (default_tier, tiers) = (self.default_tier.clone(), self.tiers.clone());
        let mut part = Self { default_tier, tiers, tenants: BTreeMap::new(), ..*self };
        let found = names.iter().filter_map(|name| self.tenants.get_key_value(*name));
        part.tenants.extend(found.map(|(name, tier)| (name.clone(), tier.clone())));
        part
    }

    /// Puts a changed [part](Self::part) back.
    pub(crate) fn set_part(&mut self, tenants: Option<&[&str]>, part: Self) {
        let mut others = std::mem::replace(self, part).tenants;
        if let Some(names) = tenants {
            names.iter().for_each(|name| drop(others.remove(*name)));
            let own = std::mem::replace(&mut self.tenants, others);
            self.tenants.extend(own);
        }
    }

    /// One node's share of each tier, in a cluster of format 1, which has no tallies. Quotas are divided among all nodes, because one that is down may have used its part.
    pub(crate) fn share(&self, (alive, all): (u64, u64)) -> Self {
        // Zero would mean no limit.
        let part = |whole: u64, among: u64| (whole / among.max(1)).max(whole.min(1));
        let mut share = self.clone();
        for tier in share.tiers.values_mut() {
            *tier = Tier {
                per_second: part(tier.per_second, alive),
                burst: part(tier.burst, alive),
                messages_per_day: part(tier.messages_per_day, all),
                bytes_per_day: part(tier.bytes_per_day, all),
            };
        }
        share
    }
}

/// A token bucket. A message costs 1 per 16 KiB, rounded up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Rate {
    /// The cost that is allowed each second, at most 1,000,000,000. 0 for no limit.
    pub per_second: u64,
    /// The cost that is allowed at once, at most 1,000,000,000. 0 for as much as `per_second`.
    pub burst: u64,
}

/// What each tenant of a class of service may publish.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Tier {
    /// The cost that is allowed each second, at most 1,000,000,000. 0 for no limit.
    pub per_second: u64,
    /// The cost that is allowed at once, at most 1,000,000,000. 0 for as much as `per_second`.
    pub burst: u64,
    /// The most messages in any 24 hours. 0 for no limit.
    pub messages_per_day: u64,
    /// The most bytes in any 24 hours. 0 for no limit. A change may also name a size such as `"5GiB"`.
    #[serde(deserialize_with = "read_size")]
    pub bytes_per_day: u64,
}

fn write_time<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&humantime::format_duration(*time))
}

fn read_time<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let value = serde_json::Value::deserialize(from)?;
    let time = value.as_str().and_then(|text| humantime::parse_duration(text).ok());
    time.ok_or_else(|| Error::custom("expected a time such as \"5m\""))
}

fn read_size<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let value = serde_json::Value::deserialize(from)?;
    let size = value.as_u64().or_else(|| Some(value.as_str()?.parse::<Size>().ok()?.0));
    size.ok_or_else(|| Error::custom("expected a number of bytes, or a size such as \"5GiB\""))
}

impl Rate {
    /// What its bucket holds.
    pub(crate) const fn capacity(self) -> u64 {
        if self.burst == 0 { self.per_second } else { self.burst }
    }

    fn check(self, path: &str) -> Result<(), RatesError> {
        for (field, value) in [("per_second", self.per_second), ("burst", self.burst)] {
            if value > RATE_MAX {
                return wrong(format!("{path}.{field}"), format!("0 to {RATE_MAX} are allowed"));
            }
        }
        if self.per_second == 0 && self.burst > 0 {
            return wrong(format!("{path}.burst"), "has no effect without per_second");
        }
        Ok(())
    }
}

impl Tier {
    pub(crate) const fn rate(self) -> Rate {
        Rate { per_second: self.per_second, burst: self.burst }
    }
}

/// A setting of [`Rates`] that is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", field.escape_debug())]
pub struct RatesError {
    /// Its path, such as `rates.tiers.free.burst`.
    pub field: String,
    /// What is allowed.
    pub reason: String,
}

fn wrong(field: impl Into<String>, reason: impl Into<String>) -> Result<(), RatesError> {
    Err(RatesError { field: field.into(), reason: reason.into() })
}

impl Rates {
    /// Checks the bounds, and that each tier that is named exists.
    ///
    /// # Errors
    /// The first setting that is wrong.
    pub fn check(&self) -> Result<(), RatesError> {
        if self.tiers.len() > TIERS_MAX {
            return wrong("rates.tiers", format!("at most {TIERS_MAX} are allowed"));
        }
        if self.tenants.len() > TENANTS_MAX {
            return wrong("rates.tenants", format!("at most {TENANTS_MAX} are allowed"));
        }
        // These names go into headers, labels and the names of variables as they are.
        let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
        for (name, tier) in &self.tiers {
            let path = format!("rates.tiers.{name}");
            if !(1..=TENANT_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
                return wrong(path, "the name of a tier has 1 to 64 of a-z, 0-9, _ and -");
            }
            tier.rate().check(&path)?;
        }
        self.node.check("rates.node")?;
        if let Some(tier) = &self.default_tier {
            self.check_exists("rates.default_tier".to_owned(), tier)?;
        }
        for (tenant, tier) in &self.tenants {
            let path = format!("rates.tenants.{tenant}");
            if !(1..=TENANT_MAX).contains(&tenant.len()) || tenant.contains(char::is_control) {
                return wrong(path, "a tenant has 1 to 64 bytes without control characters");
            }
            self.check_exists(path, tier)?;
        }
        let allowed = Duration::from_secs(1)..=DAY;
        if !self.demote_after.is_zero() && !allowed.contains(&self.demote_after) {
            return wrong("rates.demote_after", "1s to 1d are allowed, or 0s for never");
        }
        if !allowed.contains(&self.demote_for) {
            return wrong("rates.demote_for", "1s to 1d are allowed");
        }
        Ok(())
    }

    fn check_exists(&self, path: String, tier: &str) -> Result<(), RatesError> {
        if self.tiers.contains_key(tier) {
            return Ok(());
        }
        let known: Vec<&str> = self.tiers.keys().map(String::as_str).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        wrong(path, format!("there is no tier {tier:?}; rates.tiers has {known}"))
    }
}

/// One of the limits that a publisher meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RateLimit {
    /// The rate of its tier.
    PerSecond,
    /// The daily quota of messages of its tier.
    MessagesPerDay,
    /// The daily quota of bytes of its tier.
    BytesPerDay,
    /// The rate of the node.
    Node,
}

/// A refusal by a rate or a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateLimited {
    /// Whose budget it is: a tenant, `token:ID` or `address:IP`.
    pub tenant: Arc<str>,
    /// Its tier.
    pub tier: Option<Arc<str>>,
    /// The limit that refuses for the longest time.
    pub by: RateLimit,
    /// The value of its setting.
    pub limit: u64,
    /// All limits that refuse.
    pub reasons: Vec<RateLimit>,
    /// When the same request fits, if nothing else is published.
    pub retry_after: Duration,
    /// For how much longer the tenant is demoted.
    pub demoted_for: Option<Duration>,
}

impl RateLimited {
    /// The path of the setting that refuses.
    #[must_use]
    pub(crate) fn setting(&self) -> String {
        let field = match self.by {
            RateLimit::Node => return "rates.node.per_second".to_owned(),
            RateLimit::PerSecond => "per_second",
            RateLimit::MessagesPerDay => "messages_per_day",
            RateLimit::BytesPerDay => "bytes_per_day",
        };
        format!("rates.tiers.{}.{field}", self.tier.as_deref().unwrap_or_default())
    }
}

impl fmt::Display for RateLimited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.by {
            RateLimit::Node => f.write_str("the node is at its rate"),
            RateLimit::PerSecond => write!(f, "{:?} is above its rate", self.tenant),
            _ => write!(f, "{:?} has used up its daily quota", self.tenant),
        }?;
        write!(f, " ({} = {})", self.setting(), self.limit)?;
        if let Some(left) = self.demoted_for {
            write!(f, "; it is demoted to half of its rate for {} s", left.as_secs().max(1))?;
        }
        write!(f, "; try again in {} ms", self.retry_after.as_micros().div_ceil(1_000))
    }
}
