//! What a queue's `on_enqueue` script computes for a message.

use serde::{Deserialize, Serialize, Serializer};

/// A message's tenant decides its lane. Where it must not, it is stored as the last attribute, with this name.
const TENANT: &str = super::TENANT_HEADER;

/// The attributes of a message. Only the broker sets them. They are no part of a message's size, and an idempotency key does not
/// compare them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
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
        let Some(tenant) = tenant else { return };
        let tenant = (TENANT.to_owned(), tenant.to_owned());
        match self {
            Self::Computed(pairs) => pairs.push(tenant),
            // The released variant has no room. Two empty names stand for it, because no script returns a name twice.
            Self::Unclassified => {
                let empty = || (String::new(), String::new());
                *self = Self::Computed(vec![empty(), empty(), tenant]);
            }
        }
    }

    pub(crate) fn take_tenant(&mut self) -> Option<String> {
        let is_unclassified = self.is_unclassified();
        let Self::Computed(pairs) = self else { return None };
        let (_, tenant) = pairs.pop_if(|(name, _)| name == TENANT)?;
        if is_unclassified {
            *self = Self::Unclassified;
        }
        Some(tenant)
    }

    /// For callers, who match the variants and expect only what a script has set.
    pub(crate) fn hide_tenant(&mut self) {
        self.take_tenant();
    }

    /// Those of the same tenant after a failure of the script.
    pub(crate) fn unclassified(&self) -> Self {
        let mut failed = Self::Unclassified;
        failed.keep_tenant(self.tenant());
        failed
    }

    /// With the tenant.
    pub(crate) fn stored(&self) -> &[(String, String)] {
        match self {
            Self::Computed(pairs) if self.is_unclassified() => &pairs[2..],
            Self::Computed(pairs) => pairs,
            Self::Unclassified => &[],
        }
    }

    /// Whether the script failed.
    #[must_use]
    pub const fn is_unclassified(&self) -> bool {
        let Self::Computed(pairs) = self else { return true };
        matches!(pairs.as_slice(), [(first, _), (second, _), _, ..] if first.is_empty() && second.is_empty())
    }
}

impl Serialize for Attributes {
    /// As derived, except that a failure is always `Unclassified`, which nodes of earlier versions know.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.is_unclassified() {
            to.serialize_unit_variant("Attributes", 1, "Unclassified")
        } else {
            to.serialize_newtype_variant("Attributes", 0, "Computed", self.stored())
        }
    }
}

impl Default for Attributes {
    fn default() -> Self {
        Self::NONE
    }
}
