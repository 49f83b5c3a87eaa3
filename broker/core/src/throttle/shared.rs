//! The part of a node's ledger for throttles that several shards of a cluster share. Their tokens come from a [`Lessee`]. Pure.

use super::lease::{Counts, Declarations, Request, Response, Version};
use super::ledger::{Ledger, Source, Token};
use super::lessee::Lessee;
use super::merge::tighten;
use super::{Denied, HANDOFF_US, History, Refusal, Rules, Wanted};
use crate::api::{QueueId, Throttle};
use crate::event::{BucketId, Stamp};
use crate::logs::{SHARDS, shard};
use std::sync::Arc;
use tokio::sync::Notify;

/// So many gathered buckets are counted in one turn. Many gathers may run side by side.
const ABSORB_MAX: usize = 1_024;

impl Ledger {
    /// From now on this node takes a throttle's tokens only from the lender.
    pub(crate) fn share(&mut self, name: &str, now: u64) {
        let id = self.id(name);
        if self.shared.contains_key(&id) {
            return;
        }
        self.shared.insert(id, now);
        self.numbers += 1;
        self.lessees.values_mut().for_each(|lessee| lessee.set_version(self.numbers));
        for queue in self.accounts.get(&id).iter().flat_map(|of| of.members.keys()) {
            self.lessees
                .entry(shard(*queue, SHARDS))
                .and_modify(|of| _ = of.changed.insert(*queue));
        }
        self.tell(id, |news| news.changed = true);
    }

    pub(crate) fn is_shared(&self, throttle: u64) -> bool {
        self.shared.contains_key(&throttle)
    }

    /// Whether the lender must check a declaration. It need not if that changes nothing.
    pub(crate) fn needs_check(&self, queue: QueueId, asked: &Throttle) -> bool {
        let id = self.id(&asked.name);
        let is_in_effect = || {
            let account = self.accounts.get(&id)?;
            let (own, active) = (account.members.get(&queue)?, account.active.as_ref()?);
            let mut with = active.clone();
            tighten(&mut with, asked, 0);
            Some(own.declared.throttle.key == asked.key && with == *active)
        };
        self.is_shared(id) && is_in_effect() != Some(true)
    }

    /// What all shards together declare.
    pub(crate) fn set_merged(&mut self, merged: &Throttle) {
        let id = self.id(&merged.name);
        let account = self.accounts.entry(id).or_default();
        account.merged = Some(merged.clone());
        if account.merge_members(self.is_in_cluster) {
            self.tell(id, |news| news.changed = true);
        }
    }

    pub(super) fn lessee(&mut self, queue: QueueId) -> Option<&mut Lessee> {
        self.lessees.get_mut(&shard(queue, SHARDS))
    }

    /// This node leads a shard for a term. The last leader may not have told the lender of its last holds.
    pub(crate) fn begin_leasing(&mut self, shard: u8, term: u64, of: &History, now: (u64, &Stamp)) {
        self.numbers += 1;
        let mut lessee = Lessee::new(shard, (term, self.numbers));
        for (bucket, left_ms) in of.holds(now.1).filter(|(of, _)| self.is_shared(of.throttle)) {
            lessee.hold(bucket, now.0 + left_ms * 1_000);
        }
        self.lessees.insert(shard, lessee);
    }

    pub(crate) fn end_leasing(&mut self, shard: u8) {
        self.lessees.remove(&shard);
    }

    /// Tells that a shard may have a request for the lender.
    pub(crate) fn lease_signal(&self, shard: u8) -> Option<Arc<Notify>> {
        self.lessees.get(&shard).map(|lessee| Arc::clone(&lessee.wake))
    }

    /// A shard tells the lender of a hold that it has stored.
    pub(crate) fn pass_hold_on(&mut self, shard: u8, bucket: BucketId, until: u64) {
        if self.is_shared(bucket.throttle) {
            self.lessees.entry(shard).and_modify(|lessee| lessee.hold(bucket, until));
        }
    }

    pub(crate) fn is_asking(&mut self, queue: QueueId) -> bool {
        self.lessee(queue).is_some_and(|lessee| lessee.is_asking(queue))
    }

    /// Why no message can go while the lender is away, whatever its key. So nobody needs to look at each.
    pub(crate) fn cut_off(&self, queue: QueueId, rules: &Rules, now: u64) -> Option<Refusal> {
        let shared = rules.unavoidable().filter(|id| self.is_shared(*id));
        self.lessees.get(&shard(queue, SHARDS))?.all_cut_off(queue, shared, now)
    }

    /// The shared buckets, and the others.
    fn split(&self, buckets: impl Iterator<Item = BucketId>) -> (Vec<BucketId>, Vec<BucketId>) {
        buckets.partition(|bucket| self.is_shared(bucket.throttle))
    }

    /// Why a message with these buckets must wait; or, if they `are_common`, all messages.
    pub(super) fn obstacle(
        &mut self,
        queue: QueueId,
        buckets: impl Iterator<Item = BucketId>,
        are_common: bool,
        now: u64,
    ) -> Option<Refusal> {
        if self.shared.is_empty() {
            return self.refusal(queue, buckets, now);
        }
        let (leased, local) = self.split(buckets);
        let held = leased.iter().map(|bucket| Refusal::new(*bucket, self.held_until(*bucket)));
        let held = held.max_by_key(|held| held.until).filter(|held| held.until > now);
        let here = held.or_else(|| self.refusal(queue, local.into_iter(), now));
        here.or_else(|| match (*leased.first()?, self.lessee(queue)) {
            (first, None) => Some(Refusal::new(first, now + HANDOFF_US)),
            (_, Some(lessee)) if are_common => lessee.all_closed(queue, &leased, now),
            (_, Some(lessee)) => lessee.refusal(queue, &leased, now),
        })
    }

    /// A token of each bucket, or none of any. A message asks the lender only while its other buckets have room.
    pub(super) fn draw(
        &mut self,
        queue: QueueId,
        buckets: impl Iterator<Item = BucketId> + Clone,
        wanted: Wanted,
        now: u64,
    ) -> Result<Vec<Token>, Denied> {
        if self.shared.is_empty() || !buckets.clone().any(|of| self.is_shared(of.throttle)) {
            return self.request(queue, buckets, now).map_err(|_| Denied::Refused);
        }
        if self.obstacle(queue, buckets.clone(), false, now).is_some() {
            return Err(Denied::Refused);
        }
        // A draw is stored with its longest window, which may just have changed.
        if self.queues.get(&queue).is_some_and(|of| of.news.changed) {
            return Err(Denied::Busy);
        }
        let ((leased, local), shard) = (self.split(buckets), shard(queue, SHARDS));
        let lessee = self.lessees.get_mut(&shard).ok_or(Denied::Refused)?;
        let lease = lessee.draw(queue, leased.clone(), wanted, &mut self.numbers, now)?;
        let mut tokens = self.take(queue, local.into_iter(), now);
        let source = Source::Leased(shard, lease);
        tokens.extend(leased.into_iter().map(|bucket| Token { bucket, source }));
        Ok(tokens)
    }

    /// A pending token must be spent before this time. A gather counts those of a throttle that was local for a limited time, too.
    pub(super) fn deadline(&self, token: Token) -> u64 {
        let deadline = match token.source {
            Source::Local(_) => {
                self.shared.get(&token.bucket.throttle).map_or(u64::MAX, |since| since + HANDOFF_US)
            }
            Source::Leased(shard, lease) => {
                let renewed = self.lessees.get(&shard).and_then(|of| of.deadline(lease.number));
                renewed.unwrap_or(lease.deadline)
            }
        };
        if planted!("late_handoff") { u64::MAX } else { deadline }
    }

    fn shared_queues(&self, of: u8) -> impl Iterator<Item = QueueId> {
        let all = self.queues.iter().filter(move |(queue, _)| shard(**queue, SHARDS) == of);
        all.filter(|(_, of)| of.throttles.iter().any(|id| self.is_shared(*id))).map(|(id, _)| *id)
    }

    fn declarations(&self, queues: impl Iterator<Item = QueueId>) -> Declarations {
        let mut all = Declarations::new();
        for queue in queues.filter(|of| self.queues.contains_key(of)) {
            let ids = self.queues[&queue].throttles.iter().filter(|id| self.is_shared(**id));
            for member in ids.filter_map(|id| self.accounts.get(id)?.members.get(&queue)) {
                let (_, declared) =
                    all.entry(queue).or_insert_with(|| (member.name.clone(), Vec::new()));
                declared.push(member.declared.clone());
            }
        }
        all
    }

    /// A shard's next request to the lender. Otherwise when to look again; never, without a signal, if that is none.
    pub(crate) fn lease_request(&mut self, shard: u8, now: u64) -> Result<Request, Option<u64>> {
        let declares = self.shared_queues(shard).next().is_some();
        let lessee = self.lessees.get_mut(&shard).filter(|_| !self.shared.is_empty());
        let lessee = lessee.ok_or(None)?;
        let (mut request, is_new) = lessee.request(declares, now)?;
        match lessee.take_changes() {
            _ if !is_new => {}
            Some((since, queues)) => {
                let changed = self.declarations(queues.iter().copied());
                let ended = queues.into_iter().filter(|of| !changed.contains_key(of)).collect();
                request.changes = Some((since, changed, ended));
            }
            None => request.declarations = Some(self.declarations(self.shared_queues(shard))),
        }
        Ok(request)
    }

    /// Takes the response to it, or the lack of one. Gives the queues that have news.
    pub(crate) fn lease_response(
        &mut self,
        request: Request,
        response: Option<&Response>,
        now: u64,
    ) -> Vec<QueueId> {
        let shard = request.shard;
        let Some(lessee) = self.lessees.get_mut(&shard) else { return Vec::new() };
        let (mut news, has_changed) = lessee.answered(request, response, now);
        response.iter().flat_map(|of| &of.merged).for_each(|merged| self.set_merged(merged));
        if has_changed {
            let changed = |queue| (queue, super::News { changed: true, freed: Vec::new() });
            news.extend(self.shared_queues(shard).map(changed));
        }
        let mut queues = Vec::new();
        for (queue, news) in news {
            let Some(subscriber) = self.queues.get_mut(&queue) else { continue };
            subscriber.news.changed |= news.changed;
            news.freed.into_iter().for_each(|hash| subscriber.news.free(hash));
            queues.push(queue);
        }
        queues.sort_unstable();
        queues.dedup();
        queues
    }

    /// The lender of this term gathers a throttle's counts. None if a later one has done so.
    pub(crate) fn follow_lender(&mut self, shard: u8, term: u64) -> Option<Version> {
        let lessee = self.lessees.get_mut(&shard)?;
        lessee.follow(term).then_some(lessee.version)
    }

    /// Counts some of what a shard has told the lender at this time, and says whether more is left. The hashes are of the throttle `name`.
    pub(crate) fn absorb(&mut self, name: &str, counts: &mut Counts, told_at: u64) -> bool {
        let id = self.id(name);
        let (account, mut visited) = (self.accounts.entry(id).or_default(), 0);
        account.is_gathering = true;
        while visited < ABSORB_MAX
            && let Some((hash, keep, steps)) = counts.buckets.pop()
        {
            let stamp = |(age, count): (i64, u32)| (told_at.saturating_sub_signed(age), count);
            let steps = Vec::from_iter(steps.into_iter().map(stamp));
            visited += account.restore(hash, keep, &steps, &mut self.memory, told_at);
        }
        for (hash, left) in counts.holds.drain(..) {
            let until = account.held_until(hash).max(told_at.saturating_add(left));
            account.holds.insert(hash, until);
        }
        !counts.buckets.is_empty()
    }
}
