//! Reads the names that are `&'static str` in the API, such as reasons and levels, when another node sends them.

use parking_lot::Mutex;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;

/// A name from a small set that is fixed in the code.
// Under this alias serde's derive does not try to borrow it from the input.
pub type Label = &'static str;

/// Each name stays in memory for ever, so their number and size are bounded. The code has about fifty.
const LABELS_MAX: usize = 1_000;
const LEN_MAX: usize = 64;

pub(crate) fn label<'de, D: Deserializer<'de>>(from: D) -> Result<Label, D::Error> {
    static KNOWN: Mutex<BTreeSet<Label>> = Mutex::new(BTreeSet::new());
    let text = String::deserialize(from)?;
    let mut known = KNOWN.lock();
    Ok(match known.get(&*text) {
        Some(label) => label,
        None if known.len() >= LABELS_MAX || text.len() > LEN_MAX => "unknown",
        None => {
            let label = &*text.leak();
            known.insert(label);
            label
        }
    })
}
