//! A delivery, and how it ends.

use super::feed::Credit;
use super::keeper::{Held, Keeper};
use super::settle::{Settled, ack, settle};
use crate::error::Error;
use crate::message::{Raw, Stored, millis};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// The broker keeps no more bytes of progress.
const PROGRESS_MAX: usize = 256;

/// A message that is leased to this process. Its fields are those of [`Stored`].
///
/// The lease is extended for as long as the delivery is held, so work may take as long as it takes; the runtime has to get
/// some time meanwhile. Dropped without a word, the message is delivered again when its lease is over.
#[derive(Debug)]
pub struct Delivery {
    /// Boxed: a delivery is moved through channels and futures many times.
    message: Box<Stored>,
    /// How often it was delivered, this time included.
    pub attempts: u32,
    /// When it was delivered first, Unix milliseconds.
    pub first_delivered_ms: u64,
    held: Held,
    credit: Option<Credit>,
}

impl Serialize for Delivery {
    /// As the broker writes it.
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Written<'a> {
            #[serde(flatten)]
            message: &'a Stored,
            receipt: &'a str,
            attempts: u32,
            first_delivered_ms: u64,
        }
        let Self { message, attempts, first_delivered_ms, .. } = self;
        let (attempts, first_delivered_ms) = (*attempts, *first_delivered_ms);
        Written { message, receipt: self.receipt(), attempts, first_delivered_ms }.serialize(to)
    }
}

impl Deref for Delivery {
    type Target = Stored;

    fn deref(&self) -> &Stored {
        self.note_reader();
        &self.message
    }
}

impl Delivery {
    pub(super) fn new(mut raw: Raw, keeper: &Arc<Keeper>) -> Result<Self, String> {
        let (attempts, first_delivered_ms) = (raw.attempts, raw.first_delivered_ms);
        let held = keeper
            .hold(std::mem::take(&mut raw.receipt).into(), Duration::from_millis(raw.lease_ms));
        let message = Box::new(raw.try_into()?);
        Ok(Self { message, attempts, first_delivered_ms, held, credit: None })
    }

    /// It takes its credit along, until it is settled or dropped.
    pub(super) fn on_credit(mut self, credit: Credit) -> Self {
        self.credit = Some(credit);
        self
    }

    /// The caller's publishes are now those of this job.
    pub(super) fn note_reader(&self) {
        self.held.note_reader();
    }

    pub(super) fn credit(&self) -> Option<&Credit> {
        self.credit.as_ref()
    }

    /// What names this delivery to the broker. With it another process can say that it is done, see
    /// [`Queue::ack`](crate::Queue::ack).
    #[must_use]
    pub fn receipt(&self) -> &str {
        self.held.receipt()
    }

    /// Reports how far the work is, for those who look at the message. It never waits: the latest value is sent at most once a second.
    ///
    /// # Errors
    /// The value has more than 256 bytes as JSON.
    pub fn progress(&self, value: impl Into<Value>) -> Result<(), Error> {
        let value = value.into();
        if value.to_string().len() > PROGRESS_MAX {
            return Err(Error::invalid(&format!("progress has at most {PROGRESS_MAX} bytes")));
        }
        self.held.set_progress(value);
        Ok(())
    }

    /// Whether the message is known to be [cancelled](crate::Queue::cancel_running). That takes up to a third of its lease.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.held.is_cancelled()
    }

    /// Waits until that is so. Then stop the work, and [`nack`](Self::nack): the lease is not extended any more.
    pub async fn cancelled(&self) {
        self.held.cancelled().await;
    }

    async fn settle(self, verb: &str, mut body: Value) -> Result<Settled, Error> {
        body["receipt"] = self.receipt().into();
        self.may_settle().await;
        let result = settle(self.held.queue(), verb, &body).await;
        self.ended(result)
    }

    pub(super) async fn may_settle(&self) {
        if let Some(credit) = &self.credit {
            credit.may_settle().await;
        }
    }

    /// The broker has answered, or will not.
    pub(super) fn ended(self, result: Result<Settled, Error>) -> Result<Settled, Error> {
        if let (Some(credit), Ok(_)) = (self.credit, &result) {
            credit.settled();
        }
        result
    }

    /// The message is done, and goes for good.
    ///
    /// A broker that is not reached is asked again for 30 s, with the lease kept meanwhile.
    ///
    /// # Errors
    /// The code `GONE`: the lease was over, and somebody else has the message, so it may be done twice. Else it was not
    /// said, or nobody knows whether it was, and the message may come again.
    pub async fn ack(self) -> Result<Settled, Error> {
        self.may_settle().await;
        let result = ack(self.held.queue(), self.receipt()).await;
        self.ended(result)
    }

    /// Gives the message back; it is delivered again, or dead after its last attempt. To be awaited, as
    /// [`ack`](Self::ack) is, with its errors.
    #[must_use = "nothing is said before it is awaited"]
    pub fn nack(self) -> Nack {
        Nack { delivery: self, body: json!({}) }
    }

    /// Gives the message back for `time`, without using an attempt or holding others.
    ///
    /// # Errors
    /// As [`ack`](Self::ack).
    #[doc(hidden)]
    pub async fn postpone(self, time: Duration, error: &str) -> Result<Settled, Error> {
        let mut nack = self.nack().hold(time).error(error);
        nack.body["alone"] = true.into();
        nack.await
    }

    /// Gives the message up: it is dead, whatever attempts are left. To be awaited, as [`ack`](Self::ack) is, with its
    /// errors.
    #[must_use = "nothing is said before it is awaited"]
    pub fn reject(self) -> Reject {
        Reject { delivery: self, body: json!({}) }
    }

    /// Lets its lease run so long from now, 100 ms to 12 h, and again so long whenever it is extended by itself. Only of
    /// use where the runtime gets no time: while this process blocks, or after it has ended.
    ///
    /// # Errors
    /// As [`ack`](Self::ack).
    pub async fn extend(&self, lease: Duration) -> Result<Settled, Error> {
        let body = json!({ "receipt": self.receipt(), "lease_ms": millis(lease) });
        let settled = settle(self.held.queue(), "extend", &body).await?;
        self.held.extended(lease);
        Ok(settled)
    }
}

type Answering = Pin<Box<dyn Future<Output = Result<Settled, Error>> + Send>>;

/// A delivery that is given back.
#[derive(Debug)]
pub struct Nack {
    delivery: Delivery,
    body: Value,
}

impl Nack {
    /// How long it is not delivered again; the queue's own delay by default.
    #[must_use = "nothing is said before it is awaited"]
    pub fn delay(mut self, delay: Duration) -> Self {
        self.body["delay_ms"] = millis(delay).into();
        self
    }

    /// Passes on the `Retry-After` of an API that answered 429, in place of a [`delay`](Self::delay). This costs no attempt, and
    /// nothing in the message's buckets is delivered for `time`, 1 ms to a day. Those are its buckets in throttles with a key, or
    /// else in throttles without one. Without any throttle the queue is held.
    #[must_use = "nothing is said before it is awaited"]
    pub fn hold(mut self, time: Duration) -> Self {
        // The time comes from a third party, and must not make the nack fail.
        self.body["hold_ms"] = millis(time).clamp(1, 86_400_000).into();
        self
    }

    /// As [`hold`](Self::hold), for the whole queue.
    #[must_use = "nothing is said before it is awaited"]
    pub fn hold_queue(mut self, time: Duration) -> Self {
        self.body["hold"] = "queue".into();
        self.hold(time)
    }

    /// Why, for those who look at the message when it is dead, or at `explain` during a hold; at most 256 bytes, what is longer is cut.
    #[must_use = "nothing is said before it is awaited"]
    pub fn error(mut self, error: impl std::fmt::Display) -> Self {
        self.body["error"] = short(error.to_string()).into();
        self
    }

    /// A stack trace, or whatever else explains the failure at length. The broker keeps 8 KiB, and leaves out the middle of more.
    #[must_use = "nothing is said before it is awaited"]
    pub fn trace(mut self, trace: impl std::fmt::Display) -> Self {
        self.body["trace"] = ends(trace.to_string()).into();
        self
    }
}

impl IntoFuture for Nack {
    type Output = Result<Settled, Error>;
    type IntoFuture = Answering;

    fn into_future(self) -> Answering {
        Box::pin(self.delivery.settle("nack", self.body))
    }
}

/// A delivery that is given up.
#[derive(Debug)]
pub struct Reject {
    delivery: Delivery,
    body: Value,
}

impl Reject {
    /// Why, for those who look at the dead message; at most 256 bytes, what is longer is cut.
    #[must_use = "nothing is said before it is awaited"]
    pub fn error(mut self, error: impl std::fmt::Display) -> Self {
        self.body["error"] = short(error.to_string()).into();
        self
    }

    /// A stack trace, or whatever else explains the failure at length. The broker keeps 8 KiB, and leaves out the middle of more.
    #[must_use = "nothing is said before it is awaited"]
    pub fn trace(mut self, trace: impl std::fmt::Display) -> Self {
        self.body["trace"] = ends(trace.to_string()).into();
        self
    }
}

impl IntoFuture for Reject {
    type Output = Result<Settled, Error>;
    type IntoFuture = Answering;

    fn into_future(self) -> Answering {
        Box::pin(self.delivery.settle("reject", self.body))
    }
}

/// A long error must not keep its message from being given back.
fn short(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(256));
    error
}

/// The same of a trace. This is more than the broker keeps, so it marks the cut.
fn ends(mut trace: String) -> String {
    const END: usize = 8 << 10;
    if trace.len() > 2 * END {
        let middle = trace.floor_char_boundary(END)..trace.ceil_char_boundary(trace.len() - END);
        trace.replace_range(middle, "");
    }
    trace
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_long_error_is_cut_between_characters() {
        assert_eq!(super::short("é".repeat(200)), "é".repeat(128));
        assert_eq!(super::short(format!("a{}", "é".repeat(200))).len(), 255);
        assert_eq!(super::short("why".into()), "why");
    }
}
