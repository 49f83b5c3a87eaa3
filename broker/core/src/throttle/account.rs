//! One throttle in the ledger: its queues, buckets, holds and claims. Pure.

use super::claims::Claims;
use super::merge::tighten;
use super::sliced::{SLICE, SlicedMap};
use super::window::Bucket;
use super::{ByHash, Mixed, drift, shrink};
use crate::api::{
    ActiveThrottle, BucketView, CountedLimit, Limit, QueueId, Throttle, ThrottleView,
};
use crate::name::QueueName;
use crate::share::Charge;
use std::collections::{BTreeMap, HashSet, VecDeque};

/// Keys that find no memory for a bucket share one of these. Their hashes are the numbers below this, which no key has.
pub(super) const OVERFLOW_BUCKETS: u64 = 256;
/// How long free tokens wait for the queue that has claimed them.
const CLAIM_US: u64 = 100_000;

/// With more memory in buckets, a view has the figures of the last pass over them.
const VIEW_BYTES: usize = 16 << 20;

/// Sorts each overflow bucket just before its keys.
const fn slot(hash: u64) -> u64 {
    hash.rotate_right(OVERFLOW_BUCKETS.ilog2())
}

const fn hash_at(slot: u64) -> u64 {
    slot.rotate_left(OVERFLOW_BUCKETS.ilog2())
}

/// A queue on which the throttle is declared.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: QueueName,
    pub(super) declared: ActiveThrottle,
    pub(super) waiting: u64,
}

/// The memory of all buckets.
#[derive(Debug, Default)]
pub(super) struct Memory {
    pub(super) used: usize,
    pub(super) max: usize,
    pub(super) charge: Option<Charge>,
}

impl Memory {
    /// Brings the charge up to date, and says how much the buckets may take for now.
    pub(super) fn bound(&mut self) -> usize {
        self.charge.as_mut().map_or(self.max, |charge| {
            charge.set(self.used as u64);
            charge.bound(self.max)
        })
    }

    fn is_full(&mut self) -> bool {
        self.used >= self.bound()
    }
}

/// It outlives its last session until its buckets are empty. Otherwise a worker's restart would reset the count.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// Empty until it is declared after a start.
    pub(super) name: String,
    /// Its tenant has used its share of the memory.
    pub(super) is_over_share: bool,
    /// Changed only by [`Self::join`] and [`Self::leave`].
    pub(super) members: BTreeMap<QueueId, Member>,
    /// The different declarations among them, each with how many have it, and all their sessions. Usually all have the same one.
    variants: Vec<(Throttle, usize)>,
    sessions: u64,
    /// None while no session declares it.
    pub(super) active: Option<ActiveThrottle>,
    /// What the lender has last said of a shared throttle.
    pub(super) merged: Option<Throttle>,
    limits: Vec<Limit>,
    keep: u64,
    /// Its windows allow for the clocks of other machines.
    drifts: bool,
    /// The last queue that has declared it.
    pub(super) last_queue: Option<QueueId>,
    /// By [`slot`], and what they take.
    buckets: SlicedMap<u64, Bucket>,
    pub(super) bytes: usize,
    /// Those with pending tokens.
    in_use: HashSet<u64, Mixed>,
    /// How many had no room in the last pass, and so far in this one.
    at_limit: (u64, u64),
    /// Its longest window is not known yet, so nothing may be forgotten.
    pub(super) is_gathering: bool,
    /// Until when buckets are closed.
    pub(super) holds: ByHash<u64>,
    claims: Claims,
    /// The buckets that were freed last, each with the ledger's count of that. Its queues read this when they ask for news.
    pub(super) freed: VecDeque<(u64, u64)>,
    pub(super) limited: u64,
    tokens_expired: u64,
    pub(super) tokens_unreported: u64,
    pub(super) overflows_since: Option<u64>,
}

impl Account {
    pub(super) fn join(&mut self, queue: QueueId, member: Member) {
        self.leave(queue);
        let ActiveThrottle { throttle, sessions } = &member.declared;
        self.name.clone_from(&throttle.name);
        match self.variants.iter_mut().find(|(of, _)| of == throttle) {
            Some((_, count)) => *count += 1,
            None => self.variants.push((throttle.clone(), 1)),
        }
        self.sessions += sessions;
        self.members.insert(queue, member);
        self.last_queue = Some(queue);
    }

    pub(super) fn leave(&mut self, queue: QueueId) {
        let Some(Member { declared, .. }) = self.members.remove(&queue) else { return };
        self.sessions -= declared.sessions;
        self.variants.retain_mut(|(of, count)| {
            *count -= usize::from(*of == declared.throttle);
            *count > 0
        });
    }

    /// What other queues than this one declare, each declaration once.
    pub(super) fn declared_by_others(&self, queue: QueueId) -> impl Iterator<Item = &Throttle> {
        let own = self.members.get(&queue).map(|of| &of.declared.throttle);
        self.variants
            .iter()
            .filter(move |(of, count)| *count > 1 || own != Some(of))
            .map(|(of, _)| of)
    }

    /// Takes the strictest of what its queues declare. Says whether that has changed.
    pub(super) fn merge_members(&mut self, drifts: bool) -> bool {
        let mut variants = self.variants.iter().map(|(throttle, _)| throttle);
        let first = variants
            .next()
            .map(|of| ActiveThrottle { throttle: of.clone(), sessions: self.sessions });
        let old = std::mem::replace(&mut self.active, first);
        let Some(all) = &mut self.active else { return true };
        variants.chain(&self.merged).for_each(|one| tighten(all, one, 0));
        let keep = all.throttle.keep_us();
        (self.limits, self.drifts) = (all.throttle.limits.clone(), drifts);
        self.keep = keep + if drifts { drift(keep) } else { 0 };
        old.is_none_or(|old| old.throttle != all.throttle)
    }

    /// A key without a bucket of its own may have counted in its overflow bucket.
    fn bucket(&self, hash: u64) -> Option<&Bucket> {
        self.buckets.get(&slot(hash)).or_else(|| self.buckets.get(&slot(hash % OVERFLOW_BUCKETS)))
    }

    pub(super) fn held_until(&self, hash: u64) -> u64 {
        self.holds.get(&hash).copied().unwrap_or(0)
    }

    fn room_at(&self, hash: u64, reserved: u32, now: u64) -> u64 {
        let empty = Bucket::default();
        self.room_in(self.bucket(hash).unwrap_or(&empty), reserved, now).max(self.held_until(hash))
    }

    /// The same by the limits alone.
    fn room_in(&self, bucket: &Bucket, reserved: u32, now: u64) -> u64 {
        let each = self.limits.iter().map(|limit| match bucket.room_at(*limit, reserved, now) {
            at if at > 0 && self.drifts => at + drift(limit.window_us()),
            at => at,
        });
        each.fold(0, u64::max)
    }

    /// How many tokens a bucket has by the limits and the counts of this node.
    pub(super) fn room(&self, hash: u64, now: u64) -> u64 {
        let counted = |limit| self.bucket(hash).map_or(0, |bucket| bucket.counted(limit, now));
        let each = self.limits.iter().map(|limit| limit.count.saturating_sub(counted(*limit)));
        each.min().map_or(u64::MAX, u64::from)
    }

    /// When a queue should ask again; none if it can have a token now. A queue that `wants` tokens claims the next ones.
    pub(super) fn refuses(
        &mut self,
        hash: u64,
        queue: QueueId,
        wants: bool,
        now: u64,
    ) -> Option<u64> {
        let mut at = self.room_at(hash, 0, now);
        if self.members.len() > 1 {
            if let Some((reserved, until)) = self.claims.before(hash, queue, now) {
                at = at.max(self.room_at(hash, reserved, now).min(until));
            }
            if at > now
                && wants
                && let Some(shortest) = self.limits.iter().min_by_key(|limit| limit.per_ms)
            {
                let share = shortest.count / u32::try_from(self.members.len()).unwrap_or(u32::MAX);
                self.claims.claim(hash, queue, share.max(1), at + CLAIM_US);
            }
        }
        (at > now).then_some(at)
    }

    fn grow(&mut self, bytes: usize, memory: &mut Memory) {
        self.bytes += bytes;
        memory.used += bytes;
    }

    /// Says in which bucket a key counts, and makes that if it is new. Without `has_room` a new key gets its overflow bucket.
    fn admit(&mut self, mut hash: u64, has_room: bool, memory: &mut Memory, now: u64) -> u64 {
        if self.buckets.contains_key(&slot(hash)) {
            return hash;
        }
        // The key's own bucket begins with all that it may have counted elsewhere. Pending tokens cannot be copied.
        let shared = self.buckets.get(&slot(hash % OVERFLOW_BUCKETS));
        if !has_room || shared.is_some_and(|shared| shared.pending > 0) {
            self.overflows_since.get_or_insert(now);
            hash %= OVERFLOW_BUCKETS;
            if shared.is_some() {
                return hash;
            }
        }
        let new = shared.cloned().unwrap_or_default();
        self.grow(new.bytes(), memory);
        self.buckets.insert(slot(hash), new);
        hash
    }

    /// Takes a token, and says in which bucket it is pending.
    pub(super) fn take(&mut self, hash: u64, queue: QueueId, memory: &mut Memory, now: u64) -> u64 {
        self.claims.serve(hash, queue);
        let hash = self.admit(hash, !memory.is_full() && !self.is_over_share, memory, now);
        let bucket = self.buckets.entry(slot(hash)).or_default();
        bucket.pending += 1;
        if bucket.pending == 1 {
            self.in_use.insert(hash);
        }
        hash
    }

    /// A pending token was handed over.
    pub(super) fn spend(&mut self, hash: u64, memory: &mut Memory, now: u64) {
        let Some(bucket) = self.buckets.get_mut(&slot(hash)) else { return };
        let before = bucket.bytes();
        bucket.pending -= 1;
        if bucket.pending == 0 {
            self.in_use.remove(&hash);
        }
        bucket.expire(self.keep, now);
        match bucket.must_grow() {
            true if memory.is_full() || self.is_over_share => bucket.coarsen(self.keep),
            true => bucket.compact(&self.limits, now),
            false => {}
        }
        bucket.stamp(now, 1);
        let grown = bucket.bytes() - before;
        self.grow(grown, memory);
    }

    /// A pending token was not used.
    pub(super) fn give_back(&mut self, hash: u64) {
        if let Some(bucket) = self.buckets.get_mut(&slot(hash)) {
            bucket.pending -= 1;
            if bucket.pending == 0 {
                self.in_use.remove(&hash);
            }
            self.tokens_expired += 1;
        }
    }

    /// Counts deliveries from before the start. Those of an overflow bucket count for each of its keys. A shard's own history is in
    /// memory anyway, so only a gather makes keys overflow. Says how many buckets have changed.
    pub(super) fn restore(
        &mut self,
        hash: u64,
        keep: u64,
        steps: &[(u64, u32)],
        memory: &mut Memory,
        now: u64,
    ) -> usize {
        self.keep = self.keep.max(keep);
        let into = self.admit(hash, !(self.is_gathering && memory.is_full()), memory, now);
        let last = if hash < OVERFLOW_BUCKETS { hash | !(OVERFLOW_BUCKETS - 1) } else { into };
        let (mut grown, mut changed) = (0, 0);
        for (_, bucket) in self.buckets.range_mut(slot(into)..=slot(last)) {
            let before = bucket.bytes();
            bucket.absorb(steps.to_vec());
            if into != hash {
                bucket.coarsen(self.keep);
            }
            (grown, changed) = (grown + bucket.bytes() - before, changed + 1);
        }
        self.grow(grown, memory);
        changed
    }

    /// Forgets what a [restore](Self::restore) will bring back. Pending tokens are still to be spent or given back.
    pub(super) fn forget_counts(&mut self, memory: &mut Memory) {
        let mut old = std::mem::take(&mut self.buckets);
        for (slot, mut bucket) in
            self.in_use.iter().filter_map(|hash| old.remove_entry(&slot(*hash)))
        {
            bucket.forget();
            self.buckets.insert(slot, bucket);
        }
        memory.used -= std::mem::take(&mut self.bytes);
        self.at_limit = (0, 0);
        self.grow(self.buckets.values().map(Bucket::bytes).sum(), memory);
    }

    /// The same with its holds.
    pub(super) fn forget(&mut self, memory: &mut Memory) {
        self.forget_counts(memory);
        self.holds.clear();
    }

    fn is_at_limit(&self, slot: u64, bucket: &Bucket, now: u64) -> bool {
        self.room_in(bucket, 0, now) > now || self.held_until(hash_at(slot)) > now
    }

    /// Goes on forgetting what counts no more, while visits are `left`. Says whether it has come to the end.
    pub(super) fn tidy(&mut self, now: u64, left: &mut usize, memory: &mut Memory) -> bool {
        if self.is_gathering {
            return true;
        }
        let mut buckets = std::mem::take(&mut self.buckets);
        let has_ended = buckets.retain_some(left, |slot, bucket| {
            bucket.expire(self.keep, now);
            if bucket.is_empty() {
                self.bytes -= bucket.bytes();
                memory.used -= bucket.bytes();
                return false;
            }
            self.at_limit.1 += u64::from(self.is_at_limit(slot, bucket, now));
            true
        });
        self.buckets = buckets;
        let mut claims_left = SLICE;
        self.claims.tidy(now, &mut claims_left);
        *left = left.saturating_sub(SLICE - claims_left);
        if has_ended {
            self.at_limit = (self.at_limit.1, 0);
            let is_used = |hash| self.buckets.contains_key(&slot(hash));
            self.overflows_since.take_if(|_| !(0..OVERFLOW_BUCKETS).any(is_used));
            self.holds.retain(|_, until| *until > now);
            shrink(&mut self.holds);
        }
        has_ended
    }

    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.buckets.is_empty() && self.holds.is_empty()
    }

    pub(super) fn view(&self, memory: &Memory, now: u64) -> Option<ThrottleView> {
        let (mut active_buckets, mut buckets_at_limit) =
            (self.buckets.len() as u64, self.at_limit.0);
        // Every throttled delivery waits for this.
        if memory.used <= VIEW_BYTES || active_buckets <= OVERFLOW_BUCKETS {
            (active_buckets, buckets_at_limit) = (0, 0);
            for (slot, bucket) in &*self.buckets {
                active_buckets +=
                    u64::from(self.limits.iter().any(|of| bucket.counted(*of, now) > 0));
                buckets_at_limit += u64::from(self.is_at_limit(*slot, bucket, now));
            }
        }
        let only_held = self.holds.keys().filter(|hash| !self.buckets.contains_key(&slot(**hash)));
        let closed = only_held.filter(|hash| self.room_at(**hash, 0, now) > now);
        let mut queues: Vec<_> =
            self.members.values().map(|of| of.name.as_str().to_owned()).collect();
        queues.sort_unstable();
        Some(ThrottleView {
            active: self.active.clone()?,
            queues,
            active_buckets,
            buckets_at_limit: buckets_at_limit + closed.count() as u64,
            waiting: self.members.values().map(|member| member.waiting).sum(),
            limited: self.limited,
            tokens_expired: self.tokens_expired,
            tokens_unreported: self.tokens_unreported,
            top_buckets: None,
            partial: Vec::new(),
        })
    }

    /// Without key and waiting messages, which only the queues know.
    pub(super) fn bucket_view(&self, hash: u64, now: u64) -> BucketView {
        let counted = |limit| self.bucket(hash).map_or(0, |bucket| bucket.counted(limit, now));
        let in_ms = |at: u64| at.saturating_sub(now).div_ceil(1_000);
        BucketView {
            limits: self
                .limits
                .iter()
                .map(|&limit| CountedLimit { limit, counted: counted(limit) })
                .collect(),
            room_in_ms: in_ms(self.room_at(hash, 0, now)),
            held_ms: in_ms(self.held_until(hash)),
            ..BucketView::default()
        }
    }
}
