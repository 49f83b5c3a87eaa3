//! Keyed hashes of what publishers send, of a fixed size whatever they send. Nobody can make those of two keys equal.

use crate::api::{NewMessage, PAYLOAD_CEILING, QueueId};
use siphasher::sip128::{Hasher128, SipHasher24};
use std::hash::Hasher;
use std::num::NonZeroU16;
use twox_hash::XxHash3_64;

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
    /// What [`Digests::key`] gives, if that is known.
    pub(crate) hash: Option<u128>,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Key<'a> {
    fn from(text: &'a T) -> Self {
        Self { text: text.as_ref(), publisher: Publisher::NONE, hash: None }
    }
}

/// Makes them. Cheap to copy.
#[derive(Clone, Copy)]
pub struct Digests {
    hasher: SipHasher24,
    seed: u64,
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
        let hasher = SipHasher24::new_with_key(&key);
        Self { hasher, seed: hasher.hash(CONTENT).h1 }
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
        let text = message.key.as_deref()?;
        Some(Key { publisher: self.publisher(message.owner()), ..text.into() })
    }

    /// Of what two publishes with the same key must have in common: payload, headers in their order, content type. Not the
    /// correlation id and trace headers, which may name the try. Takes time in proportion to the payload.
    #[must_use]
    pub fn content(&self, message: &NewMessage) -> u64 {
        self.content_without(message, is_trace)
    }

    /// A quicker hash of the same, which nodes of cluster format 3 do not know. Who could make two contents equal would only have a
    /// message with a repeated key taken for a duplicate.
    pub(crate) fn quick_content(&self, message: &NewMessage) -> u64 {
        if message.payload.len() > PAYLOAD_CEILING {
            return self.content(message);
        }
        let mut hash = self.seed;
        each_part(message, is_trace, |part| hash = XxHash3_64::oneshot_with_seed(hash, part));
        hash
    }

    /// Each hash that an entry of this content may have. A large payload has only one, which takes too long to compute twice.
    pub(crate) fn all_contents(&self, message: &NewMessage) -> Option<[u64; 3]> {
        let with_trace = || self.content_without(message, |_| false);
        (message.payload.len() < 1 << 20)
            .then(|| [self.quick_content(message), self.content(message), with_trace()])
    }

    fn content_without(&self, message: &NewMessage, is_left_out: fn(&str) -> bool) -> u64 {
        let mut hasher = self.hasher;
        hasher.write(CONTENT);
        // Every part with its length before it, so that no two messages are the same bytes.
        each_part(message, is_left_out, |part| {
            hasher.write(&(part.len() as u64).to_le_bytes());
            hasher.write(part);
        });
        hasher.finish128().h1
    }
}

fn each_part(message: &NewMessage, is_left_out: fn(&str) -> bool, mut take: impl FnMut(&[u8])) {
    take(message.content_type.as_deref().unwrap_or_default().as_bytes());
    let headers = message.headers.iter().filter(|(name, _)| !is_left_out(name));
    take(&(headers.clone().count() as u64).to_le_bytes());
    for (name, value) in headers {
        take(name.as_bytes());
        take(value.as_bytes());
    }
    take(&message.payload);
}
