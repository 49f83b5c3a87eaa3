//! Publishes that a queue refuses for its length, as `x-overflow` asks.

use crate::arguments::Asked;
use crate::letter::letter;
use crate::link::{Link, PATIENCE};
use plimsoll_broker_core::api::{DeadMessage, DeadReason, NewMessage, Seq};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{Error, Refusal};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The reason of a refusal whose message has gone to the queue's dead-letter exchange.
pub(super) const DIVERTED: &str = "diverted";
/// A queue that has refused nothing for so long is waited for again.
const REMEMBERED: Duration = Duration::from_secs(5);

/// False if the queue has refused the message for good, as its arguments ask.
pub(super) type PublishResult = Result<bool, Error>;

/// The setting by which a queue is full.
fn limit(error: &Error) -> Option<&str> {
    error.refusal.filter(|of| of.reason == "queue_full")?;
    error.details.as_ref()?["setting"].as_str()
}

pub(super) fn is_too_long(error: &Error) -> bool {
    matches!(limit(error), Some("max_ready" | "max_ready_bytes"))
}

/// The other limits are only there to slow publishers down.
pub(super) fn is_strict(error: &Error) -> bool {
    is_too_long(error) || matches!(limit(error), Some("max_messages" | "max_bytes"))
}

/// The queues for which a channel has waited in vain, and when each last refused.
#[derive(Default)]
pub(super) struct Overflowing(BTreeMap<QueueName, Instant>);

impl Overflowing {
    /// Consumers get a moment to make room. If each publish waited for that, one full queue would slow all others down.
    pub(super) fn gives_up(&mut self, queue: &QueueName, since: Instant, now: Instant) -> bool {
        if let Some(last) = self.0.get_mut(queue).filter(|last| now - **last < REMEMBERED) {
            *last = now;
        } else if now - since >= PATIENCE {
            self.0.retain(|_, last| now - *last < REMEMBERED);
            self.0.insert(queue.clone(), now);
        } else {
            return false;
        }
        true
    }
}

pub(super) fn diverts(link: &Link, queue: &QueueName) -> bool {
    link.queues
        .service
        .topology(|of| of.queue(queue).is_some_and(|of| Asked(of).diverts_overflow()))
}

/// Publishes the refused ones of these messages to the queue's dead-letter exchange, once. Their publisher pays for that.
pub(super) async fn divert(
    link: &Link,
    queue: &QueueName,
    messages: Vec<NewMessage>,
    results: &mut [PublishResult],
) {
    let queues = &link.queues;
    let (Ok(()), Some(flags)) = (queues.service.catch_up().await, queues.flags(queue)) else {
        return;
    };
    let (reason, died_ms) = (DeadReason::Dropped, queues.service.wall_ms());
    let dead = DeadMessage { seq: Seq(0), reason, attempts: 0, bytes: 0, died_ms, error: None };
    let (mut letters, mut copies) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    for (at, (message, result)) in messages.into_iter().zip(results.iter_mut()).enumerate() {
        let Some(error) = result.as_mut().err().filter(|of| is_too_long(of)) else { continue };
        error.refusal = Some(Refusal { reason: DIVERTED, retry_after: PATIENCE });
        match letter(queues, queue, &flags, &dead, message) {
            Ok(letter) if !letter.is_forbidden => drop(letters.insert(at, letter)),
            _ => *result = Ok(false),
        }
    }
    for (at, letter) in &letters {
        for target in &letter.targets {
            copies.entry(&target.queue).or_default().push((*at, target));
        }
    }
    for (to, copies) in copies {
        let messages =
            copies.iter().map(|(at, target)| target.copy(&letters[at].message)).collect();
        let stored = queues.store(&link.caller, to, messages).await;
        for ((at, _), _) in copies.iter().zip(stored).filter(|of| !matches!(of.1, Ok(true))) {
            results[*at] = Ok(false);
        }
    }
}
