//! Large bodies and responses. They wait for memory of their own, and are parsed and encoded on another thread.

use super::body::{LINES_MAX, Source, Takes, too_slow};
use super::error::Problem;
use super::front::Front;
use super::watch::Peer;
use crate::api::{Fault, PAYLOAD_CEILING, StoredMessage};
use crate::name::QueueName;
use crate::service::{Budget, BudgetPart, Caller, Hold, Purpose, Upload};
use bytes::Bytes;
use http_body_util::BodyExt;
use plimsoll_broker_core::share::Tenant;
use tokio::time::{Instant, timeout};

/// Who sends a body that may be large.
pub(super) struct Sender<'a> {
    pub(super) front: &'a Front,
    pub(super) caller: &'a Caller,
    pub(super) queue: Option<&'a QueueName>,
    pub(super) purpose: Purpose,
    pub(super) party: String,
    /// Pays for a body of unknown length while it is small.
    pub(super) budget: (&'a Budget, &'a Tenant),
    /// Its connection, if that has other requests too.
    pub(super) multiplexed: Option<&'a Peer>,
}

impl Sender<'_> {
    /// As [`read`](super::body::read).
    pub(super) async fn read(
        self,
        from: &mut impl Source,
        takes: Takes,
    ) -> Result<(Bytes, Hold), Problem> {
        let (timers, len) = (&self.front.common.timers, takes.check(from.size_hint().exact())?);
        let (mut body, mut hold, mut upload) = (Vec::new(), Hold::default(), None);
        let (mut begun, mut last) = (Instant::now(), Instant::now());
        loop {
            let least = len.unwrap_or(body.len());
            self.front.service.check_memory_limit(least as u64)?;
            if !takes.is_large(Some(least as u64)) {
                let (budget, tenant) = self.budget;
                let covered =
                    budget.cover_for(tenant, BudgetPart::Publish, &mut hold, takes.weight(least));
                covered.await.map_err(|error| self.caller.conceal(error))?;
            } else if upload.is_none() {
                let most = len.unwrap_or(takes.max());
                upload = Some(self.admit(takes, least, most).await?);
                body.reserve_exact(most - body.len());
                (hold, begun, last) = (Hold::default(), Instant::now(), Instant::now());
            }
            match timeout(Upload::TICK, from.frame()).await {
                Ok(None) => break,
                Ok(Some(Ok(frame))) => {
                    let data = frame.into_data().unwrap_or_default();
                    if body.len() + data.len() > takes.max() {
                        return Err(takes.too_large((body.len() + data.len()) as u64, true));
                    }
                    body.extend_from_slice(&data);
                    last = Instant::now();
                }
                Ok(Some(Err(error))) => {
                    return Err(Problem::invalid(format!("the body ended early: {error}")));
                }
                Err(_) => {}
            }
            let is_late = begun.elapsed() > timers.body || last.elapsed() > timers.body_idle;
            if is_late || upload.as_mut().is_some_and(|of| of.must_yield(body.len())) {
                return Err(too_slow());
            }
        }
        body.shrink_to_fit();
        Ok((body.into(), upload.map_or(hold, |of| of.memory.into())))
    }

    /// Finds memory and disk space for a body whose length is within these bounds.
    async fn admit(&self, takes: Takes, least: usize, most: usize) -> Result<Upload, Problem> {
        let (large, weight) = (self.front.service.large_memory(), takes.weight(most));
        // One unread body takes half of its connection's window. A second one would stop the acks there.
        let memory = match self.multiplexed.map(|peer| peer.unread.try_lock()).transpose() {
            Ok(_alone) => {
                let taken = large.take(self.purpose, &self.party, weight);
                timeout(self.front.common.timers.body / 2, taken).await.ok()
            }
            Err(_) => large.try_take(self.purpose, Some(&self.party), weight),
        };
        let memory = memory.ok_or_else(|| self.caller.no_large_memory(weight))?;
        // This errs low: an encoding makes a body longer, and a short one may have only small messages.
        let payload = match takes {
            Takes::Payload(_) => least,
            _ if least > LINES_MAX => least / 2,
            _ => 0,
        };
        if let Some(queue) = self.queue {
            self.caller.check_disk(queue, payload as u64).await?;
        }
        Ok(Upload::new(memory, self.purpose, most))
    }
}

/// Does what would hold up all other requests.
pub(super) async fn apart<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Fault> {
    let failed = |_| Fault::Unavailable("a large message could not be converted".into());
    tokio::task::spawn_blocking(work).await.map_err(failed)
}

/// The bytes of the large payloads among these.
pub(super) fn bytes_in<'a>(messages: impl IntoIterator<Item = &'a StoredMessage>) -> usize {
    messages
        .into_iter()
        .map(|of| of.content.payload.len())
        .filter(|len| *len > PAYLOAD_CEILING)
        .sum()
}

/// Encodes a response with so many bytes of large payloads, once there is memory for it.
pub(super) async fn encode<T: Send + 'static>(
    (front, party): (&Front, &str),
    len: usize,
    encode: impl FnOnce() -> T + Send + 'static,
) -> Result<(T, Hold), Fault> {
    let taken = front.service.large_memory().take(Purpose::Response, party, 2 * len as u64);
    let Ok(memory) = timeout(front.common.timers.room, taken).await else {
        let why = "no memory for this response: other clients are not reading theirs";
        return Err(Fault::Unavailable(why.into()));
    };
    apart(move || (encode(), memory.into())).await
}
