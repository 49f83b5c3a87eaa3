//! Keyed hashes of what publishers send: of a fixed size whatever they send, and not theirs to make equal.

use crate::api::{NewMessage, QueueId};
use siphasher::sip128::{Hasher128, SipHasher24};
use std::hash::Hasher;
use std::num::NonZeroU16;

/// What is hashed begins with these, so that no two uses of the key meet.
const KEY: &[u8; 8] = b"idemkey1";
const CONTENT: &[u8; 8] = b"content1";
const TENANT: &[u8; 8] = b"tenants1";

/// The headers of W3C Trace Context and Baggage differ in each request and attempt. A newer client adds the fourth, and a restore
/// the last.
fn is_trace(name: &str) -> bool {
    ["traceparent", "tracestate", "baggage", "plimsoll-typed", crate::api::group::FIRST_ID]
        .iter()
        .any(|of| name.eq_ignore_ascii_case(of))
}

/// The hash of a message's tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Publisher(pub(super) u128);

impl Publisher {
    pub(crate) const NONE: Self = Self(0);

    pub(super) fn tag(self) -> super::Tag {
        let [low, high, ..] = self.0.to_le_bytes();
        NonZeroU16::new(u16::from_le_bytes([low, high]).max(1)).filter(|_| self != Self::NONE)
    }
}

/// An idempotency key. Each tenant has its own.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    pub(crate) text: &'a str,
    pub(crate) publisher: Publisher,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Key<'a> {
    fn from(text: &'a T) -> Self {
        Self { text: text.as_ref(), publisher: Publisher::NONE }
    }
}

/// Makes them. Cheap to copy.
#[derive(Clone, Copy)]
pub struct Digests {
    hasher: SipHasher24,
}

impl std::fmt::Debug for Digests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Digests")
    }
}

impl Digests {
    /// With this secret of the broker, which stays the same for as long as entries are stored.
    #[must_use]
    pub fn new(key: [u8; 16]) -> Self {
        Self { hasher: SipHasher24::new_with_key(&key) }
    }

    /// Of a queue's idempotency key.
    #[must_use]
    pub fn key(&self, queue: QueueId, key: &str) -> u128 {
        let mut hasher = self.hasher;
        hasher.write(KEY);
        hasher.write(&queue.0.to_le_bytes());
        hasher.write(key.as_bytes());
        u128::from_le_bytes(hasher.finish128().as_bytes())
    }

    pub(crate) fn publisher(&self, tenant: Option<&str>) -> Publisher {
        let (Some(tenant), mut hasher) = (tenant, self.hasher) else { return Publisher::NONE };
        hasher.write(TENANT);
        hasher.write(tenant.as_bytes());
        Publisher(u128::from_le_bytes(hasher.finish128().as_bytes()))
    }

    pub(crate) fn key_of<'a>(&self, message: &'a NewMessage) -> Option<Key<'a>> {
        Some(Key { text: message.key.as_deref()?, publisher: self.publisher(message.owner()) })
    }

    /// Of what two publishes with the same key must have in common: payload, headers in their order, content type. Not the
    /// correlation id and trace headers, which may name the try. Takes time in proportion to the payload.
    #[must_use]
    pub fn content(&self, message: &NewMessage) -> u64 {
        self.content_without(message, is_trace)
    }

    /// What earlier versions store, if that differs.
    pub(crate) fn content_with_trace(&self, message: &NewMessage) -> Option<u64> {
        let differs = message.headers.iter().any(|(name, _)| is_trace(name));
        // They store nothing larger.
        (differs && message.payload.len() < 1 << 20)
            .then(|| self.content_without(message, |_| false))
    }

    fn content_without(&self, message: &NewMessage, is_left_out: fn(&str) -> bool) -> u64 {
        let mut hasher = self.hasher;
        hasher.write(CONTENT);
        // Every part with its length before it, so that no two messages are the same bytes.
        let mut part = |bytes: &[u8]| {
            hasher.write(&(bytes.len() as u64).to_le_bytes());
            hasher.write(bytes);
        };
        match &message.content_type {
            Some(text) => part(text.as_bytes()),
            None => part(&[]),
        }
        let headers = message.headers.iter().filter(|(name, _)| !is_left_out(name));
        part(&(headers.clone().count() as u64).to_le_bytes());
        for (name, value) in headers {
            part(name.as_bytes());
            part(value.as_bytes());
        }
        part(&message.payload);
        hasher.finish128().h1
    }
}
