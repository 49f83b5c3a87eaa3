//! Idempotency keys as publishes meet them: which are known, and who waits for one.

use super::Sink;
use super::job::Job;
use crate::api::QueueId;
use crate::dedup::{Key, Look, Publisher};
use crate::owner::shard::Shard;
use std::collections::BTreeMap;

/// Publishes whose key another one has that is under way.
#[derive(Debug, Default)]
pub(super) struct KeyWaiters(BTreeMap<(QueueId, String), Vec<Job>>);

impl KeyWaiters {
    /// Lets a publish wait until the outcome of the one that has its key is known.
    pub(super) fn wait(&mut self, queue: QueueId, key: String, job: Job) {
        self.0.entry((queue, key)).or_default().push(job);
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.0.is_empty()
    }

    /// Those that wait for a key.
    pub(super) fn take(&mut self, queue: QueueId, key: String) -> Vec<Job> {
        self.0.remove(&(queue, key)).unwrap_or_default()
    }

    /// All that wait, of one queue or of all.
    pub(super) fn take_all(&mut self, queue: Option<QueueId>) -> Vec<Job> {
        let is_of = |of: QueueId| queue.is_none_or(|queue| of == queue);
        self.0.extract_if(.., |(of, _), _| is_of(*of)).flat_map(|(_, jobs)| jobs).collect()
    }
}

/// For each key, whether a publish with it would store nothing new. That does not depend on its content.
pub(crate) fn knows_keys(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    publisher: Publisher,
    keys: &[Option<String>],
) -> Vec<bool> {
    let now = shard.time.boot_ms();
    let is_known =
        |text: &str| match shard.dedup.look(queue, Key { publisher, ..text.into() }, 0, now) {
            Look::New => false,
            Look::InProgress => true,
            Look::Stored { seq, .. } | Look::OtherContent(seq) => {
                !shard.state.has_lost_its_key(queue, seq)
            }
        };
    keys.iter().map(|key| key.as_deref().is_some_and(is_known)).collect()
}
