//! The three layers of a section of the settings.

use crate::api::{AttentionItem, Fault};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

type Patched<T> = fn(&T, &Value) -> Result<T, Fault>;

/// Since when, and why, the kept and the live patch are not used.
pub(super) type Misfits = [Option<AttentionItem>; 2];

#[derive(Debug)]
pub(in crate::broker) struct Layers<T> {
    name: &'static str,
    pub(in crate::broker) patched: Patched<T>,
    /// What the broker was started with.
    pub(super) configured: T,
    /// A copy of the catalogue's patch: the catalogue may be locked while a disk hangs.
    pub(super) kept: Mutex<Value>,
    /// The live changes of its cluster.
    pub(super) live: Mutex<Map<String, Value>>,
}

impl<T: Clone> Layers<T> {
    pub(super) fn new(name: &'static str, patched: Patched<T>, configured: T, kept: Value) -> Self {
        Self { name, patched, configured, kept: kept.into(), live: Mutex::default() }
    }

    pub(super) fn kept(&self) -> Value {
        self.kept.lock().clone()
    }

    /// The settings without live changes.
    pub(in crate::broker) fn lasting(&self) -> T {
        (self.patched)(&self.configured, &self.kept()).unwrap_or_else(|_| self.configured.clone())
    }

    pub(in crate::broker) fn with_live(&self, live: &Map<String, Value>) -> Result<T, Fault> {
        (self.patched)(&self.lasting(), &json!(live))
    }

    /// Says whether they differ from those before.
    pub(super) fn set_live(&self, live: &Map<String, Value>) -> bool {
        std::mem::replace(&mut *self.live.lock(), live.clone()) != *live
    }

    /// The settings with each patch that fits.
    pub(super) fn merged(&self, since_ms: u64) -> (T, Misfits) {
        let (name, mut all, live) = (self.name, self.configured.clone(), json!(*self.live.lock()));
        let misfits = [("kept", &self.kept()), ("live", &live)].map(|(layer, patch)| {
            let why = (self.patched)(&all, patch).map(|new| all = new).err()?;
            let detail =
                format!("the {layer} {name} do not fit the settings, and are not used: {why}");
            Some(AttentionItem::of_settings(since_ms, detail))
        });
        (all, misfits)
    }
}
