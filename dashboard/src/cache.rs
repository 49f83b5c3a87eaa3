//! Refreshes that were rendered lately, so that many viewers cost as much as one.

use crate::client::Problem;
use crate::time::now_ms;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const LIFE: Duration = Duration::from_secs(1);
const ENTRIES_MAX: usize = 256;

/// Viewers share an entry only if the API says exactly the same about their tokens.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) grant: Bytes,
    pub(crate) address: String,
}

pub(crate) type Render<'a> = Pin<Box<dyn Future<Output = Result<Bytes, Problem>> + Send + 'a>>;

struct Entry {
    body: Bytes,
    /// When the renderer asked its first question, in Unix milliseconds.
    begun_ms: u64,
    /// Life counts from the end, or those who waited for a slow renderer would each render again.
    ended: Instant,
}

impl Entry {
    fn is_fresh(&self) -> bool {
        self.ended.elapsed() < LIFE
    }
}

type Slot = Arc<tokio::sync::Mutex<Option<Entry>>>;

#[derive(Default)]
pub(crate) struct Cache {
    slots: Mutex<BTreeMap<Key, Slot>>,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}

impl Cache {
    /// Returns a fresh body that was begun after `after_ms`, and calls `render` if there is none.
    pub(crate) async fn get<'a>(
        &self,
        key: Key,
        after_ms: u64,
        render: impl FnOnce() -> Render<'a>,
    ) -> Result<Bytes, Problem> {
        let slot = self.slot(key);
        let mut entry = slot.lock().await;
        if let Some(had) = entry.as_ref().filter(|had| had.is_fresh() && had.begun_ms > after_ms) {
            return Ok(had.body.clone());
        }
        let begun_ms = now_ms();
        let body = render().await?;
        *entry = Some(Entry { body: body.clone(), begun_ms, ended: Instant::now() });
        Ok(body)
    }

    fn slot(&self, key: Key) -> Slot {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(&key) {
            return Arc::clone(slot);
        }
        slots.retain(|_, slot| {
            let is_fresh = |entry: &Option<Entry>| entry.as_ref().is_some_and(Entry::is_fresh);
            Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|entry| is_fresh(&entry))
        });
        let slot = Slot::default();
        // In a full cache the viewer gets a slot that nobody else finds.
        if slots.len() < ENTRIES_MAX {
            slots.insert(key, Arc::clone(&slot));
        }
        slot
    }
}
