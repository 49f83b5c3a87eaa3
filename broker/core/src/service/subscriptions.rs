//! The open subscriptions by name, so that their clients can end them.

use crate::name::QueueName;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

type Key = (QueueName, String);
/// How many of its messages the client keeps, if not all.
type Keep = Option<u64>;

/// See the top of the file.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriptions(Arc<Mutex<BTreeMap<Key, oneshot::Sender<Keep>>>>);

/// A subscription is listed until this is dropped.
#[derive(Debug)]
pub(super) struct Listed {
    all: Subscriptions,
    key: Key,
    /// Ready when its end is requested.
    pub(super) end: oneshot::Receiver<Keep>,
}

impl Subscriptions {
    pub(super) fn list(&self, queue: QueueName, name: String) -> Listed {
        let (key, (ends, end)) = ((queue, name), oneshot::channel());
        self.0.lock().insert(key.clone(), ends);
        Listed { all: self.clone(), key, end }
    }

    /// Asks a subscription to end. `false` if there is no such subscription.
    pub(super) fn end(&self, queue: QueueName, name: String, keep: Keep) -> bool {
        self.0.lock().remove(&(queue, name)).is_some_and(|end| end.send(keep).is_ok())
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}
