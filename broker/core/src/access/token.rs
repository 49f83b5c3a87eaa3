//! What a token allows.

use super::Digest;
use crate::api::Fault;
use crate::tree::CollectTree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A group of things that a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Right {
    /// See numbers and states, but no payloads.
    Watch,
    /// Publish messages.
    Publish,
    /// Read, receive and settle messages.
    Consume,
    /// Declare, change, pause, purge and delete queues; cancel and redrive messages.
    Declare,
    /// All of these, and tokens and settings.
    Admin,
}

impl Right {
    /// The name as it goes over the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Watch => "watch",
            Self::Publish => "publish",
            Self::Consume => "consume",
            Self::Declare => "declare",
            Self::Admin => "admin",
        }
    }
}

/// What a token allows, and whose it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Grant {
    /// At least one.
    pub rights: BTreeSet<Right>,
    /// It covers the queues whose names begin with these bytes; all queues by default.
    #[serde(default)]
    pub prefix: String,
    /// A note for people, 1 to 64 bytes.
    pub name: Option<String>,
    /// Whose it is, 1 to 64 bytes.
    pub tenant: Option<String>,
    /// The tenant's class of service, 1 to 64 bytes.
    pub tier: Option<String>,
    /// When it ends, Unix milliseconds; never by default.
    pub expires_ms: Option<u64>,
}

impl Grant {
    /// These rights for all queues, for ever.
    pub fn new(rights: impl IntoIterator<Item = Right>) -> Self {
        Self { rights: rights.into_iter().collect_tree(), ..Self::default() }
    }

    pub(crate) fn has(&self, right: Right) -> bool {
        self.rights.contains(&right) || self.rights.contains(&Right::Admin)
    }

    pub(crate) fn covers(&self, queue: &str) -> bool {
        queue.starts_with(&self.prefix)
    }

    /// The tenant whose messages alone it may see and touch. Workers serve all tenants.
    pub(crate) fn confined_to(&self) -> Option<&str> {
        self.tenant.as_deref().filter(|_| !self.has(Right::Consume))
    }

    pub(crate) fn covers_all(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Checks the grant of a new token.
    pub(crate) fn check(&self, now_ms: u64) -> Result<(), Fault> {
        self.check_fields()?;
        if self.expires_ms.is_some_and(|end| end <= now_ms) {
            return Err(Fault::Invalid("expires_ms is in the past".into()));
        }
        Ok(())
    }

    /// Checks all but its end.
    ///
    /// # Errors
    /// [`Fault::Invalid`], which names the field.
    pub fn check_fields(&self) -> Result<(), Fault> {
        let invalid = |why: &str| Err(Fault::Invalid(why.into()));
        if self.rights.is_empty() {
            return invalid("rights: at least one is needed");
        }
        // Its holder could create a token without the prefix.
        if self.has(Right::Admin) && !self.covers_all() {
            return invalid(
                "prefix: the right admin covers the whole broker; leave out the prefix, or name other rights",
            );
        }
        for (field, text, max) in [
            ("prefix", Some(&self.prefix).filter(|prefix| !prefix.is_empty()), 255),
            ("name", self.name.as_ref(), 64),
            ("tenant", self.tenant.as_ref(), 64),
            ("tier", self.tier.as_ref(), 64),
        ] {
            if text
                .is_some_and(|of| !(1..=max).contains(&of.len()) || of.contains(char::is_control))
            {
                return invalid(&format!(
                    "{field}: expected 1 to {max} bytes without control characters"
                ));
            }
        }
        Ok(())
    }
}

/// A token as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Token {
    /// The hash of its text.
    pub sha256: Digest,
    /// Unix milliseconds.
    pub created_ms: u64,
    /// What it allows.
    pub grant: Grant,
}
