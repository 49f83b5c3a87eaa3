//! Idempotency keys that are kept until their publisher releases them.

use super::{Fault, KEY_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most keys that one tenant holds in a queue.
pub(crate) const HELD_KEYS_MAX: usize = 10_000;
/// A key that begins with this is taken only while it is held. So a publisher that was frozen while another one did its work
/// cannot store a message again.
pub(crate) const HELD_PREFIX: &str = "plimsoll-held:";

/// Which idempotency keys to keep beyond the key window, and which are not needed any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HoldKeys {
    /// Whose rows these are, such as the name of a table: 1 to 255 bytes.
    pub holder: String,
    /// The key of each row that is about to be published, by the row's number.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, String>"))]
    pub hold: BTreeMap<u64, String>,
    /// The rows that will not be published again.
    #[serde(default)]
    pub release: Vec<u64>,
}

/// What a holder holds in a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HeldRows {
    /// The numbers of its rows.
    pub held: Vec<u64>,
}

impl HoldKeys {
    pub(crate) fn check(&self) -> Result<(), Fault> {
        let mut texts = self.hold.values().chain([&self.holder]);
        let why = if !texts.all(|text| (1..=KEY_MAX).contains(&text.len())) {
            format!("the holder and each idempotency key must have 1 to {KEY_MAX} bytes")
        } else if self.hold.len().max(self.release.len()) > HELD_KEYS_MAX {
            format!("at most {HELD_KEYS_MAX} keys can be held or released")
        } else {
            return Ok(());
        };
        Err(Fault::Invalid(why.into()))
    }
}
