//! A kept outcome as a record: a JSON object as its headers, and the result as its payload.

use super::{Entry, Outcome};
use crate::api::{Band, DeadReason, QueueId, RESULT_MAX, Seq, TRACE_MAX};
use crate::backup;
use crate::event::{ERROR_MAX, Place, Stamp};
use crate::feed::Kind;
use crate::message::{Excerpt, Life};
use crate::name::{ConsumerName, QueueName};
use plimsoll::{NewRecord, Offset};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const VERSION: u64 = 1;

#[derive(Serialize, Deserialize)]
struct Head {
    v: u64,
    queue: u64,
    id: u64,
    how: String,
    at_ms: u64,
    /// The boot, its clock and the wall clock.
    since: [u64; 3],
    retention_ms: u64,
    attempts: u32,
    consumer: Option<String>,
    reason: Option<String>,
    error: Option<String>,
    /// The lane and the offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    place: Option<(u16, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    excerpt: Option<Arc<Excerpt>>,
}

/// Shows `append` the records of entries.
pub(super) fn encode<T>(entries: &[Entry], append: impl FnOnce(&[NewRecord<'_>]) -> T) -> T {
    let heads: Vec<_> = entries.iter().map(encode_head).collect();
    let records = entries.iter().zip(&heads).map(|(entry, headers)| NewRecord {
        headers,
        payload: entry.result.as_deref().unwrap_or_default().as_bytes(),
    });
    append(&Vec::from_iter(records))
}

fn encode_head(Entry { outcome, life, place, excerpt, .. }: &Entry) -> Vec<u8> {
    let head = Head {
        v: VERSION,
        queue: outcome.queue.0,
        id: outcome.seq.0,
        how: outcome.kind.name().to_owned(),
        at_ms: outcome.at_ms,
        since: [life.since.boot, life.since.boot_ms, life.since.wall_ms],
        retention_ms: life.ttl_ms,
        attempts: outcome.attempts,
        consumer: outcome.consumer.as_ref().map(ToString::to_string),
        reason: outcome.reason.map(|reason| reason.name().to_owned()),
        error: outcome.error.as_deref().map(str::to_owned),
        place: place.map(|place| (place.band.get(), place.offset.0)),
        excerpt: excerpt.clone(),
    };
    serde_json::to_vec(&head).unwrap_or_default()
}

/// `None` for what this version does not understand.
pub(super) fn decode(head: &[u8], payload: &[u8]) -> Option<Entry> {
    entry(serde_json::from_slice::<Head>(head).ok().filter(|head| head.v == VERSION)?, payload)
}

fn entry(head: Head, payload: &[u8]) -> Option<Entry> {
    let result = Some(std::str::from_utf8(payload).ok()?).filter(|text| !text.is_empty());
    let kind = Kind::named(&head.how)?;
    let is_valid = match kind {
        Kind::Nacked => (1..=TRACE_MAX).contains(&payload.len()),
        _ => {
            kind.finishes()
                && result.is_none_or(|of| serde_json::from_str::<IgnoredAny>(of).is_ok())
        }
    };
    (is_valid && head.excerpt.as_deref().is_none_or(Excerpt::is_within_bounds)).then_some(())?;
    let outcome = Outcome {
        queue: QueueId(head.queue),
        seq: Seq(head.id),
        kind,
        at_ms: head.at_ms,
        attempts: head.attempts,
        consumer: head.consumer.and_then(|name| ConsumerName::new(&name).ok()),
        reason: head.reason.as_deref().and_then(DeadReason::named),
        error: head.error.map(Into::into),
    };
    let [boot, boot_ms, wall_ms] = head.since;
    let life = Life { since: Stamp { boot, boot_ms, wall_ms }, ttl_ms: head.retention_ms };
    let place = match head.place {
        Some((lane, offset)) => Some(Place { band: Band::stored(lane)?, offset: Offset(offset) }),
        None => None,
    };
    Some(Entry { outcome, result: result.map(Into::into), excerpt: head.excerpt, life, place })
}

impl Entry {
    /// As a backup has it, without its result.
    pub(crate) fn saved(&self, queue: &QueueName) -> backup::Record {
        let Outcome { seq, kind, at_ms, attempts, consumer, reason, error, .. } =
            self.outcome.clone();
        let (how, reason) = (kind.name().to_owned(), reason.map(|of| of.name().to_owned()));
        let kept_until_ms = self.life.since.wall_ms.saturating_add(self.life.ttl_ms);
        let (queue, id) = (queue.clone(), seq.0);
        let record = if self.is_trace() { backup::Record::Trace } else { backup::Record::Result };
        let excerpt = self.excerpt.clone();
        record(backup::Outcome {
            queue,
            id,
            how,
            at_ms,
            attempts,
            consumer,
            reason,
            error,
            kept_until_ms,
            excerpt,
        })
    }

    /// The way back, with all times `shift_ms` later. None for what this version does not understand.
    pub(crate) fn restored(
        queue: QueueId,
        saved: backup::Outcome,
        result: &[u8],
        shift_ms: u64,
        now: Stamp,
    ) -> Option<Self> {
        let head = Head {
            v: VERSION,
            queue: queue.0,
            id: saved.id,
            how: saved.how,
            at_ms: saved.at_ms.saturating_add(shift_ms),
            since: [now.boot, now.boot_ms, now.wall_ms],
            retention_ms: saved.kept_until_ms.saturating_add(shift_ms).saturating_sub(now.wall_ms),
            attempts: saved.attempts,
            consumer: saved.consumer.map(|name| name.to_string()),
            reason: saved.reason,
            error: saved.error.as_deref().map(str::to_owned),
            place: None,
            excerpt: saved.excerpt,
        };
        let fits = result.len() <= RESULT_MAX && saved.error.is_none_or(|of| of.len() <= ERROR_MAX);
        entry(head, result).filter(|_| fits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::kept::tests::entry;

    #[test]
    fn the_bytes_are_those_of_the_format_and_others_are_passed_over() {
        let head = r#"{"v":1,"queue":1,"id":5,"how":"dead","at_ms":0,"since":[7,0,0],"retention_ms":9,"attempts":1,"consumer":"w","reason":"rejected","error":"no"}"#;
        let mut entry = Entry { result: Some("[1]".into()), ..entry(5, 9) };
        (entry.outcome.kind, entry.outcome.reason) = (Kind::Dead, Some(DeadReason::Rejected));
        entry.outcome.consumer = ConsumerName::new("w").ok();
        entry.outcome.error = Some("no".into());
        assert_eq!(encode_head(&entry), head.as_bytes());
        assert_eq!(decode(head.as_bytes(), b"[1]"), Some(entry.clone()));
        entry.place = Some(Place { band: Band::DEFAULT, offset: Offset(70) });
        let placed = head.replace('}', r#","place":[4,70]}"#);
        assert_eq!(encode_head(&entry), placed.as_bytes());
        assert_eq!(decode(placed.as_bytes(), b"[1]"), Some(entry));
        assert_eq!(decode(head.as_bytes(), b"[1"), None);
        for (old, new) in [("\"v\":1", "\"v\":2"), ("dead", "level"), ("}", "")] {
            assert_eq!(decode(head.replace(old, new).as_bytes(), b""), None, "{new}");
        }
    }
}
