//! Queues that share a bucket take turns: a refused queue claims a share of the next tokens. Pure.

use super::sliced::SlicedMap;
use crate::api::QueueId;

#[derive(Debug)]
struct Claim {
    queue: QueueId,
    tokens: u32,
    until: u64,
}

/// The claims on each bucket, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Claims(SlicedMap<u64, Vec<Claim>>);

impl Claims {
    /// How many tokens a queue must leave to others, and when the first of these claims ends.
    pub(super) fn before(&mut self, bucket: u64, queue: QueueId, now: u64) -> Option<(u32, u64)> {
        let claims = self.0.get_mut(&bucket)?;
        claims.retain(|claim| claim.until > now);
        let before = claims.iter().take_while(|claim| claim.queue != queue);
        before
            .map(|claim| (claim.tokens, claim.until))
            .reduce(|all, one| (all.0.saturating_add(one.0), all.1.min(one.1)))
    }

    /// A queue that has a claim keeps its place.
    pub(super) fn claim(&mut self, bucket: u64, queue: QueueId, tokens: u32, until: u64) {
        let claims = self.0.entry(bucket).or_default();
        match claims.iter_mut().find(|claim| claim.queue == queue) {
            Some(claim) => claim.until = until,
            None => claims.push(Claim { queue, tokens, until }),
        }
    }

    /// The queue got a token.
    pub(super) fn serve(&mut self, bucket: u64, queue: QueueId) {
        if let Some(claims) = self.0.get_mut(&bucket) {
            claims.retain_mut(|claim| {
                claim.tokens -= u32::from(claim.queue == queue);
                claim.tokens > 0
            });
        }
    }

    pub(super) fn tidy(&mut self, now: u64, left: &mut usize) {
        self.0.retain_some(left, |_, claims| claims.iter().any(|claim| claim.until > now));
    }
}
