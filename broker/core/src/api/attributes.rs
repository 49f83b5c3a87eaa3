//! What a queue's `on_enqueue` script computes for a message.

use serde::{Deserialize, Serialize};

/// A message's tenant decides its lane. Where it must not, it is stored as the last attribute, with this name.
const TENANT: &str = super::TENANT_HEADER;

/// The attributes of a message. Only the broker sets them. They are no part of a message's size, and an idempotency key does not
/// compare them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attributes {
    /// Names and values, sorted by name. The list is empty if no script ran.
    Computed(Vec<(String, String)>),
    /// The script failed. The message counts in the shared bucket of every throttle that has an attribute in its key.
    Unclassified,
}

impl Attributes {
    /// The attributes of a message for which no script ran.
    pub const NONE: Self = Self::Computed(Vec::new());

    /// The value of one attribute.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs().iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// All names and values.
    #[must_use]
    pub fn pairs(&self) -> &[(String, String)] {
        &self.stored()[..self.stored().len() - usize::from(self.tenant().is_some())]
    }

    pub(crate) fn tenant(&self) -> Option<&str> {
        self.stored().last().filter(|(name, _)| name == TENANT).map(|(_, of)| of.as_str())
    }

    pub(crate) fn keep_tenant(&mut self, tenant: Option<&str>) {
        if let (Self::Computed(pairs), Some(tenant)) = (self, tenant) {
            pairs.push((TENANT.to_owned(), tenant.to_owned()));
        }
    }

    pub(crate) fn take_tenant(&mut self) -> Option<String> {
        let Self::Computed(pairs) = self else { return None };
        pairs.pop_if(|(name, _)| name == TENANT).map(|(_, of)| of)
    }

    /// With the tenant.
    pub(crate) fn stored(&self) -> &[(String, String)] {
        match self {
            Self::Computed(pairs) => pairs,
            Self::Unclassified => &[],
        }
    }

    /// Whether the script failed.
    #[must_use]
    pub const fn is_unclassified(&self) -> bool {
        matches!(self, Self::Unclassified)
    }
}

impl Default for Attributes {
    fn default() -> Self {
        Self::NONE
    }
}
