//! What a protocol asks before it reads a payload, or sends a response.

use super::{Caller, Error, ErrorKind, LargeMemory, Service};
use crate::api::{Fault, FaultKind};
use crate::name::QueueName;
use crate::share::{MemoryAccount, Use};
use crate::task::guarded_bytes;
use bytes::Bytes;
use serde_json::json;
use std::sync::Arc;

/// It counts as a part of its connection.
const SHORT_RESPONSE: usize = 4 << 10;
pub(super) const NOT_READ: &str =
    "no memory for this response: other clients are not reading theirs";

/// A line in the log for each would flood it.
fn no_memory(why: &str) -> Error {
    Error { is_orderly: true, ..Fault::Unavailable(why.into()).into() }
}

impl Service {
    pub fn memory_account(&self) -> &Arc<MemoryAccount> {
        self.broker.memory_account()
    }

    /// Counts the response to a request that changes nothing as unread, until its last byte is dropped.
    ///
    /// # Errors
    /// It is long, and memory is critical because of unread ones.
    pub fn charge_response(&self, body: Bytes) -> Result<Bytes, Error> {
        let account = self.memory_account();
        if body.len() <= SHORT_RESPONSE {
            return Ok(body);
        } else if account.is_critical() && account.has_too_many_unread() {
            return Err(no_memory(NOT_READ));
        }
        let charge = account.charge(Use::Deliveries, body.len() as u64);
        Ok(guarded_bytes(body, charge))
    }

    /// Refuses a body of JSON for whose tree there is no memory.
    pub fn check_json(&self, body: &[u8]) -> Result<(), Error> {
        let why = "the broker has no memory to parse so many objects and values; send fewer, or try again later";
        let admits = self.memory_account().admits_json(body);
        admits.then_some(()).ok_or_else(|| no_memory(why))
    }

    pub const fn large_memory(&self) -> &LargeMemory {
        &self.large
    }

    pub fn amqp_payload_max(&self) -> usize {
        self.broker.amqp_payload_max()
    }

    /// Refuses a body for which there will never be memory.
    pub fn check_memory_limit(&self, len: u64) -> Result<(), Error> {
        let (max, setting) = (self.large.longest, "limits.memory.limit");
        if len <= max {
            return Ok(());
        }
        let why =
            format!("the body has {len} bytes, at most {max} are allowed (an eighth of {setting})");
        let details = Some(Box::new(json!({ "bytes": len, "max": max, "setting": setting })));
        Err(Error { details, ..Error::new(ErrorKind::Fault(FaultKind::PayloadTooLarge), why) })
    }
}

impl Caller {
    /// Its protocol has checked the sizes of its payloads.
    pub(super) const fn of_any_size(mut self) -> Self {
        self.exemptions.payload_max = true;
        self
    }

    /// The limit for a payload of this length in a queue, or in any.
    #[inline]
    pub fn payload_max(&self, queue: Option<&QueueName>, len: usize) -> usize {
        let (broker, usual) = (self.broker(), self.service.bounds().payload_max);
        let Some(queue) = queue else { return broker.highest_payload_max() };
        let max = broker.payload_max(queue, len);
        if max == usual || self.grant().covers(queue.as_str()) { max } else { usual }
    }

    /// Whose share of the memory for large messages it uses. A queue that takes nothing then holds up no other.
    pub fn party(&self, queue: Option<&QueueName>) -> String {
        match self.sharer() {
            Some(tenant) => format!("tenant {tenant}"),
            None => format!("queue {}", queue.map_or("", QueueName::as_str)),
        }
    }

    /// Refuses a payload that the queue's disk has no room for, now or ever.
    pub async fn check_disk(&self, queue: &QueueName, len: u64) -> Result<(), Error> {
        if !self.broker().is_large(len) {
            return Ok(());
        }
        let is_local = self.is_local(super::forward::Target::Queue(queue));
        let checked = self.broker().check_large(len, self.exemptions.follow_up, is_local);
        checked
            .map_err(|fault| self.refuse(Some(queue), fault))
            .inspect_err(|error| self.note_follow_up(queue, Some(error)))
    }

    /// Counts the refusal of a large body that has got no memory.
    pub fn no_large_memory(&self, len: u64) -> Error {
        self.conceal(self.service.budget.refuse(0, len))
    }
}
