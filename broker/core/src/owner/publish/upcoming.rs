//! Which messages of a publish are repeats, and which go into its next append.

use super::Sink;
use super::admit::encoding_max;
use super::groups::{self, Gathered};
use super::job::Job;
use super::prefix_bytes::is_moving;
use super::unique::{Unique, Verdict};
use crate::api::{Fault, HELD_PREFIX, IdHasher, Published};
use crate::bounds;
use crate::dedup::Look;
use crate::owner::shard::Shard;
use crate::state::groups::Verdict as InGroup;
use std::collections::HashSet;
use std::hash::BuildHasherDefault;

/// What a publish meets at its next message.
pub(super) enum Upcoming {
    /// These are new: which of the job, and the hashes of their contents.
    New(Vec<(usize, u64)>),
    /// Another publish with this key is under way.
    Waits(String),
    /// The message that has this key has just died or ended, by an event that is not durable yet.
    Dying,
    /// Nothing is left.
    End,
}

/// Answers what was stored before, and gathers what is new, whatever its priority: up to what one append takes.
pub(super) fn look_ahead(
    shard: &mut Shard<impl Sink>,
    job: &mut Job,
    mut unique: Option<&mut Unique>,
) -> Upcoming {
    let mut picks = Vec::with_capacity(job.messages.len().min(bounds::publish_messages()));
    let mut bytes = 0;
    let now = shard.time.boot_ms();
    // A key that comes twice in one chunk is new only once.
    let mut keys = HashSet::<u64, BuildHasherDefault<IdHasher>>::default();
    keys.reserve(picks.capacity().saturating_sub(1));
    let mut unique_keys = std::collections::BTreeSet::new();
    let has_groups = unique.is_some() && groups::are_on(shard, job.queue);
    let mut gathered = has_groups.then(Box::<Gathered>::default);
    let mut follows_refusal = false;
    for (at, message) in job.messages.iter().enumerate() {
        follows_refusal |= matches!(job.answers[..at].last(), Some(Some(Err(_))));
        if job.answers[at].is_some() {
            continue;
        }
        if picks.len() == bounds::publish_messages() {
            break;
        }
        // Two keys with the same half only end a chunk early.
        let half = job.key_hashes[at].map(|hash| (hash >> 64) as u64);
        // Hashed only where there is a key to tell it by: it takes time in proportion to the payload.
        let key = job.key(at, shard.dedup.digests());
        let (look, hash) = match key {
            None => (Look::New, 0),
            Some(_) if half.is_some_and(|half| keys.contains(&half)) => (Look::InProgress, 0),
            Some(key) => {
                let hash = job.hashes.get(at).copied();
                let hash = hash.unwrap_or_else(|| shard.dedup.digests().content(message));
                (shard.dedup.look_for(job.queue, key, (message, hash), now), hash)
            }
        };
        let held = key.and_then(|key| shard.dedup.held(job.queue, key));
        let needs_hold = key.is_some_and(|key| key.text.starts_with(HELD_PREFIX));
        if needs_hold && held.is_none() && !is_moving(message) {
            let why = format!("an idempotency key that begins with {HELD_PREFIX:?} must be held");
            job.answers[at] = Some(Err(Fault::Unavailable(why.into())));
            continue;
        }
        // Its publisher can mend the refused message and send it again, and this one must not be ahead then.
        if follows_refusal && held.is_some() {
            job.answers[at] =
                Some(Err(Fault::Unavailable("an earlier message was refused".into())));
            continue;
        }
        let look = match look {
            Look::Stored { seq, .. } | Look::OtherContent(seq)
                if held != Some(true) && shard.state.has_lost_its_key(job.queue, seq) =>
            {
                let durable = shard.journal.is_idle()
                    || job.events > 0 && job.events <= shard.journal.durable();
                if !durable && picks.is_empty() {
                    return Upcoming::Dying;
                }
                if !durable {
                    break;
                }
                Look::New
            }
            other => other,
        };
        if let (Some(gathered), Look::New) = (&mut gathered, &look) {
            match gathered.verdict(shard, job.queue, message) {
                InGroup::Store => {}
                InGroup::Repeat(seq) => {
                    shard.stats.duplicates += 1;
                    job.answers[at] =
                        Some(Ok(Published { seq, bytes: message.size(), duplicate: true }));
                    continue;
                }
                InGroup::Refuse(fault) => {
                    shard.stats.queue_full += u64::from(matches!(fault, Fault::Full(_)));
                    job.answers[at] = Some(Err(fault));
                    continue;
                }
                _ if !picks.is_empty() => break,
                InGroup::Claimed => return Upcoming::Waits(groups::CLAIMED.to_owned()),
                InGroup::Ending => return Upcoming::Dying,
            }
        }
        let verdict = unique.as_mut().filter(|_| matches!(look, Look::New));
        match verdict.map(|of| of.verdict(shard, job.queue, message)) {
            None | Some(Verdict::Store(None)) => {}
            Some(Verdict::Store(Some(key))) if unique_keys.insert(key) => {}
            Some(Verdict::Repeat(first)) => {
                shard.stats.duplicates += 1;
                job.answers[at] = Some(Ok(first));
                continue;
            }
            Some(Verdict::Taken) => {
                job.answers[at] = Some(Err(Fault::UniqueKeyTaken));
                continue;
            }
            Some(Verdict::Waits(key)) if picks.is_empty() => return Upcoming::Waits(key.name()),
            Some(Verdict::Ending) if picks.is_empty() => {
                // A look notes the end, so that one wait serves the whole publish.
                if let Some(unique) = unique {
                    for later in &job.messages[at..] {
                        unique.verdict(shard, job.queue, later);
                    }
                }
                return Upcoming::Dying;
            }
            Some(_) => break,
        }
        match look {
            Look::New => {
                let size = message.size();
                if bytes + size > bounds::publish_bytes() && !picks.is_empty() {
                    break;
                }
                bytes += size + encoding_max(message);
                if at + 1 < job.messages.len() {
                    keys.extend(half);
                }
                picks.push((at, hash));
            }
            Look::InProgress if picks.is_empty() => {
                return Upcoming::Waits(message.key.clone().unwrap_or_default());
            }
            Look::InProgress => break,
            Look::Stored { seq, bytes } => {
                shard.stats.duplicates += 1;
                job.answers[at] = Some(Ok(Published { seq, bytes, duplicate: true }));
            }
            Look::OtherContent(seq) => job.answers[at] = Some(Err(Fault::KeyReused(seq))),
        }
    }
    // Where none is new all that were looked at are answered; the bound of a chunk counts only what is new.
    if picks.is_empty() { Upcoming::End } else { Upcoming::New(picks) }
}
