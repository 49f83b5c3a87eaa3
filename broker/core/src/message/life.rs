//! How long a message lives, and how long it waits before.

use super::fields::{self, Field, tag};
use super::{BadMessage, split};
use crate::api::StoredMessage;
use crate::boot::{UNKNOWN, elapsed_ms};
use crate::event::Stamp;

/// A time to live or to wait, and since when it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Life {
    /// Of the publish.
    pub since: Stamp,
    /// Milliseconds from then on.
    pub ttl_ms: u64,
}

impl Life {
    /// How much of it is left: by boot time in the same boot, else by the wall clock, from nothing to all of it.
    #[must_use]
    pub(crate) fn left_ms(&self, now: &Stamp) -> u64 {
        self.ttl_ms - elapsed_ms(&self.since, now, self.ttl_ms)
    }

    /// Of a message that was read with these headers; none of one that lives for ever. It begins when its delay ends. Without a
    /// stamp in them the record's time counts.
    ///
    /// # Errors
    /// [`BadMessage`], whatever the bytes.
    pub fn of(headers: &[u8], message: &StoredMessage) -> Result<Option<Self>, BadMessage> {
        let Some(ttl_ms) = message.content.ttl_ms else { return Ok(None) };
        let delay = Self::delay(headers, message.published_ms)?;
        Ok(Some(Self { ttl_ms: ttl_ms.saturating_add(delay.ttl_ms), ..delay }))
    }

    /// How long a message waits before it is delivered, from its record's headers and time alone; no time if it has no delay.
    ///
    /// # Errors
    /// [`BadMessage`], whatever the bytes.
    pub fn delay(headers: &[u8], millis: u64) -> Result<Self, BadMessage> {
        let since = Stamp { boot: UNKNOWN, boot_ms: 0, wall_ms: millis };
        let mut delay = Self { since, ttl_ms: 0 };
        for field in split(headers)?.1 {
            match field? {
                Field::Delay(delay_ms) => delay.ttl_ms = delay_ms,
                Field::Published(at) => delay.since = at,
                _ => {}
            }
        }
        Ok(delay)
    }
}

/// Appends when a message is published to its headers, behind the publisher's fields.
pub(crate) fn put_stamp(at: &Stamp, out: &mut Vec<u8>) {
    let parts = [at.boot, at.boot_ms, at.wall_ms].map(u64::to_le_bytes);
    fields::put(out, tag::PUBLISHED, parts.as_flattened());
}
