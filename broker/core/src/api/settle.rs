//! What a consumer does with its deliveries.

use super::HoldScope;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What is to become of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// Done: the message goes for good.
    Ack,
    /// Not done: it is delivered again, before newer ones, or is dead after its last attempt. Its queue says after how long.
    Nack,
    /// The same, after so long, at most [`RETRY_DELAY_MAX`](super::RETRY_DELAY_MAX).
    NackAfter(Duration),
    /// Never to be done: it is dead at once.
    Reject,
    /// Still at it: the lease runs so long from now.
    Extend(Duration),
}

/// The result of one receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SettleResult"))]
#[serde(rename_all = "snake_case")]
pub enum Settled {
    /// Done now.
    Done,
    /// The same was done before; nothing changed.
    Already,
    /// The lease had ended, but the message was not delivered again: done now. A late extend gets `gone`.
    Late,
    /// The message was delivered again since then, or is finished in another way.
    Gone,
    /// This receipt does not belong to this queue.
    Foreign,
}

/// A request about deliveries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settle {
    /// Their receipts.
    pub receipts: Vec<String>,
    /// None only reports progress, and asks whether they are still leased.
    pub verb: Option<Verb>,
    /// What went wrong, for those who look at the messages later. Its first 256 bytes are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The stack trace of a nack or a rejection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// The result of a single ack, as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// Makes a nack use no attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// For each receipt, as JSON.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub progress: Vec<Option<String>>,
}

impl Settle {
    /// Without the optional parts.
    #[must_use]
    pub fn new(verb: Verb, receipts: Vec<String>) -> Self {
        Self { verb: Some(verb), receipts, ..Self::default() }
    }

    /// A nack with a hold.
    #[must_use]
    pub fn holding(receipts: Vec<String>, scope: Option<HoldScope>, time: Duration) -> Self {
        Self { hold: Some(Hold { scope, time }), ..Self::new(Verb::Nack, receipts) }
    }

    /// Whether it is about running jobs, which want to know if they are cancelled.
    pub(crate) const fn renews(&self) -> bool {
        matches!(self.verb, None | Some(Verb::Extend(_)))
    }
}

/// What waits after a nack.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Hold {
    /// None if only the messages themselves wait, and others pass them.
    pub scope: Option<HoldScope>,
    /// For how long.
    pub time: Duration,
}

/// The answer to a [`Settle`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settlement {
    /// For each receipt.
    pub results: Vec<Settled>,
    /// Whether the message has a result now.
    #[serde(skip_serializing_if = "super::is_default")]
    pub is_result_kept: bool,
    /// The indexes of the receipts whose running jobs are cancelled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cancelled: Vec<usize>,
}

impl From<Vec<Settled>> for Settlement {
    fn from(results: Vec<Settled>) -> Self {
        Self { results, ..Self::default() }
    }
}

impl Settlement {
    /// Adds how each delivery stands afterwards, and whether it is cancelled.
    pub(crate) fn update(&mut self, later: Vec<(Settled, bool)>) {
        for (nth, (result, (now, is_cancelled))) in self.results.iter_mut().zip(later).enumerate() {
            if *result == Settled::Done {
                *result = now;
            }
            self.cancelled.extend(is_cancelled.then_some(nth));
        }
    }
}
